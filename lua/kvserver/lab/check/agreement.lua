--- Compares the states of nodes that have no digests, for check.same_state: reads each key of the history from the own
-- state of each node. Ordinary reads would not do, because nodes that forward them always agree.
local values = require "kvserver.base.values"

local M = {}

local READ_MS <const> = 2000

--- Returns the keys that a history may have written.
-- @tparam table history
-- @treturn {string,...}
function M.keys_of(history)
  local keys <const> = {}
  for key in pairs(history.omitted_keys) do keys[key] = true end
  for _, op in ipairs(history) do
    if op.key and op.kind ~= "get" then keys[op.key] = true end
  end
  return values.sorted_keys(keys)
end

-- Returns how the nodes differ in a key, or nil if they agree.
local function difference(nodes, key)
  local parts <const>, first, is_equal = {}, nil, true
  for i, node in ipairs(nodes) do
    local response <const> = node.world:operate(node.id, { op = "get", key = key, read = "stale", is_read = true },
      READ_MS)
    if not response or not response.ok and response.err_code ~= "not_found" then
      return ("%s does not answer a read of %s"):format(node.id, key)
    end
    if i == 1 then first = response.value end
    is_equal = is_equal and response.value == first
    parts[i] = ("%s at %s"):format(response.value and values.quote(response.value) or "missing", node.id)
  end
  return not is_equal and ("%s is %s"):format(key, table.concat(parts, ", ")) or nil
end

--- Waits until nodes agree on keys. Fails the scenario otherwise.
-- @tparam table cluster
-- @tparam {node,...} nodes
-- @tparam {string,...} keys
-- @tparam string within
function M.await(cluster, nodes, keys, within)
  local at, why = 1, nil
  cluster:await(within, function() return "the nodes have not reached the same state", why end, function()
    while keys[at] do
      why = difference(nodes, keys[at])
      if why then return false end
      at = at + 1
    end
    return true
  end)
end

return M
