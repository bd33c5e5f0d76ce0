--- Faults between a client and a node. Programs and the clients of c:client pass their requests through this module,
-- which chooses the requests that a fault hits. kvserver.scenario.program.fault_kinds has what each kind does.
--
-- A sender is a program or a client, with the fields of M.sender. It can also have the methods `pause` and `resume`.
-- That of c:connect has `is_of_connect`.
-- A request has these fields:
--
--   sender, number    who sends the request, and how many requests that sender has sent with this one
--   author            its sender's name in the output, if it has one of its own: the name of a worker
--   sent_by           the name of the worker that sends it, if any
--   process           the process of a program that sends it, if that is known (kvserver.scenario.program.owners)
--   node              the id of the node
--   method, target    as in HTTP
--   meaning           writes, stale, waits, consul, etcd, contender and has_turn: see kvserver.scenario.history.traffic
--   takes_lock        true if it is a request that can take a lock
--   is_vital          true if the scenario fails when the sender gives up, as with c.kv
--   operations        its operations in the history
--   deliver()         sends the request, and returns {status =, headers =, body =}; or nil and "closed", "timeout", ...
--   await_timeout()   waits until the sender gives up
--   has_given_up()    returns whether it has done so
--
-- `pass` adds `fault` (the kind), `status` (of the node's response), `lease_ms` and `lease_ms_after` (how long the
-- sender's leases can last, before and after the request), and `updates` (the keys that it updates under a lock).
--
-- A fault has the options of c:fault. A nemesis also sets `spares` (tells which requests do not match), `on_hit` (gets
-- the line of the output), `random`, `poll_ms` and `has_ended` (ends a silence, and drops a late request).
local groups = require "kvserver.world.group"
local http = require "kvserver.http"
local key_patterns = require "kvserver.scenario.program.key_patterns"
local kinds = require "kvserver.scenario.program.fault_kinds"
local locks = require "kvserver.scenario.program.locks"
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local spelling = require "kvserver.base.spelling"
local texts = require "kvserver.base.texts"
local traffic_http = require "kvserver.scenario.history.traffic.http"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local SHOWN_KEYS_MAX <const>, KEY_BYTES_MAX <const> = 3, 60 -- in the name of a transaction

local Faults, Fault = {}, {}
Faults.__index, Fault.__index = Faults, Fault

local WAIT_WITHIN <const> = "30s"
local RACE_MS <const> = 50 -- how long a request for a lock waits for an earlier one
local STORY_MAX <const> = 3 -- the number of faults that the failure of a program names

--- Returns the fields that each sender has.
-- @tparam string name
-- @treturn table name, requests_count, leases (anything -> the longest time until another client can get its lock),
-- owners (kvserver.scenario.program.owners), and cuts (a function that tells whether a request is cut off -> the
-- interval at which to ask it)
function M.sender(name)
  return { name = name, requests_count = 0, leases = {}, owners = {}, cuts = {}, story = {} }
end

--- Returns what the latest faults have done to a sender.
-- @tparam table sender
-- @treturn ?string
function M.story(sender)
  local sentences <const> = {}
  for i = math.max(1, #sender.story - STORY_MAX + 1), #sender.story do
    sentences[#sentences + 1] = sender.story[i].text
  end
  return sentences[1] and table.concat(sentences, "; ")
end

local function describe(fault)
  local whose <const> = kinds[fault.kind].kills and " of a program" or ""
  return ("%s for request %d%s%s%s"):format(fault.kind, fault.count, whose, (fault.method or fault.path)
    and (" to %s %s"):format(fault.method or "any method", fault.path or "*") or "",
    fault.key and " with the key " .. fault.key or "")
end

--- Returns the faults of a cluster.
-- @param cluster
-- @return the faults. If the caller sets their field `log` to a list, each request is added to it.
-- `has_skipped_time` tells that a program's clock has missed a part of a pause; setting `pauses_in_real_time` prevents
-- that. `has_lost_update` tells that a write without fencing has overwritten the update of a lock's next holder
function M.of(cluster)
  if cluster.faults then return cluster.faults end
  local self <const> = setmetatable({
    cluster = cluster, world = cluster.world, list = {}, locks = locks.new(cluster.world),
    in_flight = {}, -- request -> when it arrived
    last_asker = setmetatable({}, { __mode = "v" }), -- lock -> the latest request for it
    hit = {}, -- the requests that a fault is working on
    observers = {}, -- functions that get each request with its response, until they return true
    writes_count = 0, answered_at = 0, stand_in = M.sender "stand-in",
  }, Faults)
  cluster.faults = self
  return self
end

--- Forgets a fault. The list is replaced, because a task can be waiting in a loop over it.
-- @tparam table fault
function Faults:remove(fault)
  local list <const> = {}
  for _, other in ipairs(self.list) do list[#list + 1] = other ~= fault and other or nil end
  self.list = list
end

-- ---- choosing ----

local function decoded(path)
  return http.percent_decode(path) or path
end

-- A pattern can encode the spelling of a binary key, or its bytes.
local function is_key(key, pattern)
  return key_patterns.matches(key, pattern) or key_patterns.matches(spelling.bytes(key), pattern)
end

local function has_key(request, pattern)
  for _, key in ipairs(request.meaning.keys or {}) do
    if is_key(key, pattern) then return true end
  end
  for _, op in ipairs(request.meaning.keys and {} or request.operations) do -- of a client of c:client
    if op.key and is_key(op.key, pattern) then return true end
  end
  return false
end

local function matches(fault, request)
  if fault.is_stopped or fault.seen >= fault.count + fault.times - 1 then return false end
  if fault.sender and fault.sender ~= request.sender then return false end
  if fault.spares and fault.spares(request) then return false end
  if kinds[fault.kind].kills and not request.sender.is_killable then return false end
  if fault.method and fault.method ~= request.method then return false end
  if fault.key and not has_key(request, fault.key) then return false end
  if not fault.path then return true end
  local path <const>, prefix <const> = decoded(request.target:match "^[^?]*"), fault.path:match "^(.*)%*$"
  return prefix and path:sub(1, #decoded(prefix)) == decoded(prefix) or not prefix and path == decoded(fault.path)
end

-- Returns whether the node will handle a request itself or through the leader, instead of turning it away.
local function is_served(self, request)
  local status <const> = self.cluster.by_id[request.node]:status()
  if not status then return false end
  local meaning <const> = request.meaning
  if not meaning.writes or meaning.consul or meaning.etcd or status.role == "leader" then return true end
  return self.cluster.config.forward_writes or request.target:find "[?&]forward" ~= nil
end

-- Counts a request for all faults that match it. Returns the first fault whose turn has come. A fault that needs a
-- waiting request keeps its turn until one comes.
local function choose(self, request)
  local chosen, counts
  for _, fault in ipairs(self.list) do
    if counts == nil and matches(fault, request) then counts = is_served(self, request) end
    local can_hit <const> = kinds[fault.kind].can_hit
    local must_pass <const> = chosen or can_hit and not can_hit(request)
    if counts and matches(fault, request) and not (must_pass and fault.seen + 1 >= fault.count) then
      fault.seen = fault.seen + 1
      chosen = chosen or fault.seen >= fault.count and fault or nil
    end
  end
  return chosen
end

-- ---- passing ----

local function keys_text(keys)
  local shown <const> = {}
  for i = 1, math.min(#keys, SHOWN_KEYS_MAX) do
    shown[i] = texts.short(spelling.bytes(keys[i]), KEY_BYTES_MAX, KEY_BYTES_MAX - 3)
  end
  local rest <const> = #keys > #shown and (" and %d more"):format(#keys - #shown) or ""
  return (" (%s %s%s)"):format(#keys == 1 and "key" or "keys", table.concat(shown, ", "), rest)
end

--- Names a request, without the secrets in its target. The path of a transaction has no keys, so they follow it.
-- @tparam table request
-- @treturn string such as "request 3, PUT /kv/count" or "request 4, POST /txn (keys a, b)"
function Faults.name(_, request)
  local parsed <const>, keys <const> = traffic_http.parse(request), request.meaning.keys or {}
  local key <const> = request.meaning.etcd and keys[1]
  local line = traffic_http.with_key(parsed.line, key and spelling.bytes(key))
  if parsed.path == "/txn" and keys[1] then line = line .. keys_text(keys) end
  return ("request %d, %s"):format(request.number, texts.terminal(line))
end

--- Tells what a fault has done to a request. In the story of the sender, this replaces what was told of it before.
-- @tparam table fault
-- @tparam table request
-- @tparam string what the rest of a sentence that begins with the request
function Faults:tell(fault, request, what)
  local sender <const>, name <const>, ids <const> = request.sender, request.author or request.sender.name, {}
  if not request.told then
    if request.fault == fault.kind then self.cluster:count(fault.kind) end
    request.told = {}
    table.insert(sender.story, request.told)
    if #sender.story > STORY_MAX then table.remove(sender.story, 1) end
  end
  local is_first <const> = not fault.text
  fault.text = ("%s, %s"):format(self:name(request), what)
  if is_first and fault.on_hit then fault.on_hit(name .. ": " .. fault.text) end
  request.told.text, self.cluster.has_had_fault = fault.text, true
  for i, op in ipairs(request.operations) do ids[i] = op.id end
  self.cluster.log("%s: %s", name, fault.text)
  self.world:note("request_fault", {
    fault = fault.kind, client = name, node = request.node, operations = ids[1] and ids, text = fault.text,
    pid = request.process and request.process.pid,
  })
end

local function lease_ms(sender)
  local longest
  for _, ms in pairs(sender.leases) do longest = math.max(longest or 0, ms) end
  return longest
end

local function await_release(self, sender)
  if sender.is_held then self.world:wait_until(function() return not sender.is_held end, math.huge) end
end

-- Returns nil, or after how long to look again whether the request is still cut off.
local function cut_off_poll_ms(request)
  for covers, poll_ms in pairs(request.sender.cuts) do
    if covers(request) then return poll_ms end
  end
end

--- Waits while the connection of a request is silent, because its sender is cut off.
-- @tparam table request
-- @treturn boolean false if the sender has given up meanwhile
function Faults:await_network(request)
  if not cut_off_poll_ms(request) then return true end
  while cut_off_poll_ms(request) and not request.has_given_up() do self.world:sleep(cut_off_poll_ms(request)) end
  return not request.has_given_up()
end

-- Faults count requests as they arrive. If a later request for a lock overtook an earlier one, the same count would hit
-- the holder in one run, and the loser in the next.
local function choose_in_order(self, request)
  local lock <const> = locks.asked_lock(request)
  local earlier <const> = self.last_asker[lock]
  local function is_next() return not earlier.is_uncounted and not self.in_flight[earlier] end
  if lock then self.last_asker[lock], request.is_uncounted = request, true end
  if earlier and not is_next() then self.world:wait_until(is_next, RACE_MS) end
  local fault <const> = not self.is_over and choose(self, request)
  request.is_uncounted = nil
  return fault
end

--- Sends a request to its node.
-- @tparam table request
-- @return the results of request.deliver
function Faults:deliver(request)
  self.in_flight[request] = self.world:now()
  local _ <close> = setmetatable({}, { __close = function() self.in_flight[request] = nil end })
  local response <const>, why = request.deliver()
  request.status, request.lease_ms_after = response and response.status, lease_ms(request.sender)
  if response then self.locks:observe(request) end
  if not request.meaning.waits then self.answered_at = self.world:now() end
  if response and request.meaning.writes and response.status < 300 then self.writes_count = self.writes_count + 1 end
  return response, why
end

--- Passes a request to its node, unless a fault hits it.
-- @tparam table request
-- @treturn ?table the response that the sender gets; or nil and why it gets none
function Faults:pass(request)
  await_release(self, request.sender)
  if not self:await_network(request) then return nil, "timeout" end
  if self.log then table.insert(self.log, request) end
  request.lease_ms, request.updates = lease_ms(request.sender), self.locks:updates_of(request)
  local fault <const> = choose_in_order(self, request)
  local response, why
  if fault then
    request.fault, self.hit[request] = fault.kind, true
    response, why = kinds[fault.kind].apply(self, fault, request)
    self.hit[request] = nil
  else
    response, why = self:deliver(request)
  end
  for _, observer in ipairs(table.move(self.observers, 1, #self.observers, 1, {})) do
    if observer(request, response) then
      for i = #self.observers, 1, -1 do
        if self.observers[i] == observer then table.remove(self.observers, i) end
      end
    end
  end
  await_release(self, request.sender)
  if not request.precedes_cut and not self:await_network(request) then return nil, "timeout" end
  local next_event <const> = response and response.next_event
  if next_event then
    function response.next_event()
      local event <const>, is_complete <const> = next_event()
      if self:await_network(request) then return event, is_complete end
    end
  end
  return response, why
end

--- Keeps all faults from hitting further requests, and closes `log`. Unlike after fault:stop, a fault that has not
-- happened still makes the run undecided.
function Faults:finish()
  self.is_over, self.log = true, nil
end

--- Returns whether a fault still works on a request of a sender, other than one that waits for news or for a timeout.
-- @tparam table sender
-- @treturn boolean
function Faults:has_request_of(sender)
  for request in pairs(self.hit) do
    if request.sender == sender and not request.meaning.waits and request.fault ~= "time_out" then return true end
  end
  return false
end

--- Returns whether a fault still affects a sender.
-- @tparam table sender
-- @treturn boolean
function Faults:affects(sender)
  return self:has_request_of(sender) or sender.is_held or next(sender.cuts) ~= nil
end

--- Prepares one attempt of a client of c:client.
-- @tparam table client
-- @tparam table op the request, for kvserver.world.requests
-- @tparam table attempt its entry in `attempts`
-- @tparam number timeout_ms
-- @tparam ?table worker the kvserver.world.group after which the output names and numbers the request
-- @treturn ?function the value for `op.intercept`; nil if the cluster has no faults of this kind
function M.interceptor(client, op, attempt, timeout_ms, worker)
  local sender <const>, faults <const> = client.sender, client.cluster.faults
  local author <const> = worker or sender
  author.requests_count = author.requests_count + 1
  if op.ttl_ms and (op.op == "lease" or op.if_none_match) then sender.leases[op.ttl_ms] = op.ttl_ms end
  local group <const> = faults and not client.is_of_check and groups.current(client.world)
  return faults and function(method, target, deliver)
    local end_ms <const> = faults.world:now() + timeout_ms
    local request <const> = {
      sender = sender, author = author.name, number = author.requests_count, node = attempt.node, method = method,
      target = target:match "^[^?]*", -- the query has only options that the scenario did not write
      meaning = { writes = not op.is_read, stale = op.read == "stale", waits = op.op == "watch" },
      takes_lock = op.ttl_ms ~= nil and op.if_none_match ~= nil, sent_by = group and group.name,
      operations = op.operations or {}, deliver = deliver, is_vital = client.is_for_commands or client.is_of_check,
      await_timeout = function() faults.world:sleep(timeout_ms) end,
      has_given_up = function() return faults.world:now() >= end_ms end,
    }
    local response <const>, why = faults:pass(request)
    attempt.number, attempt.fault = request.number, request.fault
    return response, why
  end
end

-- ---- the verbs ----

--- Injects a fault between a client and a node, for programs and for the clients of c:client. request-faults.md lists
-- the kinds. Requests count from now on, except those that a follower redirects or that go to a node that is down. If
-- the fault never happens, the scenario is undecided.
-- @verb c:fault{kind=, method=, path=, key=, count=1, times=1, client=, after=, lasts=, node=}
-- @tparam table cluster
-- @tparam table spec
-- @tparam string spec.kind such as "lose_response"
-- @tparam string spec.method only requests with this method
-- @tparam string spec.path only requests with this path, without the query
-- @tparam string spec.key only requests with this key, also inside a transaction. Paths and keys are written as for
-- [--fault](request-faults.md#name-a-fault)
-- @tparam integer spec.count the fault hits the request with this number among the matching ones
-- @tparam number spec.times the number of matching requests in a row that the fault hits; can be math.huge
-- @tparam table spec.client only the requests of this program or client
-- @return the fault. Its field `text` tells what it has done
function M.new(cluster, spec)
  cluster:need "kvserver"
  local kind <const> = kinds[spec.kind]
  for _, option in ipairs { "after", "lasts", "node" } do
    if spec[option] and kind.takes ~= option then
      mistake.raise(("c:fault: %s: has no effect on the kind %s"):format(option, spec.kind))
    end
  end
  if spec.times and spec.times < 1 then mistake.raise("c:fault: times: expected 1 or more, got " .. spec.times) end
  if spec.path and not spec.path:find "^[/*][^?]*$" then
    mistake.raise(('c:fault: path: expected a path without a query, such as "/kv/count", got %q'):format(spec.path))
  end
  local sender <const> = spec.client and (spec.client.sender or spec.client)
  if sender and not sender.story then mistake.raise "c:fault: client: expected a program or a client" end
  if sender and kind.kills and not sender.processes then
    mistake.raise(("c:fault: client: expected a program for %s; to kill Lua code, use c:worker"):format(spec.kind))
  end
  if spec.kind == "late" and spec.after == 0 then mistake.raise "c:fault: after: expected 1 or more for late" end
  if spec.kind == "lag" and #cluster.list < 3 then mistake.raise "c:fault: lag: expected at least three nodes" end
  local self <const> = setmetatable({ cluster = cluster, count = 1, times = 1, seen = 0 }, Fault)
  for name, value in pairs(spec) do self[name] = value or self[name] end
  self.method, self.sender = spec.method and spec.method:upper(), sender
  table.insert(M.of(cluster).list, self)
  cluster:add_doubt(function()
    local hits <const> = math.max(0, self.seen - self.count + 1)
    if self.text and self.is_pending then
      cluster.log("the fault %s: the stuck request never arrived", describe(self))
    elseif self.text and hits < self.times and self.times < math.huge then
      cluster.log("the fault %s hit only %d of %d requests", describe(self), hits, self.times // 1)
    elseif not self.text and self.is_stopped then
      cluster.log("the fault %s had no effect, because it was stopped before", describe(self))
    end
    return not self.text and not self.is_stopped
      and ("the fault %s never happened; matching requests: %d"):format(describe(self), self.seen)
  end)
  return self
end

--- Waits until the fault has happened.
-- @verb fault:wait{within="30s"}
function Fault:wait(options)
  self.cluster:await(options and options.within or WAIT_WITHIN,
    function() return ("the fault %s did not happen"):format(describe(self)) end, function() return self.text end)
  if self.victim then self.victim:wait() end
end

--- Keeps the fault from hitting further requests.
-- @verb fault:stop()
function Fault:stop()
  self.is_stopped = true
end

signature.methods(Fault, "fault:", verbs.fault)

return M
