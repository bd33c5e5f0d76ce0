-- Tests real programs in scenarios. The programs have no timeouts, so a busy machine only makes them slower.
local check = require "kvserver.check"
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local execution = require "kvserver.scenario.run.execution"
local is_alive = require "spec.support.is_alive"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local CURL <const> = "curl -sSL "
-- Starts a process that leaves its session, and prints the pids of that process and of the shell.
local DAEMON <const> = "(setsid sleep 1000 & echo pid $!); echo pid $$; echo ready; "

local function try(f, options, how)
  how = how or {}
  local result <const> = execution.run("a scenario", options or {}, f,
    { world = how.world or "sim", seed = 1, slack = "60s", record = true, directory = how.directory })
  result.recording = result.cluster.world:recording()
  result.cluster:destroy()
  return result
end

local function run(f, options, how)
  local result <const> = try(f, options, how)
  assert.equal("pass", result.verdict, result.why)
  return result
end

local function shell(c, script, options)
  return c:program(table.move({ "sh", "-c", script }, 1, 3, 1, options or {}))
end

local function output_of(c, script, options)
  local program <const> = shell(c, script, options)
  program:wait()
  return program:output()
end

local function await_output(program, text)
  kv.eventually(text, "60s", function() return program:output():find(text, 1, true) end)
end

local function pids_in(text)
  local pids <const> = {}
  for pid in text:gmatch "pid (%d+)" do pids[#pids + 1] = tonumber(pid) end
  assert.equal(2, #pids)
  return pids
end

describe("a fault that kills a program", function()
  for _, world in ipairs { "sim", "inproc", "child" } do
    for _, kind in ipairs { "kill_program", "kill_program_before" } do
      it(("of the kind %s lets no process react, in the world %s"):format(kind, world)
        .. effort.long_if(world ~= "sim"), function()
        run(function(c)
          c:wait_leader()
          local fault <const> = c:fault { kind = kind }
          c:client():put("k", "old")
          local program <const> = shell(c, DAEMON .. "trap 'echo trap' EXIT HUP TERM; "
            .. "setsid sh -c '" .. CURL .. "-X PUT $KVSERVER_URL/kv/k?raw -d new; echo next' | { cat; echo end; }")
          fault:wait()
          assert.is_false(program:is_running())
          assert.equal(137, program:wait())
          assert.matches("ready\n$", program:output())
          for _, pid in ipairs(pids_in(program:output())) do assert.is_false(is_alive(pid)) end
          assert.equal(kind == "kill_program" and "new" or "old", c.kv.get "k")
          check.linearizable(c.history)
        end, {}, { world = world })
      end)
    end
  end

  it("hits the next program if the first one has ended before its response #long", function()
    run(function(c)
      c:wait_leader()
      local fault <const> = c:fault { kind = "kill_program" }
      local first <const> = shell(c, CURL .. '"$KVSERVER_URL/watch?key=k&wait=5m"')
      kv.eventually("a request", "60s", function() return fault.seen == 1 end)
      first:kill()
      kv.sleep "1s"
      assert.is_nil(fault.text)
      assert.equal(137, shell(c, CURL .. "$KVSERVER_URL/kv/k"):wait())
    end)
  end)

  it("does not apply to a Lua client", function()
    assert.matches("expected a program for kill_program",
      try(function(c) c:fault { kind = "kill_program", client = c:connect() } end).why)
    assert.matches("request 1 of a program never happened", try(function(c)
      c:fault { kind = "kill_program" }
      assert.is_true(c:client():put("k", "v").ok)
    end).why)
  end)
end)

describe("a program", function()
  for _, world in ipairs { "sim", "inproc", "child" } do
    it(("reaches the nodes in both APIs, and suffers a fault, in the world %s"):format(world)
      .. effort.long_if(world == "inproc"), function()
      run(function(c)
        local fault <const> = c:fault { kind = "lose_response", path = "/kv/add" }
        local text <const> = output_of(c, ([[
          curl -s $KVSERVER_URL/kv/add -d '{"key":"n"}'; echo "exit $?"
          %s -X PUT $CONSUL_HTTP_ADDR/v1/kv/k -d v; %s "$KVSERVER_URL/kv/k?raw"; %s "$KVSERVER_URL/kv/n?raw"
        ]]):format(CURL, CURL, CURL))
        assert.matches("^exit 5[26]\ntrue%s*v1$", text)
        assert.equal("request 1, POST /kv/add, was applied and its response was lost", fault.text)
        local seen <const> = {}
        for i, op in ipairs(c.history) do seen[i] = ("%s %d %s %s"):format(op.client, op.number, op.kind, op.key) end
        assert.same({ "sh 1 add n", "sh 2 put k", "sh 3 get k", "sh 4 get n" }, seen)
        check.linearizable(c.history)
      end, { nodes = 1 }, { world = world })
    end)
  end

  it("finds the ports of c:endpoints in its environment, and in redirects and the status", function()
    run(function(c)
      local leader <const>, endpoints <const> = c:wait_leader(), c:endpoints()
      local follower <const>, address <const> = c:others(leader)[1], endpoints[leader.number]
      assert.equal(("http://%s %s %s own\n"):format(address, address, table.concat(endpoints, ",")),
        output_of(c, "echo $KVSERVER_URL $CONSUL_HTTP_ADDR $KVSERVER_ENDPOINTS $MINE", { env = { MINE = "own" } }))
      local redirect <const> = output_of(c, "curl -si -X DELETE $KVSERVER_URL/kv/k", { via = follower })
      assert.matches(("Location: http://%s/kv/k\r\n"):format(address), redirect, 1, true)
      assert.equal(address, json.decode(redirect:match "{.*").leader_hint.leader_addr)
      assert.equal(address, json.decode(output_of(c, CURL .. "$KVSERVER_URL/status")).leader_hint.leader_addr)

      local inner <const> = ('"%s"'):format(c.world.addresses[leader.id])
      c:client():put("k", inner)
      assert.equal(inner, output_of(c, CURL .. "$KVSERVER_URL/kv/k?raw"))
    end)
  end)

  it("is refused by a node that is down, until the node is back", function()
    run(function(c)
      local node <const> = c:others(c:wait_leader())[1]
      node:kill()
      assert.equal("7\n", output_of(c, "curl -s $KVSERVER_URL/livez; echo $?", { via = node }))
      node:start()
      assert.matches('"id":"' .. node.id, output_of(c, CURL .. "$KVSERVER_URL/livez", { via = node }))
    end)
  end)

  it("can use HEAD, HTTP/1.0, chunks, Expect and one connection for several requests", function()
    run(function(c)
      assert.equal("200 1\n200 0\n300000\nContent-Length: 300000\r\n400\n", output_of(c, [[
        head -c 300000 /dev/zero | curl -sS -T - -H 'Content-Type: application/octet-stream' $KVSERVER_URL/kv/k \
          -o /dev/null -w '%{http_code} %{num_connects}\n' \
          --next -sS -o /dev/null -w '%{http_code} %{num_connects}\n' $KVSERVER_URL/kv/k
        curl -sS -0 $KVSERVER_URL/kv/k?raw | wc -c
        curl -sSI $KVSERVER_URL/kv/k?raw | grep Length
        curl -s -H 'Bad Name: 1' -o /dev/null -w '%{http_code}\n' $KVSERVER_URL/kv/k]]))
    end, { nodes = 1 })
  end)

  it("gets a stream event by event, until a fault loses one", function()
    run(function(c)
      local client <const>, fault <const> = c:client(), c:fault { kind = "lose_event", path = "/watch", after = 1 }
      local first <const> = client:put("k", "first").index
      local program <const> = shell(c, [[curl -sN -H 'Accept: text/event-stream' "$KVSERVER_URL/watch?key=k&after=$N"]],
        { env = { N = first - 1 }, may_fail = true })
      await_output(program, "first")
      local second <const> = client:put("k", "second").index
      assert.equal(18, program:wait()) -- the transfer is incomplete
      assert.is_nil(program:output():find "second")
      assert.matches(("broke before its event with the index %d arrived"):format(second), fault.text)
    end, { nodes = 1 })
  end)

  it("is paused until its lock has expired #long", function()
    run(function(c)
      c:fault { kind = "pause", method = "GET" }
      assert.matches("not_found", output_of(c, [[
        curl -sS -X PUT $KVSERVER_URL/kv/lock -H 'If-None-Match: *' -d '{"value":"me","ttl_ms":30000}'
        curl -sS $KVSERVER_URL/kv/lock]]))
    end, { nodes = 1 })
  end)

  it("makes the simulation follow the wall clock while it runs, and not while it is paused or over #long", function()
    run(function(c)
      local function wall_ms_of(time)
        local began <const> = uv.hrtime()
        kv.sleep(time)
        return (uv.hrtime() - began) / 1e6
      end
      local began <const> = uv.hrtime()
      local program <const> = shell(c, "exec sleep 1000")
      kv.sleep "200ms"
      assert.is_true(uv.hrtime() - began >= 200e6)
      program:pause()
      assert.is_true(wall_ms_of "2m" < 120000)
      program:resume()
      assert.is_true(program:is_running())
      assert.equal(128 + 15, program:stop())
      assert.is_true(wall_ms_of "2m" < 120000)
    end, { nodes = 1, timeout = "1h" })
  end)

  it("is told apart from another program at the same port", function()
    run(function(c)
      local script <const> = "curl -s $KVSERVER_URL/kv/k; echo exit $?; exec sleep 1000"
      local idle <const> = shell(c, "exec sleep 1000")
      local a <const>, b <const> = shell(c, script, { name = "a" }), shell(c, script)
      c:fault { kind = "503", client = b }
      await_output(a, "exit")
      await_output(b, "exit")
      assert.same({ "sh", "not_found", "sh-2", "no_leader" },
        { idle.name, a:output():match '"err_code":"(.-)"', b.name, b:output():match '"err_code":"(.-)"' })
    end, { nodes = 1 })
  end)

  it("gets the token that the scenario gives it", function()
    run(function(c)
      local token <const> = c:create_token { id = "app", admin = true }
      local script <const> = [[curl -s -o /dev/null -w '%{http_code}' -H "X-Token: $KVSERVER_TOKEN" $KVSERVER_URL/kv/k]]
      assert.same({ "401", "404" }, { output_of(c, script), output_of(c, script, { token = token }) })
    end, { nodes = 1, config = { tokens = true } })
  end)
end)

describe("the end of a program", function()
  it("fails the scenario with the fault, the exit code and the last output, which is in the report", function()
    local dir <close> = directory.new()
    local result <const> = try(function(c)
      c:fault { kind = "504" }
      shell(c, "curl -sfo /dev/null -X DELETE $KVSERVER_URL/kv/k; printf 'no\\033[2J\\377' >/dev/stderr; exit 3",
        { name = "my/app" })
      kv.sleep "100s"
    end, { nodes = 1 }, { directory = dir.path })
    assert.equal("fail", result.verdict)
    assert.equal("request 1, DELETE /kv/k, was applied, but got 504 timeout; then my/app exited with 3\n"
      .. "| no\\x1b[2J\\xff", result.why)
    assert.equal("no\27[2J\255", dir:read "my-app.log")
    assert.matches('"kind":"output"', result.recording)
  end)

  it("names a redirect that was the answer to its last write", function()
    for flags, remark in pairs {
      ["-s"] = "\nits last write, request 1, DELETE /kv/k, got a redirect to the leader (307)", ["-sL"] = "",
    } do
      local result <const> = try(function(c)
        shell(c, ("curl %s -o /dev/null -X DELETE $KVSERVER_URL/kv/k; exit 1"):format(flags),
          { via = c:others(c:wait_leader())[1] }):wait()
      end)
      assert.equal("sh exited with 1" .. remark, result.why)
    end
  end)

  it("does not show a token of the request that a fault has hit", function()
    local script <const> = 'curl -sf "$CONSUL_HTTP_ADDR/v1/kv/k?raw&token=hunter2"' -- a report quotes the failing line
    local result <const> = try(function(c)
      c:fault { kind = "503" }
      shell(c, script):wait()
    end, { nodes = 1 })
    assert.matches("request 1, GET /v1/kv/k?raw&token=..., got 500", result.why, 1, true)
    assert.is_nil(result.recording:find "hunter2")
  end)

  it("names a command that does not exist", function()
    local result <const> = try(function(c) c:program { "no-such-command" }:wait() end, { nodes = 1 })
    assert.matches("no%-such%-command exited with 127\n.*cannot execute no%-such%-command", result.why)
  end)

  it("is awaited only for `within`", function()
    local result <const> = execution.run("a scenario", { nodes = 1 }, function(c)
      c:program { "sleep", 1000 }:wait { within = "50ms" }
    end, { world = "sim", seed = 1 })
    result.cluster:destroy()
    assert.matches("sleep did not end within 50ms", result.why)
  end)

  for name, finish in pairs {
    ["the scenario passes"] = function() end,
    ["the scenario fails"] = function() error "on purpose" end,
    ["the scenario fails during a pause"] = function(program)
      program:pause()
      error "on purpose"
    end,
  } do
    it("comes with all its processes when " .. name, function()
      local pids
      try(function(c)
        local program <const> = shell(c, "trap '' TERM; " .. DAEMON .. "sleep 1000")
        await_output(program, "ready")
        pids = pids_in(program:output())
        finish(program)
      end, { nodes = 1 })
      for _, pid in ipairs(pids) do assert.is_false(is_alive(pid)) end
    end)
  end

  it("ends the processes that it leaves behind", function()
    run(function(c)
      for _, pid in ipairs(pids_in(output_of(c, DAEMON))) do assert.is_false(is_alive(pid)) end
    end, { nodes = 1 })
  end)

  it("comes when kvserver is killed", function()
    local script <close> = child.spawn_script(([[
      local kv = require "kvserver.scenario"
      local program = kv.cluster { nodes = 1 }:program { "sh", "-c", %q }
      kv.eventually("the start", "60s", function() return program:output():find "ready" end)
      print(program:output())
      io.stdout:flush()
      program:wait { within = "10m" }]]):format(DAEMON .. "sleep 1000"))
    script:wait_line "ready"
    script:kill()
    for _, pid in ipairs(pids_in(script.stdout)) do wait_until(function() return not is_alive(pid) end) end
  end)
end)

describe("c:program", function()
  it("refuses what it cannot start", function()
    run(function(c)
      for text, spec in pairs {
        ["expected a command"] = {},
        ["nme: unknown option (did you mean name?)"] = { "true", nme = "x" },
        ["cwd: expected a directory"] = { "true", cwd = "/no/such/folder" },
        ["expected a table"] = "python3 app.py",
      } do
        assert.matches(text, select(2, pcall(c.program, c, spec)), 1, true)
      end
    end, { nodes = 1 })
  end)
end)
