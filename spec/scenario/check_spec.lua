-- Tests the checks of kvserver.check, applied to handwritten histories.
local check = require "kvserver.check"
local execution = require "kvserver.scenario.run.execution"

-- Returns an operation, with times in milliseconds. Its outcome is "ok" unless `fields` overrides the outcome.
local function op(client, kind, key, called, returned, fields)
  local one = {
    client = client, kind = kind, key = key, called = called, returned = returned, outcome = "ok", node = "n1",
    attempts = { { node = "n1", at = called, response = "ok" } },
  }
  for name, value in pairs(fields or {}) do one[name] = value end
  return one
end

local function history(...)
  local list = { ... }
  for i, one in ipairs(list) do one.id = i end
  return list
end

local function explanation(f, ...)
  local ok, why = pcall(f, ...)
  assert.is_false(ok)
  return why.failed or error(why, 0)
end

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert(text:find(part, 1, true), ("%q is missing in:\n%s"):format(part, text))
  end
end

describe("check.linearizable", function()
  it("passes when each operation can have taken effect at one moment between its call and its return", function()
    check.linearizable(history(
      op("c1", "put", "k", 0, 10, { value = "a" }), op("c2", "get", "k", 5, 8, { saw = "a" }),
      op("c2", "get", "k", 20, 30, { saw = "a" }),
      op("c1", "cas", "k", 40, 50, { expected = "a", value = "b", saw = true }),
      op("c1", "cas", "k", 60, 70, { expected = "a", value = "c", saw = false }),
      op("c2", "delete", "k", 80, 90, { saw = true }), op("c2", "get", "k", 95, 99)))
  end)

  it("passes when a write with an unknown outcome took effect later or had no effect", function()
    local lost = op("c1", "put", "k", 0, nil, { value = "a", outcome = "unknown" })
    check.linearizable(history(lost, op("c2", "get", "k", 10, 20), op("c2", "get", "k", 30, 40, { saw = "a" })))
    check.linearizable(history(lost, op("c2", "get", "k", 10, 20), op("c2", "get", "k", 30, 40)))
  end)

  it("explains a stale read: its value, the writer of that value, and the expected value", function()
    local why <const> = explanation(check.linearizable, history(
      op("c1", "put", "k", 0, 10, { value = "a" }), op("c1", "put", "k", 20, 30, { value = "b" }),
      op("c2", "get", "k", 40, 50, { saw = "a", node = "n3" })))
    has(why, "not linearizable", "get k by c2, 40.0 to 50.0 ms: saw a at n3", "the value of k could only be b",
      "the returned value was written by put k = a by c1", "b was written by put k = b by c1", "> ")
  end)

  it("reports a read of a value that was never written", function()
    has(explanation(check.linearizable, history(op("c1", "get", "k", 0, 10, { saw = "ghost" }))),
      "no operation wrote the returned value", "the value of k could only be nothing")
  end)

  it("fails when a rejected write is visible", function()
    explanation(check.linearizable, history(
      op("c1", "put", "k", 0, 10, { value = "a", outcome = "fail" }), op("c2", "get", "k", 20, 30, { saw = "a" })))
  end)

  it("escapes binary values and shortens long values", function()
    local long <const> = ("ä"):rep(30)
    local why <const> = explanation(check.linearizable, history(
      op("c1", "put", "k", 0, 10, { value = long }), op("c2", "get", "k", 20, 30, { saw = "\255" })))
    has(why, "get k by c2, 20.0 to 30.0 ms: saw \\xff at n1", ("put k = %s..."):format(("ä"):rep(10)))
  end)

  it("leaves the scenario undecided when the search takes too long #long", function()
    local list = {}
    for i = 1, 24 do list[i] = op("c" .. i, "put", "k", 0, 1000, { value = "v" .. i }) end
    list[25] = op("r", "get", "k", 1001, 1002, { saw = "ghost" })
    local function check_all() check.linearizable(history(table.unpack(list))) end
    local result = execution.run("a scenario", { nodes = 1 }, check_all, { world = "sim", seed = 1 })
    result.cluster:destroy()
    assert.same({ "undecided", "the history is too complex to be checked in time" }, { result.verdict, result.why })
  end)

  it("ignores reads that are allowed to be stale", function()
    check.linearizable(history(
      op("c1", "put", "k", 0, 10, { value = "a" }), op("c2", "get", "k", 20, 30, { stale = true })))
  end)
end)

describe("check.exactly_once", function()
  it("passes when an overwritten value is not read again", function()
    check.exactly_once(history(
      op("c1", "put", "k", 0, 5, { value = "a" }), op("c2", "get", "k", 10, 15, { saw = "a" }),
      op("c1", "put", "k", 20, 25, { value = "b" }), op("c2", "get", "k", 30, 35, { saw = "b" })))
  end)

  it("passes when the reads overlap, because overlapping reads have no order", function()
    check.exactly_once(history(
      op("c2", "get", "k", 10, 30, { saw = "a" }), op("c3", "get", "k", 12, 40, { saw = "b" }),
      op("c4", "get", "k", 14, 50, { saw = "a" })))
    check.exactly_once(history(
      op("c2", "get", "k", 0, 5, { saw = "a" }), op("c3", "get", "k", 10, 30, { saw = "b" }),
      op("c4", "get", "k", 12, 40, { saw = "a" })))
  end)

  it("names the overwritten value that was read again, and lists all attempts of the write of this value", function()
    local writer = op("c1", "put", "k", 0, 5, { value = "a", attempts = {
      { node = "n1", at = 0, response = "timeout" }, { node = "n2", at = 3, response = "ok" },
    } })
    local why <const> = explanation(check.exactly_once, history(
      writer, op("c2", "get", "k", 10, 15, { saw = "a" }), op("c3", "put", "k", 20, 25, { value = "b" }),
      op("c2", "get", "k", 30, 35, { saw = "b" }), op("c2", "get", "k", 40, 45, { saw = "a" })))
    has(why, "a write took effect twice: the value of k was a, then b, and then a again", "put k = a by c1",
      "requests to n1: timeout, n2: ok")
  end)
end)

describe("check.exactly_once for a cas", function()
  local function cas(called, saw, fields)
    local one = op("c1", "cas", "k", called, called + 5, { expected = "a", value = "b", saw = saw })
    for name, value in pairs(fields or {}) do one[name] = value end
    return one
  end

  it("passes when the old value is read before the cas, and the new value after it", function()
    check.exactly_once(history(
      op("c2", "get", "k", 0, 5, { saw = "a" }), cas(10, true), op("c2", "get", "k", 20, 25, { saw = "b" })))
  end)

  it("passes when a concurrent read returns the old value", function()
    check.exactly_once(history(cas(10, true), op("c2", "get", "k", 12, 30, { saw = "a" })))
  end)

  it("reports a failed cas whose new value was read", function()
    has(explanation(check.exactly_once, history(cas(10, false), op("c2", "get", "k", 20, 25, { saw = "b" }))),
      "a write took effect twice: cas k: a -> b was refused, but a read returned its new value", "read: get k by c2")
  end)

  it("reports a successful cas if a later read returns the old value", function()
    has(explanation(check.exactly_once, history(cas(10, true), op("c2", "get", "k", 20, 25, { saw = "a" }))),
      "a write took effect twice: cas k: a -> b replaced a value that a later read returned again",
      "read: get k by c2")
  end)

  it("reports two concurrent cas that have both replaced the same value", function()
    has(explanation(check.exactly_once, history(cas(10, true), cas(12, true, { client = "c2", value = "c" }))),
      "cas k: a -> c replaced a value that another cas replaced, too")
  end)

  it("ignores other keys, stale reads, and a cas with an unknown outcome", function()
    check.exactly_once(history(cas(10, nil, { outcome = "unknown" }), op("c2", "get", "k", 20, 25, { saw = "b" })))
    check.exactly_once(history(cas(10, true), op("c2", "get", "l", 20, 25, { saw = "a" })))
    check.exactly_once(history(cas(10, true), op("c2", "get", "k", 20, 25, { saw = "a", stale = true })))
  end)
end)

describe("check.no_acked_write_lost", function()
  -- Adds a cluster to a history. A client of this cluster reads the value `values[key]` for each key.
  local function with_end(list, values)
    list.cluster = {
      client = function()
        return { get = function(_, key) return { outcome = "ok", value = values[key] } end }
      end,
    }
    return list
  end

  it("passes when the key has the value of the last write, or of a write that may have taken effect later", function()
    local first <const> = op("c1", "put", "k", 0, 10, { value = "a" })
    local beside <const> = op("c2", "put", "k", 5, 15, { value = "b" })
    local unknown <const> = op("c3", "put", "k", 2, nil, { value = "c", outcome = "unknown" })
    for _, value in ipairs { "a", "b", "c" } do
      check.no_acked_write_lost(with_end(history(first, beside, unknown), { k = value }))
    end
  end)

  it("names the lost write, and the earlier write whose value the key has", function()
    local why <const> = explanation(check.no_acked_write_lost, with_end(history(
      op("c1", "put", "k", 0, 10, { value = "a" }), op("c1", "put", "k", 20, 30, { value = "b" })), { k = "a" }))
    has(why, "an acknowledged write is lost: the final value of k is a", "lost: put k = b by c1",
      "found: put k = a by c1")
  end)

  it("fails when the key has no value", function()
    has(explanation(check.no_acked_write_lost, with_end(history(op("c1", "put", "k", 0, 10, { value = "a" })), {})),
      "the final value of k is nothing")
  end)

  local function unknown_put(key)
    return op("c1", "put", key, 0, nil, { value = "a", outcome = "unknown" })
  end

  -- Returns the keys that the check reads in a history in which each key has the value "a".
  local function keys_read(list)
    local keys <const> = {}
    local function get(_, key)
      keys[#keys + 1] = key
      return { outcome = "ok", value = "a" }
    end
    list.cluster = { client = function() return { get = get } end }
    check.no_acked_write_lost(list)
    return keys
  end

  it("does not read a key that has only writes with an unknown outcome", function()
    assert.same({ "k" }, keys_read(history(unknown_put "j", op("c2", "put", "k", 0, 10, { value = "a" }))))
  end)

  it("reads such a key if a read has shown it, or if a write was refused, for the checks that follow", function()
    assert.same({ "k", "refused", "shown" }, keys_read(history(
      op("c2", "put", "k", 0, 10, { value = "a" }),
      unknown_put "shown", op("c2", "get", "shown", 20, 30, { saw = "a" }),
      unknown_put "refused", op("c2", "put", "refused", 40, 50, { value = "b", outcome = "fail" }))))
  end)

  it("fails for a cluster that answers nothing, even if it has acknowledged no write", function()
    local list <const> = history(unknown_put "k")
    list.cluster = { client = function() return { get = function() return { outcome = "fail" } end } end }
    has(explanation(check.no_acked_write_lost, list), "the final value of k cannot be read")
  end)

  it("does not expect a value after a rejected write or a delete", function()
    check.no_acked_write_lost(with_end(history(
      op("c1", "put", "k", 0, 10, { value = "a", outcome = "fail" }),
      op("c1", "cas", "l", 0, 10, { value = "a", saw = false }),
      op("c1", "put", "m", 0, 10, { value = "a" }), op("c1", "delete", "m", 20, 30, { saw = true })), {}))
  end)
end)

describe("check.availability", function()
  local answered <const> = history(
    op("c1", "put", "k", 0, 100), op("c1", "get", "k", 100, 900), op("c1", "put", "k", 900, 1000),
    op("c1", "put", "k", 950, 1500, { outcome = "fail" }))

  it("returns the longest time without a response", function()
    assert.equal(800, check.availability(answered, { max_gap = "1s" }))
    assert.equal(500, check.availability(answered, { max_gap = "1s", kind = "put" }))
  end)

  it("fails when the time without a response is too long, and reports when that time began", function()
    has(explanation(check.availability, answered, { max_gap = "500ms" }), "for 800 ms, from 100.0 ms on", "500ms")
  end)

  it("fails when no operation got a response", function()
    explanation(check.availability, history(), { max_gap = "500ms" })
  end)
end)
