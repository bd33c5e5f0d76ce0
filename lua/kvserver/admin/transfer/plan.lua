--- A plan collects all changes of an import, a copy, a move, an undo or an edit, checks them, and only then writes.
--
--     local work <close> = plan.open(node, "move")
--     work:step { { key = "old", modified = 7, deletes = true }, { key = "new", modified = 0, value = "1" } }
--     work:finish { on_changes = print }   --> { added = 1, changed = 0, removed = 1, kept = 0 }
--
-- A STEP is a list of writes that take effect together. No two steps give a key different values. The rules:
--
-- 1. `finish` returns only if the whole job is done. If a key is in the way, it writes nothing.
-- 2. A job that fits into one transaction is one log entry.
-- 3. A step takes effect only while its keys have the versions that the command has read. Otherwise it is a CONFLICT.
-- 4. A larger job is sent in STAGES. A stage begins only if the earlier ones have had no conflict, and deletions are
--    the last stage.
-- 5. A dry run reports each key that would change, and fails where the real run would.
local arguments = require "kvserver.base.arguments"
local entries = require "kvserver.admin.transfer.entries"
local errors = require "kvserver.errors"
local link = require "kvserver.admin.transfer.link"
local progress = require "kvserver.base.progress"
local queue = require "kvserver.admin.transfer.queue"
local rights = require "kvserver.admin.transfer.rights"
local sender = require "kvserver.admin.transfer.sender"
local spelling = require "kvserver.base.spelling"
local transfer = require "kvserver.transfer"

local M = {}

--- The number of steps up to which a job is one transaction. It lets --prune replace 64 keys by 64 others.
M.ATOMIC_STEPS_MAX = 128

local ATOMIC_BYTES_MAX <const> = 16 << 20 -- limits the memory; by default, a node accepts only half of this
local NAMED_KEYS_MAX <const>, NAMED_AGAIN_MAX <const> = 10000, 20 -- in a message; the latter if all keys were printed
local DIFF_KEYS <const> = 100 -- their old values are in memory together
local FORBIDDEN <const>, TOO_LARGE <const> = 403, 413

-- A REASON says why keys are in the way, and what the user can do.
local CHANGED <const> = { "another client has changed a key meanwhile", "run the command again" }
local VANISHED <const> = { "a key has expired or was deleted meanwhile", "run the command again" }
local OUTSIDE <const> = {
  "pruning would end a lease, and so delete a key outside the prefix",
  "write that key without the lease, or delete it first",
}

local Plan = {}
Plan.__index = Plan

-- A stage has its lanes in their order, and keeps its `blocks` while the job can be one transaction.
local function new_stage()
  return { sender.lane(true), sender.lane(false), blocks = {} }
end

local function is_small(self)
  return self.count <= M.ATOMIC_STEPS_MAX and self.bytes <= ATOMIC_BYTES_MAX
end

--- Begins an empty plan. Raises an error if the token is not valid.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam string name the command, for messages
-- @return the plan, a `<close>` value. Its field `line` shows the progress; `may_write`, `may_read` and `readable` are
--   the results of kvserver.admin.transfer.rights
function M.open(node, name)
  local self <const> = setmetatable({ node = node, name = name, count = 0, bytes = 0 }, Plan)
  self.largest, self.reasons = {}, {}
  self.may_write, self.may_read, self.readable = rights.of(node)
  self.to, self.line, self.kept = link.open(node), progress.open(), queue.new()
  self.first, self.writes, self.deletions = new_stage(), new_stage(), new_stage()
  self.stages = { self.first, self.writes, self.deletions }
  return self
end

function Plan:__close()
  local _ <close> = self.to
  local _ <close> = self.line
  local _ <close> = self.kept
  for _, stage in ipairs(self.stages) do
    local _ <close> = stage[1]
    local _ <close> = stage[2]
  end
end

-- ---- collecting ----

--- Adds encoded steps, whose rights the caller has checked.
-- @tparam string stage "first", "writes" or "deletions"
-- @tparam string block see src/script/bindings/transfer/step.h
-- @tparam integer count the number of its steps
-- @tparam ?integer operations if the steps set flags: how many operations of Consul's API they need at most
function Plan:add(stage, block, count, operations)
  self[stage][operations and 1 or 2]:add(block, count, operations or count)
  self.count, self.bytes, self.has_flags = self.count + count, self.bytes + #block, self.has_flags or operations ~= nil
  if is_small(self) then table.insert(self[stage].blocks, block) end
end

--- Begins a new stage for the further writes.
function Plan:fence()
  self.writes = new_stage()
  table.insert(self.stages, #self.stages, self.writes)
end

--- Notes a candidate for the check of the node's limits.
-- @tparam string part "key", "value" or "step"
-- @tparam integer bytes the size of this part
-- @tparam table put the write with the key and the value
-- @tparam ?table writes its whole step, if that has more writes
-- @tparam[opt] string place the beginning of the message if the node refuses it
function Plan:note_size(part, bytes, put, writes, place)
  local known <const> = self.largest[part]
  if known and bytes <= known.bytes then return end
  if part == "key" then put = { key = put.key, value = "" } end
  self.largest[part] = { bytes = bytes, put = put, writes = writes or { put }, place = place or "" }
end

--- Raises an error if the token may not write a key.
-- @tparam string key its spelling
-- @tparam ?integer lease the lease that the key is to have
function Plan:check_right(key, lease)
  if not self.may_write(spelling.bytes(key)) then
    errors.raise("forbidden", "the token may not write the key " .. spelling.quote(key))
  end
  if not lease or self.may_write "" then return end
  self.leases = self.leases or rights.leases(self.to)
  if not self.leases[lease] and self.to:send("GET", "/leases/" .. lease).status == FORBIDDEN then -- it can have ended
    errors.raise("forbidden", ("the token may not write all keys of the lease %d, which %s needs"):format(lease,
      spelling.quote(key)))
  end
end

--- Adds a step. One that ends with a deletion goes into the last stage. Raises an error if the token may not do it.
-- @tparam {table,...} writes in their order. Each has the spelling `key`, and the version `modified` that this key must
--   have (0: missing). With `deletes`, it deletes the key. With `value`, it sets the key, with one of `lease`, `ttl_ms`
--   and `flags`. Otherwise it is only a condition
function Plan:step(writes)
  local block <const>, flagged, binary, put = transfer.step(writes), nil, nil, nil
  for _, write in ipairs(writes) do
    if write.value or write.deletes then self:check_right(write.key, write.lease) end
    if write.value then
      local key <const> = spelling.bytes(write.key)
      self:note_size("key", #key, write)
      self:note_size("value", #write.value, write)
      flagged, binary, put = write.flags and write or flagged, key ~= write.key and write or binary, write
    end
  end
  if flagged and binary then error(spelling.quote(binary.key) .. ": a binary key cannot have Consul's flags", 0) end
  if put then self:note_size("step", #block, flagged or put, writes) end
  local operations <const> = flagged and #writes + (writes[1].deletes and 1 or 0) -- a move also checks its source
  if operations and operations > sender.CONSUL_OPERATIONS_MAX then
    error(("%d keys must be written at once, which is too many with Consul's flags; use export --at and import")
      :format(#writes), 0)
  end
  self:add(writes[#writes].deletes and "deletions" or "writes", block, 1, operations)
end

--- Notes a key that the command leaves alone.
-- @tparam string key its spelling
-- @tparam[opt] {string,string} reason if the job is impossible without this key: the cause, and the remedy
function Plan:keep(key, reason)
  self.kept:push(key)
  if not reason then return end
  if not self.reasons[reason] then
    self.reasons[reason] = { reason = reason, count = 0 }
    table.insert(self.reasons, self.reasons[reason])
  end
  local keys <const> = self.reasons[reason]
  keys.count = keys.count + 1
  if keys.count <= NAMED_KEYS_MAX then keys[keys.count] = spelling.quote(key) end
end

--- Checks that the deletion of a key removes no key outside of a prefix.
-- @tparam string prefix its spelling
-- @tparam string key
-- @tparam table details see kvserver.admin.transfer.entries
function Plan:confine(prefix, key, details)
  if details.lease_role ~= "owner" then return end
  entries.each_of_lease(self.node, key, details.lease, function(other)
    if not spelling.has_prefix(other, prefix) then self:keep(other, OUTSIDE) end
  end)
end

-- ---- checking ----

local function refuse(self, outcome, named_max)
  local parts <const> = {}
  for i, keys in ipairs(self.reasons) do
    local named <const> = math.min(#keys, named_max)
    local more <const> = keys.count > named and (" and %d more"):format(keys.count - named) or ""
    parts[i] = ("%s: %s%s; %s"):format(keys.reason[1], table.concat(keys, ", ", 1, named), more, keys.reason[2])
  end
  errors.raise("condition_failed", ("%s, because %s"):format(outcome, table.concat(parts, ". Also, ")))
end

local function body_of(writes, is_for_consul)
  if #(writes[#writes].value or "") > transfer.LARGE_BYTES then collectgarbage() end
  return (select(2, transfer.request(transfer.step(writes), is_for_consul)))
end

-- Lets the node check a key and a value against its limits, in a body of at least this size. The second entry of the
-- request is invalid, so it never reaches the log.
local function probe(self, largest, bytes)
  local start <const> = body_of { { key = largest.put.key, value = largest.put.value } }:sub(1, -#"]}" - 1)
  local response <const> = self.to:send("POST", "/kv/mput", { body = start .. ",0]}" .. (" "):rep(bytes - #start - 4) })
  if response.status ~= TOO_LARGE then return end
  local why <const> = link.failure(response).message:gsub("entries%[0%]%.", "")
  error(("%s%s: %s"):format(largest.place, spelling.quote(largest.put.key), why), 0)
end

local function check_limits(self)
  local key <const>, value <const>, step <const> = self.largest.key, self.largest.value, self.largest.step
  if not step then return end
  probe(self, key, 0)
  if value and value.put.value ~= step.put.value then probe(self, value, 0) end
  probe(self, step, #body_of(step.writes, step.put.flags))
end

-- ---- writing ----

-- Returns all steps as one block; nil if one transaction cannot express them.
local function whole_job(self)
  if not is_small(self) or self.count == 0 then return nil end
  local blocks <const> = {}
  for _, stage in ipairs(self.stages) do table.move(stage.blocks, 1, #stage.blocks, #blocks + 1, blocks) end
  local block <const> = table.concat(blocks)
  for _, step in ipairs(self.has_flags and transfer.steps(block) or {}) do
    for _, write in ipairs(step) do
      if write.lease or write.ttl_ms or spelling.bytes(write.key) ~= write.key then return nil end
    end
  end
  return block
end

local function write_all(self, run)
  local block <const> = whole_job(self)
  if block and run:send_atomic(block, self.count, self.has_flags) then return end
  check_limits(self)
  for _, stage in ipairs(self.stages) do
    for _, one in ipairs(stage) do run:send_lane(one) end
    if self.reasons[1] then return end
  end
end

-- Reports the changes of a block together with their old and new values.
local function report_diff(self, block, report)
  local writes <const> = {}
  for _, step in ipairs(transfer.steps(block)) do
    for _, write in ipairs(step) do writes[#writes + 1] = (write.value or write.deletes) and write or nil end
  end
  local words <const> = transfer.words(block)
  for first = 1, #writes, DIFF_KEYS do
    local keys <const>, values <const> = {}, {}
    for i = first, math.min(first + DIFF_KEYS - 1, #writes) do
      values[writes[i].key] = { value = writes[i].value }
      if writes[i].modified ~= 0 then keys[#keys + 1] = writes[i].key end
    end
    entries.lookup(self.node, keys, function(key, value) values[key].previous = value end)
    report(table.move(words, 2 * first - 1, 2 * (first + DIFF_KEYS - 1), 1, {}), values)
  end
end

local function preview(self, wants_diff, report)
  check_limits(self)
  for _, stage in ipairs(self.stages) do
    for _, one in ipairs(stage) do
      for block in one:batches() do
        if wants_diff then report_diff(self, block, report) else report(transfer.words(block)) end
      end
    end
  end
end

local function send(self, how, report)
  local run <const> = sender.new(self.node, self.to, {
    on_done = function(block, done)
      if how.on_changes then report(transfer.words(block)) end
      self.line:show("wrote %d of %d keys", done, self.count)
    end,
    on_conflict = function(key, has_vanished)
      if how.on_existing then return how.on_existing(key) end
      self:keep(key, has_vanished and VANISHED or CHANGED)
      return true
    end,
  })
  local function state_text()
    return ("at least %d of %d keys are written, and the %s can be repeated"):format(run.done, self.count, self.name)
  end
  local is_writing = true
  local _ <close> = setmetatable({}, { __close = function()
    self.line:erase()
    if is_writing then arguments.warn("interrupted; " .. state_text()) end
  end })
  local ok <const>, why <const> = pcall(write_all, self, run)
  is_writing = false
  if ok then return run end
  error(run.has_begun and errors.failure(errors.kind_of(why), ("%s; %s"):format(why, state_text())) or why, 0)
end

--- Checks the plan, and sends it. Raises an error unless the whole job is done.
-- @tparam table how
-- @tparam ?boolean how.dry_run only reports what would happen
-- @tparam ?boolean how.diff a dry run also reports the values
-- @tparam ?function how.on_changes gets lists that have words and keys in turn; the words are the fields of the result.
--   With `diff`, it also gets a table from each key that changes to its `value` and its `previous` value. If it returns
--   "printed", an error names only the first of the kept keys
-- @tparam ?function how.on_existing if given, a conflict is no failure, and this function gets its key
-- @treturn table the numbers of the keys that `on_changes` has got as `added`, `changed`, `removed` and `kept`
function Plan:finish(how)
  local counts <const>, outcome = { added = 0, changed = 0, removed = 0, kept = 0 }, "nothing was written"
  local named_max = NAMED_KEYS_MAX
  local function report(changes, values)
    for i = 1, #changes, 2 do counts[changes[i]] = counts[changes[i]] + 1 end
    self.line:erase()
    if how.on_changes and how.on_changes(changes, values) == "printed" then named_max = NAMED_AGAIN_MAX end
  end
  if how.dry_run and not self.reasons[1] then
    preview(self, how.diff, report)
  elseif not self.reasons[1] then
    local run <const> = send(self, how, report)
    if run.done > 0 or run.is_in_doubt then
      outcome = ("%d of %d keys %s done"):format(self.count - run.done, self.count,
        run.is_in_doubt and "may not be" or "are not")
    end
  end
  for key in self.kept:texts() do report { "kept", key } end
  self.line:erase()
  if self.reasons[1] then refuse(self, outcome, named_max) end
  return counts
end

return M
