-- Runs clients of etcd under `kvserver --test`.
local check = require "kvserver.check"
local directory = require "spec.support.directory"
local execution = require "kvserver.scenario.run.execution"
local histories = require "kvserver.scenario.history"
local process = require "kvserver.process"

require "kvserver.scenario" -- adds the verbs to the cluster

local ENV <const> = { NODE_PATH = "build/npm-clients/node_modules:" .. (os.getenv "NODE_PATH" or "") }
local WATCH <const> = "etcdctl put k one; etcdctl put k two; etcdctl watch --rev 1 k -- sh -c 'kill $PPID'"

-- Returns the output of a search that must end with this code within a minute.
local function test(code, ...)
  local dir <close> = directory.new()
  local done <const> = process.run {
    args = { process.self(), "--test", "--report", dir.path, ... }, timeout_ms = 60000, env = ENV,
  }
  assert.equal(code, done.code, done.stdout)
  return done.stdout
end

describe("stm() of npm's etcd3", function()
  it("increments twice after one lost response", function()
    assert.matches("Txn count, was applied and its response was lost.*one increment gave 2",
      test(1, "--jobs", "1", "--", "node", "scenarios/programs/stm.js"))
  end)

  it("increments once with a marker", function()
    test(0, "--fault", "lose_response:1:POST:/etcdserverpb.KV/Txn", "--", "node", "scenarios/programs/stm.js",
      "--fixed")
  end)
end)

describe("etcdctl", function()
  it("has its calls in the history and in the checks", function()
    local result <const> = execution.run("etcdctl", { nodes = 3 }, function(c)
      c:program { "sh", "-ec", [[
        etcdctl put p/a 1; etcdctl put p/b 2; etcdctl get --prefix p/; etcdctl get --prefix --limit 1 p/
        printf 'mod("p/a") = "0"\n\nput p/a 3\n\nget p/a\n\n' | etcdctl txn
        etcdctl del p/a p/b; etcdctl get p/a; etcdctl get p/b]] }:wait()
      local results <const> = {}
      for i, op in ipairs(c.history) do results[i] = histories.result(op) end
      assert.same({ "acknowledged", "acknowledged", "saw 2 keys", "no value", "not executed", "saw 1", "removed it",
        "saw nothing", "saw 2" }, results)
      check.linearizable(c.history)
    end, { world = "sim", seed = 1, slack = "60s" })
    result.cluster:destroy()
    assert.equal("pass", result.verdict, result.why)
  end)

  it("finds only the scenario's ports in the list of members", function()
    test(0, "--fault", "none", "--", "sh", "-ec",
      'for url in $(echo $ETCDCTL_ENDPOINTS | tr , " "); do etcdctl member list | grep "$url, false"; done')
  end)

  it("gets etcd's text for an unknown outcome", function()
    assert.matches("Error: etcdserver: request timed out",
      test(1, "--fault", "504:1", "--", "etcdctl", "put", "k", "v"))
  end)

  it("resumes a watch after a lost event", function()
    test(0, "--fault", "lose_event=0:3", "--", "sh", "-c", WATCH .. " | grep one")
  end)

  it("reports a lost history", function()
    assert.matches("has been compacted", test(1, "--fault", "lose_history:1", "--", "sh", "-c", WATCH))
  end)

  it("renews a lease after a lost keepalive", function()
    test(0, "--fault", "lose_response:1:POST:/etcdserverpb.Lease/LeaseKeepAlive", "--", "sh", "-c",
      'etcdctl lease keep-alive $(etcdctl lease grant 3 | cut -d " " -f 2) | head -2 | grep -c keepalived | grep 2')
  end)
end)
