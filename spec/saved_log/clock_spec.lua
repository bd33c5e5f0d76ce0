-- Tests that the times of a saved log do not depend on one clock.
local clock = require "kvserver.admin.saved_log.clock"
local clocks = require "kvserver.admin.clocks"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local remote = require "kvserver.tools.session.remote"
local report = require "kvserver.admin.saved_log.report"
local saved_log = require "spec.support.saved_log"
local timeline = require "kvserver.admin.saved_log.timeline"
local times = require "kvserver.base.times"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local HOUR_MS <const>, YEAR_MS <const> = 3600000, 365 * times.DAY_MS
local refusal <const> = saved_log.refusal

describe("the median of clocks", function()
  local function median(own_ms, ...)
    local readings <const> = {}
    for i, ms in ipairs { ... } do readings[i] = { least_ms = ms - 10, most_ms = ms } end
    return clock.median(own_ms, readings)
  end

  it("is a right clock if only one is wrong", function()
    for _, wrong_ms in ipairs { -YEAR_MS, -1500, 1500, YEAR_MS } do
      assert.same({ 0, 0, 0, 0 }, {
        median(wrong_ms, 0, 0), median(0, wrong_ms, 0), median(wrong_ms, 0, 0, 0), median(0, 0, wrong_ms, 0),
      })
    end
  end)

  it("needs a majority within 2 s, and is the later of two", function()
    assert.same({ 2000, 0, 1500 }, { median(0, 2000), median(0, -2000), median(0, 1500, 3000) })
    assert.same({}, { median(0, 2001), median(0, -2001), median(0, 0, YEAR_MS, YEAR_MS), median(0, 2500, 5000) })
  end)

  it("is the own clock if that is within the range of a coarse reading", function()
    local reading <const> = clocks.reading("n1", "Thu, 01 Jan 1970 00:00:10 GMT", 0, 0)
    assert.same({ 10300, 11000 }, { clock.median(10300, { reading }), clock.median(0, { reading, reading }) })
  end)
end)

describe("the clock of a saved log", function()
  -- Returns by how many whole hours the agreed time is ahead of the true one; nil if there is none.
  local function hours_ahead(agreed, id, polled_ms)
    local true_ms <const> = times.now() - clock.monotonic_ms()
    local offset_ms <const> = agreed:offset(id, 1, { name = "the node", least_ms = polled_ms, most_ms = polled_ms })
    return offset_ms and (offset_ms - true_ms + HOUR_MS // 2) // HOUR_MS
  end

  it("asks the members behind one endpoint, and again at once if a poll shows a jump #long", function()
    local c <close>, errors_ms <const> = nodes.cluster(), {}
    local node <close> = assert(remote.new(c.peers.n1, { retry_ms = 60000 }))
    assert(node:http():put("a", "1").ok) -- only a cluster with a committed entry has an id
    for _, server in pairs(c.servers) do wait_until(function() return server:stats().keys == 1 end) end
    local id <const> = assert(node:http():cluster()) and node:http().last_cluster
    local _ <close> = saved_log.replace(clocks, "reading", function(read, name, ...)
      local reading <const>, ms <const> = read(name, ...), errors_ms[name] or 0
      return { name = name, least_ms = reading.least_ms + ms, most_ms = reading.most_ms + ms }
    end)
    local agreed <close> = clock.open(node)
    errors_ms.n1 = YEAR_MS
    assert.equal(0, hours_ahead(agreed, id, 0))
    errors_ms.n1, errors_ms.n2, errors_ms.n3 = HOUR_MS, HOUR_MS, HOUR_MS
    assert.equal(1, hours_ahead(agreed, id, HOUR_MS))
    errors_ms.n1, errors_ms.n2, errors_ms.n3 = 0, 0, 0 -- no poll shows this, so only a later survey does
    wait_until(function() return hours_ahead(agreed, id, HOUR_MS) == 0 end)
  end)

  it("counts a node with two addresses once, and no node of another cluster", function()
    local _ <close> = virtual_time.start() -- a member has only a second to respond
    local own <close> = http.node()
    local other <close> = http.node()
    local port <const> = own.server:port()
    local node <close> = assert(remote.new(("127.0.0.1:%d,127.1:%d,127.0.0.1:%d"):format(port, port,
      other.server:port()), { retry_ms = 60000 }))
    local agreed <close> = clock.open(node)
    assert.equal(0, hours_ahead(agreed, own:ask("GET /healthz").headers["x-cluster"], 0))
    assert.equal(1, #agreed.readings)
  end)

  it("uses the clock of the poll if no member responds", function()
    local own <close> = http.node()
    local node <close> = assert(remote.new(own:url(), { retry_ms = 60000 }))
    local agreed <close> = clock.open(node)
    local _ <close> = saved_log.capture_warnings()
    assert.is_nil(hours_ahead(agreed, "another cluster", 0))
  end)

  it("gets the milliseconds of a node's clock", function()
    local node <close> = http.node()
    local before_ms <const> = times.now()
    local clock_ms <const> = tonumber(node:ask("GET /healthz").headers["x-clock-ms"])
    assert.is_true(before_ms <= clock_ms and clock_ms <= times.now())
    assert.same({ name = "n1", least_ms = 4980, most_ms = 4991 }, clocks.reading("n1", nil, 10, 20, "5000"))
  end)
end)

describe("a period in which the clocks disagree", function()
  local function wait_untimed(w)
    w:wait(function()
      local list <const> = w:catalog().files
      return list[#list].ending.time_ms == timeline.NO_TIME
    end)
  end

  for _, field in ipairs { "own_error_ms", "node_error_ms" } do
    for _, error_ms in ipairs { YEAR_MS, -YEAR_MS } do
      it(("is restorable only by index, with %s = %d #long"):format(field, error_ms), function()
        local w <close> = saved_log.world()
        w:follow()
        w:save(w.node:put("a", "1"))
        local before <const> = w:saved_moment()
        w[field] = error_ms
        wait_untimed(w)
        local index <const>, during_ms <const> = w:save(w.node:put("a", "2")), w.real_now()
        assert.is_true(w:has_warned "no majority of the clocks agrees within 2 s .* only by index")
        assert.same({ a = "2" }, w:keys())
        assert.matches("the clocks disagreed from index", refusal(w.keys, w, times.text(during_ms)))
        w[field] = 0
        w:saved_moment()
        w:save(w.node:put("a", "3"))
        local after <const> = w:saved_moment()
        assert.is_true(w:has_warned "the clocks agree again")
        assert.same({ { a = "1" }, { a = "2" }, { a = "3" } }, { w:keys(before), w:keys(index), w:keys(after) })
        assert.matches("the clocks disagreed from index", refusal(w.keys, w, times.text(during_ms)))
        assert.matches("outside the saved ranges", refusal(w.keys, w, times.text(during_ms + error_ms)))
        local changes <const> = saved_log.changes(w.path, times.text(during_ms))
        assert.same({ "2", "unknown", "3" }, { changes[1].value, changes[1].time, changes[2].value })
        local found <const> = w:inspect()
        assert.same({ true, { { folder = w:folder(), first_index = index - 1, last_index = index } } },
          { found.ok, found.untimed })
        assert.matches(("only by index, because the clocks disagreed: index %d to %d"):format(index - 1, index),
          report.text(found))
      end)
    end
  end

  it("does not let a start with a wrong clock cover the future", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save(w.node:put("a", "1"))
    w:stop_following()
    w.own_error_ms = YEAR_MS
    w:follow()
    wait_untimed(w)
    w:stop_following()
    w.own_error_ms = 0
    w:follow()
    w:saved_moment() -- the times are known again
    assert.same({ a = "1" }, w:keys(w:saved_moment()))
    assert.matches("outside the saved ranges", refusal(w.keys, w, times.text(times.now() + HOUR_MS)))
  end)
end)

describe("--keep", function()
  it("deletes nothing because of the jumps of one clock #long", function()
    local w <close> = saved_log.world()
    w:follow { keep = 2 }
    local index <const> = w:save(w.node:put("a", "1"))
    for days = 2, 8, 2 do
      local later <const> = w:save(w.node:put("a", "later"))
      w.own_error_ms = days * times.DAY_MS
      w:wait(function()
        local list <const> = w:catalog().backups
        return list[#list].index == later
      end)
    end
    assert.same({ { a = "1" }, {} }, { w:keys(index), w.deleted })
  end)
end)

describe("the time of a saved log", function()
  it("stands still after a small step back, so that no moment occurs twice #long", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save(w.node:put("a", "1"))
    local moment <const> = w:saved_moment()
    w.step_ms = -1500
    w:save(w.node:put("a", "2"))
    w:wait(function() return times.now() > times.parse(moment) end)
    w:saved_moment()
    assert.same({ a = "1" }, w:keys(moment))
  end)

  it("follows the members after this machine was suspended #long", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save(w.node:put("a", "1"))
    w.step_ms = HOUR_MS
    local index <const> = w:save(w.node:put("a", "2"))
    local change <const> = saved_log.changes(w.path, tostring(index))[1]
    assert.is_true(times.parse(change.time) > w.real_now() + HOUR_MS // 2)
    assert.is_false(w:has_warned "no majority")
  end)
end)
