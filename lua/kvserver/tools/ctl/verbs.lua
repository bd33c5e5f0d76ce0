--- The commands of kvctl, called verbs. Each admin command that works over HTTP becomes a verb: the parts of its name
-- are the first words, its parameters are the further words, and its options are flags.
--
--     token.rotate("app", { expires_in_ms = 5000 })     kvctl token rotate app --expires-in-ms 5000
--
-- So a new row of kvserver.admin.commands needs no entry here. The table DIFFERENCES has what the shell does in another
-- way than Lua: a shorter name, input from files, or output for pipes. A verb has these fields:
--
--     name, aliases    "member rm", and other names with the same meaning
--     summary, help    one line, and the whole description
--     words            the positional arguments, for the help: "KEY [N]"
--     parameters       the positional arguments, as a signature (kvserver.base.signature)
--     flags            rows of kvserver.base.arguments
--     check            function(call) -> nil, or what is wrong with the command line
--     takes_command    true: the words after -- are a command to run
--     reads_stdin      true: the verb can block while it reads standard input
--     is_bulk          true: the verb works on any number of keys
--     connects_itself  true: the verb has its own rules for a cluster that does not respond
--     brief            without -o, the verb prints only this field of the result; "": nothing
--     run              function(shell, call) -> nil, or an exit code; raises errors as strings (see kvserver.tools.ctl)
local endpoint = require "kvserver.base.endpoint"
local keys = require "kvserver.tools.ctl.keys"
local lock = require "kvserver.tools.ctl.lock"
local mistake = require "kvserver.base.mistake"
local remote = require "kvserver.tools.console.remote"
local signature = require "kvserver.base.signature"
local values = require "kvserver.base.values"

local M = {}

local EXIT_FAILED <const> = 1
local optional <const>, required <const> = signature.optional, signature.required

--- The default of --endpoints.
M.ENDPOINTS = "127.0.0.1:7000"

--- The description of kvctl, for the help and the manual.
M.DESCRIPTION = "kvctl reads and writes the keys of a kvserver cluster, and manages the cluster. It finds the leader, "
  .. "and retries a request if that is safe. Options can be anywhere before --; the words after -- are taken "
  .. "literally. If the cluster needs an access token, set KVSERVER_TOKEN."

local function parse_endpoints(text)
  local list <const>, expected = endpoint.parse_list(text)
  return list and text, expected
end

local FORMATS <const> = { "table", "json", "csv" }

--- The options of all verbs, as rows of kvserver.base.arguments.
M.COMMON = {
  { flag = "--endpoints", argument = "HOST:PORT,...", parse = parse_endpoints, is_list = true,
    environment = "KVSERVER_ENDPOINTS",
    help = "One or more nodes of the cluster, each as HOST:PORT or as a URL (default: " .. M.ENDPOINTS .. ")" },
  { flag = "--ca", argument = "FILE", environment = "KVSERVER_CA", completes = "file",
    help = "Use TLS, and trust the certificate authorities in this PEM file" },
  { flag = "-o", key = "format", argument = "FORMAT", choices = FORMATS,
    help = "Print the whole result in this format: table, json or csv" },
  { flag = "--output", key = "format", argument = "FORMAT", choices = FORMATS, hidden = true, help = "The same as -o" },
  { flag = "--timeout", key = "timeout_s", argument = "DURATION", parse = values.seconds,
    help = "Stop retrying a request after this time (default: 10s)" },
  { flag = "--version", help = "Print the version and exit" },
  { flag = "--help", help = "Print this text and exit" },
  { flag = "-h", key = "help", hidden = true, help = "The same as --help" },
}

-- ---- from signatures to command lines ----

local NUMBERS <const> = { integer = true, count = true, index = true }
local ARGUMENTS <const> = { duration = "DURATION", endpoint = "HOST:PORT" }

local function is_number(kind)
  return NUMBERS[kind] or kind.min or kind.any_of and is_number(kind.any_of[1])
end

-- Returns a parser for kvserver.base.arguments that converts a word to a value of this kind.
local function parser_of(kind)
  return function(text)
    local value <const> = is_number(kind) and text:find "^[+-]?%d+$" and math.type(tonumber(text)) == "integer"
      and tonumber(text) or text
    local problem <const> = signature.problem({ required("", kind) }, value)
    if not problem then return value end
    return nil, problem:match "^: expected (.-), got "
  end
end

local FLAG_HELP <const> = {
  address = "The new address of the member",
  admin = "Give the token all rights, also for members, tokens and backups",
  after = "Begin with the changes after this log index (default: only new changes)",
  dry_run = "Show the result, but change nothing",
  expires_in_ms = "The secret becomes invalid after this number of milliseconds",
  for_ = "End after this time",
  if_match = "Fail unless the key has this version (`modified` in get -o table), or with * unless it exists",
  if_none_match = "With *: fail if the key exists",
  keep = "FILE is a directory. Afterwards, delete all but the newest N backups of this cluster in it",
  lease = "Delete the key when this lease ends",
  max = "Fail if the sum would be greater",
  min = "Fail if the sum would be less",
  min_index = "Wait until the node has applied this log index",
  read = "With stale, the node answers from its own state, which can be old",
  remove_others = "Remove all other tokens",
  role = "The role of the member: voter or reader",
  strip_prefix = "Write the keys without PREFIX",
  ttl = "Delete the key after this time, such as 30s",
  ttl_ms = "Delete the key after this number of milliseconds",
}

-- Returns the flag for the option `name` of an admin command. Its value is stored under the key "option NAME".
local function flag_of(name, kind, help)
  local flag <const> = "--" .. name:gsub("_$", ""):gsub("_", "-")
  if kind == "boolean" then return { flag = flag, key = "option " .. name, option = name, help = help } end
  return {
    flag = flag, key = "option " .. name, option = name, help = help, choices = kind.choices, parse = parser_of(kind),
    argument = ARGUMENTS[kind] or is_number(kind) and "N" or name:match "%l+$":upper(),
  }
end

local function is_word(kind)
  return kind ~= "table" and (type(kind) == "string" or kind.choices or kind.min)
end

-- Runs the admin command of a verb, and prints the result.
local function run_command(shell, call)
  local verb <const> = call.verb
  local list <const> = table.move(call.values, 1, #verb.parameters, 1, {})
  list[#verb.parameters + 1] = next(call.options) and call.options or nil
  local result <const> = shell:call(verb.row.name, table.unpack(list, 1, #verb.parameters + 1))
  if result == nil then error(("%s: does not exist"):format(call.words[1]), 0) end
  if result == false then error("the condition is false", 0) end
  if shell.format or not verb.brief then
    shell:show(result)
  elseif verb.brief ~= "" then
    shell:print(tostring(result[verb.brief]))
  end
  return type(result) == "table" and result.ready == false and EXIT_FAILED or nil
end

-- Returns the verb of an admin command; nil if the command needs a table that a command line cannot express.
local function derive(row, own)
  local verb <const> = {
    row = row, name = row.name:gsub("^kv%.", ""):gsub("%.", " "), summary = row.summary, writes = row.writes,
    parameters = {}, flags = {}, run = run_command,
  }
  for _, parameter in ipairs(row.takes) do
    local kind <const> = parameter.kind
    local fields <const> = (kind.any_of and kind.any_of[2] or kind).fields
    if not fields and not is_word(kind) then return nil end
    if not kind.fields then
      table.insert(verb.parameters, (fields and optional or parameter.is_optional and optional or required)(
        parameter.name, fields and "string" or kind))
    end
    for _, name in ipairs(values.sorted_keys(fields or {})) do
      local help <const> = (own.options or {})[name]
      if help ~= false then
        table.insert(verb.flags, flag_of(name, fields[name], help or FLAG_HELP[name] or "See the description above"))
      end
    end
  end
  verb.aliases = { verb.name, table.unpack(own.aliases or {}) }
  for _, flag in ipairs(own.more_flags or {}) do table.insert(verb.flags, flag) end
  for name, value in pairs(own) do verb[name] = name == "aliases" and verb.aliases or value end
  verb.help = (own.summary or row.summary) .. ". " .. (own.help or row.help)
  return verb
end

-- ---- where the shell differs from Lua ----

local function parse_grant(text)
  if text:find "=r$" or text:find "=r?w$" then return text end
  return nil, "PREFIX=r, PREFIX=w or PREFIX=rw"
end

local function check_grants(call)
  for _, grant in ipairs(call.given.grants or {}) do
    local prefix <const>, rights = grant.text:match "^(.*)=(.*)$"
    call.options.grants = call.options.grants or {}
    if call.options.grants[prefix] then return ("--grant: the prefix %s occurs twice"):format(values.quote(prefix)) end
    call.options.grants[prefix] = rights
  end
end

local function check_key_or_prefix(call)
  if (call.values[1] == nil) == (call.options.prefix == nil) then return "expected either KEY or --prefix PREFIX" end
end

local DRY_RUN <const> = "With --dry-run, the command only shows the members after the change."

-- The name of an admin command -> fields of its verb, or false for no verb. `options` has the help of a flag, or false
-- for no flag. `more_flags` are flags that the admin command does not have.
local DIFFERENCES <const> = {
  help = false, apropos = false, ["raft.peers"] = false,
  status = {
    parameters = {}, summary = "Shows the state of all members",
    help = "The command asks each member, with a timeout of one second. It works without a leader.",
    run = function(shell) shell:show(shell:call("status", "all")) end,
  },
  health = { summary = "Shows whether a node is ready to serve", help = "The exit code is 1 if it is not." },
  ping = { summary = "Shows the id and the role of the first node that responds" },
  ["kv.get"] = {
    run = keys.get, summary = "Prints the value of a key",
    help = "The output has exactly the bytes of the value. On a terminal, control characters are escaped, and a "
      .. "newline is added. With -o, the output also has the version of the key.",
  },
  ["kv.put"] = {
    words = "KEY VALUE|-|@FILE", brief = "", aliases = { "set" }, check = keys.check_put, reads_stdin = true,
    more_flags = { { flag = "--create", help = "Fail if the key exists" } },
    help = "With -, the value comes from standard input, and with @FILE from a file. After --, these words are "
      .. "ordinary values. The command prints nothing.",
    run = function(shell, call)
      call.values[2] = keys.value_of(call)
      return run_command(shell, call)
    end,
  },
  ["kv.delete"] = {
    name = "del", aliases = { "rm" }, words = "KEY | --prefix PREFIX", brief = "deleted",
    options = { prefix = "Delete all keys with this prefix" },
    help = "The command prints the number of deleted keys. A missing key is not an error.",
    check = function(call)
      if call.options.prefix and (call.options.if_match or call.options.if_none_match) then
        return "a condition needs a single key, not --prefix"
      end
      return check_key_or_prefix(call)
    end,
    run = function(shell, call)
      call.values[1], call.options.prefix = call.values[1] or { prefix = call.options.prefix }, nil
      return run_command(shell, call)
    end,
  },
  ["kv.add"] = {
    words = "KEY [N]",
    help = "N is 1 by default, and can be negative. A missing key counts as 0. The command prints the sum. A TTL "
      .. "applies only if the command creates the key.",
  },
  ["kv.cas"] = { brief = "" },
  ["kv.scan"] = {
    name = "ls", aliases = { "list" }, run = keys.list, summary = "Lists all keys, or those with a prefix",
    options = { prefix = "The same as PREFIX", after = false, limit = false, keys_only = false },
    help = "The command prints one key per line, in byte order. A key with a line end is printed as a JSON string. "
      .. "With -o, the output also has values and versions. A long list is read in pages, each from another moment.",
    check = keys.check_prefix, is_bulk = true,
  },
  ["kv.watch"] = {
    words = "KEY | --prefix PREFIX [-- COMMAND]", parameters = { optional("key", "string") }, takes_command = true,
    options = { key = false, prefix = "Watch all keys with this prefix" }, check = check_key_or_prefix,
    run = keys.watch,
    help = "The command prints a line for each change, until Ctrl-C. If a node fails, it continues at another one. "
      .. "With COMMAND, it runs this command for each change instead, one at a time. COMMAND gets the value on "
      .. "standard input, and the variables KVSERVER_KEY, KVSERVER_VALUE, KVSERVER_OP (put or delete) and "
      .. "KVSERVER_INDEX.",
  },
  export = {
    parameters = { optional("prefix", "string") }, summary = "Prints keys and values, as they are at one moment",
    options = { prefix = "The same as PREFIX", format = "The format: jsonl (default), csv, env or consul" },
    help = "kvctl import gives back the same bytes. An export has no TTLs; only jsonl and consul have Consul's flags.",
    check = function(call)
      if call.given.format then return "-o: choose the format of an export with --format" end
      return keys.check_prefix(call)
    end,
    run = function(shell, call) shell:call("export", "-", call.options) end, is_bulk = true,
  },
  import = {
    words = "FILE|-", run = keys.import, reads_stdin = true, is_bulk = true,
    options = {
      prefix = "Put this text before each key", dry_run = "Check the file, but write nothing",
      format = "The format, if the command cannot recognize it: jsonl, csv, env, consul, etcd or json",
    },
    help = "The command recognizes JSON Lines, CSV, .env, a JSON object, and the output of `consul kv export` and "
      .. "`etcdctl get -w json`. It checks the whole file before it writes. An interrupted import can be repeated.",
  },
  backup = {
    words = "FILE", run = keys.backup, summary = "Writes a backup of the whole cluster, and verifies it",
    help = "The file appears only when it is complete, verified and on disk. If FILE is a directory, the file gets a "
      .. "name with the time and the id of the cluster. - is standard output.",
    check = function(call)
      if call.given.format and call.values[1] == "-" then return "-o: the backup already goes to standard output" end
    end,
  },
  ["lease.grant"] = { brief = "lease", help = "The command prints the number of the lease, for put --lease." },
  ["raft.transfer"] = { help = "The command waits up to five seconds for the other member to become the leader." },
  ["raft.snapshot"] = { summary = "Takes a snapshot at the first node that responds", help = "" },
  cluster = { name = "member ls", aliases = { "member list" } },
  ["cluster.add"] = { name = "member add", help = "Start the new node with --join first. " .. DRY_RUN },
  ["cluster.set"] = { name = "member set", help = DRY_RUN },
  ["cluster.remove"] = {
    name = "member rm", aliases = { "member remove" },
    help = "The leader refuses the change if it cannot reach a majority of the remaining voters. " .. DRY_RUN,
  },
  ["token.list"] = { name = "token ls" },
  ["token.create"] = {
    brief = "secret", options = { grants = false }, check = check_grants,
    help = "The command prints the secret of the token, which is shown only once.",
    more_flags = { { flag = "--grant", key = "grants", argument = "PREFIX=RIGHTS", parse = parse_grant,
      repeatable = true, help = "Allow r, w or rw for all keys with this prefix. The option can be repeated" } },
  },
  ["token.rotate"] = { brief = "secret" },
  ["token.reset"] = { brief = "secret" },
  ["token.remove"] = { name = "token rm", brief = "" },
}

-- The only verb without an admin command: it takes over the signals and the exit code of the process.
local LOCK <const> = {
  name = "lock", words = "NAME -- COMMAND", parameters = { required("name", "string") }, flags = lock.FLAGS,
  summary = "Runs a command while holding a lock", takes_command = true, connects_itself = true,
  help = lock.HELP .. " The exit code is that of the command, or 1 if the lock was not free in time.",
  check = function(call)
    if call.values[1] == "" or not call.command then return "expected NAME -- COMMAND" end
    if call.given.format then return "-o: the output belongs to the command" end
  end,
  run = function(shell, call)
    shell.node:http().retry_ms = call.given.timeout_s and shell.node.access.retry_ms or 0
    local code <const>, kind = lock.run(shell.node:http(), call.values[1], call.command, call.given)
    return code or EXIT_FAILED, kind
  end,
}

-- ---- the table ----

--- The verbs, in the order of the help.
M.list = {}
--- Maps each name and alias to its verb.
M.by_name = {}
--- Maps the first word of verbs with two words, such as "member", to the list of their second words.
M.groups = {}

local function add(verb)
  if not verb then return end
  local words <const> = {}
  for i, parameter in ipairs(verb.parameters) do
    words[i] = (parameter.is_optional and "[%s]" or "%s"):format(parameter.name:upper())
  end
  verb.words = verb.words or table.concat(words, " ")
  M.list[#M.list + 1], M.by_name[verb.name] = verb, verb
  local first <const>, second = verb.name:match "^(%S+) (.*)$"
  if not first then return end
  M.groups[first] = M.groups[first] or {}
  table.insert(M.groups[first], second)
end

for _, row in ipairs(remote.commands) do
  if DIFFERENCES[row.name] ~= false then add(derive(row, DIFFERENCES[row.name] or {})) end
  if row.name == "kv.watch" then add(LOCK) end
end
for _, verb in ipairs(M.list) do
  for _, alias in ipairs(verb.aliases or {}) do
    local first <const> = alias:match "^(%S+) "
    if not first or M.groups[first] then M.by_name[alias] = M.by_name[alias] or verb end
  end
end

--- Returns a verb with its positional arguments, such as "add KEY [N]".
-- @tparam table verb
-- @treturn string
function M.usage(verb)
  return verb.words == "" and verb.name or verb.name .. " " .. verb.words
end

--- Returns whether a command line of kvctl can begin with this word.
-- @tparam string word
-- @treturn boolean
function M.is_first_word(word)
  return M.by_name[word] ~= nil or M.groups[word] ~= nil
end

--- Returns the message for an unknown verb.
-- @tparam string name
-- @treturn string
function M.unknown(name)
  local names <const> = values.sorted_keys(M.groups)
  for _, verb in ipairs(M.list) do names[#names + 1] = verb.name end
  return mistake.unknown("command", name, names)
end

--- Checks the words of a call, and adds the fields `values` (the positional arguments), `options` (the options of the
-- admin command) and `command`.
-- @tparam table call `verb`, `given`, `words`, and `plain` (the number of words before --)
-- @treturn ?string what is wrong
function M.complete(call)
  local verb <const>, words <const> = call.verb, call.words
  call.values, call.options = {}, {}
  for _, flag in ipairs(verb.flags) do
    if flag.option then call.options[flag.option] = call.given[flag.key] end
  end
  if verb.takes_command then
    -- In `watch -- -key`, the first word after -- is the key.
    local own <const> = math.max(call.plain, call.options.prefix and 0 or 1)
    call.command = words[own + 1] and table.move(words, own + 1, #words, 1, {})
    for i = #words, own + 1, -1 do words[i] = nil end
  end
  if #words > #verb.parameters then
    return ("%s: unexpected word; expected %s"):format(values.quote(words[#verb.parameters + 1]), M.usage(verb))
  end
  for i, parameter in ipairs(verb.parameters) do
    if not words[i] and not parameter.is_optional then return "expected " .. verb.words end
    if words[i] then
      local value <const>, why = values.check({ parse = parser_of(parameter.kind) }, words[i], parameter.name:upper())
      if value == nil then return why end
      call.values[i] = value
    end
  end
  if call.options.ttl and call.options.ttl_ms then return "--ttl and --ttl-ms: expected only one of them" end
  return verb.check and verb.check(call)
end

return M
