-- A client that does not know the outcome of a write retries the write with the same seq. The cluster must apply the
-- write only once, even if the leader has changed, or if all nodes have restarted. In the second scenario, the leader
-- sends its log entries, but receives no replies. So the clients retry writes that the next leader already has in its
-- log. The scenarios would fail if the dedupe table (the last request of each client) were not part of the replicated
-- state. In the third scenario, a small store must forget old requests, but none within the retry window.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local options <const> = { nodes = 3, timeout = "60s", needs = { "kvserver" } }

-- `client` writes a key, and then a second client overwrites the key. Returns a function that retries the first write
-- and checks that the value does not change.
local function write_and_overwrite(c, client)
  local response <const> = client:cas("k", "", "mine")
  assert.is_true(response.ok)
  assert.equal("ok", c:client():put("k", "of another client").outcome)
  return function()
    local again <const> = client:again()
    assert.is_true(again.ok)
    assert.equal("same", again.replay, "the retried write was applied again")
    assert.equal("of another client", c:client():get("k").value)
  end
end

kv.scenario("a retried request is applied only once", options, function(c)
  kv.always("raft safety", check.raft(c))
  local first <const> = c:wait_leader()
  local client = c:client()
  client:put("other", "x")
  assert.equal(1, client:delete("other").deleted)
  assert.equal(1, client:again().deleted, "the retried delete was applied again")
  local check_repeated_write <const> = write_and_overwrite(c, client)
  check_repeated_write()
  assert.equal("older", client:again(1).replay)
  assert.is_nil(c:client():get("other").value)

  kv.mark "the client retries the write at a new leader"
  first:kill()
  c:wait_leader { among = c:others(first) }
  check_repeated_write()
  first:start()
  c:wait_converged()

  kv.mark "the client retries the write after a restart of all nodes"
  for _, node in ipairs(c:nodes()) do node:kill() end
  c:start()
  check_repeated_write()
end)

kv.scenario("a request that is retried at the next leader is applied only once", options,
  function(c)
    kv.always("raft safety", check.raft(c))
    local load = c:load { clients = 12, keys = 2, mix = { put = 4, cas = 2, get = 6 }, think = "30ms", timeout = "20s" }
    for _ = 1, 3 do
      kv.sleep "200ms"
      local leader <const> = c:wait_leader()
      for _, other in ipairs(c:others(leader)) do c.net:oneway(other, leader) end
      c:wait_leader { among = c:others(leader), within = "5s" }
      kv.sleep "1s"
      c.net:heal()
      c:wait_converged()
    end
    load:stop()

    local repeated = 0
    for _, op in ipairs(load.history) do
      for i, attempt in ipairs(op.attempts) do
        local in_doubt <const> = attempt.response == "timeout" and op.kind ~= "get" and i < #op.attempts
        if in_doubt and op.outcome == "ok" then repeated = repeated + 1 end
      end
    end
    kv.mark(("the clients retried %d writes after a timeout"):format(repeated))
    assert.is_true(repeated > 0)
    check.exactly_once(load.history)
    check.linearizable(load.history)
    check.no_acked_write_lost(load.history)
    check.same_state(c)
  end)

local WINDOW_MS <const> = 3000
local SMALL <const> = { nodes = 3, timeout = "5m", config = { max_data_bytes = 20000, retry_window_ms = WINDOW_MS } }

kv.scenario("a store that forgets old requests knows all those within the window", SMALL, function(c)
  local written <const>, replays = {}, 0
  local function send(write)
    local leader <const> = c:leader()
    local response <const> = leader
      and leader:http("POST", "/kv/add", { body = '{"key":"n"}', headers = { ["Idempotency-Key"] = write.key } })
    return response and response.status == 200 and response or nil
  end
  local function retry(write)
    local response <const> = kv.now() < write.sent_ms + WINDOW_MS and send(write)
    if not response or kv.now() >= write.sent_ms + WINDOW_MS then return end
    assert.equal("same", response.headers["x-replay"], "a retry within the window was applied again")
    replays = replays + 1
  end
  -- Writes until the store is full, and retries the oldest write within the window.
  local function work()
    local write <const> = { key = ("%099d"):format(math.random(1 << 60)), sent_ms = kv.now() }
    if send(write) then
      written[#written + 1] = write
      return
    end
    for _, old in ipairs(written) do
      if kv.now() < old.sent_ms + WINDOW_MS - 50 then
        retry(old)
        break
      end
    end
    kv.sleep "20ms"
  end

  for round = 1, 4 do
    local wanted <const> = #written + 70 -- more than the store holds
    while #written < wanted do work() end
    local victims <const> = round % 2 == 0 and c:nodes() or { (c:wait_leader()) }
    for _, node in ipairs(victims) do node:kill() end
    for _, node in ipairs(victims) do node:start() end
    c:wait_ready()
    retry(written[#written])
  end
  c:count("retries within the window", replays)
  assert.is_true(replays > 0)
  check.same_state(c)
end)
