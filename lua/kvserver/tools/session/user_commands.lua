--- The user's own admin commands, from the file in KVSERVER_COMMANDS (src/manual/console.md). They become rows like
-- those of kvserver.admin.commands, so the console and kvctl treat them as built-in ones. Nodes and hooks never load
-- the file.
--
--     local session <const> = user_commands.open_session(node, { rw = true })
--     session:evaluate('my.copy("a", "b")', "=stdin", 1)
local arguments = require "kvserver.base.arguments"
local commands = require "kvserver.tools.session.commands"
local environment = require "kvserver.environment"
local errors = require "kvserver.errors"
local EXIT = require "kvserver.base.exit_codes"
local mistake = require "kvserver.base.mistake"
local sessions = require "kvserver.tools.session"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

--- The group of the commands, as in my.copy and `kvctl my copy`.
M.GROUP = "my"

local VARIABLE <const> = "KVSERVER_COMMANDS"
local COMMAND <const> = { signature.required("command", { needs = { "name", "summary", "run" }, fields = {
  name = "string", summary = "string", arguments = { items = "string" }, writes = "boolean", run = "function",
  columns = { items = "string" },
} }) }
local YES <const> = { flag = "--yes", help = "Answer yes to the questions of the command" }

local scope <const> = { __index = _G } -- the metatable of the file's global variables
local rows -- nil until the file is loaded

-- ---- running a command ----

-- An error of a built-in command keeps its kind, such as no_leader, for `err_code` and the exit code of kvctl.
local function results_of(ok, ...)
  local result <const>, why <const> = ...
  if not ok then
    local kind <const> = errors.kind_of(commands.failure_of(result) or result)
    error(errors.failure(kind, type(result) == "table" and result.message or tostring(result)), 0)
  end
  if result == nil and why ~= nil or result == false and type(why) == "string" then error(tostring(why), 0) end
  return ...
end

local function run(given, count, ...)
  local words <const> = { ... }
  for i = 1, count do words[i] = words[i] and tostring(words[i]) or nil end
  return results_of(pcall(given.run, table.unpack(words, 1, count)))
end

local function run_verb(shell, call)
  shell.node:refresh() -- fills the global table `about`
  local session <const> = M.open_session(shell.node, {
    rw = true, yes = call.given.yes, format = shell.format, terminal = shell.style.terminal, ca = call.given.ca,
    columns = shell.style.columns,
  })
  local row <const> = call.verb.row
  shell.cuts = session.cuts
  local result <const> = commands.in_order(row.in_console(shell.node, table.unpack(call.values)), row.columns)
  if result ~= nil then shell:show(result) end
  return result == false and EXIT.FAILED or nil
end

-- ---- reading the file ----

-- Returns the signature for a list such as { "from", "[to]" }; or nil and what is wrong.
local function signature_of(words)
  local takes <const> = {}
  for i, word in ipairs(words) do
    local optional <const> = word:match "^%[(.*)%]$"
    if not (optional or word):find "^[%a_][%w_-]*$" then
      return nil, 'arguments: expected a name such as "from" or "[to]", got ' .. values.quote(word)
    end
    if not optional and i > 1 and takes[i - 1].is_optional then
      return nil, ("arguments: %s: expected the optional arguments last"):format(word)
    end
    takes[i] = (optional and signature.optional or signature.required)(optional or word, "word")
  end
  return takes
end

-- Returns the row for an item of the file; or nil and what is wrong. `names` is the set of the earlier names.
local function row_of(given, names)
  local problem <const> = signature.problem(COMMAND, given)
  if problem then return nil, (problem:gsub("^command[:.] ?", "")) end
  if not given.name:find "^[%a_][%w_]*$" or given.name == "help" then
    return nil, 'name: expected letters, digits and "_", and not "help", got ' .. values.quote(given.name)
  end
  if names[given.name] then return nil, ("name: another command is called %s"):format(given.name) end
  local takes <const>, why = signature_of(given.arguments or {})
  if not takes then return nil, why end
  return {
    name = M.GROUP .. "." .. given.name, is_of_user = true, writes = given.writes or nil, takes = takes,
    summary = texts.terminal((given.summary:gsub("%.$", ""))), columns = given.columns or nil,
    arguments = signature.text(takes), help = ("The command comes from the file in %s."):format(VARIABLE),
    kvctl = { run = run_verb, more_flags = { YES }, reads_stdin = true },
    in_console = function(_, ...) return run(given, #takes, ...) end,
  }
end

-- A table has no line number, but its functions have one.
local function place_of(path, given)
  for _, field in pairs(type(given) == "table" and given or {}) do
    local info <const> = type(field) == "function" and debug.getinfo(field, "S")
    if info and info.source == "@" .. path then return ("%s:%d"):format(path, info.linedefined) end
  end
  return path
end

local function load_rows(path)
  if not path:find "^/" then error("expected an absolute path, got " .. values.quote(path), 0) end
  local chunk <const>, why = loadfile(path, "t", setmetatable({}, scope))
  if not chunk then error(why, 0) end
  local list <const> = chunk()
  if signature.problem({ signature.required("", { items = "any" }) }, list) then
    error(path .. ": expected the file to return a list of commands, as in return { { name = ... } }", 0)
  end
  local loaded <const>, names <const> = {}, {}
  for i, given in ipairs(list) do
    local row <const>, problem = row_of(given, names)
    if not row then error(("%s: command %d: %s"):format(place_of(path, given), i, problem), 0) end
    loaded[i], names[given.name] = row, true
  end
  return loaded
end

--- Returns the rows of the commands. The first call loads the file. A wrong file causes only a warning, and gives no
-- rows, because the built-in commands must keep working.
-- @treturn {table,...}
function M.rows()
  if rows then return rows end
  rows = {}
  local path <const> = environment.get(VARIABLE)
  if not path or path == "" then return rows end
  local ok <const>, result = pcall(load_rows, path)
  if ok then
    rows = result
  else
    arguments.warn(texts.terminal(("%s: %s"):format(VARIABLE, mistake.text_of(result) or tostring(result)), true))
  end
  return rows
end

--- Adds the commands to a connection, and creates the session in which they run.
-- @param node the connection to a node (see kvserver.tools.session.node)
-- @tparam table settings those of `new` in kvserver.tools.session
-- @return the session
function M.open_session(node, settings)
  node.user_rows = M.rows()
  node.commands = table.move(node.user_rows, 1, #node.user_rows, #node.commands + 1, { table.unpack(node.commands) })
  local session <const> = sessions.new(node, settings)
  -- The commands get a copy, so that a variable of the prompt, such as `status`, cannot hide a function from them.
  local globals <const> = setmetatable({}, { __index = _G })
  for name, value in pairs(session.environment) do globals[name] = value end
  scope.__index = globals
  return session
end

return M
