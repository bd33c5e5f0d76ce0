--- Reads endpoints. An endpoint is the address of a node: HOST:PORT, or a URL without a path.
--
--     endpoint.parse "https://kv.example.com/"
--     --> { scheme = "https", host = "kv.example.com", port = 443, address = "kv.example.com:443" }
local M = {}

local DEFAULT_PORTS <const> = { http = "80", https = "443" }
local HOST_BYTES_MAX <const> = 255
local PORT_MAX <const> = 65535
local EXPECTED <const> = "HOST:PORT or a URL such as http://HOST:PORT"

--- Splits a URL, or HOST:PORT with a path. An IPv6 address must be in brackets.
-- @param text
-- @treturn ?table `scheme` (nil if there is none), `host` (without brackets), `port` and `address` (HOST:PORT); nil if
-- the text is invalid
-- @treturn ?string the path and the query
function M.split(text)
  if type(text) ~= "string" then return nil end
  local scheme, after = text:match "^(%a+)://(.*)$"
  scheme = scheme and scheme:lower()
  if scheme and not DEFAULT_PORTS[scheme] then return nil end
  local authority <const>, rest <const> = (after or text):match "^([^/?#]*)(.*)$"
  local name, digits = authority:match "^(.+):(%d+)$"
  if not name then name, digits = authority, DEFAULT_PORTS[scheme] end
  local host <const> = name:match "^%[([%x.]*:[%x:.]+)%]$" or name:match "^[^%s%c:@,%[%]]+$"
  local port <const> = digits and math.tointeger(tonumber(digits))
  if not host or #host > HOST_BYTES_MAX or not port or port > PORT_MAX then return nil end
  return { scheme = scheme, host = host, port = port, address = name .. ":" .. digits }, rest
end

--- Parses one endpoint.
-- @param text
-- @treturn ?table as M.split; nil if the text is not an endpoint
function M.parse(text)
  local found <const>, rest <const> = M.split(text)
  return (rest == "" or rest == "/" and found.scheme) and found or nil
end

--- Parses endpoints that are separated by commas. Clients connect to them, so the port must not be 0.
-- @tparam string text
-- @treturn ?table a list of the results of M.parse; or nil and what was expected
function M.parse_list(text)
  local list <const> = {}
  for item in text:gmatch "[^,]+" do
    local found <const> = M.parse(item:match "^%s*(.-)%s*$")
    if not found or found.port == 0 then return nil, EXPECTED end
    list[#list + 1] = found
  end
  if #list == 0 then return nil, EXPECTED end
  return list
end

--- Returns whether only this machine can be reached at a host. Names such as kv.localhost do not count, because
-- /etc/hosts can give them any address, as it does in a container.
-- @tparam string host a name, or an IP address without brackets
-- @treturn boolean
function M.is_loopback(host)
  if host:lower() == "localhost" or host:find "^[0:]*:0*1$" then return true end
  -- In a short form such as 127.1, the last number fills the remaining bytes. A resolver takes a host for a name if a
  -- number is too large, or is no octal number after a leading 0.
  local rest, bytes = host:match "^127(%..*)$", 3
  while rest and bytes > 0 do
    local number <const>, after <const> = rest:match "^%.(%d+)(.*)$"
    if not number or number:find "^0.*[89]" or tonumber(number) >= 256 ^ (after == "" and bytes or 1) then break end
    if after == "" then return true end
    rest, bytes = after, bytes - 1
  end
  return false
end

return M
