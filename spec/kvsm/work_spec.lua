-- Tests the estimate of the work of a command (src/kvsm/work.h).
local etcd_txn = require "spec.support.etcd_txn"
local queries = require "native.kvsm_queries"
local state_machine = require "spec.support.state_machine"
local types = require "native.types"

describe("the estimated work", function()
  local GUESTS <const> = 500
  local sm, apply

  -- The key "job/lock" has a TTL, and its guests begin with "job/part".
  before_each(function()
    sm, apply = state_machine.open {}
    apply { op = "level", level = 8 }
    local lease <const> = apply({ op = "put", key = "job/lock", value = "v", ttl_ms = 900 }).lease
    local guests <const> = {}
    for i = 1, GUESTS do guests[i] = { key = "job/part" .. i, value = "v", lease = lease } end
    assert.is_true(apply({ op = "mput_leased", entries = guests }).ok)
  end)
  after_each(function() sm:close() end)

  local function work(command) return queries.work(sm, types.encode_command(command)) end

  local function deletions_of(prefix)
    return {
      { op = "delete_prefix", prefix = prefix, limit = 10000 },
      { op = "consul_txn", ops = { { verb = "delete-tree", key = prefix } } },
      etcd_txn { { delete = prefix, before = prefix .. "~" } },
    }
  end

  it("of deleting a prefix includes the guests that end with its keys", function()
    for _, command in ipairs(deletions_of "job/lock") do assert.near(GUESTS, work(command), 3, command.op) end
  end)

  it("of deleting a prefix counts a guest with this prefix once", function()
    for _, command in ipairs(deletions_of "job/") do assert.near(GUESTS, work(command), 3, command.op) end
  end)

  it("of deleting a guest leaves out the other guests", function()
    assert.equal(1, work { op = "delete", key = "job/part1" })
    assert.equal(3, work { op = "mdelete", keys = { "job/part1", "job/part2" } })
  end)

  it("leaves out the guests of a lease that has become an ordinary one", function()
    local lease <const> = queries.lease_after(sm, 0)
    apply { op = "put", key = "job/lock", value = "without a lease" }
    assert.is_true(apply({ op = "put", key = "job/part1", value = "again", lease = lease }).ok)
    assert.is_true(apply({ op = "put", key = "other", value = "v", lease = lease }).ok)
    assert.equal(1, work { op = "delete", key = "other" })
  end)

  it("of comparing an interval leaves out guests, because it deletes nothing", function()
    local function sized(text) return string.pack("s1", text) end
    local IF <const>, THEN <const>, VERSION <const>, TXN <const>, ELSE <const>, HAS_END <const> = 0, 1, 0, 8, 9, 4
    local function marker(kind, skipped)
      return string.char(THEN, kind, 0, 0) .. sized "" .. sized(string.pack("<I4", #skipped)) .. skipped
    end
    local comparison <const> = string.char(IF, VERSION, HAS_END, 0) .. sized "job/l" .. sized "" .. sized "job/m"
    assert.equal(5, work { op = "etcd_txn", value = marker(TXN, comparison .. marker(ELSE, "")) })
  end)
end)
