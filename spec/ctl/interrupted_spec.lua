-- Interrupts copy, move and undo at each of their requests, beside another writer, and repeats them.
-- With KVSERVER_SPEC_REAL=1, the nodes and kvctl are processes, which takes many minutes.
local interruptions = require "spec.support.interruptions"
local seeded = require "spec.support.seeded"

local IS_REAL <const> = os.getenv "KVSERVER_SPEC_REAL" == "1"
local ATOMIC_KEYS_MAX <const> = 64
local ALL <const> = { "plain", "flags", "binary", "guest", "shared", "plain", "flags", "ttl", "guest", "plain" }
local NATIVE <const> = { "plain", "guest", "ttl", "binary", "shared", "guest" }
local CONSUL <const> = { "flags", "plain" }
local PERMANENT <const> = { "plain", "flags", "binary" }

local CASES <const> = {}
for _, command in ipairs { "copy", "move" } do
  for _, case in ipairs {
    { name = "one key", keys = 1, kinds = ALL, is_atomic = true },
    { name = "a few keys with leases", keys = 6, kinds = NATIVE, is_atomic = true },
    { name = "a few keys with flags", keys = 4, kinds = CONSUL, is_atomic = true, has_targets = true },
    { name = "a few keys of all kinds", keys = 10, kinds = ALL },
    { name = "batches of all kinds of keys", keys = 66, kinds = ALL, has_targets = true },
  } do
    case.command, CASES[#CASES + 1] = command, case
  end
end
for _, case in ipairs {
  { name = "a few writes", keys = 20, kinds = ALL, undoes = "writes", has_targets = true },
  { name = "many writes from a saved log", keys = 40, kinds = PERMANENT, undoes = "writes", saves_log = true },
  { name = "a move", keys = 30, kinds = ALL, undoes = "move" },
  { name = "a move over other keys", keys = 24, kinds = PERMANENT, undoes = "move", has_targets = true },
  { name = "such a move from a saved log", keys = 9, kinds = PERMANENT, undoes = "move", has_targets = true,
    saves_log = true },
} do
  case.command, CASES[#CASES + 1] = "undo", case
end

-- A run may fail because of the other writer, or because a move of one key has nothing left to move.
local function assert_outcome(case, run, may_conflict)
  if not run.failure or run.is_killed then return end
  if case.keys == 1 and run.failure:find "the key does not exist" then return end
  assert(may_conflict and run.failure:find "condition_failed", run.failure)
end

-- Runs the command with a fault, and repeats it.
local function try(world, case, run)
  local trial <const>, has_writer <const> = world:trial(case), run.has_writer
  run.overwrites = case.has_targets
  assert_outcome(case, trial:run(run), has_writer)
  if has_writer or trial.late[1] then
    assert_outcome(case, trial:run { has_writer = has_writer, overwrites = case.has_targets }, true)
    trial:deliver_late()
  end
  assert_outcome(case, trial:run { overwrites = case.has_targets or has_writer }, false)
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
      -- A read has no effect, so one fault is enough.
      while reaches("read", reads + 1, random.pick(interruptions.FAULTS), true) do reads = reads + 1 end
      while reaches("write", writes + 1, "killed after", false) do
        writes = writes + 1
        reaches("write", writes, "response lost, duplicate late", false)
        for _, fault in ipairs(interruptions.FAULTS) do reaches("write", writes, fault, true) end
      end
      assert.is_true(reads > 1)
      assert.is_true(writes >= (case.keys > ATOMIC_KEYS_MAX and 3 or 1))
    end))
  end
end)
