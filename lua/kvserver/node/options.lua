--- The table of all options. It is the source for the command line, configuration files, help, manual and shell
-- completion.
--
-- Fields of a row:
--
--   name        the option is --NAME on the command line. The key in a configuration file has `_` for `-`
--   parse       function(text, or value in a configuration file) -> value; or nil and what was expected
--   choices     a list of all valid values, instead of `parse`
--   default     the value if the option is missing
--   argument    the name of the value in the help; without `argument`, the option is a switch and has no value
--   help        one or more sentences
--   completes   what the value is, for completion in the shell: "file", "lua" (a Lua file) or "directory"
--   flag_only   true: the option is not allowed in a configuration file
--   is_list     true: the value is a list, so a repeated option adds to it
--   gives_way   true: a node that lacks memory uses less than the default (src/server/budget.h)
--   of_process  true: the option concerns the process, so kvserver.server does not accept it
local endpoint = require "kvserver.base.endpoint"
local files = require "kvserver.base.files"
local types = require "kvserver.types"
local times = require "kvserver.base.times"
local values = require "kvserver.base.values"

local M = {}

local MIB <const> = 1024 * 1024
local GIB <const> = 1024 * MIB
local PATH_BYTES_MAX <const> = 4095
local SOCKET_PATH_BYTES_MAX <const> = files.SOCKET_PATH_BYTES_MAX
local ELECTION_MS_MAX <const> = 60000
local MEMBERS_MAX <const> = 16
local HOST_NAMES_BYTES_MAX <const> = 4095
local DAY_SECONDS <const> = 86400
local SCRIPT_MEMORY_BYTES_MIN <const> = MIB

-- Returns a parser for a time in a range: an integer of the unit, or a duration such as "1.5s".
local function time(unit_ms, min, max)
  local parse_integer <const> = values.integer(min, max)
  return function(value)
    local ms <const> = type(value) == "string" and types.duration_ms(value)
    return parse_integer(ms and ms / unit_ms or value)
  end
end

local function text(value)
  if type(value) ~= "string" or value == "" then return nil, "a non-empty string" end
  return value
end

local function point(value)
  local found <const>, expected <const> = times.point(value)
  return found and value, expected
end

local function path(value)
  if type(value) ~= "string" or value == "" or #value > PATH_BYTES_MAX or value:find("\0", 1, true) then
    return nil, ("a path of up to %d bytes"):format(PATH_BYTES_MAX)
  end
  return value
end

--- Parses the path of a Unix socket. Returns the path, or nil and what was expected.
function M.socket_path(value)
  if type(value) ~= "string" or value == "" or #value > SOCKET_PATH_BYTES_MAX or value:find("\0", 1, true) then
    return nil, ("a path of up to %d bytes, the limit for Unix sockets"):format(SOCKET_PATH_BYTES_MAX)
  end
  return value
end

local function node_id(value)
  if type(value) ~= "string" or #value > 63 or not value:match("^[%w._-]+$") then
    return nil, "a node id (1 to 63 characters: a-z A-Z 0-9 . _ -)"
  end
  return value
end

local function size(map)
  local count = 0
  for _ in next, map do count = count + 1 end
  return count
end

-- Converts a list of "ID=HOST:PORT" to a table {n1 = "HOST:PORT"}. If an item is invalid, returns nil, what was
-- expected, the index of the item, and the item.
local function members_of(items)
  local members = {}
  for i, item in ipairs(items) do
    local id, address = tostring(item):match("^([^=]+)=(.+)$")
    if type(item) ~= "string" or not id then return nil, "ID=HOST:PORT", i, item end
    if members[id] then return nil, "each id once", i, item end
    members[id] = address
  end
  return members
end

-- Splits a text at its commas, and removes the white space around them.
local function items_of(value)
  local items = {}
  for item in (value .. ","):gmatch("%s*([^,]-)%s*,") do items[#items + 1] = item end
  return items
end

--- Parses a HOST:PORT. An IPv6 address must be in brackets. Returns the text, or nil and what was expected.
function M.address(value)
  local found <const> = endpoint.parse(value)
  if not found or found.scheme then return nil, "HOST:PORT" end
  return value
end

--- Returns whether a HOST:PORT is a wildcard address (all interfaces). Other nodes cannot connect to such an address.
-- @tparam string address
-- @treturn boolean
function M.is_wildcard(address)
  local host <const> = address:match("^(.+):%d+$"):lower():gsub("^%[(.*)%]$", "%1"):gsub("^::ffff:", "")
  return host:match "^[0.:]+$" ~= nil
end

--- Returns whether only this machine can connect to a HOST:PORT.
-- @tparam string address
-- @treturn boolean
function M.is_loopback(address)
  return endpoint.is_loopback(address:match "^%[?(.-)%]?:%d+$")
end

-- Parses the endpoint to which other nodes connect. kvserver.node.config converts a URL to HOST:PORT.
local function reachable(value)
  local found <const> = endpoint.parse(value)
  if not found or M.is_wildcard(found.address) or found.port == 0 then
    return nil, "HOST:PORT that other nodes can connect to"
  end
  return value
end

-- Parses --join: a text "HOST:PORT,..." or a list of addresses. Returns the text.
local function join(value)
  local expected <const> = "HOST:PORT of one or more members, separated by commas"
  local list = value
  if type(value) == "string" then list = items_of(value) end
  if type(list) ~= "table" or #list == 0 or size(list) ~= #list or #list > MEMBERS_MAX then return nil, expected end
  for _, address in ipairs(list) do
    if not reachable(address) then return nil, expected end
  end
  return table.concat(list, ",")
end

-- Parses --peers: a text "n1=HOST:PORT,...", a list of such items, or a table {n1 = "HOST:PORT"}. Returns the table. On
-- an error, returns nil and what was expected, followed by the key and the invalid value if these are known.
local function peers(value)
  local list = value
  if type(value) == "string" then
    list = members_of(items_of(value))
    if not list then return nil, "ID=HOST:PORT, each id once, separated by commas" end
  elseif type(value) ~= "table" then
    return nil, "a table of id = HOST:PORT"
  elseif rawget(value, 1) ~= nil then
    if size(value) ~= #value then return nil, "either a list of ID=HOST:PORT, or a table of id = HOST:PORT" end
    local members <const>, expected, below, actual = members_of(value)
    if not members then return nil, expected, below, actual end
    list = members
  end
  if size(list) > MEMBERS_MAX then return nil, ("at most %d members"):format(MEMBERS_MAX), nil, size(list) end
  for id, address in next, list do
    if not node_id(id) then return nil, "node ids (1 to 63 characters: a-z A-Z 0-9 . _ -) as keys", nil, id end
    if not endpoint.parse(address) then return nil, "HOST:PORT", id, address end
  end
  return list
end

-- Parses --host-names: a text "kv.example.com,..." or a list of names. Returns the text.
local function host_names(value)
  local expected <const> = ("host names without ports, separated by commas, up to %d bytes in total"):format(
    HOST_NAMES_BYTES_MAX)
  local list = value
  if type(value) == "table" then
    if size(value) ~= rawlen(value) then return nil, expected end
    for _, name in ipairs(value) do
      if type(name) ~= "string" then return nil, expected end
    end
    list = table.concat(value, ",")
  end
  if type(list) ~= "string" or #list > HOST_NAMES_BYTES_MAX then return nil, expected end
  local names <const> = items_of(list)
  for _, name in ipairs(names) do
    if not name:match("^[%w._-]+$") and not name:match("^%[[%x:.]+%]$") then return nil, expected end
  end
  return table.concat(names, ",")
end

-- Parses --election-ms: "MIN-MAX" in milliseconds. Returns the text.
local function election_range(value)
  local min, max = tostring(value):match("^(%d+)%-(%d+)$")
  min, max = math.tointeger(tonumber(min)), math.tointeger(tonumber(max))
  if type(value) ~= "string" or not min or min < 1 or max <= min or max > ELECTION_MS_MAX then
    return nil, ("MIN-MAX in milliseconds, such as 300-600, up to %d"):format(ELECTION_MS_MAX)
  end
  return value
end

local function script_memory(value)
  local bytes <const>, expected = values.size(0, math.maxinteger)(value)
  if not bytes or bytes == 0 or bytes >= SCRIPT_MEMORY_BYTES_MIN then return bytes, expected end
  return nil, ("0, or at least %d for the Lua code of kvserver itself"):format(SCRIPT_MEMORY_BYTES_MIN), nil, bytes
end

local function flag(value)
  if type(value) ~= "boolean" then return nil, "true or false" end
  return value
end

M.rows = {
  { name = "id", argument = "ID", parse = node_id, default = "n1",
    help = "Id of the node (1 to 63 characters: a-z A-Z 0-9 . _ -)" },
  { name = "listen", argument = "HOST:PORT", parse = M.address, default = "127.0.0.1:7000",
    help = "Address on which the node accepts clients and other members. With port 0, the system chooses a free port. "
      .. "With --peers, the default is the address of this node in --peers. Required with --join, unless the cluster "
      .. "is on this machine" },
  { name = "advertise", argument = "HOST:PORT", parse = reachable,
    help = "Address to which the other members connect (default: the address of this node in --peers, otherwise "
      .. "--listen). To change the address, restart the node, which then sends the new address to the cluster" },
  { name = "peers", argument = "ID=HOST:PORT,...", parse = peers, is_list = true,
    help = "The initial members of a new cluster, including this node, in any order (default: only this node). To "
      .. "create the cluster, start all of these members" },
  { name = "join", argument = "HOST:PORT,...", parse = join, is_list = true,
    help = "Join a running cluster through the members at these addresses. Has no effect if the node already belongs "
      .. "to a cluster with other members. A node that is alone in its cluster stops if these members belong to "
      .. "another cluster. Each member of a larger cluster, including the first, needs --join or --peers with "
      .. "another member. Cannot be used together with other nodes in --peers" },
  { name = "host-names", argument = "NAME,...", parse = host_names, is_list = true,
    help = "Additional host names of this node. The node refuses a request if the name in the Host header contains a "
      .. "dot and is unknown" },
  { name = "datacenter", argument = "NAME", parse = node_id,
    help = "Name of the datacenter in Consul's API (default: dc1). Give all members the same name" },
  { name = "tls-cert", argument = "FILE", parse = path, completes = "file",
    help = "PEM file with the certificate of this node. With --tls-cert, --tls-key and --tls-ca, clients can use "
      .. "https, and connections to members are encrypted. `kvserver --pki` creates these files" },
  { name = "tls-key", argument = "FILE", parse = path, completes = "file",
    help = "PEM file with the private key for the certificate in --tls-cert" },
  { name = "tls-ca", argument = "FILE", parse = path, completes = "file",
    help = "PEM file with the certificate authorities that sign the certificates of members" },
  { name = "tls-client-ca", argument = "FILE", parse = path, completes = "file",
    help = "PEM file with the certificate authorities that sign the certificates of clients. Such a certificate has "
      .. "the rights of the token whose name is its common name. Requires TLS and --tokens" },
  { name = "tls-required", parse = flag, default = false,
    help = "Refuse connections without TLS. Each member must have a certificate that contains the id of the member" },
  { name = "prefer-http1", parse = flag, default = false,
    help = "Over TLS, use HTTP/1.1 with a client that offers both protocols, such as curl. Clients that offer only "
      .. "HTTP/2, such as gRPC clients, still get it. Requires TLS" },
  { name = "tokens", parse = flag, default = false,
    help = "Refuse requests without an access token. Create the first token in the console: token.create('ops', "
      .. "{ admin = true })" },
  { name = "insecure", of_process = true, parse = flag, default = false,
    help = "Serve other machines without requiring encryption or tokens. Unless --listen is a loopback address, a "
      .. "node needs either this option or both --tls-required and --tokens" },
  { name = "heartbeat-ms", argument = "MS", parse = time(1, 1, ELECTION_MS_MAX), default = 50,
    help = "Time between two heartbeats of the leader" },
  { name = "election-ms", argument = "MIN-MAX", parse = election_range, default = "300-600",
    help = "Range of the election timeout, which is chosen at random. A follower that gets no message from the leader "
      .. "for this time starts an election" },
  { name = "failover", argument = "MODE", choices = { "fast", "timeout" },
    help = "fast: an election begins at once if the leader's connections end and its port refuses new ones. timeout: "
      .. "only after --election-ms (default: fast; in scenarios and tests: timeout)" },
  { name = "fixed-leader", argument = "ID", parse = node_id,
    help = "Turn elections off. Only the member with this id leads, and it begins a new term at each start" },
  { name = "data", argument = "DIR", parse = path, completes = "directory", default = "./kvdata",
    help = "Data directory. If it does not exist, the node creates it; its parent directory must exist" },
  { name = "memory", of_process = true, parse = flag, default = false,
    help = "Keep everything in memory and write nothing to disk" },
  { name = "segment-bytes", argument = "SIZE", parse = values.size(4096, GIB), default = 64 * MIB,
    help = "Size of one segment of the write-ahead log" },
  { name = "snapshot-threshold", argument = "N", parse = values.integer(0, math.maxinteger), default = 100000,
    help = "Take a snapshot after this many new log entries, or after 64 MiB of new entries. The node postpones the "
      .. "snapshot while the new entries are smaller in total than the last snapshot. 0: take no snapshots" },
  { name = "config", argument = "FILE", parse = text, completes = "file", flag_only = true,
    help = "Read options from this Lua file. Options on the command line override those in the file" },
  { name = "print-config", parse = flag, flag_only = true,
    help = "Print the resulting options as a configuration file, and exit" },
  { name = "script", argument = "FILE", parse = text, completes = "lua", flag_only = true,
    help = "Run this Lua script, and pass it the arguments after FILE. `kvserver FILE` does the same. If FILE "
      .. "is a folder, run its scenarios" },
  { name = "read-policy", argument = "POLICY", choices = { "readindex", "stale" }, default = "readindex",
    help = "How the node answers reads: readindex (linearizable) or stale (faster, but may return old data). A request "
      .. "can override this with ?read=" },
  { name = "write-mode", argument = "MODE", choices = { "sync", "async" }, default = "sync",
    help = "How the node answers writes: sync (after the write is applied) or async (at once, with an id for GET "
      .. "/ops/{id}). A request can override this with ?mode=" },
  { name = "forward-writes", parse = flag, default = false,
    help = "As a follower, forward writes to the leader and return its response, instead of redirecting the client. A "
      .. "request can override this with ?forward=true or ?forward=false" },
  { name = "async-result-ttl", argument = "SECONDS", parse = time(1000, 1, DAY_SECONDS), default = 60,
    help = "Time for which the node keeps the result of an asynchronous write" },
  { name = "max-body-bytes", argument = "SIZE", parse = values.size(1, 67108864), default = 8 * MIB,
    gives_way = true, help = "Maximum size of a request body" },
  { name = "max-key-bytes", argument = "SIZE", parse = values.size(1, 65535), default = 4096,
    help = "Maximum length of a key" },
  { name = "max-value-bytes", argument = "SIZE", parse = values.size(1, 16777215), default = MIB,
    help = "Maximum size of a value" },
  { name = "max-txn-ops", argument = "N", parse = values.integer(1, 65536), default = 128,
    help = "Maximum number of compares, and of operations in a branch, in a transaction of etcd's API" },
  { name = "max-connections", argument = "N", parse = values.integer(1, 1000000), default = 10000, gives_way = true,
    help = "Maximum number of client connections. At this limit, the node makes room for a new connection by closing "
      .. "an idle one. The idle connection must belong to a client with more connections than the new client. If "
      .. "there is none, the new connection gets status 503" },
  { name = "request-timeout-ms", argument = "MS", parse = time(1, 1, 3600000), default = 5000,
    help = "Timeout for receiving a request, and separately for responding to it. A large body gets more time as "
      .. "long as it arrives at 16 kB/s or faster" },
  { name = "slow-request-ms", argument = "MS", parse = time(1, 0, 3600000), default = 100,
    help = "Log a request that takes this long as slow_request, with its route and its client; 0: never" },
  { name = "idle-timeout-ms", argument = "MS", parse = time(1, 1, 3600000), default = 60000,
    help = "Close a connection after this time without a request, or if the client does not read a response in this "
      .. "time" },
  { name = "max-data-bytes", argument = "SIZE", parse = values.size(0, math.maxinteger), default = 0,
    help = "Quota for the data, counted as its size in memory. Writes that would exceed the lowest quota of a voter "
      .. "get 507. With 0, only a lack of memory or disk refuses writes" },
  { name = "retry-window-ms", argument = "MS", parse = time(1, 0, 365 * 86400000), default = 300000,
    help = "Time for which a retry with a client_id or an Idempotency-Key is safe, unless a million other ids write "
      .. "meanwhile. A nearly full store forgets older records of clients" },
  { name = "max-memory-bytes", argument = "SIZE", parse = values.size(0, math.maxinteger), default = 0,
    help = "Memory that the whole process may use. A lower limit of the machine, the cgroup or ulimit wins, and with 0 "
      .. "only these count. Where memory is short, the defaults of --connections-bytes, --watch-history-bytes, "
      .. "--max-connections and --max-body-bytes shrink" },
  { name = "connections-bytes", argument = "SIZE", parse = values.size(MIB, math.maxinteger), default = 128 * MIB,
    gives_way = true,
    help = "Memory limit for the requests and responses of all clients together. At this limit, new requests wait" },
  { name = "watch-history-bytes", argument = "SIZE", parse = values.size(4096, 1024 * GIB), default = 64 * MIB,
    gives_way = true,
    help = "Memory for the latest changes of keys. After an interruption, a client of GET /watch gets the missed "
      .. "changes from this memory. The values that these changes have replaced get the same amount again, for reads "
      .. "at an earlier index" },
  { name = "seed", argument = "N", parse = values.integer(0, math.maxinteger),
    help = "Seed of all random choices of this process (default: from the operating system)" },
  { name = "log-level", of_process = true, argument = "LEVEL", choices = { "debug", "info", "warn", "error" },
    default = "info",
    help = "Minimum level of logged messages: debug, info, warn or error" },
  { name = "log-format", of_process = true, argument = "FORMAT", choices = { "logfmt", "json" }, default = "logfmt",
    help = "Format of the log on stderr: logfmt or json" },
  { name = "admin-socket", of_process = true, argument = "PATH", parse = M.socket_path, completes = "file",
    help = "Path of the Unix socket for the console and for scripts (default: admin.sock in the data directory; none "
      .. "with --memory). Access to this socket gives full control of the node" },
  { name = "hooks", of_process = true, argument = "FILE", parse = path, completes = "lua",
    help = "Run this admin script in a child process for as long as the node runs. With `on` and `every`, the script "
      .. "reacts to a new leader, to changes of keys and to the clock. SIGHUP loads the file again" },
  { name = "enable-faults", parse = flag, default = false,
    help = "Allow clients of the admin socket to simulate failures of the network and the disk of this node" },
  { name = "command-level", argument = "N", parse = values.integer(1, types.command_level),
    help = "Behave like an older version, which only understands commands up to this level. Use this option only to "
      .. "test upgrades, and only with --enable-faults" },
  { name = "bootstrap", parse = flag,
    help = "Create a cluster despite --join, if the node has no data. Tests give this option to their first node at "
      .. "its first start. It requires --enable-faults, because at a later start it could create a second cluster" },
  { name = "script-memory-bytes", of_process = true, argument = "SIZE", parse = script_memory,
    default = 0, help = "Memory limit for Lua. A script that needs more fails with an error. 0: no limit, except "
      .. "256 MiB for --hooks" },
  { name = "console", argument = "[TARGET] ...", parse = text, completes = "directory", flag_only = true,
    help = "Open a console on a running node. TARGET is the data directory, the admin socket or the URL of the node. "
      .. "--console must be the first argument. `kvserver --console --help` lists the options of the console" },
  { name = "test", parse = flag, flag_only = true,
    help = "Run the command after -- many times, each time against a new simulated cluster and with another fault. "
      .. "--test must be the first argument. `kvserver --test --help` lists its options" },
  { name = "inspect", argument = "DATA", parse = path, completes = "directory", flag_only = true,
    help = "Show the content of a data directory, a backup or the directory of kvctl backup --follow, and report "
      .. "whether the data is complete and undamaged. Changes nothing. A backup can be compressed with gzip; - is "
      .. "standard input" },
  { name = "restore", argument = "FILE|DIR", parse = path, completes = "file", flag_only = true,
    help = "Write the data directory of a new cluster with this node as its only member, and exit. FILE is a backup. "
      .. "DIR is the directory of kvctl backup --follow, the data directory of a node whose cluster has lost its "
      .. "quorum, or a directory of format 1. The target directory (--data) must be empty or new. Restore only one "
      .. "node; the others join it" },
  { name = "at", argument = "INDEX|TIME", parse = point, flag_only = true,
    help = "With --restore and the directory of kvctl backup --follow: restore the state at this log index, or at "
      .. "a time such as 2026-03-02T09:15Z or '2h ago' (default: the newest state)" },
  { name = "revisions", argument = "SIZE", choices = { "small", "large" }, flag_only = true,
    help = "With --restore: small revisions have at most 14 digits. They can go back if the same cluster was ever "
      .. "restored with large ones (default: large if a version before 0.3.0 has founded the cluster)" },
  { name = "trust-clock", parse = flag, flag_only = true,
    help = "With --restore: accept a source whose date or last index is newer than the clock of this machine. If this "
      .. "clock is behind, indices and fencing tokens can go back" },
  { name = "pki", argument = "DIR ID=HOST ...", parse = path, completes = "directory", flag_only = true,
    help = "Create certificates for the members of a cluster, and exit. The certificate authority is in DIR/ca.pem "
      .. "and DIR/ca.key. Each member gets DIR/ID/cert.pem and DIR/ID/key.pem. Commas separate several hosts. "
      .. "The argument client:NAME creates a certificate for the token NAME in DIR/clients/NAME, signed by "
      .. "DIR/client-ca.pem" },
  { name = "lab", parse = flag, flag_only = true,
    help = "Serve the laboratory on 127.0.0.1. This web page offers lessons and controls a simulated cluster of "
      .. "three nodes. `kvserver --lab FILE` simulates the cluster of a scenario instead" },
  { name = "json", parse = flag, flag_only = true, help = "With --inspect: print JSON" },
  { name = "records", parse = flag, flag_only = true,
    help = "With --inspect: show all records of the log instead of the last 100" },
  { name = "version", parse = flag, flag_only = true, help = "Print the version and exit" },
  { name = "help", parse = flag, flag_only = true, help = "Print this text and exit" },
}

--- The rows of the options, indexed by key: `by_key` has all rows, `of_node` only the rows that kvserver.server
-- accepts.
M.by_key, M.of_node = {}, {}
for _, row in ipairs(M.rows) do
  row.flag, row.key = "--" .. row.name, row.name:gsub("-", "_")
  if row.choices and not row.parse then row.parse = values.one_of(row.choices) end
  M.by_key[row.key] = row
  if not row.flag_only and not row.of_process then M.of_node[row.key] = row end
end
M.of_node.async_ops_max = { parse = values.integer(1, 1000000), default = 1000000 } -- an option for specs only
M.of_node.has_hooks = { parse = flag, default = false } -- whether the process runs hooks for the node

--- The groups of the options, in the order of the help and the manual: `title` and `rows`.
M.groups = {
  { title = "Common options", names = "id listen peers join data memory config script console test version help" },
  { title = "Cluster and elections", names = "advertise datacenter heartbeat-ms election-ms failover fixed-leader" },
  { title = "TLS and access control",
    names = "tls-cert tls-key tls-ca tls-required tokens insecure tls-client-ca prefer-http1 host-names" },
  { title = "Requests",
    names = "read-policy write-mode forward-writes async-result-ttl retry-window-ms request-timeout-ms "
      .. "idle-timeout-ms" },
  { title = "Request limits", names = "max-body-bytes max-key-bytes max-value-bytes max-txn-ops max-connections" },
  { title = "Memory and disk",
    names = "max-data-bytes max-memory-bytes connections-bytes watch-history-bytes snapshot-threshold segment-bytes" },
  { title = "Logging, administration and hooks",
    names = "log-level log-format slow-request-ms admin-socket hooks script-memory-bytes" },
  { title = "Tools", names = "print-config inspect json records restore at revisions trust-clock pki" },
  { title = "Testing", names = "lab seed enable-faults command-level bootstrap" },
}
for _, group in ipairs(M.groups) do
  group.rows = {}
  for name in group.names:gmatch "%S+" do table.insert(group.rows, M.by_key[name:gsub("-", "_")]) end
end

--- The modes of the program. The option `key` selects a mode; without such an option, the program runs a node.
--
--   takes      the keys of the other options that this mode uses
--   of_node    true: the mode also uses all options of a node
--   words_max  the number of positional arguments. Those after the name of a script belong to the script
M.modes = {
  { key = "script", takes = { "config", "seed", "log_level", "log_format", "script_memory_bytes" }, words_max = 0 },
  { key = "inspect", takes = { "json", "records" }, words_max = 0 },
  { key = "restore", takes = { "config", "at", "revisions", "trust_clock" }, of_node = true, words_max = 0 },
  { key = "pki", takes = {}, words_max = math.huge },
  { key = "lab", takes = { "seed" }, words_max = 1 },
  { key = "print_config", takes = { "config" }, of_node = true, words_max = 0 },
}
M.node_mode = { takes = { "config" }, of_node = true, words_max = 0 }

--- Returns whether a mode uses an option.
-- @tparam table mode an item of M.modes, or M.node_mode
-- @tparam string key the key of the option
-- @treturn boolean
function M.is_used(mode, key)
  for _, taken in ipairs(mode.takes) do
    if key == taken then return true end
  end
  return key == mode.key or mode.of_node == true and not M.by_key[key].flag_only
end

return M
