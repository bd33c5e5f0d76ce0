-- With `failover = "fast"`, connections are reset and refused, and the leader is killed. The scenario would fail if:
--
--   * a minority that takes the leader for dead deposed it
--   * the followers of a killed leader waited for the election timeout, or split their votes
--   * an acknowledged write were lost
--
--     kvserver --script spec/suites/dead_leader.lua --seeds 1..5000
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local RESETS <const> = 4
local FAILOVER_MS <const> = 400 -- half of the shortest election timeout

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(2) == 1 and 5 or 3, seed = seed, connections = true,
    options = { failover = "fast", election_ms = "800-1200" },
    sync_us = random(100, 15000), net = { delay_us = random(50, 8000), jitter_us = random(100, 5000) },
  }
end

local function expect(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s (at %.0f ms)"):format(rule, text:format(...), kv.now()) }, 0) end
end

local function write(node, key, timeout_ms)
  local response <const> = node:http("PUT", ("/kv/%s?raw"):format(key), { body = "v", timeout_ms = timeout_ms })
  return response ~= nil and response.status == 200
end

local function mislead_minority(c)
  local leader <const>, term <const> = c:leader()
  local others <const> = c:others(leader)
  for _ = 1, #others // 2 do
    c.world.inner:link_down(leader.number, table.remove(others, math.random(#others)).number)
  end
  kv.sleep(math.random(150, 250) .. "ms")
  expect(leader:status().term == term, "leadership", "%s was deposed without need", leader.id)
end

local function kill_leader(c)
  local leader <const> = c:leader()
  expect(write(leader, "kept", 1000), "liveness", "%s cannot write", leader.id)
  write(leader, "open", math.random(20))
  leader:kill()
  kv.sleep(FAILOVER_MS .. "ms")
  local successor <const> = c:leader()
  expect(successor, "failover", "%s has no successor after %d ms", leader.id, FAILOVER_MS)
  expect(successor:http("GET", "/kv/kept").status == 200, "durability", "%s lacks a write", successor.id)
  leader:start()
end

kv.scenario("a dead leader is replaced at once, and a live one stays", { worlds = { "sim" }, sim = draw_config },
  function(c)
    for _ = 1, RESETS do mislead_minority(c) end
    kill_leader(c)
    c:wait_converged()
    check.same_state(c)
  end)
