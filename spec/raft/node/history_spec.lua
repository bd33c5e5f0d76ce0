-- Each member keeps a history of changes for its watchers. These specs check this history while members restart and
-- receive snapshots.
local nodes = require "spec.raft.node.nodes"
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"

-- Runs all nodes and their background jobs.
local function settle(n)
  for _ = 1, 20 do
    n:heartbeat(1)
    for number = 1, n.count do
      while not n.down[number] and n[number]:work() do end
    end
  end
end

describe("the history of each member", function()
  it("contains all changes from any index in its range up to the current state", seeded.run(function(random)
    local n <close> = nodes.new(3, { snapshot_threshold = 10, snapshot_tail = 2 })
    n:elect(1)
    local model <const>, states <const> = state_machine.new_model(), { [0] = {} }
    local installed, checked = 0, 0

    local function write(count)
      for _ = 1, count do
        local command <const> = state_machine.random_command(random, model.entries)
        command.client_id, command.seq = nil, nil
        local number <const> = assert(n[1]:propose(command))
        n:heartbeat(1)
        local status <const>, index <const> = n[1]:outcome(number)
        assert.equal("ok", status)
        for between = #states + 1, index - 1 do states[between] = states[between - 1] end
        model:apply(index, command)
        states[index] = model:copy().entries
      end
    end

    local function check(number)
      local now <const> = n[number]:status().last_applied
      for index = #states + 1, now do states[index] = states[index - 1] end
      for from = now, 0, -1 do
        local records <const> = n[number]:changes(from)
        if not records then return end
        assert.same(states[now], state_machine.follow(states[from], records))
        checked = checked + 1
      end
    end

    for _ = 1, 6 do
      local away <const> = random.int(2, 3)
      write(random.int(10))
      n.down[away] = true
      settle(n)
      write(random.int(15, 40))
      settle(n)
      n.down[away] = nil
      if random.chance(30) then n:restart(away) end
      n[1]:peer_down(away)
      write(random.int(3))
      settle(n)
      for number = 1, n.count do
        check(number)
        installed = installed + #n[number]:installed()
      end
    end
    assert.is_true(installed > 0)
    assert.is_true(checked > 50, checked)
  end))
end)
