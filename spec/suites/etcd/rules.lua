--- Judges the responses that the clients of spec/suites/etcd.lua get.
--
-- One client lists all keys and then watches them. This gives the chronicle: the state and the events at each revision.
-- It has gaps where the history was lost. At the end of a run, the model must explain each revision of the chronicle by
-- a write of a client or by the end of a lease. Then each response and each watch is compared with the chronicle.
--
-- An `op` is an operation of the history. A call on keys has the additional fields `txn` (the call as a TxnRequest) and
-- `result` (its TxnResponse). The writes of the other APIs have no result, and Consul's have no `revision`.
--
--     local judge <const> = rules.new(c)
--     judge:listed(7, kvs)
--     judge:finish { "key/1" }
local check = require "kvserver.check"

local model = require "etcd.model"

local M = {}

local GUARANTEES <const> = {
  ["not linearizable"] = "Each call takes effect at one revision, between the call and its response.",
  ["old revision"] = "A read at an old revision is exact, or fails as compacted.",
  ["watch"] = "A watch gets each change once and in order, with its previous value, and each revision in one piece.",
  ["early progress"] = "A watch has got all its events up to the revision of a progress notification.",
  ["framing"] = "A node keeps the rules of HTTP/2 and gRPC.",
  ["two holders"] = "A lock has at most one holder.",
  ["exactly once"] = "A write that may have happened gets no error after which a client repeats it.",
  ["refused write"] = "A write has no effect if its error says that nothing was done.",
  ["ended watch"] = "A watch ends only if it would miss a change.",
  ["session"] = "A session lasts while its client renews it at a healthy node.",
  ["own revision"] = "The response to a write has the revision of this write.",
  ["fencing"] = "Each holder of a lock gets a higher revision than the holders before it.",
  ["late start"] = "A watch without a revision gets no write that had finished at its node before it was requested.",
  ["header"] = "A node responds with its own member id, and with no revision behind one that it has given out.",
}
local NONE <const> = {}

local Judge = {}
Judge.__index = Judge

--- Creates a judge.
-- @tparam table c the cluster
-- @treturn table the judge. `revision` is the highest revision in any response, `mark` that of the highest acknowledged
-- compaction, and `marks` the set of the requested ones. `last` is the end of the chronicle
function M.new(c)
  return setmetatable({ c = c, states = {}, events = {}, watches = {}, marks = {}, revision = 0, mark = 0 }, Judge)
end

--- Fails the scenario unless a condition holds.
-- @param holds the condition
-- @tparam string rule
-- @tparam ?table op the operation that shows the violation, which the report marks
-- @tparam string text the message; a format for the further arguments
function Judge.require(_, holds, rule, op, text, ...)
  if holds then return end
  local who <const> = op and ("\n  %s by %s at %s, at %.0f ms"):format(op.request, op.client, op.node, op.called) or ""
  error({
    failed = rule .. ": " .. text:format(...) .. who, rule = rule, guarantee = GUARANTEES[rule],
    operations = { op and op.id },
  }, 0)
end

--- Counts a case that a check has got.
-- @tparam string case
-- @param has_happened a condition
function Judge:saw(case, has_happened)
  if has_happened then self.c:count(case) end
end

-- ---- entries and events ----

local function show(entry)
  if not entry then return "nothing" end
  if not entry.create_revision then return ("%s deleted at %s"):format(entry.key, entry.mod_revision) end
  return ("%s = %s (created %s, modified %s, version %s, lease %s)"):format(entry.key, (entry.value or ""):sub(1, 12),
    entry.create_revision, entry.mod_revision, entry.version, entry.lease or 0)
end

-- `form` can have keys_only, or is_native for a response without versions and leases.
local function is_same(got, entry, form)
  if not got or not entry then return not got and not entry end
  return got.key == entry.key and got.value == (not form.keys_only and entry.value or nil)
    and got.mod_revision == entry.mod_revision and got.create_revision == entry.create_revision
    and (form.is_native or got.version == entry.version and got.lease == entry.lease)
end

local function require_same(self, rule, op, what, got, entry, form)
  if is_same(got, entry, form or NONE) then return end
  self:require(false, rule, op, "%s is %s, expected %s", what, show(got), show(entry))
end

local function by_key(events)
  local sorted <const> = table.move(events, 1, #events, 1, {})
  table.sort(sorted, function(a, b) return a.kv.key < b.kv.key end)
  return sorted
end

-- Describes the first difference between two lists of events; nil if they are equal. A node can rebuild the first
-- revision of a watch from a snapshot, which does not know the order of its events.
local function difference(got, expected, form)
  if got.is_first or expected.is_first then got, expected = by_key(got), by_key(expected) end
  for i = 1, math.max(#got, #expected) do
    local a <const>, b <const> = got[i] or NONE, expected[i] or NONE
    if a.type ~= b.type or not is_same(a.kv, b.kv, form or NONE) then
      return ("event %d is %s, expected %s"):format(i, show(a.kv), show(b.kv))
    end
  end
  return nil
end

-- ---- the chronicle ----

--- Continues the chronicle with a listing of all keys.
-- @tparam integer revision
-- @tparam table state
function Judge:listed(revision, state)
  self.states[revision], self.last = self.states[revision] or state, revision
end

--- Continues the chronicle with the events that a watch of all keys has got.
-- @tparam table watch
function Judge:followed(watch)
  for revision = self.last + 1, watch.last_event do
    local events <const>, before <const> = watch.events[revision], self.states[revision - 1]
    self.events[revision], self.last = events or NONE, revision
    self.states[revision] = events and model.apply(before, events) or before
  end
end

-- Returns whether some events delete all keys of some leases, and nothing else.
local function ends_leases(before, events, after)
  local leases <const> = {}
  for _, event in ipairs(events) do
    local lease <const> = (model.find(before, event.kv.key) or NONE).lease
    if event.type ~= "DELETE" or not lease then return false end
    leases[lease] = true
  end
  for _, entry in ipairs(after) do
    if leases[entry.lease] then return false end
  end
  return true
end

-- Finds the write that has caused the events of a revision, among those whose revision no response has told. Values
-- are unique, so a write of a value explains only one revision.
local function take_cause(unplaced, before, events, revision)
  for i, op in ipairs(unplaced) do
    if op.floor >= revision then break end
    local result <const> = model.execute(before, op.txn, revision)
    if not difference(events, result.events) then
      for _, step in ipairs(result.steps) do
        if (step.request_put or NONE).value then return table.remove(unplaced, i) end
      end
      return op
    end
  end
  return nil
end

local function check_chronicle(self)
  local writes <const>, unplaced <const> = {}, {}
  for _, op in ipairs(self.c.history) do
    if op.has_changed then
      self:require(not writes[op.revision], "not linearizable", op, "two writes have the revision %d", op.revision)
      writes[op.revision] = op
    elseif op.txn and not op.revision and op.outcome ~= "fail" and not op.is_read then
      unplaced[#unplaced + 1] = op
    end
  end
  for revision = 1, self.last do
    local events <const>, before <const>, op = self.events[revision], self.states[revision - 1], writes[revision]
    if not events then
      self:saw("write in a gap", op)
    elseif op then
      local result <const> = model.execute(before, op.txn, revision)
      self:require(not op.result or result.succeeded == (op.result.succeeded or false), "not linearizable", op,
        "the transaction at revision %d takes the wrong branch", revision)
      local why <const> = difference(events, result.events)
      self:require(not why, "watch", op, "for the write at revision %d, %s", revision, why)
      self:saw("write", true)
    elseif events[1] and ends_leases(before, events, self.states[revision]) then
      self:saw("end of a lease", true)
    elseif events[1] then
      op = take_cause(unplaced, before, events, revision)
      self:require(op, "watch", nil, "no write explains the %d events at revision %d; the first is %s", #events,
        revision, show(events[1].kv))
      self:saw("write without a response", op.outcome == "unknown")
    end
  end
end

-- ---- calls ----

--- Notes the revision of a response. It must not be older than `op.floor`, the highest one known before the call.
-- @tparam table op
-- @tparam integer revision
-- @tparam boolean has_changed whether the call has changed a key
function Judge:answered(op, revision, has_changed)
  op.revision, op.has_changed, self.revision = revision, has_changed, math.max(self.revision, revision)
  self:require(op.stale or revision >= op.floor + (has_changed and 1 or 0), "not linearizable", op,
    "a response has the revision %d, but an earlier one had %d", revision, op.floor)
end

local function check_range(self, op, state, request, response)
  local rule <const> = request.revision and "old revision" or "not linearizable"
  local what <const> = ("an entry at revision %d"):format(request.revision or op.revision)
  local entries <const>, count <const> = model.range(state, request)
  local got <const>, matches <const> = response.kvs or NONE, request.count_only and 0 or #entries
  local length <const>, field <const> = math.min(matches, request.limit or matches), model.FIELDS[request.sort_target]
  for i = 1, math.max(#got, length) do
    for tie = i + 1, field and got[i] and #entries or 0 do -- etcd leaves the order of ties open
      if entries[tie][field] ~= entries[i][field] then break end
      if entries[tie].key == got[i].key then entries[i], entries[tie] = entries[tie], entries[i] end
    end
    require_same(self, rule, op, what, got[i], i <= length and entries[i], request)
  end
  self:require(request.is_native or (response.count or 0) == count, rule, op, "count is %s, expected %d",
    response.count, count)
  self:require((response.more or false) == (matches > length), rule, op, "more is %s with %d of %d keys", response.more,
    length, matches)
  self:saw("sorted range", field and #got > 1)
  self:saw("read in a write", op.has_changed)
  if request.revision and self.states[op.floor] then
    local now <const>, differs = model.range(self.states[op.floor], request), false
    for i = 1, length do differs = differs or now[i] ~= entries[i] end
    self:saw(request.is_native and "native old read" or request.key:find ".\0" and "old page" or "old read", differs)
  end
end

local function check_result(self, op)
  local rule <const>, first <const> = "not linearizable", op.txn.success[1].request_range
  local state <const> = self.states[first and first.revision or op.revision - (op.has_changed and 1 or 0)]
  if not state then return end
  local expected <const>, responses <const> = model.execute(state, op.txn, op.revision), op.result.responses or NONE
  self:require(expected.succeeded == (op.result.succeeded or false) and #responses == #expected.steps, rule, op,
    "the transaction at revision %s takes the wrong branch", op.revision)
  for i, step in ipairs(expected.steps) do
    local before <const>, put <const>, delete <const> = expected.states[i], step.request_put, step.request_delete_range
    if put then
      require_same(self, rule, op, "prev_kv", responses[i].response_put.prev_kv,
        put.prev_kv and model.find(before, put.key))
    elseif delete then
      local entries <const>, response <const> = model.range(before, delete), responses[i].response_delete_range
      local got <const> = response.prev_kvs or NONE
      self:require((response.deleted or 0) == #entries, rule, op, "deleted is %s, expected %d", response.deleted,
        #entries)
      for n = 1, math.max(#got, #entries) do
        require_same(self, rule, op, "prev_kv", got[n], delete.prev_kv and entries[n])
      end
      self:saw("deletion in parts", #entries > self.c.world.config.part_items)
    else
      check_range(self, op, before, step.request_range, responses[i].response_range)
    end
  end
end

-- Returns what a step of a transaction means for one key, as an operation for check.linearizable, or nil.
local function effect_on(key, step, response)
  local put <const>, delete <const>, range <const> = step.request_put, step.request_delete_range, step.request_range
  if not model.covers(put or delete or range, key) then return nil end
  if put then return put.value and { kind = "put", value = put.value, expires = put.lease or put.ignore_lease } end
  if delete then return { kind = "delete", saw_any = true } end
  if not response or range.revision or range.keys_only or range.count_only then return nil end
  local entries <const> = response.response_range.kvs or NONE
  for _, entry in ipairs(entries) do
    if entry.key == key then return { kind = "get", saw = entry.value } end
  end
  return #entries == (response.response_range.count or 0) and { kind = "get" } or nil
end

-- This check needs neither revisions nor the chronicle, so it also covers the gaps.
local function check_registers(self, keys)
  local list <const> = {}
  local function add(op, steps)
    for i, step in ipairs(steps or NONE) do
      for _, key in ipairs(keys) do
        local one <const> = effect_on(key, step, op.result and op.result.responses[i])
        if one then
          one.id, one.client, one.node, one.key, one.outcome = op.id, op.client, op.node, key, op.outcome
          one.call_order, one.return_order = op.call_order, op.return_order
          one.called, one.returned, list[#list + 1] = op.called, op.outcome == "ok" and op.returned or nil, one
        end
      end
    end
  end
  for _, op in ipairs(self.c.history) do
    if op.txn and not op.stale and op.outcome ~= "fail" then
      if not op.result or op.result.succeeded then add(op, op.txn.success) end
      if not op.result or not op.result.succeeded then add(op, op.txn.failure) end
    end
  end
  check.linearizable(list)
end

-- ---- watches ----

--- Notes that a watch was created.
-- @tparam table op the operation of its stream
-- @tparam table request the WatchCreateRequest
-- @tparam integer first the first revision that the watch must report
-- @treturn table the watch: `events` by revision, and the revisions `last_event` and `progress`. The caller may set
-- `due`, a revision that the watch has had enough time to reach
function Judge:created(op, request, first)
  local watch <const> = { op = op, request = request, first = first, events = {}, last_event = first - 1, progress = 0 }
  table.insert(self.watches, watch)
  return watch
end

--- Notes the events of one response.
-- @tparam table watch
-- @tparam table events
function Judge:notified(watch, events)
  local earlier <const> = watch.last_event
  for _, event in ipairs(events) do
    local revision <const> = event.kv.mod_revision
    self:require(revision > earlier and revision >= watch.last_event, "watch", watch.op,
      "an event of revision %d arrives when revision %d was complete", revision, watch.last_event)
    self:require(revision > watch.progress, "early progress", watch.op,
      "an event of revision %d follows progress to %d", revision, watch.progress)
    watch.events[revision] = watch.events[revision] or { is_first = revision == watch.first }
    watch.last_event = revision
    table.insert(watch.events[revision], event)
  end
  if events[1] then self.revision = math.max(self.revision, watch.last_event) end
end

--- Notes a progress notification. A client continues after its revision, so a low one would repeat events.
-- @tparam table watch
-- @tparam integer revision
function Judge:progressed(watch, revision)
  self:require(revision >= watch.last_event, "early progress", watch.op,
    "a watch that continues after %d gets progress to %d", watch.last_event, revision)
  watch.progress = math.max(watch.progress, revision)
end

local function check_watch(self, watch)
  local request <const>, filter <const> = watch.request, (watch.request.filters or NONE)[1]
  for revision = watch.first, math.max(watch.last_event, watch.progress, watch.due or 0) do
    local all <const>, got <const> = self.events[revision], watch.events[revision] or NONE
    local expected <const> = { is_first = all and all.is_first }
    for _, event in ipairs(all or NONE) do
      if model.covers(request, event.kv.key) and filter ~= (event.type and "NODELETE" or "NOPUT") then
        expected[#expected + 1] = event
      end
    end
    local why <const> = all and difference(got, expected, request)
    self:require(not why, revision > watch.last_event and revision <= watch.progress and "early progress" or "watch",
      watch.op, "at revision %d of watch %s, %s", revision, request.watch_id, why)
    for _, event in ipairs(all and got or NONE) do
      local previous <const> = event.prev_kv
      if previous or request.prev_kv and not self.marks[revision] then -- an event at the mark needs no prev_kv
        require_same(self, "watch", watch.op, "prev_kv at revision " .. revision, previous,
          request.prev_kv and model.find(self.states[revision - 1], event.kv.key), request)
      end
    end
    self:saw(request.is_native and "native previous" or "prev_kv", expected[1] and got[1].prev_kv)
  end
end

--- Checks everything that the clients have got.
-- @tparam {string,...} keys the keys for check.linearizable
function Judge:finish(keys)
  check_registers(self, keys)
  check_chronicle(self)
  for _, op in ipairs(self.c.history) do
    if op.result then check_result(self, op) end
  end
  for _, watch in ipairs(self.watches) do check_watch(self, watch) end
end

return M
