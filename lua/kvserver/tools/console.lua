--- The admin console (`kvserver --console [TARGET] ...`): runs Lua statements that call the commands of a running node.
local arguments = require "kvserver.base.arguments"
local backslash = require "kvserver.tools.console.backslash"
local client = require "kvserver.client"
local console_node = require "kvserver.tools.session.node"
local console_options = require "kvserver.tools.console.options"
local diagnostics = require "kvserver.base.diagnostics"
local editline = require "kvserver.editline"
local environment = require "kvserver.environment"
local EXIT = require "kvserver.base.exit_codes"
local json = require "kvserver.json"
local lines = require "kvserver.base.lines"
local process = require "kvserver.program"
local terminal = require "kvserver.tools.console.terminal"
local statement = require "kvserver.base.statement"
local user_commands = require "kvserver.tools.session.user_commands"
local uv = require "luv"
local version = require "kvserver.version"

local M = {}

local CODES <const> = {
  done = EXIT.DONE, failed = EXIT.FAILED, disconnected = EXIT.NO_ANSWER, cancelled = EXIT.INTERRUPTED,
}
local STDIN <const>, STDOUT <const>, STDERR <const> = 0, 1, 2

local function fail(why, code, format)
  if format == "json" then
    local kind <const> = code == EXIT.USAGE and "usage" or "no_node"
    diagnostics.error(json.encode { ok = false, kind = kind, message = why })
  else
    diagnostics.error("kvserver: " .. why .. (code == EXIT.USAGE and "\nTry kvserver --console --help." or ""))
  end
  os.exit(code, true)
end

local function is_terminal(fd)
  return uv.guess_handle(fd) == "tty"
end

-- Reads statements from standard input. Calls `run` with each statement and the number of its first line, until `run`
-- returns false.
local function each_statement(session, run)
  local input <const>, number, first = lines.open_stdin(), 0, 1
  local join <const> = statement.joiner(function(text) return session:state(text) end)
  for line in input.next, input do
    number = number + 1
    local state <const>, text <const> = join(line)
    if state == "complete" and not run(text, first) then return end
    if text then first = number + 1 end
  end
  local _, rest <const> = join()
  if rest then run(rest, first) end -- runs an incomplete last statement, so that its syntax error is reported
end

-- The words on the command line are only data for scripts and statements. A user who takes them for a command must
-- learn that they did nothing.
local function unused_words(words)
  return ("%s: no statement or script uses these words (`arg`); to run a command, write it with -e, as in -e "
    .. "'status()'"):format(table.concat(words, " "))
end

local function reads_words(program)
  return program.flag == "-f" or program.text:find "%f[%w_]arg%f[^%w_]" ~= nil
end

-- Runs the statements given with -e and the files given with -f. Without these options, reads statements from standard
-- input and runs them. Returns the exit code.
local function run_batch(session, given)
  local worst = EXIT.DONE
  local function goes_on(outcome)
    worst = math.max(worst, CODES[outcome])
    return outcome == "done" or outcome == "failed" and given.keep_going
  end
  for _, program in ipairs(given.programs) do
    local outcome
    if program.flag == "-e" and backslash.synonym(session, program.text) then
      outcome = backslash.run(session, program.text, "=(-e)", 1)
    elseif program.flag == "-e" then
      outcome = session:evaluate(program.text, "=(-e)", 1)
    else
      outcome = session:run_script(program.text, given.words)
    end
    if not goes_on(outcome) or session.over then return worst end
  end
  if #given.programs == 0 then
    local are_used, has_run = #given.words == 0, false
    each_statement(session, function(text, line)
      are_used, has_run = are_used or reads_words { text = text }, has_run or text:find "%S" ~= nil
      return goes_on(backslash.run(session, text, "=stdin", line)) and not session.over
    end)
    if not are_used and not has_run then fail(unused_words(given.words), EXIT.USAGE, given.format) end
    if not are_used then arguments.warn(unused_words(given.words)) end -- a statement can read them in other ways
  end
  return worst
end

--- Runs the console with the arguments after --console, and ends the program.
-- @tparam {string,...} list
function M.run(list)
  local given <const>, usage = console_options.read(list)
  if not given then fail(usage, EXIT.USAGE) end
  if given.help then return print(console_options.help()) end
  local are_used = #given.words == 0
  for _, program in ipairs(given.programs) do are_used = are_used or reads_words(program) end
  if not are_used and #given.programs > 0 and not given.interactive then
    fail(unused_words(given.words), EXIT.USAGE, given.format)
  end
  local _, bad_token <const> = client.default_token()
  if bad_token then fail(bad_token, EXIT.USAGE, given.format) end
  local path <const>, why, code = console_node.resolve(given.target)
  if not path then fail(why, code, given.format) end
  local node <const>, problem, refusal = console_node.attach(path, given.timeout_s and given.timeout_s * 1000, given.ca)
  if not node then fail(problem, refusal or EXIT.NO_ANSWER, given.format) end
  if node.about.version ~= version then
    diagnostics.warn(("kvserver: the node has version %s, but the console has version %s; some commands may fail")
      :format(node.about.version, version))
  end
  process.preempt_by_timer()
  node.on_long_list = process.prefer_speed -- such a list needs more memory than this costs
  local to_terminal <const> = is_terminal(STDOUT)
  local session <const> = user_commands.open_session(node, {
    format = given.format, terminal = to_terminal, columns = editline.size(), stderr_terminal = is_terminal(STDERR),
    colour = to_terminal and not environment.get "NO_COLOR" and environment.get "TERM" ~= "dumb",
    timeout_s = given.timeout_s, rw = given.rw, yes = given.yes, words = given.words, ca = given.ca,
  })
  if #given.programs > 0 or not given.interactive and not (to_terminal and is_terminal(STDIN)) then
    local worst <const> = run_batch(session, given)
    if not given.interactive or worst ~= EXIT.DONE and not given.keep_going then os.exit(worst, true) end
  end
  if not are_used then arguments.warn(unused_words(given.words)) end
  terminal.run(session, given.no_startup)
  os.exit(EXIT.DONE, true)
end

return M
