-- Tests `kvserver --test` with small shell scripts. They have no timeouts, so a busy machine only makes them slower.
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local is_alive = require "spec.support.is_alive"
local json = require "kvserver.json"
local process = require "kvserver.process"
local program = require "kvserver.program"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 600000
local GENEROUS <const> = { "--for", "10m", "--timeout", "5m" }
local ADD_ONCE <const> = [[
until curl -sfLo /dev/null $KVSERVER_URL/kv/add -d '{"key":"n"}'; do :; done
test "$(curl -s "$KVSERVER_URL/kv/n?raw")" = 1 || { echo "it's <wrong>"; exit 4; }]]

local function start(dir, options, script)
  local args <const> = { process.self(), "--test" }
  for _, part in ipairs { options, script and { "--", "sh", "-c", script } or {} } do
    table.move(part, 1, #part, #args + 1, args)
  end
  return process.spawn { args = args, cwd = dir.path, timeout_ms = TIMEOUT_MS }
end

local function test(dir, options, script)
  local run <close> = start(dir, options, script)
  return assert(run:wait())
end

local function with(...)
  return table.move({ ... }, 1, select("#", ...), #GENEROUS + 1, { table.unpack(GENEROUS) })
end

describe("kvserver --test", function()
  local dir
  before_each(function() dir = directory.new() end)
  after_each(function() dir:remove() end)

  it("ends only the process of a leader with --fast-failover, and repeats this option #long", function()
    local options <const> = { "--fast-failover", "--fault", "kill_after_commit:1", "--timeout", "5m", "--report", "r" }
    assert.matches("--fast-failover", test(dir, options, ADD_ONCE).stdout, 1, true)
    local trace <close> = assert(io.open(dir.path .. "/r/your-program-with-kill-after-commit-1-sim-1/trace.jsonl"))
    assert.matches('"fault":"kill"', trace:read "a", 1, true)
  end)

  it("prints the first fault that breaks the program, and a command that repeats it", function()
    -- The first four faults all break this program. With more jobs, a run that passes could end first.
    local done <const> = test(dir, with("--jobs", "4", "--report", "r", "--junit", "j.xml"), ADD_ONCE)
    local headline <const> = "request 1, POST /kv/add, was applied and its response was lost; then your program "
      .. "exited with 4"
    assert.equal(1, done.code, done.stderr)
    assert.matches(("FAIL: %s\n  | it's <wrong>\n"):format(headline), done.stdout, 1, true)
    assert.matches("\ntried 1 of %d+ faults, at 1 of 2 requests", done.stdout)
    assert.matches(headline, dir:read "r/latest/verdict.json", 1, true)
    assert.equal(2, #dir:names "r")
    assert.matches('tests="2" failures="1".*&lt;wrong&gt;', dir:read "j.xml")

    local command <const> = done.stdout:match "run again: kvserver( %-%-test %-%-fault [^\n]*)\n  report:"
    local again <const> = process.run {
      args = { "sh", "-c", '"$0"' .. command:gsub("%-%-test", "%0 --report r", 1), process.self() }, cwd = dir.path,
      timeout_ms = TIMEOUT_MS,
    }
    assert.equal(1, again.code)
    assert.matches(headline, again.stdout, 1, true)
  end)

  it("passes a program that survives all faults, also if its path differs in each run #long", function()
    local done = test(dir, with(), "until curl -sfo /dev/null $KVSERVER_URL/kv/mget -d '{\"keys\":[]}' "
      .. "|| curl -s $KVSERVER_URL/kv/$$ | grep -q not_found; do sleep 0.05; done")
    assert.equal(0, done.code, done.stdout)
    assert.matches("PASS: your program survived 5 of 5 faults, at 1 of 1 request,", done.stdout)
    done = test(dir, with("--report", "r"), "curl -s $KVSERVER_URL/kv/$$ | grep -q not_found")
    assert.equal(1, done.code, done.stdout)
    assert.matches("--fault lose_request:1:GET --timeout", done.stdout, 1, true)
  end)

  it("stops after --for, and says what is left", function()
    local done <const> = test(dir, { "--for", "1ms" }, ADD_ONCE)
    assert.equal(3, done.code, done.stdout)
    assert.matches("UNDECIDED: %-%-for 1ms has ended before a fault was tried at each request; tried 0 of", done.stdout)
    assert.matches("the time ran out with %d+ faults left", done.stdout)
  end)

  it("reports a program that fails without a fault, and one that sends no request #long", function()
    local done = test(dir, { "--report", "r" }, "exit 2")
    assert.equal(1, done.code)
    assert.matches("exited with 2\n  this was the run without faults\n  run again: kvserver --test --fault none",
      done.stdout, 1, true)
    done = test(dir, { "--junit", "j.xml" }, "true")
    assert.equal(3, done.code)
    assert.matches("nothing was tested", done.stdout)
    assert.matches('failures="1" skipped="0".*nothing was tested', dir:read "j.xml")
    assert.equal(3, test(dir, { "--junit", "j.xml", "--no-same-data", "--fault", "lose_response:1" }, "true").code)
    assert.matches('failures="1" skipped="0"', dir:read "j.xml")
    assert.matches("PASS: your program without faults, but it sent no request\n",
      test(dir, { "--fault", "none", "--report", "r" }, "true").stdout)
  end)

  it("does not pass a program that always fails, even if --allow-exit accepts its code #long", function()
    local script <const> = "curl -s $KVSERVER_URL/kv/k; exit 1"
    local done <const> = test(dir, with("--allow-exit", "1"), script)
    assert.equal(3, done.code, done.stdout)
    assert.matches("\nUNDECIDED: your program exits with 1 even without faults", done.stdout)
    assert.matches("PASS: your program without faults, but it exited with 1,",
      test(dir, { "--fault", "none", "--allow-exit", "1", "--report", "r" }, script).stdout)
  end)

  it("names a fault without the id of a lease #long", function()
    local done <const> = test(dir, with("--no-same-data", "--jobs", "4", "--report", "r"), [[
      id=$(curl -sfL --retry 99 --retry-all-errors $KVSERVER_URL/leases -d '{"ttl":"1h"}' | grep -oP '"lease":\K\d+')
      curl -sf -X PUT "$KVSERVER_URL/kv/jobs/$id?raw" -d v]])
    assert.matches("run again: kvserver --test --fault 'lose_response:1:PUT:key=jobs/*'", done.stdout, 1, true)
  end)

  it("has nodes that take a large value in a fraction of a simulated second #long", function()
    local done <const> = test(dir, { "--fault", "none", "--timeout", "5m", "--report", "r" },
      "yes | head -c 1000000 | curl -sf -T - $KVSERVER_URL/kv/k?raw")
    assert.equal(0, done.code, done.stdout)
    local put <const> = json.decode(dir:read "r/latest/history.jsonl")
    assert.is_true(put.returned - put.called < 200)
  end)

  it("says so if a failure does not repeat #long", function()
    local done <const> = test(dir, with("--jobs", "1", "--report", "r"),
      "curl -s $KVSERVER_URL/kv/k; echo >>runs; test $(wc -l <runs) != 3") -- two runs have no fault
    assert.equal(1, done.code)
    assert.matches("exited with 1\n.*the same run passed when it ran alone.*tried 5 of 5 faults", done.stdout)
  end)

  it("fails a program that does not end, and names a fault that does not happen #long", function()
    local done = test(dir, { "--timeout", "50ms", "--report", "r" }, "sleep 1000")
    assert.equal(1, done.code)
    assert.matches("your program did not end within 50ms", done.stdout)
    done = test(dir, { "--fault", "503:7", "--report", "r" }, "true")
    assert.equal(3, done.code)
    assert.matches("UNDECIDED: the fault 503 for request 7 never happened", done.stdout)
  end)

  for signal, code in pairs { sigint = 130, sigterm = 143, sighup = 129 } do
    it("ends the program and removes its temporary files after " .. signal
      .. effort.long_if(signal ~= "sigint"), function()
      local run <close> = start(dir, GENEROUS, "echo $$ $TMPDIR >pid.new; mv pid.new pid; exec sleep 1000")
      wait_until(function() return dir:names()[1] == "pid" end)
      run:kill(signal)
      assert.equal(code, run:wait().code)
      local pid <const>, folder <const> = dir:read "pid":match "(%d+) (%S+)"
      assert.is_nil((uv.fs_stat(folder)))
      wait_until(function() return not is_alive(tonumber(pid)) end)
    end)
  end

  for when, number in pairs { before = 1, after = 4 } do
    it(("stops at an interrupt of a run without faults %s its single fault #long"):format(when), function()
      dir:write("app.sh", ([[
        echo >>runs; until curl -sf $KVSERVER_URL/kv/add -d '{"key":"n"}'; do :; done
        test $(wc -l <runs) != %d || { touch waiting; exec sleep 1000; }]]):format(number))
      local run <close> = start(dir, with("--fault", "lose_response:1", "--report", "r", "--junit", "j.xml"),
        ". ./app.sh")
      wait_until(function() return uv.fs_stat(dir.path .. "/waiting") end)
      run:kill "sigint"
      local done <const> = run:wait()
      assert.equal(130, done.code, done.stderr)
      assert.equal(number, #dir:read "runs")
      assert.not_matches("FAIL", done.stdout)
      assert.matches("INTERRUPTED: ", done.stdout)
      assert.matches("the run was interrupted", dir:read "j.xml")
    end)
  end

  it("prints and writes the groups so far when it is interrupted #long", function()
    dir:write("app.sh", [[
      echo >>runs; curl -s $KVSERVER_URL/kv/k
      case $(wc -l <runs) in 1 | 2) ;; 3) exit 4 ;; 4) exit 5 ;; *) touch waiting; exec sleep 1000 ;; esac]])
    local run <close> = start(dir, with("--keep-going", "--jobs", "1", "--report", "r", "--junit", "j.xml"),
      ". ./app.sh")
    wait_until(function() return uv.fs_stat(dir.path .. "/waiting") end)
    run:kill "sigint"
    local done <const> = run:wait()
    assert.equal(130, done.code, done.stderr)
    assert.matches("group 1 of 2.*exited with 4.*group 2 of 2.*exited with 5.*INTERRUPTED: tried 2 of", done.stdout)
    assert.matches('tests="3" failures="2"', dir:read "j.xml")
    assert.matches("exited with 4", dir:read "r/latest/verdict.json")
    assert.equal(3, #dir:names "r")
  end)

  it("prints and writes the results so far when a worker dies, and does not pass #long", function()
    local run <close> = start(dir, with("--jobs", "1", "--report", "r", "--junit", "j.xml"),
      "echo >>runs; curl -s $KVSERVER_URL/kv/k; test $(wc -l <runs) != 4 || { touch waiting; exec sleep 1000; }")
    wait_until(function() return uv.fs_stat(dir.path .. "/waiting") end)
    uv.kill(program.descendants(run.pid)[1], "sigkill")
    local done <const> = run:wait()
    assert.equal(3, done.code, done.stderr)
    assert.matches("\nABORTED: tried 1 of", done.stdout)
    assert.matches("aborted: the worker process that ran your program with %S+ ended with .*signal 9\n$", done.stderr)
    assert.matches('tests="3" failures="1".*signal 9', dir:read "j.xml")
    assert.matches("without faults", dir:read "r/latest/verdict.json")
  end)

  it("writes the report of a single run that is interrupted", function()
    local run <close> = start(dir, { "--fault", "none", "--timeout", "5m", "--report", "r" },
      "touch waiting; exec sleep 1000")
    wait_until(function() return uv.fs_stat(dir.path .. "/waiting") end)
    run:kill "sigterm"
    assert.equal(143, run:wait().code)
    assert.matches("the run was interrupted", dir:read "r/latest/verdict.json")
  end)

  it("removes its temporary files if its output is closed after the first line #long", function()
    -- The first run passes. The later ones end only when the reader has gone.
    dir:write("app.sh", [[
      echo $TMPDIR >folder; curl -s $KVSERVER_URL/kv/k && exit
      until test -e closed; do sleep 0.01; done; exit 1]])
    process.run {
      args = { "sh", "-c", '"$0" --test --for 10m --timeout 5m --jobs 1 --report r -- sh app.sh '
        .. "| { read -r line; exec <&-; touch closed; }", process.self() },
      cwd = dir.path, timeout_ms = TIMEOUT_MS,
    }
    assert.is_nil((uv.fs_stat(dir:read "folder":match "%S+")))
  end)

  it("refuses a wrong command line before the first run", function()
    for text, options in pairs {
      ["expected a command after --"] = {},
      ["did you mean --report"] = { "--reprot", "r", "--", "true" },
      ["--fault: expected a kind from"] = { "--fault", "lose:1", "--", "true" },
      ["--junit: no/such/file"] = { "--junit", "no/such/file", "--", "true" },
    } do
      local done <const> = test(dir, options)
      assert.equal(2, done.code)
      assert.matches(text, done.stderr, 1, true)
    end
  end)
end)
