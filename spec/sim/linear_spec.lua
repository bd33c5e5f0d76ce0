local linear = require "kvserver.linear"
local sim = require "kvserver.sim"

-- Returns an operation on the key k. The operation is successful, unless `fields` sets a different outcome.
local function op(client, kind, called, returned, fields)
  local operation = { client = client, kind = kind, key = "k", outcome = "ok", called = called, returned = returned }
  for name, value in pairs(fields or {}) do operation[name] = value end
  return operation
end

local function put(client, called, returned, value)
  return op(client, "put", called, returned, { value = value })
end

local function get(client, called, returned, saw)
  return op(client, "get", called, returned, { saw = saw })
end

describe("the check for linearizability", function()
  it("passes for an empty history", function()
    assert.equal("pass", linear.check {})
  end)

  it("passes when each read sees the last write", function()
    assert.equal("pass", linear.check { get("a", 0, 1), put("a", 2, 3, "1"), get("b", 4, 5, "1") })
  end)

  it("fails on a stale read, and reports the possible values", function()
    local verdict, why = linear.check { put("a", 0, 1, "old"), put("a", 2, 3, "new"), get("b", 4, 5, "old") }
    assert.equal("fail", verdict)
    assert.equal("get of k by b, called at 4, returned at 5, saw old; it could have seen new", why)
  end)

  it("fails on a read of a value that was never written", function()
    local verdict, why = linear.check { put("a", 0, 1, "1"), get("b", 2, 3, "2") }
    assert.equal("fail", verdict)
    assert.matches("saw 2; it could have seen 1$", why)
  end)

  it("fails on a lost write: a later read finds nothing", function()
    local verdict, why = linear.check { put("a", 0, 1, "1"), get("b", 2, 3) }
    assert.equal("fail", verdict)
    assert.matches("saw nothing; it could have seen 1$", why)
  end)

  it("fails when two reads after two concurrent writes return different values", function()
    assert.equal("fail", (linear.check {
      put("a", 0, 10, "1"), put("b", 0, 10, "2"), get("c", 11, 12, "1"), get("c", 13, 14, "2"),
    }))
  end)

  it("allows reads of the old value during a write, but not after a read of the new value", function()
    assert.equal("pass", linear.check { put("a", 0, 1, "1"), put("a", 2, 9, "2"), get("b", 3, 4, "1"),
      get("b", 5, 6, "2") })
    assert.equal("fail", (linear.check { put("a", 0, 1, "1"), put("a", 2, 9, "2"), get("b", 3, 4, "2"),
      get("b", 5, 6, "1") }))
  end)

  it("fails on a lost update: two cas operations with the same expected value both succeed", function()
    local function cas(client, called, returned, value)
      return op(client, "cas", called, returned, { expected = "0", value = value, saw = true })
    end
    local verdict, why = linear.check { put("a", 0, 1, "0"), cas("a", 2, 9, "1"), cas("b", 2, 9, "2") }
    assert.equal("fail", verdict)
    assert.matches("cas of k by [ab], .* found 0; it could have seen [12]", why)
  end)

  it("fails on a write that is applied twice: an overwritten value comes back", function()
    assert.equal("fail", (linear.check {
      put("a", 0, 1, "1"), put("b", 2, 3, "2"), get("c", 4, 5, "2"), get("c", 6, 7, "1"),
    }))
  end)

  it("allows a cas without an expected value to succeed on a missing key", function()
    assert.equal("pass", linear.check {
      op("a", "cas", 0, 1, { value = "1", saw = true }), op("a", "cas", 2, 3, { value = "2", saw = false }),
      get("b", 4, 5, "1"),
    })
  end)

  it("fails if a delete reports the wrong number of deleted keys", function()
    assert.equal("pass", linear.check { op("a", "delete", 0, 1, { saw = false }), put("a", 2, 3, "1"),
      op("a", "delete", 4, 5, { saw = true }), get("a", 6, 7) })
    assert.equal("fail", (linear.check { put("a", 2, 3, "1"), op("a", "delete", 4, 5, { saw = false }) }))
  end)

  it("allows a write with an unknown outcome to take effect late, or never", function()
    local unknown = op("a", "put", 0, nil, { value = "1", outcome = "unknown" })
    assert.equal("pass", linear.check { unknown, get("b", 2, 3), get("b", 100, 101, "1") })
    assert.equal("pass", linear.check { unknown, get("b", 2, 3), get("b", 100, 101) })
    assert.equal("fail", (linear.check { unknown, get("b", 2, 3, "1"), get("b", 100, 101) }))
  end)

  it("does not allow a write with an unknown outcome to take effect before it was invoked", function()
    assert.equal("fail", (linear.check {
      get("b", 0, 1, "1"), op("a", "put", 2, nil, { value = "1", outcome = "unknown" }),
    }))
  end)

  it("ignores operations that failed", function()
    assert.equal("pass", linear.check { op("a", "put", 0, 1, { value = "1", outcome = "fail" }), get("b", 2, 3) })
  end)

  it("checks each key separately", function()
    local other = get("b", 4, 5, "old")
    other.key = "other"
    assert.equal("fail", (linear.check { put("a", 0, 1, "old"), put("a", 2, 3, "new"), other }))
    local history = { put("a", 0, 1, "old"), put("a", 2, 3, "new") }
    history[3] = op("b", "put", 0, 1, { value = "old" })
    history[3].key, history[4] = "other", other
    assert.equal("pass", linear.check(history))
  end)

  it("is undecided after the maximum number of steps", function()
    local history = {}
    for i = 1, 12 do history[i] = put("c" .. i, 0, 100, i) end
    history[13] = get("r", 101, 102, 99)
    assert.equal("undecided", (linear.check(history, 50)))
    assert.equal("fail", (linear.check(history)))
  end)

  it("decides long histories with many clients quickly", function()
    local history, now, last = {}, 0, nil
    for i = 1, 5000 do
      local called = now
      now = now + 10
      history[#history + 1] = put("w", called, now, i)
      history[#history + 1] = get("r", called, now, i % 2 == 0 and i or last)
      last = i
    end
    assert.equal("pass", linear.check(history))
  end)
end)

-- ---- random histories ----

-- Returns the result of an operation on a key that has a value and a lease, and the value and lease after it.
local function execute(operation, value, lease)
  local kind = operation.kind
  if kind == "get" then return value, value, lease end
  if kind == "put" then return nil, operation.value, operation.lease end
  if kind == "delete" then return value ~= nil, nil, nil end
  if kind == "expire" then
    if lease == operation.lease then return nil, nil, nil end
    return nil, value, lease
  end
  if value == operation.expected then return true, operation.value, operation.lease end
  return false, value, lease
end

-- Returns a linearizable history, in the order in which its operations take effect. Fields of `shape`:
--   count, unknown  the number of operations, and of unknown writes
--   within          the unknown writes are among this many first operations (default: all)
--   kinds           the kinds of writes
--   values          the number of different values (default: each write has its own)
--   overlap         about this many operations overlap
--   delay           an unknown write is called up to this many operations before it takes effect, if it ever does
--   leases          the number of different leases (default: none)
local function correct_history(random, shape)
  local history, value, lease = {}, nil, nil
  local unknown_left, within = shape.unknown, shape.within or shape.count
  for i = 1, shape.count do
    local is_unknown = unknown_left > 0 and random(within - i + 1) <= unknown_left
    local kind = (is_unknown or random(2) == 1) and shape.kinds[random(#shape.kinds)] or "get"
    local operation = op("c" .. i, kind, 10 * (i + shape.delay + shape.overlap) - random(0, 5 * shape.overlap))
    operation.returned = 10 * (i + shape.delay + shape.overlap) + random(0, 5 * shape.overlap)
    if kind == "put" or kind == "cas" then operation.value = shape.values and random(shape.values) or i end
    if kind == "cas" then operation.expected = value end
    if kind == "cas" and random(3) == 1 then operation.expected = random(shape.values or i) end
    if shape.leases and (kind == "expire" or random(2) == 1) then operation.lease = random(shape.leases) end
    if is_unknown then
      unknown_left = unknown_left - 1
      operation.outcome, operation.called = "unknown", operation.called - 10 * random(0, shape.delay)
    end
    if not is_unknown or random(3) > 1 then operation.saw, value, lease = execute(operation, value, lease) end
    history[i] = operation
  end
  return history
end

-- Appends operations that run one after the other, after all operations of the history. Returns the last one.
local function append(history, ...)
  local now = 0
  for _, operation in ipairs(history) do now = math.max(now, operation.returned) end
  for i, operation in ipairs { ... } do
    operation.called, operation.returned = now + 2 * i - 1, now + 2 * i
    history[#history + 1] = operation
  end
  return history[#history]
end

local function unknown_put(value)
  return op("u", "put", 0, 0, { value = value, outcome = "unknown" })
end

describe("the check for linearizability with many unknown writes", function()
  local STEPS <const> = 1000000 -- a quarter of the default
  local MIXED <const> = { "put", "cas", "delete" }
  for name, shape in pairs {
    ["100 puts"] = { unknown = 100, kinds = { "put" } },
    ["100 early puts #long"] = { unknown = 100, within = 120, kinds = { "put" } },
    ["100 puts of 5 values #long"] = { unknown = 100, values = 5, kinds = { "put" } },
    ["400 puts #long"] = { unknown = 400, kinds = { "put" } },
    ["40 puts, cas and deletes"] = { unknown = 40, kinds = MIXED },
    ["40 early puts, cas and deletes #long"] = { unknown = 40, within = 50, kinds = MIXED },
    ["40 puts, cas and deletes of 5 values #long"] = { unknown = 40, values = 5, kinds = MIXED },
    ["40 writes with leases #long"] = { unknown = 40, leases = 5, kinds = { "put", "cas", "delete", "expire" } },
  } do
    it("passes a correct history, and finds a stale read, beside " .. name, function()
      shape.count, shape.overlap, shape.delay = 1000, 3, 20
      local history = correct_history(sim.prng(1), shape)
      append(history, put("a", 0, 0, "old"), put("a", 0, 0, "new"))
      assert.equal("pass", (linear.check(history, STEPS)))
      local stale = append(history, get("b", 0, 0, "old"))
      local verdict, _, report = linear.check(history, STEPS)
      assert.same({ "fail", stale, "new" }, { verdict, report.op, report.states[1] })
    end)
  end

  it("finds an unknown write that takes effect twice", function()
    local history = correct_history(sim.prng(1), { count = 300, unknown = 40, kinds = MIXED, overlap = 3, delay = 20 })
    local again = append(history, unknown_put("x"), get("b", 0, 0, "x"), put("a", 0, 0, "y"), get("b", 0, 0, "x"))
    local verdict, _, report = linear.check(history, STEPS)
    assert.same({ "fail", again }, { verdict, report.op })
  end)

  it("finds an unknown write that takes effect twice, beside many ways to use the others #long", function()
    local shape = { count = 1000, unknown = 100, values = 8, kinds = MIXED, overlap = 5, delay = 300 }
    local history = correct_history(sim.prng(1), shape)
    local again = append(history, unknown_put("x"), get("b", 0, 0, "x"), put("a", 0, 0, "y"), get("b", 0, 0, "x"))
    local verdict, _, report = linear.check(history)
    assert.same({ "fail", again }, { verdict, report.op })
  end)

  it("reports the first impossible result, and the values of the unknown writes that can still take effect", function()
    local history = {}
    append(history, unknown_put("spent"), unknown_put("open"), get("b", 0, 0, "spent"), put("a", 0, 0, "new"),
      get("b", 0, 0, "spent"), get("b", 0, 0, "never written"))
    assert.same({ "fail", "get of k by b, called at 9, returned at 10, saw spent; it could have seen new or open" },
      { table.unpack({ linear.check(history) }, 1, 2) })
  end)

  it("shares its steps among the keys, so that hard keys do not hide a violation", function()
    local history = {}
    for key = 1, 10 do
      for i = 1, 30 do history[#history + 1] = op(1, "put", 0, 100, { key = key, value = i }) end
      history[#history + 1] = op(2, "get", 101, 102, { key = key, saw = 99 })
    end
    local verdict, report = sim.linear(history, 5000)
    assert.equal("undecided", verdict)
    assert.near(5000, report.steps, 50)
    append(history, put("a", 0, 0, "old"), put("a", 0, 0, "new"), get("b", 0, 0, "old"))
    assert.equal("fail", (linear.check(history, 5000)))
  end)
end)

-- ---- comparison with a search of all orders ----

-- Checks a history by brute force. Tries every order that respects real time: if one operation ended before another
-- was invoked, it must come first.
local function by_definition(history)
  local earlier, required, tried = {}, 0, {} -- sets of operations are bit masks
  for i, operation in ipairs(history) do
    if operation.outcome == "ok" then required = required | 1 << i end
    earlier[i] = 0
    for j, other in ipairs(history) do
      if other.outcome == "ok" and other.returned < operation.called then earlier[i] = earlier[i] | 1 << j end
    end
  end
  local function search(taken, value, lease)
    if taken & required == required then return true end
    local state = taken << 16 | (value or 0) << 8 | (lease or 0)
    if tried[state] then return false end
    tried[state] = true
    for i, operation in ipairs(history) do
      if taken & 1 << i == 0 and taken & earlier[i] == earlier[i] then
        local saw, new_value, new_lease = execute(operation, value, lease)
        local fits = operation.outcome == "unknown" or saw == operation.saw
        if fits and search(taken | 1 << i, new_value, new_lease) then return true end
      end
    end
    return false
  end
  return search(0, nil, nil) and "pass" or "fail"
end

-- Returns a small history that is correct, or close to a correct one: wrong verdicts are most likely there.
local function random_history(random)
  local kinds = ({
    { "put", "cas", "delete" }, { "put", "cas", "cas", "cas" }, { "put", "put", "cas", "delete", "expire" },
  })[random(3)]
  local count, values = random(3, 16), random(2, 6)
  local history = correct_history(random, {
    count = count, unknown = random(0, math.min(count // 2 + 1, 7)), kinds = kinds, overlap = random(0, 5),
    values = values < 6 and values or nil, delay = random(0, 12), leases = #kinds == 5 and 2 or nil,
  })
  for _ = 1, random(0, 6) do
    local operation = history[random(count)]
    if operation.kind == "get" then
      operation.saw = history[random(count)].value
    elseif operation.kind == "cas" or operation.kind == "delete" then
      operation.saw = not operation.saw
    end
  end
  return history
end

local function compare_with_definition(seed, rounds)
  local random = sim.prng(seed)
  local counts = { pass = 0, fail = 0 }
  for round = 1, rounds do
    local history = random_history(random)
    local expected = by_definition(history)
    counts[expected] = counts[expected] + 1
    assert.equal(expected, (linear.check(history)), "history " .. round)
  end
  assert.is_true(counts.pass > rounds / 5 and counts.fail > rounds / 5, "both verdicts must occur")
end

describe("the check for linearizability of random histories", function()
  it("has the same verdict as a search of all orders of the operations", function()
    compare_with_definition(1, 300)
  end)

  it("has the same verdict as a search of all orders in many more histories #long", function()
    compare_with_definition(2, 30000)
  end)

  -- These histories are too long for a search of all orders. The check often spends an unknown write too early in them.
  it("passes correct histories that need most of their unknown writes #long", function()
    local random = sim.prng(3)
    for round = 1, 20000 do
      local history = correct_history(random, {
        count = 40, unknown = random(8, 20), kinds = { "put", "cas", "cas", "delete" }, values = random(2, 4),
        overlap = random(0, 6), delay = random(0, 40),
      })
      assert.equal("pass", (linear.check(history)), "history " .. round)
    end
  end)
end)
