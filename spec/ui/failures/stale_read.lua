-- Fails on purpose: a client reads from a former leader that is cut off, and expects the newest value.
local kv = require "kvserver.scenario"

kv.scenario("every service sees the new address", { nodes = 3 }, function(c)
  local old <const> = c:wait_leader()
  local operator <const> = c:client { id = "operator", via = c:others(old)[1] }
  local service <const> = c:client { id = "service", via = old }
  c:others(old)[2]:restart()
  c:wait_ready()
  c:load { clients = 2, keys = 3, think = "20ms" }
  operator:put("database", "10.0.0.5")
  kv.sleep "100ms"
  c.net:isolate(old)
  c:wait_leader { among = c:others(old) }
  operator:put("database", "10.0.0.9")
  kv.sleep "200ms"
  assert.equal("10.0.0.9", service:get("database", { read = "stale" }).value)
end)
