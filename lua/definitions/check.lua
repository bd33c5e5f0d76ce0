---@meta kvserver.check
-- `make reference` generates this file.

---@class kvserver.check
local check = {}

--- `check.linearizable(history)`: Checks that each key behaves as if every operation took effect at one moment between
--- its call and its return (Herlihy and Wing, 1990). Ignores stale reads. Needs at least one read, cas or delete with a
--- result. It does not check that a request with several keys is atomic; its line then ends with "key by key". Use
--- c:invariant, or assert the values of a read. The scenario is undecided if the search exceeds a fixed amount of work.
--- This can happen if more than about 15 acknowledged writes to one key overlap; use more keys, or fewer clients.
--- * `history`: the field `history` of a load or a cluster
---@param history kvserver.History
---@return boolean
function check.linearizable(history) end

--- `check.exactly_once(history)`: Checks that no write took effect twice: no read returns a value that was already
--- overwritten, and no read returns the new value of a refused cas. Ignores values that several operations wrote to a
--- key; c:load has no such values. Needs a read of a key that has such a unique value.
---@param history kvserver.History
---@return boolean
function check.exactly_once(history) end

--- `check.no_acked_write_lost(history)`: Checks that the current value of each key comes from its last acknowledged
--- write, or from a later write. Needs an acknowledged write that has not expired. A later write hides the loss of an
--- earlier one, so use many keys.
---@param history kvserver.History
---@return boolean
function check.no_acked_write_lost(history) end

--- `check.watches(history)`: Checks that each watcher of c:load got each event once, in the order of the log, and
--- missed no acknowledged write. Waits up to 10 s for the watchers to get the last write.
---@param history kvserver.History
---@return boolean
function check.watches(history) end

---@class kvserver.check.availability.options
---@field kind? "put"|"get"|"cas"|"delete"
---@field max_gap? kvserver.duration
---@field [string] kvserver.unknown_option

--- `check.availability(history, {max_gap="2s"})`: Checks that the clients never wait longer than max_gap for the next
--- response. Time without a request does not count. The scenario is undecided if such a time is longer than max_gap,
--- and follows a failure or hides an election.
--- * `options`: max_gap, kind (such as "put": ignores all other operations)
--- * returns number: the longest wait in milliseconds
---@param history kvserver.History
---@param options? kvserver.check.availability.options
---@return number
function check.availability(history, options) end

---@class kvserver.check.same_state.options
---@field within? kvserver.duration
---@field [string] kvserver.unknown_option

--- `check.same_state(c, {within="30s"})`: Checks that all running members reach the same index, and have the same state
--- at this index. No client may write during this check. Needs two running members. For another server, compares the
--- keys of the history at each node.
---@param c kvserver.Cluster
---@param options? kvserver.check.same_state.options
---@return boolean
function check.same_state(c, options) end

--- `check.raft(c)`: Returns a condition for kv.always that checks the guarantees of Raft. With real nodes, the
--- condition only samples their status. The simulator checks the following guarantees after every event. A term has at
--- most one leader. A leader only appends to its log, and has all committed entries. The logs match. An index has only
--- one command. No index decreases. Votes and acknowledgements are durable. Acknowledged writes are kept, and are
--- applied once. If nobody calls the condition, the scenario checks it by itself. Another server must show its terms.
--- With the option `memory`, the condition compares only the statuses since the last start of any node.
--- * returns function
---@param c kvserver.Cluster
---@return function
function check.raft(c) end

return check
