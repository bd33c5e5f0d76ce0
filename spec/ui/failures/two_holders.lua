-- Fails on purpose, with two workers that share a lock of Consul's API. One of them stalls, and writes afterwards.
local kv = require "kvserver.scenario"
local scripted = require "spec.support.scripted_programs"

kv.scenario("two workers bill each order once", { nodes = 3 }, function(c)
  local shell <const> = scripted.starter(c) "billing.sh"
  local first <const>, second <const> = shell:child("worker", 101), shell:child("worker", 102)
  local function open_session(worker)
    return worker:send("PUT", "/v1/session/create", { TTL = "10s", LockDelay = "5s" }).ID
  end
  first:send("PUT", "/v1/kv/billing/lock?acquire=" .. open_session(first), "")
  local session <const> = open_session(second)
  while not second:send("PUT", "/v1/kv/billing/lock?acquire=" .. session, "") do
    kv.sleep "3s"
    second:send("PUT", "/v1/session/renew/" .. session)
  end
  second:send("PUT", "/v1/kv/orders/17", "billed by 102")
  kv.sleep "4s"
  first:send("PUT", "/v1/kv/orders/17", "billed by 101")
  kv.sleep "2s"
  second:send("PUT", "/v1/kv/billing/lock?release=" .. session, "")
  shell:print "order 17 was billed twice"
  shell:fail(1)
end)
