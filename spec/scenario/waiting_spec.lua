-- Tests fail_while_waiting, lose_history and cut_off with real programs. See also spec/scenario/fault_spec.lua.
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local execution = require "kvserver.scenario.run.execution"
local faults = require "kvserver.scenario.verbs.fault"
local kv = require "kvserver.scenario"

local function run(f, world)
  local result <const> = execution.run("a scenario", { nodes = 1 }, f,
    { world = world or "sim", seed = 1, slack = "60s" })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
end

-- Returns whether the node answers the read of a key that a program is about to send.
local function is_answered(c, key)
  local found
  kv.eventually("the read of " .. key, "60s", function()
    for _, op in ipairs(c.history) do found = op.key == key and op or found end
    return found
  end)
  kv.sleep "100ms" -- of the simulator, in which a read takes a few milliseconds
  return found.outcome == "ok"
end

describe("fail_while_waiting", function()
  for _, row in ipairs {
    { "sim", "/watch?key=k", "Accept: text/event-stream" }, { "sim", "/watch?key=k&wait=5m", "Accept: */*" },
    { "inproc", "/watch?key=k", "Accept: text/event-stream" },
    { "child", "/v1/kv/k?index=9999&wait=5m", "Accept: */*" },
  } do
    local world <const>, target <const>, header <const> = table.unpack(row)

    it(("breaks GET %s with %s in the world %s"):format(target, header, world), function()
      run(function(c)
        local fault <const> = c:fault { kind = "fail_while_waiting" }
        local script <const> = 'curl -s $KVSERVER_URL/kv/k; curl -sN -H "$0" "$KVSERVER_URL$1"'
        assert.not_equal(0, c:program { "sh", "-c", script, header, target, may_fail = true }:wait())
        assert.matches("^request 2, GET .*, was waiting when the leader n1 failed$", fault.text)
      end, world)
    end)
  end
end)

describe("lose_history", function()
  it("cancels a watch of etcd's API, and refuses a native one, also in HTTP/2", function()
    run(function(c)
      c:fault { kind = "lose_history", times = 2 }
      local program <const> = c:program { "sh", "-ec", [[
        curl -s $ETCDCTL_ENDPOINTS/v3/kv/put -d '{"key":"aw==","value":"dg=="}'
        curl -s $ETCDCTL_ENDPOINTS/v3/watch -d '{"create_request":{"key":"aw==","start_revision":1}}'
        curl -s --http2-prior-knowledge "$KVSERVER_URL/watch?key=k&after=1"]] }
      program:wait()
      local put <const> = c.history[1]
      assert.same({ "put", "k", "v", "ok" }, { put.kind, put.key, put.value, put.outcome })
      assert.matches(('"compact_revision":"%d".*"err_code":"compacted"'):format(put.modified), program:output())
    end)
  end)
end)

describe("cut_off", function()
  it("spares the other processes of a shell, but not those that follow the one that it has hit", function()
    local dir <close> = directory.new()
    run(function(c)
      faults.of(c).log = {}
      local fault <const> = c:fault { kind = "cut_off", lasts = "1h" }
      c:program { "sh", "-c", [[
        curl -s $KVSERVER_URL/kv/hit &
        until [ -e go ]; do sleep 0.02; done
        curl -s $KVSERVER_URL/kv/other; kill $!; wait; curl -s $KVSERVER_URL/kv/next]], cwd = dir.path }
      fault:wait()
      dir:write("go", "")
      assert.equal("request 1, GET /kv/hit, got no response, because curl was cut off for 1h", fault.text)
      assert.same({ false, true, false }, { is_answered(c, "hit"), is_answered(c, "other"), is_answered(c, "next") })
      local hit <const>, other <const> = faults.of(c).log[1].process, faults.of(c).log[2].process
      assert.not_equal(hit.pid, other.pid)
      assert.equal(hit.ancestors[1], other.ancestors[1])
    end)
  end)

  it("covers the holder of a lock, its open stream and its job, whichever of them sends the request", function()
    run(function(c)
      local fault <const> = c:fault { kind = "cut_off", path = "/kv/job", lasts = "1h" }
      local program <const> = c:program { "bash", "-c", [[
        port=/dev/tcp/${CONSUL_HTTP_ADDR/://}
        exec 3<>$port; printf 'PUT /kv/lock?raw&ttl=1h HTTP/1.0\r\nIf-None-Match: *\r\nContent-Length: 0\r\n\r\n' >&3
        read -r <&3
        exec 4<>$port; printf 'GET /watch?key=k HTTP/1.0\r\nAccept: text/event-stream\r\n\r\n' >&4
        grep -q -m1 'event: change' <&4 && echo first change
        curl -s $KVSERVER_URL/kv/job &
        cat <&4]] }
      kv.eventually("the first change", "60s", function()
        c:client():put("k", "early")
        return program:output():find "first change"
      end)
      fault:wait()
      assert.matches("because bash was cut off", fault.text)
      c:client():put("k", "silenced")
      kv.sleep "200ms"
      assert.is_nil(program:output():find "silenced")
    end)
  end)

  for _, world in ipairs { "sim", "inproc", "child" } do
    it("ends when the lease has ended, in the world " .. world .. effort.long_if(world ~= "sim"), function()
      run(function(c)
        local fault <const>, began <const> = c:fault { kind = "cut_off", method = "GET" }, c.world:now()
        local program <const> = c:program { "sh", "-c", [[
          curl -sS -X PUT $KVSERVER_URL/kv/lock -H 'If-None-Match: *' -d '{"value":"me","ttl_ms":1000}'
          curl -sS $KVSERVER_URL/kv/lock]] }
        program:wait()
        assert.matches("was cut off until its lease had ended$", fault.text)
        assert.is_true(c.world:now() - began > 1000)
        -- A real node that stalls can answer the read before it has committed the end of the lease.
        assert.matches(world == "sim" and '"ok":true.*"not_found"' or '"ok":true.*"ok":', program:output())
      end, world)
    end)
  end
end)
