--- Damage to a file of one node, while the node is needed for a majority. Each function of `M.tasks` takes a run of
-- spec/suites/campaign.lua and a witness (witness.lua). It begins and ends with a healthy cluster. The simulator itself
-- fails the run if a node starts with a log that has lost durable records.
local M = { tasks = {} }

local WAYS <const> = { "flip", "cut", "zero", "remove", "older" }
local SEGMENT <const>, SNAPSHOT <const> = "^wal/%x+%.wal$", "%.snap$"
local WRITES <const> = 64       -- more entries than any log keeps before its snapshot
local REPAIR_MS <const> = 10000 -- time limit for a repair, without the transfers
local TRANSFERS <const> = 3     -- a member can need the damaged snapshot, its replacement, and one for damaged entries
local PIECE_MS <const> = 250    -- more than the average time for a piece of a snapshot, if pieces overtake each other
local POLL_MS <const> = 20
local QUIET_MS <const> = 300

-- Returns up to which index all running nodes have entries in their logs; at most `index`.
local function common_index(run, index)
  for node = 1, run.config.nodes do index = math.min(index, run.world:status(node).last_index or index) end
  return index
end

-- Waits for a condition that can need transfers, which are slow with the small pieces and messages of some runs. The
-- time in which a node gets old entries does not count.
local function await(run, witness, what, condition)
  local old_index <const> = witness.last_index -- the witness goes on writing, and its new entries excuse nothing
  local since_ms, bytes, reached = run.world:now(), 0, common_index(run, old_index)
  while not condition() do
    for node = 1, run.config.nodes do
      for name, size in pairs(run.world:files(node)) do
        if name:find(SNAPSHOT) then bytes = math.max(bytes, size) end
      end
    end
    local limit_ms <const> = REPAIR_MS + TRANSFERS * PIECE_MS * bytes // run.config.install_bytes
    witness:check(run.world:now() < since_ms + limit_ms, "liveness: expected %s within %d ms", what, limit_ms)
    run:sleep(POLL_MS)
    local index <const> = common_index(run, old_index)
    if index > reached then since_ms, reached = since_ms + POLL_MS, index end
  end
end

local function write_some(run, witness, count)
  local writes <const> = {}
  for i = 1, count do writes[i] = run.c.world:spawn(witness.try_put, witness, run:leader()) end
  for _, write in ipairs(writes) do write:join() end
  witness:put()
end

-- Damages a file whose name matches one of the patterns; usually the newest one. Returns its name and the way.
local function damage(run, node, patterns)
  local pattern <const>, names = patterns[run.random(#patterns)], {}
  for name in pairs(run.world:files(node.number)) do
    if name:find(pattern) then names[#names + 1] = name end
  end
  table.sort(names)
  local name <const> = names[pattern ~= "" and run.random(2) == 1 and #names or run.random(math.max(1, #names))]
  local way <const> = WAYS[run.random(#WAYS)]
  if name and run.world:damage(node.number, name, way) then return name, way end
end

-- Starts a node that is down. If it refuses its directory, it gets an empty one, as the manual says.
local function start_or_replace(run, witness, node)
  if not node:try_start() then
    run.world:wipe(node.number, "always")
    node:start()
  end
  local index <const> = witness.last_index
  await(run, witness, "every node to vote and to catch up", function()
    for number = 1, run.config.nodes do
      local status <const> = run.world:status(number)
      if not status.votes or status.last_applied < index then return false end
    end
    return true
  end)
end

--- A node ends without a power cut, and then one of its files is damaged.
function M.tasks.damage_a_stopped_node(run, witness)
  local node <const> = witness:any_node()
  run.world:keep_files(node.number)
  if run.random(4) == 1 then node:restart() end
  write_some(run, witness, run.random(10))
  if run.random(2) == 1 then node:stop() else node:kill() end
  damage(run, node, { SEGMENT, SEGMENT, "" })
  start_or_replace(run, witness, node)
end

--- A file of a running node is damaged, usually of the leader. A member that lags then needs its data, and so many
-- other nodes are down that no write succeeds without these two.
function M.tasks.damage_a_running_node(run, witness)
  local followers <const> = run.c:others(run:leader())
  local lagging <const> = followers[run.random(#followers)]
  local running <const> = run.c:others(lagging)
  lagging:stop()
  for _, node in ipairs(running) do run.world:keep_files(node.number) end
  run:sleep(1000) -- the leader keeps no entries for a member that is silent
  local needs_snapshot <const> = run.random(3) > 1
  write_some(run, witness, needs_snapshot and WRITES or run.random(10))
  for _, node in ipairs(needs_snapshot and running or {}) do witness:send(node, "POST /snapshot") end
  run:sleep(QUIET_MS)
  local leader <const> = run:leader()
  local node <const> = run.random(4) > 1 and leader or running[run.random(#running)]
  local name <const>, way <const> = damage(run, node, { needs_snapshot and SNAPSHOT or SEGMENT, SNAPSHOT, SEGMENT, "" })
  local stopped <const> = run.c:others(lagging, leader, node)
  while #stopped > (run.config.nodes - 1) // 2 do table.remove(stopped) end
  for _, other in ipairs(stopped) do other:kill() end
  lagging:start()
  -- The simulator lets the node stop only if the damage has hit data that is not in its memory.
  local function has_stopped() return node:state() ~= "up" end
  local since <const> = witness.last_index
  await(run, witness, ("a write after the damage (%s) of %s"):format(way, name), function()
    return has_stopped() or run.world:status(lagging.number).last_applied > since
  end)
  if not has_stopped() then witness:put() end
  for _, other in ipairs(stopped) do other:start() end
  if way == "remove" and name:find(SEGMENT) then -- the node must notice this by itself, unless it removes the segment
    local sequence <const> = tonumber(name:match "/(%x+)", 16)
    await(run, witness, "the repair of " .. name, function()
      local is_older_left, is_newer_there = false, false
      for other in pairs(run.world:files(node.number)) do
        local number <const> = other:find(SEGMENT) and tonumber(other:match "/(%x+)", 16)
        is_older_left = is_older_left or number and number < sequence
        is_newer_there = is_newer_there or number and number > sequence
      end
      return has_stopped() or is_newer_there and not is_older_left
    end)
  end
  node:kill()
  start_or_replace(run, witness, node)
end

return M
