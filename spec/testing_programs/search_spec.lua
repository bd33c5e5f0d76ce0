-- Tests the search of `kvserver --test` and its summary, with runs that are only functions.
local groups = require "kvserver.scenario.test.groups"
local order = require "kvserver.scenario.test.order"
local searches = require "kvserver.scenario.test.search"
local specs = require "kvserver.scenario.test.spec"
local summary = require "kvserver.scenario.test.summary"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"

local REQUESTS <const> = {
  { number = 1, method = "PUT", target = "/kv/a", node = "n1", status = 200, keys = { "a" }, writes = true },
}

local function exit(code, output)
  return { kind = "exit", code = code, output = output or "" }
end

-- Runs a search. `program(fault, runs_count, search)` returns the ending of a run that fails, and optionally false if
-- its fault has not happened. Returns the search, its findings and its summary.
local function search_with(options, program)
  local pool <const>, runs_count, search = { discard = function(_, result) result.kept = nil end }, 0, nil
  function pool.run(_, fault, _, is_cancelled)
    if is_cancelled() then return nil end
    runs_count = runs_count + 1
    local ending <const>, has_fault <const> = program(fault, runs_count, search)
    if is_cancelled() then return nil end
    return {
      verdict = ending and "fail" or "pass", why = ending and "it failed", ending = ending, kept = "r",
      has_fault = fault.kind ~= nil and has_fault ~= false, replay = specs.text(fault),
      requests = options.requests or REQUESTS, wall_ms = options.run_ms or 1,
    }
  end
  function pool.has_idle_processor() return options.is_idle end
  options["for"], options.limit = options["for"] or "1h", "60s"
  options.jobs, options.extra_jobs = options.jobs or 1, options.extra_jobs or 0
  search = searches.new(options, pool)
  if search:begin().verdict ~= "fail" then search:find() end
  return search, search:findings(), summary.search(search, search:findings(), 0)
end

describe("the search with --kill", function()
  local requests <const> = { REQUESTS[1] } -- of a daemon
  for i, method in ipairs { "GET", "PUT", "PUT" } do
    requests[i + 1] = {
      number = i, method = method, target = "/kv/a", keys = { "a" }, writes = method == "PUT", is_of_command = true,
    }
  end

  local function tried(kill)
    local list <const> = {}
    local _, _, text <const> = search_with({ kill = kill, requests = requests }, function(fault)
      list[#list + 1] = fault.kind and specs.text(fault)
    end)
    return list, text
  end

  it("tries both kills at each write of the command, and each kind of fault before any is repeated", function()
    local list <const>, text <const> = tried(true)
    assert.matches("kill_program:1:.*kill_program_before:1:.*slow:1:GET.*kill_program:2:.*kill_program_before:2:",
      table.concat(list, " "))
    local expected <const> = {
      "kill_program:1:PUT:/kv/a", "kill_program_before:1:PUT:/kv/a", "kill_program:2:PUT:/kv/a",
      "kill_program_before:2:PUT:/kv/a", table.unpack((tried(nil))),
    }
    table.sort(expected)
    table.sort(list)
    assert.same(expected, list)
    assert.matches("all 4 kills were tried", text)
  end)

  it("takes requests for one kind if they differ only in numbers, ids and values", function()
    local function kind(key, status, action)
      return order.kind_of {
        method = "PUT", target = ("/kv/%s?value=%s"):format(key, key), keys = { key }, status = status or 200,
        actions = { (action or "put ") .. key },
      }
    end
    for _, id in ipairs { "250", "3fa9c1", "5f0c9a7e-abcd-4c52-9d1e-7a6b8c2f4e10", "Zk3PqwXy7LmNoRst" } do
      assert.equal(kind "a-1", kind("a-" .. id))
    end
    for _, other in ipairs { kind "b1", kind("a1", 412), kind("a1", 200, "conditional put ") } do
      assert.not_equal(kind "a1", other)
    end
  end)

  it("tries the variants of a fault after all first faults, and before a loop's later requests", function()
    local trials <const> = {}
    for i, fault in ipairs { { kind = "late" }, { kind = "late" }, { kind = "late", after = 1 }, { kind = "slow" } } do
      trials[i] = { number = i, fault = fault, request_kind = "PUT" }
    end
    assert.same({ trials[1], trials[4], trials[3], trials[2] }, order.wide_first(trials))
  end)

  it("tries the kills in the later rounds of a loop after the variants, and before the other repeats", function()
    local trials <const> = {}
    for i, kind in ipairs { "late", "kill_program", "late", "kill_program", "late" } do
      trials[i] = { number = i, fault = { kind = kind, after = i == 5 and 1 or nil }, request_kind = "PUT" }
    end
    assert.same({ trials[1], trials[2], trials[5], trials[4], trials[3] }, order.wide_first(trials))
  end)

  it("admits the longest guessed restart time once", function()
    local search <const> = search_with({ kill = true, requests = requests }, function() end)
    for i, ms in ipairs { 0, 30000, 2000 } do search.trials[i].result.guess = { key = "seen\27", ms = ms } end
    local text <const> = summary.search(search, {}, 0)
    assert.matches("^PASS.*\n  [^\n\27]*seen[^\n\27]* guessed %(30s%)", text)
    assert.equal(1, select(2, text:gsub("%-%-restart%-after", "")))
  end)

  it("advises a check if there is none, or if only the data differs", function()
    local function text_of(check, ending)
      return (select(3, search_with({ kill = true, requests = requests, check = check }, function(fault)
        return fault.kind and ending
      end)))
    end
    assert.matches("only exit codes decided", text_of())
    assert.not_matches("decided", text_of "true")
    assert.matches("if the data may differ", text_of(nil, { kind = "data", code = 0, output = "" }))
  end)

  it("says if kills are left, or if there was no write for them", function()
    local _, _, text <const> = search_with({ kill = true, requests = requests }, function(fault, _, search)
      if fault.kind == "kill_program" then search.deadline_ms = 0 end
    end)
    assert.matches("only 1 of 4 kills were tried", text)
    assert.matches("kill had no effect", (select(3, search_with({ kill = true }, function() end))))
  end)
end)

describe("the search of kvserver --test", function()
  it("lets a run that has begun finish after the deadline", function()
    local search <const>, findings <const> = search_with({}, function(fault, _, search)
      if not fault.kind then return nil end
      search.deadline_ms = task.now_ms() - 1
      return { kind = "hang", output = "" }
    end)
    assert.equal(1, search.tried)
    assert.equal("no end", findings[1].title)
  end)

  describe("with many requests", function()
    local requests <const> = { REQUESTS[1] }
    for i = 2, 8 do requests[i] = { number = i, method = "GET", target = "/kv/a", keys = { "a" } } end

    it("is undecided if the time ends before a fault was tried at each request", function()
      local _, _, text <const> = search_with({ requests = requests }, function(_, runs_count, search)
        if runs_count == 3 then search.deadline_ms = 0 end
      end)
      assert.matches("^UNDECIDED: %-%-for 1h has ended before a fault was tried at each request; tried 2 of", text)
    end)

    it("tries the other requests first once half of the time is over, and counts a fault that has not happened",
      function()
        local search <const> = search_with({ requests = requests }, function(_, runs_count, search)
          search.deadline_ms = runs_count <= #requests and task.now_ms() + 60000 or 0
          return nil, runs_count ~= 3
        end)
        assert.same({ #requests, 1 }, { search.tried, search.unreached })
        assert.is_nil(search:doubt())
      end)
  end)

  it("does not let the faults that it has not tried look like failures", function()
    local search <const>, _, text <const> = search_with({}, function(_, runs_count, search)
      if runs_count == 3 then search.deadline_ms = 0 end
    end)
    assert.matches(("^PASS: your program survived 2 of 2 faults tried, at 1 of 1 request, in 0.0 s; %d more were not "
      .. "tried\n"):format(#search.trials - 2), text)
  end)

  it("says in its verdict that the program fails even without faults", function()
    for check, verdict in pairs {
      [false] = "^UNDECIDED: your program exits with 1 even without faults, and %-%-allow%-exit hides this",
      ["test -e done"] = "^PASS: [^\n]*; but it exits with 1 even without faults",
    } do
      local search <const> = search_with({ check = check or nil }, function() end)
      search.results[1].ending = { kind = "exit", code = 1, is_allowed = true }
      assert.matches(verdict, summary.search(search, {}, 0))
    end
  end)

  it("says so beside a failure, too, which may not be the fault's doing", function()
    for code, is_said in pairs { [0] = false, [1] = true } do
      local search <const>, findings <const> = search_with({ retry = true }, function(fault)
        return fault.kind and { kind = "retry", code = 1, output = "" }
      end)
      search.results[1].ending = exit(code)
      assert.equal(is_said,
        summary.search(search, findings, 0):find "\ntried [^\n]*; your program exits with 1 even without faults" ~= nil)
    end
  end)

  it("names a run that has passed although it has lost an update", function()
    local search <const> = search_with({}, function() end)
    search.results[2].has_lost_update = true
    assert.matches("no check noticed it: " .. search.results[2].replay, summary.search(search, {}, 0), 1, true)
  end)

  it("says so if nothing has checked what an honest error has left", function()
    for option, is_said in pairs { keep_going = true, retry = false, check = false } do
      local search <const> = search_with({ [option] = true }, function() end)
      search.results[2].ending = { kind = "exit", code = 1, is_allowed = true }
      assert.equal(is_said, summary.search(search, {}, 0):find "^PASS: .*\n  1 run ended with an error that" ~= nil)
    end
  end)

  it("ends at the first failure of the plan, even if a later one is faster", function()
    local later_has_ended <const> = task.event()
    local search <const>, findings <const> = search_with({ jobs = 2 }, function(fault, runs_count)
      if runs_count == 2 then later_has_ended:wait() elseif runs_count == 3 then later_has_ended:set() end
      return fault.kind and exit(1) or nil
    end)
    assert.same({ 1, 1 }, { #findings, search.tried })
    assert.equal(search.trials[1].fault, findings[1].fault)
  end)

  for is_idle, expected in pairs { [true] = 3, [false] = 1 } do
    it(is_idle and "starts extra runs while a processor is idle" or "starts no extra run on a busy machine", function()
      local _ <close> = virtual_time.start()
      local active, most, is_full = 0, 0, task.event()
      search_with({ extra_jobs = 2, is_idle = is_idle }, function(fault, runs_count)
        active = active + 1
        most = math.max(most, active)
        if active == expected and fault.kind then is_full:set() end
        if fault.kind then is_full:wait() end
        if runs_count == 2 then task.sleep(30) end -- time for a run that must not start
        active = active - 1
      end)
      assert.equal(expected, most)
    end)
  end

  it("names the options that go on after an error, but not after a crash", function()
    local _, _, text = search_with({}, function(fault) return fault.kind and exit(7) end)
    assert.matches("--allow-exit 7, --retry or --check CMD; --keep-going", text, 1, true)
    _, _, text = search_with({}, function(fault) return fault.kind and { kind = "signal", code = 139, output = "" } end)
    assert.is_nil((text:find("--allow-exit", 1, true)))
  end)

  it("says so if the check has passed a crash", function()
    local search <const> = search_with({ check = "true" }, function() end)
    assert.is_nil((summary.search(search, {}, 0):find "crash"))
    search.results[2].name, search.results[2].ending = "the second", { kind = "signal", code = 139 }
    assert.matches("^PASS: .*\n  %-%-check passed 1 run that ended with a crash or a signal, such as the second$",
      summary.search(search, {}, 0))
  end)

  it("says so if a run fails before its fault, and does not count the fault as tried", function()
    local search <const>, findings <const>, text <const> = search_with({}, function(_, runs_count)
      if runs_count == 2 then return exit(1), false end
    end)
    assert.same({ 1, 1 }, { #findings, search.unreached })
    assert.matches("no fault had happened in this run.*passed when it ran alone", text)
    assert.is_nil((text:find("--allow-exit", 1, true)))
  end)

  it("prefers a failure that repeats to an earlier one that does not", function()
    local _, findings <const> = search_with({}, function(fault, runs_count)
      return runs_count == 2 and exit(1) or fault.kind == "slow" and exit(2) or nil
    end)
    assert.same({ 1, "slow" }, { #findings, findings[1].fault.kind })
  end)

  it("blames no fault for a slow run that fails only beside others", function()
    local _, findings <const>, text <const> = search_with({ ["for"] = "10m", run_ms = 250000 },
      function(fault, runs_count) return (runs_count == 2 or fault.kind == "slow") and exit(22) or nil end)
    assert.same({ 1, "slow" }, { #findings, findings[1].fault.kind })
    assert.is_nil((text:find "unconfirmed"))
  end)

  it("marks a failure as unconfirmed if its repeat ends in another way, or before the fault", function()
    for code, has_fault in pairs { [1] = false, [2] = true } do
      local _, _, text <const> = search_with({}, function(_, runs_count)
        if runs_count == 2 then return exit(1) elseif runs_count == 3 then return exit(code), has_fault end
      end)
      assert.matches("\n  unconfirmed: the same run failed in another way when it ran alone\n", text)
    end
  end)

  it("keeps the failures so far when a run cannot be done, and starts no further one", function()
    local search <const>, findings <const>, text <const> = search_with({ keep_going = true }, function(fault, count)
      if count >= 4 then error("no worker " .. count, 0) end
      return fault.kind and exit(1)
    end)
    assert.same({ 2, "no worker 4" }, { findings[1].count, search.error })
    assert.matches("\n  unconfirmed: .*\nABORTED: tried 2 of %d+ faults", text)
  end)

  for _, keep_going in ipairs { false, true } do
    it("marks a failure that is too slow to repeat" .. (keep_going and ", with --keep-going" or ""), function()
      local _, _, text <const> = search_with({ keep_going = keep_going, ["for"] = "10m", run_ms = 301000 },
        function(fault) return fault.kind and exit(1) end)
      assert.matches("FAIL: it failed\n  unconfirmed: there was no time to repeat this run of 301.0 s", text, 1, true)
    end)

    it("blames no fault if only the first run passes" .. (keep_going and ", with --keep-going" or ""), function()
      local _, findings <const>, text <const> = search_with({ keep_going = keep_going }, function(_, runs_count)
        return runs_count > 1 and exit(1, "the file exists") or nil
      end)
      assert.equal(1, #findings)
      assert.matches("no fault had happened in this run[^\n]*\n  run again: none\n", text)
    end)
  end

  it("tries all faults with --keep-going, and prints crashes first, then the rarest errors", function()
    local search <const>, findings <const>, text <const> = search_with({ keep_going = true, jobs = 3 },
      function(fault, runs_count)
        if fault.kind == "503" or fault.kind == "504" then return { kind = "signal", code = 139, output = "" } end
        if fault.kind == "slow" then return exit(1, "the sum is wrong\n") end
        return fault.kind and exit(1, ("cannot save job %d\n"):format(runs_count))
      end)
    assert.equal(#search.trials, search.tried)
    assert.same({ 2, 1, search.tried - 3 }, { findings[1].count, findings[2].count, findings[3].count })
    assert.matches("group 1 of 3, 2 runs: signal 11\n.*group 2 of 3, 1 run: exit code 1: the sum is wrong\n", text)
    assert.equal(3, select(2, text:gsub("\n  run again: ", "")))
    assert.equal(search.trials[1].fault, findings[3].fault)
  end)

  it("keeps the failures so far when it is interrupted", function()
    local _, findings <const>, text <const> = search_with({ keep_going = true }, function(fault, runs_count, search)
      if runs_count == 4 then search:interrupt() end
      return fault.kind and exit(1)
    end)
    assert.equal(2, findings[1].count)
    assert.matches("\nINTERRUPTED: tried 2 of %d+ faults", text)
  end)
end)

describe("the group of a failure", function()
  local function key(ending)
    return (groups.classify { ending = ending, has_fault = true, why = "it failed" })
  end

  it("does not depend on ids, numbers, ports, paths and the symptom of the fault", function()
    for one, other in pairs {
      ["lock 3f2a9c1e-77aa-abcd-9c0d-aabbccddeeff is held"] = "lock deadbeef-0000-4bcd-abcd-a1b2c3d4e5f6 is held",
      ["12:00:01.5 cannot write /tmp/aXb/state"] = "9:13:59.25 cannot write /var/tmp/Qrs/state",
      ['Error! Failed writing: Put "http://127.0.0.1:4711/v1/kv/a": EOF'] =
        "Error! Failed writing: Unexpected response code: 500 (No cluster leader)",
      ["step 1\nError: no lock\nbye"] = "step 1\nstep 2\n\27[31m│\27[0m Error: no lock\nError: no lock\nbye\n\n",
    } do
      assert.equal(key(exit(1, one)), key(exit(1, other)))
    end
  end)

  it("depends on the exit code, on what has failed, and on the error", function()
    local seen <const> = {}
    for _, ending in ipairs {
      exit(1), exit(2), exit(1, "Error: no lock\nbye"), exit(1, "Error: no state\nbye"), exit(1, "read: EOF"),
      exit(1, "write: EOF"), { kind = "check", code = 1, output = "" }, { kind = "retry", code = 1, output = "" },
      { kind = "hang", output = "" }, { kind = "exit", code = 1, output = "", crash = "panic: nil map" },
      { kind = "exit", code = 1, output = "", tests = { "test_1" } },
      { kind = "exit", code = 1, output = "", tests = { "test_2" } },
    } do
      assert.is_nil(seen[key(ending)], key(ending))
      seen[key(ending)] = true
    end
  end)
end)
