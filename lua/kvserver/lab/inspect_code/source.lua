--- Reads from the source code of a scenario what becomes of the result of a call, because Lua cannot notice at run time
-- that `if` tests a value. Where the code is not available or ambiguous, the answers raise no doubt.
--
--     source.is_tested(mistake.trace(), "put")   --> true during `if client:put("k", "v") then`
local lua_tokens = require "kvserver.base.inspect_code.tokens"
local script_file = require "kvserver.base.script_file"
local uv = require "luv"

local M = {}

local function set_of(words)
  local set <const> = {}
  for word in words:gmatch "%S+" do set[word] = true end
  return set
end

local STRING <const>, NESTING <const> = lua_tokens.STRING, lua_tokens.NESTING
local BEGINS_ARGUMENTS <const> = set_of '( { ""'
local TESTS_NEXT <const>, TESTS_PREVIOUS <const> = set_of "if elseif while until not", set_of "then and or"
local TESTS_ARGUMENT <const>, TRUTH_VALUES <const> = set_of "is_nil falsy is_falsy", set_of "nil true false"
local BEGINS_LIST <const>, PROTECTS <const> = set_of "= local for in return", set_of "pcall xpcall"
local TO_LIMIT <const> = { ["<"] = 1, ["<="] = 1, [">"] = -1, [">="] = -1 } -- the side of the upper limit
local SECONDS_MAX <const> = 60
local KEYWORDS <const> = set_of [[and break do else elseif end false for function goto if in local nil not or repeat
  return then true until while]]

-- A path -> the list of its tokens, with `line` (a position -> its line), `first` (a line -> its first position),
-- `partner` (the position of a bracket, or of the start or end of a block -> that of its other end) and `parent` (a
-- position -> that of the innermost open bracket or block).
local files <const> = {}

local function tokens_of(path)
  if files[path] then return files[path] end
  local text <const> = (uv.fs_stat(path) or {}).type == "file" and script_file.read(path) or "" -- a pipe could block
  local tokens <const>, open <const>, line, last = { line = {}, first = {}, partner = {}, parent = {} }, {}, 1, 0
  for word, _, _, ends in lua_tokens.each(text) do
    line, last = line + select(2, text:sub(last + 1, ends):gsub("\n", "")), ends
    local i <const> = #tokens + 1
    local other <const> = NESTING[word] == -1 and table.remove(open)
    tokens[i], tokens.line[i], tokens.first[line] = word, line, tokens.first[line] or i
    if other then tokens.partner[i], tokens.partner[other] = other, i end
    tokens.parent[i] = open[#open]
    if NESTING[word] == 1 then open[#open + 1] = i end
  end
  files[path] = tokens
  return tokens
end

local function is_name(word)
  return word ~= nil and not KEYWORDS[word] and word:find "^[%a_]" ~= nil
end

local function is_field(tokens, i)
  return tokens[i - 1] == "." or tokens[i - 1] == ":"
end

-- Returns the last position of the expression that begins with a name, such as `c:client():get "k".value`, and the last
-- position of its first call of the function `name`.
local function span(tokens, i, name)
  local named
  while true do
    local word <const> = tokens[i + 1]
    if word == "." or word == ":" then
      i = i + 2
    elseif BEGINS_ARGUMENTS[word] or word == "[" then
      local last <const> = tokens.partner[i + 1] or i + 1
      named, i = named or tokens[i] == name and last, last
    else
      return i, named
    end
  end
end

-- For an item of a list with commas, returns the position of the token before the list, and the number of the item.
local function place_in_list(tokens, from)
  local i, number = from - 1, 1
  if tokens[i] ~= "," then return i, number end
  while tokens[i] and not BEGINS_LIST[tokens[i]] and i ~= tokens.parent[from] do
    if tokens[i] == "," then number = number + 1 end
    i = math.min(i, tokens.partner[i] or i) - 1
  end
  return i, number
end

-- Returns the positions of the variables to which an expression is assigned. A call at the end of the list also fills
-- the remaining variables, as in `local ok <const>, err = f()`, unless it `has_more` results for them.
local function targets_of(tokens, from, to, has_more)
  local i, number = place_in_list(tokens, from)
  if tokens[i] ~= "=" or tokens[tokens.parent[from]] == "{" then return {} end
  local all <const> = {}
  repeat
    i = i - (tokens[i - 1] == ">" and 5 or 2)
    table.insert(all, 1, i + 1)
  until tokens[i] ~= ","
  if tokens[to + 1] == "," then return { all[number] } end
  if PROTECTS[tokens[from]] and number < #all then number = number + 1 end -- the first result is that of pcall itself
  return { table.unpack(all, number, has_more and number or #all) }
end

-- Returns the end of the block that declares the variable at a position, or else of the block around this position.
-- The latter also applies if another function declares the variable, or if its fields are read later: a test outside
-- the block then only asks whether the assignment has happened.
local function scope_end(tokens, at)
  local function block_end(i) return tokens.partner[tokens.parent[i]] or #tokens end
  for i = at, 1, -1 do
    local is_declaration <const> = tokens[i] == tokens[at] and tokens[place_in_list(tokens, i)] == "local"
    if tokens[i] == "function" and (tokens.partner[i] or 0) > at then break end
    if is_declaration and block_end(i) > at then
      for j = at, block_end(i) do
        if tokens[j] == tokens[at] and tokens[j + 1] == "." then return block_end(at) end
      end
      return block_end(i)
    end
  end
  return block_end(at)
end

-- Returns whether the name at a position gets a new value.
local function is_assigned(tokens, i)
  while tokens[i + 1] == "," do i = i + 2 end
  local has_attribute <const> = tokens[i + 1] == "<" and tokens[i + 3] == ">"
  return has_attribute or tokens[i + 1] == "in" or tokens[i + 1] == "="
end

-- Returns what becomes of the value of the expression between two positions: "tested", "returned", "returned first"
-- (of several values) or nil.
local function use_of(tokens, from, to, has_more)
  local before <const>, after <const> = tokens[from - 1], tokens[to + 1]
  if after == "==" or after == "~=" then return TRUTH_VALUES[tokens[to + 2]] and "tested" or nil end
  if after == "." or after == ":" or after == "[" then return nil end
  local has_default <const> = after == "or" and tokens[to + 2] ~= "error"
  if TESTS_NEXT[before] or TESTS_PREVIOUS[after] and not has_default then return "tested" end
  if before == "return" then return after == "," and "returned first" or "returned" end
  if before == "(" and TESTS_ARGUMENT[tokens[from - 2]] then return "tested" end
  if before == "(" and after == ")" and KEYWORDS[tokens[from - 2]] then return use_of(tokens, from - 1, to + 1) end
  local found
  for _, target in ipairs(targets_of(tokens, from, to, has_more)) do
    local is_variable <const> = is_name(tokens[target]) and not is_field(tokens, target)
    for i = to + 1, is_variable and scope_end(tokens, target) + 1 or 0 do -- `until ok` belongs to the block
      if tokens[i] == tokens[target] and not is_field(tokens, i) then
        if tokens[tokens.parent[i]] ~= "{" and is_assigned(tokens, i) then break end
        found = use_of(tokens, i, i) or found
        if found == "tested" then return found end
      end
    end
  end
  return found
end

-- Returns the use of the calls of `name` in a line, if they all have the same. A line without such a call has reached
-- `name` through any of its outermost calls.
local function use_in(tokens, line, name, has_more)
  local named <const>, outermost <const>, i, covered = {}, {}, tokens.first[line], 0
  while i and tokens.line[i] == line do
    if is_name(tokens[i]) and not is_field(tokens, i) and tokens[i - 1] ~= "function" then
      local last <const>, call_end <const> = span(tokens, i, name)
      if call_end then named[#named + 1] = use_of(tokens, i, call_end, has_more) or false end
      if i > covered and last > i and not is_name(tokens[last]) then
        outermost[#outermost + 1], covered = use_of(tokens, i, last, has_more) or false, last
      end
    end
    i = i + 1
  end
  local uses <const> = #named > 0 and named or outermost
  for _, use in ipairs(uses) do
    if use ~= uses[1] then return nil end
  end
  return uses[1] or nil
end

--- Returns the tokens of a file, with the fields `line`, `first` and `partner`.
-- @function tokens
-- @tparam string path
-- @treturn table
M.tokens = tokens_of

--- Tell whether a token is a name, and whether the token at a position follows a dot or a colon.
M.is_name, M.is_field = is_name, is_field

--- The token of every string.
M.STRING = STRING

--- Returns whether arguments follow the token at a position.
-- @tparam table tokens
-- @tparam integer i
-- @treturn boolean
function M.is_called(tokens, i)
  return BEGINS_ARGUMENTS[tokens[i + 1]] == true
end

-- Returns whether a line calls kv.now, or uses a variable that an earlier line has computed from it.
local function uses_now(tokens, line, is_indirect)
  local i = tokens.first[line]
  while i and tokens.line[i] == line do
    if tokens[i] == "now" and tokens[i - 2] == "kv" then return true end
    for j = not is_indirect and is_name(tokens[i]) and not is_field(tokens, i) and i - 1 or 0, 1, -1 do
      if tokens[j] == tokens[i] and tokens[j + 1] == "=" then
        if uses_now(tokens, tokens.line[j], true) then return true end
        break
      end
    end
    i = i + 1
  end
  return false
end

--- Returns whether a line has an upper limit for a time of kv.now that is so small that it probably means seconds.
-- @tparam ?table frame an item of the result of mistake.trace
-- @treturn boolean
function M.takes_now_for_seconds(frame)
  local tokens <const> = frame and frame.path and tokens_of(frame.path)
  local i = tokens and tokens.first[frame.line]
  while i and tokens.line[i] == frame.line do
    local number <const> = TO_LIMIT[tokens[i]] and tonumber(tokens[i + TO_LIMIT[tokens[i]]])
    if number and number <= SECONDS_MAX then return uses_now(tokens, frame.line) end
    i = i + 1
  end
  return false
end

--- Returns whether the user's code takes the result of a call for true or false.
-- @tparam table trace the result of mistake.trace, during the call
-- @tparam string name the name of the called function
-- @treturn boolean
function M.is_tested(trace, name)
  local has_more = false
  for _, frame in ipairs(trace) do
    local use <const> = frame.path and use_in(tokens_of(frame.path), frame.line, name, has_more)
    if use ~= "returned" and use ~= "returned first" then return use == "tested" end
    has_more = has_more or use == "returned first"
  end
  return false
end

--- Returns whether a line uses `assert` only to fetch a value, as in `local status = assert(n:status())`.
-- @tparam ?table frame an item of the result of mistake.trace
-- @treturn boolean
function M.only_fetches(frame)
  local tokens <const>, is_found = frame and frame.path and tokens_of(frame.path), false
  local i = tokens and tokens.first[frame.line]
  while i and tokens.line[i] == frame.line do
    if tokens[i] == "assert" and (tokens[i - 1] ~= "=" or tokens[i + 1] ~= "(") then return false end
    is_found, i = is_found or tokens[i] == "assert", i + 1
  end
  return is_found
end

return M
