local http2 = require "kvserver.http2"

describe("kvserver.http2", function()
  local function pass(from, to)
    assert(to:feed((from:output())))
    return to:events()
  end

  it("sends trailers after a body that has waited for the window", function()
    local client, server = http2.client(4), http2.server()
    local id = client:request({ { ":path", "/" } }, true)
    assert.same({ { kind = "headers", id = id, headers = { { ":path", "/" } }, is_last = true },
      { kind = "end", id = id } }, pass(client, server))
    server:respond(id, { { ":status", "200" } })
    server:send(id, "abcdef")
    server:finish(id, { { "a", "b" } })
    assert.equal("abcd", pass(server, client)[2].data)
    client:consume(id, 4)
    pass(client, server)
    assert.same({ { kind = "data", id = id, data = "ef" },
      { kind = "headers", id = id, headers = { { "a", "b" } }, is_last = true },
      { kind = "end", id = id }, { kind = "closed", id = id, code = 0 } }, pass(server, client))
  end)

  it("reports a reset, and refuses the streams behind a GOAWAY", function()
    local client, server = http2.client(), http2.server()
    client:request { { ":path", "/" } }
    pass(client, server)
    client:request { { ":path", "/" } }
    client:output()
    server:reset(1)
    server:goaway()
    assert.same({ { kind = "reset", id = 1, code = 8 }, { kind = "closed", id = 1, code = 8 },
      { kind = "goaway", id = 1, code = 0 }, { kind = "closed", id = 3, code = 7 } }, pass(server, client))
    assert.is_nil((client:send(3, "late")))
  end)

  it("reports a peer that speaks another protocol", function()
    assert.is_nil((http2.server():feed "GET / HTTP/1.1\r\n\r\n"))
    local client = http2.client()
    client:feed "HTTP/1.1 400 Bad Request\r\n\r\n"
    assert.is_false(select(2, client:output()))
    assert.equal("error", client:events()[1].kind)
  end)
end)
