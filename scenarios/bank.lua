-- Clients move money between accounts while nodes are killed and links are cut. Each transfer is one transaction.
--
-- The scenario would fail if any committed state had another sum of the accounts, as after half a transfer.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"

local ACCOUNTS <const>, BALANCE <const> = 10, 100

local function transfer(client)
  local from <const>, to <const> = "account/" .. math.random(ACCOUNTS), "account/" .. math.random(ACCOUNTS)
  if from == to then return end
  local amount <const> = math.random(BALANCE)
  -- With two calls of client:add instead, the invariant fails at the first one.
  client:txn { ["then"] = { { add = from, by = -amount, min = 0 }, { add = to, by = amount } } }
end

kv.scenario("transfers conserve money", { nodes = 3 }, function(c)
  local accounts <const> = {}
  for i = 1, ACCOUNTS do accounts["account/" .. i] = tostring(BALANCE) end
  c.kv.mput(accounts)

  c:invariant("money is conserved", "account/", function(keys)
    local sum = 0
    for _, balance in pairs(keys) do sum = sum + tonumber(balance) end
    return sum == ACCOUNTS * BALANCE, "the sum is " .. sum
  end)

  local load <const> = c:load { clients = 4, mix = { transfer = transfer } }
  local nemesis <const> = c:nemesis { kill = { every = "1s" }, partition = { every = "2s" } }
  kv.sleep(kv.duration "5s")
  nemesis:stop()
  load:stop()
  c:calm()
  check.same_state(c)
end)
