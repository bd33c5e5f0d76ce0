-- Tests the check of a snapshot (src/kvsm/kvsm_check.h) by comparing it with a restore.
local datadir = require "kvserver.datadir"
local effort = require "spec.support.effort"
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"

local LEVEL <const> = require("native.types").command_level

local function session_id(number) return ("00000000-0000-0000-0000-%012d"):format(number) end

-- Returns a snapshot with all kinds of lines that refer to each other.
local function random_snapshot(random, rounds)
  local sm <close>, apply = state_machine.open()
  apply { op = "level", level = LEVEL }
  apply { op = "time", elapsed_ms = 1000 }
  local leases <const> = {}
  for n = 1, rounds do
    local function key() return "key" .. random.int(10 * rounds) end
    local function ttl_ms() return random.int(500, 1 << random.int(10, 38)) end
    apply(state_machine.random_command(random, {}))
    leases[#leases + 1] = apply { op = "lease", ttl_ms = ttl_ms(), token = random.pick { 0, 7, 1 << 40 } }.lease
    leases[#leases + 1] = apply { op = "put", key = key(), value = "own", ttl_ms = ttl_ms() }.lease
    for _ = 1, 3 do apply { op = "put", key = key(), value = "attached", lease = random.pick(leases) } end
    apply { op = "mput_leased", entries = {
      { key = key(), value = "", ttl_ms = ttl_ms() }, { key = key(), value = "", ttl_ms = ttl_ms() },
    } }
    apply { op = "session_create", session = session_id(n), ttl_ms = 10000, delay_ms = 5000 }
    local lock <const> = { verb = "lock", key = key(), value = "", flags = n, session = session_id(n) }
    apply { op = "consul_txn", ops = { lock } }
    if n % 3 == 0 then apply { op = "session_destroy", session = session_id(n) } end
  end
  return sm:snapshot()
end

local function figures(found)
  return { found.index or found.last_applied, found.keys, found.clients, found.digest, found.keys_digest }
end

-- These two functions return the figures of a snapshot, or the error message.

local function restore(text)
  local sm <close> = state_machine.open()
  local ok <const>, why = sm:restore(text)
  return ok and figures(sm:stats()) or why
end

local function check(text, piece_bytes)
  local checker <close> = datadir.begin_check()
  for at = 1, #text, piece_bytes do
    local ok <const>, _, why = checker:feed(text:sub(at, at + piece_bytes - 1))
    if not ok then return why end
  end
  local found <const> = checker:finish()
  return found.what or figures(found)
end

describe("the check of a snapshot", function()
  it("finds the figures of a restore", seeded.run(function(random)
    for _, rounds in ipairs { 0, 1, 4, 5, 30, 300 } do
      local text <const> = random_snapshot(random, rounds)
      assert.is_table(restore(text))
      assert.same(restore(text), check(text, random.int(1, 5000)))
      for _, part in ipairs(rounds == 300 and { '"guest"', '"delayed"', '"lock_index"', '"client_id"' } or {}) do
        assert.matches(part, text, 1, true)
      end
    end
  end))

  it("gives the message of a restore if any line is missing, repeated or misplaced", seeded.run(function(random)
    local text <const> = random_snapshot(random, effort.choose(4, 12))
    for first, line, after in text:gmatch "()([^\n]*\n)()" do
      local before <const>, rest <const> = text:sub(1, first - 1), text:sub(after)
      for _, damaged in ipairs { before .. rest, before .. line .. line .. rest, line .. before .. rest } do
        assert.same(restore(damaged), check(damaged, #text))
      end
      assert.is_string(check(before .. rest, #text))
    end
  end))

  it("refuses two clients with the same last index", function()
    local sm <close>, apply = state_machine.open()
    for _, id in ipairs { "a", "b", "c" } do apply { op = "put", key = "k", value = "", client_id = id, seq = 1 } end
    local text <const> = sm:snapshot():gsub('"last_seq":1,"last_index":3', '"last_seq":1,"last_index":1')
    assert.equal("line 5: last_index: another client has the same last_index", check(text, #text))
  end)
end)
