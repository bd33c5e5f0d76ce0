local effort = require "spec.support.effort"
local kvsm = require "native.kvsm"
local kvsm_queries = require "native.kvsm_queries"
local members = require "native.members"
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"
local types = require "native.types"

local limits <const> = types.limits

local OK <const> = { ok = true }
local CAS_FAILED <const> = {
  ok = false, err_code = "cas_failed", err_msg = "the current value differs from the expected value",
}

-- Returns the result of a put or a cas that wrote a key at this index.
local function written(index)
  return { ok = true, modified = index }
end

local function replayed(result, kind)
  local copy = {}
  for field, value in pairs(result) do copy[field] = value end
  copy.replay = kind
  return copy
end

local machine <const> = state_machine.open

describe("kvsm", function()
  describe("put, get and delete", function()
    it("returns a value until its key is deleted [TestKVSM_PutGetDelete]", function()
      local sm <close>, apply = machine()
      assert.is_nil(sm:get("k"))
      assert.same(written(1), apply { op = "put", key = "k", value = "v" })
      assert.equal("v", sm:get("k"))
      assert.same(written(2), apply { op = "put", key = "k", value = "w" })
      assert.equal("w", sm:get("k"))
      assert.same({ ok = true, deleted = 1 }, apply { op = "delete", key = "k" })
      assert.is_nil(sm:get("k"))
      assert.same({ ok = true, deleted = 0 }, apply { op = "delete", key = "k" })
    end)

    it("stores values of any bytes and sizes", function()
      local sm <close>, apply = machine()
      for _, value in ipairs { "", "\0", "\255\254", ("x"):rep(1048576), "\n\"\\" } do
        apply { op = "put", key = "k", value = value }
        assert.equal(value, sm:get("k"))
      end
    end)
  end)

  describe("cas", function()
    it("writes only if the current value is the expected value [TestKVSM_CAS_SuccessAndFail]", function()
      local sm <close>, apply = machine()
      apply { op = "put", key = "k", value = "v" }
      assert.same(CAS_FAILED, apply { op = "cas", key = "k", expected = "x", value = "w" })
      assert.equal("v", sm:get("k"))
      assert.same(written(3), apply { op = "cas", key = "k", expected = "v", value = "w" })
      assert.equal("w", sm:get("k"))
    end)

    it("treats a missing key as an empty value", function()
      local sm <close>, apply = machine()
      assert.same(CAS_FAILED, apply { op = "cas", key = "k", expected = "x", value = "w" })
      assert.is_nil(sm:get("k"))
      assert.same(written(2), apply { op = "cas", key = "k", expected = "", value = "w" })
      assert.equal("w", sm:get("k"))
    end)
  end)

  describe("a condition", function()
    local function failed(modified)
      return { ok = false, err_code = "condition_failed", modified = modified, err_msg =
        "the condition is false; `modified` is the current version of the key (0: the key does not exist)" }
    end

    it("checks whether a key exists, or whether it has the given version", function()
      -- Each row has a condition, its result for a missing key, and its result for a key written at index 2.
      for _, row in ipairs {
        { { if_exists = true }, false, true },
        { { if_modified = 0 }, true, false },
        { { if_modified = 1 }, false, false },
        { { if_modified = 2 }, false, true },
        { { if_modified = 3 }, false, false },
        { { if_modified = math.maxinteger }, false, false },
      } do
        for op, ok in pairs { put = written(3), delete = { ok = true, deleted = 1 } } do
          for _, value in ipairs { false, "", "v" } do
            local sm <close>, apply = machine()
            apply { op = "put", key = "other", value = "v" }
            if value then apply { op = "put", key = "k", value = value } else apply { op = "delete", key = "k" } end
            local digest <const> = sm:stats().digest
            local result <const> = apply {
              op = op, key = "k", value = "new", if_exists = row[1].if_exists, if_modified = row[1].if_modified,
            }
            if value and row[3] or not value and row[2] then
              assert.is_true(result.ok)
              if value then assert.same(ok, result) end
              assert.equal(op == "put" and "new" or nil, (sm:get "k"))
            else
              assert.same(failed(value and 2 or 0), result)
              assert.equal(digest, sm:stats().digest)
            end
          end
        end
      end
    end)

    it("has the same result for a retry, even if the key has changed since", function()
      local _ <close>, apply = machine()
      local create <const> = { op = "put", client_id = "c", seq = 1, key = "k", value = "v", if_modified = 0 }
      assert.same(written(1), apply(create))
      assert.same(replayed(written(1), "same"), apply(create))
      apply { op = "put", key = "k", value = "w" }
      assert.same(replayed(written(1), "same"), apply(create))
      create.seq = 2
      assert.same(failed(3), apply(create))
      apply { op = "delete", key = "k" }
      assert.same(replayed(failed(3), "same"), apply(create))
      create.seq = 1
      assert.same(replayed(failed(3), "older"), apply(create))
    end)
  end)

  describe("the versions of a key", function()
    local function versions(sm, key) return { select(2, sm:get(key)) } end

    it("are the indices of the commands that created the key and last wrote it", function()
      local sm <close> = kvsm.new()
      sm:apply(5, { op = "put", key = "a", value = "1" })
      assert.same({ 5, 5 }, versions(sm, "a"))
      sm:apply(7, { op = "put", key = "a", value = "1" })
      assert.same({ 5, 7 }, versions(sm, "a"))
      sm:apply(8, { op = "put", key = "a", value = "longer" })
      assert.same({ 5, 8 }, versions(sm, "a"))
      sm:apply(9, { op = "put", key = "other", value = "1" })
      assert.same({ 5, 8 }, versions(sm, "a"))
    end)

    it("both change if the key is deleted and then written again", function()
      local sm <close> = kvsm.new()
      sm:apply(1, { op = "put", key = "a", value = "1" })
      sm:apply(2, { op = "delete", key = "a" })
      assert.same({}, versions(sm, "a"))
      sm:apply(3, { op = "put", key = "a", value = "1" })
      assert.same({ 3, 3 }, versions(sm, "a"))
      sm:apply(4, { op = "mdelete", keys = { "a" } })
      sm:apply(5, { op = "cas", key = "a", expected = "", value = "" })
      assert.same({ 5, 5 }, versions(sm, "a"))
    end)

    it("change with a cas only if the cas succeeds", function()
      local sm <close> = kvsm.new()
      sm:apply(1, { op = "put", key = "a", value = "" })
      sm:apply(2, { op = "cas", key = "a", expected = "x", value = "y" })
      assert.same({ 1, 1 }, versions(sm, "a"))
      sm:apply(3, { op = "cas", key = "a", expected = "", value = "y" })
      assert.same({ 1, 3 }, versions(sm, "a"))
    end)

    it("are the same for all keys that a batch creates, even if the batch contains a key twice", function()
      local sm <close> = kvsm.new()
      sm:apply(1, { op = "put", key = "a", value = "" })
      sm:apply(2, { op = "mput", entries = { { key = "a", value = "1" }, { key = "b", value = "2" },
        { key = "b", value = "3" } } })
      assert.same({ { 1, 2 }, { 2, 2 } }, { versions(sm, "a"), versions(sm, "b") })
    end)

    it("do not change when a request is retried", function()
      local sm <close> = kvsm.new()
      local put <const> = { op = "put", client_id = "c", seq = 1, key = "a", value = "1" }
      sm:apply(1, put)
      sm:apply(2, put)
      assert.same({ 1, 1 }, versions(sm, "a"))
    end)

    it("are not counted in the total size of keys and values", function()
      local sm <close> = kvsm.new()
      sm:apply(1, { op = "mput", entries = { { key = "a", value = "123" }, { key = "bc", value = "" } } })
      assert.equal(6, sm:stats().bytes)
      sm:apply(2, { op = "mdelete", keys = { "a", "bc" } })
      assert.equal(0, sm:stats().bytes)
    end)
  end)

  describe("the configuration of the cluster", function()
    local function configuration(...)
      local list = { cluster = 7 }
      for i, id in ipairs { ... } do
        list[i] = { id = id, host = "h", port = 1, number = i, start = 0, version = 0, level = 1, role = "voter" }
      end
      return members.encode(list)
    end

    it("is replaced as a whole, and changes the digest of the state, but not the digest of the keys", function()
      local sm <close>, apply = machine()
      apply { op = "put", key = "a", value = "1" }
      assert.same({ 0 }, { sm:members() })
      local before <const> = sm:stats()
      assert.same(OK, apply { op = "members", value = configuration("n1", "n2") })
      assert.same({ 2, configuration("n1", "n2") }, { sm:members() })
      local two <const> = sm:stats()
      assert.not_equal(before.digest, two.digest)
      assert.equal(before.keys_digest, two.keys_digest)
      apply { op = "members", value = configuration "n3" }
      assert.same({ 3, configuration "n3" }, { sm:members() })
      assert.not_equal(two.digest, sm:stats().digest)
      local other <close> = kvsm.new()
      other:apply(1, { op = "put", key = "a", value = "1" })
      other:apply(3, { op = "members", value = configuration "n3" })
      assert.equal(sm:stats().digest, other:stats().digest)
    end)

    it("frees the seq of a change that is taken back, and invents no reply for an earlier seq", function()
      local sm <close>, apply = machine()
      local cas <const> = { op = "cas", client_id = "c", seq = 6, key = "k", expected = "other", value = "v" }
      local function change(...) return { op = "members", client_id = "c", seq = 7, value = configuration(...) } end
      assert.equal("cas_failed", apply(cas).err_code)
      apply(change("n1", "n2"))
      apply(change "n1")
      local restored <close> = kvsm.new()
      assert(restored:restore(sm:snapshot()))
      for _, state in ipairs { sm, restored } do
        local late <const> = state:apply(4, cas)
        assert.same({ "timeout", "older" }, { late.err_code, late.replay })
        assert.same(OK, state:apply(5, change("n1", "n2")))
        assert.same({ ok = true, replay = "older" }, state:apply(6, cas))
      end
    end)
  end)

  describe("the list of access tokens", function()
    it("is replaced only if the command names the index at which the current list was written", function()
      local _ <close>, apply = machine()
      assert.same(OK, apply { op = "tokens", if_modified = 0, value = "" })
      for _, index in ipairs { 0, 2 } do
        assert.equal("change_in_progress", apply({ op = "tokens", if_modified = index, value = "" }).err_code)
      end
      assert.same(OK, apply { op = "tokens", if_modified = 1, value = "" })
    end)

    it("does not use up the seq of a command that names another index", function()
      local _ <close>, apply = machine()
      local function change(index)
        return { op = "tokens", client_id = "c", seq = 1, if_modified = index, value = "" }
      end
      assert.equal("change_in_progress", apply(change(9)).err_code)
      assert.same(OK, apply(change(0)))
      assert.same({ ok = true, replay = "same" }, apply(change(0)))
    end)
  end)

  describe("the level of the commands", function()
    it("starts at 1, and is part of the digest of the state", function()
      local sm <close>, apply = machine()
      local before <const> = sm:stats()
      assert.equal(1, before.level)
      assert.same(OK, apply { op = "level", level = 1 })
      assert.same({ 1, before.digest }, { sm:stats().level, sm:stats().digest })
      assert.equal(types.hash_hex(("<I4"):pack(1), 4 << 32), before.digest)
    end)
  end)

  describe("batches", function()
    it("write all entries, and return the number of deleted keys [TestKVSM_BatchPutBatchDelete]", function()
      local sm <close>, apply = machine()
      assert.same(OK, apply { op = "mput", entries = { { key = "a", value = "1" }, { key = "b", value = "2" } } })
      assert.same({ a = "1", b = "2" }, sm:mget { "a", "b", "c" })
      assert.same({ ok = true, deleted = 2 }, apply { op = "mdelete", keys = { "a", "c", "b" } })
      assert.same({}, sm:mget { "a", "b", "c" })
    end)

    it("become visible all at once, even if they are applied in many steps #long", function()
      local entries, keys, conditions, operations = {}, {}, {}, {}
      for i = 1, 5000 do
        keys[i] = ("k%04d"):format(i % 4000)
        entries[i] = { key = keys[i], value = "new" .. i }
        conditions[i] = { key = keys[i], exists = true }
        operations[i] = i % 2 == 0 and { get = keys[i] } or i < 3000 and { delete = keys[i] } or
          { put = keys[i], value = "newer" .. i }
      end
      local commands = {
        { op = "mput", client_id = "c", seq = 7, entries = entries },
        { op = "txn", client_id = "c", seq = 8, ["if"] = conditions, ["then"] = operations, ["else"] = {} },
        { op = "txn", client_id = "c", seq = 9, ["if"] = conditions, ["then"] = {}, ["else"] = operations },
        { op = "mdelete", client_id = "c", seq = 10, keys = keys },
        { op = "mput", client_id = "c", seq = 11, entries = entries },
        { op = "delete_prefix", client_id = "c", seq = 12, prefix = "k", limit = 4000 },
      }
      local sm <close>, apply = machine()
      local other <close>, apply_whole = machine()
      for _, put in ipairs { apply, apply_whole } do put { op = "put", key = "k0001", value = "old" } end
      for _, command in ipairs(commands) do
        local before, index = sm:stats(), sm:stats().last_applied + 1
        local value, list = sm:get "k0001", sm:scan { limit = 9999 }
        local result, parts = sm:apply_part(index, command), 1
        while not result do
          assert.same(before, sm:stats())
          assert.equal(value, sm:get "k0001")
          assert.same({ k0001 = value }, sm:mget { "k0001" })
          assert.equal(#list, #sm:scan { limit = 9999 })
          result, parts = sm:apply_part(index, command), parts + 1
        end
        -- delete_prefix takes fewer steps, because it has no items to validate first.
        assert.is_true(parts > (command.op == "delete_prefix" and 7 or 10))
        assert.same(apply_whole(command), result)
        assert.same(other:stats(), sm:stats())
        assert.equal(other:snapshot(), sm:snapshot())
        result.results = nil
        assert.same(replayed(result, "same"), apply(command))
        apply_whole(command)
      end
    end)

    it("take fewer parts in the replay after a start, and are never half visible", function()
      -- Applies a batch at index 1, and returns the number of parts of its execution.
      local function count_parts(items, replayed_index)
        local sm <close>, command <const> = machine(), { op = "mput", entries = {} }
        for i = 1, items do command.entries[i] = { key = ("k%05d"):format(i), value = "" } end
        kvsm_queries.expect_replay(sm, replayed_index)
        local parts = 1
        while not sm:apply_part(1, command) do
          assert.is_nil(sm:get "k00001")
          parts = parts + 1
        end
        assert.equal(items, sm:stats().keys)
        return parts - items // 512 -- the other parts validate the items
      end
      assert.equal(2, count_parts(1025, 0))
      assert.equal(1, count_parts(1025, 1))
      assert.equal(9, count_parts(8193, 1)) -- too large for one part
    end)

    it("keep their small parts in a replay while they can copy many bytes", function()
      local sm <close>, index = machine(), 0
      kvsm_queries.expect_replay(sm, 100)
      local function count_parts(prefix, items, value)
        local command <const>, parts = { op = "mput", entries = {} }, 1
        for i = 1, items do command.entries[i] = { key = prefix .. i, value = value } end
        index = index + 1
        while not sm:apply_part(index, command) do parts = parts + 1 end
        return parts - items // 512
      end
      assert.equal(2, count_parts("k", 1025, ("v"):rep(2100))) -- the new values are large
      assert.equal(2, count_parts("k", 1025, "")) -- the old ones are
      assert.equal(1, count_parts("k", 1025, ""))
    end)

    it("are discarded when a restore replaces the state before they are complete", function()
      local sm <close>, apply = machine()
      local other <close>, apply_other = machine()
      for i = 1, 3 do apply_other { op = "put", key = "k", value = tostring(i) } end
      apply { op = "put", key = "k", value = "old" }
      local entries = {}
      for i = 1, 5000 do entries[i] = { key = "k" .. i, value = "v" } end
      for _ = 1, 12 do assert.is_nil(sm:apply_part(2, { op = "mput", entries = entries })) end
      assert(sm:restore(other:snapshot()))
      assert.same(other:stats(), sm:stats())
      apply { op = "delete", key = "k" }
      assert.same({}, (sm:scan {}))
      repeat until not sm:reclaim(1000)
    end)

    it("change the right keys of a state that is large enough for prefetching", seeded.run(function(random)
      local sm <close>, apply = machine()
      local model, entries = {}, {}
      for i = 1, 20481 do entries[i] = { key = ("k%05d"):format(2 * i), value = "old" } end -- a last leaf with one key
      for round = 1, 4 do
        apply { op = "mput", entries = entries }
        for _, entry in ipairs(entries) do model[entry.key] = entry.value end
        local keys = { "a", "k", "z" }
        for i = #keys + 1, 1421 + round do keys[i] = ("k%05d"):format(random.int(41000)) end
        apply { op = "mdelete", keys = table.move(keys, 1, 500, 1, {}) }
        for i = 1, 500 do model[keys[i]] = nil end
        entries = {}
        for i = 400, #keys do entries[#entries + 1] = { key = keys[i], value = ("v"):rep(random.int(20)) } end
      end
      local count = 0
      for key, value in pairs(model) do
        if sm:get(key) ~= value then error("wrong value of " .. key) end
        count = count + 1
      end
      assert.equal(count, sm:stats().keys)
    end))

    it("keep the last value if an mput has the same key twice", function()
      local sm <close>, apply = machine()
      apply { op = "mput", entries = { { key = "a", value = "1" }, { key = "a", value = "2" } } }
      assert.equal("2", sm:get("a"))
      assert.equal(1, sm:stats().keys)
    end)

    it("count a key once if an mdelete has it twice", function()
      local _ <close>, apply = machine()
      apply { op = "put", key = "a", value = "1" }
      assert.same({ ok = true, deleted = 1 }, apply { op = "mdelete", keys = { "a", "a" } })
    end)

    it("have no effect if one entry is invalid", function()
      local sm <close>, apply = machine()
      local result = apply { op = "mput", entries = { { key = "a", value = "1" }, { key = "", value = "2" } } }
      assert.equal("bad_request", result.err_code)
      assert.is_nil(sm:get("a"))
    end)
  end)

  describe("a transaction", function()
    -- Applies a transaction with this condition for the key k, and returns whether the condition was true.
    local function holds(apply, condition)
      condition.key = "k"
      return apply({ op = "txn", ["if"] = { condition }, ["then"] = {}, ["else"] = {} }).succeeded
    end

    it("can have conditions on the existence, the versions and the value of a key", function()
      -- Each row has a condition, and its results for a missing key, for the value "" and for the value "v".
      for _, row in ipairs {
        { { exists = true }, false, true, true },
        { { exists = false }, true, false, false },
        { { modified = 0 }, true, false, false },
        { { modified = 3 }, false, true, true },
        { { modified = 2 }, false, false, false },
        { { created = 0 }, true, false, false },
        { { created = 2 }, false, true, true },
        { { created = 3 }, false, false, false },
        { { value = "" }, false, true, false },
        { { value = "v" }, false, false, true },
      } do
        for at, value in ipairs { false, "", "v" } do
          local _ <close>, apply = machine()
          apply { op = "put", key = "other", value = "v" }
          for _ = 1, 2 do apply { op = value and "put" or "delete", key = "k", value = value or nil } end
          assert.equal(row[at + 1], holds(apply, row[1]))
        end
      end
    end)

    it("executes its operations in order, at one index, and returns their results", function()
      local sm <close>, apply = machine()
      apply { op = "put", key = "a", value = "1" }
      local result <const> = apply { op = "txn", ["then"] = {
        { get = "a" }, { put = "a", value = "2" }, { get = "a" }, { delete = "a" }, { get = "a" }, { delete = "a" },
        { put = "b", value = "" }, { get = "b" },
      } }
      assert.same({ ok = true, succeeded = true, modified = 2, results = {
        { value = "1", modified = 1 }, { modified = 2 }, { value = "2", modified = 2 }, { deleted = 1 },
        { modified = 0 }, { deleted = 0 }, { modified = 2 }, { value = "", modified = 2 },
      } }, result)
      assert.same({ nil, "" }, { sm:get "a", (sm:get "b") })
    end)

    it("changes nothing if a condition is false and there is no `else`; the result names the first false condition",
      function()
        local sm <close>, apply = machine()
        apply { op = "put", key = "a", value = "1" }
        local digest <const> = sm:stats().digest
        local result <const> = apply { op = "txn", ["then"] = { { delete = "a" } },
          ["if"] = { { key = "a", exists = true }, { key = "a", value = "2" }, { key = "b", exists = true } } }
        assert.same({ "condition_failed", 1, 1 }, { result.err_code, result.condition, result.modified })
        assert.equal(digest, sm:stats().digest)
      end)

    it("returns the same outcome to a retry, even after a restore, but omits the results of the operations", function()
      local sm <close>, apply = machine()
      local other <close> = kvsm.new()
      local function txn(client_id, exists, has_else)
        return { op = "txn", client_id = client_id, seq = 1, ["if"] = { { key = "k", exists = true }, { key = "k",
          exists = exists } }, ["then"] = { { get = "k" } }, ["else"] = has_else and { { get = "k" } } or nil }
      end
      apply { op = "put", key = "k", value = "v" }
      local all <const> = { txn("a", true, false), txn("b", false, true), txn("c", false, false) }
      local results <const> = {}
      for at, command in ipairs(all) do
        results[at] = apply(command)
        results[at].results = nil
      end
      assert.same({ true, 2 }, { results[1].succeeded, results[1].modified })
      assert.same({ false, 3 }, { results[2].succeeded, results[2].modified })
      assert.same({ 1, 1 }, { results[3].condition, results[3].modified })
      apply { op = "delete", key = "k" }
      assert(other:restore(sm:snapshot()))
      assert.same(sm:stats(), other:stats())
      for at, command in ipairs(all) do
        for _, machine_ in ipairs { sm, other } do
          assert.same(replayed(results[at], "same"), machine_:apply(5 + at, command))
        end
      end
    end)

    it("omits values that would exceed the limit on returned bytes, but never the first value", function()
      local _ <close>, apply = machine()
      local large <const> = ("x"):rep(2 * limits.txn_read_bytes_max)
      apply { op = "mput", entries = { { key = "a", value = large }, { key = "b", value = "1" } } }
      -- Reads these keys. Returns the length of each value, or false if the value was omitted.
      local function lengths(...)
        local operations <const>, found <const> = {}, {}
        for at, key in ipairs { ... } do operations[at] = { get = key } end
        for at, result in ipairs(apply({ op = "txn", ["then"] = operations }).results) do
          assert.equal(result.value and 1 or result.omitted and 1 or 0, result.modified)
          found[at] = not result.omitted and #(result.value or "")
        end
        return found
      end
      assert.same({ #large, false, 0 }, lengths("a", "b", "missing"))
      assert.same({ 1, false, 1 }, lengths("b", "a", "b"))
    end)
  end)

  describe("dedupe", function()
    it("returns the same reply to a repeated seq [TestKVSM_Dedupe_ReplaySameSeqReturnsSameReply]", function()
      local sm <close>, apply = machine()
      apply { op = "put", key = "k", value = "v" }
      local delete = { op = "delete", client_id = "c", seq = 7, key = "k" }
      assert.same({ ok = true, deleted = 1 }, apply(delete))
      apply { op = "put", key = "k", value = "w" }
      local digest = sm:stats().digest
      assert.same({ ok = true, deleted = 1, replay = "same" }, apply(delete))
      assert.equal("w", sm:get("k"))
      assert.equal(digest, sm:stats().digest)
      assert.equal(7, sm:last_seen("c"))
    end)

    it("answers a smaller seq with the client's last reply, marked as older", function()
      local _ <close>, apply = machine()
      apply { op = "delete", client_id = "c", seq = 7, key = "k" }
      assert.same({ ok = true, deleted = 0, replay = "older" },
        apply { op = "put", client_id = "c", seq = 6, key = "k", value = "v" })
    end)

    it("records the seq if a command fails with cas_failed, but not if it fails with bad_request", function()
      local sm <close>, apply = machine()
      local cas = { op = "cas", client_id = "c", seq = 1, key = "k", expected = "x", value = "w" }
      assert.same(CAS_FAILED, apply(cas))
      assert.same(replayed(CAS_FAILED, "same"), apply(cas))
      assert.equal("bad_request", apply({ op = "put", client_id = "c", seq = 2, key = "", value = "v" }).err_code)
      assert.equal(1, sm:last_seen("c"))
      assert.same(written(4), apply { op = "put", client_id = "c", seq = 2, key = "k", value = "v" })
    end)

    it("returns no version of a key if the stored reply belongs to a different request or to a batch", function()
      local _ <close>, apply = machine()
      apply { op = "put", client_id = "c", seq = 2, key = "k", value = "v" }
      assert.same(replayed(OK, "older"), apply { op = "put", client_id = "c", seq = 1, key = "l", value = "v" })
      local batch <const> = { op = "mput", client_id = "c", seq = 3, entries = { { key = "k", value = "v" } } }
      assert.same(OK, apply(batch))
      assert.same(replayed(OK, "same"), apply(batch))
    end)

    it("does not apply to commands that lack a client_id or a seq", function()
      local sm <close>, apply = machine()
      for _ = 1, 2 do
        assert.is_nil(apply({ op = "put", client_id = "c", seq = 0, key = "k", value = "v" }).replay)
        assert.is_nil(apply({ op = "put", seq = 9, key = "k", value = "v" }).replay)
      end
      assert.equal(0, sm:stats().clients)
      assert.is_nil(sm:last_seen("c"))
    end)

    it("accepts the largest seq, 2^63-1", function()
      local sm <close>, apply = machine()
      apply { op = "put", client_id = "c", seq = math.maxinteger, key = "k", value = "v" }
      assert.equal(math.maxinteger, sm:last_seen("c"))
      assert.equal("bad_request", apply({ op = "put", client_id = "c", seq = -1, key = "k", value = "v" }).err_code)
    end)

    local function touch(apply, client)
      assert.is_true(apply({ op = "put", client_id = client, seq = 1, key = "k", value = "v" }).ok)
    end

    it("evicts the client that has written least recently if there are too many clients", function()
      local sm <close>, apply = machine { clients_max = 3 }
      for _, client in ipairs { "z", "a", "m" } do touch(apply, client) end
      apply { op = "put", client_id = "z", seq = 2, key = "k", value = "v" }
      touch(apply, "new")
      assert.is_nil(sm:last_seen("a"))
      assert.equal(2, sm:last_seen("z"))
      assert.equal(3, sm:stats().clients)
    end)

    it("does not delay the eviction of a client that only retries its last write", function()
      local sm <close>, apply = machine { clients_max = 2 }
      touch(apply, "a")
      touch(apply, "b")
      touch(apply, "a")
      touch(apply, "c")
      assert.is_nil(sm:last_seen("a"))
      assert.equal(1, sm:last_seen("b"))
    end)

    it("evicts the same clients in a state machine that was restored from a snapshot", function()
      local sm <close>, apply = machine { clients_max = 4 }
      for at = 1, 9 do touch(apply, "c" .. at * 7 % 10) end
      local other <close> = kvsm.new { clients_max = 4 }
      assert(other:restore(sm:snapshot()))
      for index = 10, 20 do
        local command = { op = "put", client_id = "n" .. index, seq = 1, key = "k", value = "v" }
        assert.same(sm:apply(index, command), other:apply(index, command))
        assert.equal(sm:snapshot(), other:snapshot())
      end
    end)
  end)

  describe("validation", function()
    local cases <const> = {
      { "an empty key", { op = "put", key = "", value = "" }, "key: must not be empty" },
      { "a key with NUL", { op = "put", key = "a\0b", value = "" }, "key: must not contain NUL" },
      { "a key that is not UTF-8", { op = "delete", key = "\255" }, "key: not valid UTF-8" },
      { "an mput without entries", { op = "mput", entries = {} }, "entries: must not be empty" },
      { "an mdelete without keys", { op = "mdelete", keys = {} }, "keys: must not be empty" },
    }
    for _, case in ipairs(cases) do
      it(("refuses %s, and advances the applied index"):format(case[1]), function()
        local sm <close>, apply = machine()
        local digest = sm:stats().digest
        assert.same({ ok = false, err_code = "bad_request", err_msg = case[3] }, apply(case[2]))
        assert.equal(1, sm:stats().last_applied)
        assert.equal(digest, sm:stats().digest)
      end)
    end
  end)

  describe("mget", function()
    it("returns copies that later writes do not change", function()
      local sm <close>, apply = machine()
      apply { op = "put", key = "k", value = "v" }
      local copies = sm:mget { "k", "k", "missing" }
      apply { op = "put", key = "k", value = "w" }
      assert.same({ k = "v" }, copies)
    end)
  end)

  describe("scan", function()
    local function keys_of(entries)
      local keys = {}
      for at, entry in ipairs(entries) do keys[at] = entry.key end
      return keys
    end

    local sm
    setup(function()
      local apply
      sm, apply = machine()
      for _, key in ipairs { "a", "ab", "abc", "abd", "b", "ä" } do
        apply { op = "put", key = key, value = "=" .. key }
      end
    end)
    teardown(function() sm:close() end)

    local cases <const> = {
      { "all entries if no options are given", {}, "a ab abc abd b ä", false },
      { "the entries with a prefix", { prefix = "ab" }, "ab abc abd", false },
      { "the entries with a prefix after a key", { prefix = "ab", after = "ab" }, "abc abd", false },
      { "all entries with a prefix if `after` is less than the prefix", { prefix = "ab", after = "a" }, "ab abc abd",
        false },
      { "no entries if `after` is greater than all keys with the prefix", { prefix = "ab", after = "b" }, "", false },
      { "the entries after a key that does not exist", { after = "aa" }, "ab abc abd b ä", false },
      { "the entries before a key", { before = "abc" }, "a ab", false },
      { "the last entries with a prefix", { prefix = "ab", reverse = true, limit = 2 }, "abd abc", true },
      { "the entries between two keys in reverse", { after = "a", before = "abd", reverse = true }, "abc ab", false },
      { "as many entries as the limit allows", { limit = 2 }, "a ab", true },
      { "all entries with a prefix if the limit is their number", { prefix = "ab", limit = 3 }, "ab abc abd", false },
      { "as many entries with a prefix as the limit allows", { prefix = "ab", limit = 2 }, "ab abc", true },
      { "no entries if no key has the prefix", { prefix = "zz" }, "", false },
      { "as many entries as fit into bytes_max", { bytes_max = 8 }, "a ab", true },
      { "fewer entries if bytes_max is one byte too small", { bytes_max = 7 }, "a", true },
      { "one entry even if bytes_max is 0", { bytes_max = 0 }, "a", true },
    }
    for _, case in ipairs(cases) do
      it("returns " .. case[1], function()
        local entries, more = sm:scan(case[2])
        assert.equal(case[3], table.concat(keys_of(entries), " "))
        assert.equal(case[4], more)
      end)
    end

    it("returns keys and values with their versions", function()
      assert.same({ { key = "b", value = "=b", created = 5, modified = 5 } }, (sm:scan { prefix = "b" }))
    end)
  end)

  describe("index", function()
    it("increases with commands and no-ops; an index that does not increase is an error", function()
      local sm <close> = kvsm.new()
      sm:apply(3, { op = "put", key = "k", value = "v" })
      sm:apply_noop(5)
      assert.equal(5, sm:stats().last_applied)
      assert.has_error(function() sm:apply_noop(5) end)
      assert.has_error(function() sm:apply(4, { op = "delete", key = "k" }) end)
    end)
  end)

  describe("digest", function()
    it("depends only on the current state, not on earlier keys and values", function()
      local a <close>, apply_a = machine()
      local b <close>, apply_b = machine()
      assert.equal(("0"):rep(32), a:stats().keys_digest)
      apply_a { op = "put", key = "y", value = "old" }
      apply_a { op = "put", key = "gone", value = "" }
      apply_a { op = "put", key = "x", value = "1" }
      apply_b { op = "put", key = "y", value = "older" }
      apply_b { op = "delete", key = "z" }
      apply_b { op = "put", key = "x", value = "1" }
      assert.not_equal(a:stats().digest, b:stats().digest)
      for _, apply in ipairs { apply_a, apply_b } do
        apply { op = "put", key = "y", value = "2" }
        apply { op = "delete", key = "gone" }
      end
      assert.equal(a:stats().digest, b:stats().digest)
      assert.equal(a:stats().keys_digest, b:stats().keys_digest)
    end)

    it("of the keys is a sum with one documented hash per key, over the key, its versions and its value", function()
      local sm <close>, apply = machine()
      apply { op = "put", client_id = "c", seq = 1, key = "k", value = "old" }
      apply { op = "put", key = "key", value = "" }
      apply { op = "put", key = "k", value = "value" }
      assert.equal(types.hash_add(types.hash_hex(("k" .. ("<I8I8"):pack(1, 3) .. "value"), 1 << 32 | 1),
        types.hash_hex("key" .. ("<I8I8"):pack(2, 2), 1 << 32 | 3)), sm:stats().keys_digest)
    end)

    it("depends on the versions of the keys", function()
      local a <close> = kvsm.new()
      local b <close> = kvsm.new()
      a:apply(1, { op = "put", key = "k", value = "v" })
      b:apply(2, { op = "put", key = "k", value = "v" })
      assert.not_equal(a:stats().keys_digest, b:stats().keys_digest)
      assert.not_equal(a:stats().digest, b:stats().digest)
    end)

    it("of the keys does not depend on the clients", function()
      local a <close>, apply_a = machine()
      local b <close>, apply_b = machine()
      apply_a { op = "put", client_id = "c", seq = 1, key = "k", value = "v" }
      apply_b { op = "put", key = "k", value = "v" }
      assert.equal(a:stats().keys_digest, b:stats().keys_digest)
      assert.not_equal(a:stats().digest, b:stats().digest)
    end)

    it("depends on where the key ends and the value begins", function()
      local a <close>, apply_a = machine()
      local b <close>, apply_b = machine()
      apply_a { op = "put", key = "ab", value = "c" }
      apply_b { op = "put", key = "a", value = "bc" }
      assert.not_equal(a:stats().digest, b:stats().digest)
    end)
  end)

  describe("compared with a model in Lua", function()
    it("gives the same results for thousands of random commands", seeded.run(function(random)
      local sm <close> = kvsm.new { clients_max = state_machine.CLIENTS_MAX }
      local model = state_machine.new_model()
      for index = 1, effort.choose(2000, 8000) do
        local command = state_machine.random_command(random, model.entries)
        assert.same(model:apply(index, command), sm:apply(index, command))
        if index % 500 == 0 then state_machine.assert_agrees(model, sm) end
        sm:reclaim(3)
      end
    end))
  end)

  describe("close", function()
    it("makes all later calls raise an error", function()
      local sm = kvsm.new()
      sm:close()
      sm:close()
      assert.has_error(function() sm:stats() end, "the state machine is closed")
    end)
  end)
end)
