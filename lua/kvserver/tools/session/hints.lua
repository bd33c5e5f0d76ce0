--- Leads a user from a statement that has failed, or has found nothing, to the right command.
--
--     hints.for_error(session, "console:1: syntax error near 'a'", "get a")   --> 'did you mean kv.get("a")?'
local admin_commands = require "kvserver.admin.commands"
local phrases = require "kvserver.tools.session.phrases"
local statement = require "kvserver.base.statement"

local M = {}

local NAME <const> = "[%a_][%w_]*"
local NO_USER_COMMANDS <const> = "your own commands need a valid file in KVSERVER_COMMANDS"
local AT_PROMPT <const> = { clear = "Ctrl-L clears the screen", q = "exit or Ctrl-D leaves the console" }

-- Returns why the node does not offer a command; nil if it does.
local function why_missing(node, row)
  for _, offered in ipairs(node.commands) do
    if offered.name == row.name then return nil end
  end
  if not node.admin then
    return row.name .. " needs the admin socket: on the machine of the node, run kvserver --console DATA_DIRECTORY"
  end
  return ("%s needs a newer node; this one has version %s"):format(row.name, node.about.version)
end

local function lead_to(session, row, code)
  if not row then return nil end
  return why_missing(session.node, row) or code and ("did you mean %s?"):format(code)
    or ("did you mean %s? Example: %s"):format(row.name, row.example)
end

--- Returns whether a line is a command of another program although Lua would take it, or would wait for its rest: `ls`,
-- `keys *` or `get --prefix a`. A variable of the user keeps its meaning, even if it is nil.
-- @param session the session of the console
-- @tparam string text
-- @treturn boolean
function M.is_foreign(session, text)
  local name <const>, rest = text:match("^%s*(" .. NAME .. ")([^\n]*)$")
  if not name or session.assigned[name] or session.environment[name] ~= nil then return false end
  return (rest:find "^[%s;]*$" or rest:find "^%s+[*/-]") ~= nil and phrases.translate(text) ~= nil
end

--- Returns the hint for a line that is not Lua.
-- @param session the session of the console
-- @tparam string code
-- @treturn ?string
function M.for_syntax(session, code)
  if code:find "\n" or code:find "^%s*[%w_.:]+%s*[({=,]" then return nil end
  local is_words <const> = session.prompting and statement.bare_name(code:match "^%s*(%a+)%s+[%w*/]" or "")
  return lead_to(session, phrases.translate(code:match "^.*[^%s;]" or ""))
    or is_words and "the console runs Lua, such as kv.get('greeting'); help lists the commands" or nil
end

--- Returns the hint for an error of a running statement or script.
-- @param session the session of the console
-- @tparam string message the error message
-- @tparam string code the statement; "" for a script
-- @treturn ?string
function M.for_error(session, message, code)
  local called <const> = admin_commands.by_name[message:match "^[^\n]-:%d+: ([%w_.]+): [%w_ ]+: expected [^\n]*, got "]
  if called and session.prompting then return "example: " .. called.example end
  local misuse <const> = statement.read_error(message)
  if not misuse or not misuse.name:find("^" .. NAME .. "$") then return nil end
  local kind <const>, name <const> = misuse.type, misuse.name
  local path = code == "" and misuse.scope == "global" and name
  for found in code:gmatch "[%a_][%w_.:]*" do
    path = path or found:find("%f[%w_]" .. name .. "%f[^%w_]") and found
  end
  if path and kind == "function" then -- such as status.role
    local command <const>, field = path:match("^(.-%f[%w_]" .. name .. ")(%..+)$")
    return admin_commands.by_name[command] and ("did you mean %s()%s?"):format(command, field)
  end
  if kind == "table" and session.groups[name] then return ("help(%q) lists the commands of this group"):format(name) end
  if kind ~= "nil" then return nil end
  if name == "my" and misuse.scope == "global" then return NO_USER_COMMANDS end
  local is_words <const> = path and code:match "^%s*([%w_.:]+)%s+[^%s({=]" == path
  return is_words and lead_to(session, phrases.translate(code)) or path and lead_to(session, phrases.command(path))
    or statement.hint(message, code, session.environment)
end

--- Returns the hint for a statement whose only result is nil, if the statement is a name that does not exist.
-- @param session the session of the console
-- @tparam string code
-- @treturn ?string
function M.for_nil(session, code)
  local path <const> = statement.bare_name(code)
  if not path or session.assigned[path:match(NAME)] then return nil end
  if session.prompting and AT_PROMPT[path] then return AT_PROMPT[path] end
  local kind <const> = path:find(".", 1, true) and "field" or "global"
  return M.for_error(session, ("attempt to call a nil value (%s '%s')"):format(kind, path:match "[%w_]+$"), path)
end

return M
