--- The history of a cluster: a list of the operations of all clients, for the checks.
--
-- Fields of an operation:
--
--   id                the index of the operation in the list
--   client, seq       the client_id (or the name of the program) and the seq of the request
--   worker            the name of the worker that has sent the request through c.kv, or a c:client without `id`
--   sent_by           the name of the worker that has sent the request, through any client
--   kind              "get", "put", "cas", "add" or "delete"; "request" for a request of a program that has no key
--   key               the key that the operation reads or writes
--   value             the value that a put, cas or add writes
--   expected          the value that a cas expects
--   condition         for a put or delete, its condition as in POST /txn: {modified=}, {exists=} or {value=};
--                     {session=} if it locks or unlocks the key in Consul's API
--   saw               for a get, the value that it returned, or nil; for a cas, an add, a delete, or a put with a
--                     condition, whether it changed the key
--   modified          the version of the key in the response
--   expires           true for a put with a TTL or a lease
--   ttl_ms            for a put or an add with a TTL, this time
--   ends_with         for a put that locks the key, the id of its session, if the end of the session may delete the key
--   skipped           true if a batch did not execute this operation, or for a get whose response lacks the value
--   saw_any           true for a delete if it is unknown whether the key existed
--   is_prefix         true for a delete or a get if `key` is a prefix
--   entries           for a get of a prefix, the keys that it found: a list of {key=, value=}; values can be absent
--   after, before     for a get of a prefix, the exclusive bounds of the keys that it covers
--   reverse           true for a get of a prefix in descending order
--   last              for a get of a prefix whose list is cut, the last key that it covers, in the order of the list
--   more              true for a delete of a prefix if some keys with this prefix remain
--   stale             true for a stale read
--   outcome           "ok" (a node answered), "fail" (the operation had no effect) or "unknown"
--   called, returned  when the operation began and ended, in milliseconds of the scenario's clock
--   call_order, return_order  how many operations had begun at these two moments. This orders equal times
--   gave_up           with an unknown outcome, when the client stopped waiting
--   waits             true for a request that the node holds on purpose, such as a blocking read
--   is_of_check       true for a read that a check has sent
--   index             for a delete, the log index in the response
--   log_index         the index in a response of the native API, unless it is a replay
--   node              the node that answered
--   attempts          for each HTTP request, a table with node, at (milliseconds) and response ("ok", "timeout", ...).
--                     The request of a program also has its number, and the fault that was injected
--   op_id             the id of an asynchronous write. The outcome is "unknown" until client:outcome is called
--   is_pending        true for an asynchronous write until client:outcome has returned
--   batch             a number that all operations of the same mput, mget, mdelete or transaction share
--   has_other_keys    true if the transaction also has a condition on another key
--   request, response for a raw HTTP request, the request line and a summary of the response
--   number            the number of a program's request; after retries, that of the first one
--   process           the process of a program that sent the request: pid and name
--   lock              "acquire" or "release" for a put that locks or unlocks the key in Consul's API
--   lease             the lease or session that a program's request has created, renewed or used: id, ttl_ms (the time
--                     from a renewal to its end), and for a session delay_ms (its lock delay)
--   ends_lease        the id of the lease or session that a program's request has given up
--   range             what a watch or a filtered range of etcd's API asks for (src/manual/reference/recording.md)
--   unchecked         true for a request that has changed keys in an unknown way
--   unchecked_prefix  the prefix below which a request may have written a key whose name the node has chosen
--
-- The field `watches` of the history lists the watches that c:load has started. Each has `prefix`, `after` (the index
-- after which the watch began) and `events`. The field `watchers` lists the tasks that follow these watches. Each has
-- `prefix`, `position` (the index of its last event) and `goal` (the index at which it ends).
-- The field `client_ids` is the set of the ids of c:client. `first_release_at` is the time of the first request that
-- may have ended a lease early.
local json = require "kvserver.json"
local texts = require "kvserver.base.texts"

local M = {}

local History = {}
History.__index = History

function M.new(cluster)
  return setmetatable({
    cluster = cluster, count = 0, batches = 0, watches = {}, watchers = {}, client_ids = {},
    omitted_keys = {}, omitted_prefixes = {},
    latest = setmetatable({}, { __mode = "k" }), -- the coroutine of a task -> its last operation
  }, History)
end

--- Adds an operation that begins now. When the operation ends, the caller sets the fields of its result, and calls
-- `set_returned`.
-- @tparam table op client, kind, key, value, expected
-- @treturn table op
function History:begin(op)
  op.outcome, op.called = "unknown", self.cluster.world:now()
  -- Another task can run between any two instructions, but not inside table.insert.
  table.insert(self, op)
  local id = #self
  while self[id] ~= op do id = id - 1 end
  op.id, op.call_order, self.count, self.latest[coroutine.running()] = id, id, #self, op
  self:note(op)
  return op
end

--- Records that an operation returns now.
-- @tparam table op
function History:set_returned(op)
  op.return_order = #self
  op.returned = self.cluster.world:now()
end

--- Sets the outcome of an operation whose client stops waiting now. With an unknown outcome, it has not returned.
-- @tparam table op
-- @tparam string outcome
function History:set_outcome(op, outcome)
  op.returned, op.gave_up = nil, outcome == "unknown" and self.cluster.world:now() or nil
  if outcome ~= "unknown" then self:set_returned(op) end
  op.outcome = outcome
end

--- Records that a request may end a lease from now on, and so delete a key before its TTL is over.
function History:note_release()
  self.first_release_at = self.first_release_at or self.cluster.world:now()
end

--- Returns whether an operation had returned before another one was called. In a history that was built by hand,
-- operations with equal times overlap.
-- @tparam table earlier
-- @tparam table later
-- @treturn boolean
function M.precedes(earlier, later)
  if earlier.returned ~= later.called then return (earlier.returned or math.huge) < later.called end
  return (earlier.return_order or math.huge) < (later.call_order or 0)
end

--- Returns whether `a` was called before `b`, as M.precedes sees it.
-- @tparam table a
-- @tparam table b
-- @treturn boolean
function M.is_called_first(a, b)
  return a.called < b.called or a.called == b.called and (a.call_order or 0) < (b.call_order or 0)
end

--- Returns whether `a` returned before `b`, as M.precedes sees it. Both must have returned.
-- @tparam table a
-- @tparam table b
-- @treturn boolean
function M.has_returned_first(a, b)
  if a.returned ~= b.returned then return a.returned < b.returned end
  return (a.return_order or math.huge) < (b.return_order or math.huge)
end

local FIELDS <const> = {
  "id", "client", "kind", "key", "value", "expected", "condition", "saw", "modified", "outcome", "called", "returned",
  "node", "seq", "op_id", "batch", "stale", "expires", "skipped", "is_prefix", "more", "request", "response",
  "number", "ends_with", "entries", "after", "last", "unchecked", "process", "lock", "lease", "ends_lease", "range",
  "unchecked_prefix", "before", "reverse", "worker",
}

--- Returns those fields of an operation that are written to reports.
-- @tparam table op
-- @treturn table a record that can be written as JSON
function M.fields(op)
  local fields, attempts = {}, {}
  for i = 1, #FIELDS do fields[FIELDS[i]] = op[FIELDS[i]] end
  for i, attempt in ipairs(op.attempts or {}) do
    attempts[i] = {
      node = attempt.node, at = attempt.at, response = attempt.response, number = attempt.number, fault = attempt.fault,
    }
  end
  fields.attempts = json.array(attempts)
  return fields
end

--- Writes an operation to the recording of the world. Call this when the operation begins, and when it ends.
-- @tparam table op
function History:note(op)
  local world <const> = self.cluster.world
  if world.is_recorded then world:note("operation", { operation = M.fields(op) }) end
end

--- Returns a new number for the field `batch`.
-- @treturn integer
function History:batch()
  self.batches = self.batches + 1
  return self.batches
end

--- Notes the keys that a client writes without recording its operations, so that the checks leave these keys out.
-- @tparam table ops
function History:omit(ops)
  for _, op in ipairs(ops) do
    if op.kind ~= "get" then self[op.is_prefix and "omitted_prefixes" or "omitted_keys"][op.key] = true end
  end
end

--- Counts the operations by outcome and by kind.
-- @treturn table ok, fail, unknown, and the number for each kind
function History:counts()
  local counts = { ok = 0, fail = 0, unknown = 0 }
  for _, op in ipairs(self) do
    counts[op.outcome] = counts[op.outcome] + 1
    counts[op.kind] = (counts[op.kind] or 0) + 1
  end
  return counts
end

-- ---- operations as text ----

local WIDTH <const> = 44
local VALUE_BYTES_MAX <const> = 24 -- maximum length of a value in a description; longer values are shortened
local OPERATIONS_MAX <const> = 14
local MARGIN <const> = 0.15 -- time shown before and after the chosen operations, as a fraction of their time span

local function shown(value)
  if value == nil then return "nothing" end
  if value == "" then return '""' end
  return texts.short(value, VALUE_BYTES_MAX, VALUE_BYTES_MAX - 3)
end

local function condition_text(condition)
  if not condition then return "" end
  if condition.modified then return (" if its version is %d"):format(condition.modified) end
  if condition.session then return " with the session " .. shown(condition.session) end
  if condition.created then return (" if it was created at %d"):format(condition.created) end
  if condition.value then return " if its value is " .. shown(condition.value) end
  return condition.exists == false and " if it does not exist" or " if it exists"
end

local function effect_text(op)
  if op.kind == "put" then return ("put %s = %s%s"):format(op.key, shown(op.value), condition_text(op.condition)) end
  if op.kind == "cas" then return ("cas %s: %s -> %s"):format(op.key, shown(op.expected), shown(op.value)) end
  if not op.is_prefix then return ("%s %s"):format(op.kind, op.key) end
  local text = ("%s %s*"):format(op.kind, op.key)
  if op.after and op.after ~= "" then text = text .. " after " .. op.after end
  if op.before then text = text .. " before " .. op.before end
  return op.reverse and text .. " in reverse" or text
end

--- Describes an operation.
-- @treturn string a text such as "put k3 = c1-7", or "PUT /kv/k3 (put k3 = 7)" for the request of a program
function M.what(op)
  if not op.request then return effect_text(op) end
  local says_more <const> = op.number and op.key and (op.value or op.batch or op.is_listed)
  return says_more and ("%s (%s)"):format(op.request, texts.printable(effect_text(op))) or op.request
end

--- Describes the result of an operation on a key whose outcome is "ok".
-- @treturn string a text such as "saw c1-7" or "refused"
function M.result(op)
  if op.skipped then return op.kind == "get" and "no value" or "not executed" end
  if op.entries then return ("saw %d %s"):format(#op.entries, #op.entries == 1 and "key" or "keys") end
  if op.kind == "get" then return "saw " .. shown(op.saw) end
  local can_refuse <const> = op.kind == "cas" or op.kind == "add" or op.condition and op.kind == "put"
  if can_refuse then return op.saw and "done" or "refused" end
  if op.kind ~= "delete" or op.saw_any and op.saw == nil then return "acknowledged" end
  if op.saw then return "removed it" end
  return op.condition and "removed nothing" or "found nothing"
end

--- Describes the outcome of an operation.
-- @treturn string a text such as "saw c1-7 at n2", "not applied", "unknown outcome"
function M.outcome(op)
  local at <const> = op.node and " at " .. op.node or ""
  if op.response then return op.response .. at end
  if op.outcome == "fail" then return "not applied" end
  if op.outcome == "unknown" then return "unknown outcome" end
  return M.result(op) .. at
end

--- Describes when an operation began and ended.
-- @treturn string a text such as "1201.3 to 1204.0 ms"
function M.when(op)
  if not op.returned then return ("from %.1f ms on"):format(op.called) end
  return ("%.1f to %.1f ms"):format(op.called, op.returned)
end

function M.sentence(op)
  local tries = {}
  for _, attempt in ipairs(op.attempts or {}) do
    tries[#tries + 1] = ("%s: %s%s"):format(attempt.node, attempt.response or "no response yet",
      attempt.fault and (" (%s)"):format(attempt.fault) or "")
  end
  local asked <const> = #tries > 1 and ("; requests to %s"):format(table.concat(tries, ", ")) or ""
  return ("%s by %s, %s: %s%s"):format(M.what(op), op.worker or op.client, M.when(op), M.outcome(op), asked)
end

-- Returns the chosen operations, and other operations on the same key between `from` and `to`, sorted by start time. If
-- the list would exceed OPERATIONS_MAX, omits the earliest operations that were not chosen.
local function choose(history, key, from, to, chosen)
  local list, has = {}, {}
  for _, op in ipairs(chosen) do
    if not has[op] then list[#list + 1] = op end
    has[op] = true
  end
  for i = #history, 1, -1 do
    local op <const> = history[i]
    local overlaps <const> = op.called <= to and (op.returned or math.huge) >= from
    if #list < OPERATIONS_MAX and overlaps and op.id and op.key == key and op.outcome ~= "fail" and not has[op] then
      list[#list + 1] = op
    end
  end
  table.sort(list, function(a, b) return a.id < b.id end)
  return list
end

local function bar(op, from, to)
  local function column(time)
    return math.max(0, math.min(WIDTH - 1, (time - from) / (to - from) * (WIDTH - 1) // 1 | 0))
  end
  local first <const> = column(op.called)
  if not op.returned then return (" "):rep(first) .. "|" .. ("-"):rep(WIDTH - first - 2) .. ">" end
  local last <const> = math.max(column(op.returned), first + 1)
  return (" "):rep(first) .. "|" .. ("-"):rep(last - first - 1) .. "|" .. (" "):rep(WIDTH - last - 1)
end

--- Draws a timeline with operations on one key.
-- @tparam table history
-- @tparam table chosen the operations that the timeline must include; the first of them is marked
-- @treturn string the lines of the timeline
function M.draw(history, chosen)
  local from, to = math.huge, -math.huge
  for _, op in ipairs(chosen) do
    from, to = math.min(from, op.called), math.max(to, op.returned or op.called)
  end
  local margin <const> = math.max(1, (to - from) * MARGIN)
  from, to = math.max(0, from - margin), to + margin
  local lines = { ("  %-10.1f%s%10.1f ms"):format(from, (" "):rep(WIDTH - 20), to) }
  for _, op in ipairs(choose(history, chosen[1].key, from, to, chosen)) do
    lines[#lines + 1] = ("%s %s  %-4s %s: %s"):format(op == chosen[1] and ">" or " ", bar(op, from, to),
      op.worker or op.client, M.what(op), M.outcome(op))
  end
  return table.concat(lines, "\n")
end

return M
