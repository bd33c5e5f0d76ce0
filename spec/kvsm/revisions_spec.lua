-- Tests the write counts, the last change, the compaction mark, and the transactions for etcd's API.
local etcd_txn = require "spec.support.etcd_txn"
local operations = require "spec.support.operations"
local past = require "native.past"
local state_machine = require "spec.support.state_machine"
local types = require "native.types"

local sm, apply

local function open(level)
  before_each(function()
    sm, apply = state_machine.open { history_bytes = 1 << 20 }
    apply { op = "level", level = level }
  end)
  after_each(function() sm:close() end)
end

local function put(key, value) return apply { op = "put", key = key, value = value or "1" } end
local function entry(key) return past.read(sm, { first = key, before = "" }).first end
local function writes(key) return tonumber(entry(key):match "(%d+) %d+$") end

describe("below level 7, the state", function()
  open(6)

  it("stores no write counts, so that a key counts as 1 or 2 after the upgrade", function()
    put "once"
    for _ = 1, 5 do put "often" end
    apply { op = "mput", entries = { { key = "repeated", value = "1" }, { key = "repeated", value = "2" } } }
    assert.is_nil(sm:snapshot():find "writes")
    local before <const> = sm:stats().keys_digest
    apply { op = "level", level = 7 }
    assert.equal(before, sm:stats().keys_digest)
    assert.same({ 1, 2, 1 }, { writes "once", writes "often", writes "repeated" })
    put "once"
    put "often"
    assert.same({ 2, 3 }, { writes "once", writes "often" })
  end)

  it("reports the applied index as the last change, which the upgrade does not decrease", function()
    put "k"
    sm:apply_noop(3)
    assert.equal(3, past.info(sm).last_change)
    for _ = 1, 2 do apply { op = "level", level = 7 } end
    assert.equal(4, past.info(sm).last_change)
  end)
end)

describe("the write count and the last change", function()
  open(7)

  for row in operations.each() do
    it("follow what the operation " .. row.name .. " does to the keys", function()
      for at = 2, #operations.PREPARATION do apply(operations.PREPARATION[at]) end
      for _ = 1, 3 do put("k", "5") end
      local before <const>, old <const> = sm:stats(), entry "k"
      local index <const> = before.last_applied + 1
      assert.is_true(apply(operations.command(row)).ok)
      assert.equal(sm:stats().keys_digest == before.keys_digest and index - 1 or index, past.info(sm).last_change)
      if sm:get "k" then assert.equal(select(3, sm:get "k") == index and 5 or 4, writes "k") end
      assert.equal(old, past.read(sm, { first = "k", at = index - 1 }).first)
    end)
  end

  it("ignore retries, failed writes, and deletions of nothing", function()
    for _ = 1, 2 do apply { op = "put", key = "k", value = "1", client_id = "c", seq = 1 } end
    apply { op = "cas", key = "k", expected = "x", value = "2" }
    apply(etcd_txn { { compare = "k", version = 9 }, { put = "k" }, { delete = "l", before = "z", otherwise = true } })
    assert.same({ 1, 2 }, { writes "k", past.info(sm).last_change })
  end)

  it("count each write within one command, and begin again after the key has expired", function()
    apply { op = "mput", entries = { { key = "k", value = "1" }, { key = "k", value = "2" } } }
    assert(sm:restore(sm:snapshot()))
    assert.equal("k=2 2 2 2 0", entry "k")
    apply { op = "put", key = "k", value = "3", ttl_ms = 500 }
    apply { op = "time", elapsed_ms = 501 }
    assert.same({ 4, { "k=3 2 3 3 3" } }, { past.info(sm).last_change, past.previous(sm, 3) })
    put "k"
    assert.equal(1, writes "k")
  end)

  it("take no memory before the third write of a key, and never count as data", function()
    for _, head_bytes in ipairs { 16, 16, 24, 24 } do
      put "k"
      assert.same({ 2 + head_bytes, 2 }, { past.info(sm).map_bytes, sm:stats().bytes })
    end
    apply { op = "delete_prefix", prefix = "", limit = 1 }
    assert.equal(0, sm:stats().bytes)
  end)
end)

describe("the compaction mark", function()
  open(7)

  it("moves only forward and up to the last change, is part of the digest, and frees nothing", function()
    for _ = 1, 3 do put "k" end
    local digest <const> = sm:stats().digest
    assert.equal("out_of_range", apply({ op = "compact", mark = 5 }).err_code)
    assert.equal(digest, sm:stats().digest)
    assert.is_true(apply({ op = "compact", mark = 4 }).ok)
    assert.is_not_equal(digest, sm:stats().digest)
    for mark = 3, 4 do assert.equal("compacted", apply({ op = "compact", mark = mark }).err_code) end
    assert.same({ 4, 3 }, { past.info(sm).mark, #sm:changes(0) })
  end)
end)

describe("a transaction for etcd's API", function()
  open(7)

  -- Returns the result and the number of parts. Checks that readers see the old state between the parts.
  local function apply_in_parts(items)
    local function seen() return { sm:stats(), past.info(sm).last_change, past.read(sm, {}).count } end
    local before <const> = seen()
    for parts = 1, 100 do
      local result <const> = sm:apply_part(before[1].last_applied + 1, etcd_txn(items))
      if result then return result, parts end
      assert.same(before, seen())
    end
  end

  it("compares five targets with four relations; a missing key is 0, and has no value", function()
    apply { op = "lease", ttl_ms = 900 }
    for _ = 1, 4 do apply { op = "put", key = "k", value = "4", lease = 2 } end
    for target, actual in pairs { version = 4, created = 3, modified = 6, lease = 2, value = 4 } do
      for key, left in pairs { k = actual, missing = 0 } do
        for right = -1, 7 do
          local holds <const> = { ["="] = left == right, [">"] = left > right, ["<"] = left < right }
          holds["~="] = left ~= right
          for relation, expected in pairs(holds) do
            local item <const> = { compare = key, is = relation, [target] = target == "value" and right .. "" or right }
            assert.equal(expected and (key == "k" or target ~= "value"), apply(etcd_txn { item }).succeeded)
          end
        end
      end
    end
  end)

  it("changes nothing if a put of its branch is impossible", function()
    put "d"
    local digest <const> = sm:stats().digest
    for item, code in pairs {
      [{ put = "x", lease = 99 }] = "lease_not_found", [{ put = "x", keeps_value = true }] = "not_found",
      [{ put = "x", keeps_lease = true }] = "not_found", [{ put = "a" }] = "bad_request",
      [{ put = "dd" }] = "bad_request", [{ put = "\xff" }] = "bad_request", [{ put = "" }] = "bad_request",
    } do
      assert.equal(code, apply(etcd_txn { { put = "a" }, { delete = "d", before = "e" }, item }).err_code)
      assert.equal(digest, sm:stats().digest)
    end
    assert.is_true(apply(etcd_txn { { put = "a" }, { put = "a", lease = 99, otherwise = true } }).ok)
  end)

  it("deletes large ranges in parts, counts each, and keeps the earlier state for the response", function()
    for n = 1000, 2999 do put("k" .. n) end
    local result <const>, parts <const> = apply_in_parts {
      { compare = "a", version = 0 }, { put = "a" }, { delete = "k", before = "k1512" }, { delete = "k2999" },
      { delete = "k", before = "k2900\0" }, { delete = "k2950", before = "a" }, { read = true },
    }
    assert.same({ ok = true, succeeded = true, last_change = 2001, deletions = { 512, 1, 1389, 0 } }, result)
    assert.same({ 4, 99, 1 }, { parts, sm:stats().keys, writes "a" })
    assert.equal(2000, past.read(sm, { is_before = true }).count)
  end)

  it("deletes the guests of a deleted key in parts", function()
    apply { op = "put", key = "host", value = "", ttl_ms = 900 }
    for n = 1, 600 do apply(etcd_txn { { put = "guest" .. n, lease = 2 } }) end
    local result <const>, parts <const> = apply_in_parts { { delete = "host" } }
    assert.same({ { 1 }, 2, 0 }, { result.deletions, parts, sm:stats().keys })
  end)

  it("rewrites large values that it keeps in parts", function()
    local value <const>, items <const> = ("x"):rep(1 << 19), {}
    for n = 1, 6 do
      put("k" .. n, value)
      items[n] = { put = "k" .. n, keeps_value = true }
    end
    assert.equal(3, select(2, apply_in_parts(items)))
    for n = 1, 6 do assert.is_true(entry("k" .. n) == ("k%d=%s %d 8 2 0"):format(n, value, n + 1)) end
  end)
end)

describe("the deletion of a range", function()
  open(6)

  for _, command in ipairs {
    { op = "delete_prefix", prefix = "k", limit = 7 },
    { op = "consul_txn", ops = { { verb = "delete-tree", key = "k" } } },
  } do
    it("takes a part for each MiB of values, from level 7 on: " .. command.op, function()
      for _, case in ipairs { { level = 6, parts = 1 }, { level = 7, parts = 4 } } do
        apply { op = "level", level = case.level }
        for n = 1, 7 do put("k" .. n, ("x"):rep(1 << 19)) end
        for part = 1, case.parts do
          assert.equal(7, sm:stats().keys)
          assert.equal(part == case.parts, sm:apply_part(sm:stats().last_applied + 1, command) ~= nil)
        end
        assert.equal(0, sm:stats().keys)
      end
    end)
  end

  it("is estimated with its values, which are copied into the history", function()
    for n = 1, 4 do put("k" .. n, ("x"):rep(100 * 2048)) end
    for command, work in pairs {
      [etcd_txn { { delete = "k", before = "k4" } }] = 300, [{ op = "delete_prefix", prefix = "k", limit = 2 }] = 200,
      [{ op = "consul_txn", ops = { { verb = "delete-tree", key = "k" } } }] = 400,
    } do
      assert.near(work, past.work(sm, types.encode_command(command)), 10)
    end
  end)
end)
