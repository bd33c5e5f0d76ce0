---@meta kvserver.client
-- `make reference` generates this file.

---@class kvserver.client
local client = {}

---@class kvserver.Client
local Client = {}

---@class kvserver.client.connect.target
---@field host? string
---@field port? integer|string
---@field [string] kvserver.unknown_option

---@class kvserver.client.connect.options
--- for TLS: the path of a PEM file with the certificate authorities that the client trusts
---@field ca? string
--- with `ca`: PEM files with the certificate and the key of a member, or of a client (--tls-client-ca)
---@field cert? string
--- added to every write, with a seq that begins at 1. So an id must be new to the cluster, and the client must send one
--- write at a time. true: a random id
---@field client_id? string|boolean
---@field clock? table
--- false: the client does not follow a redirect, but returns the error "not_leader" with `leader_hint`
---@field follow? boolean
--- true: each endpoint counts as written with http://
---@field insecure? boolean
--- true: the timeouts of the attempts double, but end with `retry_ms`. If the last attempt gets no response, the client
--- returns the last error that a node has sent
---@field is_bounded? boolean
--- with `ca`: PEM files with the certificate and the key of a member, or of a client (--tls-client-ca)
---@field key? string
--- the maximum size of a response in bytes
---@field max_body? integer
--- with `ca`: "HOST:PORT" -> id. The certificate of the node at such an address must name the id instead of the address
---@field members? table<string, string>
---@field open? function
--- for how long the client retries a failed request (default: 0)
---@field retry_ms? number
--- the timeout of each attempt (default: 5000)
---@field timeout_ms? number
--- the secret of an access token (default: the environment variable KVSERVER_TOKEN). With a token and without `ca`,
--- each endpoint must be a loopback address, or be written with http://
---@field token? string
--- the user of the console, for the audit log
---@field user? string
---@field [string] kvserver.unknown_option

--- Creates a client. The client connects when it sends its first request.
--- * `target`: "http://HOST:PORT", "HOST:PORT", a comma-separated list of these, or {host=, port=}
--- * returns the client, a `<close>` value
---@param target string|kvserver.client.connect.target
---@param options? kvserver.client.connect.options
---@return kvserver.Client
function client.connect(target, options) end

---@class kvserver.Client.http.options
---@field body? string|number
---@field connection? integer
---@field follow? boolean
---@field headers? table
---@field timeout_ms? number
---@field [string] kvserver.unknown_option

--- Sends an HTTP request. Returns the response without decoding its body. Follows up to five redirects (307).
--- * `path`: the path and the query, percent-encoded
--- * `options`: headers, body, timeout_ms, follow (false: returns redirects), connection (the number of an additional
--- connection)
--- * returns table: {status=, headers={lower-case name = value}, body=}; or nil, an error kind and a message
---@param method string
---@param path string
---@param options? kvserver.Client.http.options
---@return kvserver.Response?, string?, string?
function Client:http(method, path, options) end

--- Directs the next request to the next of the client's addresses. Skips a leader at which the last request has timed
--- out after a redirect.
--- * returns string: the host and the port that the client has left
---@return nil
function Client:leave_node() end

---@class kvserver.Client.operation.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Returns the outcome of an asynchronous write. `ready` is true when the outcome is known. Then `result` is the
--- response that a synchronous write would have received, except that `index` and `replay` are fields of the outer
--- table. `err_code` is "not_found" if the node does not know the write, for example because the result has expired.
--- * `op_id`: the id in the response to the write
---@param op_id string
---@param options? kvserver.Client.operation.options
---@return table?, string?, string?
function Client:operation(op_id, options) end

---@class kvserver.Client.get.options
---@field at? integer|string
---@field headers? table
---@field if_match? integer|string|"*"
---@field if_none_match? integer|string|"*"
---@field min_index? string|number
---@field read? string
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Reads a key. The response has `value`, `created` and `modified`. The last two are the log indices at which the key
--- was created and last written. If the key expires, the response also has `lease` and `expires_in_ms`. For a missing
--- key, `err_code` is "not_found", and `modified` is 0.
---@param key string|number
---@param options? kvserver.Client.get.options
---@return kvserver.Reply?, string?, string?
function Client:get(key, options) end

---@class kvserver.Client.put.options
---@field client_id? string
---@field headers? table
---@field if_match? integer|string|"*"
---@field if_none_match? integer|string|"*"
---@field lease? integer
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field ttl? kvserver.duration
---@field ttl_ms? integer
---@field [string] kvserver.unknown_option

--- Sets a key. `modified` is its new version. With a TTL, the response also has `lease` and `expires_in_ms`.
---@param key string|number
---@param value string
---@param options? kvserver.Client.put.options
---@return kvserver.Reply?, string?, string?
function Client:put(key, value, options) end

---@class kvserver.Client.delete.options
---@field client_id? string
---@field headers? table
---@field if_match? integer|string|"*"
---@field if_none_match? integer|string|"*"
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Deletes a key. `deleted` is 0 or 1.
---@param key string|number
---@param options? kvserver.Client.delete.options
---@return kvserver.Reply?, string?, string?
function Client:delete(key, options) end

---@class kvserver.Client.cas.options
---@field client_id? string
---@field headers? table
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Sets a key if its current value is `expected` ("" for a missing key). Otherwise, `err_code` is "cas_failed".
---@param key string|number
---@param expected string
---@param value string
---@param options? kvserver.Client.cas.options
---@return kvserver.Reply?, string?, string?
function Client:cas(key, expected, value, options) end

---@class kvserver.Client.add.options
---@field client_id? string
---@field headers? table
---@field max? integer
---@field min? integer
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field ttl? kvserver.duration
---@field ttl_ms? integer
---@field [string] kvserver.unknown_option

--- Adds a number to a counter. A missing key counts as 0. `value` is the sum, as a string like every value. If the key
--- is left unchanged, `err_code` is "out_of_range" or "not_a_number".
--- * `options`: min and max (bounds for the sum), ttl or ttl_ms (only for a key that this call creates)
---@param key string|number
---@param by? integer
---@param options? kvserver.Client.add.options
---@return kvserver.Reply?, string?, string?
function Client:add(key, by, options) end

---@class kvserver.Client.update.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Replaces a value with `change(value)`, and begins again after a conflict. The key keeps its lease. `value` is the
--- new value. An update is applied at most once, even without a client_id, and tasks can share a client for updates.
--- * `change`: gets a string, or nil for a missing key; must return a string, and not write this key
--- * `options`: the options of every request; their time limits apply to each read and write
---@param key string|number
---@param change fun(value: string?): string, ...
---@param options? kvserver.Client.update.options
---@return kvserver.Reply?, string?, string?
function Client:update(key, change, options) end

---@class kvserver.Client.mget.options
---@field at? integer|string
---@field headers? table
---@field min_index? string|number
---@field read? string
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Reads several keys. `values` maps each existing key to its value.
---@param keys string[]
---@param options? kvserver.Client.mget.options
---@return kvserver.Reply?, string?, string?
function Client:mget(keys, options) end

---@class kvserver.Client.mput.entries
---@field key string
---@field lease? integer
---@field ttl? kvserver.duration
---@field ttl_ms? integer
---@field value string
---@field [string] kvserver.unknown_option

---@class kvserver.Client.mput.options
---@field client_id? string
---@field headers? table
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Sets several keys. Either all of them are set, or none.
--- * `entries`: a list {{key=, value=, ttl=, ttl_ms=, lease=}, ...}, which is written in list order; or a table {key =
--- value, ...}, which is written in byte order of the keys
---@param entries kvserver.Client.mput.entries[]|table<string, string>
---@param options? kvserver.Client.mput.options
---@return kvserver.Reply?, string?, string?
function Client:mput(entries, options) end

---@class kvserver.Client.delete_prefix.options
---@field all? boolean
---@field client_id? string
---@field headers? table
---@field limit? string|number
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Deletes the first `limit` keys that have a prefix. `deleted` is the number of deleted keys. If `more` is true, call
--- this function again.
--- * `options`: limit (default and maximum: 10000), all (true allows the empty prefix, which deletes all keys)
---@param prefix string|number
---@param options? kvserver.Client.delete_prefix.options
---@return kvserver.Reply?, string?, string?
function Client:delete_prefix(prefix, options) end

---@class kvserver.Client.mdelete.options
---@field client_id? string
---@field headers? table
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Deletes several keys. `deleted` is the number of keys that existed.
---@param keys string[]
---@param options? kvserver.Client.mdelete.options
---@return kvserver.Reply?, string?, string?
function Client:mdelete(keys, options) end

---@class kvserver.Client.txn.txn.else
---@field add? string
---@field by? integer
---@field delete? string
---@field get? string
---@field lease? integer
---@field max? integer
---@field min? integer
---@field put? string
---@field ttl? kvserver.duration
---@field ttl_ms? integer
---@field value? string
---@field value_base64? string
---@field [string] kvserver.unknown_option

---@class kvserver.Client.txn.txn.if
---@field created? integer
---@field exists? boolean
---@field key string
---@field modified? integer
---@field value? string
---@field value_base64? string
---@field [string] kvserver.unknown_option

---@class kvserver.Client.txn.txn
---@field else? kvserver.Client.txn.txn.else[]
---@field if? kvserver.Client.txn.txn.if[]
---@field then? kvserver.Client.txn.txn.else[]
---@field [string] kvserver.unknown_option

---@class kvserver.Client.txn.options
---@field client_id? string
---@field headers? table
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Executes operations on several keys as one atomic step if all conditions are true. `results` has a table for each
--- operation. If a `get` finds no key, its table has no `value`. A retry of an applied transaction may lack `results`.
--- local done = assert(c:txn { ["if"] = { { key = "a", modified = 17 }, { key = "b", exists = false } }, ["then"] = { {
--- put = "b", value = "1", ttl = "5m" }, { get = "a" }, { delete = "c" }, { add = "n", by = 2 } }, ["else"] = { { get =
--- "a" } } }) assert(done.ok, done.err_msg) If a condition is false, the operations of "else" are executed, and
--- `succeeded` is false. Without "else", `err_code` is "condition_failed", and `condition` is the position of the false
--- condition, counted from 0.
--- * `txn`: if, then, else; a condition has a key and one of the fields modified, created, exists and value
---@param txn kvserver.Client.txn.txn
---@param options? kvserver.Client.txn.options
---@return kvserver.Reply?, string?, string?
function Client:txn(txn, options) end

---@class kvserver.Client.scan.options
---@field after? string|number
---@field at? integer|string
---@field before? string|number
---@field headers? table
---@field keys_only? any
---@field limit? string|number
---@field min_index? string|number
---@field prefix? string|number
---@field read? string
---@field remaining? boolean
---@field retry_ms? number
---@field reverse? boolean
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Lists keys and values in byte order: `entries` = {{key=, value=, created=, modified=}, ...}. If `next` is not "",
--- there are more keys: call the function again with `after` = `next` (with `reverse`, `before` = `next`).
--- * `options`: prefix, after, before, reverse (true: descending), limit, keys_only (true: without the values),
--- remaining (true: with `at`, `expires_in_ms` is the time that a lease has left now)
---@param options? kvserver.Client.scan.options
---@return kvserver.Reply?, string?, string?
function Client:scan(options) end

---@class kvserver.Client.changes.options
---@field after? integer|string
---@field headers? table
---@field key? string|number
---@field prefix? string|number
---@field previous? boolean
---@field retry_ms? number
---@field timeout_ms? number
---@field wait_ms? number
---@field [string] kvserver.unknown_option

--- Sends one request for the changes of a key, or of all keys with a prefix. The node responds as soon as a key has
--- changed: `events` lists events like those of `watch:next`. If no key changes during the time `wait_ms`, `events` is
--- empty. `index` is the value of `after` for the next request. With the option `previous`, a change of a key that
--- existed also has `previous` = {key=, value=, created=, modified=}.
--- * `options`: key or prefix ("": all keys), after (default: from now on), wait_ms (default: 30000). timeout_ms does
--- not include `wait_ms`
---@param options kvserver.Client.changes.options
---@return kvserver.Reply?, string?, string?
function Client:changes(options) end

---@class kvserver.Client.watch.what
---@field after? integer|string
---@field key? string|number
---@field prefix? string|number
---@field previous? boolean
---@field [string] kvserver.unknown_option

--- Reports the changes of keys, without gaps or duplicates, even when nodes fail: while true do local page = c:scan {
--- prefix = "config/", limit = 10000 } local entries = page and page.entries -- raises an error that a retry would not
--- cure, such as "forbidden" local changes <close> = entries and c:watch { prefix = "config/", after = page.index } if
--- changes then assert(page.next == "", "too many keys for one page") replace(entries) for event in changes do
--- update(event.changes) end end task.sleep(1000) -- the cluster is unavailable or was replaced, or changes are
--- missing: read all keys again end
--- * `what`: a prefix; or a table with `key` or `prefix`, `after` (default: from now on), and `previous`
--- * returns the watch (see kvserver.watch); or nil, an error kind and a message
---@param what string|kvserver.Client.watch.what
---@return kvserver.Watch?, string?, string?
function Client:watch(what) end

---@class kvserver.Client.lock.options
---@field fair? boolean
---@field notice? kvserver.duration
---@field on_lost? function
---@field on_renewed? function
---@field timeout? kvserver.duration
---@field ttl? kvserver.duration
---@field value? string
---@field wait? kvserver.duration
---@field [string] kvserver.unknown_option

--- Acquires a lock, and renews it until it is released. kvserver.lock describes locks. If no node responds at the
--- start, gives up after the longest of `wait` and the client's `timeout_ms` and `retry_ms`, even without `wait`. With
--- `timeout`, `wait` does not count for this.
--- * `name`: the key of the lock
--- * `options`: ttl ("10s"), wait (default: no limit), fair, timeout, value, on_lost, notice, on_renewed
--- * returns the lock, a `<close>` value; or nil, an error kind ("held": another client has the lock) and a message
---@param name string
---@param options? kvserver.Client.lock.options
---@return kvserver.Lock?, string?, string?
function Client:lock(name, options) end

---@class kvserver.Client.grant_lease.options
---@field client_id? string
---@field headers? table
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Creates a lease. `lease` is its number. When the lease ends, its keys are deleted.
--- * `ttl_ms`: the time until the lease ends, unless it is renewed
---@param ttl_ms integer
---@param options? kvserver.Client.grant_lease.options
---@return kvserver.Reply?, string?, string?
function Client:grant_lease(ttl_ms, options) end

---@class kvserver.Client.renew_lease.options
---@field client_id? string
---@field headers? table
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Renews a lease for its whole `ttl_ms`. If the lease has ended, `err_code` is "lease_not_found".
---@param lease integer|string
---@param options? kvserver.Client.renew_lease.options
---@return kvserver.Reply?, string?, string?
function Client:renew_lease(lease, options) end

---@class kvserver.Client.lease.options
---@field after? string|number
---@field headers? table
---@field limit? string|number
---@field min_index? string|number
---@field read? string
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Reads a lease. The response has `ttl_ms`, `expires_in_ms`, `keys_count` and `keys` (the first keys of the lease, in
--- byte order). It has pages, like `scan`.
--- * `options`: after, limit
---@param lease integer|string
---@param options? kvserver.Client.lease.options
---@return table?, string?, string?
function Client:lease(lease, options) end

---@class kvserver.Client.leases.options
---@field after? string|number
---@field headers? table
---@field limit? string|number
---@field min_index? string|number
---@field read? string
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Lists the leases that the token may use: `leases` = {{lease=, ttl_ms=, expires_in_ms=, keys_count=}, ...}. It has
--- pages, like `scan`.
--- * `options`: after, limit
---@param options? kvserver.Client.leases.options
---@return table?, string?, string?
function Client:leases(options) end

---@class kvserver.Client.release_lease.options
---@field client_id? string
---@field headers? table
---@field mode? string
---@field retry_ms? number
---@field seq? integer
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Ends a lease and deletes its keys. `deleted` is the number of deleted keys.
---@param lease integer|string
---@param options? kvserver.Client.release_lease.options
---@return kvserver.Reply?, string?, string?
function Client:release_lease(lease, options) end

---@class kvserver.Client.status.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Sends GET /status: the role, the term and the indices of the node.
---@param options? kvserver.Client.status.options
---@return table?, string?, string?
function Client:status(options) end

---@class kvserver.Client.usage.options
---@field headers? table
---@field limit? string|number
---@field min_index? string|number
---@field prefix? string|number
---@field read? string
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Lists the largest folders below a prefix: `folders` = {{folder=, keys=, bytes=}, ...}. `folders_count`, `keys` and
--- `bytes` are the totals.
--- * `options`: prefix, limit
---@param options? kvserver.Client.usage.options
---@return table?, string?, string?
function Client:usage(options) end

---@class kvserver.Client.clients.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Lists the busiest clients of the node: `clients` = {{token=, address=, requests=, written_bytes=, ...}, ...}.
---@param options? kvserver.Client.clients.options
---@return table?, string?, string?
function Client:clients(options) end

---@class kvserver.Client.cluster.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Lists the members of the cluster: `members` = {{id=, address=, role=, match_index=, ...}, ...}.
---@param options? kvserver.Client.cluster.options
---@return table?, string?, string?
function Client:cluster(options) end

---@class kvserver.Client.add_member.member
---@field address? string
---@field id? string
---@field role? string
---@field [string] kvserver.unknown_option

---@class kvserver.Client.add_member.options
---@field dry_run? boolean
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Adds a member. The node responds when the new member belongs to the cluster. With the option `dry_run`, the leader
--- only checks the change; `update_member` and `remove_member` have this option, too.
--- * `member`: id, address (HOST:PORT or a URL), role ("voter" or "reader"; default: voter)
---@param member kvserver.Client.add_member.member
---@param options? kvserver.Client.add_member.options
---@return table?, string?, string?
function Client:add_member(member, options) end

---@class kvserver.Client.update_member.change
---@field address? string
---@field role? string
---@field [string] kvserver.unknown_option

--- Changes the address or the role of a member.
--- * `change`: address, role
---@param id string
---@param change kvserver.Client.update_member.change
---@param options? kvserver.Client.add_member.options
---@return table?, string?, string?
function Client:update_member(id, change, options) end

--- Removes a member from the cluster.
---@param id string
---@param options? kvserver.Client.add_member.options
---@return table?, string?, string?
function Client:remove_member(id, options) end

---@class kvserver.Client.transfer_leadership.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Transfers the leadership to another member.
---@param id string
---@param options? kvserver.Client.transfer_leadership.options
---@return table?, string?, string?
function Client:transfer_leadership(id, options) end

---@class kvserver.Client.create_snapshot.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Makes the node take a snapshot now.
---@param options? kvserver.Client.create_snapshot.options
---@return table?, string?, string?
function Client:create_snapshot(options) end

---@class kvserver.Client.tokens.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Lists the access tokens, without their secrets: `tokens` = {{id=, grants=, admin=, expires_in_ms=}, ...}.
---@param options? kvserver.Client.tokens.options
---@return table?, string?, string?
function Client:tokens(options) end

---@class kvserver.Client.create_token.token
---@field admin? boolean
---@field expires_in_ms? integer
---@field grants? table
---@field id? string
---@field remove_others? boolean
---@field [string] kvserver.unknown_option

---@class kvserver.Client.create_token.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Creates an access token. Only this response contains its `secret`.
--- * `token`: id, grants (prefix -> "r", "w" or "rw"), admin (true: all rights), expires_in_ms
---@param token kvserver.Client.create_token.token
---@param options? kvserver.Client.create_token.options
---@return table?, string?, string?
function Client:create_token(token, options) end

---@class kvserver.Client.rotate_token.change
---@field expires_in_ms? integer
---@field [string] kvserver.unknown_option

---@class kvserver.Client.rotate_token.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Creates a new `secret` for a token. The old secret is valid for another hour.
--- * `change`: expires_in_ms
---@param id string
---@param change? kvserver.Client.rotate_token.change
---@param options? kvserver.Client.rotate_token.options
---@return table?, string?, string?
function Client:rotate_token(id, change, options) end

---@class kvserver.Client.remove_token.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Removes an access token.
---@param id string
---@param options? kvserver.Client.remove_token.options
---@return table?, string?, string?
function Client:remove_token(id, options) end

---@class kvserver.Client.healthz.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Sends GET /healthz. `ok` is always true: any response shows that the node runs.
---@param options? kvserver.Client.healthz.options
---@return table?, string?, string?
function Client:healthz(options) end

---@class kvserver.Client.readyz.options
---@field headers? table
---@field retry_ms? number
---@field timeout_ms? number
---@field timeout_ms_max? number
---@field [string] kvserver.unknown_option

--- Sends GET /readyz: `ok` is true if the node is ready for requests.
---@param options? kvserver.Client.readyz.options
---@return table?, string?, string?
function Client:readyz(options) end

--- Closes all connections. Requests in flight end with "closed". A later request opens a new connection.
---@return nil
function Client:close() end

return client
