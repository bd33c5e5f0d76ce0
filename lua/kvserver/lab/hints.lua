--- Leads from a wrong verb in a script or a spec to the right one, as kvserver.tools.session.hints does at the prompt.
--
--     hints.for_error("a.lua:4: attempt to call a nil value (method 'crash')", thread)   --> "did you mean n:kill()?"
--
-- An unknown field must stay nil, so the objects cannot notice a wrong name themselves. Lua's error names only the
-- field. The source of the failed line and the variables of its function tell whose field it is. If that may be a table
-- of the user, there is no hint.
local expressions = require "kvserver.inspect_code.expressions"
local guesses = require "kvserver.hints.guesses"
local mistake = require "kvserver.base.mistake"
local statement = require "kvserver.base.statement"

local M = {}

-- Returns the hint on which all uses of a name in the failed line agree. `explain` returns the hint for a use, false
-- if the use is correct, and nil if it does not know. The second result is that of `explain`.
local function agreed(uses, explain)
  local hint, is_certain
  for _, use in ipairs(uses) do
    local own <const>, own_is_certain <const> = explain(use)
    if own == nil or own and hint and own ~= hint then return nil end
    if own then hint, is_certain = own, own_is_certain end
  end
  return hint, is_certain
end

local function for_missing(use, misuse)
  if use.value ~= nil then return false end
  if not use.owner then return nil end
  if guesses.has_verb(use.owner, use.name) then return false end
  local hint <const> = guesses.for_name(use.owner, misuse.name)
  if misuse.action ~= "call" then return hint end -- a task of the user may still set this field
  return hint or guesses.list(use.owner), true
end

local function for_uncalled(use)
  if use.is_called then return false end
  if use.owner and guesses.has_verb(use.owner, use.name) then
    return ("did you mean %s?"):format(guesses.call(use.owner, use.name)), true
  end
  if type(use.value) == "function" then return nil end
  return false
end

local function for_called_field(use)
  if not use.is_called or type(use.value) == "function" then return false end
  if not use.owner or use.value == nil then return nil end
  return ("did you mean the field %s.%s?"):format(use.owner:sub(1, -2), use.name), true
end

local function for_missing_self(use)
  if not use.is_called or use.separator ~= "." or not (use.owner and use.owner:find ":$") then return false end
  return guesses.has_verb(use.owner, use.name) and ("expected a colon before %s, not a dot"):format(use.name), true
end

local function for_global(use)
  if use.separator then return false end
  return guesses.for_global(use.name, use.field)
end

--- Returns the hint for an misuse.
-- @tparam string message the error
-- @tparam thread thread the coroutine that has failed, while it still has its stack
-- @treturn ?string nil if there is no hint
-- @treturn ?boolean true if the error is a mistake that no waiting can mend
function M.for_error(message, thread)
  local hint <const>, is_certain <const> = guesses.for_message(message)
  if hint then return hint, is_certain end
  local misuse <const> = message:find "^[^\n]-:%d+: attempt to [^\n;]*$" and statement.read_error(message)
  local is_function <const> = misuse and misuse.type == "function" or message:find "attempt to index a function value$"
    or message:find "%(table expected, got function%)$"
  if not misuse and not is_function then return nil end
  local frame <const> = expressions.frame(thread)
  if not frame then return nil end
  local is_here <const> = message:find(frame.position, 1, true) == 1
  if is_function then -- an iterator such as that of ipairs raises an error without a position
    if not is_here and message:find "^[^\n]-:%d+: " then return nil end
    return agreed(expressions.uses(frame, misuse and misuse.name ~= "?" and misuse.name or nil), for_uncalled)
  end
  if not is_here then
    if misuse.name ~= "self" or not mistake.is_own("@" .. message) then return nil end
    return agreed(expressions.uses(frame), for_missing_self)
  end
  local uses <const> = expressions.uses(frame, misuse.name)
  if misuse.scope == "global" then return misuse.type == "nil" and agreed(uses, for_global) or nil end
  if misuse.scope ~= "field" and misuse.scope ~= "method" then return nil end
  for i = #uses, 1, -1 do
    if not uses[i].separator then table.remove(uses, i) end
  end
  if misuse.type == "nil" then return agreed(uses, function(use) return for_missing(use, misuse) end) end
  if misuse.action == "call" then return agreed(uses, for_called_field) end
  return nil
end

return M
