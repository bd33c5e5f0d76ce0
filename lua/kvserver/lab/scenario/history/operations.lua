--- Converts a request of the native API to operations of the history (kvserver.scenario.history). The clients of a
-- scenario and the recorder of programs both use this module, so a request has the same meaning for the checks,
-- whoever sent it.
--
--     local ops, see = operations.of { op = "get", key = "k" }   --> { { kind = "get", key = "k" } }
--     see { ok = true, value = "v", modified = 7 }               -- sets `saw` and `modified` of the operation
local json = require "kvserver.json"
local types = require "kvserver.types"

local M = {}

-- Each function takes a request, and returns the results of M.of.
local convert <const> = {}

local function expires(item)
  return (item.ttl_ms or item.ttl or item.lease) and true or nil
end

-- Returns the condition of a put or delete in the form of a transaction's condition.
local function condition_of(request)
  if request.if_none_match then return { exists = false } end
  if request.if_match == "*" then return { exists = true } end
  return request.if_match and { modified = tonumber(request.if_match) }
end

function convert.get(request)
  local op <const> = { kind = "get", key = request.key }
  return { op }, function(response)
    op.saw = response.value
    if response.err_code ~= "not_found" then op.modified = response.modified end
  end
end

function convert.scan(request)
  local op <const> = {
    kind = "get", key = request.prefix or "", is_prefix = true, after = request.after,
    before = request.before ~= "" and request.before or nil, reverse = request.reverse or nil,
  }
  return { op }, function(response)
    op.entries, op.last = json.array {}, response.next ~= "" and response.next or nil
    for i, entry in ipairs(response.entries) do op.entries[i] = { key = entry.key, value = entry.value } end
  end
end

function convert.put(request)
  local op <const> = {
    kind = "put", key = request.key, value = request.value, condition = condition_of(request),
    expires = expires(request), ttl_ms = request.ttl_ms,
  }
  return { op }, function(response)
    op.modified = response.modified
    if op.condition then op.saw = response.ok end
  end
end

function convert.cas(request)
  local op <const> = {
    kind = "cas", key = request.key, expected = request.expected ~= "" and request.expected or nil,
    value = request.value,
  }
  return { op }, function(response) op.saw, op.modified = response.ok, response.modified end
end

function convert.increment(request)
  local op <const> = { kind = "add", key = request.key, ttl_ms = request.ttl_ms }
  return { op }, function(response) op.saw, op.value, op.modified = response.ok, response.value, response.modified end
end

function convert.delete(request)
  local op <const> = { kind = "delete", key = request.key, condition = condition_of(request) }
  return { op }, function(response)
    op.saw, op.modified = response.deleted == 1, response.modified
    if response.ok and not response.deleted then op.saw, op.saw_any = nil, true end -- another server may not tell
    op.index = not response.replay and response.index or nil
  end
end

function convert.delete_prefix(request)
  local op <const> = { kind = "delete", key = request.prefix, is_prefix = true, saw_any = true }
  return { op }, function(response) op.saw, op.more = response.deleted > 0, response.more end
end

-- If a key occurs several times, only its last value is ever visible.
function convert.mput(request)
  local ops <const>, last <const> = {}, {}
  for i, entry in ipairs(request.entries) do
    ops[i] = { kind = "put", key = entry.key, value = entry.value, expires = expires(entry), ttl_ms = entry.ttl_ms }
    if last[entry.key] then last[entry.key].skipped = true end
    last[entry.key] = ops[i]
  end
  return ops, function(response)
    for _, op in ipairs(ops) do op.modified = not response.replay and not op.skipped and response.index or nil end
  end, true
end

function convert.mget(request)
  local ops <const> = {}
  for i, key in ipairs(request.keys) do ops[i] = { kind = "get", key = key } end
  return ops, function(response)
    for _, op in ipairs(ops) do op.saw = response.values[op.key] end
  end, true
end

function convert.mdelete(request)
  local ops <const> = {}
  for i, key in ipairs(request.keys) do ops[i] = { kind = "delete", key = key } end
  return ops, function(response)
    local all <const> = response.deleted == #ops or response.deleted == 0
    for _, op in ipairs(ops) do
      if all then op.saw = response.deleted > 0 else op.saw_any = true end
    end
  end, true
end

--- Returns the kind of an item in a branch of a transaction.
-- @tparam table item such as {put="a", value="1"}
-- @treturn ?string "put", "delete", "get" or "add"
function M.kind_of(item)
  return item.put and "put" or item.delete and "delete" or item.get and "get" or item.add and "add" or nil
end

-- Returns the operations of a transaction's branch. If the transaction has a condition on the key of a write, the
-- history records this condition with the write.
local function branch_of(items, conditions)
  local ops <const> = {}
  for i, item in ipairs(items or {}) do
    local kind <const> = M.kind_of(item) or "request" -- the node refuses such an item
    local value <const> = item.value_base64 and types.base64_decode(item.value_base64) or item.value
    ops[i] = { kind = kind, key = item[kind], value = value, expires = expires(item), ttl_ms = item.ttl_ms }
    for _, condition in ipairs(kind ~= "get" and conditions or {}) do
      if condition.key == item[kind] then ops[i].condition = condition end
    end
  end
  return ops
end

-- Records the results of a transaction's branch. `results` is nil if the response has none.
local function see_branch(ops, was_executed, results)
  for i, op in ipairs(ops) do
    local result <const> = was_executed and results and results[i] or {}
    op.skipped = not was_executed or op.kind == "get" and not results or result.omitted or nil
    op.modified = result.modified
    if op.kind == "get" then op.saw = result.value end
    if op.kind == "add" then op.saw, op.value = was_executed, result.value end
    if op.kind == "put" and op.condition then op.saw = true end
    if op.kind == "delete" and results then op.saw = result.deleted == 1 end
    op.saw_any = op.kind == "delete" and not results or nil
  end
end

function convert.txn(request)
  local on_true <const>, on_false <const> = branch_of(request["then"], request["if"]), branch_of(request["else"])
  local all <const> = table.move(on_false, 1, #on_false, #on_true + 1, table.move(on_true, 1, #on_true, 1, {}))
  for _, condition in ipairs(all[1] and request["if"] or {}) do
    if condition.key ~= all[1].key then all[1].has_other_keys = true end
  end
  return all, function(response)
    see_branch(on_true, response.succeeded == true, response.results)
    see_branch(on_false, response.succeeded == false, response.results)
  end, true
end

--- Returns the operations for which a request stands. They are not in a history yet.
-- @tparam table request `op` ("get", "put", "cas", "increment", "delete", "delete_prefix", "mput", "mget", "mdelete",
-- "scan" or "txn") and its arguments, as for `operate` of a world
-- @treturn table the operations
-- @treturn function records the result in the operations. It takes the response of a request that the cluster has
-- executed, as kvserver.client returns it
-- @treturn ?boolean true if the operations are a batch
function M.of(request)
  local ops <const>, see <const>, is_batch <const> = convert[request.op](request)
  for _, op in ipairs(ops) do op.seq, op.stale = request.seq, request.read == "stale" or nil end
  return ops, function(response)
    see(response)
    for _, op in ipairs(ops) do op.log_index = not response.replay and response.index or nil end
  end, is_batch
end

return M
