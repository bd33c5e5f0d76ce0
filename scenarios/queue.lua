-- Three workers empty a queue while they crash, while their requests get lost, and while nodes fail. A worker claims a
-- job with a lock, which expires if the worker dies. One transaction stores the result and removes the job.
--
-- The scenario would fail if a job were lost, or if its result were counted twice.
local kv = require "kvserver.scenario"

local JOBS <const> = 30

local function process(client, job)
  local claim <close> = client:lock("claim/" .. job.key, { ttl = "2s", wait = "0s" })
  if not claim then return end
  kv.sleep "100ms" -- the work; it can run more than once
  client:txn { -- after an error, the job is either done or still in the queue
    ["if"] = { { key = job.key, modified = job.modified } },
    ["then"] = { { add = "done/" .. job.key }, { delete = job.key } },
  }
end

local function work(c)
  local client <close> = c:connect { retry_ms = 10000 }
  while true do
    local page <const> = client:scan { prefix = "job/", limit = 10 }
    if page and page.ok then
      if #page.entries == 0 then return end
      process(client, page.entries[math.random(#page.entries)])
    end
    kv.sleep "20ms"
  end
end

kv.scenario("a queue counts each job once, although its workers crash", { nodes = 3 }, function(c)
  for i = 1, JOBS do c.kv.put("job/" .. i, "payload") end
  local workers <const> = {}
  for i = 1, 3 do workers[i] = c:worker("w" .. i, function() work(c) end) end
  local nemesis <const> = c:nemesis { workers = { every = "300ms" }, kill = { every = "1s" } }
  for _, worker in ipairs(workers) do worker:join() end
  nemesis:stop()
  c:calm()
  for i = 1, JOBS do assert.equal("1", c.kv.get("done/job/" .. i)) end
end)
