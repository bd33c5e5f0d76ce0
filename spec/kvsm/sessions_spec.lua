-- Tests sessions, marks and lock delays in the state machine, and how they meet the native commands.
local state_machine = require "spec.support.state_machine"

local A <const>, B <const> = "00000000-0000-0000-0000-00000000000a", "ffffffff-ffff-ffff-ffff-ffffffffffff"

local function create(session, fields)
  fields = fields or {}
  fields.op, fields.session, fields.ttl_ms = "session_create", session, fields.ttl_ms or 10000
  return fields
end

local function txn(...) return { op = "consul_txn", ops = { ... } } end
local function lock(key, session) return txn { verb = "lock", key = key, value = "v", flags = 7, session = session } end

local function pass(apply, ms)
  for left = ms, 1, -1000 do apply { op = "time", elapsed_ms = math.min(left, 1000) } end
end

-- Applies a command part by part. Checks that readers see no change before the last part.
local function apply_in_parts(sm, command, observe)
  local before <const>, index <const> = { sm:stats(), observe() }, sm:stats().last_applied + 1
  local parts = 1
  while not sm:apply_part(index, command) do
    assert.same(before, { sm:stats(), observe() })
    parts = parts + 1
  end
  assert.is_true(parts > 2)
end

describe("a held key", function()
  it("keeps its holder, but not its flags, through every native write", function()
    for _, command in ipairs {
      { op = "put", key = "k", value = "w" }, { op = "cas", key = "k", expected = "v", value = "w" },
      { op = "mput", entries = { { key = "k", value = "w" } } },
      { op = "txn", ["then"] = { { put = "k", value = "w" } } },
    } do
      local sm <close>, apply = state_machine.open()
      apply(create(A))
      apply(lock("k", A))
      assert.same({ flags = 7, lock_index = 1, session = A }, sm:marks "k")
      assert.is_true(apply(command).ok)
      assert.same({ flags = 0, lock_index = 0, session = A }, sm:marks "k")
    end
  end)

  it("leaves its session through every native deletion, without a lock delay", function()
    for _, command in ipairs {
      { op = "delete", key = "k" }, { op = "mdelete", keys = { "k" } },
      { op = "delete_prefix", prefix = "", limit = 9 }, { op = "txn", ["then"] = { { delete = "k" } } },
      { op = "release", lease = 3 }, { op = "time", elapsed_ms = 501 },
    } do
      local sm <close>, apply = state_machine.open()
      apply(create(A, { deletes_keys = true, delay_ms = 5000 }))
      apply(lock("k", A))
      apply { op = "put", key = "k", value = "v", ttl_ms = 500 }
      apply(command)
      assert.same({ flags = 0, lock_index = 0 }, sm:marks "k")
      apply { op = "put", key = "k", value = "new" }
      apply { op = "session_destroy", session = A }
      assert.equal("new", (sm:get "k"))
      assert.not_matches("delayed", sm:snapshot())
    end
  end)

  it("keeps its lease when its session ends, and loses it with a write of Consul's API", function()
    local sm <close>, apply = state_machine.open()
    apply(create(A))
    apply(lock("k", A))
    apply { op = "put", key = "k", value = "v", ttl_ms = 5000 }
    apply { op = "session_destroy", session = A }
    assert.same({ "v", 2, 4, 3, 5000 }, { sm:get "k" })
    apply(txn { verb = "set", key = "k", value = "v" })
    assert.same({ "v", 2, 5 }, { sm:get "k" })
    assert.is_nil(sm:lease(3))
  end)
end)

describe("a session", function()
  it("ends in the first entry after twice its TTL, which the history shows", function()
    local sm <close>, apply = state_machine.open { history_bytes = 4096 }
    apply(create(A))
    apply(create(B, { deletes_keys = true }))
    apply(lock("a", A))
    apply(lock("b", B))
    pass(apply, 20000)
    assert.equal(2, #sm:sessions())
    pass(apply, 1)
    assert.same({}, sm:sessions())
    assert.same({ { index = 25, { key = "a", value = "v", created = 3 }, { key = "b", expired = true } } },
      sm:changes(4))
    assert.same({ flags = 7, lock_index = 1 }, sm:marks "a")
  end)

  it("leaves a lock delay of at most 60 s, which outlasts the key and then leaves no trace", function()
    local sm <close>, apply = state_machine.open()
    apply(create(A, { delay_ms = 90000, deletes_keys = true }))
    apply(create(B, { ttl_ms = 60000 }))
    apply(lock("k", A))
    apply { op = "session_destroy", session = A }
    pass(apply, 60000)
    assert.equal("delayed", apply(lock("k", B)).results[1].outcome)
    pass(apply, 1)
    assert.not_matches("delayed", sm:snapshot())
    assert.is_true(apply(lock("k", B)).ok)
  end)

  it("cannot be replaced by another one with its id", function()
    local sm <close>, apply = state_machine.open()
    apply(create(A, { name = "first" }))
    assert.equal("id_used", apply(create(A, { name = "second" })).err_code)
    assert.equal("first", sm:sessions()[1].name)
  end)

  it("with many keys ends at one moment for readers, together with the leases of that entry", function()
    for _, ending in ipairs { { op = "session_destroy", session = A }, { op = "time", elapsed_ms = 1 } } do
      local sm <close>, apply = state_machine.open()
      apply(create(A, { delay_ms = 1000 }))
      apply { op = "put", key = "leased", value = "v", ttl_ms = 20000 }
      for i = 1, 1200 do apply(lock(("k%04d"):format(i), A)) end
      pass(apply, 20000)
      apply_in_parts(sm, ending, function() return sm:marks "k0001", sm:sessions(), sm:leases(), sm:get "leased" end)
      assert.same({ {}, { flags = 7, lock_index = 1 } }, { sm:sessions(), sm:marks "k1200" })
      assert.equal(1200, select(2, sm:snapshot():gsub('"delayed"', "")))
    end
  end)
end)

describe("a transaction of Consul's API", function()
  it("deletes a large tree at one moment for readers", function()
    local sm <close>, apply = state_machine.open()
    for i = 1, 1200 do apply { op = "put", key = "t/" .. i, value = "v" } end
    apply_in_parts(sm,
      txn({ verb = "set", key = "a" }, { verb = "delete-tree", key = "t/" }, { verb = "set", key = "t/" }),
      function() return sm:mget { "a", "t/1", "t/999" } end)
    assert.equal(2, sm:stats().keys)
  end)

  it("deletes the guests of a lease at one moment for readers", function()
    for _, verb in ipairs { "delete", "delete-cas" } do
      local sm <close>, apply = state_machine.open()
      apply { op = "level", level = 5 }
      apply { op = "put", key = "host", value = "v", ttl_ms = 5000 }
      for i = 1, 1200 do apply { op = "put", key = "g" .. i, value = "v", lease = 2 } end
      apply_in_parts(sm, txn { verb = verb, key = "host", index = 2 }, function() return sm:mget { "host", "g1" } end)
      assert.equal(0, sm:stats().keys)
    end
  end)

  it("changes nothing if an operation fails because of an earlier one", function()
    local sm <close>, apply = state_machine.open()
    apply(create(A))
    apply(create(B))
    apply { op = "put", key = "t/a", value = "v" }
    local before <const> = sm:stats().digest
    for outcome, command in pairs {
      no_key = txn({ verb = "delete-tree", key = "t" }, { verb = "get", key = "t/a" }),
      other_holder = txn({ verb = "lock", key = "k", session = A }, { verb = "lock", key = "k", session = B }),
      other_index = txn({ verb = "set", key = "t/a", value = "w" }, { verb = "cas", key = "t/a", index = 3 }),
    } do
      local results <const> = apply(command).results
      assert.same({ 1, 1, outcome, before }, { #results, results[1].position, results[1].outcome, sm:stats().digest })
    end
  end)

  it("stores nothing more than a native write for a key without marks", function()
    local native <close>, put = state_machine.open()
    local consul <close>, apply = state_machine.open()
    put { op = "put", key = "k", value = "1" }
    put { op = "put", key = "k", value = "2" }
    apply(txn { verb = "set", key = "k", value = "1", flags = 1 })
    apply(txn { verb = "set", key = "k", value = "2" })
    assert.equal(native:snapshot(), consul:snapshot())
  end)
end)
