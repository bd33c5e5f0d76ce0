-- Tests the watches that are far behind, in the native API and in etcd's (src/kvsm/gap.h and src/kvsm/catalog.h).
local etcd = require "spec.support.etcd"
local seeded = require "spec.support.seeded"
local sim_worlds = require "spec.support.sim_worlds"

local HISTORY_BYTES <const> = 65536

local function cluster(config)
  config = config or {}
  config.step_bytes, config.deletions_max, config.options = 1024, 16, config.options or {}
  config.options.watch_history_bytes = HISTORY_BYTES
  return etcd.cluster(config)
end

local function delete(c, key) return c:call("kv/deleterange", { key = key }).header.revision end

local function restart(c)
  c:put "other"
  assert.equal(200, c:ask("POST /snapshot").status)
  c:run(500)
  c.world:kill(1)
  assert(c.world:restart(1))
  sim_worlds.await_start(c.world)
end

local function overflow(c)
  for _ = 1, 9 do c:put("other", ("x"):rep(HISTORY_BYTES // 8)) end
end

-- The next two functions return the changes after an index as Stream:events does, or "compacted". A name that ends with
-- a slash is a prefix.
local function of_native(c, name, after)
  local response <const>, words <const> =
    c:ask(("GET /watch?%s=%s&after=%d&wait=0ms"):format(name:find "/$" and "prefix" or "key", name, after)), {}
  if response.status ~= 200 then return response.json.err_code end
  for _, event in ipairs(response.json.events) do
    for _, change in ipairs(event.changes) do
      words[#words + 1] = change.op == "put" and etcd.shown { change } or "-" .. change.key
    end
  end
  return table.concat(words, " ")
end

local function of_etcd(c, name, after, filters)
  local request <const>, words <const> = { key = name, start_revision = after + 1, filters = filters }, {}
  local watch <const> = c:watch(name:find "/$" and etcd.prefix(name, request) or request)
  local _ <close> = watch.connection
  for _, message in ipairs(watch:read()) do
    if message.compact_revision then words[#words + 1] = "compacted" end
    for _, event in ipairs(message.events or {}) do
      words[#words + 1] = event.type == "DELETE" and "-" .. event.kv.key or etcd.shown { event.kv }
    end
  end
  return table.concat(words, " ")
end

local function expect(c, after, expected)
  for name, changes in pairs(expected) do
    assert.same({ changes, changes }, { of_native(c, name, after), of_etcd(c, name, after) }, name)
  end
end

for _, row in ipairs { { "a restart", restart }, { "many writes", overflow } } do
  local cause <const>, forget <const> = table.unpack(row)
  describe("a watch from before " .. cause, function()
    it("tells a deletion of the key 0xff from the trace of a key that has changed twice", function()
      local c <close> = cluster()
      local function is_compacted(after)
        local watch <const> = c:watch { key = "x", range_end = "\0", start_revision = after + 1 }
        return (watch:read()[1] or {}).compact_revision ~= nil
      end
      local after <const> = c:put "\xff"
      assert.equal(200, c:ask("POST /kv/mput", '{"entries":[{"key":"a","value":""},{"key":"a","value":""}]}').status)
      forget(c)
      assert.is_false(is_compacted(after))
      delete(c, "\xff")
      forget(c)
      assert.is_true(is_compacted(after))
    end)

    it("continues if the history has all changes of its keys", function()
      local c <close> = cluster()
      c:fill("many/", 300)
      for _, key in ipairs { "a/1", "a/2", "a/3" } do c:put(key) end
      local after <const> = delete(c, "a/3")
      forget(c)
      expect(c, after, { ["a/"] = "", ["a/1"] = "", ["a/3"] = "", ["many/"] = "", missing = "" })
      expect(c, 0, { missing = "" })
      c:put("a/1", "1")
      delete(c, "a/2")
      c:put("a/3", "3")
      expect(c, after, { ["a/"] = "a/1=1 -a/2 a/3=3", ["a/1"] = "a/1=1", ["a/2"] = "-a/2", ["a/3"] = "a/3=3" })
    end)

    it("ends if it would miss a change, even one that a later change hides", function()
      local c <close>, long <const> = cluster(), ("l"):rep(300)
      c:fill("many/", 300)
      for _, key in ipairs { "deleted/k", "twice/k", "twice/old", long .. "/k" } do c:put(key) end
      local after <const> = c:put "other" - 1
      for _, key in ipairs { "many/k", "rewritten/k", "gone/k", "brief/k" } do c:put(key) end
      for _, key in ipairs { "deleted/k", "twice/k", "brief/k", long .. "/k" } do delete(c, key) end
      forget(c)
      for _, key in ipairs { "rewritten/k", "twice/k" } do c:put(key) end
      for _, key in ipairs { "gone/k", "twice/k", "twice/old" } do delete(c, key) end
      for _, name in ipairs { "many", "rewritten", "gone", "brief", "deleted", "twice", long } do
        expect(c, after, { [name .. "/"] = "compacted", [name .. "/k"] = "compacted" })
      end
    end)

    it("gets the events of its start_revision, at which the Go client resumes a watch that has had none", function()
      local c <close> = cluster()
      c:put("a", "1")
      local after <const> = c:put("a", "2") - 1
      forget(c)
      assert.same({ "a=2", "compacted" }, { of_etcd(c, "a", after), of_native(c, "a", after) })
      c:put("a", "3")
      assert.equal("a=2 a=3", of_etcd(c, "a", after))
    end)

    it("gets no incomplete events of a command that has changed a key twice", function()
      local c <close>, consul <const> = cluster(), '[{"KV":{"Verb":"%s","Key":"a/1"}},{"KV":{"Verb":"%s","Key":"a/1"}}]'
      for _, request in ipairs {
        { "PUT /v1/txn", consul:format("delete-tree", "set") }, { "PUT /v1/txn", consul:format("set", "delete-tree") },
        { "POST /kv/mput", '{"entries":[{"key":"a/1","value":"1"},{"key":"a/1","value":"2"}]}' },
      } do
        c:put("a/1", "old")
        assert.equal(200, c:ask(table.unpack(request)).status)
        local after <const> = c:call("kv/range", { key = "a" }).header.revision - 1
        assert.matches(" ", of_etcd(c, "a/1", after))
        forget(c)
        for _, name in ipairs { "a/", "a/1" } do assert.equal("compacted", of_etcd(c, name, after)) end
        assert.equal(request[1]:find "mput" and "" or "compacted", of_etcd(c, "a/1", after, { "NOPUT" }))
        assert.equal("", of_etcd(c, "b/", after))
      end
    end)

    it("keeps waiting for the deletion of a key among many deleted ones", function()
      local c <close> = cluster()
      c:fill("lock/", 40)
      local after <const>, key <const> = c:put "other", "lock/000005"
      for i = 2, 40, 2 do delete(c, ("lock/%06d"):format(i)) end
      c:put(key)
      forget(c)
      assert.equal("", of_etcd(c, key, after, { "NOPUT" }))
      delete(c, key)
      assert.equal("-" .. key, of_etcd(c, key, after, { "NOPUT" }))
    end)
  end)
end

describe("a watch", function()
  it("gets a key that was created and deleted since the restart", function()
    local c <close> = cluster()
    local after <const> = c:put "other"
    restart(c)
    c:put "a/1"
    delete(c, "a/1")
    expect(c, after, { ["a/"] = "a/1= -a/1", ["a/1"] = "a/1= -a/1" })
  end)

  it("keeps waiting while its node installs and loads a snapshot", function()
    local c <close> = cluster {
      nodes = 3, snapshot_threshold = 10, snapshot_tail = 0, catch_up_bytes = 0, install_window = 4096,
      options = { election_ms = "2000-3000" },
    }
    local at <const> = { node = c.follower }
    local quiet <const>, busy <const> = c:watch({ key = "quiet" }, at), c:watch({ key = "busy" }, at)
    local native <const> = c:send("GET /watch?key=busy", nil, at)
    local stream <close> = c.world:connect(c.follower)
    stream:write "GET /watch?key=quiet HTTP/1.1\r\nHost: kv\r\nAccept: text/event-stream\r\n\r\n"
    c:fill("k", 200)
    c:run(200)
    c.world:net({ loss = 1 }, c.leader, c.follower)
    for _ = 1, 30 do c:put("busy", ("x"):rep(1000)) end
    assert.equal(200, c:ask("POST /snapshot").status)
    c:run(400)
    c.world:slow_disk(c.follower, 50)
    c.world:net({ loss = 0 }, c.leader, c.follower)
    assert.is_true(busy:read(5000)[1].canceled)
    assert.equal(410, c:ask(("GET /watch?key=busy&after=%d"):format(c:await(native).json.index), nil, at).status)
    c:put("quiet", "1")
    assert.equal("quiet=1", quiet:events())
    assert.matches("event: change", (stream:read()))
  end)

  it("ends if it is from before the upgrade with which the cluster began to remember deletions", function()
    local c <close> = cluster { command_level = 2 }
    local after <const> = math.tointeger(c:ask("PUT /kv/a?raw", "1").headers["x-raft-index"])
    assert.equal(200, c:ask("DELETE /kv/a").status)
    c.world:kill(1)
    assert(c.world:restart(1))
    c:run(2000)
    restart(c)
    expect(c, after, { a = "compacted" })
  end)

  it("can start at the compact_revision that it was given, although the writes go on", function()
    local c <close> = cluster()
    local first <const> = c:put "a"
    local function write(count)
      for _ = 1, count do c:put("a", ("x"):rep(1000)) end
    end
    write(100)
    for _, prev_kv in ipairs { false, true } do
      local request <const> = { key = "a", start_revision = first, prev_kv = prev_kv }
      request.start_revision = c:watch(request):read()[1].compact_revision
      write(10)
      assert.equal(request.start_revision, c:watch(request):read()[1].events[1].kv.mod_revision)
    end
  end)

  it("gets exactly its changes, or ends, after random writes and gaps #long", seeded.run(function(random)
    local c <close>, log <const>, exists <const>, gaps_passed = cluster(), {}, {}, 0
    local function some_key() return ("%d/%d"):format(random.int(7), random.int(3)) end
    for round = 1, 400 do
      local key <const> = some_key()
      exists[key] = not exists[key] or random.chance(50)
      log[round] = exists[key] and { key = key, index = c:put(key, tostring(round)), text = key .. "=" .. round }
        or { key = key, index = delete(c, key), text = "-" .. key }
      if random.chance(50) then c:fill(random.int(7) .. "x", random.int(150)) end
      if random.chance(8) then random.pick { restart, overflow }(c) end
      local name <const>, words <const> = some_key():sub(1, random.int(2, 3)), {}
      local after <const> = log[math.max(1, round - random.int(25))].index - random.int(0, 1)
      for _, change in ipairs(log) do
        if change.index > after and change.key:sub(1, #name) == name then words[#words + 1] = change.text end
      end
      local has_gap <const> = after + 1 < c:ask("GET /status").json.watch_first_index
      for _, got in ipairs { of_native(c, name, after), of_etcd(c, name, after) } do
        if got ~= "compacted" or not has_gap then assert.equal(table.concat(words, " "), got) end
        if got ~= "compacted" and has_gap then gaps_passed = gaps_passed + 1 end
      end
    end
    assert.is_true(gaps_passed > 50)
  end))
end)

describe("watches that resume one after the other", function()
  it("share their pass over the history", function()
    local c <close> = etcd.cluster { copy_ns = 100 } -- so passing a change takes virtual time
    local after <const> = c:put "first"
    for i = 1, 50 do
      c:fill("k", 1000)
      c:put(("k%06dx"):format(10 * i))
    end
    local function time_of(from, to)
      local begun <const> = c.world:now()
      for i = from, to do
        local key <const> = ("k%06dx"):format(10 * i)
        assert.equal(key .. "=", of_native(c, key, after))
      end
      return c.world:now() - begun
    end
    local first <const> = time_of(1, 1)
    local others <const> = time_of(2, 21)
    assert.is_true(others < 5 * first, ("%s for the first, %s for 20 more"):format(first, others))
  end)
end)
