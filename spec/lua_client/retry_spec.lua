local retry = require "kvserver.client.retry"

local OK <const> = { ok = true, status = 200 }
local ATTEMPT_MS <const> = 100

local function failure(err_code)
  return { ok = false, err_code = err_code }
end

-- Runs the loop against a list of replies: responses, or error kinds. The last reply repeats. Returns the result, the
-- time at which each attempt began, and the timeout of each attempt.
local function run(replies, rules, next_node)
  local now, times, timeouts = 0, {}, {}
  local clock <const> = { now = function() return now end, sleep = function(_, ms) now = now + ms end }
  local transport <const> = { move_on = next_node or function() return "other" end }
  function transport.send(timeout_ms)
    times[#times + 1], timeouts[#times + 1] = now, timeout_ms
    now = now + ATTEMPT_MS
    local reply <const> = replies[math.min(#times, #replies)]
    if type(reply) == "string" then return nil, reply end
    return reply
  end
  rules.retry_ms = rules.retry_ms or 1000
  return retry.run(clock, transport, rules), times, timeouts
end

describe("the retry loop", function()
  it("concludes the outcome of a request from all attempts", function()
    for i, case in ipairs {
      { "numbered", { "connect", OK }, "ok", 2 },
      { "numbered", { "timeout", failure "cas_failed" }, "ok", 2 },
      { "numbered", { failure "no_leader" }, "fail", 10 },
      { "numbered", { "closed", failure "no_leader" }, "unknown", 10 },
      { "numbered", { failure "forbidden" }, "fail", 1 },
      { "numbered", { "timeout", failure "forbidden" }, "unknown", 2 },
      { "numbered", { "timeout", failure "not_found" }, "unknown", 2 },
      { "numbered", { "timeout", failure "lease_not_found" }, "fail", 2 },
      { "repeatable", { "timeout", failure "lease_not_found" }, "unknown", 2 },
      { "single", { "connect", OK }, "ok", 2 },
      { "single", { "timeout", OK }, "unknown", 1 },
      { "read", { "timeout", failure "not_found" }, "ok", 2 },
      { "read", { "timeout" }, "fail", 10 },
    } do
      local result <const>, times <const> = run(case[2], { effect = case[1], retry_ms = 1100 })
      assert.same({ case[3], case[4] }, { result.outcome, #times }, "case " .. i)
    end
  end)

  it("sends a write that may have been applied only within the default retry window", function()
    local window_ms <const> = require("kvserver.node.config").complete({}).retry_window_ms
    local function last_attempt_ms(effect, first)
      local result <const>, times <const> = run({ first, "connect" }, { effect = effect, retry_ms = 2 * window_ms })
      return times[#times], result.outcome
    end
    local last_ms <const>, outcome <const> = last_attempt_ms("numbered", "timeout")
    assert.same({ true, "unknown" }, { last_ms > window_ms / 2 and last_ms < window_ms - 30000, outcome })
    assert.is_true(last_attempt_ms("numbered", "connect") > window_ms)
    assert.is_true(last_attempt_ms("read", "timeout") > window_ms)
  end)

  it("sends a repeatable write for all of retry_ms, even if it may have been applied", function()
    local retry_ms <const> = retry.DOUBT_MS_MAX + 1000
    local _, times <const> = run({ "timeout", "connect" }, { effect = "repeatable", retry_ms = retry_ms })
    assert.is_true(times[#times] + ATTEMPT_MS >= retry_ms)
  end)

  it("keeps the last attempt that may have applied a write", function()
    local result <const> = run({ "timeout", "closed", "connect" }, { effect = "numbered" })
    assert.same({ "closed", "connect" }, { result.doubt.kind, result.kind })
  end)

  it("accepts a stored response only after an attempt that may have applied the write", function()
    local same <const>, older <const> = { ok = true, replay = "same" }, { ok = true, replay = "older" }
    assert.is_false(run({ "timeout", same }, { effect = "numbered" }).is_of_other_write)
    assert.is_true(run({ "connect", same }, { effect = "numbered" }).is_of_other_write)
    assert.is_true(run({ "timeout", older }, { effect = "numbered" }).is_of_other_write)
  end)

  it("pauses before a retry unless it goes to the leader, and stops when the transport gives up", function()
    local choices <const> = { "leader", "other" }
    local _, times <const> = run({ failure "not_leader" }, { effect = "read" },
      function() return table.remove(choices, 1) end)
    assert.same({ 0, 100, 200 + retry.PAUSE_MS }, times)
  end)

  it("with is_eager, hurries only at the beginning of an outage, and never at an overloaded node", function()
    local function attempts(err_code, retry_ms)
      local now, count = 0, 0
      local function send()
        count = count + 1
        return failure(err_code)
      end
      retry.run({ now = function() return now end, sleep = function(_, ms) now = now + ms end },
        { send = send, move_on = function() return "other" end },
        { effect = "read", retry_ms = retry_ms, is_eager = true })
      return count
    end
    assert.same({ 11, 2 }, { attempts("no_leader", 20), attempts("overloaded", 20) })
    assert.is_true(attempts("no_leader", 10000) <= attempts("overloaded", 10000) + 25)
  end)

  it("counts retry_ms from the start, or with is_bounded from the end of a flow of data", function()
    local function attempts(is_bounded, timeout_ms)
      return #select(2, run({ "closed" }, {
        effect = "read", retry_ms = 100, is_bounded = is_bounded, timeout_ms = timeout_ms,
      }))
    end
    assert.same({ 1, 1, 2 }, { attempts(false, 50), attempts(true, 200), attempts(true, 50) })
  end)

  it("shortens the attempts near the deadline with is_bounded, but not below a second", function()
    local _, _, timeouts <const> = run({ "connect" },
      { effect = "read", retry_ms = 1300, timeout_ms = 1300, is_bounded = true })
    assert.same({ 1300, 1180, 1060, 1000, 1000 }, { table.unpack(timeouts, 1, 5) })
  end)

  it("doubles the timeout when the client or the node has timed out, up to timeout_ms_max", function()
    local _, _, timeouts <const> = run({ "connect", "timeout", failure "timeout", "timeout", OK },
      { effect = "read", timeout_ms = 10, timeout_ms_max = 50 })
    assert.same({ 10, 10, 20, 40, 50 }, timeouts)
  end)
end)
