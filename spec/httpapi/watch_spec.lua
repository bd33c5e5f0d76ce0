-- Tests GET /watch: the changes of a key or a prefix, as one response or as server-sent events.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local own_address = require "spec.support.own_address"
local sanitizer = require "spec.support.sanitizer"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local MIB <const> = 1 << 20
local COMPACTED <const> = "after: this node no longer has all changes since this index; read the keys again"

local function watch(node, query)
  return json.decode(node:ask("GET /watch?" .. query).body)
end

local function put_often(node, key, value, count)
  local connection <close> = node:connect()
  connection:send(http.request("PUT /kv/" .. key, value, { "Content-Type: application/octet-stream" }):rep(count))
  for _ = 1, count do assert.equal(200, connection:receive().status) end
end

local function metric(node, name)
  return tonumber(node:ask("GET /metrics").body:match("\n" .. name .. " (%S+)"))
end

local function keys_of(answer)
  local keys = {}
  for _, event in ipairs(answer.events) do
    for _, change in ipairs(event.changes) do keys[#keys + 1] = change.key end
  end
  return table.concat(keys, " ")
end

local Stream = {}
Stream.__index = Stream

-- Returns the next event: its name, its id and its data. Returns nil at the end of the stream.
function Stream:next()
  while not self.text:find("\n\n", 1, true) do
    local size <const> = tonumber(self.connection:expect "\r\n", 16)
    self.text = self.text .. self.connection:expect(size + 2):sub(1, size)
    if size == 0 then return nil end
  end
  local event
  event, self.text = self.text:match "^(.-)\n\n(.*)$"
  local id <const>, name <const> = event:match "id: (%d+)", event:match "event: (%a+)"
  return name, math.tointeger(id), json.decode(event:match "data: ([^\n]*)$")
end

local function open_stream(connection, query, headers)
  headers = table.move(headers or {}, 1, #(headers or {}), 2, { "Accept: text/event-stream" })
  connection:send(http.request("GET /watch?" .. query, nil, headers))
  local head <const> = connection:expect "\r\n\r\n"
  assert.matches("^HTTP/1.1 200 OK\r\nContent%-Type: text/event%-stream; charset=utf%-8\r\n", head)
  return setmetatable({ connection = connection, text = "" }, Stream)
end

virtual_time.use()

describe("GET /watch", function()
  it("returns the changes after a given index, and the index from which the client can continue", function()
    local node <close> = http.node()
    node:put("a", "1")
    node:put("b", "\xff")
    node:ask("POST /kv/mdelete", '{"keys":["a","b","none"]}')
    node:put("other", "1")
    assert.equal('{"ok":true,"events":['
      .. '{"index":3,"changes":[{"op":"put","key":"a","value":"1","created":3,"modified":3}]},'
      .. '{"index":5,"changes":[{"op":"delete","key":"a","reason":"deleted"}]}],"index":6}',
      node:ask("GET /watch?key=a&after=0").body)
    assert.equal('{"ok":true,"events":['
      .. '{"index":4,"changes":[{"op":"put","key":"b","value_base64":"/w==","created":4,"modified":4}]},'
      .. '{"index":5,"changes":[{"op":"delete","key":"a","reason":"deleted"},'
      .. '{"op":"delete","key":"b","reason":"deleted"}]},'
      .. '{"index":6,"changes":[{"op":"put","key":"other","value":"1","created":6,"modified":6}]}],"index":6}',
      node:ask("GET /watch?prefix=&after=3").body)
    assert.equal("b", keys_of(watch(node, "prefix=b&after=3")):sub(1, 1))
  end)

  it("completes a listing in pages, if it begins at the index of the first page", function()
    local node <close> = http.node()
    for _, key in ipairs { "a", "b", "c", "d" } do node:put(key, "old") end
    local copy <const> = {}
    local function read_page(after)
      local response <const> = node:ask("GET /kv?limit=2&after=" .. after)
      local page <const> = json.decode(response.body)
      for _, entry in ipairs(page.entries) do copy[entry.key] = entry.value end
      return page.next, response.headers["x-raft-index"]
    end
    local next_key <const>, first_index <const> = read_page ""
    node:put("a", "new")
    node:put("c", "new")
    node:ask "DELETE /kv/b"
    node:ask "DELETE /kv/d"
    assert.equal("", (read_page(next_key)))
    for _, event in ipairs(watch(node, "prefix=&after=" .. first_index).events) do
      for _, change in ipairs(event.changes) do copy[change.key] = change.value end
    end
    assert.same({ a = "new", c = "new" }, copy)
  end)

  it("returns at once with wait=0ms", function()
    local node <close> = http.node()
    local elapsed_ms <const> = virtual_time.stopwatch()
    node:ask "GET /watch?key=a&wait=0ms"
    assert.equal(0, elapsed_ms())
  end)

  it("waits for the next change of the watched keys, and ignores other keys", function()
    local node <close> = http.node()
    local at <const> = node:put("dir/a", "1")
    local watchers <const> = {}
    for i, query in ipairs { "key=dir/a", "key=dir", "prefix=dir/", "prefix=dir/a/", "prefix=", "key=dir/a%00" } do
      watchers[i] = node:connect()
      watchers[i]:start(http.request(("GET /watch?%s&wait=400ms"):format(query)))
    end
    node:put("dib", "1")
    node:put("dir/a", "2")
    local found <const> = {}
    for i = 1, 5 do found[i] = keys_of(json.decode(watchers[i]:receive().body)) end
    assert.same({ "dir/a", "", "dir/a", "", "dib" }, found)
    assert.equal(400, watchers[6]:receive().status)
    assert.equal(at + 2, watch(node, "key=none&after=0&wait=1ms").index)
    for i = 1, 6 do watchers[i].socket:close() end
  end)

  it("reports the deletion of the newest key", function()
    local node <close> = http.node()
    node:put("p/old", "1")
    local at <const> = node:put("p/new", "1")
    local watcher <close> = node:connect()
    watcher:start(http.request "GET /watch?prefix=p/")
    node:ask("DELETE /kv/p/new")
    local answer <const> = json.decode(watcher:receive().body)
    assert.same({ at + 1, "delete" }, { answer.index, answer.events[1].changes[1].op })
  end)

  it("responds without events after the given time", function()
    local node <close> = http.node()
    assert.equal('{"ok":true,"events":[],"index":2}', node:ask("GET /watch?key=a&wait=10ms").body)
  end)

  it("refuses invalid parameters", function()
    local node <close> = http.node { max_key_bytes = 8 }
    for query, message in pairs {
      [""] = "key: expected either key= or prefix= (an empty prefix= means all keys)",
      ["key=a&prefix=a"] = "key: expected either key= or prefix= (an empty prefix= means all keys)",
      ["key="] = "key: must not be empty",
      ["key=%ff"] = "key: not valid UTF-8",
      ["key=a&after=-1"] = "after: expected an integer from 0 to 18446744073709551615",
      ["key=a&wait=11m"] = "wait: expected a time such as 500ms, 30s or 2m, at most 10m",
      ["key=a&wait=5"] = "wait: expected a time such as 500ms, 30s or 2m, at most 10m",
    } do
      local response <const> = node:ask("GET /watch?" .. query)
      assert.same({ 400, http.error_body("bad_request", message) }, { response.status, response.body })
    end
    assert.equal(413, node:ask("GET /watch?prefix=123456789").status)
    assert.equal(405, node:ask("POST /watch", "{}").status)
  end)

  it("reports the memory and the reach of the previous entries apart from those of the changes", function()
    local node <close> = http.node { watch_history_bytes = 4096 }
    put_often(node, "a", ("x"):rep(5000), 1)
    assert.equal(0, metric(node, "kvserver_watch_previous_bytes"))
    put_often(node, "a", ("x"):rep(900), 2)
    assert.equal(metric(node, "kvserver_watch_history_first_index") + 1,
      metric(node, "kvserver_watch_previous_first_index"))
    assert.near(930, metric(node, "kvserver_watch_previous_bytes"), 10)
  end)

  it("responds with 410 if the history does not have the changes, or the cluster has not reached the index", function()
    local node <close> = http.node { watch_history_bytes = 4096 }
    put_often(node, "a", ("x"):rep(900), 10)
    local response <const> = node:ask("GET /watch?key=a&after=3")
    local first <const> = metric(node, "kvserver_watch_history_first_index")
    assert.is_true(first > 5 and first < 11, first)
    assert.same({ 410, "application/json", http.error_body("compacted", COMPACTED, ',"first_index":' .. first) },
      { response.status, response.headers["content-type"], response.body })
    assert.equal(410, node:ask("GET /watch?key=a&after=" .. first - 2).status)
    assert.equal("a", keys_of(watch(node, "key=a&after=11")))
    assert.equal(first, watch(node, "key=a&after=" .. first - 1).events[1].index)
    assert.matches("after: the cluster has not reached this index", node:ask("GET /watch?key=a&after=13").body, 1, true)
  end)

  it("returns a change to a waiting client, even if changes of other keys have overflowed the history", function()
    local node <close> = http.node { watch_history_bytes = 4096 }
    local watcher <close> = node:connect()
    watcher:start(http.request "GET /watch?key=quiet")
    for _ = 1, 5 do put_often(node, "busy", ("x"):rep(900), 2) end
    node:put("quiet", "1")
    assert.equal("quiet", keys_of(json.decode(watcher:receive().body)))
  end)

  it("ends only for the keys of a write that is larger than the history", function()
    local node <close> = http.node { watch_history_bytes = 4096 }
    node:put("quiet", "1")
    local after <const> = node:ask("GET /watch?key=quiet&wait=0ms").body:match '"index":(%d+)'
    local watcher <close> = node:connect()
    watcher:start(http.request("GET /watch?key=quiet&after=" .. after))
    node:put("huge", ("x"):rep(5000))
    assert.equal(410, node:ask("GET /watch?key=huge&after=" .. after).status)
    node:put("quiet", "2")
    assert.equal("quiet", keys_of(json.decode(watcher:receive().body)))
  end)

  it("splits many changes across several responses, but keeps the changes of one command together #long", function()
    local node <close> = http.node { max_value_bytes = 2 * MIB }
    for i = 1, 3 do node:put("k" .. i, ("x"):rep(2 * MIB)) end
    local entries <const> = {}
    for i = 1, 3 do entries[i] = ('{"key":"m%d","value":"%s"}'):format(i, ("y"):rep(2 * MIB)) end
    assert.equal(200, node:ask("POST /kv/mput", ('{"entries":[%s]}'):format(table.concat(entries, ","))).status)
    local after, all = 2, {}
    local reader <close> = client.connect(node:url())
    repeat
      local answer <const> = assert(reader:changes { prefix = "", after = after })
      after, all[#all + 1] = answer.index, keys_of(answer)
    until after == 6
    assert.same({ "k1 k2", "k3 m1 m2 m3" }, all)
  end)

  it("returns changes from before a restart of the node if they are still in its log", function()
    local dir <close> = directory.new()
    local after
    do
      local node <close> = http.node { data = dir.path, listen = own_address.ANY_PORT }
      after = node:put("a", "1")
      node:put("b", "2")
    end
    local node <close> = http.node { data = dir.path, listen = own_address.ANY_PORT }
    assert.equal("b", keys_of(watch(node, "prefix=&after=" .. after)))
  end)

  it("ends at once when the node stops", function()
    local node <close> = http.node()
    local poll <close> = node:connect()
    local connection <close> = node:connect()
    poll:start(http.request "GET /watch?key=a")
    local stream <const> = open_stream(connection, "key=a")
    assert.equal("progress", (stream:next()))
    node.server:stop(2000)
    assert.equal('{"ok":true,"events":[],"index":2}', poll:receive().body)
    assert.equal("progress", (stream:next()))
    assert.is_nil(stream:next())
  end)

  it("forgets watchers whose clients have disconnected", function()
    local node <close> = http.node()
    for _ = 1, 3 do
      local list <const> = {}
      for i = 1, 50 do
        list[i] = node:connect()
        list[i]:start(http.request "GET /watch?prefix=a&wait=10m")
      end
      assert.equal(50, metric(node, "kvserver_watch_watchers"))
      for i = 1, 50 do list[i].socket:close() end
      wait_until(function() return metric(node, "kvserver_watch_watchers") == 0 end)
    end
  end)

  it("finds the watchers of a key among many other watchers", function()
    local node <close> = http.node()
    local list <const> = {}
    for i = 1, 200 do
      local text <const> = ("x"):rep(i // 2)
      list[i] = node:connect()
      list[i]:start(http.request(("GET /watch?%s=k%s&wait=10m"):format(i % 2 == 0 and "key" or "prefix", text)))
    end
    node:put("k" .. ("x"):rep(50), "1")
    local others <const> = {}
    for i = 1, 200 do
      if i == 100 or i % 2 == 1 and i // 2 <= 50 then
        assert.equal(1, #json.decode(list[i]:receive().body).events, i)
      else
        others[#others + 1] = i
      end
    end
    assert.equal(#others, metric(node, "kvserver_watch_watchers"))
    node.server:stop(30000) -- ends the other watches
    for _, i in ipairs(others) do assert.equal(0, #json.decode(list[i]:receive().body).events, i) end
    for i = 1, 200 do list[i].socket:close() end
  end)

  describe("with server-sent events", function()
    it("sends one event for each command that changes watched keys, and `progress` events in between", function()
      local node <close> = http.node()
      local connection <close> = node:connect()
      local stream <const> = open_stream(connection, "prefix=a&wait=100ms")
      assert.same({ "progress", 2, { index = 2 } }, { stream:next() })
      node:put("b", "1")
      local entries <const> = '{"key":"a1","value":"\\n"},{"key":"b","value":""},{"key":"a2","value":""}'
      node:ask("POST /kv/mput", ('{"entries":[%s]}'):format(entries))
      local name, id, data
      repeat name, id, data = stream:next() until name ~= "progress"
      assert.same({ "change", 4, "a1 a2", "\n" }, { name, id, keys_of { events = { data } }, data.changes[1].value })
      assert.same({ "progress", 4, { index = 4 } }, { stream:next() })
    end)

    it("continues after the Last-Event-ID, which has precedence over `after`", function()
      local node <close> = http.node()
      for i = 1, 5 do node:put("a" .. i, "1") end
      local connection <close> = node:connect()
      local stream <const> = open_stream(connection, "prefix=a&after=0", { "Last-Event-ID: 6" })
      assert.equal(7, (select(2, stream:next())))
    end)

    it("treats an empty Last-Event-ID as none", function()
      local node <close> = http.node()
      for i = 1, 5 do node:put("a" .. i, "1") end
      for query, first in pairs { ["prefix=a&after=5"] = { "change", 6 }, ["prefix=a"] = { "progress", 7 } } do
        local connection <close> = node:connect()
        local name <const>, id <const> = open_stream(connection, query, { "Last-Event-ID: " }):next()
        assert.same(first, { name, id })
      end
    end)

    it("ends no piece inside an event of 10 kB, so that an error can follow", function()
      local node <close> = http.node()
      local connection <close> = node:connect()
      put_often(node, "a", ("x"):rep(10000), 20)
      open_stream(connection, "prefix=&after=2")
      for _ = 1, 2 do
        local size <const> = tonumber(connection:expect "\r\n", 16)
        assert.equal("\n\n\r\n", connection:expect(size + 2):sub(-4))
      end
    end)

    it("reports missing changes and ends the stream if the client reads too slowly #long", function()
      local node <close> = http.node { watch_history_bytes = MIB }
      local connection <close> = node:connect()
      local stream <const> = open_stream(connection, "prefix=")
      put_often(node, "a", ("x"):rep(10000), 3000)
      local last = 2
      local name, id, data = stream:next()
      while name == "change" or name == "progress" do
        if name == "change" then
          assert.equal(last + 1, id)
          last = id
        end
        name, id, data = stream:next()
      end
      assert.same({ "compacted", nil, "compacted" }, { name, id, data.err_code })
      assert.is_true(data.first_index > last + 1)
      assert.is_nil(stream:next())
    end)

    it("needs little memory for many clients that do not read their events", function()
      if sanitizer.name() == "tsan" then return end -- ThreadSanitizer needs memory for each address that the node uses
      local node <close> = http.node { watch_history_bytes = MIB }
      local before <const> = metric(node, "process_resident_memory_bytes")
      local list <const> = {}
      for i = 1, 100 do
        list[i] = node:connect()
        list[i]:start(http.request("GET /watch?prefix=", nil, { "Accept: text/event-stream" }))
      end
      put_often(node, "a", ("x"):rep(MIB), 5)
      -- If the node copied the changes for each of the 100 watchers, it would need 500 MiB.
      assert.is_true(metric(node, "process_resident_memory_bytes") - before < 60 * MIB)
      for i = 1, 100 do list[i].socket:close() end
    end)
  end)

  describe("at a follower", function()
    it("returns all changes that were made between two listings", function()
      local c <close> = nodes.cluster()
      local leader <const>, others <const> = c:wait_leader()
      local writer <const>, reader <const> = c:client(leader), c:client(others[1])
      local function write(count)
        for _ = 1, count do
          local key <const> = "k" .. math.random(9)
          if math.random(3) == 1 then
            writer:mdelete { key, "k1" }
          else
            writer:mput { [key] = tostring(math.random(1000)), ["k" .. math.random(9)] = "x" }
          end
        end
      end
      local function list()
        local found <const>, answer <const> = {}, reader:scan {}
        for _, entry in ipairs(answer.entries) do found[entry.key] = entry.value end
        return found, answer.index
      end
      write(10)
      local state, after = list()
      for _ = 1, 10 do
        write(5)
        local now <const>, index <const> = list()
        while after < index do
          local news <const> = reader:changes { prefix = "", after = after }
          for _, event in ipairs(news.events) do
            assert.is_true(event.index > after and event.index <= news.index)
            for _, change in ipairs(event.changes) do state[change.key] = change.value end
          end
          after = news.index
        end
        assert.same(now, state)
      end
    end)

    it("waits until the node has reached the index in `after`", function()
      local c <close> = nodes.cluster { enable_faults = true }
      local leader <const>, others <const> = c:wait_leader()
      local slow <const> = others[1]
      c.servers[leader]:fault_link(slow, { delay_ms = 100 })
      local index
      for _ = 1, 5 do index = c:ask(leader, "PUT /kv/a", '{"value":"1"}').headers["x-raft-index"] end
      assert.equal(('{"ok":true,"events":[],"index":%s}'):format(index),
        c:ask(slow, "GET /watch?key=a&wait=1ms&after=" .. index).body)
      assert.equal(410, c:ask(slow, "GET /watch?key=a&after=" .. index + 5).status)
    end)

    it("ends with 410 when the node gets a snapshot instead of the changes", function()
      local c <close> = nodes.cluster { enable_faults = true, snapshot_threshold = 20, segment_bytes = 4096 }
      local leader <const>, others <const> = c:wait_leader()
      local far <const> = others[1]
      local watcher <const> = c:connect(far)
      watcher:start(http.request "GET /watch?key=a&wait=1m")
      local function is_watching()
        return c:ask(far, "GET /metrics").body:find("\nkvserver_watch_watchers 1\n", 1, true)
      end
      wait_until(is_watching)
      local function set_links(faults)
        for id, node in pairs(c.servers) do
          for peer in pairs(c.servers) do
            if id ~= peer and (id == far or peer == far) then node:fault_link(peer, faults) end
          end
        end
      end
      set_links { cut = true }
      local writer <const> = c:client(leader)
      local function is_gone()
        assert.is_true(writer:put("a", "1").ok)
        return writer:status().first_index > 10
      end
      wait_until(is_gone)
      set_links()
      assert.equal(410, watcher:receive().status)
    end)
  end)
end)
