-- Pins the effect of commands at the released command level 3, where level 4 differs. A program with level 3 has
-- computed the digest from this log.
local kvsm = require "native.kvsm"

local LOG <const> = {
  { op = "level", level = 3 },
  { op = "tokens", value = "", if_modified = 0 },
  { op = "put", key = "lock", value = "a", ttl_ms = 9000, client_id = "c", seq = 1 },
  { op = "put", key = "lock", value = "a", ttl_ms = 9000, client_id = "c", seq = 1, token = 5 }, -- is no retry
  { op = "put", key = "progress", value = "1", lease = 4, client_id = "d", seq = 1 },
  { op = "txn", ["if"] = { { key = "none", exists = true } }, client_id = "e", seq = 1 },
  { op = "delete", key = "lock" }, -- the other key keeps the lease alive
  { op = "renew", lease = 4, client_id = "f", seq = 1 },
}

describe("the released level 3", function()
  it("keeps the effect of its commands, and its digest", function()
    local sm <close> = kvsm.new()
    for index, command in ipairs(LOG) do sm:apply(index, command) end
    assert.equal("e8342adb73b6935009f1c33f1128a446", sm:stats().digest)
    assert.equal("1", (sm:get "progress"))
  end)
end)
