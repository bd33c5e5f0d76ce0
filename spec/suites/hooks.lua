-- Hooks for changes and watches keep their positions, while leaders fail with entries that were never committed, nodes
-- restart and catch up with snapshots, and the processes of the hooks end at any moment (only in sim).
--
-- A simulated node starts no processes. So this scenario stands in for the supervisor, and runs the real positions
-- and feeds (kvserver.node.hooks) in tasks. Each key is written once, so the keys at the end list all changes.
--
-- The scenario would fail if:
--
--   * a hook missed a change since it was added, and was not told so
--   * a hook got a change out of order, from before it was added, or again although its call had returned
--   * a hook was called more than three times for one change
--   * a watch missed a change, or got a change twice
--   * a watch gave up its position although a member still had the next changes
--
--     kvserver --script spec/suites/hooks.lua --seeds 1..100
local kv = require "kvserver.scenario"
local feed = require "kvserver.node.hooks.feed"
local json = require "kvserver.json"
local positions = require "kvserver.node.hooks.positions"
local sim = require "kvserver.sim"

local ROUNDS <const> = 5 -- each has one fault
local TICK_MS <const> = 50
local CATCH_UP_MS <const> = 20000 -- after the last write, this is enough for the slowest hook
local HOOKS <const> = { { prefix = "a/", code = "1" }, { prefix = "a/", code = "2" }, { prefix = "", code = "" } }

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(4) == 1 and 5 or 3, seed = seed, connections = true,
    options = { heartbeat_ms = 100, election_ms = "300-600", watch_history_bytes = random(3) == 1 and 4096 or nil },
    snapshot_threshold = random(3) == 1 and 0 or random(5, 30), snapshot_tail = random(0, 20), catch_up_bytes = 0,
    sync_us = random(100, 8000), net = { delay_us = random(50, 3000), jitter_us = random(100, 5000) },
  }
end

local function draw(list)
  return list[math.random(#list)]
end

local function check(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s"):format(rule, text:format(...)) }, 0) end
end

-- Returns a file for kvserver.node.hooks.positions.
local function new_file()
  local content = ""
  return {
    read = function(offset, bytes) return content:sub(offset + 1, offset + bytes) end,
    write = function(offset, text)
      content = (content .. ("\0"):rep(offset - #content)):sub(1, offset) .. text .. content:sub(offset + #text + 1)
      return true
    end,
    finish = function(bytes)
      content = (content .. ("\0"):rep(bytes - #content)):sub(1, bytes)
      return true
    end,
  }
end

-- A reader is a hook during one series of starts of its node, or a watch. Its fields are: name, prefix, got (the
-- changes whose call has returned), calls (key -> their number), called_index (of the last call), excused (ranges of
-- indices that it was told to have missed), after (it must get no change up to this index), optional (it need not get
-- the changes up to this index), stored (the keys in its node's log at the start -> their index), is_cut_short.
--
-- The fields of a run: c (the cluster), readers, lives (node -> its hooks), written (the number of keys), events,
-- is_over.
local Run = {}
Run.__index = Run

function Run:sleep(ms)
  self.c.world:sleep(ms)
end

function Run:add_reader(name, prefix, after, stored)
  local reader <const> = {
    name = name, prefix = prefix, got = {}, calls = {}, called_index = 0, excused = {}, after = after, optional = 0,
    stored = stored or {},
  }
  table.insert(self.readers, reader)
  return reader
end

-- ---- hooks ----

function Run:follow(node, position, reader)
  local world <const>, others <const> = self.c.world, {}
  for i, other in ipairs(self.c:others(node)) do
    others[i] = function() return world:connect(world.addresses[other.id]) end
  end
  feed.follow(position, {
    own = world:connect(world.addresses[node.id]), others = function() return others end, change_bytes_max = math.huge,
  }, {
    changed = function(change)
      reader.calls[change.key], reader.called_index = (reader.calls[change.key] or 0) + 1, change.index
      self:sleep(math.random(10) == 1 and math.random(150) or 1)
      table.insert(reader.got, change)
    end,
    missed = function(first, last)
      table.insert(reader.excused, { first, last })
      self.events["a hook is told that it has missed changes"] = true
    end,
    failed = function(why) check(false, "missed change", "%s cannot watch: %s", reader.name, why) end,
    repeating = function() self.events["an interrupted call is repeated"] = true end,
  })
end

-- If a node has lost entries that it had applied, its hooks get them again.
local function forget_after(reader, index)
  while reader.got[1] and reader.got[#reader.got].index > index do table.remove(reader.got) end
  if reader.called_index > index then reader.calls = {} end
end

-- Does what a process of the hooks does. One in four fails before it has loaded its file.
function Run:run_process(node, life)
  self:sleep(math.random(400))
  if math.random(4) == 1 and not self.is_over then return end
  life.is_loaded = true
  local kept <const> = positions.new(life.file, life.series.file, error)
  while not kept:is_ready() do self:sleep(TICK_MS) end
  life.series.readers = life.series.readers or self:add_hooks(node, life)
  for i, position in ipairs(kept:claim(HOOKS)) do
    local reader <const> = life.series.readers[i]
    if not life.has_claimed then forget_after(reader, life.first_status.last_index) end
    table.insert(life.tasks, kv.spawn(self.follow, self, node, position, reader))
  end
  life.has_claimed = true
end

-- Returns the readers of hooks that have no stored position.
function Run:add_hooks(node, life)
  local readers <const> = {}
  for i, hook in ipairs(HOOKS) do
    local name <const> = ("hook %d of %s since %.0f ms"):format(i, node.id, kv.now())
    readers[i] = self:add_reader(name, hook.prefix, life.first_status.snapshot_index, life.stored)
    readers[i].optional = node:status().first_leader_commit
  end
  return readers
end

local function end_process(life)
  for _, task in ipairs(life.tasks) do task:cancel() end
  life.tasks, life.is_loaded = {}, false
end

-- Does what the supervisor does, and ends the process at random moments.
function Run:supervise(node, life)
  local kept <const> = positions.new(life.file)
  while true do
    life.tasks = { kv.spawn(self.run_process, self, node, life) }
    local end_ms <const> = kv.now() + math.random(3000)
    repeat
      kept:look(node:status(), life.first_status, life.series.number)
      self:sleep(TICK_MS)
    until kv.now() >= end_ms and not (self.is_over and life.is_loaded)
    end_process(life)
    kept:note_end(node:status().last_applied)
  end
end

-- Starts the hooks of a node that has just started. Sometimes it has run without hooks since its previous life.
function Run:start_hooks(node)
  local stored <const>, status <const> = {}, node:status()
  for _, entry in ipairs(node:raft_log(status.first_index)) do
    for _, item in ipairs(entry.entries or {}) do stored[item.key] = entry.index end
  end
  local series = self.lives[node] and self.lives[node].series or { number = 1, file = new_file() }
  if math.random(3) == 1 then
    for _, reader in ipairs(series.readers or {}) do reader.is_cut_short = true end
    series = { number = series.number + 1, file = series.file }
  end
  local life <const> = { file = new_file(), first_status = status, stored = stored, series = series, tasks = {} }
  life.supervisor, self.lives[node] = kv.spawn(self.supervise, self, node, life), life
end

function Run:start(node)
  node:start()
  self:start_hooks(node)
end

-- Stops a node cleanly, kills it, or cuts its power.
function Run:finish(node)
  local life <const> = self.lives[node]
  life.supervisor:cancel()
  end_process(life)
  if math.random(3) == 1 then return node:stop() end
  node:kill { lose_unsynced = math.random(2) == 1 }
end

-- ---- watches ----

function Run:open_watch()
  local client <const> = self.c.world:connect(self.addresses, { retry_ms = 60000 })
  local changes <const> = assert(self.c:client { timeout = "1m" }:watch {
    prefix = "a/", after = assert(client:changes { prefix = "", wait_ms = 0 }).index,
  })
  return changes, self:add_reader(("the watch since %.0f ms"):format(kv.now()), "a/", changes.after)
end

-- Reads from a watch until it ends, or has reported the index `last`.
local function read_watch(changes, reader, last)
  for event in changes do
    table.move(event.changes, 1, #event.changes, #reader.got + 1, reader.got)
    if last and event.index >= last then break end
  end
  reader.is_cut_short = true
  check(not changes.why or changes.why == "compacted", "watch", "%s ends with %s", reader.name, changes.why)
end

function Run:keep_watching()
  while true do read_watch(self:open_watch()) end
end

-- Continues a watch that has not asked during a fault. All nodes respond now, and their histories only get shorter.
function Run:resume_watch(changes, reader)
  local lacking = 0
  for _, node in ipairs(self.c:nodes()) do
    local response <const> = node:http("GET", "/watch?prefix=a/&wait=0ms&after=" .. changes.after)
    if response.status == 410 then lacking = lacking + 1 end
  end
  read_watch(changes, reader, self.c:wait_leader():status().last_applied)
  if not changes.why and lacking > 0 then self.events["a watch continues although a node lacks its changes"] = true end
  for _, node in ipairs(changes.why and self.c:nodes() or {}) do
    local response <const> = node:http("GET", "/watch?prefix=a/&wait=0ms&after=" .. changes.after)
    check(response.status == 410, "watch", "%s gives up, although %s has its changes", reader.name, node.id)
  end
end

-- ---- writes and faults ----

-- Sends new keys to a node, once.
function Run:write(node)
  local entries <const> = {}
  for i = 1, draw { 1, 1, 2, 6 } do
    self.written = self.written + 1
    entries[i] = { key = ("%s%06d"):format(draw { "a/", "b/" }, self.written), value = "" }
  end
  node:http("POST", "/kv/mput?mode=async", { body = json.encode { entries = entries }, timeout_ms = 100 })
end

function Run:keep_writing()
  while not self.is_over do
    self:write(self.c:leader() or draw(self.c:nodes()))
    self:sleep(math.random(200))
  end
end

-- Each fault begins, and returns the nodes that it has stopped.
local FAULTS <const> = {
  function(run, leader) -- the leader ends with entries that no other node has
    run.c.net:isolate(leader)
    for _ = 1, math.random(30) do run:write(leader) end
    run:finish(leader)
    return { leader }
  end,
  function(run)
    local node <const> = draw(run.c:nodes())
    run:finish(node)
    return { node }
  end,
  function(run)
    for _, node in ipairs(run.c:nodes()) do run:finish(node) end
    return run.c:nodes()
  end,
  function(run)
    run.c.net:isolate(draw(run.c:nodes()))
    return {}
  end,
}

function Run:cause_fault()
  local changes <const>, reader <const> = self:open_watch()
  local stopped <const> = draw(FAULTS)(self, self.c:wait_leader())
  self:sleep(math.random(3000))
  local heals_first <const> = math.random(2) == 1
  if heals_first then self.c.net:heal() end
  for _, node in ipairs(stopped) do self:start(node) end
  if not heals_first then self:sleep(math.random(1000)) end
  self.c.net:heal()
  self.c:wait_ready { within = "30s" }
  self:sleep(math.random(500, 1500))
  self:resume_watch(changes, reader)
end

-- ---- the check ----

local function is_excused(reader, index)
  for _, range in ipairs(reader.excused) do
    if index >= range[1] and index <= range[2] then return true end
  end
  return false
end

-- The order of the log. The keys of one entry have increasing numbers.
local function is_before(one, other)
  if one.modified ~= other.modified then return one.modified < other.modified end
  return one.key:match "%d+" < other.key:match "%d+"
end

-- Compares what a reader has got with all changes, which are in the order of the log.
local function check_reader(reader, all)
  local next_got = 1
  for _, change in ipairs(all) do
    local got <const> = reader.got[next_got]
    if not got and reader.is_cut_short then return end
    local is_due <const> = change.key:sub(1, #reader.prefix) == reader.prefix and change.modified > reader.after
      and reader.stored[change.key] ~= change.modified
    local calls <const> = reader.calls[change.key] or 0
    check(calls <= feed.ATTEMPTS_MAX, "repeated change", "%s has %d calls for %s", reader.name, calls, change.key)
    if got and got.key == change.key then
      check(is_due, "repeated change", "%s got %s of index %d, which is older", reader.name, got.key, got.modified)
      next_got = next_got + 1
    elseif is_due and change.modified > reader.optional and not is_excused(reader, change.modified) then
      if got and is_before(got, change) then break end
      check(false, "missed change", "%s did not get %s of index %d", reader.name, change.key, change.modified)
    end
  end
  local extra <const> = reader.got[next_got]
  check(not extra, "repeated change", "%s got %s again, or too late", reader.name, extra and extra.key)
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "5m" }

kv.scenario("hooks and watches miss no change, and repeat only interrupted calls", OPTIONS, function(c)
  local run <const> = setmetatable({ c = c, readers = {}, lives = {}, written = 0, events = {} }, Run)
  local addresses <const> = {}
  for i, node in ipairs(c:nodes()) do
    addresses[i] = c.world.addresses[node.id]
    run:start_hooks(node)
  end
  run.addresses = table.concat(addresses, ",")
  kv.spawn(run.keep_watching, run)
  local writer <const> = kv.spawn(run.keep_writing, run)
  for _ = 1, ROUNDS do run:cause_fault() end
  run.is_over = true
  writer:join()
  run:sleep(CATCH_UP_MS)
  local page <const> = c.world:connect(run.addresses, { retry_ms = 10000 }):scan { limit = 10000 }
  assert.equal("", page.next)
  table.sort(page.entries, is_before)
  for _, reader in ipairs(run.readers) do check_reader(reader, page.entries) end
  for _, event in ipairs {
    "a hook is told that it has missed changes", "an interrupted call is repeated",
    "a watch continues although a node lacks its changes",
  } do
    kv.sometimes(event, function() return run.events[event] end)
  end
end)
