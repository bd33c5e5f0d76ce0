-- Interrupts copy, move and undo at each of their requests, beside another writer, and repeats them.
-- With KVSERVER_SPEC_REAL=1, the nodes and kvctl are processes, which takes minutes.
local interruptions = require "spec.support.interruptions"
local seeded = require "spec.support.seeded"

local IS_REAL <const> = os.getenv "KVSERVER_SPEC_REAL" == "1"
local ATOMIC_KEYS_MAX <const> = 64
local ALL <const> = { "plain", "flags", "binary", "guest", "shared", "plain", "flags", "ttl", "guest", "plain" }
local NATIVE <const> = { "plain", "guest", "ttl", "binary", "shared", "guest" }
local CONSUL <const> = { "flags", "plain" }
local PERMANENT <const> = { "plain", "flags", "binary" }
local LATE <const> = { "killed, request late", "response lost, duplicate late" }
local OF_LEADER <const> = { "killed, leader fails", "leader fails" }
local KILLS <const> = { "killed before", "killed after" }

local CASES <const> = {}
for _, command in ipairs { "copy", "move" } do
  for _, case in ipairs {
    { name = "one key", keys = 1, kinds = ALL, is_atomic = true },
    { name = "a few keys with leases", keys = 6, kinds = NATIVE, is_atomic = true },
    { name = "a few keys with flags", keys = 4, kinds = CONSUL, is_atomic = true, has_targets = true },
    { name = "batches of all kinds of keys", keys = 66, kinds = ALL, has_targets = true },
  } do
    case.command, CASES[#CASES + 1] = command, case
  end
end
for _, case in ipairs {
  { name = "writes", keys = 20, kinds = ALL, undoes = "writes", has_targets = true },
  { name = "writes from a saved log", keys = 12, kinds = PERMANENT, undoes = "writes", saves_log = true },
  { name = "a move", keys = 40, kinds = { "plain", "binary", "ttl", "plain", "flags", "plain" }, undoes = "move" },
  { name = "a move over other keys", keys = 24, kinds = PERMANENT, undoes = "move", has_targets = true },
} do
  case.command, CASES[#CASES + 1] = "undo", case
end

-- Runs the command with a fault, and repeats it.
local function try(world, case, run)
  local trial <const>, has_writer <const> = world:trial(case), run.has_writer
  local function assert_outcome(ended, may_conflict)
    if not ended.failure or ended.is_killed then return end
    if has_writer and case.keys == 1 and ended.failure:find "not_found" then return end -- it has deleted the source
    assert(may_conflict and ended.failure:find "condition_failed", ended.failure)
  end
  run.overwrites = case.has_targets
  assert_outcome(trial:run(run), has_writer)
  if has_writer or trial.late[1] then
    assert_outcome(trial:run { has_writer = has_writer, overwrites = case.has_targets }, true)
    trial:deliver_late()
  end
  assert_outcome(trial:run { overwrites = case.has_targets or has_writer }, false)
  trial:check()
  if case.is_atomic and not has_writer then assert.equal(1, trial.entries) end
end

describe("an interrupted command loses nothing, and its repetition completes the job: #long", function()
  for _, case in ipairs(CASES) do
    it(case.command .. " of " .. case.name, seeded.run(function(random)
      local world <close> = interruptions.world { is_real = IS_REAL, saves_log = case.saves_log }
      -- Returns whether the command has sent this request.
      local function reaches(kind, at, fault, has_writer)
        local run <const> = { [kind] = at, fault = fault, has_writer = has_writer }
        local ok <const>, why <const> = pcall(try, world, case, run)
        if ok then return run.counts[kind] >= at end
        error(("%s %d, %s, %s writer: %s"):format(kind, at, fault, has_writer and "with a" or "without a", why), 0)
      end
      local reads, writes = 0, 0
      repeat -- a read has no effect, so one kill is enough
        reads = reads + 1
        if random.chance(20) then reaches("read", reads, random.pick { "response lost", "leader fails" }, true) end
      until not reaches("read", reads, random.pick(KILLS), true)
      while reaches("write", writes + 1, "killed after", false) do
        writes = writes + 1
        reaches("write", writes, "response lost, duplicate late", false)
        for _, fault in ipairs { "killed before", "killed after", random.pick(LATE), random.pick(OF_LEADER) } do
          reaches("write", writes, fault, true)
        end
      end
      assert.is_true(reads > 2)
      assert.is_true(writes >= (case.keys > ATOMIC_KEYS_MAX and 3 or 1))
    end))
  end
end)
