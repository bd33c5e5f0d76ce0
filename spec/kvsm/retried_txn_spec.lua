-- Tests the results of retried transactions, which the state machine rebuilds from its history.
local kvsm = require "native.kvsm"
local random = require("spec.support.seeded").random

local KEYS <const> = { "a", "b", "c", "d/1", "d/2" }
local LARGE <const> = 1 << 26

local function apply(sm, command)
  return sm:apply(sm:stats().last_applied + 1, command)
end

-- Returns the number of parts that a command takes, and its results.
local function apply_in_parts(sm, command)
  for parts = 1, math.maxinteger do
    local result <const> = sm:apply_part(sm:stats().last_applied + 1, command)
    if result then return parts, result.results end
  end
end

local function open(history_bytes)
  local sm <const> = kvsm.new { history_bytes = history_bytes }
  apply(sm, { op = "level", level = 10 })
  return sm
end

local function txn_of(operations, fields)
  local txn <const> = { op = "txn", ["then"] = operations, client_id = "c", seq = 1, fingerprint = 1 }
  for name, field in pairs(fields or {}) do txn[name] = field end
  return txn
end

local function timeless(results)
  for _, result in ipairs(results or {}) do result.expires_in_ms = nil end
  return results
end

local function random_branch(lease)
  local operations <const> = {}
  for _, key in ipairs(KEYS) do
    local value <const> = tostring(random.int(1000))
    table.insert(operations, random.int(#operations + 1), { get = random.pick(KEYS) })
    if random.chance(50) then
      table.insert(operations, random.int(#operations + 1), random.pick {
        { delete = key }, { delete = key }, { add = key }, { add = key, ttl_ms = 900 }, { put = key, value = value },
        { put = key, value = value, ttl_ms = 900 }, { put = key, value = value, lease = lease },
      })
    end
  end
  return operations
end

-- Mixes transactions, other writes and retries. Returns the numbers of retries with and without results.
local function run(history_bytes, steps)
  local sm <close> = open(history_bytes)
  local done, with, without, lease = {}, 0, 0, nil
  for step = 1, steps do
    local txn <const> = txn_of(random_branch(lease), {
      ["if"] = { { key = random.pick(KEYS), exists = true } }, ["else"] = random_branch(lease), client_id = "c" .. step,
    })
    local results <const> = timeless(apply(sm, txn).results)
    if results then done[#done + 1] = { txn = txn, results = results } end
    lease = nil
    for _, result in ipairs(results or {}) do lease = result.lease or lease end
    apply(sm, random.pick {
      { op = "time", elapsed_ms = 500 }, { op = "delete_prefix", prefix = "d/", limit = 9 },
      { op = "release", lease = lease or 1 }, { op = "put", key = random.pick(KEYS), value = "7", lease = lease },
      { op = "put", key = "other", value = ("x"):rep(300) },
    })
    local original <const>, digest <const> = done[random.int(math.max(1, #done - 20), #done)], sm:stats().digest
    local replayed <const> = timeless(apply(sm, original.txn).results)
    assert(digest == sm:stats().digest, "a retry has changed the state")
    if replayed then assert.same(original.results, replayed) end
    if replayed then with = with + 1 else without = without + 1 end
  end
  return with, without
end

describe("a retried transaction", function()
  for _, steps in ipairs { 150, 10000 } do
    local tag <const> = steps > 150 and " #long" or ""
    it("gets its original results after random writes" .. tag, function()
      assert.same({ steps, 0 }, { run(LARGE, steps) })
    end)

    it("gets its original results or none from a small history" .. tag, function()
      assert.is_true(math.min(run(1500, steps)) > steps // 10)
    end)
  end

  it("gets no results unless its seq and its fingerprint are the stored ones", function()
    for _, case in ipairs {
      { {}, { fingerprint = 2 } }, { {}, { fingerprint = 0 } }, { { fingerprint = 0 }, {} }, { { seq = 2 }, {} },
      { { fingerprint = 0 }, { fingerprint = 0 } },
    } do
      local sm <close> = open(LARGE)
      apply(sm, txn_of({ { get = "a" } }, case[1]))
      local result <const> = apply(sm, txn_of({ { get = "a" } }, case[2]))
      assert.same({ true }, { result.succeeded, result.results })
    end
  end)

  it("does not get the results of another token", function()
    local sm <close> = open(LARGE)
    apply(sm, { op = "put", key = "a", value = "secret" })
    apply(sm, txn_of({ { get = "a" }, { delete = "a" } }, { token = 1 }))
    assert.is_nil(apply(sm, txn_of({ { get = "a" }, { delete = "a" } }, { token = 2 })).results[1].value)
  end)

  it("gets no results after a snapshot that covers it", function()
    local sm <close> = open(LARGE)
    local restored <close> = open(LARGE)
    local txn <const> = txn_of { { get = "a" }, { delete = "a" } }
    apply(sm, { op = "put", key = "a", value = "1" })
    apply(sm, txn)
    assert(restored:restore(sm:snapshot()))
    assert.is_nil(apply(restored, txn).results)
  end)

  it("gets no results if the history has its changes, but not the value that it has read", function()
    local sm <close>, txn <const> = open(1000), txn_of { { get = "a" }, { delete = "a" } }
    apply(sm, { op = "put", key = "a", value = ("x"):rep(2000) })
    apply(sm, txn)
    assert.is_nil(apply(sm, txn).results)
  end)

  it("gets the same omitted values, in several parts", function()
    local sm <close>, operations <const> = open(LARGE), {}
    for i = 1, 600 do
      apply(sm, { op = "put", key = "k" .. i, value = ("x"):rep(2000) })
      operations[i], operations[600 + i] = { get = "k" .. i }, { delete = "k" .. i }
    end
    local results <const> = apply(sm, txn_of(operations)).results
    assert.is_true(results[600].omitted)
    local validation_parts <const> = apply_in_parts(sm, txn_of(operations, { fingerprint = 2 }))
    local parts <const>, replayed <const> = apply_in_parts(sm, txn_of(operations))
    assert.is_true(parts > validation_parts)
    assert.same(results, replayed)
  end)

  it("gets the time that its lease has left", function()
    local sm <close>, txn <const> = open(LARGE), txn_of { { put = "a", value = "1", ttl_ms = 9000 } }
    apply(sm, txn)
    apply(sm, { op = "time", elapsed_ms = 500 })
    assert.equal(select(5, sm:get "a"), apply(sm, txn).results[1].expires_in_ms)
  end)

  it("gets no time left for a lease that has ended, or for a key without a lease", function()
    local sm <close> = open(LARGE)
    local txn <const> = txn_of {
      { put = "a", value = "1", ttl_ms = 9000 }, { put = "b", value = "1", ttl_ms = 5000 }, { put = "c", value = "1" },
    }
    apply(sm, { op = "release", lease = apply(sm, txn).results[2].lease })
    local results <const> = apply(sm, txn).results
    assert.is_true(results[1].expires_in_ms > 0)
    assert.same({ 0, 0 }, { results[2].expires_in_ms or 0, results[3].expires_in_ms or 0 })
  end)

  it("gets no results if the history shrinks between any two parts", function()
    local entries <const>, operations <const> = {}, {}
    for i = 1, 600 do entries[i], operations[i] = { key = "k" .. i, value = "1" }, { delete = "k" .. i } end
    for parts = 1, math.maxinteger do
      local sm <close>, txn <const> = open(LARGE), txn_of(operations)
      apply(sm, { op = "mput", entries = entries })
      apply(sm, txn)
      for _ = 1, parts do
        if sm:apply_part(sm:stats().last_applied + 1, txn) then return assert.is_true(parts > 2) end
      end
      sm:resize_history(1000)
      local result <const> = apply(sm, txn)
      assert.same({ true }, { result.succeeded, result.results })
    end
  end)

  it("gets no results if the search takes too long", function()
    local sm <close>, operations <const>, entries <const> = open(LARGE), {}, {}
    for i = 1, 1000 do
      operations[i] = { get = "missing" .. i }
      entries[i] = { key = i .. "/a/b/c/d/e/f/g", value = "" } -- so many folders saturate the key filter
    end
    assert.is_table(apply(sm, txn_of(operations)).results)
    for _ = 1, 10 do apply(sm, { op = "mput", entries = entries }) end
    assert.is_nil(apply(sm, txn_of(operations)).results)
  end)

  it("has a search limit that does not grow with its size #long", function()
    local sm <close>, operations <const>, entries <const> = open(LARGE), {}, {}
    for i = 1, 100000 do
      operations[i], entries[i] = { get = "k" .. i }, { key = "k" .. i, value = ("x"):rep(40) }
    end
    apply(sm, txn_of(operations))
    assert.equal(#operations, #apply(sm, txn_of(operations)).results)
    apply(sm, { op = "mput", entries = entries })
    assert.is_true(apply(sm, txn_of(operations)).results == nil)
  end)

  it("gets the values of 10,000 keys that it has deleted #long", function()
    local sm <close>, operations <const> = open(LARGE), {}
    for i = 1, 10000 do
      apply(sm, { op = "put", key = "k" .. i, value = "1" })
      operations[i], operations[10000 + i] = { get = "k" .. i }, { delete = "k" .. i }
    end
    assert.same(assert(apply(sm, txn_of(operations)).results), apply(sm, txn_of(operations)).results)
  end)

  it("gets its results in one part after a million changes of other keys #long", function()
    local sm <close>, entries <const> = open(LARGE), {}
    local txn <const> = txn_of { { get = "missing" }, { put = "a", value = "1" }, { get = "a" } }
    local results <const> = apply(sm, txn).results
    for i = 1, 1000 do entries[i] = { key = "other/" .. i, value = "0123456789" } end
    for _ = 1, 1000 do apply(sm, { op = "mput", entries = entries }) end
    apply(sm, { op = "delete", key = "a" })
    assert.same(results, sm:apply_part(sm:stats().last_applied + 1, txn).results)
  end)
end)
