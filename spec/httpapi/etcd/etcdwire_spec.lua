local wire = require "kvserver.etcdwire"

describe("kvserver.etcdwire", function()
  local TXN, WATCH = "/etcdserverpb.KV/Txn", "/etcdserverpb.Watch/Watch"
  local txn = { compare = { { key = "a", range_end = "\0", target = "MOD", mod_revision = -1 } },
    success = { { request_put = { key = "a", value = "\255", prev_kv = true } }, { request_txn = {} } } }

  it("decodes what it has encoded", function()
    assert.equal("\10\3\10\1a", wire.encode(WATCH, "request", { create_request = { key = "a" } }))
    assert.same(txn, wire.decode(TXN, "request", wire.encode(TXN, "request", txn)))
  end)

  it("reads packed fields and unknown enums, and skips unknown fields", function()
    assert.same({ create_request = { filters = { "NODELETE", 9 } } },
      wire.decode(WATCH, "request", "\10\4\42\2\1\9\120\1"))
  end)

  it("returns a table or a message for damaged bytes", function()
    local bytes = wire.encode(TXN, "request", txn)
    for at = 1, #bytes do
      for byte = 0, 255 do
        local message, why = wire.decode(TXN, "request", bytes:sub(1, at - 1) .. string.char(byte) .. bytes:sub(at + 1))
        assert(type(message) == "table" or why == "the message is not valid protobuf")
      end
    end
    assert.is_nil((wire.decode(TXN, "request", bytes:sub(1, -2))))
    assert.same({ nil, "unknown call" }, { wire.decode("/other", "request", "") })
  end)

  it("names a field that it cannot encode", function()
    assert.error_matches(function() wire.encode(TXN, "request", { other = 1 }) end, "other: unknown field")
    assert.error_matches(function() wire.encode(TXN, "request", { compare = { { key = 1 } } }) end, "key: cannot")
  end)
end)
