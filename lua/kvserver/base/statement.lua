--- Splits the input of the console into Lua statements, runs the statements, and explains their errors.
--
--     statement.state "for i = 1, 3 do"                                 --> "incomplete"
--     statement.run(statement.compile("1 + 1", "=console", 1, _G))      --> { n = 1, 2 }
local mistake = require "kvserver.base.mistake"
local tokens = require "kvserver.base.inspect_code.tokens"
local types = require "kvserver.types"

local M = {}

local SHORT_BYTES <const> = 2048 -- a statement up to this length is compiled after each of its lines
local OFFSET_LINES <const> = 1000 -- see M.compile

local CONTINUES <const> = {} -- the operators after which a statement needs more
for word in ("and or .. + - * / % ^ & | ~ = , == ~= < <= >="):gmatch "%S+" do CONTINUES[word] = true end

local function is_empty(code)
  for word in tokens.each(code) do
    if word ~= ";" then return false end
  end
  return true
end

-- Returns whether a syntax error means that the statement continues on the next line. A string without a closing quote
-- cannot continue on the next line.
local function is_incomplete(why)
  return why ~= nil and why:find "near <eof>$" ~= nil and not why:find("unfinished string near", 1, true)
end

--- Returns the state of a text:
--   - "empty": the text contains only white space and comments
--   - "incomplete": the statement continues on the next line
--   - "complete": the statement is ready to run, although it may have errors
-- @tparam string text
-- @treturn string
function M.state(text)
  if M.is_backslash(text) then return "complete" end
  local code <const> = text:gsub("^%s*=", "return ", 1)
  local expression <const>, why_expression = load("return " .. code, "=", "t")
  local chunk <const>, why = load(code, "=", "t")
  if chunk and is_empty(code) then return "empty" end
  if expression or chunk then return "complete" end
  return (is_incomplete(why) or is_incomplete(why_expression)) and "incomplete" or "complete"
end

--- Returns whether a line begins with a backslash or a question mark. kvserver.tools.console.backslash runs such lines.
-- @tparam string line
-- @treturn boolean
function M.is_backslash(line)
  return line:find "^%s*[\\?]" ~= nil
end

--- Returns the name if a statement consists of nothing but a name, such as `status` or `raft.peers`.
-- @tparam string text
-- @treturn ?string
function M.bare_name(text)
  local name <const>, rest = text:gsub("^%s*=", "", 1):match "^%s*([%a_][%w_.]*)[%s;]*(.*)$"
  local is_bare <const> = name and (rest == "" or rest:find "^%-%-%s[^\n]*$") and not name:find("..", 1, true)
  return is_bare and load(name .. "()") and name or nil
end

-- Returns whether the newest line can be the last one of a statement. `lines` also is the state of tokens.each.
local function can_end(lines)
  for i = lines.scanned + 1, #lines do
    for word in tokens.each(lines[i], lines) do lines.last = word end
  end
  lines.scanned = #lines
  return lines.depth == 0 and not lines.unfinished and not CONTINUES[lines.last]
end

--- Creates a function that joins lines into statements.
--
-- To compile a long statement after each line would take quadratic time. So this happens only if the line can be its
-- last one, or if its length has doubled, which finds a syntax error.
-- @tparam[opt] function state_of replaces M.state
-- @treturn function takes a line, and returns the state of the statement and, unless it is incomplete, its text.
-- Without a line, it ends an incomplete statement, and returns nil and its text
function M.joiner(state_of)
  local open
  return function(line)
    if not line and not open then return nil end
    local self <const> = open or { bytes = 0, checked_bytes = 0, scanned = 0 }
    self[#self + 1], self.bytes, open = line, self.bytes + #(line or "") + 1, self
    local is_due <const> = not line or self.bytes <= SHORT_BYTES or self.bytes >= 2 * self.checked_bytes
    if not is_due and not can_end(self) then return "incomplete" end
    local text <const> = table.concat(self, "\n")
    local state <const> = line and (state_of or M.state)(text)
    self.checked_bytes = self.bytes
    if state == "incomplete" then return state end
    open = nil
    return state, text
  end
end

--- Splits a pasted text into statements. If the whole text is valid Lua, it is a single statement.
-- @tparam string text
-- @treturn {string,...}
function M.split(text)
  local code <const> = text:gsub("^%s*=", "return ", 1)
  if not M.is_backslash(text) and (load(code, "=", "t") or load("return " .. code, "=", "t")) then return { text } end
  local statements <const>, join <const> = {}, M.joiner()
  for line in (text .. "\n"):gmatch "([^\n]*)\n" do
    local state <const>, joined <const> = join(line)
    if state == "complete" then statements[#statements + 1] = joined end
  end
  statements[#statements + 1] = select(2, join())
  return statements
end

local function pass(...)
  return ...
end

--- Compiles a statement or an expression. An expression can begin with `=`.
--
-- Empty lines before the code give it its line numbers. So that a long input needs only few of them, the chunk name
-- takes the thousands, as in "stdin+3000:14:". `with_line_numbers` adds the two numbers.
-- @tparam string code
-- @tparam string name the chunk name for error messages, as in load
-- @tparam integer line the number of the first line of the code
-- @tparam table environment
-- @param[opt] kept the local variables that statements share (kvserver.base.inspect_code.locals)
-- @treturn ?function a function that runs the code and returns the results; or nil and an error message
function M.compile(code, name, line, environment, kept)
  local function load_chunk(text)
    local chunk <const>, why = load(text, name, "t", environment)
    if chunk and kept then return kept:load(text, name, environment) end
    return chunk, why
  end
  local offset <const> = (line - 1) // OFFSET_LINES * OFFSET_LINES
  if offset > 0 then name = ("%s+%d"):format(name, offset) end
  code = ("\n"):rep((line - 1) % OFFSET_LINES) .. code:gsub("^%s*=", "", 1)
  if load("return " .. code, name, "t", environment) then
    -- Compiles the expression as the argument of a call. A plain `return f()` would be a tail call, so errors in f
    -- would not report the position of the statement.
    -- A newline before the closing bracket can make errors report the wrong line. So the newline is added only if the
    -- expression ends in a comment.
    local chunk <const> = load_chunk("return (...)(" .. code .. ")") or load_chunk("return (...)(" .. code .. "\n)")
    if chunk then return function() return chunk(pass) end end
    return load_chunk("return " .. code)
  end
  local chunk <const>, why = load_chunk(code)
  if chunk then return chunk end
  local head <const>, rest <const> = why:match "^(.-)( near .*)$" -- the rest quotes the code
  return nil, (head or why):gsub("%f[%w]line (%d+)", function(number) return ("line %d"):format(offset + number) end)
    .. (rest or "")
end

--- Returns a message about a statement of `compile` with the true line numbers.
-- @tparam string message
-- @treturn string
function M.with_line_numbers(message)
  return (message:gsub("stdin%+(%d+000):(%d+)", function(base, line) return ("stdin:%d"):format(base + line) end))
end

-- Returns the stack trace of the user's code, without the frames of kvserver. Returns nil if only one frame remains,
-- because the error message already contains the position of this frame.
local function traceback()
  local text = debug.traceback("", 3):gsub("\n\t%[C%]: in function 'xpcall'.*$", "")
  for _, frame in ipairs { "%[C%]: in [^\n]*", "[^\n]*lua/kvserver/[^\n]*", "%(%.%.%.tail calls%.%.%.%)" } do
    text = text:gsub("\n\t" .. frame, "")
  end
  text = text:gsub("in function <[^\n]*:1>$", "in main chunk") -- inspect_code/locals.lua wraps each statement
  local _, lines <const> = text:gsub("\n", "")
  return lines > 2 and text:sub(2) or nil
end

local function describe(problem)
  local ok <const>, text = pcall(tostring, problem)
  return {
    kind = "runtime", message = ok and text or ("(error object is a %s value)"):format(type(problem)),
    traceback = not mistake.text_of(problem) and traceback() or nil,
  }
end

local function results_of(ok, ...)
  if not ok then return nil, (...) end
  return table.pack(...)
end

--- Runs a compiled statement.
-- @tparam function chunk
-- @param ... the arguments of the chunk
-- @treturn ?table the values that the chunk returns, packed by table.pack; nil after an error
-- @treturn ?table after an error: `kind` ("runtime"), `message`, and `traceback` if the error was in a called function
function M.run(chunk, ...)
  return results_of(xpcall(chunk, describe, ...))
end

local function names_of(subject)
  local names <const> = {}
  while type(subject) == "table" do
    for name in next, subject do names[#names + 1] = type(name) == "string" and name or nil end
    local metatable <const> = getmetatable(subject)
    subject = type(metatable) == "table" and metatable.__index
  end
  table.sort(names)
  return names
end

--- Reads an error of the Lua runtime about a variable or a field that has the wrong type.
-- @tparam string message such as "attempt to call a nil value (field 'list')"
-- @treturn ?table action ("call"), type ("nil"), scope ("field") and name ("list"); nil for other errors
function M.read_error(message)
  local action, kind, scope, name = message:sub(1, SHORT_BYTES)
    :match "attempt to ([%a ]-) an? (%a+) value %((%a+) '([^']+)'%)"
  return action and { action = action, type = kind, scope = scope, name = name }
end

--- Suggests a similar name after a statement has used a function or table that does not exist.
-- @tparam string message the error message
-- @tparam string code the text of the statement
-- @tparam table environment the global variables of the statement
-- @treturn ?string such as "did you mean raft.peers?"; nil if no name is similar, or for other errors
function M.hint(message, code, environment)
  local misuse <const> = M.read_error(message)
  if not misuse or misuse.type ~= "nil" or misuse.action ~= "call" and misuse.action ~= "index" then return nil end
  local name <const>, near = misuse.name, nil
  if misuse.scope == "global" then
    near = types.nearest(name, names_of(environment))
  else -- the message names only the field, so the name of its table must be found in the code
    for owner in code:gmatch("%f[%w_]([%a_][%w_]*)%s*[.:]%s*" .. name:gsub("%W", "%%%0") .. "%f[^%w_]") do
      local field <const> = types.nearest(name, names_of(environment[owner]))
      near = near or field and owner .. "." .. field
    end
  end
  return near and ("did you mean %s?"):format(near)
end

return M
