--- Generates the requests of wrk, which runs this file with LuaJIT (Lua 5.1):
--
--   wrk ... -s load.lua URL -- METHOD KEYS VALUE [PAUSE_MS]
--
-- METHOD is PUT, GET, ADD, ETCD_PUT (a put through the JSON gateway of etcd) or CONSUL_PUT. The requests repeat a list
-- of 20,000 random choices from KEYS keys. The number of the key replaces the first 12 bytes of VALUE, as in fill.lua.
-- PAUSE_MS is the pause between two requests on a connection. The last line of the output has the results.

-- luacheck: globals wrk init request done delay

local requests_max = 20000
local requests, position = {}, 0

local headers = { ["Content-Type"] = "application/json" }

local function base64(text)
  local digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
  local out = {}
  for at = 1, #text, 3 do
    local a, b, c = text:byte(at, at + 2)
    local bits = a * 65536 + (b or 0) * 256 + (c or 0)
    for shift = 18, 0, -6 do
      local digit = math.floor(bits / 2 ^ shift) % 64 + 1
      out[#out + 1] = digits:sub(digit, digit)
    end
    if not c then out[#out] = "=" end
    if not b then out[#out - 1] = "=" end
  end
  return table.concat(out)
end

local makers = {
  GET = function(key) return wrk.format("GET", "/kv/" .. key) end,
  PUT = function(key, value) return wrk.format("PUT", "/kv/" .. key, headers, '{"value":"' .. value .. '"}') end,
  ADD = function(key) return wrk.format("POST", "/kv/add", headers, '{"key":"counter-' .. key .. '"}') end,
  ETCD_PUT = function(key, value)
    return wrk.format("POST", "/v3/kv/put", headers, ('{"key":"%s","value":"%s"}'):format(base64(key), base64(value)))
  end,
  CONSUL_PUT = function(key, value) return wrk.format("PUT", "/v1/kv/" .. key, nil, value) end,
}

function init(args)
  for name, value in pairs(wrk.headers) do headers[name] = value end -- option -H of wrk
  local make, keys, letters = makers[args[1]], tonumber(args[2]), args[3]:sub(13)
  local pause_ms = tonumber(args[4])
  if pause_ms then delay = function() return pause_ms end end
  math.randomseed(1)
  local names = {}
  for i = 1, requests_max do
    names[i] = ("key-%012d"):format(math.random(keys) - 1)
    local value = names[i]:sub(5) .. letters
    -- In Consul's API, a write of the stored value changes nothing. So each request of each run has its own value, and
    -- each key occurs at least twice before the requests repeat.
    if args[1] == "CONSUL_PUT" then
      names[i] = names[i - requests_max / 2] or names[i]
      value = (("%d-%d-"):format(os.time(), i) .. value):sub(1, #value)
    end
    requests[i] = make(names[i], value)
  end
  io.write("begins\n")
  io.flush()
end

function request()
  position = position % requests_max + 1
  return requests[position]
end

function done(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(("result requests=%d duration_us=%d failed=%d p50_us=%d p99_us=%d max_us=%d\n"):format(summary.requests,
    summary.duration, failed, latency:percentile(50), latency:percentile(99), latency.max))
end
