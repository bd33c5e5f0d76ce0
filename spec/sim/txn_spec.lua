-- Tests different kinds of writes in a simulated cluster with faults. After the run, a Lua model applies the log.
-- The model's results must match the responses that the clients received.
local random = require("spec.support.seeded").random
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"
local state_machine = require "spec.support.state_machine"

local CLIENTS <const> = 6
local STEPS <const> = 400
local KEYS <const> = { "a", "b", "c" }
local IGNORED <const> = { noop = true, members = true } -- kinds of entries that change no keys
local APPLIED <const> = { condition_failed = true, lease_not_found = true } -- errors of writes that are in the log

-- Adds a TTL or a lease to some writes.
local function with_lease(write, lease)
  local kind <const> = random.int(6)
  if kind == 1 then write.ttl_ms = random.int(500, 2000) end
  if kind == 2 then write.lease = lease end
  return write
end

local function random_operations(lease)
  local list <const> = {}
  for at, key in ipairs(KEYS) do
    list[at] = random.pick {
      { get = key }, with_lease({ put = key, value = tostring(random.int(3)) }, lease), { delete = key },
    }
  end
  return list
end

-- Returns a random transaction. `seen` maps each key to the last version that a client has read.
local function random_txn(seen, lease)
  local key <const> = random.pick(KEYS)
  return {
    op = "txn",
    ["if"] = { random.pick {
      { key = key, modified = seen[key] or 0 }, { key = key, exists = random.chance(50) },
      { key = key, value = tostring(random.int(3)) },
    } },
    ["then"] = random_operations(lease),
    ["else"] = random.chance(50) and random_operations(lease) or nil,
  }
end

local function random_write(client)
  if random.chance(50) then return random_txn(client.seen, client.lease) end
  local key <const>, lease <const> = random.pick(KEYS), client.lease
  return random.pick {
    with_lease({ op = "put", key = key, value = "v" }, lease),
    { op = "mput", entries = {
      with_lease({ key = key, value = "v" }, lease), { key = "d", value = "v", ttl_ms = random.int(500, 2000) },
      with_lease({ key = "e", value = "v" }, lease),
    } },
    { op = "delete_prefix", prefix = random.pick { "", "a", "d" }, all = true, limit = random.int(3) },
    { op = "lease", ttl_ms = random.int(500, 4000) },
    { op = random.pick { "renew", "renew", "release" }, lease = lease or 1 },
  }
end

-- Sends the next request of a client. If the last request was refused or has an unknown outcome, retries it instead.
local function send(world, client, newest_index)
  if not client.command then
    client.seq = client.seq + 1
    client.command = random_write(client)
    client.command.client_id, client.command.seq = client.id, client.seq
  end
  client.after = newest_index
  client.outcome = sim_worlds.send(world, random.int(3), client.command, 1000)
end

-- Applies the log of a node to a new model. Returns the result of the command at each index.
local function replay(world, node)
  local model <const>, results <const> = state_machine.new_model(), {}
  for _, entry in ipairs(world:raft_log(node)) do
    if not IGNORED[entry.op] then results[entry.index] = model:apply(entry.index, entry) end
  end
  return results
end

describe("writes in a simulated cluster with faults", function()
  it("have the same results as a replay of the log, and later writes have higher indices #long", function()
    math.randomseed(1)
    local world <close> = sim.world { nodes = 3, seed = random.int(1 << 30), snapshot_threshold = 1 << 30 }
    local clients <const>, answers <const>, kinds <const> = {}, {}, {}
    local newest_index, down = 0, nil
    sim_worlds.await_start(world)
    world:net { loss = 0.02, duplicate = 0.05, reorder = 0.05 }
    for at = 1, CLIENTS do clients[at] = { id = "c" .. at, seq = 0, seen = {} } end
    for node = 1, 3 do world:clock_rate(node, random.pick { 0.5, 1, 2 }) end
    for step = 1, STEPS do
      if step % 80 == 0 then
        down = world:leader()
        if down then world:crash(down) end
      elseif step % 80 == 20 and down then
        assert.is_true(world:restart(down))
      end
      for _, client in ipairs(clients) do
        local outcome <const> = client.outcome and client.outcome()
        if outcome and (outcome.ok or APPLIED[outcome.err_code]) then
          assert.is_true(outcome.index > client.after)
          newest_index = math.max(newest_index, outcome.index)
          for at, result in ipairs(outcome.results or {}) do client.seen[KEYS[at]] = result.modified end
          client.lease = outcome.lease or client.lease
          answers[#answers + 1], client.command = outcome, nil
        end
        if outcome or not client.outcome then send(world, client, newest_index) end
      end
      assert(world:run(20))
    end
    world:heal()
    assert(world:run(5000))
    local expected <const> = replay(world, assert(world:leader()))
    for _, answer in ipairs(answers) do
      local index <const> = answer.index
      answer.status, answer.index = nil, nil
      if answer.succeeded ~= nil then answer.modified = expected[index].modified end -- HTTP has only the index
      if answer.replay then answer.results = nil end -- the simulator compares them with the original results
      assert.same(expected[index], answer)
      local kind <const> = answer.replay or answer.err_code or tostring(answer.succeeded)
      kinds[kind] = (kinds[kind] or 0) + 1
    end
    for _, kind in ipairs { "true", "false", "condition_failed", "lease_not_found" } do
      assert.truthy(kinds[kind], "expected a response of the kind " .. kind)
    end
  end)
end)
