--- Finds out what the access token may write and read, for commands that must know this before they write.
--
--     local may_write <const> = rights.of(node)
--     if not may_write "app/" then error "forbidden" end
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local values = require "kvserver.base.values"

local M = {}

local function finder(grants, right)
  local prefixes <const> = {}
  for _, prefix in ipairs(values.sorted_keys(grants)) do
    prefixes[#prefixes + 1] = grants[prefix]:find(right) and prefix or nil
  end
  if prefixes[1] == "" then return function() return "" end end
  return function(text)
    for i = 1, #prefixes do
      if text:sub(1, #prefixes[i]) == prefixes[i] then return prefixes[i] end
    end
    return nil
  end
end

--- Asks the cluster for the grants of the token. Raises an error if the token is not valid.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @treturn function text -> the shortest prefix whose grant lets the token write all keys that begin with this text;
--   nil if the token may not write them
-- @treturn function the same for reading
function M.of(node)
  local to <close> = link.open(node)
  local response <const> = to:send("GET", "/session")
  if response.status ~= 200 then error(link.failure(response)) end
  local token <const> = (json.decode(response.body) or {}).token
  local grants <const> = (not token or token.admin or token.id == "") and { [""] = "rw" } or token.grants
  return finder(grants, "w"), finder(grants, "r")
end

return M
