-- Milestone 2: the followers replace a leader that is dead or silent. The scenarios fail if there is no new leader, or
-- if the old one does not step down. They do not look at the logs, which milestone 3 repairs.
local kv = require "kvserver.scenario"
local steps = require "lib.steps"

local rule = steps.rule
local ELECTION = "a follower that hears no leader starts an election, and a majority elects a new leader, which "
  .. "accepts writes (Raft, section 5.2)"

-- Returns the test and the leader when all logs are equal, because a node cannot repair them yet.
local function begin_quietly(c)
  local test = steps.begin(c, steps.SLOWLY)
  local leader = rule(c, "each write reaches all nodes (milestone 1)", function()
    test:expect {}
    return c:wait_leader { within = steps.WITHIN }
  end)
  kv.sleep "500ms"
  return test, leader
end

kv.scenario("milestone 2: a dead leader is replaced", steps.options(), function(c)
  local test, old = begin_quietly(c)
  old:kill()
  rule(c, ELECTION, function() test:write("after", "the election") end)
end)

local function redirects(c, node)
  local result = c:client { via = node, retry = "none", timeout = "1s" }:put("step", "down")
  return result.attempts[1].response == "not_leader"
end

kv.scenario("milestone 2: a silent leader is replaced, and steps down", steps.options(), function(c)
  local test, old = begin_quietly(c)
  if c:can "pause" then old:pause() else c.net:isolate(old) end
  local new = rule(c, ELECTION, function() return test:write("after", "the election") end)

  if c:can "pause" then old:resume() else c.net:heal() end
  rule(c, "a leader that sees a higher term becomes a follower (Raft, section 5.1)", function()
    kv.eventually(("%s or %s steps down"):format(old.id, new.id), steps.WITHIN, function()
      if c:can "kv_api" then return redirects(c, old) or redirects(c, new) end
      return old:status().role ~= "leader" or new:status().role ~= "leader"
    end)
  end)
end)
