-- Clients take locks by session and follow keys with blocking reads, through Consul's API, while faults of every kind
-- happen. Some responses are lost, and with one seed in four, the cluster is upgraded to a version with sessions.
-- With one seed in three, the workers alternate between two equal tokens, and a third token tries their sessions. The
-- scenario would fail if the responses broke one of the rules in consul/rules.lua, or if a session never ended.
--
--     kvserver --script spec/suites/consul.lua --seeds 1..2000
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local rules = require "consul.rules"

local TTL_MS <const> = 10000 -- the shortest TTL that Consul allows
local LOCKS <const> = { "lock/1", "lock/2" }
local DATA <const> = { ["lock/1"] = "data/1", ["lock/2"] = "data/2" } -- the key that each lock protects
local WORKERS <const> = 3
local LEVEL_WITHOUT_SESSIONS <const> = 4
local REQUEST_MS <const> = 3000
local AUDIT_MS <const>, AUDIT_AGAIN_MS <const> = 1500, 200
local SESSIONS <const> = { path = "/v1/session/list?", name = "sessions" }
-- What the watchers read, and the keys that a response covers. Nobody writes keys that begin with "quiet".
local SUBJECTS <const> = {
  { path = "/v1/kv/flag?", name = "flag", keys = { "flag" } },
  { path = "/v1/kv/quiet?", name = "quiet", keys = { "quiet" }, is_quiet = true },
  { path = "/v1/kv/quiet/?recurse&", name = "quiet/", keys = {}, is_prefix = true, is_quiet = true },
  { path = "/v1/kv/lock/1?", name = "lock/1", keys = { "lock/1" } },
  { path = "/v1/kv/lock/?recurse&", name = "lock/", keys = LOCKS, is_prefix = true },
  { path = "/v1/kv/data/?recurse&", name = "data/", keys = { "data/1", "data/2" }, is_prefix = true, is_kept = true },
}
local EVENTS <const> = {
  "a lock passes on after a release", "a lock passes on after a destroy and its delay",
  "a lock passes on after an expiry and its delay", "a lock delay refuses a lock", "a session expires",
  "a session outlives a leader", "the response to a write is lost", "a write is refused during the upgrade",
  "a change ends a blocking read", "a deletion ends a blocking read", "a blocking read waits for its whole time",
  "a blocking read outlasts the history", "a snapshot is installed", "a change of the members is requested",
  "two nodes agree on the index of a quiet subject", "an equal token renews a session", "a stranger is refused",
}

-- A run must last for longer than a session. Rare heartbeats keep it cheap. With a small `install_window`, a node loads
-- the keys of an installed snapshot in a second step.
local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(5) == 1 and 4 or 3, seed = seed, connections = true,
    command_level = seed % 4 == 0 and LEVEL_WITHOUT_SESSIONS or nil,
    options = {
      heartbeat_ms = 200, election_ms = "600-1000", watch_history_bytes = random(3) == 1 and 4096 or nil,
      tokens = seed % 3 == 1 or nil,
    },
    snapshot_threshold = random(5) == 1 and 0 or random(10, 40), snapshot_tail = random(0, 5),
    install_window = random(2) == 1 and 128 or nil, sync_us = random(100, 8000),
    net = { delay_us = random(50, 3000), jitter_us = random(100, 5000) }, counter_headroom = 1 << random(2, 6),
  }
end

local function draw(list)
  return list[math.random(#list)]
end

-- ---- requests ----

-- The fields of a client: c (the cluster), judge (see consul/rules.lua), name, and node (where its requests go).
-- With tokens, a worker also has `tokens` (see create_tokens); the other clients use c.admin_token.
local Client = {}
Client.__index = Client

local function new_client(c, judge, name)
  return setmetatable({ c = c, judge = judge, name = name, node = draw(c:nodes()) }, Client)
end

function Client:sleep(ms)
  self.c.world:sleep(ms)
end

local function outcome_of(response, why)
  if not response then return why == "connect" and "fail" or "unknown" end
  local status <const>, body <const> = response.status, response.body
  if status == 200 or status == 404 or status == 409 and body:find "^{" or body:find "^invalid session" then
    return "ok"
  end
  return (status == 501 or body:find "^No cluster leader") and "fail" or "unknown"
end

-- Sends a request, and returns its operation in the history. After an error, the client changes to another node.
-- `token` is the secret to send; by default, a worker draws one of its two.
function Client:send(key, method, path, body, timeout_ms, token)
  local history <const> = self.c.history
  local op <const> = history:begin {
    client = self.name, kind = method == "GET" and "get" or "put", key = key, node = self.node.id,
    request = method .. " " .. rules.shorten(path),
  }
  self.pending = op
  op.token = token or self.tokens and draw(self.tokens) or self.c.admin_token
  local response <const>, why = self.c.world:http(self.node.id, method, path,
    { body = body, headers = { ["X-Consul-Token"] = op.token }, timeout_ms = timeout_ms or REQUEST_MS })
  self.pending = nil
  history:set_returned(op)
  op.outcome = outcome_of(response, why)
  if response then
    op.status, op.body, op.index = response.status, response.body, math.tointeger(response.headers["x-consul-index"])
    op.applied = math.tointeger(response.headers["x-raft-index"])
    op.response = ("%d %s"):format(op.status, op.index and "index " .. op.index or rules.shorten(op.body))
    self.judge:require(op.status ~= 400, "answers", { op }, "%s gets %s", op.request, op.response)
    self.judge:require(token or not op.body:find "^Permission denied", "rights", { op }, "%s gets %s", op.request,
      op.response)
  end
  history:note(op)
  if op.outcome ~= "ok" then self.node = draw(self.c:others(self.node)) end
  return op
end

-- Sends a write. Sometimes the client gives up so early that only the response is lost.
function Client:write(key, method, path, body)
  local op <const> = self:send(key, method, path, body, math.random(20) == 1 and math.random(10) or nil)
  self.judge:saw("the response to a write is lost", not op.status and op.outcome == "unknown")
  self.judge:saw("a write is refused during the upgrade", op.status == 501)
  return op
end

-- ---- workers ----

function Client:create_session()
  local delay_ms <const> = math.random(4) == 1 and 0 or math.random(500, 3000)
  local op <const> = self:write("sessions", "PUT", "/v1/session/create", json.encode {
    Name = self.name, TTL = TTL_MS .. "ms", LockDelay = delay_ms .. "ms", Behavior = draw { "release", "delete" },
  })
  if op.status ~= 200 then return nil end
  local id <const> = json.decode(op.body).ID
  return self.judge:created(op, { id = id, ttl_ms = TTL_MS, delay_ms = delay_ms, term = select(2, self.c:leader()) })
end

function Client:renew(session)
  local op <const> = self:write(session.name, "PUT", "/v1/session/renew/" .. session.id)
  if op.status == 404 then self.judge:ended(op, session) end
  if op.status ~= 200 then return end
  self.judge:renewed(op, session)
  self.judge:saw("an equal token renews a session", op.token ~= session.creation.token)
  local _, term <const> = self.c:leader()
  self.judge:saw("a session outlives a leader", term and session.term and term > session.term)
end

-- Tries to renew or destroy a session with a token that may not write its keys. A destroy succeeds if there is no such
-- session.
function Client:intrude(session)
  local verb <const> = draw { "renew", "destroy" }
  local op <const> = self:send(session.name, "PUT", ("/v1/session/%s/%s"):format(verb, session.id), nil, nil,
    self.tokens.stranger)
  self.judge:saw("a stranger is refused", op.status == 403 and op.body:find "^Permission denied")
  self.judge:require(op.status ~= 200 or verb == "destroy", "rights", { op }, "a stranger has renewed %s", session.name)
  if op.status == 200 or op.status == 404 then self.judge:ended(op, session) end
end

-- Runs a transaction that writes the key which a lock protects. `verb` is "lock" or "check-session".
function Client:transact(verb, session, key)
  local op <const> = self:write(key, "PUT", "/v1/txn", json.encode {
    { KV = { Verb = verb, Key = key, Session = session.id } },
    { KV = { Verb = "set", Key = DATA[key], Value = ("%04d"):format(self.c.history.count):rep(300) } },
  })
  op.request = ("%s (%s %s, session %s)"):format(op.request, verb, key, session.name)
  self.c.history:note(op)
  return op
end

-- Tries to get a lock. Returns its key if the session has it.
function Client:acquire(session, key)
  local op <const> = math.random(3) == 1 and self:transact("lock", session, key)
    or self:write(key, "PUT", ("/v1/kv/%s?acquire=%s"):format(key, session.id), self.name)
  if op.outcome ~= "ok" then return nil end
  if op.body:find "invalid session" then self.judge:ended(op, session) end
  self.judge:saw("a lock delay refuses a lock", op.body:find "lock delay")
  if op.status ~= 200 or op.body == "false" then return nil end
  self.judge:held(op, session, key)
  return key
end

-- Writes under a lock that the session has got. Only the end of the session can have taken the lock away.
function Client:use(session, key)
  local op <const> = self:transact("check-session", session, key)
  if op.status == 200 then self.judge:held(op, session, key) end
  if op.status == 409 and op.outcome == "ok" then self.judge:ended(op, session) end
end

-- Releases a lock. Returns the outcome of the request.
function Client:release(session, key)
  local undo <const> = self.judge:releasing(session)
  local op <const> = self:write(key, "PUT", ("/v1/kv/%s?release=%s"):format(key, session.id))
  if op.outcome == "unknown" or op.body == "true" then return op.outcome end
  undo()
  if op.outcome == "ok" then self.judge:ended(op, session) end
  return op.outcome
end

function Client:destroy(session)
  self.judge:destroying(session)
  for _ = 1, 3 do
    if self:write(session.name, "PUT", "/v1/session/destroy/" .. session.id).status == 200 then return end
    self:sleep(500)
  end
end

-- Uses a session for some steps, and then destroys it or lets it expire, often while it has a lock. A release with an
-- unknown outcome can still take effect at any time, so the session takes no lock after it.
function Client:work_with(session)
  local key
  for _ = 1, math.random(3, 12) do
    self:sleep(math.random(1000))
    if session.has_ended or self.is_over then break end
    if self.tokens and math.random(5) == 1 then self:intrude(session) end
    local choice <const> = math.random(10)
    if choice <= 2 then
      self:renew(session)
    elseif choice == 3 then
      self:write("flag", draw { "PUT", "DELETE" }, "/v1/kv/flag")
    elseif not key then
      key = self:acquire(session, draw(LOCKS))
    elseif choice <= 6 then
      self:use(session, key)
    else
      local outcome <const> = self:release(session, key)
      if outcome == "unknown" then break end
      if outcome == "ok" then key = nil end
    end
  end
  if not self.may_abandon or math.random(3) > 1 then self:destroy(session) end
end

function Client:work()
  while not self.is_over do
    local session <const> = self:create_session()
    if session then self:work_with(session) else self:sleep(math.random(1000)) end
  end
end

-- ---- watchers ----

function Client:read(subject, query, timeout_ms)
  local op <const> = self:send(subject.name, "GET", (subject.path .. query):gsub("[?&]$", ""), nil, timeout_ms)
  if op.outcome ~= "ok" then return op end
  local items <const> = op.status == 200 and json.decode(op.body) or {}
  if subject == SESSIONS then self.judge:listed(op, items) else self.judge:read(op, subject, items) end
  op.is_stale = query:find "stale" ~= nil
  self.judge:indexed(op, subject, items)
  return op
end

-- Returns the status of the client's node, or nil if the node does not send it.
function Client:status()
  local response <const> = self.node:http("GET", "/status",
    { headers = { ["X-Token"] = self.c.admin_token }, timeout_ms = REQUEST_MS })
  if response and response.status == 200 then return json.decode(response.body) end
end

-- Returns whether the node has forgotten changes after an index, or cannot tell.
function Client:lacks_history(index)
  local status <const> = self:status()
  return not status or status.watch_first_index > index + 1
end

-- Follows a subject as Consul's clients do: each read has the index of the previous response.
function Client:watch(subject, query)
  local idle = {} -- the reads that have ended without a reason, one after the other
  while true do
    local last <const>, wait_ms <const> = self.last, math.random(2000, 15000)
    local op <const> = self:read(subject, ("%sindex=%d&wait=%dms"):format(query, last and last.index or 0, wait_ms),
      2 * wait_ms + REQUEST_MS)
    if op.outcome == "ok" then self.last = op end
    if op.outcome ~= "ok" or not last then
      idle = {}
      self:sleep(math.random(1000))
    elseif not self.judge:is_early(op, wait_ms) then
      idle = {}
      self.judge:saw "a blocking read waits for its whole time"
      self.judge:saw("a blocking read outlasts the history", op.index == last.index and self:lacks_history(op.index))
    elseif op.body ~= last.body then
      idle = {}
      self.judge:saw(op.status == 404 and "a deletion ends a blocking read" or "a change ends a blocking read")
    elseif not (self.c.world.config.command_level and op.index > last.index and self:lacks_history(last.index)) then
      idle[#idle + 1] = op
      self.judge:woke_for_nothing(idle)
    end
    if math.random(8) == 1 then -- other keys change meanwhile
      self.node = draw(self.c:nodes())
      self:sleep(math.random(3000))
    end
  end
end

-- Compares what a waiting watcher knows with what its node knows.
function Client:audit(watcher, subject)
  while true do
    self:sleep(AUDIT_MS)
    local waiting <const>, known <const>, proofs <const> = watcher.pending, watcher.last, {}
    local is_blocking <const> = waiting and known and kv.now() - waiting.called > AUDIT_AGAIN_MS
    while is_blocking and not waiting.returned do
      self.node = self.c:node(waiting.node)
      local op <const> = self:read(subject, "")
      if op.outcome ~= "ok" or op.body == known.body or waiting.returned then break end
      -- A node that is behind passes reads to the leader, so the response may show a change that the node lacks.
      local status <const> = self:status()
      if not status or status.last_applied < op.applied or waiting.returned then break end
      proofs[#proofs + 1] = op
      self.judge:still_waits(waiting, proofs)
      self:sleep(AUDIT_AGAIN_MS)
    end
  end
end

-- ---- a run ----

local function start_watcher(c, judge, number, subject, query)
  local watcher <const> = new_client(c, judge, "watcher" .. number)
  kv.spawn(watcher.watch, watcher, subject, query)
  kv.spawn(watcher.audit, new_client(c, judge, "auditor" .. number), watcher, subject)
end

-- Returns the secrets of two tokens with the same grants, and in the field `stranger` that of a token with fewer.
local function create_tokens(c)
  local grants <const> = { ["lock/"] = "rw", ["data/"] = "rw", flag = "rw" }
  c.admin_token = c:create_token { id = "admin", admin = true }
  return {
    c:create_token { id = "old", grants = grants }, c:create_token { id = "new", grants = grants },
    stranger = c:create_token { id = "stranger", grants = { flag = "rw" } },
  }
end

-- Restarts the nodes one after the other, which gives them the new version.
local function upgrade(c)
  for _, node in ipairs(c:nodes()) do
    c.world:sleep(math.random(1000))
    if node:state() == "up" then
      node:stop()
      node:try_start()
    end
  end
end

-- Waits until all sessions have ended, also those whose id never reached a client. Then no key can have a holder.
local function await_no_sessions(c, judge)
  local client <const>, deadline_ms <const> = new_client(c, judge, "operator"), kv.now() + 3 * TTL_MS
  for _, node in ipairs(c:nodes()) do node.clock:rate(2) end
  repeat
    judge:require(kv.now() < deadline_ms, "liveness", {}, "a session that nobody renews does not end")
    client:sleep(1000)
    local op <const> = client:send("sessions", "GET", "/v1/session/list").body == "[]"
      and client:send("lock/", "GET", "/v1/kv/lock/?recurse")
    judge:require(not (op and op.status == 200 and op.body:find '"Session"'), "two holders", { op },
      "a key has a holder although all sessions have ended")
  until op and op.outcome == "ok"
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "3m" }

kv.scenario("locks by session and blocking reads keep their rules under random faults", OPTIONS, function(c)
  local judge <const>, workers <const>, tasks <const> = rules.new(c), {}, {}
  local tokens <const> = c.world.config.options.tokens and create_tokens(c)
  for i = 1, WORKERS do
    workers[i] = new_client(c, judge, "worker" .. i)
    workers[i].may_abandon, workers[i].tokens = true, tokens
    tasks[i] = kv.spawn(workers[i].work, workers[i])
  end
  start_watcher(c, judge, 1, SESSIONS, "")
  start_watcher(c, judge, 2, draw(SUBJECTS), "")
  start_watcher(c, judge, 3, draw(SUBJECTS), "stale&")

  -- Time without a leader prolongs sessions, which hides a small error in their TTL. So some runs have no faults.
  local nemesis <const> = kv.seed() % 9 ~= 2 and c:nemesis { mixed = { every = draw { "1s", "2s", "4s" } } }
  if c.world.config.command_level then upgrade(c) end
  kv.sleep(kv.duration "10s")
  for _, worker in ipairs(workers) do worker.may_abandon = false end -- a later expiry would come after the faults
  kv.sleep "18s"
  if nemesis then nemesis:stop() end
  for _, worker in ipairs(workers) do worker.is_over = true end
  for _, task in ipairs(tasks) do task:join() end
  await_no_sessions(c, judge)

  judge:saw("a snapshot is installed", c.world.inner:stats().snapshots.installed > 0)
  judge:saw("a change of the members is requested", nemesis and nemesis.counts.change_members)
  for _, event in ipairs(EVENTS) do kv.sometimes(event, function() return judge.events[event] end) end
end)
