--- Splits Lua code into tokens. The code need not be valid.
--
--     for word, at, depth in tokens.each "f('a') -- b" do print(word, at, depth) end   --> f 1 0, ( 2 1, "" 3 1, ) 6 0
local M = {}

--- The token of every string.
M.STRING = '""'

--- A token -> 1 if it opens brackets or a block, and -1 if it closes them.
M.NESTING = {
  ["("] = 1, ["["] = 1, ["{"] = 1, ["function"] = 1, ["do"] = 1, ["if"] = 1, ["repeat"] = 1,
  [")"] = -1, ["]"] = -1, ["}"] = -1, ["end"] = -1, ["until"] = -1,
}

-- Returns the token at a position (nil for a comment), and its last position. If a long string or a long comment is not
-- closed, the third result is its opening text, such as "--[[".
local function scan(text, at)
  local opener <const>, level <const> = text:match("^(%[(=*)%[)", text:match("^%-%-()", at) or at)
  local is_comment <const>, quote <const> = text:find("^%-%-", at), text:match("^[\"']", at)
  if opener then
    local last <const> = select(2, text:find("]" .. level .. "]", at, true))
    return not is_comment and M.STRING or nil, last or #text, not last and (is_comment and "--" or "") .. opener
  end
  if is_comment then return nil, text:find("\n", at, true) or #text end
  if quote then
    repeat at = text:find("[\\" .. quote .. "]", at + (text:sub(at, at) == "\\" and 2 or 1)) or #text + 1
    until text:sub(at, at) ~= "\\"
    return M.STRING, at
  end
  local word <const> = text:match("^[%w_]+", at) or text:match("^[=~<>]=", at) or text:match("^%.+", at)
    or text:sub(at, at)
  return word, at + #word - 1
end

--- Iterates over the tokens of a text, without its comments.
-- @tparam string text
-- @tparam[opt] table state the same table for each line of one text. Its `depth` counts the open brackets and blocks,
-- and `unfinished` is the beginning of an open long string or comment
-- @treturn function returns each token, its first position, the depth after it, and its last position
function M.each(text, state)
  state = state or {}
  text, state.depth = (state.unfinished or "") .. text, state.depth or 0
  local last, word = 0, nil
  return function()
    repeat
      local at <const> = text:find("%S", last + 1)
      if not at then return nil end
      word, last, state.unfinished = scan(text, at)
      state.depth = math.max(0, state.depth + (M.NESTING[word] or 0))
      if word then return word, at, state.depth, last end
    until false
  end
end

return M
