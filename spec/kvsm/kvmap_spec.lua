local effort = require "spec.support.effort"
local kvsm = require "native.kvsm"
local seeded = require "spec.support.seeded"

local function numbered(count)
  local keys = {}
  for at = 1, count do keys[at] = ("k%07d"):format(at) end
  return keys
end

local function reversed(list)
  local back = {}
  for at = #list, 1, -1 do back[#back + 1] = list[at] end
  return back
end

local function shuffled(list)
  local copy = table.move(list, 1, #list, 1, {})
  for at = #copy, 2, -1 do
    local other = math.random(at)
    copy[at], copy[other] = copy[other], copy[at]
  end
  return copy
end

local function sorted(model)
  local keys, values = {}, {}
  for key in pairs(model) do keys[#keys + 1] = key end
  table.sort(keys)
  for at, key in ipairs(keys) do values[at] = model[key] end
  return keys, values
end

-- Counts the whole map, and some ranges between its keys or just behind them.
local function assert_counts(keys, view)
  local own <close> = view.snapshot and view:snapshot()
  local snapshot <const> = own or view
  assert.equal(#keys, snapshot:count_range("", "\0"))
  for part = 1, #keys > 2 and 6 or 0 do
    local first <const> = 1 + #keys * (part - 1) // 13
    local last <const> = #keys - (#keys - first) * (part - 1) // 7
    assert.equal(#keys - first + 1, snapshot:count_range(keys[first], "\0"))
    if #keys[last] > 1 then -- the bounds "" and "\0" have special meanings
      assert.equal(last - first, snapshot:count_range(keys[first], keys[last]))
      assert.equal(last - first, snapshot:count_range(keys[first] .. "\0", keys[last] .. "\0"))
    end
  end
end

local function assert_equals_model(model, view)
  local keys, values = sorted(model)
  assert_counts(keys, view)
  local got_keys, got_values = view:entries()
  assert.equal(#keys, view:count())
  assert.same(keys, got_keys)
  assert.same(values, got_values)
end

local function copy_of(model)
  local copy = {}
  for key, value in pairs(model) do copy[key] = value end
  return copy
end

describe("kvmap", function()
  it("is empty at first", function()
    local map <close> = kvsm.map()
    assert.equal(0, map:count())
    assert.equal(0, map:bytes())
    assert.is_nil(map:get("k"))
    assert.is_false(map:delete("k"))
    assert.same({}, (map:entries()))
  end)

  it("replaces a value with a shorter, longer or equally long value", function()
    local map <close> = kvsm.map()
    map:put("k", "one")
    map:put("k", "two")
    assert.equal("two", map:get("k"))
    map:put("k", "longer than before")
    assert.equal("longer than before", map:get("k"))
    map:put("k", "")
    assert.equal("", map:get("k"))
    assert.equal(1, map:count())
    assert.equal(1, map:bytes())
  end)

  it("sorts keys in byte order, with a prefix before all longer keys that begin with it", function()
    local map <close> = kvsm.map()
    local keys = {
      "", "\0", "\0\0", "\0\0\0\0\0", "\1", "a", "a\0", "a\0b", "ab", "b", "\127", "\128", "\255", "\255\0",
    }
    for _, key in ipairs(shuffled(keys)) do map:put(key, "=" .. key) end
    assert.same(keys, (map:entries()))
    for _, key in ipairs(keys) do assert.equal("=" .. key, map:get(key)) end
  end)

  it("distinguishes keys with long common prefixes", function()
    local map <close> = kvsm.map()
    local keys = {}
    for length = 0, 200 do keys[length + 1] = ("x"):rep(length) end
    for _, key in ipairs(shuffled(keys)) do map:put(key, tostring(#key)) end
    assert.same(keys, (map:entries()))
    for _, key in ipairs(keys) do assert.equal(tostring(#key), map:get(key)) end
    assert.is_nil(map:get(("x"):rep(100) .. "\0"))
    assert.is_nil(map:get(("x"):rep(201)))
  end)

  for name, order in pairs { ascending = function(list) return list end, descending = reversed, random = shuffled } do
    it(("stores and deletes thousands of keys in %s order"):format(name), function()
      local map <close> = kvsm.map()
      local keys = numbered(6000)
      for _, key in ipairs(order(keys)) do map:put(key, key) end
      assert.same(keys, (map:entries()))
      for at, key in ipairs(order(keys)) do
        assert.is_true(map:delete(key))
        if at % 1000 == 0 then
          assert.equal(6000 - at, #(map:entries()))
        end
      end
      assert.equal(0, map:count())
      assert.equal(0, map:bytes())
    end)
  end

  it("appends keys in order, and raises an error for a key that is not greater than the last one", function()
    local map <close> = kvsm.map()
    local keys = numbered(5000)
    for _, key in ipairs(keys) do map:append(key, key) end
    assert.same(keys, (map:entries()))
    assert.has_error(function() map:append("k0005000", "") end)
  end)

  it("lists entries, starting at the first key that is equal to or greater than the given key", function()
    local map <close> = kvsm.map()
    for at = 0, 1998, 2 do map:put(("%04d"):format(at), "") end
    for at = 0, 1998 do
      local found = map:entries(("%04d"):format(at), 1)
      assert.equal(at + at % 2 <= 1998 and ("%04d"):format(at + at % 2) or nil, found[1])
    end
    assert.equal("0000", map:entries("", 1)[1])
    assert.is_nil(map:entries("2", 1)[1])
  end)

  it("stores long keys and values", function()
    local map <close> = kvsm.map()
    local key, value = ("k"):rep(65535), ("v"):rep(1048576)
    map:put(key, value)
    map:put(key .. "", value .. "!")
    assert.equal(value .. "!", map:get(key))
    assert.has_error(function() map:put(key .. "k", "") end)
  end)

  it("leaves its snapshots unchanged when keys are written later", function()
    local map <close> = kvsm.map()
    local model = {}
    for _, key in ipairs(numbered(3000)) do
      map:put(key, "before")
      model[key] = "before"
    end
    local snapshot <close> = map:snapshot()
    for at, key in ipairs(numbered(3000)) do
      if at % 3 == 0 then map:delete(key) else map:put(key, "after!") end
    end
    for at = 1, 500 do map:put("new" .. at, "") end
    assert_equals_model(model, snapshot)
    assert.equal(2500, map:count())
  end)

  it("keeps a snapshot valid after the map is closed", function()
    local map = kvsm.map()
    map:put("k", "v")
    local snapshot = map:snapshot()
    map:put("k", "w")
    map:close()
    assert.same({ "v" }, select(2, snapshot:entries()))
    snapshot:release()
    assert.has_error(function() snapshot:entries() end)
    assert.has_error(function() map:count() end)
  end)

  it("frees the memory of released snapshots in several steps", function()
    local map <close> = kvsm.map()
    for _, key in ipairs(numbered(1000)) do map:put(key, "before") end
    local snapshot <close> = map:snapshot()
    for _, key in ipairs(numbered(1000)) do map:put(key, "after!") end
    snapshot:release()
    local calls = 1
    while map:reclaim(10) do calls = calls + 1 end
    assert.is_true(calls > 100 and calls < 130, "calls: " .. calls)
    assert.is_false(map:reclaim(10))
  end)

  it("does not pile up garbage if it changes faster than its owner reclaims", function()
    local map <close> = kvsm.map()
    local keys <const> = numbered(200)
    for _, key in ipairs(keys) do map:put(key, "first") end
    for round = 1, 50 do
      local snapshot <const> = map:snapshot()
      for _, key in ipairs(keys) do map:put(key, "round " .. round) end
      snapshot:release()
    end
    assert.is_false(map:reclaim(2 * #keys))
  end)

  it("takes more than 2^32 snapshots", function()
    local map <close> = kvsm.map()
    map:age((1 << 32) - 10)
    map:put("rare", "old")
    local snapshots <const> = {}
    for round = 1, 20 do
      map:put("k", ("%02d"):format(round))
      snapshots[round] = map:snapshot()
    end
    map:put("rare", "new")
    for round, snapshot in ipairs(snapshots) do
      assert.same({ ("%02d"):format(round), "old" }, select(2, snapshot:entries()))
      snapshot:release()
    end
  end)

  it("does not take an entry for a new one 2^32 snapshots later", function()
    local map <close> = kvsm.map()
    map:age(100)
    map:put("k", "old")
    map:age((1 << 32) - 50)
    local snapshot <close> = map:snapshot()
    map:age(100)
    map:put("other", "")
    map:put("k", "new")
    assert.same({ "old" }, select(2, snapshot:entries()))
  end)

  describe("that keeps few of its entries", function()
    local MIB <const> = 1 << 20

    -- Writes 4 MB of values, and deletes all but every 20th.
    local function churn(map, model, value_bytes)
      local keys <const> = numbered(4000000 // value_bytes)
      for _, key in ipairs(keys) do map:put(value_bytes .. key, key:rep(value_bytes // #key)) end
      for at, key in ipairs(keys) do
        local name <const> = value_bytes .. key
        if at % 20 == 0 then model[name] = map:get(name) else map:delete(name) end
      end
    end

    it("gives their memory back, also if the size of the values shifts #long", function()
      local map <close>, model <const> = kvsm.map(), {}
      for value_bytes = 400, 1600, 200 do
        churn(map, model, value_bytes)
        while map:reclaim(500) do end
      end
      assert.is_true(map:memory() < map:bytes() * 1.25 + 4 * MIB, map:memory())
      assert_equals_model(model, map)
    end)

    it("moves them in small steps, without new memory", function()
      local map <close>, model <const> = kvsm.map(), {}
      churn(map, model, 80)
      local before <const>, calls = map:memory(), 0
      while map:reclaim(100) do
        calls = calls + 1
        assert.is_true(map:memory() <= before)
      end
      assert.is_true(before == 0 or calls > 10 and map:memory() < 3 * MIB)
    end)

    it("moves them while snapshots come and go, and leaves the snapshots unchanged #long", function()
      local map <close>, model <const> = kvsm.map(), {}
      for value_bytes = 400, 800, 200 do churn(map, model, value_bytes) end
      local older = map:snapshot()
      for _ = 1, 30 do
        local newer <const> = map:snapshot()
        for _ = 1, 3 do map:reclaim(100) end
        assert_equals_model(model, older)
        older:release()
        older = newer
      end
      assert.is_true(map:memory() < 4 * MIB, map:memory())
      older:release()
    end)
  end)

  it("can be freed in several steps", function()
    local map <close> = kvsm.map()
    for _, key in ipairs(numbered(1000)) do map:put(key, key) end
    local calls = 1
    while map:dismantle(10) do calls = calls + 1 end
    assert.equal(100, calls)
    assert.has_error(function() map:put("k", "v") end)
  end)

  describe("compared with a Lua table", function()
    local function random_key(random, universe)
      if random.chance(70) then return ("key-%05d"):format(random.int(universe)) end
      return random.bytes(random.int(0, 7), { "\0", "a", "b", "\255" })
    end

    local function random_value(random)
      if random.chance(90) then return random.bytes(4) end
      return random.bytes(random.int(0, 300))
    end

    -- Either adds a new snapshot to `held`, or checks a snapshot in `held` and sometimes releases that snapshot.
    local function touch_snapshots(random, map, model, held)
      local action = random.int(3)
      if action == 1 and #held < 6 then
        held[#held + 1] = { snapshot = map:snapshot(), model = copy_of(model) }
      elseif #held > 0 then
        local one = table.remove(held, random.int(#held))
        assert_equals_model(one.model, one.snapshot)
        if action == 3 then one.snapshot:release() else table.insert(held, one) end
      end
      map:reclaim(random.int(0, 300))
    end

    local function change(random, map, model, universe, delete_percent)
      local key = random_key(random, universe)
      if random.chance(delete_percent) then
        assert.equal(model[key] ~= nil, map:delete(key))
        model[key] = nil
      else
        local value = random_value(random)
        map:put(key, value)
        model[key] = value
      end
      local probe = random_key(random, universe)
      assert.equal(model[probe], map:get(probe))
    end

    local function play(random, universe, steps_count, delete_percent, map, model, held)
      for step = 1, steps_count do
        change(random, map, model, universe, delete_percent)
        if step % 211 == 0 then touch_snapshots(random, map, model, held) end
      end
      assert_equals_model(model, map)
    end

    it("has the same content after thousands of random operations and snapshots", seeded.run(function(random)
      local map <close> = kvsm.map()
      local model, held = {}, {}
      for _, delete_percent in ipairs(effort.choose({ 10, 90 }, { 10, 90, 30, 70, 50 })) do
        play(random, 4000, 3000, delete_percent, map, model, held)
      end
      for _, one in ipairs(held) do
        assert_equals_model(one.model, one.snapshot)
        one.snapshot:release()
      end
      while map:reclaim(100) do end
      assert_equals_model(model, map)
    end))

    it("has the same content when keys are deleted by their prefix", seeded.run(function(random)
      local map <close> = kvsm.map()
      local model, held = {}, {}
      for _ = 1, effort.choose(4, 12) do
        play(random, 20000, 2000, 0, map, model, held)
        local prefix <const>, keys = ("key-%05d"):format(random.int(20000)):sub(1, random.int(3, 8)), {}
        for key in pairs(model) do keys[#keys + 1] = key:sub(1, #prefix) == prefix and key or nil end
        table.sort(keys)
        local max <const> = random.int(#keys * 2 + 1)
        local count <const> = math.min(max, #keys)
        assert.same({ count, table.concat(keys, "", 1, count) }, { map:delete_prefix(prefix, max) })
        for i = 1, count do model[keys[i]] = nil end
      end
      for _, one in ipairs(held) do
        assert_equals_model(one.model, one.snapshot)
        one.snapshot:release()
      end
      map:delete_prefix("", math.maxinteger)
      assert_equals_model({}, map)
    end))

    it("counts its keys while deletions balance and merge inner nodes", function()
      local map <close>, count <const> = kvsm.map(), 2 * 64 * 64 + 64 -- two full inner nodes, and a third one
      for _, key in ipairs(numbered(count)) do map:put(key, "") end
      for remaining = count - 64, 0, -64 do
        map:delete_prefix("k", 64)
        local snapshot <close> = map:snapshot()
        assert.equal(remaining, snapshot:count_range("", "\0"))
      end
    end)

    -- The keys of a node share a long prefix, which the search skips. The probes differ from the keys inside it.
    it("finds and counts keys in a deep tree with long common prefixes", seeded.run(function(random)
      local map <close>, model <const>, held <const> = kvsm.map(), {}, {}
      local function folder() return ("x"):rep(random.int(0, 2) * 9) .. random.int(3) .. "/a long common prefix/" end
      local function probe()
        local key <const> = folder() .. random.int(9000)
        local at <const> = random.int(#key)
        return key:sub(1, at - 1) .. random.bytes(1, { "\0", "/", "y" }) .. key:sub(at + 1, random.int(at, #key))
      end
      for _ = 1, effort.choose(2, 8) do
        for _ = 1, effort.choose(5000, 40000) do
          local key <const> = random.chance(1) and probe() or folder() .. random.int(99999)
          map:put(key, "")
          model[key] = ""
        end
        local keys <const> = sorted(model)
        for _ = 1, 200 do
          local key <const>, low, high = probe(), 1, #keys + 1
          while low < high do
            local middle <const> = (low + high) // 2
            if keys[middle] < key then low = middle + 1 else high = middle end
          end
          assert.equal(keys[low], map:entries(key, 1)[1])
        end
        held[#held + 1] = { snapshot = map:snapshot(), keys = keys }
        for _ = 1, 12 do
          local prefix <const> = folder() .. (random.chance(50) and random.int(9) or "")
          local doomed <const> = map:entries(prefix, random.int(#keys // 8))
          for i = 1, map:delete_prefix(prefix, #doomed) do model[doomed[i]] = nil end
        end
        assert_counts((sorted(model)), map)
      end
      for _, one in ipairs(held) do
        assert_counts(one.keys, one.snapshot)
        one.snapshot:release()
      end
    end))

    it("has the same content while billions of snapshots pass #long", seeded.run(function(random)
      local map <close> = kvsm.map()
      local model, held = {}, {}
      for round = 1, 24 do
        play(random, 1500, 650, round % 8 < 4 and 15 or 85, map, model, held)
        map:age(random.int(0, 2) * (1 << 31) + random.int(0, 1) * ((1 << 32) - random.int(4)))
      end
      for _, one in ipairs(held) do assert_equals_model(one.model, one.snapshot) end
    end))

    it("has the same content when few keys are written and deleted very often", seeded.run(function(random)
      local map <close> = kvsm.map()
      local model, held = {}, {}
      play(random, 40, 8000, 50, map, model, held)
      for _, one in ipairs(held) do assert_equals_model(one.model, one.snapshot) end
    end))

    it("has the same content when ranges of keys are deleted", seeded.run(function(random)
      local map <close> = kvsm.map()
      local model = {}
      for _, key in ipairs(numbered(10000)) do
        map:put(key, "v")
        model[key] = "v"
      end
      local held = { snapshot = map:snapshot(), model = copy_of(model) }
      for _ = 1, effort.choose(5, 15) do
        local keys = map:entries(("k%07d"):format(random.int(10000)), random.int(600))
        for _, key in ipairs(keys) do
          assert.is_true(map:delete(key))
          model[key] = nil
        end
        assert_equals_model(model, map)
      end
      assert_equals_model(held.model, held.snapshot)
    end))
  end)
end)
