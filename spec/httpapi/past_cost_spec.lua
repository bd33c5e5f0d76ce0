-- Tests that a read at an old index skips the changes of other keys, and no others (src/kvsm/key_filter.h).
local etcd = require "spec.support.etcd"
local seeded = require "spec.support.seeded"
local sim_worlds = require "spec.support.sim_worlds"

local function delete(c, key) return c:call("kv/deleterange", { key = key }).header.revision end

local function restart(c)
  assert.equal(200, c:ask("POST /snapshot").status)
  c:run(500)
  c.world:stop(1)
  assert.is_true(c.world:run(5000, function() return c.world:state(1) == "down" end))
  assert(c.world:restart(1))
  sim_worlds.await_start(c.world)
end

describe("a read at an old index", function()
  -- Returns the virtual time of each kind of read. Passing a change takes virtual time.
  local function times_after(batches, restarts)
    local c <close> = etcd.cluster { copy_ns = 100 }
    local times <const>, at = {}, nil
    for key in ("quiet early late gone anew hot dir/a dir/b/c"):gmatch "%S+" do at = c:put("k/" .. key, "old") end
    c:put "k/early"
    for i = 1, batches do
      c:fill(i % 2 == 0 and "k/a" or "k/z", 500)
      c:put "k/hot"
      if i == batches // 2 then delete(c, "k/anew") end
    end
    for key in ("late anew new dir/b/c"):gmatch "%S+" do c:put("k/" .. key) end
    delete(c, "k/gone")
    if restarts then restart(c) end
    local function measure(name, expected, read)
      local begun <const> = c.world:now()
      assert.same(expected, read(), name)
      times[name] = c.world:now() - begun
    end
    for name in ("quiet early late gone anew hot new never"):gmatch "%S+" do
      measure(name, not name:find "^ne" and "old" or nil, function()
        return c:ask(("GET /kv/k/%s?at=%d"):format(name, at)).json.value
      end)
    end
    measure("mget", { ["k/late"] = "old", ["k/anew"] = "old" }, function()
      return c:ask("POST /kv/mget?at=" .. at, '{"keys":["k/late","k/anew","a","z"]}').json.values
    end)
    measure("folder", "k/dir/a=old k/dir/b/c=old", function()
      return etcd.shown(c:ask("GET /kv?prefix=k/dir/&at=" .. at).json.entries)
    end)
    measure("transaction", "k/late=old", function()
      local reply <const> = c:call("kv/txn", { success = { { request_range = { key = "k/late", revision = at } } } })
      return etcd.shown(reply.responses[1].response_range.kvs)
    end)
    return times
  end

  for title, restarts in pairs { [""] = false, [", also after a restart #long"] = true } do
    it("takes at most twice as long after ten times the changes of other keys" .. title, function()
      local few <const>, many <const> = times_after(4, restarts), times_after(40, restarts)
      for name, time in pairs(few) do
        assert.is_true(many[name] <= 2 * time, ("%s: %s, then %s"):format(name, time, many[name]))
      end
    end)
  end

  it("builds the catalog for a range within a folder only if such reads are repeated", function()
    local c <close> = etcd.cluster { copy_ns = 100, step_bytes = 16384 }
    local at <const> = c:put("k/pre-a", "old")
    for i = 1, 40 do c:fill(i % 2 == 0 and "k/a" or "k/z", 500) end
    c:put "k/pre-a"
    for _ = 1, 2 do
      local times <const>, is_fast <const> = {}, {}
      c:run(12000) -- the catalog expires
      for i = 1, 4 do
        local begun <const> = c.world:now()
        assert.equal("k/pre-a=old", c:list(etcd.prefix("k/pre-", { revision = at })))
        times[i] = c.world:now() - begun
        is_fast[i] = times[i] < times[1] / 2
        c:run(1500)
      end
      assert.same({ false, false, false, true }, is_fast, table.concat(times, " "))
    end
  end)

  it("finds the change of the last key of an mget that is sorted in several runs", function()
    local c <close> = etcd.cluster {}
    local at <const> = c:put("last", "old")
    for _ = 1, 6 do c:fill("other/", 500) end
    c:put("last", "new")
    local body <const> = ('{"keys":[%s"last"]}'):format(('"a",'):rep(2048))
    assert.same({ last = "old" }, c:ask("POST /kv/mget?at=" .. at, body).json.values)
  end)

  for title, rounds in pairs { [""] = 60, [" #long"] = 1000 } do
    it("agrees with the read that was made then, while the history overflows" .. title, seeded.run(function(random)
      local c <close> = etcd.cluster { step_bytes = 1024, options = { watch_history_bytes = 65536 } }
      local DEEP <const> = ("d/"):rep(10)
      local KEYS <const> = { "a", "a/", "a/b", "a/b/c", "a/b/d", "a//", "/", "/a", "b/a", "k/x", DEEP .. "a" }
      local moments = {}
      for round = 1, rounds do
        if round % 50 == 15 then
          c:fill("large/", 300, ("x"):rep(300)) -- does not fit into the history
          moments = {}
        end
        if round % 50 == 40 then restart(c) end
        c:fill(random.pick { "k/", "a/z/", "z" }, random.int(1, 200))
        delete(c, random.pick(KEYS))
        local at <const>, key <const> = c:put(random.pick(KEYS), tostring(round)), random.pick(KEYS)
        local request <const> = random.pick {
          { "GET /kv/" .. key .. "?read=stale" }, { "GET /kv?limit=6&prefix=" .. key:sub(1, random.int(1, #key)) },
          { "POST /kv/mget?read=stale", ('{"keys":["%s","%s"]}'):format(key, random.pick(KEYS)) },
        }
        table.insert(moments, 1, { request[1] .. "&at=" .. at, request[2], c:ask(request[1], request[2]).body })
        for age = 3, math.min(#moments, 12), 3 do
          local line <const>, body, expected = table.unpack(moments[age], 1, 3)
          assert.equal(expected, c:ask(line, body).body, line)
        end
      end
    end))
  end
end)
