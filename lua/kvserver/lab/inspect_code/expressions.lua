--- Finds out what the names in a failed line of the user's code refer to. It runs no code of the user.
--
--     expressions.uses(expressions.frame(thread), "crash")   --> { { owner = "n:", ... } } for c:node(1):crash()
--
-- An owner is the prefix of the verbs of an object, such as "n:" or "c.kv." (see `owners` in kvserver.base.signature).
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local source = require "kvserver.inspect_code.source"

local M = {}

local LEVELS_MAX <const> = 30
local LINES_MAX <const> = 5 -- of a chain of calls; Lua reports its first line
local NODES <const> = "a list of nodes"

-- A verb or a field -> the owner of its result, for an expression whose value is not in a variable.
local RESULTS <const> = {
  ["kv.cluster"] = "c:", ["c:node"] = "n:", ["c:leader"] = "n:", ["c:wait_leader"] = "n:", ["c:nodes"] = NODES,
  ["c:others"] = NODES, ["c:followers"] = NODES, ["c:client"] = "client:", ["c:connect"] = "Client:",
  ["c:load"] = "load:", ["c:nemesis"] = "nemesis:", ["c:program"] = "program:", ["c:fault"] = "fault:",
  ["client.connect"] = "Client:", ["client:watch"] = "watch:", ["Client:watch"] = "watch:", ["client:lock"] = "lock:",
  ["Client:lock"] = "lock:", ["c:worker"] = "w:",
}
local FIELDS <const> = { ["c:kv"] = "c.kv.", ["c:net"] = "c.net:", ["n:disk"] = "n.disk:", ["n:clock"] = "n.clock:" }

--- Returns the innermost function of the user that a coroutine is running.
-- @tparam thread thread
-- @treturn ?table position ("FILE:LINE: "), path, line, and variables (name -> value); nil if the code has no file
function M.frame(thread)
  local place <const> = mistake.trace(thread)[1]
  for level = 0, place and place.path and LEVELS_MAX or -1 do
    local info <const> = debug.getinfo(thread, level, "Slf")
    if not info then return nil end
    if info.source == "@" .. place.path and info.currentline == place.line then
      local variables <const>, is_local <const> = {}, {}
      for i = 1, math.maxinteger do
        local name <const>, value <const> = debug.getupvalue(info.func, i)
        if not name then break end
        variables[name], is_local[name] = value, true
      end
      for i = 1, math.maxinteger do
        local name <const>, value <const> = debug.getlocal(thread, level, i)
        if not name then break end
        variables[name], is_local[name] = value, true
      end
      for name, value in next, type(variables._ENV) == "table" and variables._ENV or {} do
        if not is_local[name] then variables[name] = value end
      end
      return { position = ("%s:%d: "):format(place.file, place.line), path = place.path, line = place.line,
        variables = variables }
    end
  end
end

-- Reads a field without calling a metamethod.
local function field_of(value, key)
  for _ = 1, LEVELS_MAX do
    if type(value) ~= "table" or key == nil then return nil end
    if rawget(value, key) ~= nil then return rawget(value, key) end
    value = rawget(debug.getmetatable(value) or {}, "__index")
  end
end

local function known(value)
  if type(value) ~= "table" then return { value = value } end
  return { value = value, owner = signature.owners[value] or signature.owners[debug.getmetatable(value)] }
end

-- Returns what is known of the expression that ends at a token: its `value`, its `owner`, and for a field the `verb`
-- that it would be. Also returns the position of its first token.
local function evaluate(frame, tokens, last)
  local word <const>, open <const> = tokens[last], tokens.partner[last] or last
  if source.is_name(word) then
    if not source.is_field(tokens, last) then return known(frame.variables[word]), last end
    local object <const>, first <const> = evaluate(frame, tokens, last - 2)
    local found <const> = known(field_of(object.value, word))
    found.verb = object.owner and object.owner .. word
    if object.value == nil then found.owner = FIELDS[found.verb] end
    return found, first
  end
  if word == "]" then
    local list <const>, first <const> = evaluate(frame, tokens, open - 1)
    if list.owner == NODES then return { owner = "n:" }, first end
    local key <const> = open + 2 == last and (tonumber(tokens[open + 1]) or frame.variables[tokens[open + 1]]) or nil
    return known(field_of(list.value, key)), first
  end
  if word == ")" and tokens[open - 1] == "assert" then return (evaluate(frame, tokens, last - 1)), open - 1 end
  if word == ")" or word == "}" or word == source.STRING then
    local called <const>, first <const> = evaluate(frame, tokens, open - 1)
    return { owner = RESULTS[called.verb] }, first
  end
  return {}, last + 1
end

--- Returns the places at which the failed line uses a name.
-- @tparam table frame the result of `frame`
-- @tparam[opt] string name default: any name
-- @treturn {table,...} name, value (nil if it is missing or unknown), is_called, and field (the name after a following
-- dot). For a field, also separator ("." or ":"), and owner if the object belongs to kvserver
function M.uses(frame, name)
  local tokens <const>, uses <const> = source.tokens(frame.path), {}
  local i = tokens.first[frame.line]
  while i and tokens[i] and tokens.line[i] < frame.line + LINES_MAX do
    if source.is_name(tokens[i]) and (not name or tokens[i] == name) then
      local found <const>, first <const> = evaluate(frame, tokens, i)
      local is_field <const> = source.is_field(tokens, i)
      local owner <const> = is_field and evaluate(frame, tokens, i - 2).owner
      if tokens.line[first] <= frame.line then
        uses[#uses + 1] = {
          name = tokens[i], value = found.value, is_called = source.is_called(tokens, i),
          field = tokens[i + 1] == "." and tokens[i + 2] or nil, separator = is_field and tokens[i - 1] or nil,
          owner = owner ~= NODES and owner or nil,
        }
      end
    end
    i = i + 1
  end
  return uses
end

return M
