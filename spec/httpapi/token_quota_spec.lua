-- Tests a token's share of the requests over HTTP/2. Its share of the connections is in spec/tls/clients_spec.lua.
local frames = require "spec.support.h2_frames"
local http = require "native.http"

describe("the quota of a token", function()
  it("counts each stream of HTTP/2 until it is answered, even after a reset, and spares other tokens", function()
    local shared <const>, exchanges <const>, allowed <const> = http.shared(1 << 20), {}, {}
    local connections <const> = {}
    finally(function()
      for _, connection in ipairs(connections) do connection:close() end
    end)
    local function handle(request, exchange)
      table.insert(allowed, exchange:set_token(tonumber(request.path:sub(2))))
      if allowed[#allowed] then table.insert(exchanges, exchange) else exchange:reply(429) end
    end
    local function send(client, tokens)
      local connection <const> = http.connection { shared = shared, client = client, handle = handle }
      connections[client] = connection
      connection:feed(frames.HELLO, 0)
      for i, token in ipairs(tokens) do
        connection:feed(frames.head(2 * i - 1, "GET /" .. token), 0)
        connection:resume(0)
      end
      connection:feed(frames.reset(1), 0)
      connection:resume(0)
    end
    for client = 1, 16 do send(client, { 7, 7, 7, 7 }) end
    assert.same({ 64, false }, { #exchanges, exchanges[1]:alive() })
    shared:requests(49152 - 1)
    send(17, { 8, 7 })
    exchanges[1]:reply(200)
    send(18, { 7, 7 })
    assert.same({ true, false, true, false }, { table.unpack(allowed, 65) })
  end)
end)
