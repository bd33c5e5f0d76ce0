-- Tests the upper bound on the size of a snapshot (src/kvsm/snapshot_size.h).
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"

local FRAME_BYTES <const> = 534
local LONG_TTL_MS <const> = 10 * 365 * 24 * 3600 * 1000

-- Asserts that the bound holds, and that it is at most `factor` times too high.
local function assert_bound(sm, factor)
  local bytes <const>, bound <const> = #sm:snapshot(), sm:snapshot_bytes_max()
  assert.is_true(bound >= bytes and bound <= factor * bytes + FRAME_BYTES, ("%d for %d bytes"):format(bound, bytes))
end

local function session_id(number) return ("00000000-0000-0000-0000-%012d"):format(number) end

describe("the bound on the size of a snapshot", function()
  it("counts every byte of a value as it is written, at any position", function()
    local sm <close>, apply = state_machine.open()
    sm:apply_noop(100000)
    local function slack(value)
      apply { op = "put", key = "k", value = value }
      return sm:snapshot_bytes_max() - #sm:snapshot()
    end
    local expected <const> = slack ""
    for byte = 0, 255 do assert.equal(expected, slack(string.char(byte):rep(33)), "byte " .. byte) end
    for _, special in ipairs { '"', "\\", "\n", "\0", "\v", "ä", "\255" } do
      for length = 0, 34 do
        for before = 0, length do
          assert.equal(expected, slack(("a"):rep(before) .. special .. ("a"):rep(length - before)))
        end
      end
    end
  end)

  it("holds for leases, sessions, locks, lock delays and clients, and falls when they end", function()
    local sm <close>, apply = state_machine.open()
    local odd <const> = ("\1"):rep(50)
    local function for_many(command_of)
      for number = 1, 200 do assert.is_nil(apply(command_of(number)).err_msg) end
      assert_bound(sm, 1.5)
    end
    for_many(function(n) return { op = "session_create", session = session_id(n), ttl_ms = 10000, delay_ms = 50 } end)
    for_many(function(n)
      return { op = "session_create", session = session_id(1000 + n), ttl_ms = 10000, name = odd, node = odd }
    end)
    for_many(function(n)
      return { op = "consul_txn",
        ops = { { verb = "lock", key = odd .. n, value = "", flags = math.maxinteger, session = session_id(n) } } }
    end)
    for_many(function(n) return { op = "session_destroy", session = session_id(n) } end)
    for_many(function(n) return { op = "put", key = "t" .. n, value = "", ttl_ms = LONG_TTL_MS, token = 7 } end)
    for_many(function(n) return { op = "delete", key = "t" .. n } end)
    for_many(function(n) return { op = "delete", key = odd .. n } end)
    for _ = 1, 21 do apply { op = "time", elapsed_ms = 1000 } end
    assert.equal(FRAME_BYTES, sm:snapshot_bytes_max())
    for_many(function(n)
      return { op = "put", key = "k", value = "", client_id = odd .. n, seq = math.maxinteger, fingerprint = 1 }
    end)
  end)

  it("holds for keys that store the number of their writes", function()
    local sm <close>, apply = state_machine.open()
    apply { op = "level", level = 7 }
    local entries <const> = {}
    for n = 1, 3000 do entries[n] = { key = "k" .. n % 300, value = "" } end
    apply { op = "mput", entries = entries }
    assert_bound(sm, 1.5)
  end)

  it("holds after random commands, and is the same after a restore", seeded.run(function(random)
    local sm <close>, apply = state_machine.open()
    for _ = 1, 30 do
      for _ = 1, 20 do apply(state_machine.random_command(random, {})) end
      assert_bound(sm, 3)
      local restored <close> = state_machine.open()
      assert(restored:restore(sm:snapshot()))
      assert.equal(sm:snapshot_bytes_max(), restored:snapshot_bytes_max())
    end
  end))
end)
