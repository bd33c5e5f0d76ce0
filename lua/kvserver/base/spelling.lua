--- Works with the spellings of keys (src/types/key.h), which Lua and the native API use for binary keys.
--
--     spelling.of "p/\xff"               --> "p/\0%FF"
--     spelling.bytes "p/\0%FF"           --> "p/\xff"
--     spelling.to_word "p/\0%FF"         --> "p/\xff%FF"
--
-- A spelling keeps neither the order nor the prefixes of its key, so decode it before you sort, join or cut it.
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local unspell <const> = types.unspell_key

--- Returns the spelling of a key. A text key is its own spelling.
-- @function of
-- @tparam string bytes
-- @treturn string
M.of = types.spell_key

--- Returns the bytes of a key. Text that is no spelling stays as it is; a node refuses it.
-- @tparam string key
-- @treturn string
function M.bytes(key)
  return unspell(key) or key
end

--- Returns whether one key comes before another.
-- @tparam string key
-- @tparam string other
-- @treturn boolean
function M.is_before(key, other)
  return M.bytes(key) < M.bytes(other)
end

--- Returns whether a key begins with a prefix.
-- @tparam string key
-- @tparam string prefix
-- @treturn boolean
function M.has_prefix(key, prefix)
  local start <const> = M.bytes(prefix)
  return M.bytes(key):sub(1, #start) == start
end

--- Returns whether a prefix ends with a letter or a digit. Any character beyond ASCII counts as a letter.
-- @tparam string bytes the prefix itself, and not its spelling
-- @treturn boolean
function M.ends_inside_name(bytes)
  return bytes:find "[%w\x80-\xff]$" ~= nil and types.utf8_valid(bytes)
end

--- Returns a key for an argument, a variable or a line that a shell reads. A shell drops a NUL, or cuts the key there,
-- and either would name another key. So the byte 0xff, which no text key has, takes its place.
-- @tparam string key
-- @treturn string
function M.to_word(key)
  if not key:find("\0", 1, true) then return key end
  return (key:gsub("\0", "\xff"))
end

--- Returns a key in quotes for a message, in the form of `to_word`. Text that is no spelling keeps its NUL.
-- @tparam string key
-- @treturn string
function M.quote(key)
  return values.quote(unspell(key) and M.to_word(key) or key)
end

--- Reverses `to_word`. Any other word stays as it is.
-- @tparam string word
-- @treturn string
function M.from_word(word)
  local key <const> = word:gsub("\xff", "\0")
  return unspell(key) and key or word
end

return M
