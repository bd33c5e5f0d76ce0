--- Finds out what the access token may write and read, for commands that must know this before they write.
--
--     local may_write <const> = rights.of(node)
--     if not may_write "app/" then error "forbidden" end
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local values = require "kvserver.base.values"

local M = {}

local function get(to, path)
  local response <const> = to:send("GET", path)
  if response.status ~= 200 then error(link.failure(response)) end
  return json.decode(response.body) or {}
end

local function prefixes_with(grants, right)
  local prefixes <const> = {}
  for _, prefix in ipairs(values.sorted_keys(grants)) do
    local last <const> = prefixes[#prefixes]
    local is_covered <const> = last and prefix:sub(1, #last) == last
    if grants[prefix]:find(right) and not is_covered then table.insert(prefixes, prefix) end
  end
  return prefixes
end

local function finder(prefixes)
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
-- @treturn {string,...} the prefixes that the token may read; none begins with another
function M.of(node)
  local to <close> = link.open(node)
  local token <const> = get(to, "/session").token
  local grants <const> = (not token or token.admin or token.id == "") and { [""] = "rw" } or token.grants
  local readable <const> = prefixes_with(grants, "r")
  return finder(prefixes_with(grants, "w")), finder(readable), readable
end

--- Lists the leases that the token may use. Reading the keys of a lease is not enough for that.
-- @param to a link of kvserver.admin.transfer.link
-- @treturn table lease -> true
function M.leases(to)
  local leases <const>, after = {}, nil
  repeat
    local page <const> = get(to, "/leases" .. (after and "?after=" .. after or ""))
    for _, lease in ipairs(page.leases) do leases[lease.lease] = true end
    after = page.next
  until after == ""
  return leases
end

return M
