--- Finds the process of a program that has opened a connection. So a fault can cut off one of two contenders that the
-- same shell has started.
--
--     local program, owner = owners.find(running_programs, tcp)
--
-- An *owner* has `pid`, `name` (such as "consul lock"; not unique), `ancestors` (pids, the parent first), and
-- `requests_count`. `has_lease` is true when it has used a lease. The field `owners` of a program maps pids to owners.
local process = require "kvserver.process"
local socket_owners = require "kvserver.world.socket_owners"
local texts = require "kvserver.base.texts"

local M = {}

-- Returns "app.py" for `python3 app.py`, and "consul lock" for `/bin/consul lock -verbose`.
local function name_of(pid)
  local command <const>, argument <const> = socket_owners.read(pid, "cmdline"):match "^([^\0]*)\0?([^\0]*)"
  local name <const> = command:match "[^/]*$"
  local is_interpreter <const> = name:find "^python" or name:find "sh$" or name == "node" or name == "ruby"
  local script <const> = is_interpreter and argument:match "^[^-]" and argument:match "[^/]+$"
  return texts.printable(script or argument:find "^%l+$" and name .. " " .. argument or name)
end

--- Finds the process at the other end of a connection.
-- @tparam table programs the programs that are running
-- @param tcp the handle of a connection that was just accepted
-- @return the program and the owner; nil if none of their processes has the connection, for example after its end
function M.find(programs, tcp)
  local found <const> = socket_owners.find(programs, tcp, true)
  if not found then return nil end
  local known <const>, pid <const> = found.program.owners, found.pid
  known[pid] = known[pid]
    or { pid = pid, ancestors = socket_owners.ancestors(pid, found.program.processes.pid), requests_count = 0 }
  known[pid].name = name_of(pid) -- a process can execute another command
  return found.program, known[pid]
end

local function lineage_of(owner)
  return { owner.pid, table.unpack(owner.ancestors) }
end

--- Returns the processes that stand for one client, as if they had a machine of their own. These are:
--
--   * the owner; or, if it is the job of a process that has a lease, that process
--   * the descendants of that process
--   * when it has ended, the processes that its parent starts next, because a script has a new `curl` for each request
-- @tparam table known the field `owners` of the program
-- @tparam table owner
-- @treturn function takes an owner, and returns whether it belongs to the group
-- @treturn table the owner that the group begins with
function M.group(known, owner)
  local root = owner
  for _, pid in ipairs(lineage_of(owner)) do
    if known[pid] and known[pid].has_lease then
      root = known[pid]
      break
    end
  end
  local belongs <const> = { [root.pid] = true } -- pid -> boolean
  local function decide(other, heir)
    for _, pid in ipairs(lineage_of(other)) do
      if belongs[pid] ~= nil then return belongs[pid] end
      if pid == heir then return true end
    end
    return false
  end
  local earlier <const> = {}
  for pid, other in pairs(known) do earlier[pid] = decide(other) end
  for pid, is_member in pairs(earlier) do belongs[pid] = is_member end
  return function(other)
    if belongs[other.pid] == nil then
      local lineage <const>, alive = lineage_of(root), 1
      while lineage[alive] and process.is_gone(lineage[alive]) do alive = alive + 1 end
      belongs[other.pid] = decide(other, lineage[alive])
    end
    return belongs[other.pid]
  end, root
end

return M
