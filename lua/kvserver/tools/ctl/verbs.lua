--- The commands of kvctl, called verbs. Each admin command that works over HTTP becomes a verb: the parts of its name
-- are the first words, its parameters are the further words, and its options are flags.
--
--     token.rotate("app", { expires_in_ms = 5000 })     kvctl token rotate app --expires-in-ms 5000
--
-- The field `kvctl` of a row of kvserver.admin.commands replaces the fields of the verb for which the shell needs
-- something else than Lua: a shorter name, input from files, or output for pipes. A verb has these fields:
--
--     name, aliases    "member rm", and other names with the same meaning
--     summary, help    one line, and the whole description
--     words            the positional arguments, for the help: "KEY [N]"
--     parameters       the positional arguments, as a signature (kvserver.base.signature)
--     options          the name of each option of the admin command -> the help of its flag, or false for no flag
--     more_flags       the flags that the admin command does not have, as rows of kvserver.base.arguments
--     flags            all flags; they are derived from `options` and `more_flags`
--     check            function(call) -> nil, or what is wrong with the command line
--     takes_command    true: the words after -- are a command to run
--     reads_stdin      true: the verb can block while it reads standard input
--     is_bulk          true: the verb works on any number of keys
--     connects_itself  true: the verb has its own rules for a cluster that does not respond
--     brief            without -o, the verb prints only this field of the result; "": nothing
--     prints_summary   true: the verb has done its work before it prints, so a closed pipe is no failure. This is also
--                      so for each verb that writes, unless it has `prints_secret`
--     run              function(shell, call) -> nil, or an exit code. It raises its errors: the kind of a failure
--                      (kvserver.errors) decides between the exit codes 1 and 3. The default is shell:run(call), which
--                      uses `brief` (see kvserver.tools.ctl)
local admin_commands = require "kvserver.admin.commands"
local endpoint = require "kvserver.base.endpoint"
local EXIT = require "kvserver.base.exit_codes"
local lock = require "kvserver.tools.ctl.lock"
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local spelling = require "kvserver.base.spelling"
local targets = require "kvserver.client.targets"
local values = require "kvserver.base.values"
local watch = require "kvserver.tools.ctl.watch"

local M = {}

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
  { flag = "--cert", argument = "FILE", environment = "KVSERVER_CLIENT_CERT", completes = "file",
    help = "Use the client certificate in this PEM file instead of a token's secret" },
  { flag = "--key", key = "cert_key", argument = "FILE", environment = "KVSERVER_CLIENT_KEY", completes = "file",
    help = "The PEM file with the private key of --cert" },
  { flag = "-o", key = "format", argument = "FORMAT", choices = FORMATS,
    help = "Print the whole result in this format: table, json or csv" },
  { flag = "--output", key = "format", argument = "FORMAT", choices = FORMATS, hidden = true, help = "The same as -o" },
  { flag = "--timeout", key = "timeout_s", argument = "DURATION", parse = values.seconds,
    help = "Give up if the cluster does not answer a request for this time, unless data still flows (default: 10s)" },
  { flag = "--version", help = "Print the version and exit" },
  { flag = "--help", help = "Print this text and exit" },
  { flag = "-h", key = "help", hidden = true, help = "The same as --help" },
}

-- ---- from signatures to command lines ----

local NUMBERS <const> = { integer = true, count = true, index = true }
local ARGUMENTS <const> = { duration = "DURATION", endpoint = "HOST:PORT", before = "KEY" } -- by kind or by name
local KEYS <const> = { key = true, prefix = true } -- the parameters that can name a binary key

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

-- Returns the flag for the option `name` of an admin command. Its value is stored under the key "option NAME".
local function flag_of(name, kind, help)
  local flag <const> = "--" .. name:gsub("_$", ""):gsub("_", "-")
  if kind == "boolean" then return { flag = flag, key = "option " .. name, option = name, help = help } end
  return {
    flag = flag, key = "option " .. name, option = name, help = help, choices = kind.choices, parse = parser_of(kind),
    argument = ARGUMENTS[kind] or ARGUMENTS[name] or is_number(kind) and "N" or name:match "%l+$":upper(),
  }
end

local function is_word(kind)
  return kind ~= "table" and (type(kind) == "string" or kind.choices or kind.min)
end

local function run_command(shell, call)
  return shell:run(call)
end

-- The fields of the verbs that do more than their admin command. They take the place of the row's field `kvctl`.
local OWN_FIELDS <const> = { ["kv.watch"] = watch }

-- Returns the verb of an admin command.
local function derive(row)
  local own <const> = OWN_FIELDS[row.name] or row.kvctl or {}
  local verb <const> = {
    row = row, name = row.name:gsub("^kv%.", ""):gsub("%.", " "), summary = row.summary, writes = row.writes,
    parameters = {}, flags = {}, run = run_command,
  }
  for _, parameter in ipairs(row.takes) do
    local kind <const> = parameter.kind
    local fields <const> = (kind.any_of and kind.any_of[2] or kind).fields
    if not fields and not is_word(kind) and not own.parameters then
      error(("%s: %s cannot be a word of a command line; give the row kvctl.parameters or no_kvctl")
        :format(row.name, parameter.name))
    end
    if not kind.fields then
      table.insert(verb.parameters, (fields and optional or parameter.is_optional and optional or required)(
        parameter.name, fields and "string" or kind))
    end
    for _, name in ipairs(values.sorted_keys(fields or {})) do
      local help <const> = (own.options or {})[name]
      if help ~= false then table.insert(verb.flags, flag_of(name, fields[name], help)) end
    end
  end
  verb.aliases = { verb.name, table.unpack(own.aliases or {}) }
  for _, flag in ipairs(own.more_flags or {}) do table.insert(verb.flags, flag) end
  for name, value in pairs(own) do verb[name] = name == "aliases" and verb.aliases or value end
  verb.help = (own.summary or row.summary) .. ". " .. (own.help or row.help)
  return verb
end

-- The only verb without an admin command: it takes over the signals and the exit code of the process.
local LOCK <const> = {
  name = "lock", words = "NAME -- COMMAND", parameters = { required("key", "string") }, flags = lock.FLAGS,
  summary = "Runs a command while holding a lock", takes_command = true, connects_itself = true,
  help = lock.HELP .. " The exit code is that of the command, or 1 if the lock was not free in time. If the "
    .. "lock is lost, the exit code is never 0.",
  check = function(call)
    if call.values[1] == "" or not call.command then return "expected NAME -- COMMAND" end
    if call.given.format then return "-o: the output belongs to the command" end
  end,
  run = function(shell, call)
    shell.node:http().retry_ms = call.given.timeout_s and shell.node.access.retry_ms or 0
    targets.all(shell.node:http()) -- the lock copies the addresses, and may need each of them for its first renewal
    local code <const>, kind = lock.run(shell.node:http(), call.values[1], call.command, call.given)
    return code or EXIT.FAILED, kind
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

for _, row in ipairs(admin_commands.http_rows) do
  if not row.no_kvctl then add(derive(row)) end
  if row.name == "kv.watch" then add(LOCK) end
end
for _, verb in ipairs(M.list) do
  for _, alias in ipairs(verb.aliases or {}) do
    local first <const> = alias:match "^(%S+) "
    if not first or M.groups[first] then M.by_name[alias] = M.by_name[alias] or verb end
  end
end

--- Adds the verbs of the user's own commands, unless they were added before.
-- @tparam {table,...} rows see kvserver.tools.session.user_commands
function M.add_user_rows(rows)
  for _, row in ipairs(rows) do
    local verb <const> = derive(row)
    if not M.by_name[verb.name] then add(verb) end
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
  call.options.prefix = call.options.prefix and spelling.from_word(call.options.prefix)
  call.options.before = call.options.before and spelling.from_word(call.options.before)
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
      call.values[i] = KEYS[parameter.name] and spelling.from_word(value) or value
    end
  end
  if call.options.ttl and call.options.ttl_ms then return "--ttl and --ttl-ms: expected only one of them" end
  return verb.check and verb.check(call)
end

return M
