--- The command line `kvctl COMMAND ...`: runs one admin command on a cluster, over HTTP. kvserver.tools.ctl.verbs
-- derives the commands from the table of admin commands.
local admin_commands = require "kvserver.admin.commands"
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local commands = require "kvserver.tools.session.commands"
local editline = require "kvserver.editline"
local environment = require "kvserver.environment"
local errors = require "kvserver.errors"
local EXIT = require "kvserver.base.exit_codes"
local mistake = require "kvserver.base.mistake"
local phrases = require "kvserver.tools.session.phrases"
local program = require "kvserver.program"
local remote = require "kvserver.tools.session.remote"
local render = require "kvserver.tools.session.render"
local sessions = require "kvserver.tools.session"
local spelling = require "kvserver.base.spelling"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local user_commands = require "kvserver.tools.session.user_commands"
local uv = require "luv"
local verbs = require "kvserver.tools.ctl.verbs"
local version = require "kvserver.version"

local M = {}

local STDOUT <const>, EPIPE <const> = 1, 32
local TIMEOUT_S <const> = 10 -- default of --timeout
local ATTEMPT_MS <const> = 5000 -- after this silence, a request that is safe goes to the next node; then it doubles
local PROBE_MS <const> = 1000 -- the first wait for a sign of life of a node; it doubles in each round
local REFUSED_MS <const>, PAUSE_MS <const> = 1000, 50 -- a node that is just starting refuses connections for a moment
local USAGE_WIDTH <const> = 42
local RESTORE <const> = "restore: unknown command; a restore creates a new cluster, so run kvserver --restore FILE "
  .. "--data DIR on the machine of its first node. To copy keys into a running cluster, use kvctl import"
local UNKNOWN_OUTCOME <const> = { bad_response = true, closed = true, timeout = true }

local function usage_error(why, name)
  return EXIT.USAGE, ("%s\nTry kvctl help%s."):format(why, name and " " .. name or "")
end

-- ---- the command line ----

local function rows_of(verb)
  local rows <const> = { takes_numbers = true, refuses_repeats = true, table.unpack(verb and verb.flags or {}) }
  return table.move(verbs.COMMON, 1, #verbs.COMMON, #rows + 1, rows)
end

-- Returns the help of a verb, of a group such as "member", or of all verbs.
local function help_text(name)
  local verb <const> = verbs.by_name[name]
  if verb then return arguments.help(rows_of(verb), ("kvctl %s"):format(verbs.usage(verb)), verb.help) .. "\n" end
  if name == "" then verbs.add_user_rows(user_commands.rows()) end
  local lines <const> = { "Usage: kvctl COMMAND [ARG...] [OPTIONS]", "", "Commands:" }
  for _, one in ipairs(verbs.list) do
    if name == "" or one.name:match "^%S+" == name then
      lines[#lines + 1] = ("   %-" .. USAGE_WIDTH .. "s %s"):format(verbs.usage(one), one.summary)
    end
  end
  local rest <const> = arguments.help(verbs.COMMON, "", nil, verbs.DESCRIPTION .. "\n\n`kvctl help COMMAND` explains a "
    .. "command. Exit codes: 0 done, 1 a missing key, a false condition or another failure, 2 wrong command line, "
    .. "3 the cluster could not answer: no connection, no leader, or a timeout.")
  return table.concat(lines, "\n") .. rest:match "\n.*" .. "\n"
end

-- Takes the words that name the command out of the list; options can precede them. Returns the name, and whether it
-- follows the word "help".
local function take_name(list)
  local name, wants_help, i = "", false, 1
  while list[i] and list[i] ~= "--" and (name == "" or verbs.groups[name]) do
    if list[i]:find "^%-." then
      i = i + ((arguments.find(verbs.COMMON, list[i]) or {}).argument and 2 or 1)
    elseif list[i] == "help" and not wants_help then
      wants_help = table.remove(list, i) ~= nil
    else
      name = (name == "" and "" or name .. " ") .. table.remove(list, i)
      if name == user_commands.GROUP then verbs.add_user_rows(user_commands.rows()) end
    end
  end
  return name, wants_help
end

-- Returns the message for an unknown verb, which may be a command of etcdctl or redis-cli. `first` is the first
-- argument of the command line.
local function unknown(name, rest, first)
  if name == "restore" or name == "snapshot" and rest[1] == "restore" then return RESTORE end
  if name == user_commands.GROUP then return name .. ": your own commands need a valid file in KVSERVER_COMMANDS" end
  local row <const> = phrases.command(name .. " " .. (rest[1] or "")) or phrases.command(name)
  for _, verb in ipairs(row and verbs.list or {}) do
    if verb.row == row then return ("%s: unknown command (did you mean %s?)"):format(name, verb.name) end
  end
  if row then return ("%s: unknown command; the console has %s (kvserver --console)"):format(name, row.name) end
  -- In `kvctl --cacert ca.pem get a`, the word that seems to be the command is the value of an unknown option.
  local _, why, flag = arguments.read(verbs.COMMON, { first })
  return flag and not first:find "=" and why or verbs.unknown(name)
end

--- Reads the command line.
-- @tparam {string,...} list the arguments
-- @treturn ?table the call; nil if the command line is wrong. A call has either `text`, which is to be printed, or
--   `verb` (of kvserver.tools.ctl.verbs), `given` (the options), `words`, and `command` (the words of a command after
--   --)
-- @treturn ?string the error message
-- @treturn ?string the name of the verb that the message is about
function M.read(list)
  list = table.move(list, 1, #list, 1, {})
  local first <const> = list[1]
  local name <const>, wants_help = take_name(list)
  local verb <const> = verbs.by_name[name]
  if not verb and name ~= "" and not verbs.groups[name] then return nil, unknown(name, list, first) end
  local given <const>, plain = arguments.read(rows_of(verb), list)
  if not given then return nil, plain, verb and verb.name end
  if given.help or wants_help then return { text = help_text(name) } end
  if given.version then return { text = ("kvctl %s\n"):format(version) } end
  if name == "" then return nil, "expected a command, such as put, get, ls or status" end
  if not verb then return nil, ("%s: expected one of %s"):format(name, table.concat(verbs.groups[name], ", ")), name end
  local call <const> = { verb = verb, given = given, words = given.words, plain = plain }
  local why <const> = verbs.complete(call)
  if why then return nil, ("%s: %s"):format(verb.name, why), verb.name end
  return call
end

-- ---- running ----

-- The counterpart of a console's session (see `of` in kvserver.tools.session.commands). The function `run` of a verb
-- gets it. The field `format` is the value of -o.
local Shell = {}
Shell.__index = Shell

--- Writes to standard output.
-- @tparam string text
function Shell:write(text)
  text = self.style.terminal and texts.terminal(text, true) or text
  if not self.only_reports then return sessions.write(io.stdout, text) end
  -- The work is done even if nobody reads the report, and a script must not repeat it.
  self.broken_pipe = self.broken_pipe or uv.new_signal():start("sigpipe", function() end)
  local ok, why, code = io.stdout:write(text)
  if ok then ok, why, code = io.stdout:flush() end
  if not ok and code ~= EPIPE then self.print_failure = self.print_failure or why end
end

function Shell:print(text)
  self:write(text .. "\n")
end

local KEY_FIELDS <const> = { key = true, keys = true, folder = true }

-- Replaces each binary key in a result with its word. People copy keys from a table, and a shell cuts $'p/\0%FF' to p/.
local function with_words(value, is_key)
  if is_key and type(value) == "string" then return spelling.to_word(value) end
  if type(value) ~= "table" then return value end
  for name, part in next, value do value[name] = with_words(part, is_key or KEY_FIELDS[name]) end
  return value
end

local function text_of(value, style)
  return render.text(style.format == "table" and with_words(value) or value, style)
end

--- Returns a value as text in the format of -o, without a line end.
-- @param value
-- @treturn string
function Shell:render(value)
  local text <const>, left_out = text_of(value, self.style)
  if left_out == 0 then return text end
  return (text_of(value, { format = self.style.format })) -- only the console has a pager, so all is printed
end

function Shell:show(value)
  self:print(self:render(value))
end

--- Returns a value in the format of -o, without a line end. Unlike `render`, ignores the size of the terminal.
-- @param value
-- @treturn string
function Shell:text(value)
  return (text_of(value, { format = self.format }))
end

--- Runs an admin command. Raises its error as a failure of kvserver.errors.
-- @tparam string name such as "kv.put"
-- @param ... the arguments
-- @return the results
function Shell:call(name, ...)
  local f = self.functions
  for part in name:gmatch "[^.]+" do f = f[part] end
  local results <const> = table.pack(pcall(f, ...))
  if not results[1] then error(commands.failure_of(results[2]) or results[2], 0) end
  return table.unpack(results, 2, results.n)
end

--- Runs the admin command of a verb with the words and flags of a call, and prints the result.
-- @tparam table call
function Shell:run(call)
  local verb <const> = call.verb
  local list <const> = table.move(call.values, 1, #verb.parameters, 1, {})
  list[#verb.parameters + 1] = next(call.options) and call.options or nil
  local result <const> = self:call(verb.row.name, table.unpack(list, 1, #verb.parameters + 1))
  if result == nil then error(("%s: does not exist"):format(call.words[1]), 0) end
  if result == false then error("the condition is false", 0) end
  if self.format or not verb.brief then
    self:show(result)
  elseif verb.brief ~= "" then
    self:print(tostring(result[verb.brief]))
  end
end

-- Directs the client to an address of the current name whose node knows a leader, if there is one. A node outside of
-- the cluster answers some requests by itself, so retries would not lead away from it. `health` is the response of
-- the current address.
local function choose_address(http, health, timeout_ms)
  if (health.leader_id or "") ~= "" then return end
  local list <const>, first <const> = http.targets, http.at
  for at = first + 1, #list do
    if list[at].address == list[first].address then
      targets.select(http, at)
      local other <const> = http:healthz { timeout_ms = timeout_ms, retry_ms = 0 } or {}
      if (other.leader_id or "") ~= "" then return end
    end
  end
  targets.select(http, first)
end

-- Directs the client to a node that responds. The retries of a command would hide for a long time that no node runs,
-- so this function gives up after `refused_ms` if all nodes refuse the connection. Returns a message if it gives up.
local function find_node(http, timeout_ms, refused_ms)
  local start_ms <const>, probe_ms = task.now_ms(), PROBE_MS
  while true do
    local problems <const>, seen <const>, is_silent = {}, {}, false
    local round_ms <const>, tried = start_ms + timeout_ms - task.now_ms(), 0
    while tried < #http.targets do -- a lookup can add targets meanwhile
      tried = tried + 1
      local share_ms <const> = math.max(PAUSE_MS, round_ms // #http.targets)
      local address <const> = http.targets[http.at].address
      local response <const>, kind, text = http:healthz { timeout_ms = math.min(probe_ms, share_ms), retry_ms = 0 }
      if response then
        choose_address(http, response, math.min(probe_ms, share_ms))
        return
      end
      is_silent = is_silent or kind == "timeout"
      local problem <const> = ("%s: %s"):format(address, kind == "timeout" and "no response in time" or text)
      if not seen[problem] then problems[#problems + 1], seen[problem] = problem, true end
    end
    if task.now_ms() - start_ms >= math.min(timeout_ms, is_silent and math.huge or refused_ms) then
      return ("no connection to %s\nStart a node, or name one with --endpoints or KVSERVER_ENDPOINTS. A node with "
        .. "TLS needs --ca."):format(table.concat(problems, "; "))
    end
    probe_ms = is_silent and 2 * probe_ms or probe_ms
    task.sleep(PAUSE_MS)
  end
end

-- Returns a connection that has not contacted a node yet; or nil, and what is wrong with the options.
local function connect(given, timeout_ms)
  local _, bad_token <const> = client.default_token()
  if bad_token then return nil, bad_token end
  local function has(name) return (given[name] or "") ~= "" end
  if (has "cert" or has "cert_key") and not (has "cert" and has "cert_key" and has "ca") then
    return nil, "a client certificate needs all of --cert, --key and --ca"
  end
  local node <const>, problem = remote.new(given.node or given.endpoints or verbs.ENDPOINTS, {
    ca = given.ca, client_id = true, timeout_ms = math.min(timeout_ms, ATTEMPT_MS), retry_ms = timeout_ms,
    is_bounded = true, cert = given.cert, key = given.cert_key,
  })
  if not node then return nil, (problem:gsub(" %-%-tls%-(%l+):", " --%1:")) end -- a node's names for the files
  node.timeout_ms = given.timeout_s and timeout_ms
  targets.expand(node:http())
  return node
end

-- Takes the place of the connection with --from. The verb sets its field `state` (see kvserver.admin.commands.saved).
local function without_node()
  return { commands = admin_commands.http_rows, http = function(self) return self.state end }
end

--- Runs the verb of a call.
-- @tparam table call a result of M.read
-- @treturn integer the exit code
-- @treturn ?string the error message
function M.execute(call)
  local verb <const>, given <const> = call.verb, call.given
  local timeout_ms <const> = math.ceil((given.timeout_s or TIMEOUT_S) * 1000)
  local connection, problem
  if not given.from then connection, problem = connect(given, timeout_ms) end
  if problem then return usage_error(problem) end
  local _ <close> = connection
  if connection and not verb.connects_itself then
    local silence <const> = find_node(connection:http(), timeout_ms, connection.timeout_ms or REFUSED_MS)
    if silence then return EXIT.NO_ANSWER, silence end
  end
  local node <const> = connection or without_node()

  local to_terminal <const> = uv.guess_handle(STDOUT) == "tty"
  local writes <const> = verb.writes and not call.options.dry_run
  local shell <const> = setmetatable({
    node = node, rw = true, waited_ms = 0, cuts = {}, format = given.format,
    only_reports = verb.prints_summary or writes and not verb.prints_secret,
    style = { format = given.format or "table", terminal = to_terminal, columns = editline.size() },
  }, Shell)
  shell.functions = commands.of(node, shell)
  local ok <const>, code, kind = pcall(verb.run, shell, call)
  for _, cut in pairs(shell.cuts) do arguments.warn(cut.note) end
  if ok and shell.print_failure then
    return EXIT.FAILED, ("%s: the command is done, but its result cannot be printed: %s"):format(verb.name,
      shell.print_failure)
  end
  if ok then return errors.is_outage(kind) and EXIT.NO_ANSWER or code or EXIT.DONE end

  local why = mistake.text_of(code) or tostring(code)
  kind = errors.kind_of(code)
  if writes and UNKNOWN_OUTCOME[kind] then why = why .. "; the outcome is unknown" end
  if kind == "unauthorized" and not given.cert and not environment.get "KVSERVER_TOKEN" then
    why = why .. "\nSet KVSERVER_TOKEN to the secret of an access token."
  end
  return errors.is_outage(kind) and EXIT.NO_ANSWER or EXIT.FAILED, ("%s: %s"):format(verb.name, why)
end

local function exit(code, why)
  if why then arguments.report_error(texts.terminal(why:gsub("\0%%", spelling.to_word), true)) end
  os.exit(code, true)
end

--- Runs kvctl, and ends the program.
-- @tparam {string,...} list the arguments
function M.run(list)
  arguments.program = "kvctl"
  program.outlive_terminal(false)
  program.require_output "kvctl"
  local call <const>, usage, name = M.read(list)
  if not call then exit(usage_error(usage, name)) end
  if call.text then return sessions.write(io.stdout, call.text) end
  if call.verb.is_bulk then
    -- The hook that preempts tasks makes Lua code much slower. These verbs let the loop run after each block or page.
    debug.sethook()
    collectgarbage "generational"
  end
  if call.verb.reads_stdin then program.end_on_interrupt() end -- the loop cannot handle signals during a blocking read
  exit(M.execute(call))
end

return M
