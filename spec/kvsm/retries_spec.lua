-- Tests how the state machine uses the fingerprints of requests.
local kvsm = require "native.kvsm"
local state_machine = require "spec.support.state_machine"

local function put(value, fields)
  local command <const> = { op = "put", key = "k", value = value, client_id = "c", seq = 1, fingerprint = #value }
  for name, field in pairs(fields or {}) do command[name] = field end
  return command
end

local KEY <const> = { is_idempotency_key = true }

describe("a request with an Idempotency-Key", function()
  it("is compared with the stored request, also after a snapshot", function()
    for _, first in ipairs {
      { op = "put", key = "k", value = "v" }, { op = "put", key = "k", value = "v", ttl_ms = 900 },
      { op = "txn", ["if"] = { { key = "k", exists = true } } }, { op = "lease", ttl_ms = 900 },
    } do
      first.client_id, first.seq, first.fingerprint, first.is_idempotency_key = "c", 1, math.maxinteger, true
      local sm <close> = kvsm.new()
      local expected <const> = sm:apply(1, first)
      local restored <close> = kvsm.new()
      assert(restored:restore(sm:snapshot()))
      assert.same(sm:stats(), restored:stats())
      assert.equal("idempotency_key_reused", restored:apply(2, put("other", KEY)).err_code)
      assert.equal(sm:stats().digest, restored:stats().digest)
      expected.replay = "same"
      assert.same(expected, restored:apply(3, first))
    end
  end)

  it("is refused if a client with this id has sent a higher seq", function()
    local _ <close>, apply = state_machine.open()
    apply(put("a", { seq = 2 }))
    assert.equal("idempotency_key_reused", apply(put("a", KEY)).err_code)
  end)

  it("is a retry if the stored request has no fingerprint", function()
    local _ <close>, apply = state_machine.open()
    apply(put("a", { fingerprint = 0 }))
    assert.equal("same", apply(put("a", KEY)).replay)
  end)
end)

describe("a request with a client_id and a used seq", function()
  it("gets the stored result, even if its fingerprint differs", function()
    local sm <close>, apply = state_machine.open()
    apply(put "a")
    assert.equal("same", apply(put "other").replay)
    assert.equal("a", (sm:get "k"))
  end)
end)

describe("in a cluster that has tokens,", function()
  -- Applies the commands to a new state machine, and returns `replay` of the last result.
  local function replay_of(...)
    local _ <close>, apply = state_machine.open()
    local result = apply { op = "tokens", value = "", if_modified = 0 }
    for _, command in ipairs { ... } do result = apply(command) end
    return result.replay
  end

  it("a retry is recognized if only one of the attempts has a token", function()
    assert.equal("same", replay_of(put "a", put("a", { token = 5 })))
    assert.equal("same", replay_of(put("a", { fingerprint = 0 }), put("a", { token = 5 })))
    assert.equal("same", replay_of(put("bb", { token = 4 }), put("a", { token = 5 }), put "a"))
    assert.equal("same", replay_of(put("bb", { token = 5 }), put("a", { seq = 2 }), put("a", { seq = 2, token = 5 })))
  end)

  it("a different request with the same client_id and another token is applied", function()
    assert.is_nil(replay_of(put "a", put("bb", { token = 5 })))
    assert.is_nil(replay_of(put("a", { token = 5 }), put "bb"))
    assert.is_nil(replay_of(put("a", { seq = 2 }), put("a", { token = 5 })))
    assert.is_nil(replay_of(put("a", { token = 4 }), put("a", { token = 5 })))
    assert.is_nil(replay_of(put("a", { token = 5, client_id = "cc" }), put "a"))
    assert.is_nil(replay_of(put("a", { seq = 2 }), put("a", { token = 5 }), put("a", { seq = 2, token = 5 })))
  end)
end)
