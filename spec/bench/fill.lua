--- Writes and checks the data of a measurement. The keys are key-000000000000 and so on. A value is the number of its
-- key, followed by random letters, so that Redis cannot compress it.
--
--     fill.run("127.0.0.1:7000", 1000000, { value_bytes = 100 })
local httpclient = require "kvserver.httpclient"

local M = {}

M.VALUE_BYTES = 256
local BATCH <const> = 1000 -- the keys of one request; their numbers differ only in the last three digits
local IN_FLIGHT <const> = 4
local SAMPLES <const> = 100
local TIMEOUT_MS <const> = 30000

local LETTERS <const> = (function()
  local letters, state = {}, 1
  for i = 1, M.VALUE_BYTES do
    state = state * 48271 % 2147483647
    letters[i] = string.char((state & 1024 == 0 and 65 or 97) + state % 26)
  end
  return table.concat(letters)
end)()

--- Returns the key with a number.
-- @tparam integer number
-- @treturn string
function M.key(number)
  return ("key-%012d"):format(number)
end

--- Returns the value of the key with a number.
-- @tparam integer number
-- @tparam[opt=256] integer bytes
-- @treturn string
function M.value(number, bytes)
  return ("%012d"):format(number) .. LETTERS:sub(1, (bytes or M.VALUE_BYTES) - 12)
end

--- Returns an iterator over the texts of the batches. One `table.concat` makes a batch, so that the generator is much
-- faster than a server.
-- @tparam integer count the number of keys, a multiple of 1,000
-- @tparam ?integer value_bytes
-- @tparam string format the text of one entry, with %s for the key and for the value
-- @tparam string separator the text between two entries
-- @treturn function
function M.batches(count, value_bytes, format, separator)
  assert(count % BATCH == 0, "expected a multiple of 1,000 keys")
  local entries <const>, pieces <const>, batch = {}, {}, -1
  for i = 0, BATCH - 1 do entries[i + 1] = format:format(M.key(i), M.value(i, value_bytes)) end
  for piece in (table.concat(entries, separator) .. "000000000"):gmatch "(.-)000000000" do
    pieces[#pieces + 1] = piece
  end
  return function()
    batch = batch + 1
    return batch < count // BATCH and table.concat(pieces, ("%09d"):format(batch)) or nil
  end
end

--- Opens an HTTP connection.
-- @tparam string address HOST:PORT, or a URL
-- @return a client of kvserver.httpclient
function M.connect(address)
  local host <const>, port <const> = address:match "([^/]*):(%d+)$"
  return httpclient.open { host = host, port = math.tointeger(port) }
end

--- Writes keys to kvserver, in ascending order.
-- @tparam string address the HOST:PORT of the leader
-- @tparam integer count the number of keys, a multiple of 1,000
-- @tparam[opt] table options
-- @tparam integer options.value_bytes (default: 256)
-- @tparam function options.ttl_ms is called for each request, and returns the TTL of its keys
-- @tparam string options.token the secret of an access token
function M.run(address, count, options)
  options = options or {}
  local connection <close>, calls <const> = M.connect(address), {}
  local function finish_oldest()
    local response <const>, _, why <const> = table.remove(calls, 1):wait()
    assert(response and response.status == 200, response and response.body or why)
  end
  for entries in M.batches(count, options.value_bytes, '{"key":"%s","value":"%s"}', ",") do
    if options.ttl_ms then entries = entries:gsub("}", (',"ttl_ms":%d}'):format(options.ttl_ms())) end
    calls[#calls + 1] = connection:start {
      method = "POST", target = "/kv/mput", body = '{"entries":[' .. entries .. "]}",
      headers = { ["X-Token"] = options.token }, timeout_ms = TIMEOUT_MS,
    }
    if #calls == IN_FLIGHT then finish_oldest() end
  end
  while calls[1] do finish_oldest() end
end

--- Raises an error unless a server has exactly `count` keys, and the right values for a sample of them.
-- @param server has the methods `count()` and `get(key)`
-- @tparam integer count
-- @tparam ?integer value_bytes
function M.check(server, count, value_bytes)
  local found <const> = server:count()
  assert(found == count, ("expected %d keys, found %s"):format(count, found))
  for i = 0, SAMPLES do
    local number <const> = (count - 1) * i // SAMPLES
    assert(server:get(M.key(number)) == M.value(number, value_bytes), "wrong or missing value of " .. M.key(number))
  end
end

return M
