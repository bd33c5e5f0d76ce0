--- Takes a cluster through workloads that change: it is filled, used in some way, emptied, and filled again with other
-- sizes. The thresholds of the campaign are small, so a thousand keys take the paths of many thousands.
--
-- Each disk has the size that the manual asks for (src/manual/reference/capacity.md). Without a fault, no
-- write may find it full, no election may happen, and the memory of each node must stay within the manual's rule.
local json = require "kvserver.json"

local M = {}

local ROUNDS <const> = 3
local DATA_BYTES <const> = 50000    -- the size of the keys and values of one import
local BATCH_BYTES <const> = 4000    -- the same for one mput
local KEY_BYTES <const> = 12
local ATTEMPT_MS <const> = 6000
local PROGRESS_MS <const> = 30000
local RETRY_MS <const> = 50
local FLOOD_MS <const> = 5000       -- the time that a node would need for all requests of a flood
local FLOOD_MAX <const> = 600
local PIPELINED <const> = 30
local AFTER_FLOOD_MS <const> = 1500 -- time limit for a write, once the client of a flood is gone
local FREE_MS <const> = 2000        -- time limit for freeing the memory of deleted keys
local MEASURE_MS <const> = 1500     -- after this time, the leader knows the new size of each disk
local FAULTS_MS <const> = 3000
local SESSION_MS <const> = 20000    -- how long a session with the shortest TTL lives
local SESSION_BODY <const> = '{"TTL":"%s","LockDelay":"0s","Behavior":"delete"}'
local CONSUL_OPERATIONS <const> = 64

-- The sizing rules: what an item needs in addition to its key and value.
local KEY <const> = { memory = 50, disk = 70 }
local KEY_OF_LEASE <const> = { memory = KEY.memory + 2 * KEY_BYTES + 80, disk = KEY.disk + 40 }
local KEY_WITH_TTL <const> = { memory = KEY_OF_LEASE.memory + 130, disk = KEY_OF_LEASE.disk + 120 }
local HELD_KEY <const> = { memory = KEY.memory + 2 * KEY_BYTES + 110, disk = KEY.disk + 110 }
local SESSION <const> = { memory = 200, disk = 250 }
local MEMORY_FACTOR <const>, DISK_FACTOR <const> = 2, 4
local MEMORY_SLACK <const> = 16384  -- the nodes of maps that are almost empty
local SEGMENTS <const> = 5          -- the spares, and the unused parts of the first and the last segment

-- The fields of a life:
--
--   * run, random: those of the campaign
--   * trees: the prefixes that have keys. Each is {prefix, count, step, value, kind}, and has every `step`th key
--   * before: what each node used when the life began
--   * largest: the highest need of memory and disk so far, by the sizing rules
--   * disk_bytes: the size that the disks got last
--   * has_faults: true while faults can explain a refusal or an election
local Life = {}
Life.__index = Life

function Life:check(holds, text, ...)
  if not holds then error({ failed = ("%s (at %.0f ms)"):format(text:format(...), self.run.world:now()) }, 0) end
end

function Life:any_node()
  return self.run.c:node(self.random(self.run.config.nodes))
end

-- ---- requests ----

--- Returns whether a response is the refusal of a node that is no longer a member. It goes by the message, because the
-- errors of Consul's API have no `err_code`.
-- @tparam ?table response
-- @treturn boolean
function M.is_from_removed_node(response)
  return response ~= nil and response.status == 403 and response.body:find "this node was removed from" ~= nil
end

-- Repeats a request until it succeeds, and returns the body of the response.
function Life:insist(line, body, headers, node)
  local method <const>, target <const> = line:match "^(%S+) (.*)$"
  local request <const> = { method = method, target = target, body = body, headers = headers, timeout_ms = ATTEMPT_MS }
  local deadline_ms = self.run.world:now() + PROGRESS_MS
  while true do
    local to <const> = node or self.run.c:leader() or self:any_node()
    local response <const> = self.run.c.world:request(to.number, request)
    local status <const>, text <const> = response and response.status or 0, response and response.body or "no response"
    if status == 200 then return text end
    -- Faults can explain a 410, and can remove the node from the cluster.
    local is_explained <const> = self.has_faults and (status == 410 or M.is_from_removed_node(response))
    self:check(status < 400 or status >= 500 or status == 429 or status == 408 or is_explained,
      "answers: %s gets %d %s", line, status, text)
    self:check(self.has_faults or status ~= 507, "disk space: %s gets 507, although the disks have the manual's size",
      line)
    if self.has_faults then deadline_ms = self.run.world:now() + PROGRESS_MS end
    self:check(self.run.world:now() < deadline_ms, "liveness: no success of %s within %d ms, but %s", line, PROGRESS_MS,
      text)
    self.run:sleep(self.random(RETRY_MS, 4 * RETRY_MS))
  end
end

-- Makes a write of the native API take effect exactly once.
function Life:write(line, body)
  self.seq = self.seq + 1
  return json.decode(self:insist(line, body, { ["X-Client-Id"] = "life", ["X-Seq"] = tostring(self.seq) }))
end

-- ---- the sizing rules ----

function Life:need(resource)
  local bytes = self.sessions * SESSION[resource]
  for _, tree in ipairs(self.trees) do
    bytes = bytes + tree.count // tree.step * (KEY_BYTES + #tree.value + tree.kind[resource])
  end
  return bytes
end

-- Gives each disk the size for the largest data so far. Call this before the data grows.
function Life:provide()
  local world <const>, config <const> = self.run.world, self.run.config
  for resource, bytes in pairs(self.largest) do self.largest[resource] = math.max(bytes, self:need(resource)) end
  if self.has_faults then return end
  local bytes <const> = self.before.disk + DISK_FACTOR * self.largest.disk + 2 * config.snapshot_threshold_bytes
    + SEGMENTS * config.segment_bytes
  for node = 1, config.nodes do world:set_free_space(node, math.max(0, bytes - world:status(node).disk_bytes)) end
  if bytes > (self.disk_bytes or bytes) then self.run:sleep(MEASURE_MS) end
  self.disk_bytes = bytes
end

function Life:check_resources()
  self.run:await_voters()
  local function limit(field, need)
    return self.before[field] + MEMORY_FACTOR * need + MEMORY_SLACK
  end
  local now <const> = limit("memory_bytes", self:need "memory")
  local peak <const> = limit("memory_bytes_peak", self.largest.memory)
  for _, node in ipairs(self.run.c:nodes()) do
    -- A snapshot or a response may still keep deleted keys.
    self.run.c.world:wait_until(function() return self.run.world:status(node.number).memory_bytes <= now end, FREE_MS)
    local status <const> = self.run.world:status(node.number)
    self:check(not status.disk_full, "disk space: the log of %s finds no space on a disk of the manual's size", node.id)
    self:check(status.memory_bytes <= now, "memory: %s keeps %d bytes, but the manual allows %d for its data", node.id,
      status.memory_bytes, now)
    self:check(status.memory_bytes_peak <= peak, "memory: %s has used %d bytes, but the manual allows %d", node.id,
      status.memory_bytes_peak, peak)
  end
end

-- ---- keys ----

local function key_of(tree, number)
  return ("%s%05d"):format(tree.prefix, number)
end

-- Calls `send` with the JSON of the items for each batch of a tree's keys. `item` is a format for a key.
local function in_batches(tree, item, is_wanted, send)
  local items, size = {}, math.max(1, BATCH_BYTES // (KEY_BYTES + #item))
  for number = 1, tree.count do
    if not is_wanted or is_wanted(number) then items[#items + 1] = item:format(key_of(tree, number)) end
    if #items == size or number == tree.count and #items > 0 then
      send(table.concat(items, ","))
      items = {}
    end
  end
end

-- Imports a new tree. Its prefix is new, so that a late request for an earlier tree does no harm.
function Life:import(value_bytes, bytes)
  self.imports = self.imports + 1
  local form <const> = self.random(6)
  local tree <const> = {
    prefix = ("life/%d/"):format(self.imports), value = ("v"):rep(value_bytes), step = 1,
    count = math.max(2, bytes // (KEY_BYTES + value_bytes + 20)),
    kind = form == 1 and KEY_OF_LEASE or form == 2 and KEY_WITH_TTL or KEY,
  }
  table.insert(self.trees, tree)
  self:provide()
  if form == 1 then tree.lease = self:write("POST /leases", '{"ttl_ms":600000}').lease end
  local expiry <const> = form == 1 and ',"lease":' .. tree.lease or form == 2 and ',"ttl_ms":600000' or ""
  in_batches(tree, '{"key":"%s","value":"' .. tree.value .. '"' .. expiry .. "}", nil, function(items)
    self:write("POST /kv/mput", '{"entries":[' .. items .. "]}")
  end)
  return tree
end

function Life:delete_keys(tree, is_wanted)
  in_batches(tree, '"%s"', is_wanted, function(items) self:write("POST /kv/mdelete", '{"keys":[' .. items .. "]}") end)
end

local DELETIONS <const> = {
  function(life, tree) life:write("DELETE /kv?prefix=" .. tree.prefix) end,
  function(life, tree) life:insist(("DELETE /v1/kv/%s?recurse"):format(tree.prefix)) end,
  function(life, tree) life:insist("PUT /v1/txn", '[{"KV":{"Verb":"delete-tree","Key":"' .. tree.prefix .. '"}}]') end,
  Life.delete_keys,
}

function Life:delete_all()
  for _, tree in ipairs(self.trees) do
    if tree.lease then
      self:write("DELETE /leases/" .. tree.lease)
    else
      DELETIONS[self.random(#DELETIONS)](self, tree)
    end
  end
  self.trees = {}
end

-- Checks that any node has exactly the keys of the trees.
function Life:check_keys()
  local listing <const>, expected = self:insist("GET /kv?prefix=life/&limit=10000", nil, nil, self:any_node()), 0
  for _, tree in ipairs(self.trees) do
    local _, found <const> = listing:gsub(('"key":"%s%%d+","value":"%s"'):format(tree.prefix, tree.value), "")
    self:check(found == tree.count // tree.step, "acknowledged write: %s has %d keys, not %d", tree.prefix, found,
      tree.count // tree.step)
    expected = expected + found
  end
  local _, all <const> = listing:gsub('"key":', "")
  self:check(all == expected, "acknowledged write: %d deleted keys exist", all - expected)
end

function Life:take_snapshots()
  self.run:await_voters()
  for node = 1, self.run.config.nodes do
    self.run.c.world:request(node, { method = "POST", target = "/snapshot", timeout_ms = ATTEMPT_MS })
  end
  self.run:sleep(self.random(1000))
end

-- ---- what clients do with the keys ----

-- Pipelines requests that each visit so many keys, and leaves without the responses. Others must be served soon after.
function Life:flood(keys, line, body)
  local run <const>, leader <const>, streams <const> = self.run, self.run:leader(), {}
  local request <const> = ("%s HTTP/1.1\r\nHost: kv\r\nContent-Length: %d\r\n\r\n%s"):format(line, #body, body)
  local count <const> = math.min(FLOOD_MAX, FLOOD_MS * 1000000 // (keys * run.config.key_ns))
  for i = 1, count // PIPELINED + 1 do
    streams[i] = run.world:connect(leader.number)
    streams[i]:control "pause"
    streams[i]:write(request:rep(PIPELINED))
  end
  run:sleep(self.random(20, 200))
  for _, stream in ipairs(streams) do stream:control "reset" end
  local left_ms <const> = run.world:now()
  self:write("PUT /kv/after-flood", '{"value":""}')
  self:check(run.world:now() - left_ms <= AFTER_FLOOD_MS, "backlog: a write takes %.0f ms after a flood of %s %s",
    run.world:now() - left_ms, line, body)
end

local function get_tree(prefix)
  return ('{"KV":{"Verb":"get-tree","Key":"%s"}}'):format(prefix)
end

local uses <const> = {}

function uses.flood_of_reads(life, tree)
  local line <const> = life.random(2) == 1 and "GET /v1/kv/%s?recurse" or "GET /kv?prefix=%s&limit=10000"
  life:flood(tree.count, line:format(tree.prefix), "")
end

function uses.flood_of_read_transactions(life, tree)
  life:flood(tree.count, "PUT /v1/txn", "[" .. get_tree(tree.prefix) .. "]")
end

-- A transaction that writes reads its trees in one part. Only the limit of 8 MiB bounds this work, and that limit does
-- not shrink. So the tree is cut to the keys that stand for about this size.
function uses.flood_of_write_transactions(life, tree)
  local digits <const> = life.run.config.part_items < 32 and 2 or 3
  local operations <const> = '{"KV":{"Verb":"set","Key":"flood"}},' .. get_tree(key_of(tree, 0):sub(1, -1 - digits))
  life:flood(math.min(tree.count, digits == 2 and 100 or 1000), "PUT /v1/txn", "[" .. operations .. "]")
end

-- Reads a whole tree in each way that the APIs have.
function uses.read_in_every_way(life, tree)
  local keys <const> = {}
  for number = 1, tree.count do keys[number] = key_of(tree, number) end
  local last <const> = keys[tree.count // tree.step * tree.step]
  for _, request in ipairs {
    { "POST /kv/mget", json.encode { keys = keys } }, { "GET /backup" }, { "GET /v1/kv/life/?recurse" },
    { "GET /v1/kv/life/?keys" }, { "GET /v1/kv/life/?keys&separator=/", has = tree.prefix },
    { "GET /kv?prefix=life/&keys_only=true&limit=10000" }, { "PUT /v1/txn", "[" .. get_tree "life/" .. "]" },
    tree.lease and { ("GET /leases/%d?limit=10000"):format(tree.lease) },
  } do
    local text <const> = life:insist(request[1], request[2], nil, life:any_node())
    life:check(text:find(request.has or last, 1, true), "acknowledged write: %s lacks %s", request[1], last)
  end
end

-- One session locks many keys, and its end deletes them.
function uses.session_with_many_keys(life)
  life.imports = life.imports + 1
  local tree <const> = { prefix = ("life/%d/"):format(life.imports), value = "", step = 1, kind = HELD_KEY }
  tree.count = life.random(1, 12) * CONSUL_OPERATIONS
  table.insert(life.trees, tree)
  life:provide()
  local id <const> = json.decode(life:insist("PUT /v1/session/create", SESSION_BODY:format "600s")).ID
  for first = 1, tree.count, CONSUL_OPERATIONS do
    local operations <const> = {}
    for i = 1, CONSUL_OPERATIONS do
      operations[i] = ('{"KV":{"Verb":"lock","Key":"%s","Session":"%s"}}'):format(key_of(tree, first + i - 1), id)
    end
    life:insist("PUT /v1/txn", "[" .. table.concat(operations, ",") .. "]")
  end
  life:insist("PUT /v1/session/destroy/" .. id)
  table.remove(life.trees)
end

-- Deletes most keys, and imports values of another size.
function uses.shift_value_sizes(life, tree)
  if tree.step > 1 then return end
  life:delete_keys(tree, function(number) return number % 10 ~= 0 end)
  tree.step = 10
  life:import(#tree.value + life.random(10, 200), DATA_BYTES // 2)
end

-- Many sessions compete for a few locks. Then they are destroyed, or expire.
function uses.many_sessions(life)
  local ids <const> = {}
  life.sessions = life.random(20, 100)
  life:provide()
  for i = 1, life.sessions do
    ids[i] = json.decode(life:insist("PUT /v1/session/create", SESSION_BODY:format "10s")).ID
    if i % 10 == 0 then life:insist(("PUT /v1/kv/held/%d?acquire=%s"):format(life.random(3), ids[i]), "") end
  end
  if life.random(2) == 1 then
    for _, id in ipairs(ids) do life:insist("PUT /v1/session/destroy/" .. id) end
  end
  life.run:await(SESSION_MS + PROGRESS_MS, "not every session has ended", function()
    life.run:sleep(1000)
    return not life:insist("GET /v1/session/list"):find "ID"
  end)
  life.sessions = 0
end

-- While a lock has a second key on its lease, each transaction takes a view of the state.
function uses.transactions_beside_a_lock(life)
  local lease <const> = life:write("PUT /kv/held/lock", '{"value":"","ttl_ms":600000}').lease
  life:write("PUT /kv/held/guest", ('{"value":"","lease":%d}'):format(lease))
  for _ = 1, life.random(10, 50) do life:write("POST /txn", '{"then":[{"add":"transactions"}]}') end
  life:write("DELETE /leases/" .. lease)
end

-- A follower with all keys misses an import, and gets a snapshot.
function uses.follower_falls_behind(life)
  local followers <const> = life.run.c:others(life.run:leader())
  local away <const> = followers[life.random(#followers)]
  away:stop()
  life:import(life.random(100), DATA_BYTES // 4)
  life:insist "POST /snapshot"
  away:start()
  life.run:await(PROGRESS_MS, away.id .. " did not catch up", function() return life.run.c.world:ready(away.id) end)
end

local USES <const> = {}
for name in pairs(uses) do USES[#USES + 1] = name end
table.sort(USES)

-- ---- the life ----

-- Calls `f`, sometimes during random faults.
function Life:perhaps_with_faults(f)
  if self.random(6) > 1 then return f() end
  local run <const> = self.run
  self.has_faults = true
  run.world:expect "nothing"
  for node = 1, run.config.nodes do run.world:set_free_space(node) end
  local faults <const> = run.c:nemesis { mixed = { every = "300ms" } }
  run:sleep(self.random(FAULTS_MS // 3))
  local task <const> = run.c.world:spawn(f)
  run:sleep(FAULTS_MS)
  faults:stop()
  for node = 1, run.config.nodes do run.world:clock_rate(node, 1) end
  run:await(PROGRESS_MS, "a workload did not end after the faults", function() return task.is_over end)
  task:join()
  run:await_calm()
  self.has_faults = false
  run.world:expect "no_election"
  self:provide()
end

--- Changes the configuration of a run that will have a life. In the smallest pieces, its data would need minutes.
-- @tparam table config the argument of sim.world
function M.configure(config)
  config.install_bytes = math.max(config.install_bytes, 2048)
  config.install_window = math.max(config.install_window, 8192)
  config.message_bytes_max = math.max(config.message_bytes_max, 2048)
  config.segment_bytes = math.min(config.segment_bytes, 32768)
  if config.snapshot_threshold == 0 then config.snapshot_threshold = 1000000 end
end

--- Runs the workloads. The cluster must be healthy and have no other clients. It is left without the data.
-- @tparam table run a run of spec/suites/campaign.lua
-- @tparam function mark called with the name of each workload
function M.live(run, mark)
  local life <const> = setmetatable({
    run = run, random = run.random, seq = 0, imports = 0, sessions = 0, trees = {}, largest = { memory = 0, disk = 0 },
    before = { disk = 0, memory_bytes = 0, memory_bytes_peak = 0 },
  }, Life)
  for node = 1, run.config.nodes do
    local status <const>, before <const> = run.world:status(node), life.before
    before.disk = math.max(before.disk, status.disk_bytes)
    before.memory_bytes = math.max(before.memory_bytes, status.memory_bytes)
    before.memory_bytes_peak = math.max(before.memory_bytes_peak, status.memory_bytes_peak)
  end
  run.world:expect "no_election"
  for _ = 1, ROUNDS do
    local tree
    mark "import"
    life:perhaps_with_faults(function()
      tree = life:import(life.random(3) == 1 and life.random(100, 3000) or life.random(0, 20), DATA_BYTES)
    end)
    for _ = 1, life.random(0, 2) do
      local name <const> = USES[life.random(#USES)]
      mark(name)
      uses[name](life, tree)
    end
    life:check_keys()
    life:check_resources()
    if life.random(2) == 1 then life:take_snapshots() end
    mark "delete_all"
    life:perhaps_with_faults(function() life:delete_all() end)
    life:write("PUT /kv/rounds", '{"value":""}')
    life:check_keys()
    life:check_resources()
  end
  life:take_snapshots()
  run.world:expect "nothing"
  for node = 1, run.config.nodes do run.world:set_free_space(node) end
end

return M
