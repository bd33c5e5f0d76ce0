-- Tests how `kvserver --test` compares the data of a run with that of the runs without faults.
local data = require "kvserver.scenario.test.data"
local directory = require "spec.support.directory"
local process = require "kvserver.process"

-- A value that begins with ~ expires.
local function data_of(values)
  local entries <const> = {}
  for key, text in pairs(values) do entries[key] = { text = text, hash = text, expires = text:find "^~" and true } end
  return entries
end

-- Returns the confirmed differences as text, and the number of runs without faults. `usual(n)` is what run n leaves.
local function differences(usual, values, budget_ms)
  local count, baseline = 0, nil
  baseline = data.baseline(function()
    count = count + 1
    baseline:add(data_of(usual(count)), 0)
  end, budget_ms or math.huge)
  baseline.run()
  local found <const> = baseline:confirm(data.compare(baseline.expected, data_of(values)) or {})
  return table.concat(data.lines(found), "\n"), count
end

describe("the comparison of data", function()
  it("names changed, missing and further keys", function()
    assert.equal("a is 2; without faults 1\nb is missing; without faults 1\nd is 1; without faults it does not exist",
      (differences(function() return { a = "1", b = "1", c = "1" } end, { a = "2", c = "1", d = "1" })))
  end)

  it("names a key that is permanent, but expires in each run without faults", function()
    assert.equal("lock is permanent; without faults it expires",
      (differences(function(n) return { lock = "~" .. n } end, { lock = "me" })))
    assert.equal("", (differences(function() return { lock = "~me" } end, {})))
    assert.equal("", (differences(function(n) return { lock = n == 3 and "me" or "~me" } end, { lock = "me" })))
  end)

  it("needs no further run for equal data, and one for other data even without time", function()
    assert.same({ "", 1 }, { differences(function() return { a = "1" } end, { a = "1" }) })
    assert.same({ "", 2 }, { differences(function(n) return { time = "t" .. n } end, { time = "t2" }, 0) })
  end)

  it("leaves out a value that differs only in a late run, but not the absence of its key", function()
    local function usual(n) return { winner = n < 9 and "alice" or "bob" } end
    assert.equal("", (differences(usual, { winner = "carol" })))
    assert.equal("winner is missing; without faults it exists", (differences(usual, {})))
  end)

  it("leaves out keys with ids and times, but not their constant neighbours, or keys elsewhere", function()
    local function usual(n)
      return { ["jobs/" .. ("x"):rep(n) .. "/log"] = "-", ["at-12:00:0" .. n] = "-", ["jobs/count"] = "1" }
    end
    assert.equal("jobs/count is 2; without faults 1\nlock is me; without faults it does not exist",
      (differences(usual, { ["jobs/y/log"] = "-", ["at-13:00:00"] = "-", ["jobs/count"] = "2", lock = "me" })))
  end)

  it("sorts binary keys by their bytes, and shows them as kvctl takes them", function()
    assert.equal("a is missing; without faults 1\n\\xff%FF is missing; without faults 1",
      (differences(function() return { ["\0%FF"] = "1", a = "1" } end, {})))
  end)

  it("finds the prefixes of binary keys with ids in their bytes", function()
    local function usual(n) return { ["\0%FF%2F%3" .. n % 10] = "-", ["\0%FE"] = "t" .. n, a = "t" .. n } end
    assert.equal("\\xff%FF%61 is 1; without faults it does not exist",
      (differences(usual, { ["\0%FF%2F%78"] = "-", ["\0%FF%61"] = "1", ["\0%FE"] = "t", a = "t" })))
    local baseline <const> = data.baseline(error, 0)
    for n = 1, 2 do baseline:add(data_of(usual(n)), 0) end
    assert.same({ "a", "\\xff%FE", "\\xff%FF%2F*" }, data.lines(baseline:left_out()))
  end)

  it("compares a key that expires only while both runs have it", function()
    assert.equal("rate is ~2; without faults ~1",
      (differences(function() return { gone = "~", rate = "~1" } end, { lock = "~", rate = "~2" })))
  end)
end)

describe("kvserver --test", function()
  local SEND <const> = 'send() { until curl -sfLo /dev/null "$KVSERVER_URL/kv/$@"; do :; done; }; '
  local VISIT <const> = [[send add -d '{"key":"visits"}']]
  local RANDOM <const> = 'send "job/$$?raw" -X PUT -d x; send "time?raw" -X PUT -d "$(date +%s%N)"; '
  local dir
  before_each(function() dir = directory.new() end)
  after_each(function() dir:remove() end)

  local function test(code, options, script)
    local args <const> = { process.self(), "--test", "--timeout", "5m", "--report", "r", table.unpack(options) }
    table.move({ "--", "sh", "-c", SEND .. script }, 1, 4, #args + 1, args)
    local done <const> = process.run { args = args, cwd = dir.path, timeout_ms = 600000 }
    assert.equal(code, done.code, done.stdout .. done.stderr)
    return done.stdout
  end

  it("fails if a retry has counted twice, and names both ways to accept this", function()
    assert.matches("left other data:\n  visits is 2; without faults 1\n.* %-%-check .* %-%-no%-same%-data\n",
      test(1, { "--fault", "lose_response:1" }, VISIT))
  end)

  it("leaves the verdict to a check, unless --same-data is given, too #long", function()
    test(0, { "--fault", "lose_response:1", "--check", "true" }, VISIT)
    assert.matches("run again: [^\n]* %-%-same%-data ",
      test(1, { "--fault", "lose_response:1", "--check", "true", "--same-data" }, VISIT))
    test(2, { "--same-data", "--no-same-data" }, VISIT)
  end)

  it("tries a program without its single fault only once if it fails there #long", function()
    test(1, { "--fault", "503:1" }, "echo >>runs; " .. VISIT .. "; exit 1")
    assert.equal("\n\n", dir:read "runs")
  end)

  it("compares the data of a program that has its own code for a success #long", function()
    test(1, { "--fault", "lose_response:1", "--allow-exit", "2" }, VISIT .. "; exit 2")
  end)

  it("is undecided if a program that leaves a long lease fails without its single fault #long", function()
    local script <const> = [[test -e $TMPDIR/once && exit 0; touch $TMPDIR/once; send "d?raw" -X PUT -d 1
      send "lock?raw&ttl=400s" -X PUT -H "If-None-Match: *" -d 1; exit 1]]
    assert.matches("a long lease is left.*UNDECIDED: no run without faults",
      test(3, { "--kill", "--fault", "kill_program:2" }, script))
  end)

  it("judges a single fault only by the exit code if it is no success #long", function()
    test(1, { "--fault", "503:1" }, VISIT .. "; exit 1")
    local needs_fault <const> = [[! curl -sf "$KVSERVER_URL/kv/add" -d '{"key":"n"}']]
    assert.matches("UNDECIDED: no run without faults .* %-%-no%-same%-data",
      test(3, { "--fault", "503:1" }, needs_fault))
    test(0, { "--fault", "503:1", "--no-same-data" }, needs_fault)
  end)

  it("shows other data with --no-same-data, but passes #long", function()
    assert.matches("PASS: .*with %-%-same%-data, such a run fails\n    visits is 2; without faults 1 %(lose_response:1",
      test(0, { "--no-same-data", "--for", "10m" }, VISIT))
  end)

  it("fails for other data, and leaves out what differs without faults #long", function()
    local output <const> = test(1, { "--for", "10m" }, VISIT .. "; " .. RANDOM)
    assert.matches("left other data:\n  visits is 2; without faults 1\n  run again: ", output)
    assert.matches("differ even without faults: time, job/*", output, 1, true)
  end)

  it("compares the data of a single fault, also after a retry, and across pages #long", function()
    local options <const> = { "--fault", "lose_response:1:POST:/kv/add" }
    test(0, options, RANDOM .. VISIT .. " -H 'Idempotency-Key: once'")
    local many <const> = [[for i in 1 2 3; do
      send mput -d "{\"entries\":[$(seq -s, -f "{\"key\":\"a $i+%g\",\"value\":\"\"}" 500)]}"; done; ]]
    assert.matches("left other data:\n  visits is 2; without faults 1\n", test(1, options, many .. VISIT))
    options[#options + 1] = "--retry"
    assert.matches("then the retry succeeded, but left other data",
      test(1, options, [[curl -sf "$KVSERVER_URL/kv/add" -d '{"key":"n"}']]))
  end)

  it("does not compare the data that an honest error leaves #long", function()
    test(0, { "--fault", "503:1", "--allow-exit", "22" },
      [[curl -sf "$KVSERVER_URL/kv/add" -d '{"key":"n"}']])
  end)

  it("is undecided if the cluster refuses every request #long", function()
    assert.matches("UNDECIDED: even without faults, the cluster refused",
      test(3, { "--for", "10m" }, 'curl -s -X PUT "$KVSERVER_URL/kv/a" -d hello; exit 0'))
  end)
end)
