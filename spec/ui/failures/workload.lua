-- Fails on purpose: a client repeats an addition whose outcome is unknown, so one order is counted twice.
local kv = require "kvserver.scenario"

local ORDERS <const> = 20

kv.scenario("each order is counted once", { nodes = 3 }, function(c)
  local leader <const> = c:wait_leader()
  local shop <const> = c:client { id = "shop", retry = "none" }
  c:load { clients = 2, keys = 3, think = "20ms" }
  for order = 1, ORDERS do
    if order == 12 then
      for _, node in ipairs(c:others(leader)) do c.net:oneway(node, leader) end
    end
    while shop:add("orders", 1).outcome ~= "ok" do kv.sleep "50ms" end
    kv.sleep "10ms"
  end
  assert.equal(ORDERS, tonumber(shop:get("orders").value), "the counter is wrong")
end)
