--- The rows of kvserver.admin.commands that read and write keys, one by one or as files. The console runs all of them.
local client = require "kvserver.client.signatures"
local signature = require "kvserver.base.signature"
local watches = require "kvserver.watch"

local CONDITIONS <const> = "if_match: the command fails unless the key has this version (`modified` in kv.scan), or "
  .. "with '*' unless it exists. if_none_match='*': the command fails if the key exists."

local optional <const>, required <const>, with <const> = signature.optional, signature.required, signature.options
local KEY <const>, VALUE <const> = required("key", "string"), required("value", "string")
local PATH <const> = required("path", "string")
local PREFIX <const> = { fields = { prefix = "string" }, needs = { "prefix" } }
local FOR <const> = { for_ = "duration" }
local EXPORTED <const> = { choices = { "jsonl", "csv", "env", "consul" } }
local IMPORTED <const> = { choices = { "jsonl", "csv", "env", "consul", "etcd", "json" } }

local function prefix_or(...)
  return optional("prefix", { any_of = { "string", with(...).kind } })
end

return {
  { name = "kv.get", takes = { KEY, with(client.READ) },
    example = "kv.get('greeting')", summary = "Reads the value of a key",
    returns = "the value; nil if the key does not exist",
    help = "The read is linearizable, even if the node was started with --read-policy stale. With "
      .. "read='stale', the node answers from its own state, after it has applied min_index." },
  { name = "kv.put", takes = { KEY, VALUE, with(client.CONDITIONS, client.EXPIRY) }, writes = true,
    example = "kv.put('greeting', 'hello')",
    columns = { "index", "lease" }, summary = "Sets a key",
    returns = "a record: index is the position in the log; lease is set only if the key expires",
    help = "ttl (such as '10s'), ttl_ms or lease: the key expires. " .. CONDITIONS .. " When the command returns, the "
      .. "write is on disk at a majority. After a timeout or a closed connection, the outcome is unknown." },
  { name = "kv.delete", takes = { required("key", { any_of = { "string", PREFIX } }), with(client.CONDITIONS) },
    writes = true, example = "kv.delete('greeting')",
    columns = { "deleted", "index" }, summary = "Deletes a key, or all keys with a prefix",
    returns = "a record: deleted is the number of deleted keys; index is the position in the log",
    help = "Deleting a missing key is not an error. With a prefix, the command deletes 10000 keys at a time. "
      .. CONDITIONS },
  { name = "kv.mput", takes = { required("entries", { any_of = { client.ENTRIES, { values = "string" } } }) },
    writes = true, example = "kv.mput { a = '1', b = '2' }", columns = { "index" },
    summary = "Sets several keys: either all of them, or none", returns = "a record: index is the position in the log",
    help = "entries: a table from keys to values, or a list such as { { key = 'a', value = '1', ttl_ms = 500 } }." },
  { name = "kv.add", takes = { KEY, optional("by", "integer"), with(client.ADD) }, writes = true,
    example = "kv.add('visits', 1, { max = 100 })", summary = "Adds a number to a counter", returns = "the sum",
    help = "by is 1 by default, and a missing key counts as 0. The command fails if the sum would be below min or "
      .. "above max. ttl or ttl_ms apply only if the command creates the key." },
  { name = "kv.cas", takes = { KEY, required("expected", "string"), VALUE },
    writes = true, example = "kv.cas('greeting', '', 'hello')",
    summary = "Sets a key if it has the expected value", returns = "true; false if the key has a different value",
    help = "A missing key counts as the empty string." },
  { name = "kv.txn",
    takes = {
      optional("conditions", client.IF), optional("operations", client.THEN), optional("otherwise", client.THEN),
    }, writes = true,
    example = "kv.txn({{key='a', exists=true}}, {{get='a'}, {delete='a'}, {put='b', value='1'}})",
    summary = "Atomically writes and reads several keys if conditions are true",
    returns = "whether all conditions are true, and the results of the executed operations",
    help = "otherwise: the operations to execute if a condition is false. A condition has a key and one of the "
      .. "fields exists, value, modified and created, as in POST /txn." },
  { name = "kv.scan",
    takes = { prefix_or(client.READ, { prefix = "word", after = "word", limit = "index", keys_only = "boolean" }) },
    example = "kv.scan('greet')", columns = { "key", "value", "created", "modified" },
    summary = "Lists keys and values in byte order",
    returns = "a list of records. If there are more keys, also the last key: pass it as after= in the next call",
    help = "limit is 100 by default, and 10000 at most. If the list is cut, the console says so on standard error. "
      .. "created and modified: the log indices at which the key was created and last written." },
  { name = "kv.count", takes = { optional("prefix", "string") },
    example = "kv.count()", summary = "Counts keys", returns = "a number",
    help = "With a prefix, the command reads all keys with this prefix, page by page. The result may include keys that "
      .. "are written or deleted during the command." },
  { name = "kv.watch", takes = { prefix_or(watches.FIELDS, FOR) }, shows = true,
    example = "kv.watch { prefix = 'greet', for_ = '10ms' }", summary = "Shows the changes of keys as they happen",
    returns = "nothing",
    help = "The command runs until Ctrl-C, or until the duration for_ is over. after: show the changes after this "
      .. "log index (default: only new changes). If this node fails, the command continues at another node." },

  { name = "export", takes = { PATH, with { prefix = "string", strip_prefix = "boolean", format = EXPORTED } },
    example = "export('/var/backups/keys.jsonl', { prefix = 'greet' })", columns = { "keys", "format", "index" },
    summary = "Writes keys and values to a file, as they are at one moment",
    returns = "a record with the number of keys, and the log index of the moment",
    help = "format: jsonl (default), csv, env or consul. The file appears only when it is complete. It has no TTLs." },
  { name = "import", takes = { PATH, with { prefix = "string", format = IMPORTED, dry_run = "boolean" } },
    writes = true, example = "import('/var/backups/keys.jsonl', { prefix = 'copy/' })", columns = { "keys", "format" },
    summary = "Sets the keys that a file lists", returns = "a record with the number of keys and the format",
    help = "The command recognizes JSON Lines, CSV, .env, a JSON object, and the exports of Consul and etcd. It checks "
      .. "the whole file before it writes. prefix is put before each key. With dry_run, nothing is written." },
  { name = "backup", takes = { PATH, with { keep = { min = 1, max = 1000000 } } },
    example = "backup('/var/backups/kv', { keep = 24 })", columns = { "path", "bytes", "index", "keys", "deleted" },
    summary = "Writes a backup of the whole cluster to a file, and verifies it",
    returns = "a record with the path of the file, and the paths of the deleted backups",
    help = "The file appears only when it is complete, verified and on disk. If path is a directory, the file gets a "
      .. "name with the time and the id of the cluster. keep: path is a directory, and all but this number of the "
      .. "cluster's newest backups in it are deleted afterwards." },
}
