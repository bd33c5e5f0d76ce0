---@meta kvserver.observer
-- `make reference` generates this file.

---@class kvserver.observer
local observer = {}

--- `observer.watch(c)`: Starts to detect events in a cluster.
--- * returns table: functions for kv.sometimes. Each returns whether its event has happened: snapshot_installed (a node
--- got a snapshot from the leader), log_truncated (a node removed log entries that its leader does not have),
--- two_leaders (two nodes led at the same time, in different terms), election_while_one_lags (a leader was elected
--- while a node needed a snapshot)
---@param c kvserver.Cluster
---@return table<string, function>
function observer.watch(c) end

--- `observer.retried(history)`: Returns whether a client has retried a request. A redirect to the leader does not
--- count.
--- * returns boolean
---@param history kvserver.History
---@return boolean
function observer.retried(history) end

--- `observer.outcomes(history)`: Returns which outcomes occurred among the asynchronous writes of a history.
--- * returns table: ok, fail and unknown. Each field is true if client:outcome has returned that outcome
---@param history kvserver.History
---@return table<string, boolean>
function observer.outcomes(history) end

return observer
