--- Runs copy, move and undo on three nodes, beside another writer, and interrupts them at a chosen request.
--
--     local w <close> = interruptions.world { is_real = false }
--     local trial <const> = w:trial { command = "move", keys = 70, kinds = { "plain", "ttl" } }
--     trial:run { write = 2, fault = "killed after" }
--     trial:check()
--
-- Each trial has a prefix of its own, with the folders `from` and `to`. The writer marks its transactions, so that the
-- history of the cluster shows which entries are those of the command. spec.support.interruption_checks judges them.
local catalog = require "kvserver.admin.saved_log.catalog"
local checks = require "spec.support.interruption_checks"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local copy = require "kvserver.admin.transfer.copy"
local directory = require "spec.support.directory"
local errors = require "kvserver.errors"
local follow = require "kvserver.admin.saved_log.follow"
local gateway = require "spec.support.gateway"
local import = require "kvserver.admin.transfer.import"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local nodes = require "spec.support.nodes"
local plan = require "kvserver.admin.transfer.plan"
local process = require "kvserver.process"
local random = require("spec.support.seeded").random
local remote = require "kvserver.tools.session.remote"
local saved_log = require "spec.support.saved_log"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local types = require "kvserver.types"
local undo = require "kvserver.admin.transfer.undo"
local wait_until = require "spec.support.wait_until"

local M = {}

local IDS <const> = { "n1", "n2", "n3" }
local RETRY_MS <const>, TTL_MS <const> = 60000, 24 * 3600 * 1000
local SEGMENT_BYTES <const> = 1 << 18 -- a node reads its whole last segment when it starts
local SMALL_BLOCK_BYTES <const>, SMALL_ATOMIC_STEPS <const> = 1024, 16 -- about 20 steps per request
local REAL_PADDING <const> = 9000 -- the same for the real kvctl, whose blocks cannot be changed
local LEASE_KINDS <const> = { ttl = true, shared = true, guest = true }

-- ---- the cluster ----

local World = {}
World.__index = World

--- Starts three nodes, and a proxy in front of each.
-- @tparam table options `is_real`: the nodes and the commands are processes, and SIGKILL ends them; otherwise all run
--   in this process and in virtual time. `saves_log`: undo reads a saved log
-- @return the world, a `<close>` value
function M.world(options)
  local self <const> = setmetatable({
    is_real = options.is_real, dir = directory.new(), warnings = saved_log.capture_warnings(), trials = 0,
    block_bytes = spool.BLOCK_BYTES, atomic_steps = plan.ATOMIC_STEPS_MAX,
    padding = options.is_real and (" "):rep(REAL_PADDING) or "",
  }, World)
  if self.is_real then
    self.cluster = cluster.start { data = self.dir.path }
    self.addresses = self.cluster.addresses
  else
    local own <const> = {}
    for _, id in ipairs(IDS) do own[id] = { data = self.dir.path .. "/" .. id } end
    self.cluster = nodes.cluster({ segment_bytes = SEGMENT_BYTES }, own)
    self.addresses, spool.BLOCK_BYTES, plan.ATOMIC_STEPS_MAX = self.cluster.peers, SMALL_BLOCK_BYTES, SMALL_ATOMIC_STEPS
  end
  self.leader = self.cluster:wait_leader()
  self.client = client.connect(self:endpoints(self.addresses), { client_id = true, retry_ms = RETRY_MS, token = false })
  self.gateway = gateway.open(self.addresses, function(request) return self.current:on_request(request) end)
  if options.saves_log then
    self.saved = self.dir.path .. "/saved"
    self.follower = task.spawn(function()
      local node <close> = self:connect(self.addresses)
      follow.run(node, self.saved, { on_backup = function() end })
    end)
    self:save(0)
  end
  return self
end

-- The leader comes first, so that each run of a command begins with the same requests.
function World:endpoints(addresses)
  local list <const> = {}
  for _, id in ipairs(IDS) do table.insert(list, id == self.leader and 1 or #list + 1, addresses[id]) end
  return table.concat(list, ",")
end

function World:connect(addresses)
  return assert(remote.new(self:endpoints(addresses), { client_id = true, retry_ms = RETRY_MS, token = false }))
end

function World:save(index)
  wait_until(function() return (saved_log.last_index(catalog.folders(self.saved)[1]) or -1) >= index end, 50)
end

function World:index()
  return assert(self.client:scan { prefix = "none", keys_only = true }).index
end

function World:fail_leader()
  local old <const> = self.cluster:wait_leader()
  self.cluster[self.is_real and "kill" or "crash"](self.cluster, old)
  self.cluster:wait_leader()
  self.cluster[self.is_real and "restart" or "start"](self.cluster, old)
  self.leader = self.cluster:wait_leader()
end

--- Sends a request that the client does not retry, such as one of Consul's API, until a node answers it.
-- @tparam string method
-- @tparam string path
-- @tparam[opt] string body
-- @treturn table the response
function World:request(method, path, body)
  return wait_until(function()
    local response <const> = self.client:http(method, path, { body = body })
    if response and response.status < 500 then return response end
    self.client:leave_node()
  end, 10)
end

--- Calls a function when no other such call is under way, so that writes and failures have a known order.
-- @tparam function f
-- @param ... its arguments
function World:in_turn(f, ...)
  wait_until(function() return not self.is_busy end)
  self.is_busy = true
  f(...)
  self.is_busy = false
end

--- Forwards a request of the gateway, and lets the leader fail at a random moment on its way.
-- @param request see spec.support.gateway
-- @treturn ?table the response
function World:forward_with_failure(request)
  local sent <const> = task.spawn(request.forward, request)
  for _ = 1, random.int(0, 12) do task.yield() end
  self:fail_leader()
  return sent:join()
end

function World:__close()
  spool.BLOCK_BYTES, plan.ATOMIC_STEPS_MAX = self.block_bytes, self.atomic_steps
  local _ <close> = self.dir
  local _ <close> = self.warnings
  local _ <close> = self.cluster
  local _ <close> = self.client
  local _ <close> = self.gateway
  if not self.follower then return end
  self.follower:cancel()
  wait_until(function() return self.follower:status() ~= "cancelling" end)
end

-- ---- the other writer ----

local Trial = {}
Trial.__index = Trial

-- Returns a value that no other write has. It names its flags, so that a check needs no history.
function Trial:new_value(flags)
  self.values = self.values + 1
  return ("%d flags=%d %s"):format(self.values, flags, self.world.padding)
end

-- Writes in one transaction, which also sets the marker. Returns nothing if a lease has ended.
function Trial:write(operations)
  local marked <const> = { { put = self.marker, value = "" }, table.unpack(operations) }
  local result <const> = assert(self.world.client:txn { ["then"] = marked })
  if result.err_code == "lease_not_found" then return end
  assert(result.ok, result.err_msg)
  for _, operation in ipairs(operations) do
    if operation.put then self.acknowledged[operation.value] = operation.put end
  end
end

function Trial:write_with_flags(keys)
  local mark <const> = types.base64_encode(tostring(self.values)) -- Consul's API skips a write that changes nothing
  local operations <const>, values <const> = { { KV = { Verb = "set", Key = self.marker, Value = mark } } }, {}
  for i, key in ipairs(keys) do
    local flags <const> = random.int(1, 1000)
    values[i] = self:new_value(flags)
    operations[i + 1] = { KV = { Verb = "set", Key = key, Flags = flags, Value = types.base64_encode(values[i]) } }
  end
  local response <const> = self.world:request("PUT", "/v1/txn", json.encode(operations))
  assert(response.status == 200, response.body)
  for i, key in ipairs(keys) do self.acknowledged[values[i]] = key end
end

-- Sets one key of each pair in a list. `side` is "source" or "target". Each lease also gets a key in another folder.
function Trial:put(list, side)
  local plain <const>, flagged <const>, guests <const> = {}, {}, {}
  local function put(key, lease) return { put = key, value = self:new_value(0), lease = lease } end
  for _, pair in ipairs(list) do
    local key <const> = pair[side]
    if pair.kind == "flags" then
      flagged[#flagged + 1] = key
    elseif pair.kind == "ttl" then
      self:write { { put = key, value = self:new_value(0), ttl_ms = TTL_MS } }
      local lease <const> = assert(self.world.client:get(key)).lease -- nil if the command has moved the key
      self.hosts[#self.hosts + 1] = lease
      if lease then guests[#guests + 1] = put(self.prefix .. "guest/" .. lease, lease) end
    elseif pair.kind == "guest" then
      guests[#guests + 1] = put(key)
    else
      plain[#plain + 1] = put(key, pair.kind == "shared" and self.shared or nil)
    end
  end
  for _, guest in ipairs(guests) do guest.lease = guest.lease or self.hosts[1] and random.pick(self.hosts) end
  if flagged[1] then self:write_with_flags(flagged) end
  if plain[1] then self:write(plain) end
  if guests[1] then self:write(guests) end
end

function Trial:write_at_random()
  local pair <const>, side <const> = random.pick(self.pairs), random.pick { "source", "target" }
  local action <const> = random.pick { "put", "put", "delete", "delete and put", "put and delete" }
  for word in action:gmatch "%a+" do
    if word == "put" then self:put({ pair }, side) end
    if word == "delete" then self:write { { delete = pair[side] } } end
  end
end

-- ---- the command ----

local function ignore() end

--- Starts a command in this process.
-- @param world
-- @tparam table addresses id -> HOST:PORT, of the nodes or of the gateway
-- @tparam table call the `name` of the command, its arguments as a list, and its options
-- @tparam[opt] function on_changes see `finish` in kvserver.admin.transfer.plan
-- @treturn function kills the command
-- @treturn function waits for its end, and returns its error; or else nil and its result
function M.start_in_process(world, addresses, call, on_changes)
  on_changes = on_changes or ignore
  local worker <const> = task.spawn(function()
    local node <close> = world:connect(addresses)
    if call.name == "undo" then return pcall(undo.run, node, call[1], call, on_changes) end
    if call.name == "import" then return pcall(import.run, node, call[1], call, on_changes) end
    return pcall(copy.run, node, call.name, call[1], call[2], call, on_changes)
  end)
  return function() worker:cancel() end, function()
    local has_ended <const>, ok <const>, result <const> = pcall(worker.join, worker)
    if not has_ended then return nil end
    if ok then return nil, result end
    return ("%s: %s"):format(errors.kind_of(result), result)
  end
end

local function start_kvctl(world, addresses, call)
  local args <const> = { kvctl.PATH, "--endpoints", world:endpoints(addresses), "--timeout", "1m", call.name }
  for _, word in ipairs(call) do args[#args + 1] = spelling.to_word(word) end
  for _, name in ipairs { "prefix", "overwrite", "from", "partial" } do
    if call[name] then args[#args + 1] = "--" .. name .. (call[name] == true and "" or "=" .. call[name]) end
  end
  local child <const> = process.spawn { args = args, timeout_ms = 2 * RETRY_MS }
  return function() child:kill "sigkill" end, function()
    return child:wait().code ~= 0 and child.stderr or nil
  end
end

function Trial:call(name, overwrites)
  if name == "undo" then
    return { name = name, self.range, prefix = self.prefix, from = self.world.saved, partial = true }
  end
  local only <const> = #self.pairs == 1 and self.pairs[1]
  if only then return { name = name, only.source, only.target, overwrite = overwrites } end
  return { name = name, self.from, self.to, prefix = true, overwrite = overwrites }
end

-- Delivers the requests that were delayed in the network.
function Trial:deliver_late()
  local late <const> = self.late
  self.late = {}
  for _, held in ipairs(late) do
    held.request:forward(self.world.addresses[self.world.cluster:wait_leader()])
    held.run.last = math.max(held.run.last or 0, self.world:index())
  end
end

--- Classifies a request of a command.
-- @param request see spec.support.gateway
-- @treturn string "read" or "write"
function M.kind_of(request)
  return (request.target == "/v1/txn" or request.headers["X-Seq"]) and "write" or "read"
end

function Trial:on_request(request)
  local run <const>, world <const> = self.runs[#self.runs], self.world
  if run.is_killed then return nil end
  local kind <const> = M.kind_of(request)
  run.counts[kind] = run.counts[kind] + 1
  local fault <const> = run.counts[kind] == run[kind] and run.fault or ""
  world:in_turn(function()
    if kind == "write" then run.planned = run.planned or world:index() end
    if run.has_writer and random.chance(kind == "write" and 70 or 20) then self:write_at_random() end
    if random.chance(15) then self:deliver_late() end
  end)
  local response = nil
  if fault:find "leader" then
    world:in_turn(function() response = world:forward_with_failure(request) end)
  elseif fault ~= "killed before" and fault ~= "killed, request late" then
    local sent <const> = task.spawn(request.forward, request)
    if run.has_writer and random.chance(10) then world:in_turn(self.write_at_random, self) end
    response = sent:join()
  end
  if fault:find "late" then table.insert(self.late, { request = request, run = run }) end
  if fault:find "killed" then
    run.is_killed = true
    run.kill()
    return nil
  end
  return not fault:find "response lost" and response or nil
end

--- Runs the command once. The faults are "killed before", "killed after", "killed, request late", "killed, leader
-- fails", "leader fails", "response lost" and "response lost, duplicate late". A late request arrives during a later
-- one, which can belong to the next run.
-- @tparam table run `read` or `write`, the number of the request of this kind that gets the `fault`; `has_writer`;
--   `overwrites`
-- @treturn table the same table with the `counts` of both kinds, `is_killed`, and the error as `failure`
function Trial:run(run)
  local world <const> = self.world
  world.current, run.counts, run.first = self, { read = 0, write = 0 }, world:index()
  table.insert(self.runs, run)
  local start <const> = world.is_real and start_kvctl or M.start_in_process
  local kill <const>, wait <const> = start(world, world.gateway.addresses, self:call(self.command, run.overwrites))
  run.kill = kill
  run.failure = wait()
  wait_until(function() return world.gateway.busy == 0 end)
  run.ended = world:index()
  run.last = math.max(run.last or 0, run.ended)
  return run
end

--- Delivers the last late requests, and raises an error if the history of the trial shows a fault.
function Trial:check()
  self:deliver_late()
  local world <const>, events <const>, after = self.world, {}, self.first
  local present <const> = assert(world.client:scan { prefix = self.prefix, keys_only = true, limit = 1000 })
  assert(present.next == "")
  while after < present.index do
    local news <const> = assert(world.client:changes {
      prefix = self.prefix, after = after, wait_ms = 0, previous = true,
    })
    table.move(assert(news.events, news.err_msg), 1, #news.events, #events + 1, events)
    after = news.index
  end
  checks.history(self, events, present.entries)
  checks.flags(json.decode(world:request("GET", "/v1/kv/" .. self.prefix .. "?recurse").body))
end

-- ---- the beginning of a trial ----

local function some(list, percent)
  local chosen <const> = {}
  for _, item in ipairs(list) do
    if random.chance(percent) then chosen[#chosen + 1] = item end
  end
  return chosen
end

-- Writes the entries that undo gets.
local function make_mistake(self, case)
  local world <const> = self.world
  self.undone = { first = world:index() + 1, is_move = case.undoes == "move" }
  if self.undone.is_move then
    local _, wait <const> = M.start_in_process(world, world.addresses, self:call("move", true))
    assert(not wait())
  else
    local deletions <const> = {}
    for i, pair in ipairs(some(self.pairs, 80)) do deletions[i] = { delete = pair.source } end
    self:write(deletions)
    self:put(some(self.pairs, 20), "source")
    self:put(some(self.pairs, 30), "target")
  end
  self.undone.last = world:index()
  self.range = self.undone.first .. ".." .. self.undone.last
  if world.saved then world:save(self.undone.last) end
end

--- Writes the keys for a trial.
-- @tparam table case `command`; `keys`, their number; `kinds`, a list with "plain", "binary", "flags", "ttl", "shared"
--   (a granted lease) and "guest" (the lease of a key with a TTL); `has_targets`: some targets exist; `undoes`: "move"
--   or "writes"
-- @return the trial
function World:trial(case)
  self.trials = self.trials + 1
  local prefix <const>, is_forward <const> = ("t%d/"):format(self.trials), random.chance(50)
  local trial <const> = setmetatable({
    world = self, command = case.command, prefix = prefix, marker = prefix .. "marker", first = self:index(),
    from = prefix .. (is_forward and "a/" or "b/"), to = prefix .. (is_forward and "b/" or "a/"),
    pairs = {}, hosts = {}, acknowledged = {}, runs = {}, late = {}, values = 0,
  }, Trial)
  local offset <const> = random.int(1, #case.kinds)
  for i = 1, case.keys do
    local kind <const> = case.kinds[(i + offset) % #case.kinds + 1]
    local name <const> = ("%03d%s"):format(i, kind == "binary" and "\xff\0" or "")
    trial.pairs[i] = { kind = kind, source = spelling.of(trial.from .. name), target = spelling.of(trial.to .. name) }
    if LEASE_KINDS[kind] and not trial.shared then
      trial.shared = assert(assert(self.client:grant_lease(TTL_MS)).lease)
      trial:write { { put = prefix .. "guest/shared", value = trial:new_value(0), lease = trial.shared } }
    end
  end
  trial:put(trial.pairs, "source")
  if case.has_targets then trial:put(some(trial.pairs, 30), "target") end
  if case.undoes then make_mistake(trial, case) end
  return trial
end

return M
