-- Pins how each kind of discovery message uses the fields on the wire (src/raft/members/discovery_message.c). Released
-- versions tell the kinds apart by these fields, so nodes of this version alone would not notice a change.
local log = require "kvserver.log"
local machines = require "spec.raft.node.machines"
local raft = require "native.raft"

setup(function() log.configure("none", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

local function start_of(machine)
  return machine.starts << 32 | machine.random
end

-- Returns a set that is filled with a line for each distinct hello and identity. `names` maps machines to their names.
local function record(net, names)
  local lines <const>, starts <const> = {}, { [0] = "0" }
  for machine, name in pairs(names) do
    starts[start_of(machine)] = name
    starts[start_of(machine) % 0xffffffff + 1] = "hidden " .. name
  end
  net.delays = function(from, to, message)
    if message.type == "hello" or message.type == "identity" then
      lines[("%s > %s: %s, from %s, to %s, start %s, outdated_start %s, %s"):format(names[from], names[to],
        message.type, message.from, message.to or "none", starts[message.start], starts[message.outdated_start],
        message.term == 0 and "term 0" or "a term")] = true
    end
    return 0
  end
  return lines
end

local function assert_sent(lines, expected)
  for _, line in ipairs(expected) do assert(lines[line], line) end
end

describe("the discovery messages", function()
  local function boot_copy(net)
    local copy <const> = net:boot(net:image(net[3]))
    return record(net, { [net[1]] = "leader", [net[2]] = "follower", [net[3]] = "original", [copy] = "copy" })
  end

  it("keep their released form when the leader finds the original of a copy", function()
    local net <close> = machines.new()
    local lines <const> = boot_copy(net)
    net.drops = function(from, to) return from == net[2] and to == net[3] end
    net:run(500)
    assert_sent(lines, {
      "copy > copy: hello, from 3, to 3, start hidden copy, outdated_start 0, term 0",
      "copy > leader: hello, from 3, to none, start hidden copy, outdated_start hidden copy, term 0",
      "leader > copy: identity, from 1, to 3, start hidden leader, outdated_start hidden copy, a term",
      "follower > copy: identity, from 2, to 3, start hidden follower, outdated_start hidden copy, term 0",
      "leader > original: hello, from 1, to none, start hidden copy, outdated_start 0, a term",
      "original > leader: identity, from 3, to 1, start original, outdated_start hidden copy, a term",
      "leader > copy: identity, from 3, to 3, start original, outdated_start hidden copy, a term",
    })
  end)

  it("keep their released form when a follower finds the original of a copy", function()
    local net <close> = machines.new()
    local lines <const> = boot_copy(net)
    net.drops = function(from, to, message) return from == net[1] and to == net[3] and message.type == "hello" end
    net:run(500)
    assert_sent(lines,
      { "follower > copy: identity, from 3, to 3, start original, outdated_start hidden copy, term 0" })
  end)

  it("keep their released form when members claim the address of a wiped node", function()
    local net <close> = machines.new()
    net:stop(net[3])
    net[3].storage:close()
    net[3].storage, net[3].starts, net[3].disk = raft.storage(), 0, 203
    net:boot(net[3])
    net:boot(net[2])
    local lines <const> = record(net, { [net[1]] = "leader", [net[2]] = "follower", [net[3]] = "wiped" })
    net.drops = function(_, to, message) return to == net[2] and not message.token end -- prolongs its copy check
    net:run(50)
    net.drops = function() return false end
    net:run(300)
    assert_sent(lines, {
      "follower > leader: hello, from 2, to none, start follower, outdated_start 0, a term",
      "leader > follower: identity, from 1, to 2, start leader, outdated_start 0, a term",
      "leader > wiped: hello, from 1, to 3, start leader, outdated_start 0, a term",
      "follower > wiped: hello, from 2, to 3, start hidden follower, outdated_start 0, term 0",
      "follower > wiped: hello, from 2, to 3, start follower, outdated_start 0, term 0",
    })
  end)
end)
