-- Tests that a clean stop keeps the history (src/server/history_file.h).
local closed_port = require "spec.support.closed_port"
local datadir = require "kvserver.datadir"
local directory = require "spec.support.directory"
local etcd = require "spec.support.etcd"
local http = require "spec.support.http"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local own_address = require "spec.support.own_address"
local process = require "kvserver.process"
local wait_until = require "spec.support.wait_until"
local seeded = require "spec.support.seeded"

local FILE <const> = "HISTORY"

local function first_index(c, node) return c:ask("GET /status", nil, { node = node }).json.watch_first_index end

local function snapshot(c, node)
  c:run(200)
  assert.equal(200, c:ask("POST /snapshot", nil, { node = node }).status)
  c:run(500)
end

local function stop(c, node)
  c.world:stop(node)
  assert.is_true(c.world:run(5000, function() return c.world:state(node) == "down" end))
end

-- Returns the last line that the node has logged about its history.
local function start(c, node)
  assert(c.world:restart(node))
  c:run(2000)
  assert.is_nil(c.world:files(node)[FILE])
  return c.world:log(node):match ".*(history_[^\n]*)"
end

describe("after a clean restart, a node", function()
  local c, first
  before_each(function()
    c = etcd.cluster { load_piece_bytes = 256 }
    first = c:put("a", "1")
    c:fill("k", 50)
    c:put("a", "2")
    snapshot(c, 1)
    c:call("kv/deleterange", { key = "a" })
  end)
  after_each(function() c:__close() end)

  local function expect_history()
    assert.equal("a=1 a=2(1) -a(2)", c:watch({ key = "a", start_revision = first, prev_kv = true }):events())
    assert.equal("a=1", c:list { key = "a", range_end = "z", revision = first })
    assert.equal("1", c:ask("GET /kv/a?raw&at=" .. first).body)
    assert.equal(3, #c:ask("GET /watch?key=a&after=0").json.events)
  end

  local function expect_none()
    assert.is_true(c:watch({ key = "a", start_revision = first }):read()[1].canceled)
    assert.equal(first + 3, first_index(c, 1))
    assert.equal("-a(2)", c:watch({ key = "a", start_revision = first + 3, prev_kv = true }):events())
  end

  it("has the history from before its snapshot, also after further restarts", function()
    for round = 1, 3 do
      stop(c, 1)
      assert.matches("^history_loaded first_index=1$", start(c, 1))
      expect_history()
      if round == 2 then snapshot(c, 1) end
    end
  end)

  it("knows the sessions, flags and TTLs of the replaced entries #long", function()
    local id <const> = c:ask("PUT /v1/session/create", '{"Behavior":"delete","TTL":"1h"}').json.ID
    assert.equal(200, c:ask("PUT /v1/kv/b/held?flags=7&acquire=" .. id, "").status)
    assert.equal(200, c:ask("PUT /kv/b/ttl?raw&ttl=1h", "").status)
    local index <const> = c:put("b/plain", "1")
    assert.equal(200, c:ask("DELETE /kv?prefix=b/").status)
    snapshot(c, 1)
    stop(c, 1)
    assert.matches("^history_loaded", start(c, 1))
    local entries <const> = c:ask("GET /kv?prefix=b/&holders=true&at=" .. index).json.entries
    assert.same({ { behavior = "delete", ttl_ms = 3600000 }, "1" }, { entries[1].session, entries[2].value })
    assert.is_nil(entries[2].session)
    local whole <const> = c:ask("GET /kv?prefix=b/&whole=true&at=" .. index).json.entries
    assert.same({ "7", 3600000 }, { whole[1].flags, whole[3].ttl_ms, whole[2].details_unknown })
  end)

  it("starts at its snapshot, and says so, if the file is damaged or missing", function()
    stop(c, 1)
    c.world:keep_files(1)
    for _, how in ipairs { "flip", "cut", "zero", "remove" } do
      assert.is_true(c.world:damage(1, FILE, "older") and c.world:damage(1, FILE, how))
      assert.matches("^history_not_loaded .*" .. (how == "remove" and "not saved" or "damaged"), start(c, 1))
      expect_none()
      stop(c, 1)
    end
  end)

  it("ignores the file of an earlier snapshot", function()
    stop(c, 1)
    c.world:keep_files(1)
    start(c, 1)
    snapshot(c, 1)
    stop(c, 1)
    assert.is_true(c.world:damage(1, FILE, "older"))
    assert.matches("^history_not_loaded .*another snapshot", start(c, 1))
    assert.equal(first + 4, first_index(c, 1))
  end)

  it("keeps the newest changes if its history has become smaller", function()
    for i = 1, 20 do c:put("b", ("%03d"):format(i):rep(300)) end
    local last <const> = c:put("b", "last")
    snapshot(c, 1)
    stop(c, 1)
    c.world:configure { options = { watch_history_bytes = 4096 } }
    start(c, 1)
    assert.is_true(first_index(c, 1) >= last - 4)
    assert.equal(("019"):rep(300), c:call("kv/range", { key = "b", revision = last - 2 }).kvs[1].value)
  end)

  it("keeps the history that fitted its memory, although it finds a long log", function()
    c:__close()
    c = etcd.cluster { byte_ns = 0, nodes = 3, snapshot_threshold = 0, options = { max_memory_bytes = 64 << 20 } }
    for i = 1, 110 do
      assert.equal(200, c:ask("PUT /kv/b?raw", ("x"):rep(100000)).status)
      if i == 35 then snapshot(c, c.follower) end
    end
    stop(c, c.follower)
    start(c, c.follower)
    assert.equal(1, first_index(c, c.follower))
  end)

  it("has left the space of a crowded disk to the next snapshot", function()
    for _ = 1, 20 do c:put("b", ("x"):rep(10000)) end
    snapshot(c, 1)
    c.world:set_free_space(1, 300000)
    stop(c, 1)
    assert.is_nil(c.world:files(1)[FILE])
    assert.matches("history_not_saved .*next snapshot", c.world:log(1))
  end)

  it("still proves that the keys of a watch were quiet before an earlier crash", function()
    c:__close()
    c = etcd.cluster { deletions_max = 16 }
    local after <const> = c:put "k000020/quiet"
    c:put "other"
    snapshot(c, 1)
    c.world:kill(1)
    start(c, 1)
    c:fill("k", 40)
    for i = 1, 40 do c:call("kv/deleterange", { key = ("k%06d"):format(i) }) end
    snapshot(c, 1)
    stop(c, 1)
    start(c, 1)
    assert.equal("", c:watch(etcd.prefix("k000020/", { start_revision = after + 1 })):events())
  end)
end)

describe("the saved history of a real node", function()
  local dir, options, index
  local function watch()
    local node <close> = http.node(options)
    return node:ask("GET /watch?key=a&after=0").status
  end

  before_each(function()
    dir = directory.new()
    options = { data = dir.path .. "/data" }
    local node <close> = http.node(options)
    node:put("a", "1")
    dir:write("backup", node:ask("GET /backup").body)
    index = node:put("a", "2")
    assert.equal(200, node:ask("POST /snapshot").status)
    wait_until(function() return node:ask("GET /status").body:find('"snapshot_index":' .. index, 1, true) end)
    node.server:stop()
  end)
  after_each(function() dir:__close() end)

  it("outlasts a start that fails at a port in use", function()
    local other <close> = http.node()
    assert.is_false(pcall(http.node, { data = options.data, listen = other.host .. ":" .. other.server:port() }))
    assert.equal(200, watch())
  end)

  it("is given up, and not left incomplete, if the exit of the process is near", function()
    dir:write("stop.lua", [[
      local node <close> = assert(require("kvserver.server").start { data = ..., listen = "127.0.0.1:0" })
      node:stop()
      require("kvserver.program").end_within(1)]])
    local result <const> = process.run { -- without the signal, the process ends only by itself
      args = { "env", "--block-signal=ALRM", process.self(), "--script", dir.path .. "/stop.lua", options.data },
    }
    assert.matches("history_not_saved .*too short", result.stderr)
    assert.is_nil((io.open(options.data .. "/" .. FILE)))
  end)

  it("is not taken for that of a restored cluster", function()
    local saved <const> = directory.read_file(options.data .. "/" .. FILE)
    options.data = dir.path .. "/new"
    assert(datadir.restore({ data = options.data, listen = closed_port.ADDRESS }, dir.path .. "/backup"))
    dir:write("new/" .. FILE, saved)
    assert.equal(410, watch())
  end)
end)

describe("a saved history of version 1", function()
  it("serves watches and `at`, but no command that needs flags or TTLs, also after it was saved again", function()
    local dir <close> = directory.new()
    local tar <const> = { "tar", "-C", dir.path, "-xzf", "spec/server/formats/history-1.tar.gz" }
    assert.equal(0, process.run({ args = tar, timeout_ms = 60000 }).code)
    local index <const> = math.tointeger(dir:read "index")
    closed_port.hold(7301) -- a node with a new address asks at its stored one whether the original still runs
    for _ = 1, 2 do
      local node <close> = http.node { listen = own_address.ANY_PORT, data = dir.path .. "/stopped" }
      local function run(...) return kvctl.run({ endpoints = node:url() }, ...) end
      local events <const> = json.decode(node:ask("GET /watch?prefix=old/&previous=true&after=" .. index).body).events
      local deletion <const>, at <const> = events[1], "--at=" .. index
      assert.equal("2", deletion.changes[1].previous.value)
      assert.equal(86400000, deletion.changes[2].previous.session.ttl_ms)
      assert.equal('{"key":"same","value":"4","flags":8}\n', run("export", "same", at).stdout)
      assert.equal("flagged=2\nheld=1\nleased=3\n",
        run("export", "old/", at, "--strip-prefix", "--format=env", "--no-ttl", "--no-flags").stdout)
      for _, words in ipairs { { "export", at, "--no-ttl" }, { "undo", tostring(deletion.index), "--partial" } } do
        local refused <const> = run(table.unpack(words))
        assert.same({ 1, "" }, { refused.code, refused.stdout })
        assert.matches("--from", refused.stderr, 1, true)
      end
      node.server:stop()
    end
  end)
end)

describe("a watch that resumes after a restart", function()
  local KEYS <const> = { "a/1", "a/2", "a/3", "b/1", "b/2" }

  local function write(c, random, at)
    local key <const>, other <const>, value <const> = random.pick(KEYS), random.pick(KEYS), ("v"):rep(random.int(600))
    local kind <const> = random.int(10)
    local line, body = "PUT /v1/kv/" .. key, value
    if kind == 1 then
      line, body = "POST /kv/mput",
        ('{"entries":[{"key":"%s","value":"1"},{"key":"%s","value":"2"}]}'):format(key, other)
    elseif kind == 2 then
      line, body = "PUT /v1/txn",
        ('[{"KV":{"Verb":"delete-tree","Key":"%s"}},{"KV":{"Verb":"set","Key":"%s"}}]'):format(key:sub(1, 2), other)
    elseif kind <= 4 then
      line, body = "DELETE /v1/kv/" .. key, nil
    end
    assert.equal(200, c:ask(line, body, kind == 1 and { node = c.world:leader() } or at).status)
  end

  -- Appends the events of a stream to a list. Returns false if the watch has ended.
  local function collect(stream, events)
    for _, message in ipairs(stream:read()) do
      if not message.events then return false end
      table.move(message.events, 1, #message.events, #events + 1, events)
    end
    return true
  end

  -- The events of the revision `unordered` can be rebuilt in another order.
  local function shown(events, request, unordered)
    local rebuilt <const>, others <const> = {}, {}
    for _, event in ipairs(events) do
      local kv <const>, previous <const> = event.kv, request.prev_kv and event.prev_kv or {}
      if kv.key:find(request.key, 1, true) == 1 and kv.mod_revision >= request.start_revision then
        table.insert(kv.mod_revision == unordered and rebuilt or others, ("%s %s %s %s %s %s %s"):format(kv.key,
          kv.mod_revision, kv.create_revision, kv.version, #(kv.value or ""), previous.mod_revision, previous.value))
      end
    end
    table.sort(rebuilt)
    return { rebuilt, others }
  end

  -- Returns whether the history must have survived.
  local function restart(c, random, node)
    local fault <const> = random.int(8)
    if fault == 1 then
      c.world:kill(node)
    else
      if fault == 2 then
        c.world:fail_disk(node, { after = random.int(0, random.int(60)), status = random.pick { "io", "disk_full" } })
      end
      c.world:stop(node)
      c.world:run(5000, function() return c.world:state(node) == "down" end)
      c.world:kill(node) -- if the failed disk has ended it first
    end
    if fault == 3 then c.world:damage(node, FILE, random.pick { "flip", "cut", "zero", "remove", "older" }) end
    if fault == 4 then c.world:cut_start(node, random.int(0, 60)) end
    if fault == 5 then c.world:keep_files(node) end
    start(c, node)
    return fault >= 5
  end

  -- Restores a backup on a node, which then finds the history that it has saved before. The restore has undone some of
  -- the events `all`, so no watch may continue from them.
  local function restore(c, random, node, backup, all)
    snapshot(c, node)
    stop(c, node)
    c.world:keep_files(node)
    for other = 1, 3 do c.world:kill(other) end
    assert(c.world:restore(node, backup, random.int(0, 60)))
    start(c, node)
    c.leader = node
    local first <const> = c:put("a/1", "restored")
    snapshot(c, node)
    stop(c, node)
    local is_foreign <const> = random.chance(70)
    if is_foreign then assert.is_true(c.world:damage(node, FILE, "older")) end
    assert.matches(is_foreign and "^history_not_loaded .*another" or "^history_loaded", start(c, node))
    for _ = 1, 6 do
      local request <const> = { key = random.pick(KEYS), start_revision = random.pick(all).kv.mod_revision + 1 }
      assert.is_false(collect(c:watch(request), {}))
    end
    c:put("a/1", "later")
    assert.equal(is_foreign and "a/1=later" or "a/1=restored a/1=later",
      c:watch({ key = "a/1", start_revision = first + (is_foreign and 1 or 0) }):events())
  end

  it("gets the events of a watch that never stopped, or ends after a fault", seeded.run(function(random)
    local c <close>, all <const>, resumed = etcd.cluster {
      nodes = 3, seed = random.int(1 << 30), load_piece_bytes = 256 << random.int(0, 4), snapshot_threshold = 0,
      options = { watch_history_bytes = random.pick { 8192, 1 << 20 } },
    }, {}, 0
    local steady <const>, others <const> = { node = c.follower }, { c.leader, 6 - c.leader - c.follower }
    local witness <const> = c:watch({ key = "a", range_end = "c", prev_kv = true }, steady)
    c:put("a/1", "first")
    local backup_round <const>, backup = random.int(30), nil
    for round = 1, 30 do
      local node <const> = random.pick(others)
      if round == backup_round then backup = c:ask("GET /backup", nil, { node = c.world:leader() }).body end
      for _ = 1, random.int(12) do
        write(c, random, steady)
        if random.chance(15) then snapshot(c, node) end
      end
      assert.is_true(collect(witness, all))
      c:run(200)
      local before <const> = first_index(c, node)
      local is_kept <const> = restart(c, random, node)
      local first <const> = first_index(c, node)
      if is_kept then assert.is_true(first <= before) end
      for _ = 1, 6 do
        local name <const>, events <const> = random.pick(KEYS):sub(1, random.int(2, 3)), {}
        local revision <const> = random.chance(30) and math.max(1, first - 1) or random.pick(all).kv.mod_revision
        local request <const> = { key = name, start_revision = revision, prev_kv = random.chance(50) }
        local stream <const> = c:watch(#name == 2 and etcd.prefix(name, request) or request, { node = node })
        local _ <close>, unordered <const> = stream.connection, revision < first and revision
        if collect(stream, events) then
          assert.same(shown(all, request, unordered), shown(events, request, unordered))
          resumed = resumed + 1
        else
          assert.is_true(revision < first or request.prev_kv)
        end
      end
    end
    assert.is_true(resumed >= 10)
    restore(c, random, random.pick(others), backup, all)
  end))
end)
