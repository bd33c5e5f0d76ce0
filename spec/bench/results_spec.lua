-- The rounds and the table of `make bench`, with invented measurements.
local results = require "spec.bench.results"
local rounds = require "spec.bench.rounds"

local function new_bench(settings)
  return rounds.new {
    count = settings.count or 1, seconds = 2, scale = settings.scale or 1, is_summary = settings.is_summary,
    builds = { { name = "own" }, settings.before and { name = "before" } },
    why_absent = function(program) return program == "consul" and "consul is not installed" or nil end,
    on_row = settings.on_row or function() end, log = function() end,
  }
end

local function line_of(row)
  return results.markdown { row }:match "([^\n]*)\n$"
end

describe("the table of the benchmarks", function()
  it("has the median and the spread of an odd and of an even number of rounds", function()
    assert.same({ 2, 1, 9 }, { results.median { 9, 1, 2 } })
    assert.same({ 3, 1, 9 }, { results.median { 9, 1, 2, 4 } })
  end)

  it("writes numbers so that they are easy to read", function()
    for number, text in pairs {
      [0.456] = "0.46", [12.34] = "12.3", [99.99] = "100", [123456] = "123,456", [10000000] = "10,000,000",
      [-123.4] = "-123", [-1234] = "-1,234",
    } do
      assert.equal(text, results.number(number))
    end
  end)

  it("takes the median of the ratios of the rounds, not the ratio of the medians", function()
    assert.equal("| PUT | 200/s (100 to 900) | etcd: 100/s (10.0 to 200) | 9.00x (1.00 to 10.0) | ≥ 8x | met |",
      line_of { figure = "PUT", unit = "/s", own = { 100, 200, 900 }, peer_name = "etcd", peer = { 10, 200, 100 },
        at_least = 8 })
  end)

  it("says by how much a goal is missed, and does not fail for it", function()
    local slow <const> = { own = { 6 }, peer = { 1 }, at_least = 8 }
    assert.equal("missed by 25 %", results.verdict(slow))
    assert.equal("missed by 50 %", results.verdict { own = { 3 }, at_most = 2 })
    assert.equal("missed by 1 %", results.verdict { own = { 2.001 }, at_most = 2 })
    assert.equal("met", results.verdict { own = { 2 }, at_most = 2 })
    assert.equal("missed", results.verdict { own = { 3 }, at_most = 0 })
    assert.equal(0, results.exit_code { slow })
  end)

  it("has factors and CPU times in the summary, where a higher rate and a shorter time are both better", function()
    local rows <const> = {
      { figure = "Put", unit = "/s", own = { 800 }, peer_name = "etcd", peer = { 100 }, at_least = 9,
        cpu_us = { 20 }, peer_cpu_us = { 150 } },
      { figure = "event", unit = "ms", own = { 1 }, peer_name = "etcd", peer = { 2 } },
    }
    assert.equal("| figure | kvserver | compared with | factor | CPU per call |\n|---|---|---|---|---|\n"
      .. "| Put | 800/s | etcd: 100/s | 8.00x | 20.0 us; etcd: 150 us |\n"
      .. "| event | 1.00 ms | etcd: 2.00 ms | 2.00x |  |\n", results.markdown(rows, true))
    assert.equal(4, results.mean_factor(rows))
    assert.equal(20, results.mean_factor { { unit = "%", own = { 80 }, peer = { 4 } } })
    rows[2].peer = { absent = "etcd is not installed" }
    assert.is_nil(results.mean_factor(rows))
  end)

  it("is split into the headline figures and the groups of the manual, in the manual's order", function()
    local b <const> = new_bench { is_summary = true }
    b:row { "disk", "MB", { 4 }, group = "Footprint" }
    b:row { "crash", "ms", { 3 }, group = "Failover" }
    b:row { "event", "ms", { 2 }, group = "Latency" }
    b:row { "Put", "/s", { 1 }, group = "Throughput", is_headline = true, cpu_us = { 5 } }
    b:row { "mean", "x", { 6 } }
    local header <const> = "| figure | kvserver | compared with | factor |\n|---|---|---|---|\n"
    assert.equal(header .. "| mean | 6.00x |  |  |\n| Put | 1.00/s |  |  |\n"
      .. "\n### Throughput\n\n| figure | kvserver | compared with | factor | CPU per call |\n|---|---|---|---|---|\n"
      .. "| Put | 1.00/s |  |  | 5.00 us |\n"
      .. "\n### Latency\n\n" .. header .. "| event | 2.00 ms |  |  |\n"
      .. "\n### Failover\n\n" .. header .. "| crash | 3.00 ms |  |  |\n"
      .. "\n### Footprint\n\n" .. header .. "| disk | 4.00 MB |  |  |\n", results.grouped_markdown(b.rows))
  end)

  it("leaves out empty groups, and rejects an unknown group", function()
    assert.equal("", results.grouped_markdown {})
    assert.error_matches(function() results.grouped_markdown { { group = "Speed" } } end, "unknown group: Speed")
  end)

  it("has a column for the physical limit, if a row has one", function()
    local rows <const> = { { figure = "Put", unit = "ms", own = { 61 }, limit = { 60 } }, { figure = "other" } }
    assert.equal("| figure | kvserver | compared with | physical limit | factor |\n|---|---|---|---|---|\n"
      .. "| Put | 61.0 ms |  | 60.0 ms |  |\n| other |  |  |  |  |\n", results.markdown(rows, true))
  end)

  it("shows rounds that were not done as the slowest, and has no ratio for them", function()
    local never <const> = results.NOT_DONE
    local function line(own, peer)
      return line_of { figure = "join", unit = "s", own = own, peer_name = "etcd", peer = peer }
    end
    assert.equal("| join | not done | etcd: 30.0 s |  |  |  |", line({ never }, { 30 }))
    assert.equal("| join | 30.0 s | etcd: not done |  |  |  |", line({ 30 }, { never }))
    assert.equal("| join | 40.0 s (30.0 to not done) | etcd: not done (50.0 to not done) |  |  |  |",
      line({ 30, never, 40 }, { never, never, 50 }))
  end)

  it("shows a broken run in the summary, too", function()
    assert.matches("BROKEN: no leader", results.grouped_markdown { { figure = "put", broken = "no leader" } })
  end)

  it("keeps the reason of a broken run in its cell", function()
    assert.equal([[| put |  |  |  |  | BROKEN: a \| \<b> c |]], line_of { figure = "put", broken = "a | <b>\nc" })
  end)
end)

describe("the rounds of a benchmark", function()
  it("alternate, ignore the warm-up, and give each build its own series", function()
    local b <const>, order <const> = new_bench { count = 2, before = true }, {}
    local function run(name, seconds)
      order[#order + 1] = name .. " " .. seconds
      return { at = #order }
    end
    local got <const> = b:rounds {
      warm_up = true,
      { "own", per_build = true, run = function(seconds, build) return run(build.name, seconds) end },
      { "etcd", needs = { "etcd" }, run = function(seconds) return run("etcd", seconds) end },
    }
    assert.equal("own 1, before 1, etcd 1, own 2, before 2, etcd 2, etcd 2, before 2, own 2", table.concat(order, ", "))
    assert.same({ own = { at = { 4, 9, before = { 5, 8 } } }, etcd = { at = { 6, 7 } } }, got)
  end)

  it("compare the other build with its own baseline", function()
    local b <const> = new_bench { before = true }
    local got <const> = b:rounds { { "own", per_build = true, run = function(_, build)
      return build.name == "own" and { busy = 4, quiet = 2 } or { busy = 8, quiet = 1 }
    end } }.own
    b:row { "p99", "ms", got.busy, "quiet", got.quiet, at_most = 2 }
    assert.equal("| p99 | 4.00 ms | quiet: 2.00 ms | 2.00x | ≤ 2x | met | 8.00 ms | 8.00x | 0.50x |",
      line_of(b.rows[1]))
  end)

  it("name a peer that is not installed, and do not count its goal as met", function()
    local b <const> = new_bench {}
    local got <const> = b:rounds {
      { "own", run = function() return { rate = 500 } end }, { "consul", needs = { "consul" }, run = error },
    }
    b:row { "PUT", "/s", got.own.rate, "Consul", got.consul.rate, at_least = 5 }
    assert.equal("| PUT | 500/s | Consul: consul is not installed |  | ≥ 5x | not measured |", line_of(b.rows[1]))
    assert.equal(0, results.exit_code(b.rows))
  end)

  it("turn an error into a broken row, close the servers, and go on with the next part", function()
    local saved <const>, events <const> = {}, {}
    local b <const> = new_bench { on_row = function(rows) saved[#saved + 1] = results.verdict(rows[#rows]) end }
    local function open()
      events[#events + 1] = "open"
      return setmetatable({}, { __close = function() events[#events + 1] = "close" end })
    end
    local function good()
      b:keep("nodes", open)
      b:row { "time", "s", { 1 }, at_most = 1 }
    end
    b:run { "first", good, shares = true }
    b:run { "second", function() error(b:keep("nodes", open) and "3 requests have failed", 0) end, shares = true }
    b:run { "third", good }
    assert.same({ "met", "BROKEN: 3 requests have failed", "met" }, saved)
    assert.same({ "open", "close", "open", "close" }, events)
    assert.equal(1, results.exit_code(b.rows))
  end)

  it("neither run nor show details in the summary", function()
    for is_summary, expected in pairs { [true] = 1, [false] = 2 } do
      local b <const>, runs = new_bench { is_summary = is_summary }, 0
      local function run()
        runs = runs + 1
        return { seconds = 1 }
      end
      local got <const> = b:rounds { { "few", run = run }, { "many", detail = true, run = run } }
      b:row { "few", "s", got.few.seconds }
      b:row { "many", "s", got.many.seconds, detail = true }
      assert.same({ expected, expected }, { runs, #b.rows })
    end
  end)

  it("scale the data to whole batches", function()
    assert.equal(10000000, new_bench { scale = 10 }:keys(1000000))
    assert.equal(1000, new_bench { scale = 0.0001 }:keys(1000000))
  end)
end)
