--- One run of edit, copy, move or undo: turns the decisions about its keys into a plan (kvserver.admin.transfer.plan),
-- checks that the token and the node allow them, and counts the results.
--
--     local work <close> = job.open(node, "move")
--     work:step { { key = "old", modified = 7, deletes = true }, { key = "new", modified = 0, value = "1" } }
--     work:finish(false, print)   --> { added = 1, changed = 0, removed = 1, kept = 0 }
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local listing = require "kvserver.admin.transfer.listing"
local lookup = require "kvserver.admin.transfer.lookup"
local plan = require "kvserver.admin.transfer.plan"
local progress = require "kvserver.base.progress"
local rights = require "kvserver.admin.transfer.rights"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

local FORBIDDEN <const> = 403
local STEP_OPERATIONS_MAX <const> = 3 -- a move checks its source, deletes it, and sets its target

local Job = {}
Job.__index = Job

--- Begins a job.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam string name the command, for messages
-- @return the job, a `<close>` value. Its field `to` is a link to the cluster, and `line` shows the progress
function M.open(node, name)
  local may_write <const> = rights.of(node)
  local to <const> = link.open(node)
  return setmetatable({
    name = name, to = to, may_write = may_write, steps = plan.open(to), line = progress.open(), longest = "",
  }, Job)
end

--- Makes all steps one transaction. Call it before the first step.
-- @tparam boolean has_flags true if a step sets flags; then no step may have a lease or a binary key
function Job:make_atomic(has_flags)
  self.only_lane = self.steps:lane(has_flags and "consul" or "native", { is_atomic = true })
end

--- Returns whether a step goes through Consul's API.
-- @tparam ?string flags those that the step sets
-- @treturn boolean
function Job:uses_consul(flags)
  return flags ~= nil or self.only_lane ~= nil and self.only_lane.kind == "consul"
end

local function lane_for(self, flags)
  if self.only_lane then return self.only_lane end
  if not self.native or flags and self.has_fence then
    self.has_fence = false
    self.consul = self.steps:lane("consul", { steps_max = plan.CONSUL_OPERATIONS_MAX // STEP_OPERATIONS_MAX })
    self.native = self.steps:lane "native"
  end
  return flags and self.consul or self.native
end

--- Makes all further steps wait for the earlier ones.
function Job:fence()
  self.has_fence = true
end

local function may_use_lease(self, lease)
  if self.may_write "" then return true end
  self.leases = self.leases or listing.whole_times(self.to)
  return self.leases[lease] or self.to:send("GET", "/leases/" .. lease).status ~= FORBIDDEN -- it can have ended
end

--- Raises an error if the token may not write a key.
-- @tparam string key its spelling
-- @tparam ?integer lease the lease that the key is to have
function Job:check_right(key, lease)
  if not self.may_write(spelling.bytes(key)) then
    errors.raise("forbidden", "the token may not write the key " .. spelling.quote(key))
  elseif lease and not may_use_lease(self, lease) then
    errors.raise("forbidden", ("the token may not write all keys of the lease %d, which %s needs"):format(lease,
      spelling.quote(key)))
  end
end

--- Adds a step. Those without flags are sent last, in their order. Raises an error if the token may not do it.
-- @tparam {table,...} writes see `step` in kvserver.admin.transfer.plan. Only the last one can have `flags`
function Job:step(writes)
  local flags <const> = writes[#writes].flags
  for _, write in ipairs(writes) do
    local key <const> = spelling.bytes(write.key)
    if write.value or write.deletes then self:check_right(write.key, write.lease) end
    if flags and key ~= write.key then
      error(spelling.quote(write.key) .. ": a binary key cannot have Consul's flags", 0)
    end
    if #key > #self.longest then self.longest = key end
  end
  lane_for(self, flags):step(writes)
end

--- Notes a key that the command leaves alone on purpose.
-- @tparam string key its spelling
function Job:keep(key)
  self.kept = self.kept or spool.open()
  self.kept:write(types.json_string(key), "\n")
end

local function conflict_text(self, count, key)
  if count == self.steps.count then
    return ("another client has changed %s meanwhile, so nothing was written; run the %s again"):format(key, self.name)
  end
  return ("another client has changed %s meanwhile, so %d of %d keys are not done; run the %s again"):format(
    count == 1 and key or key .. " and other keys", count, self.steps.count, self.name)
end

--- Sends the plan. Raises an error if a request fails, or if a conflict has left a key undone.
-- @tparam ?boolean is_dry true: only reports what would happen
-- @tparam function on_changes gets lists that have words and keys in turn. The words are the fields of the result
-- @treturn table the numbers of the keys that were `added`, `changed`, `removed` and `kept`
function Job:finish(is_dry, on_changes)
  self.line:erase()
  if self.longest ~= "" then lookup.one(self.to, spelling.of(self.longest)) end -- the node checks the length
  local counts <const>, first_conflict = { added = 0, changed = 0, removed = 0, kept = 0 }, nil
  local function report(changes)
    for i = 1, #changes, 2 do counts[changes[i]] = counts[changes[i]] + 1 end
    on_changes(changes)
  end
  local conflicts <const> = self.steps:send {
    name = self.name, is_dry = is_dry, on_changes = report,
    on_conflict = function(key)
      first_conflict = first_conflict or key
      report { "kept", key }
    end,
  }
  if self.kept then
    self.kept:rewind()
    for line in function() return self.kept:read "l" end do report { "kept", json.decode(line) } end
  end
  if conflicts == 0 then return counts end
  local name <const> = first_conflict and spelling.quote(first_conflict) or "a key" -- it can be as before again
  errors.raise("condition_failed", conflict_text(self, conflicts, name))
end

function Job:__close()
  local _ <close> = self.to
  local _ <close> = self.steps
  local _ <close> = self.line
  local _ <close> = self.kept
end

return M
