--- Reports the mistakes of users, such as a misspelled option or a missing file.
--
--     mistake.raise("c:load: " .. mistake.unknown("option", "client", { "clients", "keys" }))
--     --> mine.lua:4: c:load: client: unknown option (did you mean clients?)
--
-- A mistake is an ordinary error: a string that begins with the position in the user's code. If no code catches the
-- error, it is printed without a traceback, because the frames of kvserver would not help the user.
local types = require "kvserver.types"

local M = {}

local HANDLER_FRAMES_MAX <const> = 3 -- the frames of an error handler lie above the function that has failed
local OWN_FOLDER <const> = debug.getinfo(1, "S").source:match "^(.*)kvserver/mistake%.lua$"

local last_message, last_text -- the last mistake, with and without its position

local function is_own(source)
  return source:find(OWN_FOLDER .. "kvserver/", 1, true) == 1 or source:find(OWN_FOLDER .. "admin/", 1, true) == 1
end

local function position_of(frame)
  return ("%s:%d: "):format(frame.short_src, frame.currentline)
end

-- Returns "FILE:LINE: " for the innermost function from `level` on that is not part of the program, or "" if there is
-- none. Also returns the name of the function that it has called, if that is known.
local function position(thread, level)
  local called
  while true do
    local frame <const> = debug.getinfo(thread, level, "Sln")
    if not frame then return "" end
    if frame.currentline > 0 and not is_own(frame.source) then return position_of(frame), called end
    level, called = level + 1, frame.name
  end
end

local function remember(where, text)
  last_message, last_text = where .. text, text
  return last_message
end

--- Raises a mistake.
-- @tparam string text what is wrong, and what was expected
function M.raise(text)
  error(remember(position(coroutine.running(), 1), text), 0)
end

local function is_standard(f)
  local file <const> = getmetatable(io.stdout).__index
  for _, library in ipairs { _G, coroutine, debug, file, io, math, os, string, table, utf8 } do
    for _, member in next, library do
      if member == f then return true end
    end
  end
  return false
end

--- Returns an error as a mistake, if it is one. That includes an argument that a C function of the program has refused.
-- @param why an error value
-- @tparam thread thread the coroutine that has failed, while it still has its stack
-- @treturn ?string the message, with the position in the user's code; nil for all other errors
function M.recognize(why, thread)
  if M.text_of(why) then return why end
  if type(why) ~= "string" then return nil end
  local raised_at, text, reason = why:match "^([^\n]-:%d+: )(bad argument #%d+ to '.-' %((.*)%))$"
  for level = 0, raised_at and HANDLER_FRAMES_MAX or -1 do
    local frame <const>, caller <const> = debug.getinfo(thread, level, "Sf"), debug.getinfo(thread, level + 1, "Sl")
    if caller and frame.what == "C" and position_of(caller) == raised_at and not is_standard(frame.func) then
      local where <const>, called <const> = position(thread, level)
      if where == "" then return nil end
      return remember(where, (where == raised_at or not called) and text or called .. ": " .. reason)
    end
  end
  return nil
end

--- Returns the message without its position if an error is the latest mistake.
-- @param why an error value
-- @treturn ?string nil for all other errors
function M.text_of(why)
  return why == last_message and last_text or nil
end

debug.getregistry()["kvserver.mistake"] = M.recognize -- for src/script/vm/vm.c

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
