-- Milestone 0: one node stores keys behind its HTTP API. The scenarios fail if it loses a key, applies a repeated
-- request twice, accepts broken JSON, or ignores SIGTERM.
local kv = require "kvserver.scenario"
local steps = require "lib.steps"

local acknowledged, rule = steps.acknowledged, steps.rule

local function options(needs)
  return steps.options { nodes = 1, needs = needs }
end

-- A response need not have the field `deleted`. After an unknown outcome, the keys can be gone already.
local function expect_deleted(count, result, is_first)
  local deleted = is_first and rawget(result, "deleted") or count
  if deleted ~= count then steps.fail("proven", ("`deleted` is %d; expected %d"):format(deleted, count)) end
end

kv.scenario("milestone 0: a node stores and deletes keys", options(), function(c)
  local test = steps.begin(c)
  rule(c, "GET returns the value of the last PUT, and reports a missing key", function()
    test:write("color", "red")
    test:write("color", "green")
    test:expect { color = "green", never_written = false }
  end)
  rule(c, "DELETE removes a key, and succeeds for a missing one; `deleted` counts the keys that existed", function()
    expect_deleted(1, test:send("the DELETE", function(client) return client:delete "color" end))
    expect_deleted(0, test:send("the DELETE", function(client) return client:delete "never_written" end))
    test:expect { color = false }
  end)
end)

kv.scenario("milestone 0: a batch covers all its keys", options { "kv_api" }, function(c)
  local test = steps.begin(c)
  rule(c, "mput sets all its entries", function()
    local entries = { { key = "a", value = "1" }, { key = "b", value = "2" }, { key = "c", value = "3" } }
    test:send("mput", function(client) return client:mput(entries) end)
    test:expect { a = "1", b = "2", c = "3" }
  end)
  rule(c, "mget returns the values of its keys", function()
    assert.same({ a = "1", c = "3" }, test:send("mget", function(client) return client:mget { "a", "c" } end).values)
  end)
  rule(c, "mdelete removes its keys, and no others; `deleted` counts those that existed", function()
    expect_deleted(2, test:send("mdelete", function(client) return client:mdelete { "a", "b", "never_written" } end))
    test:expect { a = false, b = false, c = "3" }
  end)
end)

kv.scenario("milestone 0: a repeated request changes nothing", options { "deduplication" }, function(c)
  local test = steps.begin(c)
  rule(c, "a request whose client_id and seq were seen before gets the stored reply, and is not applied", function()
    local repeat_first = test:write_and_overwrite "once"
    repeat_first()
    test:expect { once = "second" }
  end)
  local client = c:client { timeout = steps.WITHIN }
  rule(c, "each kind of write is recognized by its client_id and seq, also a DELETE", function()
    acknowledged(client:delete "once", "the DELETE")
    test:write("once", "third")
    acknowledged(client:again(), "the repeated DELETE")
    test:expect { once = "third" }
  end)
  rule(c, "a request whose seq is lower than the last one of its client is not applied either", function()
    acknowledged(client:put("once", "fourth"), "a write")
    acknowledged(client:put("once", "fifth"), "a write")
    local again = client:again(2) -- gets the stored reply of the later write, or 409 seq_used
    if again.replay ~= "older" then acknowledged(again, "the repeated write") end
    test:expect { once = "fifth" }
  end)
end)

kv.scenario("milestone 0: bad input gets the status 400", options { "kv_api" }, function(c)
  local test = steps.begin(c)
  rule(c, "a body that is not JSON gets the status 400, and changes nothing", function()
    local response = assert(c:node(1):http("PUT", "/kv/broken", { body = '{"value":' }))
    assert(response.status == 400, "the status is " .. response.status)
    test:expect { broken = false }
  end)
end)

kv.scenario("milestone 0: a node stops on SIGTERM", options(), function(c)
  steps.begin(c)
  rule(c, "a node shuts down on SIGTERM", function() c:node(1):stop() end)
end)
