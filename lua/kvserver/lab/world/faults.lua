--- The table of the faults of nodes, disks, clocks and links. The functions and features of the worlds, the verbs of
-- scenarios, the recordings of real nodes and the texts of reports follow from its rows. (The faults between a client
-- and a node are in kvserver.scenario.program.fault_kinds.)
--
-- A row has a function of the worlds, a verb, or both. The function:
--
--   name        `world:NAME(id, ...)` causes the fault
--   between     true: the function takes two nodes, `world:NAME(from, to, ...)`
--   field       instead of `name`, for a lasting fault of a disk: its field in the argument of `world:disk`
--   sim         (world, number, ...) causes the fault in the simulator, where a node is a number
--   real        (world, id, ...) causes the fault at a real node, usually with kvserver.world.active_faults
--   check       (world, id, ...) refuses the arguments that this world would not use
--
-- Without `sim` or `real`, the class of the world defines the function, because it depends on how the nodes run.
--
-- The feature:
--
--   feature     its name for c:can and the option `needs`. The verb skips the scenario in a world without it
--   lacks       "sim", "inproc", "child" or "real" (inproc and child) -> why this world lacks the feature
--   needs_disk  true: real nodes with the option `memory` lack it
--   from_outside  true: the fault needs no help of the node, so the world external has it, too
--
-- The verb, below the comment for the manual:
--
--   verb        its name, such as "c.net:hold"
--   takes       its signature (kvserver.base.signature)
--   run         (self, ...) implements it. `self` is the node, disk, clock or network (kvserver.scenario.verbs)
--
-- The recording (src/manual/reference/recording.md):
--
--   record      the `fault` of the record that real worlds write; or a function with the arguments of `real`, which
--               returns it (or a list of them) and a PEER, or false if the call changes nothing. The simulator writes
--               its own records
--   texts       the `fault` of a record -> { its text, ended_by = the record that ends it, ending = this end in words,
--               is_minor = true if it rarely explains a failure }. A record of a link has the receiver as its NODE, and
--               the sender as its PEER. `make reference` writes the texts to src/ui/fault_texts.js
local bindings = require "kvserver.base.bindings"
local failure = require "kvserver.world.failure"
local files = require "kvserver.base.files"
local mistake = require "kvserver.base.mistake"
local node_options = require "kvserver.node.options"
local rot = require "kvserver.world.rot"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local values = require "kvserver.base.values"

local options <const>, required <const> = signature.options, signature.required

local M = {}

--- The rows, in the order of the manual.
M.rows = {}

local function fault(row)
  table.insert(M.rows, row)
end

local US_PER_MS <const> = 1000
local ONLY_IN_SIM <const> = { real = "real nodes do not have this feature" }
-- The term is accepted and unused, so that the results of c:leader() can be passed as they are.
local TERM <const> = signature.optional("term", "integer")

-- Raises an error unless `given` is nil, or a table with only these fields.
local function check_fields(name, fields, given)
  local problem <const> = signature.problem({ options(fields) }, given)
  if problem then mistake.raise(("world:%s: %s"):format(name, problem)) end
end

local function whole_ms(ms)
  return ms and math.ceil(ms) or nil
end

-- ---- nodes ----

local function if_in(state, record)
  return function(world, id) return world:state(id) == state and record end
end

-- Prints what a verb does to a node; or that it does nothing, because the node is not in one of the given states.
local function tell(node, text, ...)
  local state <const> = node:state()
  for _, affected in ipairs { ... } do
    if state == affected then return node.cluster.log("%s %s", node.id, text) end
  end
  node.cluster.log('"%s %s" has no effect, because the node is %s', node.id, text, state)
end

-- Notes a verb that has no effect on a node that is not running.
local function expect_running(node, verb)
  local why <const> = node:state() == "down" and ("%s was not running"):format(node.id)
  node.cluster:expect_effect(verb, function() return why end)
end

local function note_last_status(node)
  node.last_status = node:status() or node.last_status
  node.world:leave_status()
end

local function until_restart(text)
  return { text, ended_by = "restart", ending = "starts again" }
end

fault { name = "start",
  record = function(world, id) return world.starts[id] > 0 and world:state(id) == "down" and "restart" end,
  texts = { restart = { "NODE starts again" } },
}

--- Stops the node cleanly. A leader first transfers its leadership.
-- @verb n:stop()
fault { verb = "n:stop", name = "stop", takes = {},
  run = function(node)
    node:check_crash()
    node.last_status = node:status()
    node.cluster.has_had_fault = node.cluster.has_had_fault or node:state() ~= "down"
    tell(node, "stops", "up", "paused", "dead")
    node.world:stop(node.id)
  end,
  record = function(world, id) return world:state(id) ~= "down" and "stop" end,
  texts = { stop = until_restart "NODE is stopped" },
}

-- Returns the number of writes that the simulator has cut short; false with real nodes.
local function torn_writes(world)
  return world.virtual and world.inner:stats().faults.cut_short
end

local KILL <const> = { lose_unsynced = "boolean", last_work = { choices = { "not_begun", "done", "cut_short" } } }

--- Kills the node. `n.last_status` keeps the last status of the node before the kill.
-- @verb n:kill{lose_unsynced=false, last_work="not_begun"}
-- @tparam[opt] table options lose_unsynced (true: as in a power cut, data that was not synced to disk is lost, and so
-- are messages that wait at a cut link). `last_work` (only in sim) decides the fate of the node's pending disk writes:
-- "not_begun" (they are lost), "done" (they complete, but the node acknowledges nothing more) or "cut_short" (they stop
-- at a random point). `n:status()` and `n:raft_log()` show an entry before it is on disk, so use "done" to keep it
fault { verb = "n:kill", name = "kill", takes = { options(KILL) },
  run = function(node, how)
    how = node.world:plan_kill(how or {})
    node:check_crash()
    expect_running(node, "kill")
    note_last_status(node)
    tell(node, how.lose_unsynced and "loses power" or "is killed", "up", "paused", "dead")
    local tear <const> = how.lose_unsynced and node.disk.state.torn_next and node.disk.tear
    local torn_before <const> = tear and torn_writes(node.world)
    node.world:kill(node.id, how)
    if how.lose_unsynced then node.disk.state.torn_next = nil end
    if tear then tear.has_lost_power, tear.is_idle = true, torn_before and torn_writes(node.world) == torn_before end
  end,
  check = function(world, _, how)
    check_fields("kill", KILL, how)
    if how.last_work and not world.virtual then
      mistake.raise(("last_work: the world %s cannot follow this option; only sim controls the jobs of a disk")
        :format(world.name))
    end
  end,
  sim = function(world, n, how)
    if not how.lose_unsynced then return world.inner:kill(n, how.last_work) end
    world.inner:crash(n, how.last_work or world.torn[n] and "cut_short" or "not_begun")
    world.torn[n] = nil
  end,
  real = function(world, id, how)
    world:destroy(id, how)
    local disk <const> = world.active:command(id, "disk")
    if how.lose_unsynced and disk then disk[2].torn_next = nil end -- this fault applies to only one power cut
  end,
  record = function(world, id, how) return world:state(id) ~= "down" and (how.lose_unsynced and "crash" or "kill") end,
  texts = { kill = until_restart "NODE is killed", crash = until_restart "NODE loses power" },
}

fault { feature = "lose_unsynced", needs_disk = true, from_outside = true } -- an option of `kill`

local CANNOT_PAUSE <const> = { inproc = "the nodes share a process" }
local SHORT_PAUSE_MS <const> = 20 -- less than the time between two heartbeats

--- Suspends the node, as SIGSTOP does, until n:resume().
-- @verb n:pause()
fault { verb = "n:pause", name = "pause", feature = "pause", lacks = CANNOT_PAUSE, from_outside = true, takes = {},
  run = function(node)
    note_last_status(node)
    local state <const>, history <const> = node:state(), node.cluster.history
    local since <const>, operations <const> = node.world:now(), #history
    local call <const> = node.cluster:expect_effect("pause", function()
      if state ~= "up" then return ("%s was not running"):format(node.id) end
      local is_short <const> = node.world:now() - since < SHORT_PAUSE_MS and #history == operations
      return is_short and "it ended before anybody could notice it", true
    end)
    node.pause_call = state == "up" and call or node.pause_call
    tell(node, "is paused", "up")
    node.world:pause(node.id)
  end,
  sim = function(world, n) world.inner:pause(n) end,
  record = if_in("up", "pause"),
  texts = { pause = { "NODE is paused", ended_by = "resume", ending = "continues" } },
}

--- Resumes a paused node.
-- @verb n:resume()
fault { verb = "n:resume", name = "resume", feature = "pause", lacks = CANNOT_PAUSE, from_outside = true, takes = {},
  run = function(node)
    if node.pause_call then node.pause_call:finish() end
    tell(node, "resumes", "paused")
    node.world:resume(node.id)
  end,
  sim = function(world, n) world.inner:resume(n) end,
  record = if_in("paused", "resume"),
  texts = { resume = { "NODE continues" } },
}

-- Returns whether the cluster's data survives the loss of a node's disk. If the node is a voter, a majority of the
-- voters must be ready, not counting this node.
local function survives_loss(node)
  local members, voters, ready = node.cluster:members(), 0, 0
  if not members or members[node.id] ~= "voter" then return members ~= nil end
  for id, role in pairs(members) do
    voters = voters + (role == "voter" and 1 or 0)
    if role == "voter" and id ~= node.id and node.world:ready(id) then ready = ready + 1 end
  end
  return ready > voters // 2
end

--- Deletes the data of a node that is down, as if its disk were lost. If the node is a voter, a majority of the voters
-- must be ready, not counting this node. After its next start, the node gets all data from the other nodes.
-- @verb n:wipe()
fault { verb = "n:wipe", name = "wipe", feature = "wipe", from_outside = true, takes = {},
  run = function(node)
    if node:state() ~= "down" then mistake.raise(node.id .. ":wipe(): expected a node that is down") end
    if not survives_loss(node) or node.world:wipe(node.id) == false then
      mistake.raise(node.id .. ":wipe(): expected a majority of the voters to be ready without this node")
    end
    node.wiped = (node.wiped or 0) + 1
    node.cluster.log("the data of %s is deleted", node.id)
  end,
  sim = function(world, n) return world.inner:wipe(n) end,
  real = function(world, id) files.remove_tree(world:data_of(id)) end,
  record = if_in("down", "wipe"),
  texts = { wipe = { "NODE gets an empty disk" } },
}

--- Exchanges the disks of two nodes that are down, even if they belong to different clusters (not in sim).
-- @verb n:swap_disk(other)
fault { verb = "n:swap_disk", name = "swap_disk", feature = "swap_disk", needs_disk = true,
  lacks = { sim = "each simulation has one cluster" },
  takes = { required("other", "node") },
  run = function(node, other)
    for _, one in ipairs { node, other } do
      if one:state() ~= "down" then mistake.raise(one.id .. ":swap_disk(): expected a node that is down") end
      one.wiped = (one.wiped or 0) + 1
    end
    node.world:swap_disk(node.id, other.world, other.id)
    node.cluster.log("%s exchanges its disk with %s", node.id, other.id)
  end,
  real = function(world, id, other_world, other_id)
    local own <const>, other <const> = world:data_of(id), other_world:data_of(other_id)
    local aside <const> = own .. ".aside"
    assert(uv.fs_rename(own, aside))
    assert(uv.fs_rename(other, own))
    assert(uv.fs_rename(aside, other))
  end,
  record = if_in("down", "swap_disk"),
  texts = { swap_disk = { "NODE gets the disk of another node" } },
}

-- Returns the longest election timeout. A leader gives up a transfer after this time.
local function election_ms(world)
  local given <const> = (world.config.options or world.config).election_ms
  return tonumber(tostring(given or node_options.by_key.election_ms.default):match "%d+$")
end

--- Asks the node, which must be the leader, to transfer its leadership to another node.
-- @verb n:transfer(to)
-- @treturn boolean false if it refuses, for example because the other node is still catching up
fault { verb = "n:transfer", name = "transfer", feature = "transfer", takes = { required("to", "node"), TERM },
  run = function(node, to)
    node.cluster.log("%s is asked to transfer its leadership to %s", node.id, to.id)
    local cluster <const>, term <const> = node.cluster, (node:status() or {}).term
    local answer <const> = table.pack(node.world:transfer(node.id, to.id))
    if answer[1] then node.transfer_term, node.transfer_end_ms = term, node.world:now() + election_ms(node.world) end
    cluster:expect_effect("transfer", function()
      local leader <const>, its_term <const> = cluster:leader()
      return not answer[1] and node.id .. " has refused it" or leader == node and its_term == term
        and node.id .. " still leads", true
    end)
    return table.unpack(answer, 1, answer.n)
  end,
  sim = function(world, n, to) return world.inner:transfer(n, world.numbers[to]) end,
  record = function(_, _, to) return "transfer", to end,
  texts = { transfer = { "NODE begins to transfer its leadership to PEER" } },
}

--- Makes the election timeout of the node expire now (only in sim). The node then asks the other nodes for their votes.
-- They refuse as long as they receive messages from a leader.
-- @verb n:campaign()
-- @treturn boolean false if the node leads, or is not running
fault { verb = "n:campaign", name = "campaign", feature = "campaign", lacks = ONLY_IN_SIM, takes = {},
  run = function(node)
    local has_expired <const> = node.world:campaign(node.id)
    if has_expired then node.cluster.log("the election timeout of %s expires", node.id) end
    node.cluster:expect_effect("campaign", function()
      return not has_expired and node.id .. " was the leader, or was not running", true
    end)
    return has_expired
  end,
  sim = function(world, n) return world.inner:campaign(n) end,
  texts = { campaign = { "NODE is made to start an election" } },
}

-- ---- disks ----

local function set_disk(disk, field, value, text, ...)
  disk.state[field] = value
  disk.cluster.log(text, disk.node.id, ...)
  disk.world:disk(disk.node.id, disk.state)
end

-- Returns whether a node has certainly not run out of space since its disk became full.
local function has_space_left(disk)
  local node <const> = disk.node
  if disk.world.starts[node.id] ~= disk.period.starts then return false end
  -- Soon after it has refused a large write, a node is ready again, because small writes still fit.
  if disk.cluster.disk_refusals > disk.period.refusals then return false end
  return node.is_spare or disk.world:ready(node.id) -- a node without space is not ready
end

--- Simulates a full disk: no file can grow. Writes still succeed until the log has used up the segments that it has
-- allocated in advance, so set a small `segment_bytes` in the option `config`, such as "64KiB".
-- @verb n.disk:full()
fault { verb = "n.disk:full", field = "full", feature = "disk.full", needs_disk = true, takes = {},
  run = function(disk)
    local period <const> = disk.period
      or { starts = disk.world.starts[disk.node.id], refusals = disk.cluster.disk_refusals }
    disk.period = period
    set_disk(disk, "full", true, "the disk of %s is full")
    disk.cluster:expect_effect("disk:full", function()
      local is_idle <const> = period.is_idle or disk.period == period and has_space_left(disk)
      return is_idle
        and ("the log of %s had space left; write more, or set a small config.segment_bytes"):format(disk.node.id), true
    end)
  end,
  sim = function(world, n, is_full) world.inner:set_free_space(n, is_full and 0 or nil) end,
  record = "full_disk",
  texts = { full_disk = { "NODE has a full disk" } },
}

--- Delays every sync by up to the given duration.
-- @verb n.disk:slow("80ms")
fault { verb = "n.disk:slow", field = "slow_ms", feature = "disk.slow", needs_disk = true, from_outside = true,
  takes = { required("by", "delay") },
  run = function(disk, by)
    table.insert(disk.calls, disk.cluster:expect_sync("disk:slow", disk.node))
    set_disk(disk, "slow_ms", texts.ms(by), "the disk of %s delays each sync by up to %s", by)
  end,
  sim = function(world, n, ms) world.inner:slow_disk(n, ms or 0) end,
  record = "slow_disk",
  texts = { slow_disk = { "NODE has a slow disk", ended_by = "normal_disk", ending = "has a fast disk again" } },
}

--- Makes every sync fail. The node must then end by itself.
-- @verb n.disk:fail_fsync()
fault { verb = "n.disk:fail_fsync", field = "fail_sync", feature = "disk.fail_fsync", needs_disk = true, takes = {},
  run = function(disk)
    disk.node.may_die = true
    if disk.world.virtual then disk.world.failing[disk.node.number] = nil end
    set_disk(disk, "fail_sync", true, "the syncs of %s fail")
    local node <const>, starts <const> = disk.node, disk.world.starts[disk.node.id]
    table.insert(disk.calls, disk.cluster:expect_effect("fail_fsync", function()
      local lives <const> = node:state() == "up" and disk.world.starts[node.id] == starts
      return lives and node.id .. " has not synced its disk"
    end))
  end,
  sim = function(world, n, fails) -- a simulated disk also works again when its node has ended
    if fails and not world.failing[n] then world.inner:fail_disk(n, { call = "sync" }) end
    if world.failing[n] and not fails then world.inner:repair_disk(n) end
    world.failing[n] = fails
  end,
  record = "fail_sync",
  texts = { fail_sync = { "NODE has a disk whose syncs fail" } },
}

--- Makes the next power cut interrupt a write: only a part of the written data is on the disk.
-- @verb n.disk:torn_next()
fault { verb = "n.disk:torn_next", field = "torn_next", feature = "disk.torn_next", needs_disk = true, takes = {},
  run = function(disk)
    set_disk(disk, "torn_next", true, "the next power cut will tear the last write of %s")
    local tear <const> = {}
    disk.tear = tear
    disk.cluster:expect_effect("torn_next", function()
      if not tear.has_lost_power then return disk.node.id .. " did not lose power" end
      return tear.is_idle and disk.node.id .. " was not writing when it lost power", true
    end)
  end,
  sim = function(world, n, tears) world.torn[n] = tears end,
  record = "torn_next",
  texts = {
    torn_next = { "the next power cut will tear the last write of NODE", is_minor = true },
    cut_short = { "NODE stops in the middle of a disk write", is_minor = true },
  },
}

--- Flips one bit in a file of a node that is down.
-- @verb n.disk:flip{file=}
-- @tparam[opt] table options file (a Lua pattern that matches the name of the file; default: any file)
-- @treturn string the name of the file
fault { verb = "n.disk:flip", name = "flip", feature = "disk.flip", needs_disk = true,
  takes = { options { file = "pattern" } },
  run = function(disk, which)
    local id <const>, pattern <const> = disk.node.id, which and which.file
    local name <const> = disk.world:flip(id, pattern)
    if not name then
      failure.raise { failed = ("expected %s to be down and to have a file that matches %s"):format(id,
        pattern or "any name") }
    end
    disk.cluster.log("one bit is flipped in %s on the disk of %s", name, id)
    return name
  end,
  sim = function(world, n, pattern) return world.inner:flip(n, pattern) end,
  real = function(world, id, pattern)
    if world:is_running(id) then return nil end
    return rot.flip(world:data_of(id), pattern, world.random)
  end,
  record = if_in("down", "flip"),
  texts = { flip = { "NODE has a flipped bit on its disk" } },
}

local DISK_ROWS <const>, DISK_FIELDS <const> = {}, {}
for _, row in ipairs(M.rows) do
  if row.field then DISK_ROWS[#DISK_ROWS + 1], DISK_FIELDS[row.field] = row, "any" end
end

-- Returns the argument of node:fault_disk, which takes whole milliseconds.
local function real_disk(state)
  local copy <const> = {}
  for field, value in pairs(state) do copy[field] = field:find "_ms$" and whole_ms(value) or value end
  return copy
end

-- `world:disk(id, state)` sets the faults of all rows with a `field`. If a field is missing, its fault ends.

--- Ends all faults of the disk. A flipped bit stays flipped.
-- @verb n.disk:restore()
fault { verb = "n.disk:restore", name = "disk", takes = {},
  run = function(disk)
    if not next(disk.state) then return end
    if disk.period and has_space_left(disk) then
      disk.period.is_idle = true
      disk.cluster.log("the log of %s has had space left all the time", disk.node.id)
    end
    for _, call in ipairs(disk.calls) do call:finish() end
    disk.state, disk.period, disk.calls = {}, nil, {}
    disk.cluster.log("the disk of %s works again", disk.node.id)
    disk.world:disk(disk.node.id, disk.state)
  end,
  check = function(_, _, state) check_fields("disk", DISK_FIELDS, state) end,
  sim = function(world, n, state)
    for _, row in ipairs(DISK_ROWS) do row.sim(world, n, state[row.field]) end
  end,
  real = function(world, id, state)
    if not next(state) then return world.active:finish(id, "disk", { "disk", {} }) end
    world.active:begin(id, "disk", { "disk", real_disk(state) })
  end,
  record = function(world, id, state)
    if not next(state) then return "normal_disk" end
    local old <const>, new <const> = (world.active:command(id, "disk") or {})[2] or {}, real_disk(state)
    local begun <const> = {}
    for _, row in ipairs(DISK_ROWS) do
      if new[row.field] and new[row.field] ~= old[row.field] then table.insert(begun, row.record) end
    end
    return begun
  end,
  texts = { normal_disk = { "NODE has a fast disk again" } },
}

-- ---- clocks ----

local CLOCK_RATE_MIN <const>, CLOCK_RATE_MAX <const> = 0.5, 2

--- Makes the node's clock run faster or slower.
-- @verb n.clock:rate(0.5)
-- @tparam number rate the speed of the clock, from 0.5 (half the speed) to 2; 1 is the normal speed
fault { verb = "n.clock:rate", name = "clock", feature = "clock",
  lacks = { inproc = "the nodes share a clock", child = "the nodes share the clock of this machine" },
  takes = { required("rate", "number") },
  run = function(clock, rate)
    if not (rate >= CLOCK_RATE_MIN and rate <= CLOCK_RATE_MAX) then
      mistake.raise(("n.clock: expected a rate from %g to %g, got %g"):format(CLOCK_RATE_MIN, CLOCK_RATE_MAX, rate))
    end
    clock.cluster.log("the clock of %s runs at %g times the normal speed", clock.node.id, rate)
    clock.world:clock(clock.node.id, rate)
    clock.is_off = rate ~= 1
  end,
  sim = function(world, n, rate) world.inner:clock_rate(n, rate) end,
  texts = { clock_rate = { "NODE changes its clock rate", is_minor = true } },
}

-- ---- links; at real nodes, the sender applies their faults ----

local FROM <const>, TO <const> = required("from", "node"), required("to", "node")
local MESSAGE <const> = { from = "node", to = "node", type = { choices = bindings.MESSAGE_TYPES } }
local WHICH <const> = required("which", { fields = MESSAGE, needs = { "from", "to" } })

-- Returns the type of the messages that a fault affects; nil for all types.
local function type_of(which)
  return which.type ~= "any" and which.type or nil
end

-- Adds the record of a verb to the recording of the simulator, which itself records only the affected messages.
local function note_in_sim(net, record, from, to)
  if net.world.virtual then net.world:note("fault", { fault = record, node = to.id, peer = from.id }) end
end

-- Makes the run undecided if no message meets the faults of a verb. `is_pending` gets the results of world:pending.
local function expect_message(net, verb, which, is_pending)
  net.cluster:expect_effect(verb, function()
    return is_pending(net.world:pending(which.from.id, which.to.id, type_of(which)))
      and ("%s sent no %s to %s"):format(which.from.id, type_of(which) or "message", which.to.id)
  end)
end

local function is_cut(world, from, to)
  local command <const> = world.active:command(from, "link " .. to)
  return command ~= nil and command[3].cut
end

-- A real node has one command for the cut of a link and for its other faults. `others` replaces the latter.
local function set_real_link(world, from, to, cut, others)
  local old <const> = world.active:command(from, "link " .. to)
  local state <const> = others or old and old[3] or {}
  state.cut = cut
  world.active:begin(from, "link " .. to, { "link", to, state })
end

--- Blocks messages from a to b. Messages from b to a still arrive.
-- @verb c.net:oneway(a, b)
fault { verb = "c.net:oneway", name = "cut", between = true, feature = "net.cut", from_outside = true,
  takes = { FROM, TO, TERM },
  run = function(net, from, to)
    net:note_cut(from, to)
    net.world:cut(from.id, to.id)
    net.cluster.log("%s receives no messages from %s", to.id, from.id)
    net:expect_messages("oneway", { { from, to } })
  end,
  sim = function(world, from, to) world.inner:cut(from, to) end,
  real = function(world, from, to) set_real_link(world, from, to, true) end,
  record = function(world, from, to) return not is_cut(world, from, to) and "cut" end,
  texts = {
    cut = { "NODE no longer receives messages from PEER", ended_by = "reconnect", ending = "is connected again" },
  },
}

fault { name = "reconnect", between = true,
  sim = function(world, from, to) world.inner:reconnect(from, to) end,
  real = function(world, from, to)
    if is_cut(world, from, to) then set_real_link(world, from, to, false) end
  end,
  record = function(world, from, to) return is_cut(world, from, to) and "reconnect" end,
  texts = { reconnect = { "NODE receives messages from PEER again" } },
}

--- Makes the connections of other nodes to a node fail, while its own connections work (only in sim).
-- @verb c.net:block_incoming(node, {silent=false, clients=false})
-- @tparam[opt] table options silent (true: connections time out instead of being refused), clients (true: those of
-- clients fail, too)
fault { verb = "c.net:block_incoming", name = "block_incoming", feature = "net.block_incoming", lacks = ONLY_IN_SIM,
  takes = { required("node", "node"), options { silent = "boolean", clients = "boolean" } },
  run = function(net, node, how)
    local entry <const> = how and how.silent and "silent" or "refused"
    net.endings["address of " .. node.id] = function() net.world:block_incoming(node.id, "open") end
    net.world:block_incoming(node.id, entry, how and how.clients)
    net.cluster.log("the connections to %s are %s", node.id, entry)
  end,
  sim = function(world, n, entry, clients)
    world.inner:block_incoming(n, entry, clients)
    world:note("fault", { fault = entry == "open" and "unblock" or "block", node = world.ids[n] })
  end,
  texts = {
    block = { "NODE receives no connections", ended_by = "unblock", ending = "receives them again" },
    unblock = { "NODE receives connections again" },
  },
}

local REAL_DELAY_MAX <const>, SIMULATED_DELAY_MAX <const> = "60s", "71m" -- the simulator has 32 bits of microseconds
local BANDWIDTH_MAX <const> = 4000000000 -- and 32 bits of bytes per second
local LINK <const> = {
  delay = "weight", jitter = "weight", drop = "fraction", dup = "fraction", reorder = "fraction", bandwidth = "word",
}

-- Returns the bytes per second of the option `bandwidth`.
local function bandwidth_of(given)
  local bytes <const> = values.size(1, BANDWIDTH_MAX)(given)
  if bytes then return bytes end
  mistake.raise(('c.net:link: bandwidth: expected bytes per second, as a whole number or a size from 1 to "4GB", '
    .. 'such as "250kB" or "1MiB", got %s'):format(values.quote(given)))
end

-- With the small messages of a simulation, the windows would limit a link before its bandwidth does.
local function use_production_sizes(world)
  local config <const> = world.config
  if config.message_bytes_max or config.install_bytes or config.install_window then return end
  world.inner:use_production_sizes()
end

local function whole_us(ms)
  return ms and ms * US_PER_MS // 1 | 0 or nil
end

local function link_record(link)
  return next(link or {}) and "bad_link" or "normal_link"
end

fault { feature = "net.bandwidth", lacks = ONLY_IN_SIM } -- an option of `link`

--- Delays, drops, duplicates or reorders messages from a to b, or limits their bandwidth. A second call for the same a
-- and b replaces all options of the first.
-- @verb c.net:link(a, b, {delay="20ms", jitter="5ms", drop=0.1, dup=0.1, reorder=0.5, bandwidth="250kB"})
-- @tparam table options `delay` is a fixed delay, and `jitter` is the longest additional random delay. `drop`, `dup`
-- and `reorder` are probabilities from 0 to 1. The connections of sim keep the order, whatever `reorder` says.
-- `bandwidth` (only in sim) is the bytes per second that all Raft messages from a to b share: a number, or a size with
-- a unit. From its first use on, the simulated nodes send messages and snapshot chunks as large as those of real nodes
fault { verb = "c.net:link", name = "link", between = true, feature = "net.link",
  takes = { FROM, TO, required("options", options(LINK, { delay = "duration", jitter = "duration" }).kind) },
  run = function(net, from, to, given)
    local link <const>, parts <const>, world <const> = {}, {}, net.world
    local longest <const> = world.virtual and SIMULATED_DELAY_MAX or REAL_DELAY_MAX
    for _, name in ipairs { "delay", "jitter", "drop", "dup", "reorder" } do
      local value <const> = given[name]
      if value then
        local is_time <const> = name == "delay" or name == "jitter"
        link[name] = is_time and texts.ms(value) or value
        if is_time and link[name] > texts.ms(longest) then
          mistake.raise(('c.net:link: %s: expected a duration of up to "%s", got "%s"'):format(name, longest, value))
        end
        parts[#parts + 1] = ("%s %s"):format(name, value)
      end
    end
    if given.bandwidth then
      link.bandwidth = bandwidth_of(given.bandwidth)
      local shown <const> = tonumber(given.bandwidth) and link.bandwidth .. "B" or given.bandwidth
      parts[#parts + 1] = ("bandwidth %s/s"):format(shown)
      world:need "net.bandwidth"
    end
    local function set(faults)
      net.links[from.id .. " " .. to.id] = faults
      world:link(from.id, to.id, faults)
      note_in_sim(net, link_record(faults), from, to)
    end
    net.endings[("link %s %s"):format(from.id, to.id)] = set
    set(link)
    net.cluster.log("from %s to %s: %s", from.id, to.id, table.concat(parts, ", "))
    if next(link) then net:expect_messages("link", { { from, to } }) end
    if link.reorder and world.virtual and world.config.connections then
      net.cluster.log "reorder has no effect, because a simulated connection keeps its messages in order"
    end
  end,
  check = function(world, _, _, link)
    check_fields("link", LINK, link)
    if link and link.bandwidth then world:need "net.bandwidth" end
  end,
  sim = function(world, from, to, link)
    link = link or {}
    if link.bandwidth then use_production_sizes(world) end
    world.inner:net({
      delay_us = whole_us(link.delay), jitter_us = whole_us(link.jitter), loss = link.drop, duplicate = link.dup,
      reorder = link.reorder, bandwidth = link.bandwidth and bandwidth_of(link.bandwidth) or nil,
    }, from, to)
  end,
  real = function(world, from, to, link)
    link = link or {}
    set_real_link(world, from, to, is_cut(world, from, to), {
      delay_ms = whole_ms(link.delay), jitter_ms = whole_ms(link.jitter), drop = link.drop, dup = link.dup,
      reorder = link.reorder,
    })
  end,
  record = function(_, _, _, link) return link_record(link) end,
  texts = {
    bad_link = {
      "the link from PEER to NODE becomes slow or unreliable", ended_by = "normal_link", ending = "works again",
      is_minor = true,
    },
    normal_link = { "the link from PEER to NODE works normally again" },
  },
}

--- Drops the next message from one node to another. Each further call drops one more message.
-- @verb c.net:drop_next{from=, to=, type=}
-- @tparam table which from, to (nodes), type (default: any). The types are "append" (entries and heartbeats), "vote"
-- (also pre-votes), "install" (snapshots) and "read", their replies such as "append_reply", and "timeout_now", "hello"
-- and "identity"
fault { verb = "c.net:drop_next", name = "drop_next", between = true, feature = "net.drop_next", takes = { WHICH },
  run = function(net, which)
    net.world:drop_next(which.from.id, which.to.id, type_of(which))
    note_in_sim(net, "drop_next", which.from, which.to)
    local name <const> = ("%s %s %s"):format(which.from.id, which.to.id, type_of(which))
    net.drops[name] = (net.drops[name] or 0) + 1
    local earlier <const> = net.drops[name] - 1
    expect_message(net, "drop_next", which, function(drops) return drops and drops >= net.drops[name] - earlier end)
    net.cluster.log("the next %s from %s to %s is lost", type_of(which) or "message", which.from.id, which.to.id)
  end,
  sim = function(world, from, to, kind) world.inner:drop_next(from, to, kind) end,
  real = function(world, from, to, kind)
    world.active:once(from, { "drop_next", to, kind or "any", 1, { add = true } })
  end,
  record = "drop_next",
  texts = { drop_next = { "the next message from PEER to NODE is dropped" } },
}

--- Delays the next message from one node to another (only in sim). Later messages on the same connection queue behind
-- the delayed message.
-- @verb c.net:delay_next{from=, to=, by="100ms", type=}
-- @tparam table which from, to (nodes), by (a duration), type (as in c.net:drop_next)
fault { verb = "c.net:delay_next", name = "delay_next", between = true, feature = "net.delay_next", lacks = ONLY_IN_SIM,
  takes = {
    required("which", { fields = options(MESSAGE, { by = "delay" }).kind.fields, needs = { "from", "to", "by" } }),
  },
  run = function(net, which)
    net.world:delay_next(which.from.id, which.to.id, texts.ms(which.by), type_of(which))
    expect_message(net, "delay_next", which, function(_, is_delayed) return is_delayed end)
    net.cluster.log("the next %s from %s to %s is delayed by %s", type_of(which) or "message", which.from.id,
      which.to.id, which.by)
  end,
  sim = function(world, from, to, ms, kind) world.inner:delay_next(from, to, ms, kind) end,
  texts = { delayed = { "a message from PEER to NODE is delayed", is_minor = true } },
}

--- Holds back the messages from one node to another, until c.net:release() or heal(). The hold and its messages
-- outlast kills and restarts of both nodes. To choose the next leader, hold the "vote" messages of all other nodes.
-- They can still vote, because a vote is a "vote_reply". To keep a leader's entries from a node, hold its "append"
-- messages to that node. A new leader at once appends entries of its own term, which change no key. If no message meets
-- the hold, the run is undecided.
-- @verb c.net:hold{from=, to=, type=}
-- @tparam table which from, to (nodes), type (as in c.net:drop_next; only in sim)
fault { verb = "c.net:hold", name = "hold", between = true, feature = "net.hold", takes = { WHICH },
  run = function(net, which)
    local held <const> = { from = which.from, to = which.to, type = type_of(which) }
    table.insert(net.held, held)
    net.world.net_of_holds = net
    expect_message(net, "hold", which, function(_, _, has_held)
      if held.is_released then return held.had_any == false end
      return has_held == false
    end)
    net.world:hold(which.from.id, which.to.id, type_of(which))
    note_in_sim(net, "hold", which.from, which.to)
    net.cluster.log("messages%s from %s to %s are held back", type_of(which) and " of the type " .. which.type or "",
      which.from.id, which.to.id)
  end,
  check = function(world, _, _, kind)
    if world.virtual or not kind then return end
    failure.raise {
      skipped = ("the world %s does not support net.hold with a type: real nodes hold messages of all types or none")
        :format(world.name),
    }
  end,
  sim = function(world, from, to, kind) world.inner:hold(from, to, kind) end,
  real = function(world, from, to) world.active:begin(from, "hold " .. to, { "hold", to }) end,
  record = "hold",
  texts = { hold = { "messages from PEER to NODE are held back", ended_by = "release", ending = "are delivered" } },
}

-- Forgets the calls of c.net:hold for one link. Otherwise the waits of a scenario would still take it for blocked.
local function end_holds(world, from, to)
  local net <const>, others <const> = world.net_of_holds, {}
  if not net then return end
  for _, held in ipairs(net.held) do
    if held.from.id == from and held.to.id == to then
      held.is_released, held.had_any = true, select(3, world:pending(from, to))
      note_in_sim(net, "release", held.from, held.to)
    else
      table.insert(others, held)
    end
  end
  net.held = others
end

--- Ends all holds, and delivers their messages in order. To do this only for the link from node a to node b, call
-- `c.world:release(a.id, b.id)`; `n.id` is the name of a node, such as "n1".
-- @verb c.net:release()
fault { verb = "c.net:release", name = "release", between = true, takes = {},
  run = function(net)
    if not net.held[1] then return end
    for _, held in ipairs(net.held) do net.world:release(held.from.id, held.to.id) end
    net.cluster.log "the messages that were held back are delivered"
  end,
  sim = function(world, from, to)
    end_holds(world, world.ids[from], world.ids[to])
    world.inner:release(from, to)
  end,
  real = function(world, from, to)
    end_holds(world, from, to)
    world.active:finish(from, "hold " .. to, { "release", to })
  end,
  record = "release",
  texts = { release = { "the held messages from PEER to NODE are delivered" } },
}

-- ---- the other records of the simulator (src/lab/sim/trace.h), mostly from the nemesis `mixed` ----

fault { texts = {
  heal = { "all links work again" },
  old_copy = { "NODE gets an older copy of its disk" },
  fail_disk = { "NODE has a disk that fails" },
  rot = { "NODE has flipped bits on its disk" },
  rot_found = { "NODE finds damage on its disk and does not start" },
  start_cut = { "NODE loses power while it starts", is_minor = true },
  full_start = { "NODE cannot start, because its disk is full" },
  untold = { "NODE finds more log entries on its disk than it knew to be durable", is_minor = true },
  link_down = { "NODE loses its connection to PEER", is_minor = true },
} }

return M
