-- Tests etcd's API with much data, with slow clients, and at its quotas. Small thresholds make a little data large.
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"

local prefix <const> = etcd.prefix

local function start(config)
  config.step_bytes, config.part_items, config.output_bytes_max = 1024, 8, 4096
  return etcd.cluster(config)
end

describe("etcd's API, in pieces,", function()
  it("returns the same pages and counts at an old revision after random changes", function()
    local c <close>, random, pages <const> = start {}, 1, {}
    local function change(count)
      for _ = 1, count do
        random = random * 48271 % 2147483647
        c:call(random // 100 % 2 == 0 and "kv/put" or "kv/deleterange", { key = "k" .. random % 100 })
      end
    end
    change(100)
    for i = 0, 29 do
      local range <const> = { key = "k" .. i % 10, range_end = "l", limit = 1 + i // 4 }
      pages[i + 1] = { range, (c:call("kv/range", range)) }
    end
    change(200)
    for _, page in ipairs(pages) do
      local range <const>, expected <const> = table.unpack(page)
      range.revision = expected.header.revision
      local old <const> = c:call("kv/range", range)
      assert.same({ expected.kvs, expected.count, expected.more }, { old.kvs, old.count, old.more })
    end
  end)

  it("copies only the replaced entries of a page, so that many pages fit into the memory for reads", function()
    local c <close>, reads <const>, revision = etcd.cluster { options = { watch_history_bytes = 2 << 20 } }, {}, nil
    for i = 10, 49 do revision = c:put("k" .. i, ("v"):rep(20000)) end
    c:call("kv/deleterange", prefix "k")
    for i = 1, 128 do
      reads[i] = { request_range = prefix("k", { revision = revision, limit = 1, keys_only = true }) }
    end
    local last <const> = c:call("kv/txn", { success = reads }).responses[128].response_range
    assert.same({ "k10=", 40 }, { etcd.shown(last.kvs), last.count })
  end)

  it("returns long values of each length modulo 3 in ranges, previous entries and events", function()
    local c <close>, previous = start { nodes = 3 }, nil
    local at <const> = { node = c.follower }
    local watch <const> = c:watch({ key = "a", prev_kv = true }, at)
    for extra = 0, 2 do
      local value <const> = ("\0\1\2\253\254\255\n"):rep(7000) .. ("x"):rep(extra)
      assert.same(previous, c:call("kv/put", { key = "a", value = value, prev_kv = true }, at).prev_kv)
      local entry <const> = c:get("a", at)
      assert.equal(value, entry.value)
      assert.same({ { kv = entry, prev_kv = previous } }, watch:read(500)[1].events)
      previous = entry
    end
    assert.is_true(watch.chunks > 10)
  end)

  it("reads, sorts, deletes and watches many keys with bounded work in each turn #long", function()
    local c <close> = start { key_ns = 20000, turn_work_ms = 20, pending_work_max = 128 } -- a turn may visit 1000 keys
    for i = 10, 39 do c:fill("k" .. i, 100, 99 - i) end
    local watch <const>, all <const> = c:watch(prefix("k", { prev_kv = true })), c:call("kv/range", prefix "k")
    assert.same({ 3000, 3000 }, { #all.kvs, all.count })
    assert.equal("k39000001=60", c:list(prefix("k", { sort_target = "VALUE", limit = 1 })))
    local expected <const> = etcd.shown(all.kvs)
    assert.equal(expected, c:list(prefix("k", { sort_target = "MOD" })))
    assert.equal(expected, etcd.shown(c:call("kv/deleterange", prefix("k", { prev_kv = true })).prev_kvs))
    assert.equal(expected, c:list(prefix("k", { revision = all.header.revision })))
    local messages <const> = watch:read(2000)
    assert.same({ 1, 3000, all.kvs[3000] }, { #messages, #messages[1].events, messages[1].events[3000].prev_kv })
  end)

  it("returns the reads of a write that does not fit into the history, and cancels its watch", function()
    local c <close> = start { options = { watch_history_bytes = 65536 } }
    for i = 0, 9 do c:fill("k" .. i, 10, ("v"):rep(2000)) end
    local plain <const>, full <const> = c:watch(prefix "k"), c:watch(prefix("k", { prev_kv = true }))
    local deleted <const> = c:call("kv/deleterange", prefix("k", { prev_kv = true }))
    assert.same({ 100, 100, deleted.header.revision + 1 },
      { #deleted.prev_kvs, #plain:read()[1].events, full:read()[1].compact_revision })
  end)

  it("lists many leases, and many keys of a lease", function()
    local c <close>, leases <const>, keys <const> = start {}, {}, {}
    for i = 1, 100 do
      leases[i], keys[i] = { ID = c:call("lease/grant", { TTL = 60 }).ID }, ("%050d"):format(i)
      c:call("kv/put", { key = keys[i], lease = leases[1].ID })
    end
    assert.same(leases, c:call("lease/leases").leases)
    assert.same(keys, c:call("lease/timetolive", { ID = leases[1].ID, keys = true }).keys)
  end)
end)

describe("a slow client of etcd's API", function()
  local VALUE <const> = ("v"):rep(6000)

  it("gets its range from one moment", function()
    local c <close> = start {}
    c:fill("k", 100, VALUE)
    local _ <const>, expected <const> = c:call("kv/range", prefix "k")
    local slow <const> = c:stream("kv/range", { prefix "k" })
    c:run(1)
    slow.connection:control "pause"
    c:run(200)
    c:call("kv/deleterange", prefix "k")
    slow.connection:control "resume"
    slow:read(2000)
    assert.is_true(expected.body == slow.line)
  end)

  it("gets events without a gap until the history has left it behind", function()
    local c <close> = start { options = { watch_history_bytes = 65536 } }
    local slow <const>, version = c:watch { key = "a" }, 0
    slow.connection:control "pause"
    for _ = 1, 100 do c:put("a", VALUE) end
    slow.connection:control "resume"
    local messages <const> = slow:read(2000)
    assert.is_true(table.remove(messages).canceled)
    for _, message in ipairs(messages) do
      version = version + 1
      assert.equal(version, message.events[1].kv.version)
    end
    assert.is_true(version > 0)
  end)

  it("can leave at any moment, and its node can still stop", function()
    local c <close> = start { nodes = 3 }
    for _, node in ipairs { c.leader, c.follower } do
      for _, ms in ipairs { 1, 2, 4, 8, 100 } do
        c:fill("k", 20, VALUE)
        local revision <const>, at <const> = c:put "other", { node = node }
        local streams <const> = {
          c:stream("kv/range", { prefix("k", { sort_target = "VALUE", revision = revision }) }, at),
          c:stream("watch", { { create_request = prefix("k", { start_revision = 1, prev_kv = true }) } }, at),
          c:stream("kv/deleterange", { prefix("k", { prev_kv = true }) }, at),
          c:stream("kv/put", { { key = "a", value = VALUE } }, at),
        }
        for _, action in ipairs { "pause", "reset" } do
          c:run(action == "pause" and 1 or ms)
          for _, stream in ipairs(streams) do stream.connection:control(action) end
        end
      end
    end
    c:run(500)
    for node = 1, 3 do
      assert.matches("\nkvserver_watch_watchers 0\n", c:ask("GET /metrics", nil, { node = node }).body)
      c.world:stop(node)
      assert.is_true(c.world:run(5000, function() return c.world:state(node) == "down" end))
    end
  end)
end)

describe("the watches of etcd's API", function()
  it("leave memory for other clients when nobody reads a large event", function()
    local c <close> = etcd.cluster { byte_ns = 0, options = { connections_bytes = 16 << 20 } }
    for _ = 1, 20 do c:watch({ key = "a" }).connection:control "pause" end
    c:put("a", ("v"):rep(1 << 20))
    c:run(100)
    local other <const> = c:stream("kv/txn", { { success = { { request_range = { key = "a", count_only = true } } } } })
    c:run(100)
    assert.matches('"count":"1"', (other.connection:read()))
    assert.matches("\nkvserver_watch_watchers 20\n", c:ask("GET /metrics").body)
  end)

  it("get small pieces when memory is scarce, like native ones, and lose nothing", function()
    local c <close> = etcd.cluster { byte_ns = 0, options = { connections_bytes = 2 << 20 } }
    local value <const>, watch, native = ("v"):rep(300000), nil, nil
    for _ = 1, 20 do
      native = c.world:connect(c.leader)
      native:write "GET /watch?prefix=a&wait=60s HTTP/1.0\r\nHost: kv\r\n\r\n"
      watch = c:watch { key = "a" }
      native:control "pause"
      watch.connection:control "pause"
    end
    c:put("a", value)
    c:run(100)
    assert.matches("\nkvserver_watch_watchers 40\n", c:ask("GET /metrics").body)
    native:control "resume"
    watch.connection:control "resume"
    assert.is_true(watch:events(500) == "a=" .. value)
    assert.is_true(native:read():match '"value":"(v*)"' == value)
  end)

  it("take turns with other clients when one write wakes many of them", function()
    local c <close> = etcd.cluster { byte_ns = 10000 } -- each event takes 30 ms
    for _ = 1, 50 do c:watch { key = "a" } end
    c:begin("kv/put", { key = "a", value = ("v"):rep(2000) })
    c:run(200)
    local other <const> = c:stream("kv/range", { { key = "a", count_only = true } })
    c:run(400)
    assert.matches('"count":"1"', (other.connection:read()))
  end)

  it("are limited for a stream and for a token, which leaves room for other tokens #long", function()
    local c <close>, streams <const> = etcd.cluster { options = { tokens = true } }, {}
    local greedy <const> = { token = c:ask("POST /tokens", '{"id":"greedy","grants":{"":"r"}}').json.secret }
    local function refusal(count)
      streams[#streams + 1] = c:stream("watch", { ('{"create_request":{"key":"YQ=="}}'):rep(count) }, greedy)
      c:run(2000)
      local text <const> = streams[#streams].connection:read()
      local at <const> = text:find("cancel_reason", 1, true)
      return at and text:match(':"(.-)"', at)
    end
    assert.matches("the stream has 16384 watches", refusal(16385))
    for _ = 2, 7 do assert.is_nil(refusal(16384)) end
    assert.matches("has too many watches", refusal(2000))
    c:watch { key = "a" }
    streams[1].connection:control "reset"
    c:run(100)
    assert.is_nil(refusal(2000))
  end)

  it("that resume at a full node fail their stream after a pause, so that a client of gRPC tries again #long",
  function()
    local c <close>, long <const> = etcd.cluster { byte_ns = 0 }, ("k"):rep(4000)
    local client <const>, resume <const> = grpc.connect(c), { { long, long .. "z", c:put "other" } }
    local stream <const>, requests <const> = client:open("Watch/Watch"):send { { "a" } }, {}
    assert.equal(1, #stream:read())
    for i = 1, 90 do requests[i] = { create_request = { key = long, range_end = long .. "z" } } end
    local others <const> = {}
    for i = 1, 41 do others[i] = c:stream("watch", requests) end
    c:run(2000)
    local new <const> = client:open("Watch/Watch"):send { { long, long .. "z" } }
    assert.equal("open", new:status())
    assert.matches("too many watches", new:read()[1])

    assert.same({}, stream:send(resume):read())
    c:put("a", "still served")
    assert.matches("still served", stream:read()[1])
    assert.matches("^14 .*too many watches", stream:status(1000))
    others[1].connection:control "reset"
    c:run(100)
    assert.not_matches("too many", client:open("Watch/Watch"):send(resume):read()[1])
  end)
end)
