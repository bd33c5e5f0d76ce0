local effort = require "spec.support.effort"
local kvsm = require "native.kvsm"
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"

local function machine(history_bytes) return state_machine.open { history_bytes = history_bytes } end

describe("the history of the state machine", function()
  it("records the changes of each command, and nothing for a command without effect", function()
    local sm <close>, apply = machine(1 << 20)
    apply { op = "put", key = "a", value = "1", client_id = "c", seq = 1 }
    apply { op = "put", key = "a", value = "2", client_id = "c", seq = 1 } -- a repeated request
    apply { op = "cas", key = "a", expected = "x", value = "3" }
    apply { op = "delete", key = "none" }
    apply { op = "cas", key = "a", expected = "1", value = "" }
    apply { op = "mput", entries = { { key = "b", value = "\0\xff" }, { key = "a", value = "4" } } }
    apply { op = "mdelete", keys = { "none", "a" } }
    sm:apply_noop(8)
    local missing <const> = { { key = "a", exists = false } }
    apply { op = "txn", ["if"] = missing, ["then"] = { { get = "b" }, { put = "a", value = "5" }, { delete = "b" } } }
    apply { op = "txn", ["if"] = missing, ["then"] = { { put = "a", value = "6" } } }
    assert.same({
      { index = 1, { key = "a", value = "1", created = 1 } },
      { index = 5, { key = "a", value = "", created = 1 } },
      { index = 6, { key = "b", value = "\0\xff", created = 6 }, { key = "a", value = "4", created = 1 } },
      { index = 7, { key = "a" } },
      { index = 9, { key = "a", value = "5", created = 9 }, { key = "b" } },
    }, sm:changes(0))
    assert.same({ { index = 9, { key = "a", value = "5", created = 9 }, { key = "b" } } }, sm:changes(7))
    assert.same({}, sm:changes(9))
    assert.same({}, sm:changes(10))
  end)

  it("records the keys that are deleted by expiry, by the release of a lease, or by delete_prefix", function()
    local sm <close>, apply = machine(1 << 20)
    apply { op = "lease", ttl_ms = 900 }
    apply { op = "mput_leased", entries = {
      { key = "a", value = "", ttl_ms = 500 }, { key = "b", value = "", lease = 1 }, { key = "c", value = "" },
    } }
    apply { op = "renew", lease = 1 }
    apply { op = "time", elapsed_ms = 501 }
    apply { op = "release", lease = 1 }
    apply { op = "release", lease = 1 }
    apply { op = "delete_prefix", prefix = "x", limit = 9 }
    apply { op = "delete_prefix", prefix = "", limit = 9 }
    apply { op = "level", level = 2 }
    assert.same({
      { index = 4, { key = "a", expired = true } }, { index = 5, { key = "b" } }, { index = 8, { key = "c" } },
    }, sm:changes(2))
  end)

  it("drops old changes at its memory limit, and all changes if a single command exceeds the limit", function()
    local sm <close>, apply = machine(1000)
    for _ = 1, 20 do apply { op = "put", key = "k", value = ("x"):rep(100) } end
    local none, first = sm:changes(0)
    assert.is_nil(none)
    assert.is_true(first > 10 and first < 18, first)
    assert.is_nil(sm:changes(first - 1))
    assert.equal(20 - first, #sm:changes(first))
    apply { op = "put", key = "k", value = ("x"):rep(5000) }
    assert.same({ nil, 21 }, { sm:changes(20) })
    apply { op = "put", key = "k", value = ("x"):rep(900) }
    assert.equal(1, #sm:changes(21))
  end)

  it("keeps its changes while it grows to its memory limit, also in the middle of a command", function()
    local sm <close>, apply = machine(2000000)
    local function value(index) return ("%04d"):format(index):rep(25000) end
    for index = 1, 30 do
      apply { op = "mput", entries = { { key = "a", value = value(index) }, { key = "b", value = value(index) } } }
      local from <const> = math.max(0, index - 8)
      local records <const> = sm:changes(from)
      assert.equal(index - from, #records)
      for _, record in ipairs(records) do
        assert.is_true(record[1].value == value(record.index) and record[2].value == value(record.index))
      end
    end
    assert.is_nil(sm:changes(19))
  end)

  it("shows a large batch only when it is completely applied", function()
    local sm <close>, apply = machine(1 << 20)
    apply { op = "put", key = "a", value = "1" }
    local entries = {}
    for i = 1, 2000 do entries[i] = { key = "k" .. i, value = "v" } end
    local batch <const> = { op = "mput", entries = entries }
    assert.is_nil(sm:apply_part(2, batch))
    assert.same({}, sm:changes(1))
    repeat until sm:apply_part(2, batch)
    assert.equal(2000, #sm:changes(1)[1])
  end)

  it("is empty after a snapshot was installed", function()
    local sm <close>, apply = machine(1 << 20)
    for _ = 1, 5 do apply { op = "put", key = "a", value = "1" } end
    local other <close>, apply_other = machine(1 << 20)
    for _ = 1, 9 do apply_other { op = "put", key = "b", value = "2" } end
    assert.is_true(sm:restore(other:snapshot()))
    assert.same({ nil, 9 }, { sm:changes(5) })
    apply { op = "delete", key = "b" }
    assert.same({ { index = 10, { key = "b" } } }, sm:changes(9))
  end)

  it("contains all changes after any index that it covers", seeded.run(function(random)
    local sm <close> = kvsm.new { clients_max = state_machine.CLIENTS_MAX, history_bytes = 3000 }
    local model <const> = state_machine.new_model()
    local states <const> = { [0] = model:copy() }
    for index = 1, effort.choose(180, 600) do
      local command = state_machine.random_command(random, model.entries)
      sm:apply(index, command)
      model:apply(index, command)
      states[index] = model:copy()
      if index % 60 == 0 then
        local checked = 0
        for from = index, 0, -1 do
          local records = sm:changes(from)
          if not records then break end
          assert.same(model.entries, state_machine.follow(states[from].entries, records))
          checked = checked + 1
        end
        assert.is_true(checked > 5, checked)
      end
    end
    state_machine.assert_agrees(model, sm)
  end))
end)
