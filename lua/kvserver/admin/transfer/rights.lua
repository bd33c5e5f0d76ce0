--- Finds out what the access token may write, for commands that must know this before they write anything.
--
--     local may_write <const> = rights.of(node)
--     if not may_write "app/" then error "forbidden" end
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"

local M = {}

--- Asks the cluster for the grants of the token. Raises an error if the token is not valid.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @treturn function text -> whether the token may write all keys that begin with this text
function M.of(node)
  local to <close> = link.open(node)
  local response <const> = to:send("GET", "/session")
  if response.status ~= 200 then error(link.failure(response)) end
  local token <const>, prefixes <const> = (json.decode(response.body) or {}).token, {}
  if not token or token.admin or token.id == "" then return function() return true end end
  for prefix, rights in pairs(token.grants) do prefixes[#prefixes + 1] = rights:find "w" and prefix or nil end
  return function(text)
    for _, prefix in ipairs(prefixes) do
      if text:sub(1, #prefix) == prefix then return true end
    end
    return false
  end
end

return M
