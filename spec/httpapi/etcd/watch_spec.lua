-- Tests the watches of etcd's API.
local etcd = require "spec.support.etcd"
local sim_worlds = require "spec.support.sim_worlds"

local prefix <const> = etcd.prefix
local PROGRESS <const> = { progress_request = {} }

local function create(request) return { create_request = request } end

-- Expects that a stream cancels its only watch and ends. Returns the compact_revision.
local function compacted(watch)
  local messages <const> = watch:read()
  assert.same({ 1, true, "ended" }, { #messages, messages[1].canceled, watch.state })
  return messages[1].compact_revision
end

describe("a watch", function()
  it("starts after the last change, at its start_revision, or silently in the future", function()
    local c <close> = etcd.cluster()
    c:put("a", "1")
    local last <const> = c:put("a", "2")
    local function from(revision) return c:watch { key = "a", start_revision = revision } end
    local now <const>, past <const>, future <const> = from(0), from(last), from(last + 2)
    assert.same({ last + 1, last + 2 }, { c:put("a", "3"), c:put("a", "4") })
    assert.same({ "a=3 a=4", "a=2 a=3 a=4", "a=4" }, { now:events(), past:events(), future:events() })
  end)

  it("gets only the events of its interval that pass its filters", function()
    local c <close> = etcd.cluster()
    local watches <const> = {
      ["b= -b"] = c:watch { key = "b" }, ["b= bb= -b -bb"] = c:watch(prefix "b"),
      ["bb= c= -bb -c"] = c:watch { key = "b\0", range_end = "\0" },
      [""] = c:watch { key = "\xFF", range_end = "\0" },
      ["-a -b"] = c:watch { key = "a", range_end = "bb", filters = { "NOPUT" } },
      ["a= b= bb= c="] = c:watch { range_end = "\0", filters = { "NODELETE" } },
    }
    for _, key in ipairs { "a", "b", "bb", "c" } do c:put(key) end
    c:call("kv/deleterange", { key = "a", range_end = "z" })
    for expected, watch in pairs(watches) do assert.equal(expected, watch:events()) end
  end)

  it("gets past revisions in one message and one chunk, with whole previous entries", function()
    local c <close> = etcd.cluster()
    c:call("kv/put", { key = "a", value = "1", lease = c:call("lease/grant", { TTL = 60 }).ID })
    local first <const> = c:get "a"
    c:put("a", "2")
    local second <const>, deleted <const> = c:get "a", c:call("kv/deleterange", { key = "a" }).header.revision
    c:put "other"
    local watch <const> = c:watch { key = "a", start_revision = 1, prev_kv = true }
    local message <const> = watch:read()[1]
    assert.same({ { kv = first }, { kv = second, prev_kv = first },
      { type = "DELETE", kv = { key = "a", mod_revision = deleted }, prev_kv = second } }, message.events)
    assert.same({ deleted, 2 }, { message.header.revision, watch.chunks })
  end)

  it("cannot start before a compaction, has no prev_kv at the mark, and continues if it is running", function()
    local c <close> = etcd.cluster()
    local running <const> = c:watch { key = "a", prev_kv = true }
    local first <const>, mark <const> = c:put("a", "1"), c:put("a", "2")
    c:call("kv/compaction", { revision = mark })
    c:put("a", "3")
    assert.equal(mark, compacted(c:watch { key = "a", start_revision = first }))
    assert.equal("a=2 a=3(2)", c:watch({ key = "a", start_revision = mark, prev_kv = true }):events())
    assert.equal("a=1 a=2(1) a=3(2)", running:events())
  end)

  it("that the history has left behind gets a revision at which it can start; an idle one continues", function()
    local c <close> = etcd.cluster { options = { watch_history_bytes = 65536 } }
    local idle <const>, first <const> = c:watch { key = "b", range_end = "x", prev_kv = true }, c:put "a"
    for _ = 1, 20 do c:put("a", ("x"):rep(8000)) end
    for _, prev_kv in ipairs { false, true } do
      local start <const> = compacted(c:watch { key = "a", start_revision = first, prev_kv = prev_kv })
      local again <const> = c:watch { key = "a", start_revision = start, prev_kv = prev_kv }
      assert.equal(start, again:read()[1].events[1].kv.mod_revision)
    end
    c:put("b", "1")
    assert.equal("b=1", idle:events())
  end)
end)

describe("after a node has loaded a snapshot, a watch", function()
  local function restart(c)
    c:call("lease/grant", { TTL = 600 }) -- so the snapshot is after the last change
    assert.equal(200, c:ask("POST /snapshot").status)
    c:run(500)
    c.world:kill(1)
    assert(c.world:restart(1))
    sim_worlds.await_start(c.world)
  end

  it("can start at the last change or after it, but not before it", function()
    local c <close> = etcd.cluster()
    local first <const> = c:put("ka", "1")
    local last <const> = c:call("kv/txn", { success = {
      { request_delete_range = { key = "ka" } }, { request_put = { key = "kb", value = "2" } } } }).header.revision
    restart(c)
    assert.equal(last, c:call("kv/range", { key = "kb", revision = last }).header.revision)
    c:put("kc", "3")
    assert.equal("-ka kb=2 kc=3", c:watch(prefix("k", { start_revision = last })):events())
    assert.equal("kc=3", c:watch(prefix("k", { start_revision = last + 1, prev_kv = true })):events())
    assert.is_true(compacted(c:watch(prefix("k", { start_revision = first }))) >= last)
  end)

  it("at the last change is cancelled if it needs a previous value, and only then", function()
    local c <close> = etcd.cluster()
    c:put("a", "1")
    local last <const> = c:put("a", "2")
    restart(c)
    assert.equal(last + 1, compacted(c:watch { key = "a", start_revision = last, prev_kv = true }))
    assert.equal("", c:watch({ key = "b", start_revision = last, prev_kv = true }):events())
    assert.same({ { kv = c:get "a" } }, c:watch({ key = "a", start_revision = last }):read()[1].events)
  end)

  it("never gets a part of a large last change", function()
    local c <close> = etcd.cluster { part_items = 8, deletions_max = 16 }
    c:fill("k", 100)
    local last = c:get("k000001").mod_revision
    restart(c)
    assert.equal(last + 1, compacted(c:watch(prefix("k", { start_revision = last }))))
    last = c:call("kv/deleterange", prefix "k").header.revision
    restart(c)
    assert.equal(last + 1, compacted(c:watch(prefix("k", { start_revision = last }))))
  end)
end)

describe("a stream of watches", function()
  it("numbers its watches, cancels them, and continues after it has refused one", function()
    local c <close>, answers <const> = etcd.cluster(), {}
    local stream <const> = c:stream("watch", {
      create { key = "a", watch_id = 1 }, create { key = "a" }, create { key = "b" },
      create { key = "a", watch_id = 2 }, create { key = "b", range_end = "a" }, {},
      { cancel_request = { watch_id = 9 } }, { cancel_request = {} },
    })
    for i, got in ipairs(stream:read()) do
      answers[i] = { got.watch_id or 0, got.created, got.canceled, got.cancel_reason }
    end
    assert.same({
      { 1, true }, { 0, true }, { 2, true }, { -1, true, true, "mvcc: duplicate watch ID provided on the WatchStream" },
      { -1, true, true, "mvcc: watcher range is empty" }, { 0, nil, true },
    }, answers)
    c:put "a"
    c:put "b"
    local messages <const> = stream:read()
    assert.same({ 2, 1, 2 }, { #messages, messages[1].watch_id, messages[2].watch_id })
  end)

  it("answers a progress request only after the events of all its watches", function()
    local c <close>, count = etcd.cluster { step_bytes = 1024 }, 0
    for _ = 1, 10 do c:fill("k", 30) end
    local last <const>, all <const> = c:put "other", create(prefix("k", { start_revision = 1 }))
    local messages <const> = c:stream("watch", { all, PROGRESS, all }):read(500)
    local progress <const> = table.remove(messages)
    for _, message in ipairs(messages) do count = count + (message.created and 0 or #message.events) end
    assert.same({ 600, -1, last }, { count, progress.watch_id, progress.header.revision })
  end)

  it("reports no progress while a watch starts in the future", function()
    local c <close> = etcd.cluster()
    local future <const> = create { key = "a", start_revision = c:put "a" + 9, progress_notify = true }
    assert.equal(1, #c:stream("watch", { future, PROGRESS }):read(11000))
  end)

  it("reports progress every 5 s to the quiet watches that have asked for it", function()
    local c <close> = etcd.cluster()
    local stream <const> = c:stream("watch", { create { key = "a" }, create { key = "a", progress_notify = true } })
    assert.equal(2, #stream:read())
    for _ = 1, 2 do
      local last <const>, messages <const> = c:put "other", stream:read(5000)
      assert.same({ 1, 1, last }, { #messages, messages[1].watch_id, messages[1].header.revision })
    end
    c:put("a", "1")
    assert.equal("a=1 a=1", stream:events(5000))
  end)
end)

describe("a watch with `fragment`", function()
  it("gets a large revision in several messages, with no other message between them", function()
    local c <close>, value <const> = etcd.cluster { step_bytes = 1024 }, ("v"):rep(5000)
    local stream <const>, shapes <const> = c:stream("watch", {
      { create_request = etcd.prefix("k", { fragment = true, watch_id = 1 }) },
      { create_request = etcd.prefix("k", { watch_id = 2 }) },
    }), {}
    assert.equal(2, #stream:read())
    c:fill("k", 7, value)
    c:put("k", value:rep(4))
    for _, message in ipairs(stream:read()) do
      table.insert(shapes, ("%d:%d%s"):format(message.watch_id, #message.events, message.fragment and "+" or ""))
    end
    assert.equal("1:3+ 1:3+ 1:1 2:7 1:1 2:1", table.concat(shapes, " "))
  end)
end)

describe("a watch over WebSocket", function()
  it("is refused with advice", function()
    local c <close> = etcd.cluster()
    assert.matches("^501 .*not over WebSocket", c:said("GET /v3/watch", nil, { headers = { Upgrade = "websocket" } }))
  end)
end)
