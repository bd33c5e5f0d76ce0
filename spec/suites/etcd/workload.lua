--- The random calls and watches of spec/suites/etcd.lua. A few keys below "key/" change all the time. The keys below
-- "bulk/" are so many that a command on all of them has several parts.
--
--     workload.act(client)
--     client:watch({ { create_request = workload.draw_watch(client) } }, is_done)
local model = require "etcd.model"

local M = {}

--- The keys that all three APIs write. Consul's API writes only the text keys.
M.KEYS = { "key/1", "key/2", "key/2\0", "key/2/a", "key/\xc3", "key/\xff", "\xff" }

local KEYS <const> = M.KEYS
local FILTERS <const> = { "min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision" }

local function draw(list)
  return list[math.random(#list)]
end

-- Returns true in one of `times` calls, and otherwise nil, which leaves a field out.
local function one_in(times)
  return math.random(times) == 1 or nil
end

-- ---- parts of requests ----

local function bulk_key(number)
  return ("bulk/%02d"):format(number)
end

local function new_value(client)
  client.values = (client.values or 0) + 1
  return client.values .. client.name .. (one_in(10) and ("."):rep(math.random(700)) or "")
end

--- Draws a text that exceeds the node's window for a stream of HTTP/2, and sometimes the initial window of RFC 9113.
-- @treturn string
function M.draw_large_text()
  return ("0123456789-"):rep(one_in(4) and math.random(6000, 8000) or math.random(1500, 2000))
end

local function past_revision(client)
  return math.max(1, client.judge.revision - math.random(0, draw { 3, 12, 50 }))
end

local function draw_prefix()
  local name <const> = one_in(3) and "bulk" or "key"
  return { key = name .. "/", range_end = name .. "0" }
end

local function draw_interval()
  local choice <const> = math.random(8)
  if choice <= 2 then return { key = draw(KEYS) } end
  if choice <= 5 then return draw_prefix() end
  if choice == 6 then return { key = draw(KEYS), range_end = "\0" } end
  return { key = choice == 7 and bulk_key(math.random(20)) or KEYS[1], range_end = draw(KEYS) .. "\0" }
end

local function draw_range(client)
  local request <const> = draw_interval()
  request.limit, request.keys_only, request.count_only = one_in(3) and math.random(8), one_in(8), one_in(12)
  if one_in(3) then
    request.sort_target = draw { "KEY", "VALUE", "VERSION", "CREATE", "MOD" }
    request.sort_order = draw { "ASCEND", "DESCEND" }
  end
  if one_in(6) then request[draw(FILTERS)] = past_revision(client) end
  return request
end

local function draw_put(client, key)
  local request <const> = { key = key, prev_kv = one_in(2), ignore_value = one_in(15) }
  if request.ignore_value then return request end
  request.value, request.lease = new_value(client), one_in(6) and client.lease
  request.ignore_lease = not request.lease and one_in(15) or nil
  return request
end

-- Compares with what the chronicle knows, so that both results are common.
local function draw_compare(client)
  local key <const>, target <const> = draw(KEYS), draw { "VALUE", "VERSION", "CREATE", "MOD", "LEASE" }
  local entry <const>, field <const> = model.find(client.judge.states[client.judge.last], key), model.FIELDS[target]
  return {
    key = key, target = target, result = one_in(2) and "EQUAL" or draw { "NOT_EQUAL", "LESS", "GREATER" },
    [field] = entry and entry[field] or target == "VALUE" and "5" or 0,
  }
end

-- A branch must not write a key twice.
local function draw_branch(client)
  local steps <const>, offset <const> = {}, math.random(#KEYS)
  for i = 1, math.random(4) do
    local choice <const>, key <const> = math.random(10), KEYS[1 + (offset + i) % #KEYS]
    if choice <= 4 then
      steps[i] = { request_range = draw_range(client) }
    elseif choice <= 8 then
      steps[i] = { request_put = draw_put(client, key) }
    else
      local request <const> = choice == 9 and { key = key } or { key = bulk_key(math.random(20)), range_end = "bulk0" }
      steps[i], request.prev_kv = { request_delete_range = request }, one_in(2)
    end
  end
  return steps
end

--- Draws a WatchCreateRequest, which starts now, in the past or in the future.
-- @tparam table client
-- @treturn table
function M.draw_watch(client)
  local request <const> = draw_interval()
  request.prev_kv, request.progress_notify = one_in(2), one_in(2)
  request.filters = one_in(5) and { draw { "NOPUT", "NODELETE" } }
  if not one_in(5) then
    request.start_revision = one_in(6) and client.judge.revision + math.random(20) or past_revision(client)
  end
  return request
end

-- ---- actions ----

local function put(client)
  client:call("Put", draw_put(client, one_in(4) and bulk_key(math.random(20)) or draw(KEYS)))
end

local function delete(client)
  local request <const> = draw_interval()
  if request.range_end and model.covers(request, "l") then request.range_end = "key0" end -- spares the keys of the lock
  request.prev_kv = one_in(2)
  client:call("DeleteRange", request)
end

local function transact(client)
  local compares <const> = {}
  for i = 1, math.random(0, 2) do compares[i] = draw_compare(client) end
  client:call("Txn", { compare = compares, success = draw_branch(client), failure = one_in(2) and draw_branch(client) })
end

-- Writes and deletes values that together exceed a small history. It then has the deletion, but no previous values.
-- The checks of the simulator need the changes of each single command to fit.
local function overflow(client)
  if not client.c.world.config.options.watch_history_bytes then return end
  for i = 1, 2 do client:call("Put", { key = bulk_key(i), value = new_value(client) .. ("."):rep(2100) }) end
  client:call("DeleteRange", { key = bulk_key(1), range_end = bulk_key(3) })
end

-- The value does not stay, because it would make most reads expensive.
local function put_large(client)
  if client.c.world.config.options.watch_history_bytes then return end
  local value <const> = new_value(client) .. M.draw_large_text()
  if one_in(3) then
    client:write(draw { "native", "consul" }, "ample", value)
  else
    client:call("Put", { key = "ample", value = value })
  end
  client.judge:saw("large value", (client:call("DeleteRange", { key = "ample", prev_kv = true }) or {}).prev_kvs)
end

--- Lets a client send many puts that overlap.
-- @tparam table client
-- @tparam[opt=0] number gap_ms the time between two puts
function M.put_together(client, gap_ms)
  local requests <const> = {}
  for i = 1, math.random(6, 12) do requests[i] = draw_put(client, bulk_key(math.random(20))) end
  client:call_together("Put", requests, gap_ms or 0)
end

-- Most of these leases do not exist.
local function renew_together(client)
  local requests <const> = {}
  for i = 1, math.random(2, 5) do requests[i] = { ID = one_in(3) and client.lease or draw { 0, -i, i } } end
  client:call_together("LeaseKeepAlive", requests, math.random(0, 1))
end

local function fill(client)
  local steps <const>, lease <const> = {}, one_in(3) and client.lease
  for i = 1, client.c.world.config.part_items + math.random(12) do
    steps[i] = { request_put = { key = bulk_key(i), value = new_value(client):sub(1, 20), lease = lease } }
  end
  table.insert(steps, math.random(#steps), { request_range = draw_range(client) })
  client:call("Txn", { success = steps })
end

local function read(client)
  local request <const> = draw_range(client)
  request.revision, request.serializable = one_in(2) and past_revision(client) + math.random(0, 1), one_in(5)
  client:call("Range", request)
end

-- Lists as Kubernetes does: all pages have the revision of the first one.
local function read_pages(client)
  local key, revision = "\0", nil
  repeat
    local page <const> = client:call("Range",
      { key = key, range_end = "\0", limit = math.random(3, 15), revision = revision })
    if not page or not page.kvs then return end
    key, revision = page.kvs[#page.kvs].key .. "\0", revision or page.header.revision
    client:move()
    client:sleep(math.random(100))
  until not page.more
end

local function change_lease(client)
  if client.lease and one_in(2) then client:call("LeaseRevoke", { ID = client.lease }) end
  client.lease = (client:call("LeaseGrant", { TTL = math.random(2, 5) }) or {}).ID
end

local function compact(client)
  local judge <const>, revision <const> = client.judge, past_revision(client)
  judge.marks[revision] = true
  if client:call("Compact", { revision = revision }) then judge.mark = math.max(judge.mark, revision) end
end

local function write_otherwise(client)
  local key <const> = draw(KEYS)
  local api <const> = key:find "^[%w/]+$" and draw { "native", "consul" } or "native"
  client:write(api, key, not one_in(4) and new_value(client) or nil)
end

local function read_natively(client)
  if one_in(4) then return client:watch_natively(draw_prefix(), past_revision(client)) end
  local request <const> = one_in(2) and draw_prefix() or { key = draw(KEYS) }
  request.revision, request.limit = past_revision(client), math.random(30)
  client:read_natively(request)
end

local ACTIONS <const> = {} -- each action as often as its weight says
for _, row in ipairs {
  { put, 12 }, { delete, 4 }, { transact, 14 }, { fill, 3 }, { read, 20 }, { read_pages, 3 }, { change_lease, 3 },
  { compact, 1 }, { overflow, 2 }, { write_otherwise, 8 }, { read_natively, 7 }, { put_large, 1 },
  { M.put_together, 1 }, { renew_together, 1 },
} do
  for _ = 1, row[2] do ACTIONS[#ACTIONS + 1] = row[1] end
end

--- Lets a client do one random thing.
-- @tparam table client see client.lua
function M.act(client)
  draw(ACTIONS)(client)
  if one_in(5) then client:move() end
end

return M
