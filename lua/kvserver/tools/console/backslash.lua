--- The commands of the console itself, such as \o and \watch: lines that begin with a backslash or a question mark.
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.tools.console.options"
local parse_seconds = require("kvserver.base.values").seconds
local sessions = require "kvserver.tools.session"
local statement = require "kvserver.base.statement"
local task = require "kvserver.task"

local M = {}

local CELL_MIN <const> = 4

local function note(text)
  sessions.write(io.stderr, text .. "\n")
end

-- Each `run` function in M.rows receives the session and the text after the command name. It raises errors as strings.

local function set_format(session, text)
  for _, name in ipairs(options.formats) do
    if text == name then
      session.style.format = name
      return
    end
  end
  error(("\\o: expected one of %s%s"):format(table.concat(options.formats, ", "),
    mistake.suggestion(text, options.formats)), 0)
end

local function set_expanded(session)
  session.style.expanded = not session.style.expanded
  note(session.style.expanded and "records are shown field by field" or "records are shown as tables")
end

local function set_width(session, text)
  local number <const> = math.tointeger(tonumber(text))
  if not number or number ~= 0 and number < CELL_MIN then
    error(("\\w: expected a width of at least %d columns, or 0 for no limit"):format(CELL_MIN), 0)
  end
  session.style.cell_max = number ~= 0 and number or nil
end

local function set_timing(session)
  session.timing = not session.timing
  note(session.timing and "timing is on" or "timing is off")
end

local function set_rw(session)
  local question <const> = "Allow commands that write data or change the node's behaviour?"
  session.rw = not session.rw and (not session.prompting or session:confirm(question))
  note(session.rw and "commands that write are allowed" or "commands that write are refused")
end

local function help(session, text)
  if text == "" then
    for _, row in ipairs(M.rows) do
      session:print(("%-30s %s"):format(row.name .. (row.argument and " " .. row.argument or ""), row.summary))
    end
    session:print ""
  end
  return session:evaluate(text == "" and "help()" or ("help(%q)"):format(text), "=console", 1)
end

-- Repeats a statement until it fails or the user presses Ctrl-C.
local function watch(session, text)
  local number <const>, code = text:match "^(%S*)%s*(.*)$"
  local seconds <const> = number == "" and 2 or parse_seconds(number)
  if not seconds then
    error("\\watch: expected a number of seconds, optionally followed by a statement", 0)
  end
  code = code ~= "" and code or session.latest or error("\\watch: there is no earlier statement to repeat", 0)
  session.watching = task.event()
  local outcome
  repeat
    session:print(("-- %s, every %g s: %s"):format(os.date "%H:%M:%S", seconds, code:gsub("\n", " ")))
    outcome = session:evaluate(code, "=console", 1)
    local interrupted <const> = outcome == "done" and session.watching:wait(math.ceil(seconds * 1000))
    if interrupted then note "" end -- starts a new line after the ^C that the terminal has echoed
  until outcome ~= "done" or interrupted
  session.watching = nil
  return outcome == "cancelled" and "done" or outcome
end

local function shortcuts(session)
  session:print [[
Tab              complete names, commands and files
Up, Down         earlier statements, also of other sessions
Ctrl-R           search earlier statements
Ctrl-A, Ctrl-E   go to the beginning, or to the end, of the line
Ctrl-W, Ctrl-U   cut a word, or the line; Ctrl-Y inserts the cut text
Ctrl-L           clear the screen
Ctrl-C           clear the line, or cancel a running statement
Ctrl-C, Ctrl-C   leave the console if a statement cannot be cancelled
Ctrl-D           leave the console; the node continues to run
Ctrl-Z           suspend the console
;;  blank line   end an incomplete statement]]
end

--- The commands: `name`, `argument`, `summary`, `run(session, text)`.
M.rows = {
  { name = "\\o", argument = "FORMAT", summary = "show results as json, table, csv, ...; Tab lists all formats",
    run = set_format },
  { name = "\\x", summary = "switch between showing records field by field and as tables", run = set_expanded },
  { name = "\\w", argument = "COLUMNS", summary = "wrap table cells that are wider than COLUMNS (0: no limit)",
    run = set_width },
  { name = "\\timing", summary = "turn the timing of statements on or off", run = set_timing },
  { name = "\\watch", argument = "SECONDS [STATEMENT]",
    summary = "repeat STATEMENT (default: the last one) until Ctrl-C", run = watch },
  { name = "\\rw", summary = "switch between read-only and read-write mode", run = set_rw },
  { name = "\\help", argument = "[NAME]", summary = "list all commands, or explain one", run = help },
  { name = "?", argument = "[NAME]", summary = "the same as \\help", run = help },
  { name = "\\shortcuts", summary = "list the keyboard shortcuts", run = shortcuts },
  { name = "\\q", summary = "leave the console, as exit and quit do", run = function(session) session.over = true end },
}

local function find(line)
  if line:find "^%?" then line = "? " .. line:sub(2) end
  local name <const>, rest = line:match "^(%S+)%s*(.*)$"
  local names <const> = {}
  for i, row in ipairs(M.rows) do
    if row.name == name then return row, rest end
    names[i] = row.name
  end
  error(mistake.unknown("command", name, names), 0)
end

-- The commands of psql, sqlite3, node and vi. None of them is valid Lua.
local FOREIGN <const> = {
  [".help"] = "\\help", [":help"] = "\\help", ["\\?"] = "\\help", ["\\h"] = "\\help",
  [".exit"] = "\\q", [".quit"] = "\\q", [":q"] = "\\q", [":quit"] = "\\q", ["\\quit"] = "\\q",
}

--- Translates the words that people type in other consoles, such as `help`, `help NAME`, `exit` and `quit`. A variable
-- of the user keeps its meaning.
-- @param session the session of the console
-- @tparam string text
-- @treturn ?string the command of M.rows that the text means
function M.synonym(session, text)
  local foreign <const> = FOREIGN[text:match "^%s*(%S+)%s*$"]
  if foreign then return foreign end
  local word <const>, rest = (text:match "^.*[^%s;]" or ""):match "^%s*(%a+)%s*(.*)$"
  if word == "help" and rest:find "^[%w_.]*$" and type(session.environment.help) == "function" then
    return "\\help " .. rest
  end
  local is_end <const> = (word == "exit" or word == "quit") and (rest == "" or rest == "()")
  return is_end and session.environment[word] == nil and "\\q" or nil
end

--- Runs a line that the user has typed: a command of M.rows, or a Lua statement.
-- @param session the session of the console (see kvserver.tools.session)
-- @tparam string text
-- @tparam string name the chunk name for error messages
-- @tparam integer line the number of the first line of the text
-- @treturn string the outcome (see Session:evaluate)
function M.run(session, text, name, line)
  text = M.synonym(session, text) or text
  if not statement.is_backslash(text) then
    session.latest = text
    return session:evaluate(text, name, line)
  end
  local ok <const>, outcome = pcall(function()
    local row <const>, rest = find(text:match "^%s*(.*%S)")
    if rest ~= "" and not row.argument then error(("%s: expected no argument, got %s"):format(row.name, rest), 0) end
    return row.run(session, rest)
  end)
  if ok then return outcome or "done" end
  session:complain { message = tostring(outcome) }
  return "failed"
end

return M
