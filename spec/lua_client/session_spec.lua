-- Tests how the locks and watches of the Lua client treat nodes that are silent, refuse requests, or belong to another
-- cluster.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local fake_server = require "spec.io.fake_server"
local json = require "kvserver.json"
local server = require "kvserver.server"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"

local SOON <const>, SOON_MS <const> = "20s", 20000
local EVENT <const> = { ok = true, index = 8, events = { { index = 8, changes = { { op = "delete", key = "k" } } } } }

-- Starts a fake node of the cluster `id` (nil: it sends no X-Cluster). `respond(target)` returns a status
-- and a body, or nothing to stay silent. GET /cluster lists the addresses in the field `members`.
local function fake_node(id, respond)
  local handled <const>, node = {}, nil
  node = fake_server.start(function(connection, input)
    local target <const>, head, after = input:match("%u+ (/%S*) HTTP(.-\r\n)\r\n()", handled[connection])
    if not target then return end
    handled[connection] = after
    local status, body = 200, { ok = true, members = json.array(node.members) }
    if id and (head:match "X%-Cluster: (%x+)" or id) ~= id then
      status, body = 409, { ok = false, err_code = "other_cluster" }
    elseif target ~= "/cluster" then
      status, body = respond(target)
    end
    if not status then return end
    body = json.encode(body)
    connection:write(("HTTP/1.1 %d X\r\n%sContent-Length: %d\r\n\r\n%s"):format(status,
      id and "X-Cluster: " .. id .. "\r\n" or "", #body, body))
  end)
  node.address, node.members = "127.0.0.1:" .. node.port, {}
  return node
end

local function with_event()
  return 200, EVENT
end

local function watch_at(...)
  local addresses <const> = {}
  for i, node in ipairs { ... } do addresses[i] = node.address end
  return assert(client.connect(table.concat(addresses, ",")):watch { key = "k", after = 7 })
end

virtual_time.use()

describe("a watch of the Lua client", function()
  it("leaves a silent node", function()
    local silent <close> = fake_node("a1", function() end)
    local good <close> = fake_node("a1", with_event)
    local changes <close> = watch_at(silent, good)
    assert.equal(8, changes:next(SOON).index)
  end)

  it("retries temporary errors, also at a node without X-Cluster", function()
    local failures <const> = { { 429, "too_many_requests" }, { 503, "new_error" }, { 408, "request_timeout" } }
    local node <close> = fake_node(nil, function()
      local failure <const> = table.remove(failures)
      if not failure then return with_event() end
      return failure[1], { ok = false, err_code = failure[2] }
    end)
    local changes <close> = watch_at(node)
    assert.equal(8, changes:next(SOON).index)
  end)

  it("passes over a node of another cluster", function()
    local failing <close> = fake_node("a1", function() return 503, { ok = false, err_code = "no_leader" } end)
    local foreign <close> = fake_node("b2", function() return 410, { ok = false, err_code = "compacted" } end)
    local good <close> = fake_node("a1", with_event)
    local changes <close> = watch_at(failing, foreign, good)
    assert.equal(8, changes:next(SOON).index)
  end)

  it("asks each other member before it gives up its position", function()
    local asked = 0
    local function without_history()
      asked = asked + 1
      return 410, { ok = false, err_code = "compacted", first_index = 20 }
    end
    local first <close> = fake_node("a1", without_history)
    local second <close> = fake_node("a1", without_history)
    local good <close> = fake_node("a1", with_event)
    first.members = { { id = "n2", address = second.address }, { id = "n3", address = good.address } }
    local changes <close> = watch_at(first)
    assert.same({ 8, 2 }, { changes:next(SOON).index, asked })
    table.remove(first.members)
    local hopeless <close> = watch_at(first)
    assert.same({ nil, "compacted" }, { hopeless:next(SOON) })
    assert.equal(5, asked) -- the first member is asked again
  end)

  it("continues at a member that was added after the watch began", function()
    local new <close> = fake_node("a1", with_event)
    local is_removed = false
    local old <close> = fake_node("a1", function()
      if is_removed then return 403, { ok = false, err_code = "removed" } end
      is_removed = true
      return 200, { ok = true, index = 7, events = json.array {} }
    end)
    local changes <close> = watch_at(old)
    old.members = { { id = "n2", address = new.address } }
    changes.client.members_due_ms = 0
    assert.equal(8, changes:next(SOON).index)
  end)

  it("has an example that keeps its copy without a leader, and reads the keys again if changes are missing", function()
    local function page(value) return { ok = true, index = 7, entries = { { value = value } }, next = "" } end
    local pages <const> = { { ok = false, err_code = "no_leader" }, page "first", page "second" }
    local node <close> = fake_node("a1", function(target)
      if target:find "^/kv" then return pages[1].ok and 200 or 503, table.remove(pages, 1) end
      if pages[1] then return 410, { ok = false, err_code = "compacted" } end
      if target:find "after=7" then return with_event() end
    end)
    local text <const> = directory.read_file "src/manual/reference/lua-modules.md"
    local c <close>, copies <const>, updated <const> = client.connect(node.address), {}, task.event()
    local example <const> = task.spawn(load(text:match "### `c:watch%(.-```text\n(.-)```", "example", "t", {
      c = c, task = task, assert = assert, update = function(changes) updated:set(changes[1].op) end,
      replace = function(entries) copies[#copies + 1] = entries[1].value end,
    }))
    local _, op <const> = updated:wait(SOON_MS)
    example:cancel()
    assert.same({ { "first", "second" }, "delete" }, { copies, op })
  end)

  it("ends when another task closes it", function()
    local asked <const> = task.event()
    local silent <close> = fake_node("a1", function() asked:set() end)
    local changes <const>, ended <const> = watch_at(silent), task.event()
    task.spawn(function() ended:set(changes:next()) end)
    assert(asked:wait(SOON_MS))
    changes:close()
    assert.same({ true, nil, "closed" }, { ended:wait(SOON_MS) })
  end)
end)

describe("after the cluster was replaced,", function()
  local address, node, c

  local function replace()
    if node then node:close() end
    node = assert(server.start { listen = address })
    c:close()
  end

  before_each(function()
    address, node = cluster.own_host() .. ":7000", nil
    c = client.connect(address, { retry_ms = SOON_MS })
    replace()
  end)

  after_each(function()
    c:close()
    node:close()
  end)

  it("a lock is lost, although the new cluster has a lock with the same token and value", function()
    local lost <const> = task.event()
    local old <close> = assert(c:lock("l", { ttl = "1h", on_lost = function(why) lost:set(why) end }))
    replace()
    local new <close> = assert(c:lock("l", { ttl = "1h" }))
    assert.equal(old.token, new.token)
    assert.same({ true, "other_cluster" }, { lost:wait(SOON_MS) })
  end)

  it("a fair waiter gives up, and does not join the queue of the new cluster", function()
    assert.is_true(c:put("l", "").ok)
    local waiter <const> = task.spawn(c.lock, c, "l", { fair = true })
    assert(task.wait_until(function() return c:scan { prefix = "l#queue/" }.entries[1] end, SOON_MS))
    replace()
    assert.equal("other_cluster", (select(2, waiter:join())))
    assert.same({}, c:scan { prefix = "l" }.entries)
  end)

  it("the release of a lock leaves the lock of the new cluster alone", function()
    local old <const> = assert(c:lock("l", { ttl = "1h" }))
    replace()
    local new <close> = assert(c:lock("l", { ttl = "1h" }))
    old:release()
    assert.equal(new.token, c:get("l").created)
  end)

  it("a watch ends, also if it begins with an index of the old cluster", function()
    local before <close> = assert(c:watch { key = "k" })
    local reader <close> = client.connect(address)
    local index <const> = reader:scan({ prefix = "k" }).index
    replace()
    c:put("k", "new")
    local after <close> = assert(reader:watch { key = "k", after = index })
    assert.same({ nil, "other_cluster" }, { before:next(SOON) })
    assert.same({ nil, "other_cluster" }, { after:next(SOON) })
  end)
end)
