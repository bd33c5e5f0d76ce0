--- The load of a scenario: clients that read and write a few keys until the scenario stops them.
local client = require "kvserver.scenario.verbs.client"
local groups = require "kvserver.world.group"
local mistake = require "kvserver.base.mistake"
local plans = require "kvserver.scenario.verbs.plan"
local results = require "kvserver.scenario.verbs.results"
local signature = require "kvserver.base.signature"
local sim = require "kvserver.sim"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"
local verbs = require "kvserver.scenario.verbs.signatures"
local watches = require "kvserver.check.watches"

local M = {}

local Load = {}
Load.__index = Load

local MIX <const> = { put = 5, get = 3, cas = 2 }
local KINDS <const> = {
  "put", "get", "cas", "delete", "mput", "mget", "update", "txn", "expire", "delete_prefix", "lease", "lock",
}
local THINK <const> = "10ms"
local PINNED_TIMEOUT <const> = "1s"
local IDLE_MS <const> = 1 -- the pause after an operation that took no time, so that the clock advances
local MULTI_KEYS <const> = 3
local ASYNC <const> = { mode = "async" }
local TTL_MS_MIN <const>, TTL_MS_MAX <const> = 500, 2000 -- range of the ttl_ms of keys that expire
local LOCK <const> = { ttl = "1s", wait = "100ms" }
local LOCK_MS_MAX <const> = 500 -- the longest time for which a client holds a lock; long enough for a renewal

local function draw(random, choices)
  local at = math.type(choices.sum) == "integer" and random(choices.sum) or (1 - random()) * choices.sum
  for i = 1, #choices - 1 do
    at = at - choices[i].weight
    if at <= 0 then return choices[i] end
  end
  return choices[#choices]
end

-- Returns the operations of a mix that can be drawn, in a fixed order, and the `sum` of their weights. Each has `name`,
-- `weight` and, if it is the user's own operation, `run`.
local function read_mix(cluster, mix)
  local choices <const> = { sum = 0 }
  local function add(name, weight, run)
    if weight == 0 then return end
    if not run and not cluster.world:has_operation(name) then
      choices.lacks = name
      return cluster:log_once(("the load leaves out %s, which this server lacks"):format(name))
    end
    choices[#choices + 1], choices.sum = { name = name, weight = weight, run = run }, choices.sum + weight
  end
  for _, kind in ipairs(KINDS) do
    if type(mix[kind]) == "number" then add(kind, mix[kind]) end
  end
  for _, name in ipairs(values.sorted_keys(mix)) do
    local own <const> = mix[name]
    if type(own) == "table" and own.run then
      add(name, own.weight or 1, own.run)
    elseif own and type(own) ~= "number" then
      add(name, 1, own)
    end
  end
  if choices.sum == 0 and choices.lacks then cluster.world:skip "the server lacks all operations of the load" end
  if choices.sum == 0 then mistake.raise "c:load: mix: expected frequencies with a sum above 0" end
  return choices
end

-- One client of the load. `known` maps each key to the last value that this client saw. The next cas of the key expects
-- this value. `versions` maps each key to the last version that the client saw (0: the key does not exist).
local Worker = {}
Worker.__index = Worker

function Worker:key()
  return self.load.prefix .. self.random(self.load.keys)
end

function Worker:keys()
  local list, seen = {}, {}
  for _ = 1, math.min(MULTI_KEYS, self.load.keys) do
    local key <const> = self:key()
    if not seen[key] then list[#list + 1] = key end
    seen[key] = true
  end
  return list
end

function Worker:value()
  self.written = self.written + 1
  return self.client.name .. "-" .. self.written
end

function Worker:mode()
  local share <const> = self.load.async
  return share > 0 and self.random() < share and ASYNC or nil
end

-- Returns the result of a write. If the write is asynchronous, waits for its outcome.
function Worker:settle(result)
  return result.op_id and self.client:outcome(result, { within = self.load.timeout }) or result
end

local act = {}

function act.put(self)
  local key <const>, value <const> = self:key(), self:value()
  local result <const> = self:settle(self.client:put(key, value, self:mode()))
  if result.outcome == "ok" then self.known[key], self.versions[key] = value, result.modified end
end

function act.get(self)
  local key <const> = self:key()
  local result <const> = self.client:get(key)
  if result.outcome == "ok" then self.known[key], self.versions[key] = result.value, result.modified or 0 end
end

function act.cas(self)
  local key <const>, value <const> = self:key(), self:value()
  local result <const> = self:settle(self.client:cas(key, self.known[key] or "", value, self:mode()))
  if result.outcome == "ok" and result.ok then self.known[key] = value end
end

function act.delete(self)
  local key <const> = self:key()
  local result <const> = self:settle(self.client:delete(key, self:mode()))
  if result.outcome == "ok" and result.ok then self.known[key] = nil end
end

function act.mput(self)
  local entries = {}
  for i, key in ipairs(self:keys()) do entries[i] = { key = key, value = self:value() } end
  self:settle(self.client:mput(entries, self:mode()))
end

function act.mget(self)
  self.client:mget(self:keys())
end

-- Writes a key if it still has the version that this client saw last.
function act.update(self)
  local key <const>, value <const> = self:key(), self:value()
  local version <const> = self.versions[key] or 0
  local result <const> = self.client:put(key, value, {
    if_match = version > 0 and version or nil, if_none_match = version == 0 and "*" or nil,
  })
  if result.outcome == "ok" then self.versions[key] = result.modified end
end

-- Writes several keys if all of them still have the versions that this client saw last. If a version differs, reads the
-- keys instead.
function act.txn(self)
  local txn = { ["if"] = {}, ["then"] = {}, ["else"] = {} }
  for i, key in ipairs(self:keys()) do
    txn["if"][i] = { key = key, modified = self.versions[key] or 0 }
    txn["then"][i] = { put = key, value = self:value() }
    txn["else"][i] = { get = key }
  end
  local result <const> = self.client:txn(txn)
  for i, condition in ipairs(result.results and txn["if"] or {}) do
    self.versions[condition.key] = result.results[i].modified
  end
end

function act.expire(self)
  local key <const> = self:key()
  local result <const> = self.client:put(key, self:value(), { ttl_ms = self.random(TTL_MS_MIN, TTL_MS_MAX) })
  if result.outcome == "ok" then self.versions[key] = result.modified end
end

function act.delete_prefix(self)
  self.client:delete_prefix(self:key())
end

-- Creates a lease if this client has none. If it has one, chooses at random: writes a key with the lease, renews the
-- lease, or releases the lease.
function act.lease(self)
  if not self.lease then
    self.lease = self.client:grant_lease(self.random(TTL_MS_MIN, TTL_MS_MAX)).lease
    return
  end
  local choice <const> = self.random(4)
  local result <const> = choice == 1 and self.client:release_lease(self.lease)
    or choice == 2 and self.client:renew_lease(self.lease)
    or self.client:put(self:key(), self:value(), { lease = self.lease })
  if choice == 1 or result.err_code == "lease_not_found" then self.lease = nil end
end

-- Acquires a lock whose name is one of the keys, and holds it for a moment.
-- Other operations can still overwrite or delete the lock's key.
function act.lock(self)
  local lock <const> = self.client:lock(self:key(), LOCK)
  if not lock then return end
  self.client.world:sleep(self.random(LOCK_MS_MAX))
  lock:release()
end

-- Records the changes of the load's keys in the history. If the cluster no longer has the next changes, begins a new
-- watch. After load:stop, continues until it has the last write, so that check.watches can notice a watcher that hangs.
local function watch(load, state)
  local watcher <const> = client.new(load.cluster)
  while state.position < state.goal do
    local changes <const> = watcher:watch(load.prefix)
    if changes then
      local events <const> = {}
      table.insert(load.history.watches, { prefix = load.prefix, after = changes.after, events = events })
      state.position = changes.after
      while state.position < state.goal do
        local event <const> = changes()
        if not event then break end
        events[#events + 1], state.position = event, event.index
      end
    end
  end
end

-- Returns why the load has not tested what it was asked to.
local function doubt(self)
  if not self.workers[1] then return not self.watchers[1] and not self.readers[1] and "the load has no clients" end
  if self.workers[1].is_killed then return nil end -- with the c:worker that has started it
  if self.operations == 0 then return "the load has completed no operation; let it run, for example with kv.sleep" end
  for _, choice in ipairs(self.choices) do
    if choice.run and self.done[choice.name] == 0 then
      return ("the load has never completed its operation %s"):format(choice.name)
    end
  end
  local has_sent = false
  for _, op in ipairs(self.has_shown_stats and {} or self.history) do -- the scenario may expect that all fail
    if self.names[op.client] and op.outcome == "ok" then return nil end
    has_sent = has_sent or self.names[op.client]
  end
  return has_sent and "no request of the load got a response"
end

local function work(self, number)
  local load <const>, world <const> = self.load, self.client.world
  -- The second argument of the user's operations, which can also keep their state in it.
  local own <const> = {
    number = number, key = function() return self:key() end, value = function() return self:value() end,
  }
  load.threads[number] = coroutine.running()
  results.set_role "load"
  while not load.stopped do
    local choice <const>, began <const> = draw(self.random, load.choices), world:now()
    if choice.run then choice.run(self.client, own) else act[choice.name](self) end
    load.operations = load.operations + 1
    load.done[choice.name] = load.done[choice.name] + 1
    local think_ms <const> = self.random() * 2 * load.think_ms
    groups.sleep(world, choice.run and world:now() == began and math.max(IDLE_MS, think_ms) or think_ms)
  end
end

-- The other clients leave a node at which a write fails, so they rarely see its stale reads.
local function read_pinned(self)
  results.set_role "load"
  while not self.load.stopped do
    act.get(self)
    groups.sleep(self.client.world, math.max(IDLE_MS, self.random() * 2 * self.load.think_ms))
  end
end

local function new_worker(load, number, options)
  local cluster <const> = load.cluster
  local worker <const> = setmetatable({
    load = load, random = sim.prng(cluster.world.seed * 10000 + cluster.loads_count * 1000 + number), known = {},
    versions = {}, written = 0, client = client.new(cluster, options),
  }, Worker)
  load.names[worker.client.name], worker.client.is_of_load = true, true
  return worker
end

--- Starts clients that read and write random keys until load:stop. Each client sends one request at a time. The
-- scenario is undecided if the load completes no operation, or never one of your own operations. It is also
-- undecided if no request gets a response, unless the scenario judges this itself with load:stats.
-- @verb c:load{clients=8, keys=16, mix={put=5, get=3, cas=2}, async=0, watchers=0, read=, retry=, think="10ms"}
-- @tparam table cluster
-- @tparam[opt] table options the options below, and the options `read`, `retry` and `timeout` of c:client
-- @tparam integer options.clients
-- @tparam integer options.keys
-- @tparam table options.mix the relative frequency of put, get, cas, delete, mput, mget, update (a put with if_match),
-- txn, expire (a put with ttl_ms), delete_prefix, lease (grants, renews or releases a lease, or puts a key with the
-- lease) and lock (acquires a lock, and releases it). An [operation of your own](../scenarios.md#your-own-operations)
-- is `NAME = function(client, worker)`, which has the frequency 1, or `NAME = {weight=, run=function}`
-- @tparam integer options.watchers the number of additional clients that watch the keys, for check.watches
-- @tparam boolean options.pinned_readers true: adds one reader for each node, which never leaves this node. The other
-- clients leave a node at which a write fails, so they rarely see its stale reads
-- @tparam number options.async the fraction of put, cas, delete and mput operations that are asynchronous, from 0 to 1
-- @tparam string options.think the average pause of a client after an operation
-- @return the load: `history` (of the cluster), `:stop()`, `:stats()`
function M.start(cluster, options)
  options = options or {}
  local choices <const> = read_mix(cluster, options.mix or MIX)
  cluster.loads_count = (cluster.loads_count or 0) + 1
  local self = setmetatable({
    cluster = cluster, history = cluster.history, keys = options.keys or 16, async = options.async or 0,
    choices = choices, done = {}, timeout = options.timeout, operations = 0, workers = {}, threads = {}, watchers = {},
    names = {}, readers = {},
    think_ms = texts.ms(options.think, THINK), prefix = options.prefix or "k", from = cluster.world:now(),
  }, Load)
  if (options.watchers or 0) > 0 then cluster:need "kvserver" end
  if self.async > 0 and cluster.is_other_server then
    self.async = 0
    cluster:log_once "the load leaves out asynchronous writes, which this server lacks"
  end
  if not cluster:can "deduplication" then
    cluster:log_once "the load does not retry a write with an unknown outcome, because this server does not deduplicate"
  end
  for _, choice in ipairs(choices) do self.done[choice.name] = 0 end
  for i = 1, plans.clients(cluster, options.clients or 8) do
    local worker <const> = new_worker(self, i,
      { read = options.read, retry = options.retry, timeout = options.timeout })
    self.workers[i] = groups.spawn(cluster.world, work, worker, i)
  end
  for i, node in ipairs(options.pinned_readers and cluster.list or {}) do
    local worker <const> = new_worker(self, #self.workers + i,
      { read = options.read, via = node, timeout = options.timeout or PINNED_TIMEOUT })
    worker.client.is_pinned, self.readers[i] = true, groups.spawn(cluster.world, read_pinned, worker)
  end
  for i = 1, options.watchers or 0 do
    local state <const> = { prefix = self.prefix, position = 0, goal = math.huge }
    self.watchers[i], state.task = state, groups.spawn(cluster.world, watch, self, state)
    table.insert(self.history.watchers, state)
  end
  cluster:add_doubt(function() return doubt(self) end)
  cluster.log("%d clients begin to read and write %d keys", #self.workers + #self.readers, self.keys)
  return self
end

--- Stops the clients, and waits for their last operations.
-- @verb load:stop()
function Load:stop()
  if self.stopped then return end
  self.stopped = self.cluster.world:now()
  for i, worker in ipairs(self.workers) do
    if self.threads[i] ~= coroutine.running() then worker:join() end -- an operation can stop its own load
  end
  for _, reader in ipairs(self.readers) do reader:join() end
  for _, watcher in ipairs(self.watchers) do
    watcher.goal = watches.last_index(self.history, self.prefix)
    if watcher.position >= watcher.goal then watcher.task:cancel() end
  end
  local counts <const> = self.history:counts()
  self.cluster.log("the clients stop after %d operations: %d answered, %d not applied, %d with an unknown outcome",
    #self.history, counts.ok, counts.fail, counts.unknown)
end

--- Returns statistics. `operations` and `per_s` are the number and the rate of this load's operations, and `mix` has
-- their number for each name in the mix. The other fields count the operations of all clients of the cluster, by
-- outcome (`ok`, `fail`, `unknown`) and by kind (`put`, `get`, ...).
-- @verb load:stats()
-- @treturn table operations, per_s, mix, ok, fail, unknown
function Load:stats()
  self.has_shown_stats = true
  local stats = self.history:counts()
  stats.operations, stats.mix = self.operations, {}
  for name, count in pairs(self.done) do stats.mix[name] = count end
  stats.per_s = self.operations * 1000 / math.max(1, (self.stopped or self.cluster.world:now()) - self.from)
  return stats
end

signature.methods(Load, "load:", verbs.load)

return M
