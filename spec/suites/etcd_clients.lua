-- Programs with the rules of etcd's Go client write at a fixed rate, watch, keep sessions and wait for a lock.
-- Meanwhile nodes restart, are killed, pause or lose their quorum, or links are slow. The scenario would fail if:
--
--   * a write were applied twice, or after an error that says that nothing was done
--   * a watch missed a change, or ended although it would not have missed one
--   * a session were lost at a healthy node, or the lock had two holders or were stuck
--   * a node responded with another member's id, or with a revision behind one that it has given out; for a resumed
--     watch, behind an event that it has sent
--   * a call failed during a clean restart or on a slow link, or later than 2 s after another fault
--
--     kvserver --script spec/suites/etcd_clients.lua --seeds 1..2000
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local concurrency = require "etcd.go_concurrency"
local go_clients = require "etcd.go_client"
local go_watchers = require "etcd.go_watcher"
local ledgers = require "etcd.ledger"
local rules = require "etcd.rules"

local PROGRAMS <const>, FAULTS_COUNT <const> = 3, 2
local BEAT_MS <const> = 125 -- each program begins one call in this time
local RECOVERY_MS <const>, PROOF_MS <const> = 2000, 400
local FINISH_MS <const> = 15000 -- includes the expiry of a lost session
local PATIENT <const> = { timeout_ms = 2000 }
local BUSY <const>, QUIET <const>, RARE <const> = "data/busy/", "data/quiet/", { "data/rare1/", "data/rare2/" }
local LARGE <const> = ("x"):rep(2500) -- fits into the smallest history
local CASES <const> = {
  "write without a response", "canceled call", "repeated call", "resumed watch", "compacted watch",
  "session on a new stream", "lost session", "lock with waiters", "lock of the service", "installed snapshot",
}

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(8) == 1 and 5 or 3, seed = seed, connections = true, byte_ns = 4, -- the speed of a real node
    options = {
      heartbeat_ms = 100, election_ms = "400-600", request_timeout_ms = random(3) == 1 and 1000 or nil,
      watch_history_bytes = random(3) == 1 and 4096 or nil,
    },
    snapshot_threshold = random(15, 80), snapshot_tail = random(0, 5), catch_up_bytes = random(2) == 1 and 0 or nil,
    sync_us = random(100, 8000), net = { delay_us = random(50, 2000), jitter_us = random(100, 2000) },
  }
end

local function any(list)
  return list[math.random(#list)]
end

-- ---- the programs ----

-- A run has the fields c, judge, ledger, programs, watchers, is_over, and:
--
--   * promise: why the calls that begin now must succeed; nil during a fault and the recovery from it
--   * promised: the tasks of these calls
--   * unhealthy: the set of the nodes that may lose sessions now

local function new_client(run, endpoints, name)
  return go_clients.new(run.c, run.judge, run.ledger, endpoints, name)
end

local function must(client, method, request, context)
  local response <const>, op <const> = client:call(method, request, context or PATIENT)
  client.judge:require(response, "liveness", op, "a call fails at a healthy cluster: %s", op.response)
  return response
end

-- Begins a call, however many earlier ones still wait. `send` returns its operation, or nil if it is allowed to fail.
local function launch(run, send, ...)
  local promise <const> = run.promise
  local task <const> = kv.spawn(function(...)
    local op <const> = send(...)
    if not op or not promise then return end
    run.judge:require(op.outcome == "ok", "liveness", op, "a call fails %s: %s", promise, op.response)
  end, ...)
  if promise then table.insert(run.promised, task) end
end

local function call_once(client)
  local ledger <const>, kind <const> = client.ledger, math.random(10)
  local context <const> = math.random(5) > 1 and PATIENT
    or { [any { "timeout_ms", "cancel_ms" }] = math.random(1 << math.random(2, 9)) }
  local response, op
  if kind <= 6 then
    op = ledger:put(client, BUSY, context)
  elseif kind == 7 then
    op = ledger:delete(client, math.random(3) == 1 and any(RARE) or BUSY, context)
  else
    response, op = client:call("Range", { key = QUIET, serializable = kind == 8 }, context)
    if response and kind ~= 8 then client.judge:answered(op, response.header.revision, false) end
  end
  return context == PATIENT and op or nil
end

-- After a compaction, the program continues where the node has told it to.
local function keep_watching(watcher, prefix, revision)
  local request <const> = {
    key = prefix, range_end = prefix:sub(1, -2) .. "0", start_revision = revision, prev_kv = math.random(4) == 1,
    progress_notify = math.random(4) == 1,
  }
  watcher:add(request, function(_, response)
    if response.canceled then keep_watching(watcher, prefix, response.compact_revision) end
  end)
end

local function start_watcher(run, client, ...)
  local watcher <const> = go_watchers.new(client)
  for _, prefix in ipairs { ... } do keep_watching(watcher, prefix) end
  table.insert(run.watchers, watcher)
  return watcher
end

local function contend(run, program)
  local world <const>, session = run.c.world, nil
  while true do
    if not session or session.is_lost then
      session = concurrency.session(program.client, function(node) return run.unhealthy[node] end)
    end
    local revision
    if session and math.random(2) == 1 then
      revision = session:lock(program.watcher)
    elseif session then
      local gives_up <const> = not run.is_over and math.random(4) == 1
      revision = session:lock_at_node { cancel_ms = gives_up and math.random(1000) or nil }
    end
    if session and revision then
      program.locked_ms = kv.now()
      session:check_holder(revision)
      world:sleep(run.is_over and 0 or math.random(1500))
    end
    if session then session:unlock() end
    world:sleep(BEAT_MS)
  end
end

local function start_program(run, name)
  local client <const> = new_client(run, run.c:nodes(), name)
  local program <const> = { client = client, watcher = start_watcher(run, client, BUSY, QUIET), locked_ms = 0 }
  kv.spawn(contend, run, program)
  kv.spawn(function()
    while not run.is_over do
      launch(run, call_once, client)
      run.c.world:sleep(BEAT_MS - kv.now() % BEAT_MS + 10 * math.random())
    end
  end)
  return program
end

-- ---- the faults ----

-- Lets calls begin for a while, and waits until they have succeeded.
local function prove(run, promise)
  run.promise = promise
  run.c.world:sleep(PROOF_MS)
  run.promise = nil
  while run.promised[1] do table.remove(run.promised):join() end
end

local function recover(run, fault)
  run.c.world:sleep(RECOVERY_MS)
  run.unhealthy = {}
  prove(run, ("%d ms after %s"):format(RECOVERY_MS, fault))
end

local function start_again(run, node)
  run.ledger:forget(node)
  node:start()
end

-- Makes some calls begin just before, and just after, the next step of the caller.
local function crowd(run)
  kv.spawn(function()
    for _ = 1, 12 do
      launch(run, call_once, any(run.programs).client)
      run.c.world:sleep(4 * math.random())
    end
  end)
  run.c.world:sleep(10 * math.random())
end

local function restart_all(run)
  for _, node in ipairs(run.c:nodes()) do
    run.promise = "during a clean restart of " .. node.id
    crowd(run)
    node:stop()
    run.c.world:sleep(math.random(10, 300))
    start_again(run, node)
    run.c:wait_ready()
    run.c.world:sleep(math.random(500, 1000))
  end
  prove(run, "after clean restarts")
end

local function kill(run, node)
  crowd(run)
  node:kill { lose_unsynced = math.random(2) == 1 }
  run.c.world:sleep(math.random(10, 2500))
  start_again(run, node)
  recover(run, "a kill of " .. node.id)
end

local function pause(run, node, ms)
  crowd(run)
  node:pause()
  run.c.world:sleep(ms)
  node:resume()
  recover(run, "a pause of " .. node.id)
end

local function pause_briefly(run, node)
  pause(run, node, math.random(100, 700))
end

local function pause_long(run, node)
  run.unhealthy[node] = true
  pause(run, node, math.random(4000, 6500))
end

local function lose_quorum(run, survivor)
  local others <const>, verb <const> = run.c:others(survivor), any { "kill", "stop", "pause" }
  for _, node in ipairs(run.c:nodes()) do run.unhealthy[node] = true end
  crowd(run)
  for _, node in ipairs(others) do node[verb](node) end
  run.c.world:sleep(math.random(1000, 7000))
  for _, node in ipairs(others) do
    if verb == "pause" then node:resume() else start_again(run, node) end
  end
  recover(run, "a loss of the quorum")
end

-- One connection carries 1.5 MB/s, so that thousands of calls and their cancellations pile up during the pause.
local function pause_under_load(run, node)
  local client <const>, context <const> = new_client(run, { node }, "busy"), { cancel_ms = 300 }
  local request <const> = { compare = { { key = QUIET, target = "VALUE", result = "EQUAL", value = LARGE } } }
  local function send() return select(2, client:call("Txn", request, context)) end
  send()
  local load <const> = kv.spawn(function()
    while true do
      for _ = 1, 30 do launch(run, send) end
      run.c.world:sleep(50)
    end
  end)
  pause_long(run, node)
  load:cancel()
end

-- Large responses fill one connection for 3.6 s. Its other calls must not wait for their end.
local function slow_link(run, node)
  local client <const>, ranges <const>, reader = new_client(run, { node }, "distant"), {}, nil
  must(client, "Put", { key = "large", value = LARGE })
  for i = 1, 120 do ranges[i] = { request_range = { key = "large" } } end
  run.c.world.inner:client_bandwidth(500)
  run.promise = "on a slow link"
  for _ = 1, 6 do
    reader = kv.spawn(must, client, "Txn", { success = ranges }, { timeout_ms = 6000 })
    table.insert(run.promised, reader)
  end
  while reader:is_running() do
    run.c.world:sleep(2 * BEAT_MS)
    launch(run, call_once, client)
  end
  run.c.world.inner:client_bandwidth(0)
  prove(run, "after a slow link")
  must(client, "DeleteRange", { key = "large" })
end

local FAULTS <const> = { restart_all, restart_all, kill, kill, pause_briefly, pause_long, lose_quorum, slow_link }

-- ---- the run ----

-- Every program must get the lock once more, and every watch must report one more change.
local function finish(run, operator)
  local judge <const>, since_ms <const>, due <const> = run.judge, kv.now(), {}
  local function wait_for(what)
    judge:require(kv.now() < since_ms + FINISH_MS, "liveness", nil, "%s is stuck", what)
    run.c.world:sleep(BEAT_MS)
  end
  local function lagging_prefix(watcher)
    for _, watch in ipairs(watcher.watches) do
      if (watch.request.start_revision or 0) <= (due[watch.request.key] or -1) then return watch.request.key end
    end
  end
  run.is_over = true
  run.c.world:sleep(PROOF_MS)
  for _, prefix in ipairs { BUSY, QUIET, table.unpack(RARE) } do
    local op <const> = run.ledger:put(operator, prefix, PATIENT)
    judge:require(op.revision, "liveness", op, "a call fails after all faults: %s", op.response)
    due[prefix] = op.revision
  end
  for _, program in ipairs(run.programs) do
    while program.locked_ms < since_ms do wait_for("the lock of " .. program.client.name) end
  end
  for _, watcher in ipairs(run.watchers) do
    for prefix in lagging_prefix, watcher do wait_for(("the watch of %s by %s"):format(prefix, watcher.client.name)) end
  end
  run.ledger:finish(must(operator, "Range", ledgers.ALL))
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "3m" }

kv.scenario("clients with the rules of etcd's Go client ride through restarts, kills and pauses", OPTIONS, function(c)
  local judge <const> = rules.new(c)
  local ledger <const> = ledgers.new(judge)
  local run <const> = {
    c = c, judge = judge, ledger = ledger, programs = {}, watchers = {}, promised = {}, unhealthy = {},
  }
  local operator <const> = new_client(run, c:nodes(), "operator")
  c:wait_ready()
  for _, member in ipairs(must(operator, "MemberList", {}).members) do ledger.member_ids[member.name] = member.ID end
  for _, prefix in ipairs { QUIET, table.unpack(RARE) } do ledger:put(operator, prefix, PATIENT) end
  for _, node in ipairs(c:nodes()) do -- with one endpoint, watches must resume at the node that has had the fault
    start_watcher(run, new_client(run, { node }, "watcher of " .. node.id), table.unpack(RARE))
  end
  for number = 1, PROGRAMS do run.programs[number] = start_program(run, "program" .. number) end
  prove(run, "without a fault")
  for _ = 1, FAULTS_COUNT do
    local fault <const> = math.random(30) == 1 and pause_under_load or any(FAULTS)
    fault(run, math.random(3) == 1 and c:wait_leader() or any(c:nodes()))
  end
  finish(run, operator)
  judge:saw("installed snapshot", c.world.inner:stats().snapshots.installed > 0)
  for _, case in ipairs(CASES) do kv.sometimes(case, function() return c.counts[case] end) end
end)
