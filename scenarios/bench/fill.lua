--- Writes keys to a node before a measurement: key-000000000001 and so on, with values of 256 bytes.
--
--   fill.run("127.0.0.1:7000", 1000000)
local httpclient = require "kvserver.httpclient"

local M = {}

M.VALUE_BYTES = 256
local ENTRIES_MAX <const> = 1000 -- maximum number of keys that one request writes
local TIMEOUT_MS <const> = 30000

--- Writes the keys with the numbers 1 to `count`, in batches.
-- @param address the HOST:PORT of the leader
-- @param count the number of keys
-- @param ttl_ms nil, or a function that is called for each request and returns the TTL of the keys in that request
-- @param token nil, or the secret of an access token
function M.run(address, count, ttl_ms, token)
  local host <const>, port <const> = address:match("^(.*):(%d+)$")
  local connection <close> = httpclient.open { host = host, port = math.tointeger(tonumber(port)) }
  for first = 1, count, ENTRIES_MAX do
    local entries = {}
    local ttl <const> = ttl_ms and (',"ttl_ms":%d'):format(ttl_ms()) or ""
    for number = first, math.min(count, first + ENTRIES_MAX - 1) do
      entries[#entries + 1] = ('{"key":"key-%012d","value":"%s"%s}'):format(number, ("v"):rep(M.VALUE_BYTES), ttl)
    end
    local response <const> = assert(connection:request {
      method = "POST", target = "/kv/mput", body = ('{"entries":[%s]}'):format(table.concat(entries, ",")),
      headers = { ["X-Token"] = token },
      timeout_ms = TIMEOUT_MS,
    })
    assert(response.status == 200, response.body)
  end
end

return M
