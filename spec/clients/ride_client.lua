-- Takes etcd's Go client through restarts, kills, pauses and the loss of the quorum, and prints what it has counted.
-- The nodes have their default timeouts, and times are measured, so the machine must be otherwise idle.
-- With KVSERVER_SPEC_RIDE=etcd, the nodes are etcd's, for comparison.
local directory = require "spec.support.directory"
local go = require "spec.support.go"
local ride = require "spec.support.ride"
local task = require "kvserver.task"

local IS_ETCD <const> = os.getenv "KVSERVER_SPEC_RIDE" == "etcd"
local RECOVERY_MS <const> = 2000

-- Returns the leader in odd rounds, and a follower in even ones.
local function victim(run, round)
  return (run:leader() - round % 2) % 3 + 1
end

local function restart(run, round)
  run:stop(round % 3 + 1, "sigterm")
  run:spawn(round % 3 + 1)
  task.sleep(1500) -- gRPC reconnects after a second
end

local function kill(run, round)
  local node <const> = victim(run, round)
  run:ask "fault"
  run:stop(node, "sigkill")
  run:ask "recover"
  run:spawn(node)
end

local function pause(ms)
  return function(run, round)
    local node <const> = victim(run, round)
    run:ask("fault", ms > RECOVERY_MS and run.addresses[node] or "")
    run.nodes[node]:kill "sigstop"
    task.sleep(ms)
    run.nodes[node]:kill "sigcont"
    run:ask "recover"
  end
end

local function lose_quorum(run, round)
  local first <const> = victim(run, round)
  run:ask("fault", table.unpack(run.addresses))
  for _, node in ipairs { first, first % 3 + 1 } do run:stop(node, "sigkill") end
  task.sleep(15000)
  for _, node in ipairs { first, first % 3 + 1 } do run:spawn(node) end
  run:ask "recover"
end

describe("etcd's Go client with all endpoints", function()
  local dir, program
  lazy_setup(function()
    dir = directory.new()
    program = go.build("spec/clients/ride.go", dir)
  end)
  lazy_teardown(function() dir:remove() end)

  for _, row in ipairs {
    { 20, "rolling restarts", restart }, { 5, "kills", kill }, { 5, "pauses of 0.4 s", pause(400) },
    { 5, "pauses of 6 s", pause(6000) }, { 2, "times 15 s without a quorum", lose_quorum },
  } do
    local rounds <const>, name <const>, fault <const> = table.unpack(row)
    it(("rides through %d %s"):format(rounds, name), function()
      local run <close> = ride.start { load = { program }, etcd = IS_ETCD }
      for round = 1, rounds do
        fault(run, round)
        run:settle()
      end
      task.sleep(3000) -- a client notices a lost session only at its next renewal
      local counts <const>, words <const> = run:ask "finish", {}
      for what, number in pairs(counts) do words[#words + 1] = ("%s=%d"):format(what, number) end
      table.sort(words)
      print(("\n%d %s: %s\n%s"):format(rounds, name, table.concat(words, " "), run:harms()))
      assert.is_nil(counts.lost_writes)
      if IS_ETCD then return end
      run:assert_unharmed(counts)
      if fault == restart then
        assert.is_nil(counts.failed_calls, run:harms())
      else
        assert(counts.recovery_ms <= RECOVERY_MS, ("the former rate took %d ms"):format(counts.recovery_ms))
      end
    end)
  end
end)
