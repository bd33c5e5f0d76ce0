-- The faults that the milestones leave out, because they restart no node. The scenarios fail if a kill loses an
-- acknowledged write, or if random faults make a history that is not linearizable.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"

local KILLS <const>, WRITERS <const> = 20, 2
local WITHIN <const> = "30s"

-- Writes until a write is acknowledged. After that, a leader without a first entry answers reads, too.
local function write(c)
  kv.eventually("a write is acknowledged", WITHIN, function()
    return c:client { timeout = "1s" }:put("tick", "0").ok
  end)
end

-- Writes new keys until a write fails. Returns the last key that was acknowledged.
local function write_until_killed(c, prefix)
  local client <const>, last = c:client { retry = "none", timeout = WITHIN }, nil
  for count = 1, math.huge do
    if not client:put(prefix .. count, "x").ok then return last end
    last = prefix .. count
  end
end

kv.scenario("a kill of a busy node loses no acknowledged write", { nodes = 1, timeout = "5m" }, function(c)
  for round = 1, KILLS do
    local writers <const>, keys <const> = {}, { "last" .. round }
    for i = 1, WRITERS do writers[i] = kv.spawn(write_until_killed, c, ("key%d-%d-"):format(round, i)) end
    write(c)
    assert(c:client { timeout = WITHIN }:put(keys[1], "x").ok)
    c:node(1):kill()
    for _, writer in ipairs(writers) do keys[#keys + 1] = writer:join() end
    c:node(1):start()
    write(c)
    for _, key in ipairs(keys) do
      assert(c.kv.get(key), "a node acknowledges a write only when its file has it, but a kill has lost " .. key)
    end
  end
end)

local STORM <const> = { nodes = 3, at_once = true, timeout = "5m", config = { snapshot_threshold = 20 } }

kv.scenario("reads and writes are linearizable in a storm", STORM, function(c)
  write(c)
  local load <const> = c:load { clients = 3, keys = 3, think = "40ms" }
  local often <const> = { every = "1s", lasts = "700ms" }
  local nemesis <const> = c:nemesis { kill = often, pause = often, partition = often }
  kv.sleep(kv.duration "4s")
  nemesis:stop()
  write(c)
  load:stop()
  if c:can "linearizable_reads" then check.linearizable(load.history) else check.no_acked_write_lost(load.history) end
end)
