--- Reports the mistakes of users, such as a misspelled option or a missing file.
--
--     mistake.raise("c:load: " .. mistake.unknown("option", "client", { "clients", "keys" }))
--     --> mine.lua:4: c:load: client: unknown option (did you mean clients?)
--
-- A mistake is an ordinary error: a string that begins with the position in the user's code. If no code catches the
-- error, it is printed without a traceback, because the frames of kvserver would not help the user.
local types = require "kvserver.types"

local M = {}

local REGISTRY_KEY <const> = "kvserver.mistake" -- src/script/vm/vm.c reads the last message from the registry
local OWN_FOLDER <const> = debug.getinfo(1, "S").source:match "^(.*)kvserver/mistake%.lua$"

local last_text -- the last message, without its position

local function is_own(source)
  return source:find(OWN_FOLDER .. "kvserver/", 1, true) == 1 or source:find(OWN_FOLDER .. "admin/", 1, true) == 1
end

-- Returns "FILE:LINE: " for the innermost function that is not part of the program, or "" if there is none.
local function position()
  for level = 1, math.maxinteger do
    local frame <const> = debug.getinfo(level, "Sl")
    if not frame then return "" end
    if frame.currentline > 0 and not is_own(frame.source) then
      return ("%s:%d: "):format(frame.short_src, frame.currentline)
    end
  end
end

--- Raises a mistake.
-- @tparam string text what is wrong, and what was expected
function M.raise(text)
  local message <const> = position() .. text
  debug.getregistry()[REGISTRY_KEY], last_text = message, text
  error(message, 0)
end

--- Returns the message without its position if an error is the latest mistake.
-- @param why an error value
-- @treturn ?string nil for all other errors
function M.text_of(why)
  return why == debug.getregistry()[REGISTRY_KEY] and last_text or nil
end

-- Removes the unit or the underscore at the end of a name, because users often omit it or add it.
local function stem(name)
  return name:match "^(.+)[_-]ms$" or name:match "^(.+)_$" or name
end

--- Suggests a known name for a misspelled one.
-- @param name the misspelled name
-- @tparam {string,...} names the known names
-- @treturn string " (did you mean NAME?)", or "" if no known name is similar
function M.suggestion(name, names)
  if type(name) ~= "string" then return "" end
  local stems <const>, by_stem <const> = {}, {}
  for i, known in ipairs(names) do
    stems[i] = stem(known)
    by_stem[stems[i]] = by_stem[stems[i]] or known
  end
  local near <const> = types.nearest(name, names) or by_stem[types.nearest(stem(name), stems)]
  return near and (" (did you mean %s?)"):format(near) or ""
end

--- Returns the message for an unknown name.
-- @tparam string what the kind of name, such as "option" or "command"
-- @param name the unknown name
-- @tparam {string,...} names the known names
-- @treturn string
function M.unknown(what, name, names)
  return ("%s: unknown %s%s"):format(tostring(name), what, M.suggestion(name, names))
end

return M
