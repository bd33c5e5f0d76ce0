-- An ordinary day: an administrator performs each routine operation, while clients write, read, renew a lease and
-- begin watches, and never retry. For each operation, the seed chooses the load, the round trip and the speed of the
-- disks. The scenario prints all errors, even the permitted ones. It would fail if:
--
--   * a write failed that had reached the leader when the operation began
--   * any other request failed, except at a node that is leaving
--   * an acknowledged write were missing, or a refused write were stored
--   * a clean stop took 2 s
--
--     kvserver --script spec/suites/routine.lua [--world sim|child]
local kv = require "kvserver.scenario"

local bystanders = require "routine.bystanders"
local loads = require "routine.loads"

local STOP_MS <const> = 2000
local FAST_SYNC_MS <const> = 20
local REFUSALS <const> = { no_leader = true, not_leader = true, removed = true, connect = true }

local as_admin, as_writer -- the headers with their tokens
local lease

local function admin(node, method, path, body)
  local response <const> = assert(node:http(method, path, { headers = as_admin, body = body, timeout_ms = 10000 }))
  assert(response.status == 200, ("%s %s has failed: %s"):format(method, path, response.body))
  return response.body
end

-- A target that starts a new log segment needs several syncs in a row. On the slowest disks, they can outlast the
-- election timeout, and the leader abandons the transfer. Clients must not notice that, and the next one must succeed.
local function transfer(round)
  local body <const> = ('{"id":"%s"}'):format(round.successor.id)
  if (round.sync_ms or 0) > FAST_SYNC_MS then
    local ok <const>, why <const> = pcall(admin, round.leader, "POST", "/cluster/leader", body)
    if ok then return end
    if not tostring(why):find "did not become the leader in time" then error(why, 0) end
    kv.mark "errors: the transfer was abandoned"
  end
  admin(round.leader, "POST", "/cluster/leader", body)
end

local function stop(round)
  local start_ms <const> = kv.now()
  round.leaving:stop()
  if kv.now() - start_ms >= STOP_MS then round.fail("the stop took %.0f ms", kv.now() - start_ms) end
end

local function add(round, c)
  local id <const> = round.operation.joining
  if c.world.name == "child" then assert(c.world:start_with(id, { env = { KVSERVER_TOKEN = as_admin["X-Token"] } })) end
  c:node(id):join()
end

local function request(method, path, body) return function(round) admin(round.leader, method, path, body) end end
local function remove(round) round.leaving:leave() end

local function remove_leader(round)
  admin(round.target, "DELETE", ("/cluster/members/%s?forward=true"):format(round.leader.id))
  remove(round)
end

-- Clients write to the `leader`, or to the follower `forwarder`. `follower` is another follower.
local OPERATIONS <const> = {
  { name = "stop the leader", run = stop, leaving = "leader" },
  { name = "stop the forwarder", run = stop, leaving = "forwarder", via = "forwarder" },
  { name = "stop a follower", run = stop, leaving = "follower" },
  { name = "add a member", run = add, joining = "n4" },
  { name = "remove a follower", run = remove, leaving = "follower" },
  { name = "add a member", run = add, joining = "n5" },
  { name = "remove the leader", run = remove_leader, leaving = "leader" },
  { name = "transfer", run = transfer },
  { name = "create a token", run = request("POST", "/tokens", '{"id":"other","grants":{"":"r"}}') },
  { name = "rotate a token", run = request("POST", "/tokens/writer/rotate", "{}") }, -- the old secret stays valid
  { name = "remove a token", run = request("DELETE", "/tokens/other") },
  { name = "snapshot", run = request("POST", "/snapshot") },
  { name = "backup", run = request("GET", "/backup") },
  { name = "remove the forwarder", run = remove, leaving = "forwarder", via = "forwarder" },
}

local function pick(list) return list[math.random(#list)] end

local function draw_round(operation, sync_ms_max)
  return {
    operation = operation, shape = pick(loads.SHAPES), bytes = pick(loads.VALUE_BYTES),
    via = operation.via or pick { "leader", "forwarder" }, round_trip_ms = pick { 0, 60 },
    sync_ms = pick { 0, 0, FAST_SYNC_MS, sync_ms_max }, -- the longest delay of a sync
    to = pick { "forwarder", "follower" }, -- the target of a transfer
    lag_ms = pick { false, math.random(20) }, -- from the batch to the operation; false: until the leader has the batch
    writes = {},
  }
end

-- Waits until all running members follow one leader, and returns it.
local function settle(c)
  return kv.eventually("all members know the leader", "10s", function()
    local leader <const> = c:leader()
    if not leader then return false end
    for _, node in ipairs(c:followers()) do
      local status <const> = node:status()
      if not status or status.leader_hint.leader_id ~= leader.id then return false end
    end
    return leader
  end)
end

-- Real nodes control only their links to members, so the links to a new or removed node stay fast.
local function delay_links(c, round)
  local nodes <const>, nearby = { round.leader, table.unpack(c:followers()) }, nil
  if c.world.virtual and round.operation.joining then table.insert(nodes, c:node(round.operation.joining)) end
  if not c.world.virtual and round.operation.run ~= stop then nearby = round.leaving end
  for _, from in ipairs(nodes) do
    for _, to in ipairs(nodes) do
      if to ~= from and to ~= nearby then c.net:link(from, to, { delay = round.round_trip_ms // 2 .. "ms" }) end
    end
  end
end

local function prepare(c, round)
  if round.shape.new_term then transfer { leader = settle(c), successor = c:followers()[1] } end
  round.leader = settle(c)
  round.forwarder, round.follower = table.unpack(c:followers())
  round.target, round.successor, round.leaving = round[round.via], round[round.to], round[round.operation.leaving]
  c:wait_converged()
  if round.round_trip_ms > 0 then delay_links(c, round) end
  round.staying = {}
  for _, node in ipairs { round.leader, table.unpack(c:followers()) } do
    if round.sync_ms > 0 then node.disk:slow(round.sync_ms .. "ms") end
    if node ~= round.leaving then table.insert(round.staying, node) end
  end
end

-- Starts a write, and does not wait for its response. Unlike n:http, c.world:http keeps the value out of the history.
local function send(c, round)
  local write <const> = { key = "k" .. #round.writes + 1, is_late = round.has_ended }
  table.insert(round.writes, write)
  write.task = kv.spawn(function()
    local response <const>, why = c.world:http(round.target.id, "PUT", ("/kv/%s?raw&forward=true"):format(write.key),
      { headers = as_writer, body = round.value, timeout_ms = 10000 })
    if response and response.status == 200 then return end
    write.error = why or response.body:match '"err_code":"(.-)"'
    write.overlaps = round.has_begun and not write.is_late
  end)
end

-- Returns the number of writes that a leader has accepted. With a token, this question would take a round trip.
local function accepted_by(leader)
  return tonumber(leader.world.requests:metrics(leader.id):match "\nkvserver_raft_proposals_total (%d+)")
end

local function operate(c, round, accepted_before)
  local wanted <const> = round.lag_ms and 0 or #round.writes
  kv.sleep((round.lag_ms or 0) .. "ms")
  kv.eventually("the writes reach the leader", "10s", function()
    round.reached = accepted_by(round.leader) - accepted_before
    return round.reached >= wanted
  end)
  round.sent, round.has_begun = #round.writes, true
  local finish <const> = bystanders.start(c, round.staying, { headers = as_writer, lease = lease })
  round.operation.run(round, c)
  local leader <const> = settle(c)
  if round.target == round.leaving then round.target = leader end
  round.has_ended = true
  send(c, round)
  for _, failure in ipairs(finish()) do
    local report <const> = c:node(failure.id) == round.leaving and kv.mark or round.fail
    report("%s failed at %s with %s", failure.kind, failure.id, failure.error)
  end
end

local function play(c, round)
  local shape <const>, accepted_before <const> = round.shape, accepted_by(round.leader)
  local operator
  round.value = ("v"):rep(round.bytes)
  for batch = 1, shape.batches do
    if batch > 1 then kv.sleep(shape.every_ms .. "ms") end
    for _ = 1, loads.batch_writes(shape, round.bytes) do send(c, round) end
    if batch == shape.before then operator = kv.spawn(operate, c, round, accepted_before) end
  end
  operator:join()
  for _, write in ipairs(round.writes) do write.task:join() end
end

local function is_permitted(round, write)
  if not write.overlaps or round.operation.leaving ~= round.via then return false end
  return write.error == "closed" or REFUSALS[write.error]
end

-- Checks the outcomes of the writes, and returns the number of errors.
local function judge(c, round)
  local stored <const>, counts <const>, errors, served = {}, {}, 0, 0
  for _, entry in ipairs(c.kv.scan { keys_only = true, limit = 1000 }) do stored[entry.key] = true end
  for i, write in ipairs(round.writes) do
    if write.error then
      errors, counts[write.error] = errors + 1, (counts[write.error] or 0) + 1
      if not is_permitted(round, write) then round.fail("a write failed with %s", write.error) end
      if REFUSALS[write.error] and stored[write.key] then round.fail "a refused write is stored" end
    else
      if i <= round.sent then served = served + 1 end
      if not stored[write.key] then round.fail "an acknowledged write is missing" end
    end
  end
  -- The leader only counts its writes. Those that it had are among the first `sent`, and usually all of them.
  if served < round.reached then
    round.fail("%d of the %d writes that had reached the leader failed", round.reached - served, round.reached)
  end
  for kind, count in pairs(counts) do kv.mark("errors: %s: %d %s", round.operation.name, count, kind) end
  return errors
end

local function ordinary_day(c)
  local rounds <const>, failures <const>, errors, writes = {}, {}, 0, 0
  -- Even without a new log segment, a transfer needs an election timeout of more than two syncs.
  local has_default_timeout <const> = c.world.virtual and not c.world.config.options.election_ms
  for i, operation in ipairs(OPERATIONS) do rounds[i] = draw_round(operation, has_default_timeout and 100 or 200) end
  as_admin = { ["X-Token"] = c:create_token { id = "admin", admin = true } }
  as_writer = { ["X-Token"] = c:create_token { id = "writer", grants = { [""] = "rw" } } }
  lease = admin(settle(c), "PUT", "/kv/leased", '{"value":"v","ttl_ms":3600000}'):match '"lease":(%d+)'
  c:wait_converged()
  for _, round in ipairs(rounds) do
    local title <const> = ("%s (%s, %d B, at the %s, round trip %d ms, sync %d ms)"):format(round.operation.name,
      round.shape.name, round.bytes, round.via, round.round_trip_ms, round.sync_ms)
    function round.fail(text, ...)
      local line <const> = title .. ": " .. text:format(...)
      if failures[#failures] ~= line then table.insert(failures, line) end
    end
    prepare(c, round)
    kv.mark("%s", title)
    play(c, round)
    c.net:heal()
    for _, node in ipairs(c:nodes()) do node.disk:restore() end
    errors, writes = errors + judge(c, round), writes + #round.writes
    c.kv.delete { prefix = "k" }
    c:start()
  end
  kv.mark("%d errors in %d writes", errors, writes)
  assert(#failures == 0, table.concat(failures, "\n"))
end

-- With one seed in four, the nodes use their real transport. With one in three, they have the default
-- election timeout.
kv.scenario("routine operations fail no write on simulated nodes", {
  worlds = { "sim" }, founders = 3,
  sim = function(seed)
    return loads.with_real_speed {
      nodes = 5, founders = 3, connections = true, wire = seed % 4 == 0,
      options = { tokens = true, watch_history_bytes = "1MiB", election_ms = seed % 3 ~= 0 and "600-1200" or nil },
    }
  end,
}, ordinary_day)

-- The long election timeout keeps a busy machine from causing an election.
kv.scenario("routine operations fail no write on real nodes", {
  worlds = { "child" }, nodes = 5, founders = 3, config = { tokens = true, election_ms = "1000-1500" },
}, ordinary_day)
