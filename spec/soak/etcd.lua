--- The workload of `make soak` for etcd's API. It writes many keys, changes some, lists them in pages as they were
-- before, and deletes all with one call. A watch follows the changes, and a lease must survive the deletion.
--
--     local remark = etcd.run(cluster, data)
local endpoint = require "kvserver.base.endpoint"
local fill = require "spec.bench.fill"
local gateway = require "spec.suites.etcd.gateway"
local httpclient = require "kvserver.httpclient"
local nodes = require "spec.soak.nodes"
local task = require "kvserver.task"

local M = {}

local PREFIX <const>, PREFIX_END <const> = "registry/", "registry0"
local LEASED_KEY <const> = "steady/etcd"
local SHARE_OF_DATA <const> = 10 -- one part in so many
local TXN_KEYS <const> = 100
local PAGE_KEYS <const> = 5000
local CHANGES_MAX <const> = 20000 -- these fit into the history
local TTL_S <const>, RENEW_MS <const> = 3, 300
local WATCH_MS <const> = 60000

local function expect(what, got, expected)
  if got ~= expected then nodes.fail("etcd's API: %s is %s, expected %s", what, got, expected) end
end

-- Sends a call to the next node in turn. No leader changes during this step, so nothing excuses an error.
local function call(connection, method, request)
  local ids <const> = connection.cluster:serving()
  connection.turn = (connection.turn or 0) % #ids + 1
  local id <const> = ids[connection.turn]
  local response <const>, text <const> = connection:ask(id, "POST", gateway.PATHS[method], gateway.encode(request))
  return response and gateway.decode(response.body) or nodes.fail("%s: %s was refused: %s", id, method, text)
end

local function key_of(number)
  return PREFIX .. fill.key(number)
end

-- Runs the operations step_of(1) to step_of(count) in transactions. Returns the last revision.
local function write(connection, count, step_of)
  local revision
  for first = 1, count, TXN_KEYS do
    local steps <const> = {}
    for number = first, math.min(count, first + TXN_KEYS - 1) do steps[#steps + 1] = step_of(number) end
    revision = call(connection, "Txn", { success = steps }).header.revision
  end
  return revision
end

-- Keeps a key alive. Returns a function that stops the renewals, and waits until the key has expired.
local function hold_lease(cluster, connection)
  local lease <const>, is_over = call(connection, "LeaseGrant", { TTL = TTL_S }).ID, false
  call(connection, "Put", { key = LEASED_KEY, value = "held", lease = lease })
  local renewer <const> = cluster:spawn(function()
    local own <close> = cluster:connect()
    while not is_over do
      task.sleep(RENEW_MS)
      expect("the TTL of a renewed lease", call(own, "LeaseKeepAlive", { ID = lease }).TTL, TTL_S)
    end
  end)
  return function()
    expect("the number of leased keys", call(connection, "Range", { key = LEASED_KEY }).count, 1)
    is_over = true
    renewer:join()
    nodes.await("a lease to expire", function() return not call(connection, "Range", { key = LEASED_KEY }).kvs end)
  end
end

-- Overwrites and deletes keys in turn, all over the prefix, and checks what a watch at a follower reports.
local function change_and_watch(cluster, connection, count, revision)
  local changes <const>, seen, pieces = math.min(count // 2, CHANGES_MAX), 0, {}
  local stride <const> = count // changes
  local address <const> = endpoint.split(cluster.processes:url(cluster:serving(cluster.leader)[1]))
  local watcher <close> = httpclient.open {
    host = address.host, port = address.port, on_piece = function(piece) pieces[#pieces + 1] = piece end,
  }
  local request <const> = { key = PREFIX, range_end = PREFIX_END, start_revision = revision + 1, prev_kv = true }
  watcher:start {
    method = "POST", target = gateway.PATHS.Watch, body = gateway.encode { create_request = request },
    timeout_ms = WATCH_MS,
  }
  write(connection, changes, function(number)
    local key <const> = key_of(number * stride)
    if number % 2 == 0 then return { request_delete_range = { key = key } } end
    return { request_put = { key = key, value = "new" } }
  end)
  nodes.await("the events of a watch", function()
    local lines <const>, rest <const> = table.concat(pieces):match "^(.*\n)(.*)$"
    if not lines then return false end
    pieces = { rest }
    for line in lines:gmatch "[^\n]+" do
      local response <const> = gateway.decode(line)
      if not response or response.canceled then nodes.fail("a watch has ended: %s", line) end
      for _, event in ipairs(response.events or {}) do
        seen = seen + 1
        expect("the key of an event", event.kv.key, key_of(seen * stride))
        expect("the change of " .. event.kv.key, event.type or event.kv.value, seen % 2 == 0 and "DELETE" or "new")
        expect("the previous value of " .. event.kv.key, (event.prev_kv or {}).value, fill.value(seen * stride))
      end
      task.sleep(0) -- the other clients share this thread
    end
    return seen >= changes
  end, WATCH_MS)
  return changes // 2
end

local function check_pages(connection, count, revision)
  local request <const>, seen = { key = PREFIX, range_end = PREFIX_END, limit = PAGE_KEYS, revision = revision }, 0
  repeat
    local page <const> = call(connection, "Range", request)
    expect("the count of a page", page.count, count - seen)
    for _, entry in ipairs(page.kvs) do
      seen = seen + 1
      expect("a listed key", entry.key, key_of(seen))
      expect("an old value", entry.value, fill.value(seen))
      expect("an old version", entry.version, 1)
    end
    request.key = key_of(seen) .. "\0"
  until not page.more
  expect("the number of listed keys", seen, count)
end

--- Runs the workload, as a step of spec.soak.steps.
-- @param cluster
-- @tparam table data
-- @treturn string a remark
function M.run(cluster, data)
  local connection <close> = cluster:connect()
  local count <const> = data.bytes // SHARE_OF_DATA // (#key_of(0) + fill.VALUE_BYTES)
  local let_expire <const> = hold_lease(cluster, connection)
  local revision <const> = write(connection, count, function(number)
    return { request_put = { key = key_of(number), value = fill.value(number) } }
  end)
  local left <const> = count - change_and_watch(cluster, connection, count, revision)
  check_pages(connection, count, revision)

  local imported <const> = call(connection, "Range",
    { key = "import/", range_end = "import0", sort_target = "KEY", sort_order = "DESCEND", limit = 1 })
  expect("the number of imported keys", imported.count, data.imported.count)
  expect("the last imported key", imported.kvs[1].key, "import/" .. fill.key(data.imported.count - 1))

  local all <const>, start_ms <const> = { key = PREFIX, range_end = PREFIX_END }, task.now_ms()
  expect("the number of deleted keys", call(connection, "DeleteRange", all).deleted, left)
  local delete_ms <const> = task.now_ms() - start_ms
  expect("the number of remaining keys", call(connection, "Range", all).count or 0, 0)
  let_expire()
  return ("%d keys, deleted in %d ms"):format(left, delete_ms)
end

return M
