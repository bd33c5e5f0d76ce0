--- Finds the process of a program that has opened a connection. So a fault can cut off one of two contenders that the
-- same shell has started.
--
--     local program, owner = owners.find(running_programs, tcp)
--
-- An *owner* has `pid`, `name` (such as "consul lock"; not unique), `ancestors` (pids, the parent first), and
-- `requests_count`. `has_lease` is true when it has used a lease. The field `owners` of a program maps pids to owners.
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local program = require "kvserver.program"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local LISTING_MS <const> = 1000 -- too short for the kernel to use a pid twice
local listings <const> = setmetatable({}, { __mode = "k" }) -- program -> at_ms, pids (its own), and names (of all)

local function read(pid, name)
  local file <close> = io.open(("/proc/%d/%s"):format(pid, name))
  return file and file:read "a" or ""
end

-- Returns the number by which /proc knows the other end of a connection.
local function inode_of_peer(tcp)
  local peer <const>, own <const> = tcp:getpeername(), tcp:getsockname()
  if not peer or not own then return nil end
  local port <const> = (":%04X "):format(peer.port)
  local pattern <const> = ("^ *%%d+: %%x+%s%%x+:%04X"):format(port, own.port) .. (" +%S+"):rep(6) .. " +(%d+)"
  for _, path in ipairs { "/proc/net/tcp", "/proc/net/tcp6" } do
    local file <close> = io.open(path)
    for line in file and file:lines() or function() end do
      local inode <const> = line:find(port, 1, true) and line:match(pattern)
      if inode and inode ~= "0" then return inode end
    end
  end
  return nil
end

-- Returns the ancestors of a process below the keeper, the parent first; and whether the keeper is an ancestor, which
-- is nil if one of the processes has just ended.
local function ancestors_of(pid, keeper)
  local list <const> = {}
  while true do
    pid = tonumber(read(pid, "stat"):match ".*%) %a (%d+)")
    if not pid or pid <= 1 or pid == keeper then return list, pid and pid == keeper end
    list[#list + 1] = pid
  end
end

-- Returns the processes of a program, parents first. Reading the parent of each process of the machine costs more than
-- a request. So if there is a recent listing, only the processes that have started since then are examined.
local function processes_of(candidate)
  local keeper <const>, last <const> = candidate.processes.pid, listings[candidate]
  local listing <const> = { at_ms = uv.now(), names = {}, pids = {} }
  for _, name in ipairs(files.names "/proc") do listing.names[name] = true end
  if last and listing.at_ms - last.at_ms < LISTING_MS then
    for _, pid in ipairs(last.pids) do
      if listing.names[tostring(pid)] then table.insert(listing.pids, pid) end
    end
    local depths <const>, new <const> = {}, {}
    for name in pairs(listing.names) do
      local pid <const> = not last.names[name] and math.tointeger(tonumber(name))
      if pid then
        local ancestors <const>, is_own <const> = ancestors_of(pid, keeper)
        if is_own then new[#new + 1], depths[pid] = pid, #ancestors end
        if is_own == nil then listing.names[name] = nil end
      end
    end
    table.sort(new, function(a, b) return depths[a] < depths[b] end)
    table.move(new, 1, #new, #listing.pids + 1, listing.pids)
  else
    listing.pids = program.descendants(keeper)
    for _, pid in ipairs(listing.pids) do listing.names[tostring(pid)] = true end
  end
  listings[candidate] = listing
  return listing.pids
end

-- Returns the processes that have sockets, parents first: a list of tables with `program`, `pid` and `inodes` (a set).
local function with_sockets(programs)
  local list <const> = {}
  for _, candidate in ipairs(programs) do
    local pids <const> = processes_of(candidate)
    for i = 2, #pids do -- the first one is the supervisor
      local folder <const>, inodes <const> = ("/proc/%d/fd/"):format(pids[i]), {}
      for _, name in ipairs(files.names(folder)) do
        local inode <const> = (uv.fs_readlink(folder .. name) or ""):match "^socket:%[(%d+)%]$"
        if inode then inodes[inode] = true end
      end
      if next(inodes) then list[#list + 1] = { program = candidate, pid = pids[i], inodes = inodes } end
    end
  end
  return list
end

-- Returns "app.py" for `python3 app.py`, and "consul lock" for `/bin/consul lock -verbose`.
local function name_of(pid)
  local command <const>, argument <const> = read(pid, "cmdline"):match "^([^\0]*)\0?([^\0]*)"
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
  local candidates <const> = with_sockets(programs)
  -- The kernel needs many milliseconds to list the connections of a busy machine.
  local is_obvious <const> = #programs == 1 and #candidates == 1
  local inode <const> = candidates[1] and not is_obvious and inode_of_peer(tcp)
  for _, found in ipairs(candidates) do
    if is_obvious or found.inodes[inode] then
      local known <const>, pid <const> = found.program.owners, found.pid
      known[pid] = known[pid]
        or { pid = pid, ancestors = ancestors_of(pid, found.program.processes.pid), requests_count = 0 }
      known[pid].name = name_of(pid) -- a process can execute another command
      return found.program, known[pid]
    end
  end
  return nil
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
