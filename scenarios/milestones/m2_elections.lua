-- Milestone 2: the followers replace a leader that is dead or silent. The scenarios fail if there is no new leader, or
-- if the old one does not step down. They do not look at the logs, which milestone 3 repairs.
local kv = require "kvserver.scenario"
local steps = require "lib.steps"

local rule = steps.rule

-- Causes a fault at the leader when all logs are equal, because a node cannot repair them yet. Returns the node.
local function strike_leader(c, test, fault)
  local leader = rule(c, "each write reaches all nodes (milestone 1)", function() return test:expect {} end)
  kv.sleep "500ms"
  if not test:may_lead(leader) then return nil end
  fault(leader)
  return leader
end

kv.scenario("milestone 2: a dead leader is replaced", steps.options(), function(c)
  local test = steps.begin(c, steps.SLOWLY)
  if not test:attempt("the leader had changed", function()
    return strike_leader(c, test, function(leader) leader:kill() end)
  end) then return end
  rule(c, steps.ELECTION, function() test:write("after", "the election") end)
end)

local function first_response(test, node)
  return test:client(node, 1000):put("step", "down").attempts[1].response
end

local function is_refusal(response)
  return response == "not_leader" or response == "not_ready"
end

-- Returns a function that tells whether a node follows; nil if that cannot be seen. `follower` is one that does.
local function test_for_followers(c, test, follower)
  if c:can "kv_api" then return function(node) return first_response(test, node) == "not_leader" end end
  if test.has_status then return function(node) return not test:may_lead(node) end end
  if not is_refusal(first_response(test, follower)) then return nil end
  return function(node) return is_refusal(first_response(test, node)) end
end

-- Without a status, only this shows an election that nobody has caused.
local function has_other_leader(c, test, old)
  local began = kv.now()
  return not test.has_status and c:working_leader(c:others(old)) and kv.now() - began < 20 + 3 * test.write_ms
end

kv.scenario("milestone 2: a silent leader is replaced, and steps down", steps.options(), function(c)
  local test = steps.begin(c, steps.SLOWLY)
  test:attempt("the leader had changed", function()
    local old = strike_leader(c, test, function(leader)
      if c:can "pause" then leader:pause() else c.net:isolate(leader) end
    end)
    if not old then return false end
    local was_leader = not has_other_leader(c, test, old)
    local new = rule(c, steps.ELECTION, function() return test:write("after", "the election") end)

    if c:can "pause" then old:resume() else c.net:heal() end
    local follows = test_for_followers(c, test, c:others(old, new)[1])
      or test_for_followers(c, test, c:others(old, test:write("after", "the election"))[1])
    if not follows then
      kv.undecided('a follower looks like a leader that cannot commit; give the description a `status`, or let `put` '
        .. 'return "redirect"')
      return true
    end
    rule(c, steps.STEP_DOWN, function()
      kv.eventually(old.id .. " steps down", test:within(), function()
        -- It can also have won another election.
        return follows(old) or follows(new) and first_response(test, old) == "ok"
      end)
    end)
    return was_leader
  end)
end)
