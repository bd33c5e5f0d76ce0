--- Explains the errors that typographic characters cause. Web pages and word processors replace spaces, quotes and
-- dashes with such characters, so a user who pastes a command cannot see what is wrong with it.
--
--     lookalikes.hint "\u{2013}id"   --> " (this has a typographic dash, U+2013; type - or -- instead)"
local tokens = require "kvserver.base.inspect_code.tokens"

local M = {}

local MULTI_BYTE <const> = "[\xC2-\xF4][\x80-\xBF]+"

local SPACE <const>, NOTHING <const> = "type an ordinary space instead", "remove it"
local SINGLE <const>, DOUBLE <const>, DASH <const> = "type ' instead", 'type " instead', "type - or -- instead"

-- The first and the last code point, their name, and what to do.
local RANGES <const> = {
  { 0xA0, 0xA0, "a no-break space", SPACE }, { 0x202F, 0x202F, "a no-break space", SPACE },
  { 0x2000, 0x200A, "a typographic space", SPACE }, { 0x3000, 0x3000, "a wide space", SPACE },
  { 0xAD, 0xAD, "an invisible character", NOTHING }, { 0x200B, 0x200F, "an invisible character", NOTHING },
  { 0x2060, 0x2060, "an invisible character", NOTHING }, { 0xFEFF, 0xFEFF, "an invisible character", NOTHING },
  { 0x2018, 0x201B, "a typographic quote", SINGLE }, { 0x201C, 0x201F, "a typographic quote", DOUBLE },
  { 0xAB, 0xAB, "a typographic quote", DOUBLE }, { 0xBB, 0xBB, "a typographic quote", DOUBLE },
  { 0x2010, 0x2015, "a typographic dash", DASH }, { 0x2212, 0x2212, "a typographic dash", DASH },
}

local KNOWN <const> = {} -- character -> its item of RANGES
for _, range in ipairs(RANGES) do
  for point = range[1], range[2] do KNOWN[utf8.char(point)] = range end
end

local function hint_for(character)
  local range <const> = KNOWN[character]
  return range and (" (this has %s, U+%04X; %s)"):format(range[3], utf8.codepoint(character), range[4])
end

--- Returns the end of a message about a text that was refused.
-- @param text
-- @treturn string a remark on the first typographic character of the text; "" if there is none
function M.hint(text)
  for character in (type(text) == "string" and text or ""):gmatch(MULTI_BYTE) do
    if KNOWN[character] then return hint_for(character) end
  end
  return ""
end

--- Returns whether a message ends with a hint of this module.
-- @tparam string message
-- @treturn boolean
function M.is_explained(message)
  return message:find " %(this has [%a -]+, U%+%x+; [^()]+%)$" ~= nil
end

--- Returns the name of the option that a word with typographic dashes at its beginning looks like.
-- @tparam string word
-- @treturn ?string the name without dashes, such as "id"; nil for other words
function M.option_name(word)
  local dash <const>, name = word:match("^%-?(" .. MULTI_BYTE .. ")(.*)$")
  if not KNOWN[dash] or KNOWN[dash][4] ~= DASH then return nil end
  return name:gsub(MULTI_BYTE, { [dash] = "-" }):match "^%-?([%w-]+)"
end

--- Returns whether a word begins or ends with a typographic character, or has one before an option. A shell does not
-- treat such a character as a quote or a space, so it has become a part of the word.
-- @tparam string word
-- @treturn boolean
function M.is_stray(word)
  for _, pattern in ipairs { "^(%s)", "(%s)$", "(%s)%%-%%-%%a" } do
    if KNOWN[word:match(pattern:format(MULTI_BYTE))] then return true end
  end
  return false
end

-- Returns the hint for a syntax error. Lua's message has only the first byte of a character, and the same line can have
-- valid ones in strings. So this function looks for the first one outside the strings and comments.
local function syntax_hint(code, why)
  local unfinished = why:match "unfinished string near (.*)$"
  if unfinished then
    if unfinished == "<eof>" then unfinished = code:match "^.*\n(.*)" or code end
    local quote <const> = unfinished:match "\xE2\x80[\x98-\x9F]"
    return quote and hint_for(quote)
  end
  if not why:find " near '<\\%d+>'$" then return nil end
  for word, at in tokens.each(code) do
    if word:find "^[%c\x80-\xFF]" then return hint_for(code:match("^" .. MULTI_BYTE, at)) end
  end
end

--- Compiles Lua code as `load` does. If a typographic character causes a syntax error, the message names it.
-- @tparam string code
-- @tparam string name the chunk name
-- @param ... the mode and the environment
-- @treturn ?function the chunk; or nil and a message
function M.load(code, name, ...)
  local chunk <const>, why = load(code, name, ...)
  if chunk then return chunk end
  return nil, why .. (syntax_hint(code, why) or "")
end

return M
