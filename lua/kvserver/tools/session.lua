--- Runs the statements and admin scripts of a console, and prints their results. Statements and scripts can call the
-- commands of a node as functions. The variables of a session keep their values when the node restarts.
--
--     local session <const> = session.new(node, { format = "json" })
--     local outcome <const> = session:evaluate("status().role", "=stdin", 1)   --> "done"
--
-- A statement runs as a task, so the event loop continues, and Ctrl-C can cancel the statement. Results go to standard
-- output, everything else to standard error. After a command has written a file to standard output, results go to
-- standard error, too.
local arguments = require "kvserver.base.arguments"
local commands = require "kvserver.tools.session.commands"
local console_node = require "kvserver.tools.session.node"
local diagnostics = require "kvserver.base.diagnostics"
local errors = require "kvserver.errors"
local EXIT = require "kvserver.base.exit_codes"
local groups = require "kvserver.tools.session.groups"
local hints = require "kvserver.tools.session.hints"
local json = require "kvserver.json"
local locals = require "kvserver.base.inspect_code.locals"
local loop = require "kvserver.loop"
local mistake = require "kvserver.base.mistake"
local program = require "kvserver.program"
local render = require "kvserver.tools.session.render"
local script_file = require "kvserver.base.script_file"
local signature = require "kvserver.base.signature"
local sorted_keys = require("kvserver.base.values").sorted_keys
local spool = require "kvserver.admin.transfer.spool"
local statement = require "kvserver.base.statement"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

local EPIPE <const> = 32
local BRIEF_ROWS <const> = 100
-- Machine-readable formats. With these formats, `print` writes to standard error.
local FOR_PROGRAMS <const> = { json = true, lua = true, yaml = true, csv = true, markdown = true }
local RED <const>, NORMAL <const> = "\27[31m", "\27[0m"

local Session = {}
Session.__index = Session

-- ---- output ----

--- Writes to standard output or standard error. Ends the program if the write fails. If the reader has closed the pipe,
-- the program ends without a message.
-- @param file io.stdout or io.stderr
-- @tparam string ... the pieces of the text
function M.write(file, ...)
  local ok, why, code = file:write(...)
  if ok then ok, why, code = file:flush() end
  if ok then return end
  if code == EPIPE then os.exit(EXIT.BROKEN_PIPE) end
  arguments.report_error("cannot write: " .. why)
  os.exit(EXIT.FAILED)
end

-- Returns whether standard output belongs to a backup or an export.
local function is_stdout_taken(self)
  return self.has_file_on_stdout and not self.prompting
end

local function write_output(self, ...)
  self.has_used_stdout = true
  M.write(is_stdout_taken(self) and io.stderr or io.stdout, ...)
end

--- Implements the function `print` that statements call.
-- @tparam string text
function Session:print(text)
  if FOR_PROGRAMS[self.style.format] or is_stdout_taken(self) then
    return M.write(io.stderr, (self.stderr_terminal and texts.terminal(text, true) or text) .. "\n")
  end
  write_output(self, (self.style.terminal and texts.terminal(text, true) or text) .. "\n")
end

function Session:show(value)
  local would_damage_file <const> = value and rawequal(value, self.file_summary) and spool.is_stderr_merged()
  if would_damage_file and not self.prompting then return end
  local text <const>, left_out = render.text(value, self.style)
  self.paging = true
  local is_shown <const> = self.page and self.page(text .. "\n")
  self.paging = false
  if not is_shown then write_output(self, text, "\n") end
  if left_out > 0 then self:complain { message = ("(%d more items were left out)"):format(left_out) } end
end

-- Removes the second of the packed results of a call if the note about a cut has it, such as the position at which a
-- list continues. As a result, it would break JSON or CSV.
local function drop_noted_result(self, values)
  for _, cut in pairs(self.cuts) do
    if values.n == 2 and values[1] == cut.results[1] and values[2] == cut.results[2] then values.n = 1 end
  end
end

local function show_all(self, values)
  drop_noted_result(self, values)
  for i = 1, values.n do self:show(values[i]) end
end

--- Prints an error.
-- @tparam table failure `message`; optional: `kind`, `err_code`, `traceback`, `hint`
function Session:complain(failure)
  failure.message = statement.with_line_numbers(failure.message)
  failure.traceback = failure.traceback and statement.with_line_numbers(failure.traceback)
  local text
  if self.style.format == "json" and failure.kind then
    local object <const> = { ok = false }
    for _, name in ipairs { "kind", "err_code", "message", "traceback", "hint" } do
      local value <const> = failure[name]
      object[name] = value and (types.utf8_valid(value) and value or texts.terminal(value, true))
    end
    text = json.encode(object)
  else
    text = (self.prompting and "" or "kvserver: ") .. failure.message
      .. (failure.hint and "\n" .. failure.hint or "") .. (failure.traceback and "\n" .. failure.traceback or "")
  end
  if self.stderr_terminal then text = texts.terminal(text, true) end
  if self.stderr_terminal and self.style.colour then text = RED .. text .. NORMAL end
  M.write(io.stderr, diagnostics.format("error", text))
end

-- ---- running ----

--- A task that handles SIGINT. The first SIGINT cancels the running statement. If the statement does not stop, a
-- second SIGINT ends the program.
-- @tparam function on_idle called if SIGINT arrives while no statement is running, or while a pager shows a result
function Session:watch_interrupts(on_idle)
  while true do
    loop.wait_interrupt()
    if not self.running or self.paging then
      on_idle()
    elseif self.cancelled then
      os.exit(EXIT.INTERRUPTED, true)
    else
      self.cancelled = true
      self.running:cancel()
    end
  end
end

-- Explains a nil that the user could take for the answer of the node.
local function explain_nil(self, code, values)
  local is_nil <const> = values.n == 1 and values[1] == nil
  local hint <const> = is_nil and hints.for_nil(self, code)
  if self.missed then self:complain { message = self.missed, hint = hint or nil } end
  if hint and not self.missed then
    self:complain { message = statement.bare_name(code) .. " does not exist", hint = hint }
  end
end

-- Shows the results of a statement. At the prompt, a listing that was asked for without a size shows its first rows.
local function show_results(self, values)
  drop_noted_result(self, values)
  local list <const> = values.n == 1 and self.style.terminal and self.brief_results[values[1]] and values[1]
  if type(list) ~= "table" or #list <= BRIEF_ROWS then return show_all(self, values) end
  self:show(setmetatable(table.move(list, 1, BRIEF_ROWS, 1, {}), getmetatable(list)))
  self:complain { message = ("(the first %d of %d %s)"):format(BRIEF_ROWS, #list, self.brief_results[list]) }
end

local function perform(self, code, chunk, ...)
  local start_ns <const> = uv.hrtime()
  local values <const>, failure = statement.run(chunk, ...)
  if failure and program.is_interrupted() then self.cancelled = true end -- code that cannot yield gets an error
  local took_ms <const> = (uv.hrtime() - start_ns) / 1e6
  if values then
    if values.n > 0 and values[1] ~= nil then self.environment._ = values[1] end
    show_results(self, values)
    if code ~= "" then explain_nil(self, code, values) end
  end
  for _, name in ipairs(sorted_keys(self.cuts)) do self:complain { message = self.cuts[name].note } end
  if self.timing then
    M.write(io.stderr, ("(%.1f ms, %.1f ms of it waiting for nodes)\n"):format(took_ms, self.waited_ms))
  end
  return failure
end

-- Runs a chunk until it ends, is cancelled or reaches the timeout. If the chunk fails, prints the error and a hint.
-- `code` is the statement, from which the hint is derived; "" for a script. Returns the outcome (see `evaluate`).
local function run(self, code, chunk, ...)
  self.cancelled, self.waited_ms, self.cuts, self.missed = false, 0, {}, nil
  local running <const>, timed_out = task.spawn(perform, self, code, chunk, ...), false
  self.running = running
  local timer <const> = self.timeout_s and task.spawn(function()
    task.sleep(self.timeout_s * 1000)
    timed_out = true
    running:cancel()
  end)
  local ok <const>, result = pcall(running.join, running)
  self.running = nil
  if timer then timer:cancel() end
  local failure = ok and result or not ok and { message = tostring(result):match "^[^\n]*" }
  local replaced <const> = self.check_groups()
  if replaced then failure = failure or { kind = "runtime", message = replaced } end
  if timed_out then
    failure = { kind = "timeout", message = ("timeout: the statement took more than %g s"):format(self.timeout_s) }
  elseif self.cancelled then
    -- At the prompt, the terminal has just shown ^C, so the message begins on a new line.
    self:complain { kind = "cancelled", message = (self.prompting and "\n" or "") .. "cancelled" }
    return "cancelled"
  end
  if not failure then return "done" end
  failure.hint = hints.for_error(self, failure.message, code)
  failure.err_code = errors.kind_of(commands.failure_of(failure.message))
  if failure.err_code == "read_only" then failure.kind, failure.err_code = "refused", nil end
  self:complain(failure)
  return self.node:why_closed() and "disconnected" or "failed"
end

-- Returns the statement that a bare name stands for: a command runs, and a group of commands shows its help.
local function completed(self, code)
  local name <const> = statement.bare_name(code)
  local value = name and not self.locals.cells[name:match "^[^.]+"] and self.environment
  for part in (name or ""):gmatch "[^.]+" do value = type(value) == "table" and rawget(value, part) or nil end
  if not value then return code end
  if commands.is_command(value) or value == self.nodes then return name .. "()" end
  return value == self.groups[name] and commands.is_command(self.environment.help) and ("help(%q)"):format(name) or code
end

--- Returns the state of a typed text, as `state` in kvserver.base.statement does. A command of another program, such
-- as `keys *`, is complete.
-- @tparam string text
-- @treturn string
function Session:state(text)
  return hints.is_foreign(self, text) and "complete" or statement.state(text)
end

local function warn_of_lost_locals(self)
  local message <const> = self.locals:take_warning()
  if message then self:complain { message = message } end
end

--- Runs a statement and prints its results.
-- @tparam string code
-- @tparam string name the chunk name for error messages, as in load
-- @tparam integer line the number of the first line of the code
-- @treturn string "done", "failed", "cancelled", or "disconnected" (the statement failed, and the connection to the
-- node is lost)
function Session:evaluate(code, name, line)
  warn_of_lost_locals(self) -- without a prompt, the warning matters only if a statement follows
  code = completed(self, code)
  local chunk, why = statement.compile(code, name, line, self.environment, self.locals)
  if hints.is_foreign(self, code) then
    chunk, why = nil, ("%s:%d: %s: unknown name; the console runs Lua"):format(name:sub(2), line, code:match "[%w_]+")
  end
  if not chunk then
    self:complain { kind = "syntax", message = why, hint = hints.for_syntax(self, code) }
    return "failed"
  end
  local outcome <const> = run(self, code, chunk)
  for word in code:gmatch "[%w_]+" do self.assigned[word] = self.assigned[word] or self.locals.cells[word] and true end
  if self.prompting then warn_of_lost_locals(self) end
  return outcome
end

--- Runs the start-up file, which counts as a script.
-- @tparam string code
-- @tparam string name the chunk name for error messages, as in load
function Session:run_startup(code, name)
  local chunk <const>, why = statement.compile(code, name, 1, self.environment)
  if chunk then return run(self, "", chunk) end
  self:complain { kind = "syntax", message = why }
end

--- Runs an admin script.
-- @tparam string name a file, "-" for standard input, or the name of a built-in script. A built-in script can write
-- even without --rw
-- @tparam {string,...} words the arguments of the script
-- @treturn string the outcome (see `evaluate`)
function Session:run_script(name, words)
  local chunk <const>, why, is_own = script_file.load(name, self.environment)
  if not chunk then
    self:complain { kind = "syntax", message = why }
    return "failed"
  end
  local rw <const> = self.rw
  self.rw = rw or is_own
  local outcome <const> = run(self, "", chunk, table.unpack(words))
  self.rw = rw
  return outcome
end

-- ---- functions for statements ----

--- Asks the user a question. With --yes, returns true without asking.
-- @tparam string question
-- @treturn boolean whether the answer is yes
function Session:confirm(question)
  if self.yes then return true end
  local file <close> = io.open("/dev/tty", "r+")
  if not file then error(question .. " This question needs a terminal; use --yes to answer yes", 3) end
  file:write(question, " [y/N] ")
  file:flush()
  return (file:read "l" or ""):lower():find "^%s*y" ~= nil
end

local function connect(self, name)
  local ca <const> = self.ca or self.node.access.ca
  local path, why = console_node.resolve(name)
  local node
  if path then node, why = console_node.attach(path, nil, ca, self.node) end
  if not node then mistake.raise("connect: " .. why) end
  local functions <const> = commands.of(node, self)
  groups.guard(self, functions)
  functions.about, functions.close = node.about, function() node:close() end
  return setmetatable(functions, { __close = functions.close })
end

local function make_environment(self, words)
  local environment <const> = commands.of(self.node, self)
  self.check_groups = groups.guard(self, environment)
  for name, value in pairs(environment) do self.groups[name] = type(value) == "table" and value or nil end
  environment.about, environment.arg, environment.access = self.node.about, words, self.node.access
  function environment.print(...)
    local parts <const> = table.pack(...)
    for i = 1, parts.n do parts[i] = tostring(parts[i]) end
    self:print(table.concat(parts, "\t"))
  end
  function environment.show(...) show_all(self, table.pack(...)) end
  function environment.confirm(question) return (self:confirm(question)) end
  function environment.connect(name) return (connect(self, name)) end
  environment.nodes = console_node.nodes
  signature.functions(environment, "", {
    confirm = { signature.required("question", "string") }, connect = { signature.optional("target", "string") },
    nodes = {},
  })
  self.nodes = environment.nodes
  return setmetatable(environment, { __index = _G, __newindex = function(_, name, value)
    self.assigned[name] = true
    rawset(environment, name, value)
  end })
end

--- Creates a session.
-- @param node the node that the console is attached to (see kvserver.tools.session.node)
-- @tparam table settings
-- @tparam string settings.format the format of results (see kvserver.tools.console.options)
-- @tparam boolean settings.terminal true: results go to a terminal
-- @tparam boolean settings.colour true: the terminal shows colours
-- @tparam integer settings.columns the width of the terminal
-- @tparam boolean settings.stderr_terminal true: standard error is a terminal
-- @tparam number settings.timeout_s the timeout of each statement
-- @tparam boolean settings.rw true: commands that write are allowed
-- @tparam boolean settings.yes true: `confirm` asks no questions
-- @tparam string settings.ca the file with the certificate authorities, for `connect`
-- @tparam table settings.words the global `arg`
-- @return the session. The caller can change these fields:
--   - `style` (see kvserver.tools.session.render), `timing` and `rw`
--   - `prompting`: if true, messages do not begin with the name of the program
--   - `page`: a function that shows a text in a pager. It returns false if it did not show the text
function M.new(node, settings)
  local self <const> = setmetatable({
    node = node, timeout_s = settings.timeout_s, rw = settings.rw or false, yes = settings.yes or false,
    stderr_terminal = settings.stderr_terminal or false, timing = false, prompting = false, waited_ms = 0,
    cuts = {}, brief_results = setmetatable({}, { __mode = "k" }), ca = settings.ca,
    groups = {}, -- name -> table, such as `kv`
    assigned = {}, -- the names of the user's variables -> true
    style = {
      format = settings.format or "auto", terminal = settings.terminal or false, colour = settings.colour or false,
      columns = settings.columns, thousands = settings.terminal or false,
    },
  }, Session)
  self.environment = make_environment(self, settings.words or {})
  -- A script on standard input can have `local status = status()` in one line, and call the command in the next.
  self.locals = locals.new(function(name) return self.prompting or self.environment[name] == nil end)
  return self
end

return M
