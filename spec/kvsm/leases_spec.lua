-- Tests leases in the state machine. The cluster time advances only through the command `time`.
local kvsm = require "native.kvsm"
local queries = require "native.kvsm_queries"
local types = require "native.types"
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"

local FURTHER <const>, STEP <const> = 1 << 52, 1 << 17 -- LEASE_FURTHER and LEASE_STEP of src/types/command.h
local LEASE_NOT_FOUND <const> = {
  ok = false, err_code = "lease_not_found", err_msg = "lease: does not exist; it may have expired or been released",
}

local machine <const> = state_machine.open

local function pass(apply, ms)
  while ms > 0 do
    local step <const> = math.min(ms, 1000)
    assert.is_true(apply({ op = "time", elapsed_ms = step }).ok)
    ms = ms - step
  end
end

local function put(key, fields)
  local command <const> = { op = "put", key = key, value = "v" }
  for name, value in pairs(fields or {}) do command[name] = value end
  return command
end

local function entries(count, fields)
  local list <const> = {}
  for i = 1, count do
    list[i] = { key = ("k%06d"):format(i), value = "v" }
    for name, value in pairs(fields) do list[i][name] = value end
  end
  return list
end

-- Restores a snapshot of `sm` into a new state machine, and compares the two state machines.
local function assert_restores(sm)
  local copy <close> = kvsm.new()
  local text <const> = sm:snapshot()
  assert(copy:restore(text))
  assert.same(sm:stats(), copy:stats())
  assert.equal(text, copy:snapshot())
  local expected <const>, found <const> = sm:leases(), copy:leases()
  expected.ended, found.ended = nil, nil
  assert.same(expected, found)
end

describe("a lease", function()
  it("ends only after its TTL, and then deletes its keys", function()
    local sm <close>, apply = machine()
    pass(apply, 123)
    assert.same({ ok = true, lease = 2, ttl_ms = 5000 }, apply { op = "lease", ttl_ms = 5000 })
    assert.same({ ok = true, modified = 3, lease = 2, expires_in_ms = 5000 }, apply(put("a", { lease = 2 })))
    pass(apply, 2000)
    assert.equal(3000, apply(put("b", { lease = 2 })).expires_in_ms)
    apply(put "c")
    pass(apply, 3000)
    assert.same({ ttl_ms = 5000, expires_in_ms = 0, keys = 2 }, sm:lease(2))
    assert.same({ "v", 3, 3, 2, 0 }, { sm:get "a" })
    pass(apply, 1)
    assert.is_nil(sm:lease(2))
    assert.same({ nil, nil, "v" }, { (sm:get "a"), (sm:get "b"), (sm:get "c") })
    assert.equal(1, sm:leases().ended)
    assert_restores(sm)
  end)

  it("can be renewed until its deadline, but not later", function()
    local sm <close>, apply = machine()
    apply { op = "lease", ttl_ms = 1000 }
    for _ = 1, 5 do
      pass(apply, 1000)
      assert.same({ ok = true, lease = 1, ttl_ms = 1000 }, apply { op = "renew", lease = 1 })
      assert.equal(1000, sm:lease(1).expires_in_ms)
    end
    pass(apply, 1001)
    assert.same(LEASE_NOT_FOUND, apply { op = "renew", lease = 1 })
  end)

  it("can be used only by commands that have its owner's token, an admin token, or no token", function()
    local sm <close>, apply = machine()
    apply { op = "lease", ttl_ms = 1000, token = 7 }
    assert.matches('"ttl_ms":1000,"token":7}', sm:snapshot(), 1, true)
    assert_restores(sm)
    for _, command in ipairs {
      put("a", { lease = 1 }), { op = "mput_leased", entries = entries(1, { lease = 1 }) },
      { op = "txn", ["then"] = { { put = "b", value = "v", lease = 1 } } }, { op = "renew", lease = 1 },
    } do
      command.token = 8
      assert.same(LEASE_NOT_FOUND, apply(command))
      command.is_admin = true
      assert.is_true(apply(command).ok)
      command.token, command.is_admin = 7, nil
      assert.is_true(apply(command).ok)
      command.token = nil
      assert.is_true(apply(command).ok)
    end
    assert.same(LEASE_NOT_FOUND, apply { op = "release", lease = 1, token = 8 })
    assert.same({ ok = true, deleted = 3 }, apply { op = "release", lease = 1, token = 7 })
  end)

  it("deletes its keys when it is released", function()
    local sm <close>, apply = machine()
    apply { op = "lease", ttl_ms = 1000 }
    apply(put("a", { lease = 1 }))
    apply(put("b", { lease = 1 }))
    assert.same({ ok = true, deleted = 2 }, apply { op = "release", lease = 1 })
    assert.same(LEASE_NOT_FOUND, apply { op = "release", lease = 1 })
    assert.equal(0, sm:stats().keys)
    assert.equal(0, sm:leases().leases)
  end)

  it("records in the history whether its keys expired or were deleted", function()
    local sm <close> = kvsm.new { history_bytes = 4096 }
    sm:apply(1, put("a", { ttl_ms = 500 }))
    sm:apply(2, put("b", { ttl_ms = 900 }))
    sm:apply(3, { op = "time", elapsed_ms = 501 })
    sm:apply(4, { op = "time", elapsed_ms = 1 })
    sm:apply(5, { op = "release", lease = 2 })
    assert.same({
      { index = 3, { key = "a", expired = true } }, { index = 5, { key = "b" } },
    }, sm:changes(2))
  end)

  it("of a key is replaced or removed by the next write to the key", function()
    -- A row has the fields of the first write, the fields of the second write, and the expected lease of the key.
    for _, row in ipairs {
      { {}, {}, nil }, { {}, { lease = 1 }, 1 }, { {}, { ttl_ms = 500 }, 4 },
      { { lease = 1 }, {}, nil }, { { lease = 1 }, { lease = 1 }, 1 }, { { lease = 1 }, { lease = 2 }, 2 },
      { { lease = 1 }, { ttl_ms = 500 }, 4 },
      { { ttl_ms = 900 }, {}, nil }, { { ttl_ms = 900 }, { lease = 3 }, 3 }, { { ttl_ms = 900 }, { lease = 2 }, 2 },
      { { ttl_ms = 900 }, { ttl_ms = 500 }, 4 },
    } do
      for _, batch in ipairs { false, true } do
        local sm <close>, apply = machine()
        apply { op = "lease", ttl_ms = 700 }
        apply { op = "lease", ttl_ms = 800 }
        apply(put("k", row[1]))
        local second = put("k", row[2])
        if batch and next(row[2]) then
          local entry <const> = { key = "k", value = "v", lease = row[2].lease, ttl_ms = row[2].ttl_ms }
          second = { op = "mput_leased", entries = { entry } }
        end
        assert.is_true(apply(second).ok)
        assert.equal(row[3], (select(4, sm:get "k")))
        assert_restores(sm)
        pass(apply, 1000)
        pass(apply, 1000)
        assert.equal(row[3] == nil and "v" or nil, (sm:get "k"))
        assert.equal(0, sm:leases().leases)
        assert_restores(sm)
      end
    end
  end)

  it("of a key is removed by a cas and by a delete", function()
    local sm <close>, apply = machine()
    apply(put("k", { ttl_ms = 500 }))
    apply { op = "cas", key = "k", expected = "v", value = "w" }
    assert.same({ "w", 1, 2 }, { sm:get "k" })
    apply(put("d", { ttl_ms = 500 }))
    apply { op = "delete", key = "d" }
    apply(put "d")
    pass(apply, 1000)
    assert.same({ "w", "v" }, { (sm:get "k"), (sm:get "d") })
  end)

  it("ends when it loses its last key if a write granted it, but not if it was granted separately", function()
    local sm <close>, apply = machine()
    apply { op = "lease", ttl_ms = 900 }
    apply(put("a", { lease = 1 }))
    apply(put("b", { ttl_ms = 900 }))
    assert.equal(2, sm:leases().leases)
    apply { op = "mdelete", keys = { "a", "b" } }
    assert.equal(1, sm:leases().leases)
    assert.equal(0, sm:lease(1).keys)
    assert_restores(sm)
  end)

  it("can get a new key in the same batch in which it loses its last key", function()
    local sm <close>, apply = machine()
    apply(put("a", { ttl_ms = 900 }))
    assert.is_true(apply({ op = "mput_leased", entries = {
      { key = "a", value = "w" }, { key = "b", value = "v", lease = 1 },
    } }).ok)
    assert.same({ "w", 1, 2 }, { sm:get "a" })
    assert.same({ "v", 2, 2, 1, 900 }, { sm:get "b" })
    assert_restores(sm)
  end)

  it("is granted for each TTL in a batch or transaction", function()
    for _, op in ipairs { "mput_leased", "txn" } do
      local sm <close>, apply = machine()
      apply { op = "lease", ttl_ms = 900 }
      local list <const>, puts <const> = entries(2000, {}), {}
      for i, entry in ipairs(list) do
        if i % 4 == 1 then entry.ttl_ms = 500 + i end
        if i % 4 == 2 then entry.lease = 1 end
        puts[i] = { put = entry.key, value = "v", ttl_ms = entry.ttl_ms, lease = entry.lease }
      end
      local result <const> = apply { op = op, entries = list, ["then"] = puts }
      assert.is_nil(result.lease)
      if op == "txn" then
        assert.same({ modified = 2, lease = 2, expires_in_ms = 501 }, result.results[1])
        assert.same({ modified = 2, lease = 1, expires_in_ms = 900 }, result.results[2])
        assert.same({ modified = 2 }, result.results[3])
        assert.same({ modified = 2, lease = FURTHER + 2 * STEP + 2, expires_in_ms = 505 }, result.results[5])
      end
      assert.same({ "v", 2, 2, FURTHER + 2 * STEP + 500, 500 + 1997 }, { sm:get "k001997" })
      assert.equal(501, sm:leases().leases)
      assert_restores(sm)
      pass(apply, 701)
      assert.equal(2000 - 50, sm:stats().keys)
      pass(apply, 2000)
      for _ = 1, 3 do apply { op = "time", elapsed_ms = 0 } end
      assert.equal(1000, sm:stats().keys)
      assert.equal(0, sm:leases().leases)
    end
  end)

  it("has a unique number below 2^53, regardless of the index of its batch", function()
    local sm <close>, seen = machine(), {}
    for _, index in ipairs { 7, 8, 7 + (1 << 35), 1 << 50 } do
      local list <const> = entries(200, { ttl_ms = 500 })
      for _, entry in ipairs(list) do entry.key = entry.key .. index end
      sm:apply(index, { op = "mput_leased", entries = list })
      for _, entry in ipairs(list) do
        local lease <const> = select(4, sm:get(entry.key))
        assert.is_true(lease < 1 << 53 and not seen[lease])
        seen[lease] = true
      end
    end
    assert_restores(sm)
  end)

  it("need not exist if a transaction does not execute the operation that uses it", function()
    local sm <close>, apply = machine()
    local txn <const> = {
      op = "txn", ["if"] = { { key = "a", exists = true } }, ["then"] = { { put = "b", value = "1", lease = 7 } },
      ["else"] = { { put = "a", value = "1", ttl_ms = 900 }, { get = "a" } },
    }
    local created <const> = { modified = 1, lease = 1, expires_in_ms = 900 }
    assert.same({ created, { value = "1", modified = 1, lease = 1, expires_in_ms = 900 } }, apply(txn).results)
    assert.same(LEASE_NOT_FOUND, apply(txn))
    assert.equal(1, sm:stats().keys)
  end)

  it("deletes its keys when it ends, so that conditions on the old values and versions are false", function()
    local sm <close>, apply = machine()
    apply(put("k", { ttl_ms = 500 }))
    pass(apply, 501)
    for _, condition in ipairs { { modified = 1 }, { exists = true }, { value = "v" } } do
      condition.key = "k"
      local result <const> = apply { op = "txn", ["if"] = { condition }, ["then"] = { { put = "k", value = "w" } } }
      assert.same({ "condition_failed", 0 }, { result.err_code, result.modified })
    end
    assert.equal(0, sm:stats().keys)
  end)

  it("accepts TTLs from 500 ms to 10 years", function()
    local sm <close>, apply = machine()
    local most <const> = 10 * 365 * 24 * 3600 * 1000
    for _, ttl_ms in ipairs { 500, most } do
      assert.equal(ttl_ms, apply({ op = "lease", ttl_ms = ttl_ms }).ttl_ms)
      assert.equal(ttl_ms, apply(put("k", { ttl_ms = ttl_ms })).expires_in_ms)
    end
    for _, ttl_ms in ipairs { 1, 499, most + 1, math.maxinteger, math.mininteger, -1 } do
      local refused <const> = {
        ok = false, err_code = "bad_request", err_msg = "ttl_ms: expected 500 to 315360000000 (10 years)",
      }
      assert.same(refused, apply { op = "lease", ttl_ms = ttl_ms })
      assert.same(refused, apply(put("k", { ttl_ms = ttl_ms })))
    end
    for _, ttl_ms in ipairs { 0, 1, 499, most + 1, 1 << 62 } do
      assert.equal("bad_request", apply({ op = "mput_leased", entries = entries(1, { ttl_ms = ttl_ms }) }).err_code)
    end
    assert.equal("bad_request", apply({ op = "lease", ttl_ms = 0 }).err_code)
    assert.equal(3, sm:leases().leases)
  end)

  it("that does not exist causes an error, and the command changes nothing", function()
    local sm <close>, apply = machine()
    apply(put "a")
    local keys <const> = sm:stats().keys_digest
    for _, lease in ipairs { 1, 2, 99, math.maxinteger } do
      assert.same(LEASE_NOT_FOUND, apply(put("k", { lease = lease })))
      assert.same(LEASE_NOT_FOUND, apply { op = "renew", lease = lease })
      assert.same(LEASE_NOT_FOUND, apply { op = "release", lease = lease })
      local list <const> = entries(2000, {})
      list[2000].lease = lease
      assert.same(LEASE_NOT_FOUND, apply { op = "mput_leased", entries = list })
      local puts <const> = {}
      for i, entry in ipairs(list) do puts[i] = { put = entry.key, value = "v", lease = entry.lease } end
      assert.same(LEASE_NOT_FOUND, apply { op = "txn", ["then"] = puts })
    end
    assert.equal(keys, sm:stats().keys_digest)
  end)

  it("can protect a lock: no other client can create the lock's key before the lease ends", function()
    local sm <close>, apply = machine()
    local lock <const> = { ttl_ms = 1000, if_modified = 0 }
    assert.same({ ok = true, modified = 1, lease = 1, expires_in_ms = 1000 }, apply(put("lock", lock)))
    assert.equal("condition_failed", apply(put("lock", lock)).err_code)
    assert.equal(1, sm:leases().leases)
    pass(apply, 1001)
    local second <const> = apply(put("lock", lock))
    assert.is_true(second.ok and second.modified > 1)
  end)

  it("is granted only once if the request is retried", function()
    local sm <close>, apply = machine()
    local once <const> = { op = "lease", ttl_ms = 1000, client_id = "c", seq = 1 }
    apply(once)
    assert.same({ ok = true, lease = 1, ttl_ms = 1000, replay = "same" }, apply(once))
    local write <const> = put("k", { ttl_ms = 1000, client_id = "c", seq = 2 })
    apply(write)
    pass(apply, 10)
    local again <const> = apply(write)
    assert.same({ 3, 3, "same" }, { again.modified, again.lease, again.replay })
    assert.equal(990, sm:lease(3).expires_in_ms)
    -- A retry after the end of the lease gets the result of the first attempt, and writes nothing.
    apply { op = "lease", ttl_ms = 500 }
    local last <const> = put("l", { lease = 6, client_id = "c", seq = 3 })
    assert.is_true(apply(last).ok)
    pass(apply, 501)
    assert.is_true(apply(last).ok)
    assert.is_nil(sm:get "l")
  end)

  it("is part of the stored result, which is returned for any command with the same seq", function()
    local sm <close>, apply = machine()
    local commands <const> = {
      { op = "lease", ttl_ms = 9000 }, { op = "renew", lease = 1 }, put("a", { ttl_ms = 1000 }),
      put("b", { lease = 1 }), put("c", {}),
    }
    for seq, first in ipairs(commands) do
      first.client_id, first.seq = "c", seq
      local expected <const> = apply(first)
      expected.replay, expected.modified = "same", nil
      pass(apply, 10)
      assert_restores(sm)
      for _, second in ipairs(commands) do
        second.client_id, second.seq = "c", seq
        local result <const> = apply(second)
        result.modified = nil
        assert.same(expected, result)
      end
    end
  end)

  it("is not part of the stored result at command level 2, so that older members have the same state", function()
    local sm <close>, apply = machine()
    local once <const> = { op = "lease", ttl_ms = 1000, client_id = "c", seq = 1 }
    apply { op = "level", level = 2 }
    apply(once)
    assert.same({ ok = true, lease = 2, ttl_ms = 1000, replay = "same" }, apply(once))
    assert.matches('"reply":{"ok":true}}', sm:snapshot(), 1, true)
  end)

  it("ends before leases with later deadlines; one command removes at most 512 keys and leases in total", function()
    local sm <close>, apply = machine()
    for i = 1, 1200 do apply(put("k" .. i, { ttl_ms = 500 + i % 2 })) end
    pass(apply, 502)
    assert.equal(1200 - 256, sm:stats().keys) -- 256 keys and their 256 leases were removed
    assert.same({ nil, "v" }, { (sm:get "k2"), (sm:get "k1") })
    for _ = 1, 4 do apply { op = "time", elapsed_ms = 0 } end
    assert.equal(0, sm:stats().keys)
    assert.equal(502, sm:leases().time_ms)
  end)

  it("with many keys ends in several steps, but all its keys disappear together", function()
    for _, command in ipairs { { op = "time", elapsed_ms = 1 }, { op = "release", lease = 1 } } do
      local sm <close>, apply = machine()
      apply { op = "lease", ttl_ms = 500 }
      apply { op = "mput_leased", entries = entries(5000, { lease = 1 }) }
      pass(apply, 500)
      local stats <const>, steps = sm:stats(), 0
      repeat
        steps = steps + 1
        local result <const> = sm:apply_part(4, command)
        if not result then
          assert.same(stats, sm:stats())
          assert.same({ "v", 2, 2, 1, 0 }, { sm:get "k000001" })
          assert.equal(5000, #(sm:scan { limit = 10000 }))
        end
      until result
      assert.equal(10, steps)
      assert.equal(0, sm:stats().keys)
      assert.equal(0, sm:leases().leases)
      assert_restores(sm)
    end
  end)

  it("is unchanged for readers until a large command is complete", function()
    local keys <const> = {}
    for i, entry in ipairs(entries(2000, {})) do keys[i] = entry.key end
    for _, command in ipairs {
      { op = "mput_leased", entries = entries(4000, { lease = 1 }) }, { op = "mdelete", keys = keys },
      { op = "mput_leased", entries = entries(2000, { ttl_ms = 500 }) }, { op = "release", lease = 1 },
      { op = "delete_prefix", prefix = "k", limit = 5000 }, { op = "time", elapsed_ms = 1000 },
    } do
      local sm <close>, apply = machine()
      apply { op = "lease", ttl_ms = 900 }
      apply { op = "mput_leased", entries = entries(2000, { lease = 1 }) }
      local function read() return { sm:lease(1), table.concat(sm:lease_keys(1)), sm:leases(), sm:lease(3) } end
      local before <const> = read()
      while not sm:apply_part(3, command) do assert.same(before, read()) end
      assert.is_not_same(before, read())
    end
  end)

  it("accepts no further keys when it has 100000 keys #long", function()
    local sm <close>, apply = machine()
    apply { op = "lease", ttl_ms = 500 }
    apply { op = "mput_leased", entries = entries(100000, { lease = 1 }) }
    assert.equal("bad_request", apply(put("new", { lease = 1 })).err_code)
    local batch <const> = { op = "mput_leased", entries = { { key = "n", value = "", lease = 1 } } }
    assert.equal("bad_request", apply(batch).err_code)
    assert.is_true(apply(put("k000001", { lease = 1 })).ok)
    apply { op = "delete", key = "k000001" }
    assert.is_true(apply(put("new", { lease = 1 })).ok)
    assert.equal(100000, sm:lease(1).keys)
  end)
end)

describe("the lease of a key with a TTL", function()
  -- Returns a state machine in which the key "lock" has the lease 2, and this lease has `count` guests.
  local function with_guests(count)
    local sm <const>, apply = machine { history_bytes = 1 << 20 }
    apply { op = "level", level = 4 }
    apply(put("lock", { ttl_ms = 900, token = 7 }))
    apply { op = "mput_leased", entries = entries(count, { lease = 2 }) }
    return sm, apply
  end

  it("ends with this key, and deletes its other keys at the same moment", function()
    for _, command in ipairs {
      { op = "delete", key = "lock" }, { op = "mdelete", keys = { "lock" } },
      { op = "delete_prefix", prefix = "l", limit = 9 }, { op = "txn", ["then"] = { { delete = "lock" } } },
    } do
      local original <close> = with_guests(1200)
      local sm <close> = kvsm.new()
      assert(sm:restore(original:snapshot()))
      assert.same(original:stats(), sm:stats())
      local parts = 1
      while not sm:apply_part(4, command) do
        parts = parts + 1
        assert.same({ "v", "v", 1201 }, { (sm:get "lock"), (sm:get "k000001"), sm:lease(2).keys })
      end
      assert.equal(3, parts)
      assert.same(LEASE_NOT_FOUND, sm:apply(5, { op = "renew", lease = 2 }))
      assert.same({}, (sm:scan { prefix = "k" }))
      assert_restores(sm)
    end
  end)

  it("is listed until the command that ends it is complete", function()
    local sm <close> = with_guests(1200)
    local listed <const> = {}
    repeat
      local result <const> = sm:apply_part(4, { op = "delete", key = "lock" })
      listed[#listed + 1] = queries.lease_after(sm, 0)
    until result
    assert.same({ 2, 2, 0 }, listed)
  end)

  it("adds its other keys to the estimated work of a command that deletes this key", function()
    local few <close> = with_guests(1)
    local many <close> = with_guests(101)
    for _, command in ipairs {
      { op = "delete", key = "lock" }, { op = "mdelete", keys = { "missing", "lock" } },
      { op = "txn", ["then"] = { { delete = "lock" } } },
    } do
      local encoded <const> = types.encode_command(command)
      assert.equal(100, queries.work(many, encoded) - queries.work(few, encoded), command.op)
    end
  end)

  it("continues as an ordinary lease if this key is overwritten while the lease has other keys", function()
    for _, command in ipairs {
      put "lock", put("lock", { ttl_ms = 5000 }), { op = "cas", key = "lock", expected = "v", value = "w" },
      { op = "mput", entries = { { key = "lock", value = "w" } } },
      { op = "txn", ["then"] = { { put = "lock", value = "w" } } },
      { op = "txn", ["then"] = {
        { delete = "lock" }, { put = "lock", value = "w", lease = 2 }, { put = "lock", value = "w" },
      } },
    } do
      local sm <close>, apply = with_guests(2)
      assert.is_true(apply(command).ok)
      assert.same({ "k000001", "k000002" }, sm:lease_keys(2))
      assert_restores(sm)
      apply(put("later", { lease = 2 }))
      apply { op = "mdelete", keys = { "later", "lock", "k000001" } }
      assert.same({ "k000002" }, sm:lease_keys(2))
      assert.is_true(apply({ op = "renew", lease = 2 }).ok)
      apply { op = "time", elapsed_ms = 901 }
      assert.same({}, (sm:scan { prefix = "k" }))
    end
  end)

  it("ends if this key is overwritten while the lease has no other keys", function()
    local _ <close>, apply = with_guests(1)
    apply { op = "delete", key = "k000001" }
    apply(put "lock")
    assert.same(LEASE_NOT_FOUND, apply { op = "renew", lease = 2 })
  end)

  it("reports the deletion of its other keys to watchers, but not in the result", function()
    local sm <close>, apply = with_guests(1)
    assert.same({ ok = true, deleted = 1 }, apply { op = "delete", key = "lock" })
    assert.same({ { index = 4, { key = "lock" }, { key = "k000001" } } }, sm:changes(3))
  end)

  it("stays if another key leaves it, or if this key is written with the same lease", function()
    local sm <close>, apply = with_guests(2)
    apply { op = "delete", key = "k000001" }
    apply(put("lock", { lease = 2 }))
    assert.same({ "k000002", "lock" }, sm:lease_keys(2))
    assert.same({ ok = true, deleted = 2 }, apply { op = "release", lease = 2 })
    assert_restores(sm)
  end)
end)

describe("a state machine with leases", function()
  it("has no lease fields in its snapshot before the first command that uses leases", function()
    local sm <close>, apply = machine()
    apply(put "k")
    assert.is_nil(sm:snapshot():find("time_ms", 1, true))
    assert.is_nil(sm:snapshot():find("lease", 1, true))
  end)

  it("agrees with a simple model, and is the same after a restore at any time", seeded.run(function(random)
    local sm, apply = machine()
    -- `leases` maps each lease id to {deadline, ttl, own}. `keys` maps each key to its lease id, or to 0.
    local now, leases, keys, index = 0, {}, {}, 0
    local function own_ends(before)
      if not before or before == 0 or not leases[before].own then return end
      for _, lease in pairs(keys) do if lease == before then return end end
      leases[before] = nil
    end
    local function write(key, lease)
      local before <const> = keys[key]
      keys[key] = lease
      own_ends(before)
    end
    local function stop(id)
      leases[id] = nil
      for key, lease in pairs(keys) do if lease == id then keys[key] = nil end end
    end
    for _ = 1, 1500 do
      index = index + 1
      local key <const>, id <const> = "k" .. random.int(30), math.max(1, index - random.int(40))
      local kind <const> = random.int(1, 8)
      if kind == 1 then
        apply { op = "lease", ttl_ms = 500 + id }
        leases[index] = { deadline = now + 500 + id, ttl = 500 + id }
      elseif kind == 2 then
        apply(put(key, { ttl_ms = 700 }))
        leases[index] = { deadline = now + 700, ttl = 700, own = true }
        write(key, index)
      elseif kind == 3 then
        assert.equal(leases[id] ~= nil, apply(put(key, { lease = id })).ok)
        if leases[id] then write(key, id) end
      elseif kind == 4 then
        apply(put(key))
        write(key, 0)
      elseif kind == 5 then
        apply { op = "delete", key = key }
        write(key, nil)
      elseif kind == 6 then
        assert.equal(leases[id] ~= nil, apply({ op = "renew", lease = id }).ok)
        if leases[id] then leases[id].deadline = now + leases[id].ttl end
      elseif kind == 7 and random.chance(20) then
        assert.equal(leases[id] ~= nil, apply({ op = "release", lease = id }).ok)
        stop(id)
      else
        local ms <const> = random.int(0, 100)
        apply { op = "time", elapsed_ms = ms }
        now = now + ms
        for lease, fields in pairs(leases) do if fields.deadline < now then stop(lease) end end
      end
      local count = 0
      for lease, fields in pairs(leases) do
        count = count + 1
        assert.equal(math.max(0, fields.deadline - now), sm:lease(lease).expires_in_ms)
      end
      assert.same({ now, count }, { sm:leases().time_ms, sm:leases().leases })
      local found <const> = {}
      for _, entry in ipairs((sm:scan { limit = 100 })) do
        found[entry.key] = entry.lease or 0
        assert.equal(entry.lease, (select(4, sm:get(entry.key))))
      end
      assert.same(keys, found)
      if random.chance(3) then
        assert_restores(sm)
        local copy <const> = kvsm.new()
        assert(copy:restore(sm:snapshot()))
        sm:close()
        sm, apply = copy, function(command) return copy:apply(copy:stats().last_applied + 1, command) end
      end
    end
    sm:close()
  end))

  it("rejects a snapshot with invalid leases", function()
    local sm <close>, apply = machine()
    apply { op = "time", elapsed_ms = 10 }
    apply { op = "lease", ttl_ms = 500 }
    apply(put("k", { lease = 2 }))
    apply(put("l", { ttl_ms = 500 }))
    local text <const> = sm:snapshot()
    for _, change in ipairs {
      { '{"time_ms":10}\n', "" }, { '{"time_ms":10}', '{"time_ms":0}' }, { '{"time_ms":10}', '{"time_ms":11}' },
      { '"lease":2,"dead', '"lease":9,"dead' }, { '"deadline_ms":510', '"deadline_ms":511' },
      { '"ttl_ms":500', '"ttl_ms":499' }, { ',"ends_with_keys":true', "" }, { ',"lease":2}', ',"lease":3}' },
      { ',"lease":2}', "}" }, { '({"lease":2[^\n]*\n)({"lease":4[^\n]*\n)', "%2%1" },
    } do
      local changed <const>, count <const> = text:gsub(change[1], change[2], 1)
      assert.equal(1, count, change[1])
      local copy <close> = kvsm.new()
      assert.is_nil((copy:restore(changed)), change[1])
    end
  end)
end)
