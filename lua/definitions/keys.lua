---@meta kvserver.keys
-- `make reference` generates this file.

---@class kvserver.keys
local keys = {}

---Returns the commands of `c.kv`, which raise an error if they fail.
---@param client kvserver.Client
---@return kvserver.Keys
function keys.of(client) end

return keys
