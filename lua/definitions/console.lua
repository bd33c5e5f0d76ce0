---@meta
-- `make reference` generates this file.

---@alias kvserver.event_name "leader"|"follower"|"member_down"|"member_up"|"disk_full"

--- Lists all commands, or explains one of them. With the name of a group, as in help('raft'), the command explains all
--- commands of the group.
--- * returns nothing
--- * `help('kv.put')`
---@param command? string
---@return any
function help(command) end

---@class kvserver.apropos.record
---@field command any
---@field summary any
---@field [string] any

--- Finds commands whose help contains a word. The search is case-insensitive.
--- * returns a list of records
--- * `apropos('snapshot')`
---@param word string
---@return kvserver.apropos.record[], any
function apropos(word) end

---@class kvserver.status.record
---@field id any
---@field role any
---@field term any
---@field leader_id any
---@field ready any
---@field applied any
---@field commit any
---@field last any
---@field lag any
---@field snapshot_index any
---@field keys any
---@field clients any
---@field leases any
---@field leases_late_ms any
---@field watchers any
---@field watch_events any
---@field watch_first_index any
---@field disk_bytes any
---@field fsync_p99_us any
---@field sync_p99_ms any
---@field uptime_ms any
---@field version any
---@field command_level any
---@field trails_leader_by any
---@field response any

--- Shows the state of this node, or of all nodes. lag: the number of committed entries that are not applied yet. With
--- 'all', the console asks every member over HTTP, with a timeout of one second. response: ok, or why the member did
--- not respond. trails_leader_by: the number of entries of the leader's log that a member lacks. sync_p99_ms: the time
--- in which 99 % of the last minute's syncs were complete, or the age of one that hangs. The command works without a
--- leader.
--- * returns a record; with 'all' a list of records, one per member
--- * `status()`
---@param which? "all"
---@return kvserver.status.record|kvserver.status.record[]
function status(which) end

---@class kvserver.ping.record
---@field id any
---@field role any
---@field term any
---@field leader_id any
---@field cluster any
---@field members any
---@field address any
---@field pid any
---@field version any
---@field [string] any

--- Shows the id, role and address of this node. cluster: the ids of all members.
--- * returns a record
--- * `ping()`
---@return kvserver.ping.record
function ping() end

---@class kvserver.who.record
---@field user any
---@field pid any
---@field since_ms any
---@field [string] any

--- Lists the consoles that are attached to this node. Each console sends its user and pid; the node does not check
--- them.
--- * returns a list of records
--- * `who()`
---@return kvserver.who.record[], any
function who() end

---@class kvserver.health.record
---@field ready any
---@field reason any
---@field behind any
---@field next_action any
---@field [string] any

--- Shows whether this node is ready to serve, as GET /readyz does. The command works without a leader.
--- * returns a record with the field ready; if ready is false, also the reason, the number of missing entries, and what
--- to do
--- * `health()`
---@return kvserver.health.record
function health() end

---@class kvserver.du.record
---@field folder any
---@field keys any
---@field bytes any
---@field [string] any

---@class kvserver.du.options
---@field keys? boolean
---@field limit? integer
---@field [string] kvserver.unknown_option

--- Shows the size of each folder below a prefix, the largest first. A folder ends with the next / after the prefix. The
--- row with the prefix itself has the keys that are in no such folder. bytes: the size of the keys and values. limit is
--- 100 by default, and 10000 at most. The token needs the right to read the prefix. With keys, the command lists the
--- largest keys instead; for this, it reads all values below the prefix, page by page.
--- * returns a list of records. If there are more folders, also a record with their number, keys and bytes. If client
--- records, leases, sessions or lock delays take much room, this record has a note
--- * `du()`
---@param prefix? string
---@param options? kvserver.du.options
---@return kvserver.du.record[], any
function du(prefix, options) end

---@class kvserver.clients.record
---@field token any
---@field address any
---@field connections any
---@field watches any
---@field requests any
---@field refused any
---@field written_bytes any
---@field nodes any
---@field [string] any

--- Lists the clients of all members by token and address, the busiest first. requests, refused and written_bytes count
--- the last 10 minutes, without health checks. written_bytes: the size of the accepted write requests. nodes: the
--- members to which the client has connected. The command needs an admin token.
--- * returns a list of records. If the list is incomplete, also a text that says what it lacks
--- * `clients()`
---@return kvserver.clients.record[], any
function clients() end

---@class kvserver.commands.kv
kv = {}

---@class kvserver.kv.get.options
---@field at? integer|string|string
---@field from? string
---@field min_index? string|number
---@field read? string
---@field [string] kvserver.unknown_option

--- Reads the value of a key. The read is linearizable, even if the node was started with --read-policy stale. With
--- read='stale', the node answers from its own state, after it has applied min_index. at: read the state at this log
--- index. from: read a backup, or the directory of kvctl backup --follow, instead of the cluster; at can then be a
--- time.
--- * returns the value; nil if the key does not exist
--- * `kv.get('greeting')`
---@param key string
---@param options? kvserver.kv.get.options
---@return string?
function kv.get(key, options) end

---@class kvserver.kv.put.options
---@field if_match? integer|string|"*"
---@field if_none_match? integer|string|"*"
---@field lease? integer
---@field ttl? kvserver.duration
---@field ttl_ms? integer
---@field [string] kvserver.unknown_option

--- Sets a key. ttl (such as '10s'), ttl_ms or lease: the key expires. if_match: the command fails unless the key has
--- this version (`modified` in kv.scan), or with '*' unless it exists. A missing key has the version 0.
--- if_none_match='*': the command fails if the key exists. nil means no condition; kv.get returns no version, so change
--- a value with kv.update. When the command returns, the write is on disk at a majority. After a timeout or a closed
--- connection, the outcome is unknown.
--- * returns a record: index is the position in the log; lease is set only if the key expires
--- * `kv.put('greeting', 'hello')`
---@param key string
---@param value string
---@param options? kvserver.kv.put.options
---@return { index: integer, lease: integer? }
function kv.put(key, value, options) end

---@class kvserver.kv.delete.key
---@field all? boolean
---@field dry_run? boolean
---@field prefix? string
---@field [string] kvserver.unknown_option

---@class kvserver.kv.delete.options
---@field if_match? integer|string|"*"
---@field if_none_match? integer|string|"*"
---@field [string] kvserver.unknown_option

--- Deletes a key, or all keys with a prefix. Deleting a missing key is not an error. With a prefix, the command deletes
--- 10000 keys at a time. To delete all keys, pass {all = true}; an empty prefix alone is an error. With dry_run beside
--- the prefix, it deletes nothing, and needs no --rw. if_match: the command fails unless the key has this version
--- (`modified` in kv.scan), or with '*' unless it exists. A missing key has the version 0. if_none_match='*': the
--- command fails if the key exists. nil means no condition; kv.get returns no version, so change a value with
--- kv.update.
--- * returns a record: deleted is the number of deleted keys; index is the position in the log. With dry_run, the list
--- of the keys
--- * `kv.delete('greeting')`
---@param key string|kvserver.kv.delete.key
---@param options? kvserver.kv.delete.options
---@return { deleted: integer, index: integer }
function kv.delete(key, options) end

---@class kvserver.kv.mget.options
---@field at? integer|string
---@field min_index? string|number
---@field read? string
---@field [string] kvserver.unknown_option

--- Reads several keys at one moment. The options are those of kv.get.
--- * returns a table from keys to values, without the keys that do not exist
--- * `kv.mget { 'a', 'b' }`
---@param keys string[]
---@param options? kvserver.kv.mget.options
---@return table<string, string>
function kv.mget(keys, options) end

---@class kvserver.kv.mput.entries
---@field key string
---@field lease? integer
---@field ttl? kvserver.duration
---@field ttl_ms? integer
---@field value string
---@field [string] kvserver.unknown_option

--- Sets several keys: either all of them, or none. entries: a table from keys to values, or a list such as { { key =
--- 'a', value = '1', ttl_ms = 500 } }.
--- * returns a record: index is the position in the log
--- * `kv.mput { a = '1', b = '2' }`
---@param entries kvserver.kv.mput.entries[]|table<string, string>
---@return { index: integer }
function kv.mput(entries) end

--- Deletes several keys: either all of them, or none. Deleting a missing key is not an error.
--- * returns a record: deleted is the number of deleted keys; index is the position in the log
--- * `kv.mdelete { 'a', 'b' }`
---@param keys string[]
---@return { deleted: integer, index: integer }
function kv.mdelete(keys) end

---@class kvserver.kv.add.options
---@field max? integer
---@field min? integer
---@field ttl? kvserver.duration
---@field ttl_ms? integer
---@field [string] kvserver.unknown_option

--- Adds a number to a counter. by is 1 by default, and a missing key counts as 0. The command fails if the sum would be
--- below min or above max. ttl or ttl_ms apply only if the command creates the key.
--- * returns the sum
--- * `kv.add('visits', 1, { max = 100 })`
---@param key string
---@param by? integer
---@param options? kvserver.kv.add.options
---@return integer
function kv.add(key, by, options) end

--- Replaces a value with change(value). change gets a string, or nil for a missing key, and must return a string. It
--- runs again if another write comes first. The key keeps its lease.
--- * returns the new value
--- * `kv.update('cart', function(items) return (items or '') .. 'apple,' end)`
---@param key string
---@param change fun(value: string?): string, ...
---@return string
function kv.update(key, change) end

--- Sets a key if it has the expected value. A missing key counts as the empty string.
--- * returns true; false if the key has a different value
--- * `kv.cas('greeting', '', 'hello')`
---@param key string
---@param expected string
---@param value string
---@return boolean
function kv.cas(key, expected, value) end

---@class kvserver.kv.scan.prefix
---@field after? string|number
---@field all? boolean
---@field at? integer|string
---@field before? string|number
---@field each? function
---@field keys_only? boolean
---@field limit? integer|string
---@field min_index? string|number
---@field prefix? string|number
---@field read? string
---@field reverse? boolean
---@field snapshot? boolean
---@field [string] kvserver.unknown_option

--- Lists keys and values in byte order. The list has every matching key, as of one log index, or the first limit keys.
--- each: call this function for each record instead, so that the list need not fit into memory. snapshot=false: read
--- each page of 10000 keys at its own moment, which needs no history. all=true: the prompt shows more than 100 keys.
--- created and modified: the log indices at which the key was created and last written. at: list the state at this log
--- index. after, before: exclusive bounds. reverse: descending order.
--- * returns a list of records; with each, their number. If limit has left out keys, also the last key: pass it as
--- after= (with reverse, before=) in the next call
--- * `kv.scan 'greet'`
---@param prefix? string|kvserver.kv.scan.prefix
---@return kvserver.Entry[], string?
function kv.scan(prefix) end

--- Counts keys. With a prefix, the command reads all keys with this prefix, page by page. The result may include keys
--- that are written or deleted during the command.
--- * returns a number
--- * `kv.count()`
---@param prefix? string
---@return integer
function kv.count(prefix) end

--- Opens the value of a key in an editor, and writes it if it has changed. The editor is $VISUAL, $EDITOR or vi. The
--- key keeps its lease, or else Consul's flags. A missing key starts empty. Unless the value ends with a newline, the
--- one that editors add is removed. If the key has changed meanwhile, or after another error, the message names a file
--- with the edited text.
--- * returns true; false if the value is unchanged
--- * `kv.edit('greeting')`
---@param key string
---@return any
function kv.edit(key) end

---@class kvserver.kv.copy.record
---@field keys any
---@field added any
---@field changed any
---@field removed any
---@field kept any
---@field change any
---@field key any
---@field [string] any

---@class kvserver.kv.copy.options
---@field dry_run? boolean
---@field overwrite? boolean
---@field prefix? boolean
---@field [string] kvserver.unknown_option

--- Copies a key, or all keys with a prefix. prefix=true: from and to are prefixes. overwrite=true: replace targets that
--- exist. dry_run=true: only list the changes; this needs no --rw. Consul's flags stay. A copy of a key that expires
--- gets the remaining time as its own TTL. A target that already has the value counts as done. Up to 64 keys are
--- written at once. More keys take several batches, and an interrupted command can be repeated. A concurrent write is
--- never lost: the command then leaves this key alone, and fails.
--- * returns a record with the number of keys, how many were added, changed and removed, and the list of the kept ones.
--- With dry_run, a list of records with a change and a key
--- * `kv.copy('greeting', 'salutation', { overwrite = true })`
---@param from string
---@param to string
---@param options? kvserver.kv.copy.options
---@return kvserver.kv.copy.record
function kv.copy(from, to, options) end

---@class kvserver.kv.move.record
---@field keys any
---@field added any
---@field changed any
---@field removed any
---@field kept any
---@field change any
---@field key any
---@field [string] any

---@class kvserver.kv.move.options
---@field dry_run? boolean
---@field overwrite? boolean
---@field prefix? boolean
---@field [string] kvserver.unknown_option

--- Renames a key, or all keys with a prefix. prefix=true: from and to are prefixes. overwrite=true: replace targets
--- that exist. dry_run=true: only list the changes; this needs no --rw. A key keeps its lease or Consul's flags, and is
--- never missing from both places. The command fails before it writes if a Consul session holds a key. A target that
--- already has the value counts as done. Up to 64 keys are written at once. More keys take several batches, and an
--- interrupted command can be repeated. A concurrent write is never lost: the command then leaves this key alone, and
--- fails.
--- * returns a record with the number of keys, how many were added, changed and removed, and the list of the kept ones.
--- With dry_run, a list of records with a change and a key
--- * `kv.move('salutation', 'old/salutation')`
---@param from string
---@param to string
---@param options? kvserver.kv.move.options
---@return kvserver.kv.move.record
function kv.move(from, to, options) end

---@class kvserver.kv.undo.record
---@field keys any
---@field added any
---@field changed any
---@field removed any
---@field kept any
---@field change any
---@field key any
---@field [string] any

---@class kvserver.kv.undo.options
---@field dry_run? boolean
---@field from? string
---@field prefix? string
---@field [string] kvserver.unknown_option

--- Undoes the changes of a log entry, or of a range of entries. entries: an index from kv.history, or a range such as
--- '6..8'. prefix: undo only these keys. from: read the directory of kvctl backup --follow, which also has Consul's
--- flags. dry_run=true: only list the changes; this needs no --rw. Each key that these entries have changed gets its
--- earlier value, or is deleted if they have created it. A key is kept as it is if it has changed since, or if it has
--- or had a lease or a session. The command fails before it writes if the history lacks one of the entries. It can be
--- repeated after an interruption.
--- * returns a record with the number of keys, how many were added, changed and removed, and the list of the kept ones.
--- With dry_run, a list of records with a change and a key
--- * `kv.undo(kv.put('greeting', 'oops').index)`
---@param entries integer|string|string
---@param options? kvserver.kv.undo.options
---@return kvserver.kv.undo.record
function kv.undo(entries, options) end

---@class kvserver.kv.txn.conditions
---@field created? integer
---@field exists? boolean
---@field key string
---@field modified? integer
---@field value? string
---@field value_base64? string
---@field [string] kvserver.unknown_option

---@class kvserver.kv.txn.operations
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

--- Atomically writes and reads several keys if conditions are true. otherwise: the operations to execute if a condition
--- is false. A condition has a key and one of the fields exists, value, modified and created, as in POST /txn.
--- * returns whether all conditions are true, and the results of the executed operations
--- * `kv.txn({{key='a', exists=true}}, {{get='a'}, {delete='a'}, {put='b', value='1'}})`
---@param conditions? kvserver.kv.txn.conditions[]
---@param operations? kvserver.kv.txn.operations[]
---@param otherwise? kvserver.kv.txn.operations[]
---@return boolean, kvserver.OperationResult[]
function kv.txn(conditions, operations, otherwise) end

---@class kvserver.kv.watch.prefix
---@field after? integer|string
---@field for_? kvserver.duration
---@field key? string|number
---@field prefix? string|number
---@field previous? boolean
---@field [string] kvserver.unknown_option

--- Shows the changes of keys as they happen. The command runs until Ctrl-C, or until the duration for_ is over. after:
--- show the changes after this log index (default: only new changes). previous: also show the replaced values. If this
--- node fails, the command continues at another node.
--- * returns nothing
--- * `kv.watch { prefix = 'greet', for_ = '10ms' }`
---@param prefix? string|kvserver.kv.watch.prefix
---@return any
function kv.watch(prefix) end

---@class kvserver.kv.history.record
---@field index any
---@field op any
---@field key any
---@field value any
---@field reason any
---@field previous any
---@field time any
---@field not_before any
---@field token any
---@field [string] any

---@class kvserver.kv.history.key
---@field from? string
---@field prefix string
---@field since? integer|string|string
---@field [string] kvserver.unknown_option

---@class kvserver.kv.history.options
---@field from? string
---@field since? integer|string|string
---@field [string] kvserver.unknown_option

--- Lists the past changes of a key, or of all keys with a prefix. The list is oldest first, and has the replaced
--- values. It comes from the memory of the node; or with from, from the directory of kvctl backup --follow, which also
--- has the times and tokens. since: leave out the changes before this log index, or with from before this time.
--- * returns a list of records
--- * `kv.history('greeting')`
---@param key string|kvserver.kv.history.key
---@param options? kvserver.kv.history.options
---@return kvserver.kv.history.record[], any
function kv.history(key, options) end

---@class kvserver.export.record
---@field keys any
---@field format any
---@field index any
---@field [string] any

---@class kvserver.export.options
---@field at? integer|string|string
---@field format? "jsonl"|"csv"|"env"|"sh"|"consul"
---@field from? string
---@field no_flags? boolean
---@field no_ttl? boolean
---@field prefix? string
---@field strip_prefix? boolean
---@field [string] kvserver.unknown_option

--- Writes keys and values to a file, as they are at one moment. format: jsonl (default), csv, env, sh or consul. The
--- file appears only when it is complete. The export fails if the format cannot express a TTL or Consul's flags; no_ttl
--- and no_flags leave them out. at: the log index of the moment. from: read a backup, or the directory of kvctl backup
--- --follow, instead of the cluster; at can then be a time.
--- * returns a record with the number of keys, and the log index of the moment
--- * `export('/var/backups/keys.jsonl', { prefix = 'greet' })`
---@param path string
---@param options? kvserver.export.options
---@return kvserver.export.record
function export(path, options) end

---@class kvserver.import.record
---@field keys any
---@field format any
---@field added any
---@field changed any
---@field removed any
---@field [string] any

---@class kvserver.import.options
---@field dry_run? boolean
---@field format? "jsonl"|"csv"|"env"|"sh"|"consul"|"etcd"|"json"|"tree"
---@field keep_existing? boolean
---@field no_ttl? boolean
---@field prefix? string
---@field prune? boolean
---@field [string] kvserver.unknown_option

--- Sets the keys that a file lists. The command recognizes JSON Lines, CSV, .env, a JSON object, and Consul and etcd
--- exports. It checks the whole file before it writes. prefix is put before each key. With dry_run, nothing is written.
--- With prune, the keys below prefix that the file lacks are removed, and unchanged keys are not written. With
--- keep_existing, only missing keys are written. With no_ttl, all keys become permanent. Nested JSON needs format =
--- 'tree'.
--- * returns a record with the number of keys and the format; with dry_run, prune or keep_existing, also the changes
--- * `import('/var/backups/keys.jsonl', { prefix = 'copy/' })`
---@param path string
---@param options? kvserver.import.options
---@return kvserver.import.record
function import(path, options) end

---@class kvserver.backup.record
---@field path any
---@field bytes any
---@field index any
---@field keys any
---@field deleted any
---@field [string] any

---@class kvserver.backup.options
---@field keep? integer
---@field [string] kvserver.unknown_option

--- Writes a backup of the whole cluster to a file, and verifies it. The file appears only when it is complete, verified
--- and on disk. If path is a directory, the file gets a name with the time and the id of the cluster. keep: path is a
--- directory, and all but this number of the cluster's newest backups in it are deleted afterwards; more if a node on
--- this disk needs the space.
--- * returns a record with the path of the file, and the paths of the deleted backups
--- * `backup('/var/backups/kv', { keep = 24 })`
---@param path string
---@param options? kvserver.backup.options
---@return kvserver.backup.record
function backup(path, options) end

---@class kvserver.prune_backups.record
---@field deleted any
---@field [string] any

--- Deletes old backups in a directory if a node on this disk needs the space. The newest backup of the cluster stays,
--- and so do those of other clusters.
--- * returns a record with the paths of the deleted backups
--- * `prune_backups('/var/backups/kv')`
---@param path string
---@return kvserver.prune_backups.record
function prune_backups(path) end

---@class kvserver.commands.lease
lease = {}

---@class kvserver.lease.grant.record
---@field lease any
---@field ttl_ms any
---@field [string] any

--- Creates a lease. kv.put(key, value, {lease=}) adds keys to the lease. These keys are deleted when the lease ends.
--- * returns a record with the number of the lease and its TTL
--- * `lease.grant('1m')`
---@param ttl kvserver.duration
---@return kvserver.lease.grant.record
function lease.grant(ttl) end

---@class kvserver.lease.get.record
---@field lease any
---@field ttl_ms any
---@field expires_in_ms any
---@field keys_count any
---@field keys any
---@field [string] any

--- Shows a lease. keys_count is the number of its keys. Beyond 1000 keys, the list is read in pages, each at its own
--- moment.
--- * returns a record; nil if the lease does not exist
--- * `lease.get(1)`
---@param lease integer
---@return kvserver.lease.get.record
function lease.get(lease) end

---@class kvserver.lease.list.record
---@field lease any
---@field ttl_ms any
---@field expires_in_ms any
---@field keys_count any
---@field [string] any

---@class kvserver.lease.list.options
---@field after? integer|string
---@field [string] kvserver.unknown_option

--- Lists the leases. The list is sorted by number, and has only the leases that the token may use. Each key with a TTL
--- has a lease of its own.
--- * returns a list of records
--- * `lease.list()`
---@param options? kvserver.lease.list.options
---@return kvserver.lease.list.record[], any
function lease.list(options) end

---@class kvserver.lease.renew.record
---@field lease any
---@field ttl_ms any
---@field [string] any

--- Renews a lease for its whole TTL. The command fails if the lease has already ended.
--- * returns a record with the number of the lease and its TTL
--- * `lease.renew(lease.grant('1m').lease)`
---@param lease integer
---@return kvserver.lease.renew.record
function lease.renew(lease) end

---@class kvserver.lease.release.record
---@field deleted any
---@field [string] any

--- Ends a lease and deletes its keys.
--- * returns a record with the number of deleted keys
--- * `lease.release(lease.grant('1m').lease)`
---@param lease integer
---@return kvserver.lease.release.record
function lease.release(lease) end

---@class kvserver.commands.ops
ops = {}

--- Shows the result of an asynchronous write. ready: whether the result is known. The command sends GET /ops/{id}.
--- * returns a record; nil if the id is unknown or expired
--- * `ops.get('n1-6f1d0c2b9a3e4857-1')`
---@param id string
---@return any
function ops.get(id) end

---@class kvserver.sessions.record
---@field client_id any
---@field last_seq any
---@field last_index any
---@field reply any
---@field deleted any
---@field [string] any

--- Lists the last write of each client, which the cluster stores so that a retry is not applied twice. The list is
--- sorted by client_id. reply: the result of the write with the sequence number last_seq. A retry of this write gets
--- the same result. For Consul sessions, see consul.sessions.
--- * returns a list of at most 1000 records
--- * `sessions()`
---@param prefix? string|number
---@return kvserver.sessions.record[], any
function sessions(prefix) end

---@class kvserver.commands.consul
consul = {}

---@class kvserver.consul.sessions.record
---@field session any
---@field name any
---@field node any
---@field ttl any
---@field lock_delay_ms any
---@field behavior any
---@field created any
---@field [string] any

--- Lists the Consul sessions. A session ends after twice its ttl without a renewal. behavior: whether its keys are then
--- released or deleted. A token without admin rights sees only the sessions that it may use.
--- * returns a list of records, oldest first
--- * `consul.sessions()`
---@return kvserver.consul.sessions.record[], any
function consul.sessions() end

---@class kvserver.consul.locks.record
---@field key any
---@field session any
---@field name any
---@field flags any
---@field lock_index any
---@field created any
---@field modified any
---@field [string] any

--- Lists the keys that a Consul session holds. The command reads all keys and values with the prefix, so give a prefix
--- if the store is large.
--- * returns a list of records, as consul.key returns them
--- * `consul.locks('service/')`
---@param prefix? string
---@return kvserver.consul.locks.record[], any
function consul.locks(prefix) end

---@class kvserver.consul.key.record
---@field key any
---@field session any
---@field name any
---@field flags any
---@field lock_index any
---@field created any
---@field modified any
---@field [string] any

--- Shows the holder and the flags of a key. session and name: the holder, if there is one. flags is a string, because
--- it has 64 bits.
--- * returns a record; nil if the key does not exist
--- * `consul.key('greeting')`
---@param key string
---@return kvserver.consul.key.record
function consul.key(key) end

---@class kvserver.cluster.record
---@field id any
---@field address any
---@field role any
---@field number any
---@field version any
---@field match_index any
---@field last_contact_ms any
---@field reachable any
---@field note any
---@field [string] any

--- Lists the members of the cluster. role: voters elect the leader and acknowledge writes. A learner becomes a voter
--- when it has caught up. A reader never votes. number: the number that identifies the data directory of the member.
--- * returns a list of records
--- * `cluster()`
---@return kvserver.cluster.record[], any
function cluster() end

---@class kvserver.cluster.add.record
---@field id any
---@field address any
---@field role any
---@field number any
---@field version any
---@field match_index any
---@field last_contact_ms any
---@field reachable any
---@field note any
---@field [string] any

---@class kvserver.cluster.add.options
---@field dry_run? boolean
---@field role? "voter"|"reader"
---@field [string] kvserver.unknown_option

--- Adds a member. First start the new node with --peers or --join. Unless it is a reader, the node becomes a voter when
--- it has caught up. With dry_run, the leader only checks the change, and the command shows the result.
--- * returns the members after the change
--- * `cluster.add('n2', cluster()[2].address, { dry_run = true })`
---@param id string
---@param address string
---@param options? kvserver.cluster.add.options
---@return kvserver.cluster.add.record[], any
function cluster.add(id, address, options) end

---@class kvserver.cluster.set.record
---@field id any
---@field address any
---@field role any
---@field number any
---@field version any
---@field match_index any
---@field last_contact_ms any
---@field reachable any
---@field note any
---@field [string] any

---@class kvserver.cluster.set.options
---@field address? string
---@field dry_run? boolean
---@field role? "voter"|"reader"
---@field [string] kvserver.unknown_option

--- Changes the address or the role of a member. role: 'voter' or 'reader'. With dry_run, the leader only checks the
--- change, and the command shows the result.
--- * returns the members after the change
--- * `cluster.set('n2', { role = 'reader', dry_run = true })`
---@param id string
---@param options? kvserver.cluster.set.options
---@return kvserver.cluster.set.record[], any
function cluster.set(id, options) end

---@class kvserver.cluster.remove.record
---@field id any
---@field address any
---@field role any
---@field number any
---@field version any
---@field match_index any
---@field last_contact_ms any
---@field reachable any
---@field note any
---@field [string] any

---@class kvserver.cluster.remove.options
---@field dry_run? boolean
---@field [string] kvserver.unknown_option

--- Removes a member. The leader refuses the change if it cannot reach a majority of the remaining voters. With dry_run,
--- the leader only checks the change, and the command shows the result.
--- * returns the members after the change
--- * `cluster.remove('n2', { dry_run = true })`
---@param id string
---@param options? kvserver.cluster.remove.options
---@return kvserver.cluster.remove.record[], any
function cluster.remove(id, options) end

---@class kvserver.commands.token
token = {}

---@class kvserver.token.list.record
---@field id any
---@field grants any
---@field admin any
---@field expires_in_ms any
---@field old_secret_expires_in_ms any
---@field [string] any

--- Lists the access tokens. A node started with --tokens refuses requests without a token.
--- * returns a list of records, without secrets
--- * `token.list()`
---@return kvserver.token.list.record[], any
function token.list() end

---@class kvserver.token.create.record
---@field id any
---@field secret any
---@field [string] any

---@class kvserver.token.create.options
---@field admin? boolean
---@field expires_in_ms? integer
---@field grants? table
---@field remove_others? boolean
---@field [string] kvserver.unknown_option

--- Creates an access token. grants: a table that maps a prefix to the rights (r, w or rw) for all keys with this
--- prefix. The prefix '' means all keys. admin=true: all rights, also for members, tokens and backups.
--- * returns a record with the id and the secret of the token; the secret is shown only once
--- * `token.create('app', { grants = { ['app/'] = 'rw', ['conf/'] = 'r' } })`
---@param id string
---@param options? kvserver.token.create.options
---@return kvserver.token.create.record
function token.create(id, options) end

---@class kvserver.token.rotate.record
---@field id any
---@field secret any
---@field [string] any

---@class kvserver.token.rotate.options
---@field expires_in_ms? integer
---@field [string] kvserver.unknown_option

--- Creates a new secret for a token. The old secret is valid for another hour.
--- * returns a record with the id and the new secret
--- * `token.rotate('app')`
---@param id string
---@param options? kvserver.token.rotate.options
---@return kvserver.token.rotate.record
function token.rotate(id, options) end

--- Removes an access token. Its secrets become invalid.
--- * returns the remaining tokens; true if they cannot be read, as after the removal of the own token
--- * `token.remove('app')`
---@param id string
---@return any
function token.remove(id) end

---@class kvserver.token.reset.record
---@field id any
---@field secret any
---@field [string] any

--- Creates an admin token, and removes all other tokens. Use this command after the secret of an admin token has
--- leaked. All old secrets become invalid at once.
--- * returns a record with the id and the secret of the only remaining token
--- * `token.reset('ops')`
---@param id string
---@return kvserver.token.reset.record
function token.reset(id) end

---@class kvserver.commands.raft
raft = {}

---@class kvserver.raft.peers.record
---@field id any
---@field address any
---@field role any
---@field match_index any
---@field next_index any
---@field inflight any
---@field last_contact_ms any
---@field trails_leader_by any
---@field round_trip_ms any
---@field [string] any

--- Lists the members of the cluster, and how much of the leader's log each has. Only the leader knows the progress of
--- the members. At other nodes, match_index and the following columns are empty. round_trip_ms is the recent time from
--- a heartbeat to its reply; a slow disk does not raise it.
--- * returns a list of records
--- * `raft.peers()`
---@return kvserver.raft.peers.record[], any
function raft.peers() end

---@class kvserver.raft.log.record
---@field index any
---@field term any
---@field op any
---@field key any
---@field value any
---@field expected any
---@field entries any
---@field keys any
---@field cluster any
---@field members any
---@field client_id any
---@field seq any
---@field omitted any
---@field [string] any

--- Shows entries of this node's log. Without from, the command shows the last 20 entries. The node removes old entries
--- from its log after a snapshot. An entry of more than 8 MiB lacks its long fields; omitted names them.
--- * returns a list of records
--- * `raft.log(1, 10)`
---@param from? integer|string
---@param to? integer|string
---@return kvserver.raft.log.record[], any
function raft.log(from, to) end

---@class kvserver.raft.timers.record
---@field heartbeat_ms any
---@field election_ms any
---@field leader_silent_ms any
---@field campaign_in_ms any
---@field [string] any

--- Shows the timing of heartbeats and elections. leader_silent_ms: time since the last message of the leader.
--- campaign_in_ms: time until this node starts an election if the leader stays silent. Both are 0 at the leader.
--- * returns a record
--- * `raft.timers()`
---@return kvserver.raft.timers.record
function raft.timers() end

---@class kvserver.raft.votes.record
---@field term any
---@field role any
---@field voted_for any
---@field granted any
---@field needed any
---@field [string] any

--- Shows the votes that this node has cast and received in the current term. granted: the members that voted for this
--- node. needed: the number of votes required to win an election.
--- * returns a record
--- * `raft.votes()`
---@return kvserver.raft.votes.record
function raft.votes() end

---@class kvserver.raft.snapshot.record
---@field snapshot_index any
---@field [string] any

--- Takes a snapshot of this node's state now. The console waits until the snapshot is on disk.
--- * returns a record with the last index that the snapshot covers
--- * `raft.snapshot()`
---@return kvserver.raft.snapshot.record
function raft.snapshot() end

---@class kvserver.raft.transfer.record
---@field leader_id any
---@field term any
---@field [string] any

--- Transfers the leadership to another member. The command works only at the leader. The console waits up to five
--- seconds for the other member to become the leader.
--- * returns a record with the new leader and its term
--- * `raft.transfer('n2')`
---@param id string
---@return kvserver.raft.transfer.record
function raft.transfer(id) end

---@class kvserver.config.record
---@field name any
---@field value any
---@field live any
---@field default any
---@field [string] any

--- Lists the options of this node. live: config.set can change the option while the node runs.
--- * returns a list of records
--- * `config()`
---@return kvserver.config.record[], any
function config() end

---@class kvserver.config.set.record
---@field name any
---@field old any
---@field new any
---@field survives_restart any
---@field [string] any

--- Changes an option while the node runs. The change is lost when the node restarts, because the configuration file
--- stays the same.
--- * returns a record with the old and the new value
--- * `config.set('log_level', 'warn')`
---@param name string
---@param value any
---@return kvserver.config.set.record
function config.set(name, value) end

---@class kvserver.commands.log
log = {}

---@class kvserver.log.level.record
---@field old any
---@field new any
---@field for_ms any
---@field [string] any

---@class kvserver.log.level.options
---@field for_? kvserver.duration
---@field [string] kvserver.unknown_option

--- Sets the log level. With for_, the node restores the old level after this time. Levels: debug, info, warn, error.
--- * returns a record with the old and the new level
--- * `log.level('debug', { for_ = '5m' })`
---@param level string
---@param options? kvserver.log.level.options
---@return kvserver.log.level.record
function log.level(level, options) end

---@class kvserver.log.tail.options
---@field grep? string
---@field lines? integer
---@field [string] kvserver.unknown_option

--- Prints the newest lines of the log. grep is a Lua pattern. lines is 20 by default. The node keeps about a thousand
--- lines in memory.
--- * returns nothing
--- * `log.tail { lines = 5 }`
---@param options? kvserver.log.tail.options
---@return any
function log.tail(options) end

---@class kvserver.commands.fault
fault = {}

---@class kvserver.fault.link.record
---@field fault any
---@field for_ms any
---@field [string] any

---@class kvserver.fault.link.options
---@field cut? boolean
---@field delay_ms? integer
---@field drop? number
---@field dup? number
---@field for_? kvserver.duration
---@field jitter_ms? integer
---@field reorder? number
---@field [string] kvserver.unknown_option

--- Delays, drops, duplicates or reorders the messages from this node to another member. drop, dup and reorder are
--- probabilities from 0 to 1. The option for_ sets how long the fault lasts (default: one minute). fault.heal() ends
--- the fault earlier.
--- * returns a record with the fault and its duration
--- * `fault.link('n2', { cut = true, for_ = '1s' })`
---@param peer string
---@param options? kvserver.fault.link.options
---@return kvserver.fault.link.record
function fault.link(peer, options) end

---@class kvserver.fault.drop_next.record
---@field fault any
---@field for_ms any
---@field [string] any

---@class kvserver.fault.drop_next.options
---@field add? boolean
---@field for_? kvserver.duration
---@field [string] kvserver.unknown_option

--- Drops the next messages from this node to another member. type: append, vote_reply, install, ..., or any (default).
--- count: the number of messages (default: 1). It replaces the count of an earlier call; with add = true, the counts
--- add up. The option for_ sets how long the fault lasts (default: one minute). fault.heal() ends the fault earlier.
--- * returns a record with the fault and its duration
--- * `fault.drop_next('n2', 'append', 1, { for_ = '1s' })`
---@param peer string
---@param type? "any"|"append"|"append_reply"|"vote"|"vote_reply"|"timeout_now"|"read"|"read_reply"|"install"|"install_reply"|"hello"|"identity"
---@param count? integer
---@param options? kvserver.fault.drop_next.options
---@return kvserver.fault.drop_next.record
function fault.drop_next(peer, type, count, options) end

---@class kvserver.fault.hold.record
---@field fault any
---@field for_ms any
---@field [string] any

---@class kvserver.fault.hold.options
---@field for_? kvserver.duration
---@field [string] kvserver.unknown_option

--- Holds back the messages from this node to another member. The option for_ sets how long the fault lasts (default:
--- one minute). fault.heal() ends the fault earlier.
--- * returns a record with the fault and its duration
--- * `fault.hold('n2', { for_ = '1s' })`
---@param peer string
---@param options? kvserver.fault.hold.options
---@return kvserver.fault.hold.record
function fault.hold(peer, options) end

--- Delivers the messages that fault.hold held back.
--- * returns true
--- * `fault.release('n2')`
---@param peer string
---@return any
function fault.release(peer) end

---@class kvserver.fault.disk.record
---@field fault any
---@field for_ms any
---@field [string] any

---@class kvserver.fault.disk.options
---@field fail_sync? boolean
---@field for_? kvserver.duration
---@field full? boolean
---@field slow_ms? integer
---@field torn_next? boolean
---@field [string] kvserver.unknown_option

--- Makes the disk of this node full, slow or faulty. slow_ms: the delay of each sync. fail_sync: the syncs fail, so the
--- node exits. torn_next: a part of the last write survives fault.lose_power(). The option for_ sets how long the fault
--- lasts (default: one minute). fault.heal() ends the fault earlier.
--- * returns a record with the fault and its duration
--- * `fault.disk { slow_ms = 1, for_ = '1s' }`
---@param options kvserver.fault.disk.options
---@return kvserver.fault.disk.record
function fault.disk(options) end

--- Shows the faults of this node, and how often each took effect.
--- * returns a record
--- * `fault.get()`
---@return any
function fault.get() end

--- Ends all faults now.
--- * returns the number of faults that were active
--- * `fault.heal()`
---@return any
function fault.heal() end

--- Simulates a power cut of this node. All changes that were not synced to disk are undone, and the process kills
--- itself.
--- * returns never
--- * `fault.lose_power()`
---@return any
function fault.lose_power() end

---@class kvserver.commands.node
node = {}

--- Stops this node cleanly and starts it again. The node keeps its process id, arguments and environment. If the
--- program file was replaced, the new program runs.
--- * returns true, before the node stops
--- * `node.restart()`
---@return any
function node.restart() end

--- Stops this node cleanly, as SIGTERM does. A leader first transfers its leadership. The node waits up to 1.5 seconds
--- in total for the transfer and the requests in flight.
--- * returns true, before the node stops
--- * `node.stop()`
---@return any
function node.stop() end

---@class kvserver.Commands
local commands = {}
commands.apropos = apropos
commands.backup = backup
commands.clients = clients
commands.cluster = cluster
commands.config = config
commands.consul = consul
commands.du = du
commands.export = export
commands.fault = fault
commands.health = health
commands.help = help
commands.import = import
commands.kv = kv
commands.lease = lease
commands.log = log
commands.node = node
commands.ops = ops
commands.ping = ping
commands.prune_backups = prune_backups
commands.raft = raft
commands.sessions = sessions
commands.status = status
commands.token = token
commands.who = who
