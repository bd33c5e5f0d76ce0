--- Sends a node random messages that are well-formed, but often have wrong content. A faulty or malicious member could
-- send such messages. The node must keep running.
local effort = require "spec.support.effort"
local kvsm = require "native.kvsm"
local log = require "kvserver.log"
local raft = require "native.raft"
local sim = require "kvserver.sim"

local nodes = require "spec.raft.node.nodes"

local ROUNDS <const> = math.tointeger(os.getenv("HOSTILE_ROUNDS")) or effort.choose(3, 20)
local MESSAGES <const> = 1500 -- per round
local FAR <const> = 1 << 62 -- an index or term that is valid, but far above all real ones

local commands <const> = {
  { op = "put", key = "a", value = "1" },
  { op = "put", key = "b", value = ("v"):rep(3000) },
  { op = "mdelete", keys = { "a", "b" } },
  { op = "cas", key = "a", expected = "", value = "z", client_id = "c", seq = 7 },
}

-- Founds a cluster of three nodes. Returns the first log entries in encoded form, the cluster number, and the
-- command of the first configuration.
local function found_cluster()
  local n <close> = nodes.new(3)
  local entries, cluster = {}, nil
  n:advance(2, 1000)
  for _ = 1, 3 do
    n:advance(2, 1000)
    n:settle(function(message)
      if message.type ~= "append" or message.to ~= 1 or message.entries == "" then return end
      entries[message.prev_index + 1], cluster = message.entries, message.cluster
    end)
  end
  return table.concat(entries), cluster, n.storage[2]:read(1, 1)[1].command
end

local first_entries <const>, cluster <const>, configuration <const> = found_cluster()

-- The node n1. It receives forged messages from n2 and n3.
local Victim = {}
Victim.__index = Victim

local function new(seed)
  local self = setmetatable({
    random = sim.prng(seed), seed = seed, storage = raft.storage(), now = 0, starts = 0,
  }, Victim)
  self:start()
  return self
end

function Victim:start()
  self.starts = self.starts + 1
  self.node = raft.node { self = 1, nodes = 3, storage = self.storage, seed = self.seed, start = self.starts,
    now = self.now, snapshot_threshold = 40, snapshot_tail = 5, message_bytes_max = 8192 }
end

function Victim:one_of(...)
  return (select(self.random(select("#", ...)), ...))
end

-- Returns a random index. It often differs by at most 1 from an important index of the node, such as the commit index.
function Victim:index()
  local state <const> = self.state
  local index <const> = self:one_of(0, state.first_index, state.snapshot_index, state.commit_index, state.last_index,
    state.last_index + self.random(30), self.random(20) == 1 and FAR or 1)
  return math.max(0, index + self:one_of(-1, 0, 0, 1))
end

-- Returns a random term, usually at most the node's own term. A higher term makes a leader step down. If the seed is
-- odd, higher terms are rare, so that the node can lead for some time.
function Victim:term()
  local state <const> = self.state
  local risen <const> = self.random(self.seed % 2 == 0 and 4 or 400) == 1
  if self.random(1000) == 1 then return FAR end
  local term <const> = self:one_of(state.term, state.term, state.term, state.last_term, state.snapshot_term, 1)
  return risen and state.term + 1 or math.max(0, term - self:one_of(0, 0, 0, 1))
end

-- Returns a number for a field that can have any value, such as a round.
function Victim:number()
  return self:one_of(0, 1, self.state.core.round, self.random(10), -1)
end

function Victim:start_of_other()
  return self:one_of(2 << 32, 2 << 32, 2 << 32, 2 << 32 | 1, 3 << 32, self:number())
end

local make = {}

function make.append(self)
  local term <const> = self:term()
  if not self.state.core.founded and self.random(3) == 1 then
    return { term = math.max(1, term), prev_index = 0, prev_term = 0, commit_index = self:index(),
      round = self:number(), entries = first_entries, cluster = cluster }
  end
  local prev_term <const> = math.min(term, self:term())
  local entries, last = {}, math.max(1, prev_term)
  for i = 1, term > 0 and self:one_of(0, 0, 1, 1, 2, 5, 40) or 0 do
    if self.random(5) == 1 then last = math.min(term, last + 1) end
    entries[i] = { term = last, command = commands[self.random(#commands + 1)] }
  end
  return { term = term, prev_index = self:index(), prev_term = prev_term, commit_index = self:index(),
    round = self:number(), entries = raft.encode_entries(entries) }
end

-- If both followers reported a received_index beyond its log, a leader would stop by design (rollback_spec.lua).
function make.append_reply(self, from)
  return { term = self:term(), success = self.random(2) == 1, received_index = from == 3 and self:index() or 0,
    match_index = self:index(), prev_index = self:index(), conflict_index = self:index(),
    conflict_term = self:term(), round = self:number(), disk_full = self.random(5) == 1 }
end

function make.vote(self)
  return { term = self:term(), pre = self.random(2) == 1, transfer = self.random(2) == 1, last_index = self:index(),
    last_term = self:term() }
end

function make.vote_reply(self)
  local pre <const> = self.state.core.role == "pre-candidate"
  return { term = self.state.term, pre = pre, granted = self.random(4) > 1,
    vote_term = self.state.term + (pre and 1 or 0) }
end

function make.timeout_now(self) return { term = self:term() } end

function make.read(self) return { term = self:term(), id = self:number() } end

function make.read_reply(self)
  return { term = self:term(), id = self:number(), to_start = self:number(), ok = self.random(2) == 1,
    index = self:index() }
end

-- n3 can report a different disk and a different cluster. n2 reports the cluster of n1 or no cluster. If both nodes
-- reported a different cluster, n1 would stop by design.
function make.hello(self, from)
  local stranger <const> = from == 3 and self.random(4) == 1
  return { id = "n" .. from, host = self:one_of("127.0.0.1", "other"), port = self:one_of(7000 + from, 1),
    cluster = stranger and self:number() or self:one_of(0, self.state.core.cluster),
    from = stranger and 30 + self.random(2) or from, start = self:start_of_other(), outdated_start = self:number() }
end

make.identity = make.hello

local function snapshot_at(index)
  local sm <close> = kvsm.new()
  sm:apply(1, configuration)
  if index > 1 then sm:apply_noop(index) end
  return sm:snapshot()
end

function make.install(self)
  local term <const>, index <const> = math.max(1, self:term()), math.max(1, self:index())
  local bytes <const> = snapshot_at(self.random(5) == 1 and index + 1 or index)
  local cut <const> = self.random(#bytes)
  local whole <const> = self.random(2) == 1
  local offset <const> = self:one_of(0, 0, cut, FAR)
  return { term = term, index = index, snapshot_term = math.max(1, math.min(term, self:term())), offset = offset,
    done = self.random(3) > 1, entries = whole and bytes:sub(offset + 1) or bytes:sub(offset + 1, cut) }
end

function make.install_reply(self)
  return { term = self:term(), index = self:index(), snapshot_term = self:term(), offset = self:index(),
    done = self.random(2) == 1 }
end

local kinds <const> = {
  "append", "append", "append", "append", "append_reply", "append_reply", "vote", "vote_reply", "vote_reply",
  "timeout_now", "read", "read_reply", "install", "install", "install_reply", "hello", "identity",
}

function Victim:message()
  self.state = self.node:status()
  local kind <const> = kinds[self.random(#kinds)]
  local from = self.random(3) == 1 and self.state.core.leader or 1 + self.random(2)
  if from ~= 3 then from = 2 end
  local message <const> = make[kind](self, from)
  message.type = kind
  message.from = message.from or from
  message.to = self.random(100) == 1 and 100 or kind ~= "hello" and 1 or nil
  message.start = message.start or self:start_of_other()
  message.cluster = message.cluster or self:one_of(self.state.core.cluster, self.state.core.cluster, 0, self:number())
  -- Each reply reports the cluster of its sender, so the rule of make.hello applies.
  if from == 2 and kind:find "_reply$" and message.cluster ~= 0 then message.cluster = self.state.core.cluster end
  return message, 1
end

-- Causes random events:
-- - Time passes.
-- - A disk write completes.
-- - A client sends a request.
-- - The node loses power and restarts. This is rare, unless it suspects a rollback, and so ignores most messages.
function Victim:cause_events()
  local node <const>, what <const> = self.node, self.random(40)
  if what <= 8 then self.now = self.now + self:one_of(1, 10, 60, self.state.role == "leader" and 100 or 700) end
  if what <= 20 then node:turn(self.now) end
  if what % 2 == 0 then node:synced() end
  if what % 3 == 0 then node:work() end
  if what % 4 == 0 then node:propose(commands[self.random(#commands)], self.now + 100) end
  if what == 21 then node:read(self.now + 100) end
  if what == 22 then node:peer_down(1 + self.random(2)) end
  local suspects_rollback <const> = (self.state.not_ready or ""):find "the leader lacks entries"
  if what == 23 and (suspects_rollback or self.random(20) == 1) then
    node:close()
    self.storage:crash()
    self:start()
  end
  self.node:sent()
end

setup(function() log.configure("none", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

describe("a node that receives well-formed messages with wrong content", function()
  it("keeps running", function()
    local installed = 0
    for seed = 1, ROUNDS do
      local victim <const> = new(seed)
      for _ = 1, MESSAGES do
        local message <const>, token <const> = victim:message()
        victim.node:receive(message, token)
        victim:cause_events()
        installed = installed + #victim.node:installed()
        if victim.node:failed() then
          error(("seed %d: the node failed after the message %s"):format(seed, require("cjson").encode(message)))
        end
      end
      victim.node:close()
      victim.storage:close()
    end
    assert.is_true(installed > 0, "the node has refused all forged snapshots, so they have tested little")
  end)
end)
