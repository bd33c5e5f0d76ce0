-- Tests the commands of one run of `kvserver --test`: setup, daemons, retry and check. The scripts wait for events.
local directory = require "spec.support.directory"
local is_alive = require "spec.support.is_alive"
local process = require "kvserver.process"
local test_run = require "kvserver.scenario.test.run"
local uv = require "luv"

local TIMEOUT_MS <const> = 600000
local PUT <const> = "curl -sfLo /dev/null -X PUT $KVSERVER_URL/kv/k?raw -d v"
local LOST <const> = "request 1, PUT /kv/k?raw, was applied and its response was lost"
local SEGV <const> = "{ ulimit -c 0; kill -SEGV $$; }"
local PANIC <const> = [[printf 'panic: boom\n\ngoroutine 1 [running]:\nmain.main()\n'; exit 2]]

describe("a run of kvserver --test", function()
  local dir
  before_each(function() dir = directory.new() end)
  after_each(function() dir:remove() end)

  -- Runs a script with one fault, and returns the output. `code` is the expected exit code.
  local function run(code, fault, options, script)
    local args <const> = { process.self(), "--test", "--report", "r", "--fault", fault, table.unpack(options) }
    table.move({ "--", "sh", "-c", script }, 1, 4, #args + 1, args)
    local done <const> = process.run { args = args, cwd = dir.path, timeout_ms = TIMEOUT_MS }
    assert.equal(code, done.code, done.stdout .. done.stderr)
    return done.stdout
  end

  local function has(text, part)
    assert.matches(part, text, 1, true)
  end

  it("runs its commands in order, with one TMPDIR and the same ports, and removes the TMPDIR", function()
    local function say(word) return ("echo %s $TMPDIR $KVSERVER_PORT_1 $KVSERVER_PORT_8 >>order"):format(word) end
    run(0, "none", {
      "--setup", say "setup", "--check", "kill -0 $(cat $TMPDIR/up) && " .. say "check",
      "--daemon", say "daemon" .. "; echo $$ >$TMPDIR/up; exec sleep 1000",
    }, "until test -s $TMPDIR/up; do sleep 0.01; done; " .. say "command")
    local order <const> = dir:read "order"
    local rest <const>, folder <const> = order:match "^setup( (/%S+) %d+ %d+\n)"
    assert.equal(table.concat({ "setup", "daemon", "command", "check", "" }, rest), order)
    assert.is_nil((uv.fs_stat(folder)))
  end)

  it("neither hits nor counts the requests of the setup and of the check #long", function()
    has(run(1, "lose_response:1", { "--setup", PUT }, PUT), "FAIL: " .. LOST .. "; then your program exited with")
    has(run(3, "lose_response:2", { "--setup", PUT, "--check", PUT }, PUT), "never happened; matching requests: 1")
  end)

  it("lets the retry decide after a kill, even with --allow-exit, and keeps its files #long", function()
    local output <const> = run(1, "kill_program:1", { "--kill", "--allow-exit", "7" }, "mkdir $TMPDIR/lock && " .. PUT)
    has(output, "FAIL: request 1, PUT /kv/k?raw, was applied, and your program was killed before the response; "
      .. "then retry exited with 1")
    has(output, "run again: kvserver --test --fault kill_program:1 --allow-exit 7 --kill --")
  end)

  it("lets the check decide after a kill without a retry, and says if nothing decides #long", function()
    run(0, "kill_program:1", { "--check", "test $KVSERVER_EXIT = 137 && curl -sf $KVSERVER_URL/kv/k" }, PUT)
    has(run(1, "kill_program_before:1", { "--check", "curl -sf $KVSERVER_URL/kv/k" }, PUT),
      "killed just before; then check exited")
    has(run(0, "kill_program:1", {}, PUT), "nothing checked the result")
    run(1, "kill_program:2", { "--kill" }, PUT .. "; kill -KILL $$")
  end)

  it("kills only the command, and counts only its requests for that #long", function()
    local daemon <const> = ("%s && %s && touch up && sleep 1000"):format(PUT, PUT)
    has(run(3, "kill_program:2", { "--setup", PUT, "--daemon", daemon, "--check", PUT },
      "until test -e up; do sleep 0.01; done; " .. PUT), "never happened; matching requests: 1")
  end)

  for _, row in ipairs {
    { "a lock", 1, [[curl -sf -X PUT -H 'If-None-Match: *' "$KVSERVER_URL/kv/k?raw&ttl=1m"]] },
    { "a lock that a plain put has renewed", 2,
      [[set -- curl -sf -X PUT "$KVSERVER_URL/kv/k?raw&ttl=1m"; "$@" -H 'If-None-Match: *' && sleep 1 && "$@"]] },
    { "an etcd lock without a lease", 1,
      [[curl -sf $KVSERVER_URL/v3/lock/lock -d '{"name":"aw=="}']] },
    { "the second lock of a Consul session", 4,
      [[id=$(curl -sf -X PUT $KVSERVER_URL/v1/session/create -d '{"TTL":"10s"}' | cut -d '"' -f 4)
      for s in a?acquire b?acquire b?release; do curl -sX PUT $KVSERVER_URL/v1/kv/$s=$id | grep true || exit; done]] },
  } do
    it(("retries a killed command after the expiry of %s #long"):format(row[1]), function()
      has(run(1, "kill_program:" .. row[2], { "--kill", "--check", "false" }, row[3]),
        "killed before the response; its leases expired; then check exited")
    end)
  end

  describe("with a restart time", function()
    local MARK <const> = [[curl -sf -X PUT -H 'If-None-Match: *' "$KVSERVER_URL/kv/seen?raw&ttl=%s"]]

    it("restarts before a lease expires, and repeats the option #long", function()
      local output <const> = run(1, "kill_program:1", { "--restart-after", "0s" }, MARK:format "1m")
      has(output, "it was restarted after 0s; then retry exited with 22")
      has(output, "--retry --restart-after 0s --")
      assert.not_matches("guessed", output)
    end)

    it("waits as long as it says, after a kill and after an error #long", function()
      for _, fault in ipairs { "kill_program:1", "lose_response:1" } do
        run(1, fault, { "--kill", "--restart-after", "5m" }, MARK:format "6m")
        run(0, fault, { "--kill", "--restart-after", "7m" }, MARK:format "6m")
      end
    end)

    it("rejects a time that is no duration, or over three hours", function()
      for _, time in ipairs { "soon", "181m" } do run(2, "none", { "--restart-after", time }, "true") end
    end)

    it("that is guessed names the program's key under PASS and FAIL #long", function()
      local setup <const> = [[curl -sf -X PUT "$KVSERVER_URL/kv/a?raw&ttl=1h"]]
      assert.matches("\nPASS[^\n]*\n  seen had a TTL[^\n]* guessed %(%d%ds%)[^\n]*%-%-restart%-after",
        run(0, "kill_program:1", { "--kill", "--setup", setup }, MARK:format "1m"))
      assert.matches("\nFAIL.*\n  seen had a TTL", run(1, "lose_response:1", { "--kill" }, MARK:format "6m"))
    end)

    it("that is guessed is admitted by a search #long", function()
      local done <const> = process.run {
        args = { process.self(), "--test", "--report=r", "--kill", "--jobs=1", "--", "sh", "-c", MARK:format "6m" },
        cwd = dir.path, timeout_ms = TIMEOUT_MS,
      }
      has(done.stdout, "seen had a TTL")
    end)

    it("that is guessed names a key that a Consul session has locked #long", function()
      has(run(0, "kill_program:2", { "--kill" },
        [[id=$(curl -sf -X PUT $KVSERVER_URL/v1/session/create -d '{"TTL":"10s"}' | cut -d '"' -f 4)
        curl -sfX PUT $KVSERVER_URL/v1/kv/job?acquire=$id]]), "job had a TTL")
    end)

    it("that is guessed says nothing without a TTL, or after an error without --kill #long", function()
      assert.not_matches("guessed", run(0, "kill_program_before:1", { "--kill" }, MARK:format "1m"))
      assert.not_matches("guessed", run(0, "lose_response:1", { "--retry" }, MARK:format "1m"))
    end)
  end)

  describe("with --kill and a key with a long TTL #long", function()
    local TAKE <const> = [[curl -sf -X PUT -H 'If-None-Match: *' "$KVSERVER_URL/kv/seen?raw&ttl=301s"]]
    local ONCE <const> = [[curl -s $KVSERVER_URL/txn -d '{"if":[{"key":"seen","exists":false}],
      "then":[{"put":"seen","value":"","ttl":"301s"},{"add":"n","by":1}]}']]
    local CHECK <const> = "curl -sf $KVSERVER_URL/kv/n?raw | grep -x 1"

    it("keeps a deduplication marker for the retry", function()
      run(0, "kill_program:1", { "--retry", "--check", CHECK }, ONCE)
      run(0, "lose_response:1", { "--kill" }, ONCE)
    end)

    it("finds a marker that is set before the work", function()
      local output <const> = run(1, "kill_program:1", { "--kill" }, TAKE .. " || exit 0; " .. PUT)
      has(output, "a lease of over 5 minutes had not expired; then the retry succeeded, but left other data")
    end)

    it("waits for a lock that the program usually releases", function()
      run(0, "kill_program:1", { "--kill" }, TAKE .. " && curl -sf -X DELETE $KVSERVER_URL/kv/seen")
      run(0, "kill_program:2", { "--kill" }, [[set -- curl -sX PUT
        id=$("$@" $KVSERVER_URL/v1/session/create -d '{"TTL":"150s","Behavior":"delete"}' | cut -d '"' -f 4)
        for verb in acquire release; do "$@" $KVSERVER_URL/v1/kv/a?$verb=$id | grep true || exit; done]])
    end)

    it("waits for a claim that the program usually replaces with a marker", function()
      for _, fault in ipairs { "kill_program:1", "kill_program_before:2" } do
        run(0, fault, { "--kill" }, TAKE .. [[ && curl -sf -X PUT -d done "$KVSERVER_URL/kv/seen?raw&ttl=302s"]])
      end
    end)

    local REWRITE <const> = [[ && curl -sf -X PUT "$KVSERVER_URL/kv/seen?raw&ttl=302s"]]

    it("waits for a claim whose marker has the same value", function()
      run(0, "kill_program:1", { "--kill" }, TAKE .. REWRITE)
    end)

    it("waits for a claim that was renewed", function()
      run(0, "kill_program:2", { "--kill" }, TAKE .. REWRITE .. REWRITE .. " -d done")
    end)

    it("keeps the marker that has replaced a claim, although its value varies", function()
      run(0, "kill_program:2", { "--kill" }, TAKE .. " || exit 0; mkdir $TMPDIR/once" .. REWRITE .. " -d $$")
    end)

    it("differs from --retry, which waits for the marker", function()
      run(1, "lose_response:1", { "--retry", "--check", CHECK }, ONCE)
      has(run(1, "lose_response:1", { "--kill", "--check", "false" }, PUT), "--check false --kill --")
    end)
  end)

  it("does not let the leases of other commands expire after a kill #long", function()
    run(0, "kill_program:1", {
      "--kill", "--setup", [[curl -sf -X PUT -H 'If-None-Match: *' "$KVSERVER_URL/kv/up?raw&ttl=5m"]],
      "--check", "curl -sf $KVSERVER_URL/kv/up",
    }, PUT)
  end)

  it("ends at a setup that fails", function()
    has(run(1, "none", { "--setup", "echo no; exit 3", "--allow-exit", "3" }, "touch ran"),
      "FAIL: setup exited with 3\n  | no\n")
    assert.same({ "r" }, dir:names())
  end)

  it("lets the check judge the exit code and the output, on a cluster that has recovered #long", function()
    run(0, "kill_after_commit:1", { "--check", [[test $KVSERVER_EXIT = 7 && grep -q sorry $KVSERVER_OUTPUT &&
      for node in $(echo $KVSERVER_ENDPOINTS | tr , ' '); do curl -sf "$node/kv/k?read=stale" || exit; done]] },
      PUT .. " || { echo sorry; exit 7; }")
    has(run(1, "lose_response:1", { "--check", "cat $KVSERVER_OUTPUT && echo wrong; exit 4" }, PUT .. " || exit 7"),
      "FAIL: " .. LOST .. "; your program exited with 7; then check exited with 4\n  | wrong\n")
  end)

  it("begins the check only when the delayed write of a program that has ended has arrived #long", function()
    dir:write("app.sh", [[
      exec 3<>/dev/tcp/${CONSUL_HTTP_ADDR/://}
      printf 'PUT /kv/k?raw HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv' >&3
      curl -s $KVSERVER_URL/kv/k]])
    run(0, "slow=30s:1:PUT", { "--check", "curl -sf $KVSERVER_URL/kv/k" }, "bash app.sh")
  end)

  it("accepts only the exit codes of --allow-exit, also with a check #long", function()
    run(0, "lose_response:1", { "--allow-exit", "6", "--allow-exit", "7" }, PUT .. " || exit 7")
    has(run(1, "none", { "--allow-exit", "6", "--check", "true" }, "exit 7"), "FAIL: your program exited with 7")
  end)

  it("points out an honest error in the run without faults #long", function()
    local done <const> = process.run {
      args = { process.self(), "--test", "--allow-exit", "1", "--", "false" }, cwd = dir.path, timeout_ms = TIMEOUT_MS,
    }
    assert.equal(3, done.code)
    has(done.stdout, "but it exited with 1, which only your options make a pass")
  end)

  it("takes no crash for an honest error, and lets no option excuse a hang #long", function()
    has(run(1, "lose_response:1", { "--allow-exit", "2" }, PUT .. " || " .. ("{ %s; }"):format(PANIC)), "| panic: boom")
    has(run(1, "lose_response:1", { "--retry" }, PUT .. " || " .. SEGV), "; then your program exited with 139")
    has(run(1, "none", { "--check", "true", "--timeout", "50ms" }, "sleep 1000"), "did not end within 50ms")
  end)

  it("lets the check judge a crash, and reports the crash if the check fails #long", function()
    run(0, "lose_response:1", { "--retry", "--check", "test $KVSERVER_EXIT = 139" }, PUT .. " || " .. SEGV)
    has(run(1, "none", { "--check", "false" }, SEGV), "FAIL: your program exited with 139")
  end)

  it("retries after an error under a fault, when the leases of the first attempt have ended #long", function()
    local lock <const> = "curl -sf -X PUT \"$KVSERVER_URL/kv/k?raw&ttl=$TTL\" -H 'If-None-Match: *' -d v || exit 7"
    run(0, "lose_response:1", { "--retry", "--check", "test $KVSERVER_EXIT = 0" }, "TTL=20s; " .. lock)
    has(run(1, "lose_response:1", { "--retry", "--allow-exit", "7" }, (lock:gsub("&ttl=$TTL", ""))),
      "FAIL: " .. LOST .. "; your program exited with 7; then retry exited with 7")
    has(run(1, "none", { "--retry" }, "test -e ran || { touch ran; exit 7; }"), "FAIL: your program exited with 7")
  end)

  it("gives faults to a daemon, and fails at once if the daemon fails #long", function()
    local options <const> = { "--no-same-data", "--daemon", "true", "--daemon", PUT .. " || exit 7" }
    has(run(1, "lose_response:1", options, "sleep 1000"),
      "FAIL: daemon: " .. LOST .. "; then daemon exited with 7")
    has(run(1, "none", { "--daemon", "false", "--allow-exit", "1" }, "sleep 1000"), "FAIL: false exited with 1")
  end)

  it("shows the output of the command that the fault has hit, if another one fails", function()
    has(run(1, "lose_response:1", { "--check", "false" }, PUT .. " || echo gave up"),
      "then check exited with 1\n  the output of your program:\n  | gave up\n")
  end)

  it("kills a daemon that ignores SIGTERM #long", function()
    run(0, "none", { "--daemon", "trap '' TERM; echo $$ >pid; exec sleep 1000" },
      "until test -s pid; do sleep 0.01; done")
    assert.is_false(is_alive(tonumber(dir:read "pid")))
  end)

  it("repeats its options after `run again:` #long", function()
    local options <const> = { "--retry", "--allow-exit", "3", "--check", "false", "--daemon", "true", "--setup", ": a" }
    has(run(1, "none", options, ":"),
      "run again: kvserver --test --fault none --setup ': a' --daemon true --check false --allow-exit 3 --retry -- sh")
  end)
end)

describe("the command after `run again:`", function()
  it("is one line, from which a shell gets the same words", function()
    local words <const> = { "plain", "", "-n\n0", "\nit's 100%s \"$HOME\" `x`\\n\\c\\\n\n", "\n" }
    local line <const> = test_run.shell_line(words)
    assert.is_nil((line:find "\n"))
    for _, shell in ipairs { "sh", "bash" } do
      local done <const> = process.run { args = { shell, "-c", "printf '%s|' " .. line }, timeout_ms = TIMEOUT_MS }
      assert.equal(table.concat(words, "|") .. "|", done.stdout)
    end
  end)
end)
