-- Tests that a copy of a machine never displaces its running original (src/raft/members/copy_check.h).
local effort = require "spec.support.effort"
local log = require "kvserver.log"
local machines = require "spec.raft.node.machines"
local seeded = require "spec.support.seeded"
local sim = require "kvserver.sim"

local IS_A_COPY <const> = "is a copy, and the node n%d runs with the original at 127.0.0.1:700%d"

setup(function() log.configure("none", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

local function assert_harmless(net, copy)
  assert.matches(IS_A_COPY, copy.refused or "the copy runs")
  net:write "afterwards"
  assert.is_true(net:is_ready(net[copy.id]))
  assert.equal(net[copy.id].starts, net:leader().node:members()["n" .. copy.id].start)
end

for where, address in pairs { ["with the name of its original"] = false, ["with its own address"] = 9 } do
  describe("a copy " .. where, function()
    for role, id in pairs { leader = 1, follower = 3 } do
      it(("stops, although it cannot reach the original %s itself"):format(role), function()
        local net <close> = machines.new()
        local copy <const> = net:boot(net:image(net[id], address))
        net.drops = function(from, to) return from == copy and to == net[id] end
        net:run(500)
        assert_harmless(net, copy)
      end)
    end

    it("stops if its network comes up late", function()
      local net <close> = machines.new()
      local copy <const> = net:boot(net:image(net[3], address))
      net:isolate(copy)
      net:run(3000)
      net:heal()
      net.delays = function(_, to, message) return to == net[3] and message.type == "hello" and 500 or 0 end
      net:run(1000)
      assert_harmless(net, copy)
    end)

    it("stops if its network fails for a while after the first reply", function()
      local net <close> = machines.new()
      local copy <const> = net:boot(net:image(net[3], address))
      net.drops = function(from, to) return from == copy and to == net[3] end
      net:run(25)
      net:isolate(copy)
      net:run(3000)
      net:heal()
      net:run(500)
      assert_harmless(net, copy)
    end)

    it("stops if its original is a fixed leader", function()
      local net <close> = machines.new { fixed_leader = 1 }
      local copy <const> = net:boot(net:image(net[1], address))
      net:isolate(copy)
      net:run(2000)
      net:heal()
      net:run(500)
      assert_harmless(net, copy)
    end)
  end)
end

describe("a copy", function()
  it("stops while other copies of the same member ask, too", function()
    local net <close> = machines.new()
    for _ = 1, 3 do net:boot(net:image(net[3])) end
    net:run(100)
    for number = 4, 6 do assert.matches(IS_A_COPY, net[number].refused) end
  end)

  it("stops if it listens at a host name, and only a slow follower can tell", function()
    local net <close> = machines.new()
    local copy <const> = net:image(net[3])
    copy.host_name = true
    net:boot(copy)
    net.drops = function(from, to) return from == copy and to == net[1] end
    net.delays = function(from, to) return from == net[2] and to == net[3] and 500 or 0 end
    net:run(1000)
    assert_harmless(net, copy)
  end)

  for role, id in pairs { leader = 1, follower = 3 } do
    it(("stops if it has taken over the name of the %s, whom one member still reaches"):format(role), function()
      local net <close> = machines.new()
      local copy <const> = net:image(net[id])
      net[2].hosts = { [id] = copy }
      net:boot(copy)
      net:run(1000)
      assert_harmless(net, copy)
    end)
  end

  it("stops if it has a new address, finds itself at the listed one, and its original is slow", function()
    local net <close> = machines.new()
    local copy <const> = net:boot(net:image(net[3], 9))
    copy.hosts = { [3] = copy }
    net.delays = function(_, to, message) return to == net[3] and message.type == "hello" and 500 or 0 end
    net:run(1000)
    assert_harmless(net, copy)
  end)

  it("stops if it can also reach the copy of another member", function()
    local net <close> = machines.new()
    local copies <const> = { [2] = net:boot(net:image(net[2])), [3] = net:boot(net:image(net[3])) }
    copies[2].hosts, copies[3].hosts = copies, copies
    net:run(500)
    for id = 2, 3 do assert_harmless(net, copies[id]) end
  end)

  it("stops although a new node greets it at its own address, and reveals its start in no claim", function()
    local net <close> = machines.new()
    local copy <const> = net:boot(net:image(net[3], 9))
    local new <const> = { from = 102, start = 1 << 32, id = "n2", host = "127.0.0.1", port = 7002, cluster = 0 }
    for _, kind in ipairs { "hello", "identity" } do
      new.type = kind
      copy.node:receive(new)
    end
    local claim <const> = copy.node:sent()[1]
    assert.same({ "hello", 2, 0 }, { claim.type, claim.to, claim.start >> 32 })
    net:run(500)
    assert_harmless(net, copy)
  end)

  it("keeps running if its original replies only after the members have accepted the copy", function()
    local net <close> = machines.new()
    local copy <const> = net:boot(net:image(net[3], 9))
    local resumes_at <const> = net.now + 2000
    net.delays = function(from, to) return (from == net[3] or to == net[3]) and resumes_at - net.now or 0 end
    net:run(3000)
    assert.matches("older copy", net[3].refused)
    assert.is_true(net:is_ready(copy))
  end)

  it("waits while its original is down, and stops when the original is back", function()
    local net <close> = machines.new()
    local copy <const> = net:image(net[3])
    copy.wildcard = true
    net:boot(copy)
    net:stop(net[3])
    net:run(5000)
    assert.is_nil(copy.refused)
    net:boot(net[3])
    net:run(500)
    assert_harmless(net, copy)
  end)

  it("keeps waiting for its original although the copy of another member reaches it", function()
    local net <close> = machines.new { size = 5 }
    local copies <const> = { [2] = net:image(net[2]), [3] = net:image(net[3]) }
    for id, copy in pairs(copies) do
      copy.hosts = copies
      net:stop(net[id])
    end
    for id = 2, 3 do net:boot(copies[id]) end
    net:run(3000)
    for id = 2, 3 do net:boot(net[id]) end
    net:run(1000)
    for id = 2, 3 do assert_harmless(net, copies[id]) end
  end)

  it("can be replaced by an empty directory at the address in --peers, after it has moved the member", function()
    local net <close> = machines.new()
    local copy <const> = net:image(net[3], 9)
    net:write "later"
    net:stop(net[3])
    net:boot(copy)
    net:run(2000)
    assert.matches("older copy.*kvctl member add.*leave it off$", copy.refused)
    assert.equal(9, net[1].node:members().n3.address)
    net[3].storage:wipe()
    net[3].disk = 103
    net:boot(net[3])
    assert.is_true(net:run(2000, function() return net:is_ready(net[3]) end))
    assert.equal("later", net[3].node:get "k")
  end)
end)

describe("a restarted member that is no copy", function()
  it("continues before an election timeout if a member reaches it, even if all members restart", function()
    local net <close> = machines.new()
    net:boot(net[3])
    assert.is_true(net:run(225, function() return net:is_ready(net[3]) end))
    for id = 1, 3 do net:boot(net[id]) end
    assert.is_true(net:run(650, function() return net:is_ready(net[3]) end))
  end)

  it("holds reads and refuses writes like any fixed leader without a majority, until a member returns", function()
    local net <close> = machines.new { fixed_leader = 1 }
    for id = 2, 3 do net:stop(net[id]) end
    local leader <const> = net:boot(net[1]).node
    local read <const> = assert(leader:read(net.now + 10000))
    net:run(6000)
    assert.is_nil((leader:outcome(read)))
    assert.equal("ok", leader:freshness().contact) -- otherwise, HTTP refuses watches and tokens at once
    assert.same({ nil, "no_quorum" }, { leader:propose({ op = "put", key = "k", value = "v" }, net.now + 1000) })
    net:boot(net[2])
    net:run(1000)
    assert.equal("ok", (leader:outcome(read)))
    assert.equal("first", leader:get "k")
  end)

  it("ignores late replies to the questions of its previous start", function()
    local net <close> = machines.new()
    net.delays = function(_, _, message) return message.type == "identity" and 100 or 0 end
    for _ = 1, 8 do
      net:boot(net[3])
      net:run(50)
      assert.is_nil(net[3].refused)
    end
    net:run(500)
    assert.is_true(net:is_ready(net[3]))
  end)

  it("leads if it is needed, although no request reaches it", function()
    local net <close> = machines.new()
    net:stop(net[1])
    net.drops = function(_, to, message) return to == net[3] and not message.token end
    net:boot(net[3])
    assert.equal(3, net:leader().id)
  end)

  it("follows a leader that reaches it, although none of its own requests arrives", function()
    local net <close> = machines.new()
    net:run(1000) -- until then, the members send hellos anyway
    net.drops = function(from, _, message) return from == net[3] and not message.token end
    net:boot(net[3])
    net:write "later"
    assert.is_true(net:run(500, function() return net[3].node:get "k" == "later" end))
  end)

  it("continues before an election timeout if it has moved, and a follower finds it at the listed address", function()
    local net <close> = machines.new()
    net:stop(net[1])
    net[3].address = 9
    for id = 2, 3 do net[id].hosts = { [3] = net[3] } end
    net:boot(net[3])
    local has_revealed_start
    net.delays = function(from, _, message)
      if from == net[3] and message.type == "hello" and message.start >> 32 > 0 then has_revealed_start = true end
      return 0
    end
    assert.is_true(net:run(225, function() return has_revealed_start end))
  end)

  it("is not stopped by an older copy at its previous address", function()
    local net <close> = machines.new()
    local old <const> = net:image(net[3])
    net:boot(net[3])
    net:run(200)
    local moved <const> = net:boot(net:image(net[3], 9))
    net:revert(net[3], old)
    net.drops = function(from, to, message) -- only the look-ups of the members reach the older copy
      return to == net[3] and (from == moved or message.type ~= "hello" or message.start >> 32 > 0)
    end
    net:run(500)
    assert.is_true(net:is_ready(moved))
  end)

  it("is not replaced by an empty node at its previous address while it restarts", function()
    local net <close> = machines.new()
    net:stop(net[3])
    local moved <const> = net:boot(net:image(net[3], 9))
    assert.is_true(net:run(2000, function() return net:is_ready(moved) end))
    net[1].node:receive { type = "hello", from = 3, start = net[3].starts << 32 | net[3].random, id = "n3",
      host = "127.0.0.1", port = 7003, cluster = net[1].node:status().core.cluster } -- the old machine boots once
    net[3].storage:wipe()
    net[3].disk = 103
    net:boot(net[3])
    net:stop(moved)
    net:run(1500)
    net:boot(moved)
    assert.is_true(net:run(2000, function() return net:is_ready(moved) end))
    assert.equal(3, net[1].node:members().n3.disk)
  end)

  it("finds members that have moved, too, after they have greeted it once", function()
    local net <close> = machines.new()
    net:stop(net[3])
    for id = 1, 2 do
      net[id].address = 10 + id
      net:boot(net[id])
      net:run(1500)
    end
    net:write "moved"
    net[3].address = 13
    net:boot(net[3])
    net:run(1000)
    net[3].node:receive { type = "hello", from = 1, start = net[1].starts << 32 | net[1].random, id = "n1",
      host = "127.0.0.1", port = 7011, cluster = net[1].node:status().core.cluster }
    assert.is_true(net:run(3000, function() return net:is_ready(net[3]) end))
  end)

  it("does not wait for a leader that has lost its majority", function()
    local net <close> = machines.new { size = 2 }
    net.drops = function(_, to, message) return to == net[2] and not message.token end
    net:boot(net[2])
    local has_revealed_start
    net.delays = function(_, to, message)
      if to == net[1] and message.start >> 32 > 0 then has_revealed_start = true end
      return 0
    end
    assert.is_true(net:run(3000, function() return has_revealed_start end))
  end)

  it("does not wait for a former leader", function()
    local net <close> = machines.new()
    net.drops = function(_, to, message) return to == net[3] and not message.token end
    net:boot(net[3])
    net:run(500)
    assert.is_true(net[1].node:transfer(2))
    assert.is_true(net:run(100, function() return net[1].node:status().role ~= "leader" end))
    net:stop(net[2])
    local has_revealed_start
    net.delays = function(_, to, message)
      if to == net[1] and message.start >> 32 > 0 then has_revealed_start = true end
      return 0
    end
    assert.is_true(net:run(1300, function() return has_revealed_start end)) -- the check takes two timeouts of 600 ms
  end)

  it("leads if it is the only voter, and its reader is down", function()
    local net <close> = machines.new { size = 2 }
    net[1].node:change("update", 2, "reader")
    net:run(200)
    net:stop(net[2])
    net:boot(net[1])
    assert.is_true(net:run(200, function() return net:is_ready(net[1]) end))
  end)

  it("leads if it has added a second voter that was lost before it stored this change", function()
    local net <close> = machines.new { size = 2 }
    net[1].node:change("update", 2, "reader")
    net:run(200)
    net.drops = function() return net[1].node:members().n2.role == "voter" end
    net[1].node:change("update", 2, "voter")
    assert.is_true(net:run(1000, net.drops))
    net:stop(net[2])
    net:boot(net[1])
    assert.is_true(net:run(3000, function() return net:is_ready(net[1]) end))
  end)

  it("learns soon that it was removed", function()
    local net <close> = machines.new()
    net:stop(net[3])
    net[1].node:change("remove", 3)
    net:run(200)
    net:boot(net[3])
    net:run(250)
    assert.matches("not a member", net[3].node:status().not_ready)
  end)

  it("leads at once if it is the only member", function()
    local net <close> = machines.new { size = 1 }
    net:boot(net[1])
    net:run(25)
    assert.is_true(net:is_ready(net[1]))
  end)
end)

describe("copies that boot during elections and partitions", function()
  -- Any link between the members can fail, except the one between the original and its witness.
  local function run_seed(seed)
    local random <const> = sim.prng(seed)
    local net <close> = machines.new { size = random(4) == 1 and 5 or 3, seed = seed }
    local original <const> = net[random(net.size)]
    local witness <const> = net[original.id % net.size + 1]
    local sides <const>, acknowledged <const> = {}, {}
    net.drops = function(from, to)
      if from.is_offline or to.is_offline then return true end
      if from == witness and to.id == original.id or to == witness and from.id == original.id then return false end
      return sides[from] ~= sides[to]
    end
    net.delays = function()
      if random(5) == 1 then return 0, random(2000) end
      return random(3) == 1 and random(25) or 0
    end
    for step = 1, 12 do
      for _, machine in ipairs(net) do
        sides[machine] = random(2)
        machine.is_offline = machine.is_offline and random(3) > 1
      end
      if step % 3 == 1 then net:boot(net:image(original, random(2) == 1 and 10 + step)).is_offline = random(2) == 1 end
      if random(2) == 1 then net:boot(net[random(net.size)]) end
      local key <const> = "k" .. step
      for _, machine in ipairs(net) do
        if machine.node then machine.node:propose({ op = "put", key = key, value = "v" }, net.now + 1000) end
      end
      net:run(random(200, 1500))
      for id = 1, net.size do
        assert.is_nil(net[id].refused)
        acknowledged[key] = acknowledged[key] or net[id].node:get(key)
      end
    end
    net:heal()
    net:run(3000)
    for number = net.size + 1, #net do assert_harmless(net, net[number]) end
    for key in pairs(acknowledged) do assert.equal("v", original.node:get(key)) end
  end

  it("all stop, and cost no member and no write", function()
    for seed = seeded.SEED, seeded.SEED + effort.choose(3, 300) - 1 do
      local ok <const>, why <const> = pcall(run_seed, seed)
      assert(ok, ("KVSERVER_SPEC_SEED=%d: %s"):format(seed, why))
    end
  end)
end)
