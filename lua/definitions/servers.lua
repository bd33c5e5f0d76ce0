---@meta kvserver.servers
-- `make reference` generates this file.

---@class kvserver.Server.ports
---@field same_port? boolean
---@field udp? boolean
---@field [string] kvserver.unknown_option

---@class kvserver.Server
---@field cas? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
---@field command? fun(node: kvserver.ServerNode): any[]
--- If true, the server applies a write with the same `client_id` and `seq` only once, so clients retry writes.
---@field deduplicates? boolean
---@field delete? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
--- Additional environment variables; false removes one. HTTP proxy variables are removed.
---@field env? table<string, string|number|boolean>
---@field get? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
--- If true, the server implements the routes and redirects of the specification.
---@field kv_api? boolean
---@field local_get? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
---@field mdelete? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
--- If true, a node loses its data when it exits. Scenarios that restart nodes are skipped, and a nemesis pauses them
--- instead.
---@field memory? boolean
---@field mget? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
---@field mput? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
--- Additional ports, such as `{ raft = {} }`. `node.ports.raft` then contains `host`, `port` and `address`, and
--- `peer.ports.raft` contains `address`. With `same_port = true`, `address` differs only in its host. With `udp =
--- true`, datagrams are relayed too.
---@field ports? table<string, kvserver.Server.ports>
--- If true, a [power cut](#power-cuts) discards unsynced data, and disks can be slowed down. `memory` turns this off.
---@field power_cuts? boolean
---@field put? (fun(http: kvserver.ServerHttp, op: kvserver.ServerOperation): kvserver.ServerOutcome, any?)|false
--- With `"stale"`, reads may return old values, so checks ignore them and milestone 4 is skipped. `c.kv` and final
--- reads first write a key and wait until the node returns it.
---@field reads? "linearizable"|"stale"
---@field ready? (fun(http: kvserver.ServerHttp): boolean)|false
--- Time added to every time limit. Use it if elections are slow.
---@field slack? kvserver.duration
--- How long a node may take to start listening, counted from when its peers are available.
---@field start_within? kvserver.duration
---@field status? (fun(http: kvserver.ServerHttp): table|false|nil)|false
--- If true, a node can rejoin with an empty data directory.
---@field wipe? boolean
---@field [string] kvserver.unknown_option

---@class kvserver.CliServer
---@field cas? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
---@field command? fun(node: kvserver.ServerNode): any[]
--- If true, the server applies a write with the same `client_id` and `seq` only once, so clients retry writes.
---@field deduplicates? boolean
---@field delete? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
--- Additional environment variables; false removes one. HTTP proxy variables are removed.
---@field env? table<string, string|number|boolean>
---@field get? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
--- If true, the server implements the routes and redirects of the specification.
---@field kv_api? boolean
---@field local_get? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
---@field mdelete? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
--- If true, a node loses its data when it exits. Scenarios that restart nodes are skipped, and a nemesis pauses them
--- instead.
---@field memory? boolean
---@field mget? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
---@field mput? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
--- Additional ports, such as `{ raft = {} }`. `node.ports.raft` then contains `host`, `port` and `address`, and
--- `peer.ports.raft` contains `address`. With `same_port = true`, `address` differs only in its host. With `udp =
--- true`, datagrams are relayed too.
---@field ports? table<string, kvserver.Server.ports>
--- If true, a [power cut](#power-cuts) discards unsynced data, and disks can be slowed down. `memory` turns this off.
---@field power_cuts? boolean
---@field put? (fun(run: kvserver.ServerRun, op: kvserver.ServerOperation, node: kvserver.ServerNode): kvserver.ServerOutcome, any?)|false
--- With `"stale"`, reads may return old values, so checks ignore them and milestone 4 is skipped. `c.kv` and final
--- reads first write a key and wait until the node returns it.
---@field reads? "linearizable"|"stale"
---@field ready? (fun(run: kvserver.ServerRun, node: kvserver.ServerNode): boolean)|false
--- Time added to every time limit. Use it if elections are slow.
---@field slack? kvserver.duration
--- How long a node may take to start listening, counted from when its peers are available.
---@field start_within? kvserver.duration
---@field status? (fun(run: kvserver.ServerRun, node: kvserver.ServerNode): table|false|nil)|false
--- If true, a node can rejoin with an empty data directory.
---@field wipe? boolean
---@field [string] kvserver.unknown_option

---@class kvserver.servers
local servers = {}

--- Describes a server with the HTTP API of the specification.
---@param fields? kvserver.Server
---@return kvserver.Server
function servers.kv(fields) end

--- Describes etcd, whose program `etcd` comes from PATH.
---@param fields? kvserver.Server
---@return kvserver.Server
function servers.etcd(fields) end

--- Describes Consul, whose program `consul` comes from PATH.
---@param fields? kvserver.Server
---@return kvserver.Server
function servers.consul(fields) end

--- Describes any other server with an HTTP API.
---@param fields? kvserver.Server
---@return kvserver.Server
function servers.http(fields) end

--- Describes a server by its own command-line client. Its functions get `run` instead of `http`, and then the node.
---@param fields? kvserver.CliServer
---@return kvserver.Server
function servers.cli(fields) end

--- Percent-encodes a text for a path or a query.
---@param text string
---@return string
function servers.escape(text) end

--- Encodes bytes as base64.
---@param bytes string
---@return string
function servers.to_base64(bytes) end

--- Decodes base64. Raises an error for any other text.
---@param text string
---@return string
function servers.from_base64(text) end

return servers
