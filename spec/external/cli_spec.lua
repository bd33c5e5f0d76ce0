-- Tests servers.cli: a server that is tested through its command-line client.
local directory = require "spec.support.directory"
local check = require "kvserver.check"
local external = require "spec.support.external"
local is_alive = require "spec.support.is_alive"
local kv = require "kvserver.scenario"
local mock = require "spec.support.mock_server"
local processes = require "kvserver.world.processes"
local servers = require "kvserver.servers"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local expect <const> = external.expect
local AT_ONCE <const> = { nodes = 1, at_once = true }

local function url(node, op)
  return ("http://%s:%d/kv/%s"):format(node.host, node.port, op.key)
end

local function describe_with(fields)
  local all <const> = {
    command = function(node) return mock.command({}, node) end, start_within = "60s",
    get = function(run, op, node)
      return "ok", run({ "curl", "-s", url(node, op) }).stdout:match '"Value":"(.*)"'
    end,
    put = function(run, op, node)
      local result <const> = run({ "curl", "-fs", "-T", "-", "-HExpect:", url(node, op) },
        ('{"value":"%s"}'):format(op.value))
      return result.code == 0 and "ok" or "unknown"
    end,
  }
  for name, value in pairs(fields) do all[name] = value end
  return servers.cli(all)
end

-- Returns what `run` returns for a command.
local function result_of(words, stdin)
  local result
  expect("pass", nil, describe_with { env = { MINE = "own" }, get = function(run)
    result = run(words, stdin)
    return "ok"
  end }, function(c) assert.equal("ok", c:client { timeout = "60s", retry = "none" }:get("a").outcome) end, AT_ONCE)
  return result
end

describe("servers.cli", function()
  it("reads and writes through the client, at the node that it is given", function()
    expect("pass", "2 operations are linearizable", describe_with {}, function(c)
      assert.is_true(c:client { via = c:node(2), timeout = "60s" }:put("a", "1").ok)
      assert.equal("1", c:client { via = c:node(2), timeout = "60s" }:get("a").value)
      check.linearizable(c.history)
      assert.is_nil(c:client { via = c:node(1), timeout = "60s", record = false }:get("a").value)
    end, { nodes = 2, at_once = true })
  end)

  it("gives `ready` and `status` the node as their second argument", function()
    local function ready(run, node) return run({ "test", "-d", node.data }).code == 0 end
    local function status(_, node) return { role = "Leader", term = node.port } end
    expect("pass", nil, describe_with { ready = ready, status = status }, function(c)
      assert.equal(c.world.nodes.n1.port, c:wait_leader():status().term)
    end)
  end)

  it("blames the server for the crash of a follower at which the client has never succeeded", function()
    local function put(_, _, node) return node.id == "n1" and "ok" or "unknown" end
    local result <const> = expect("fail", "n2 ended by itself", describe_with { put = put }, function(c)
      assert.is_true(c:client { via = c:node(1), timeout = "60s" }:put("a", "1").ok)
      c:node(2):http("POST", "/exit", { timeout_ms = 60000 })
      kv.eventually("the run ends", "10s", function() return false end)
    end, { nodes = 2, at_once = true })
    assert.is_nil(result.is_misfit)
  end)

  it("leaves the arguments of other descriptions as they are", function()
    local counts <const> = {}
    local function get(...)
      counts.get = select("#", ...)
      return "ok"
    end
    local function ready(...)
      counts.ready = select("#", ...)
      return true
    end
    expect("pass", nil, mock.describe({}, { get = get, ready = ready }), function(c) c.kv.get "a" end)
    assert.same({ get = 2, ready = 1 }, counts)
  end)
end)

describe("the function `run`", function()
  it("passes words without a shell, and returns the exit code and both outputs", function()
    assert.same({ code = 127, stdout = "$(id) *\n7\n", stderr = "own\n" },
      result_of { "sh", "-c", 'printf "%s\\n" "$@"; echo $MINE >&2; exit 127', "sh", "$(id) *", 7 })
  end)

  it("passes any bytes as the input, also to a command that does not read them", function()
    local bytes <const> = ("\0\255\n"):rep(100000)
    assert.is_true(bytes == result_of({ "cat" }, bytes).stdout)
    assert.equal(0, result_of({ "true" }, bytes).code)
  end)

  it("kills a command that hangs, with its children, and the write has an unknown outcome", function()
    local dir <close>, has_returned = directory.new(), false
    local function put(run)
      run { "sh", "-c", '(setsid sleep 600 & echo $! >>"$0"); echo $$ >>"$0"; exec sleep 600', dir.path .. "/pids" }
      has_returned = true
    end
    dir:write("pids", "")
    local start <const> = processes.start
    finally(function() processes.start = start end)
    function processes.start(spec) -- blocks, so that the time of the command cannot end before it has its child
      local started <const> = start(spec)
      for _ = 1, spec.args[4] == dir.path .. "/pids" and 60000 or 0 do
        if dir:read("pids"):find "\n%d+\n" then break end
        uv.sleep(1)
      end
      return started
    end
    expect("pass", nil, describe_with { put = put }, function(c)
      assert.equal("unknown", c:client { timeout = "100ms", retry = "none" }:put("a", "1").outcome)
      assert.matches("^%d+\n%d+\n$", dir:read "pids")
      for pid in dir:read("pids"):gmatch "%d+" do wait_until(function() return not is_alive(tonumber(pid)) end) end
    end, AT_ONCE)
    assert.is_false(has_returned)
  end)

  it("does not wait for a child that the command leaves behind", function()
    local pid <const> = tonumber(result_of({ "sh", "-c", "sleep 600 & echo $!" }).stdout)
    assert.is_false(is_alive(pid))
  end)

  it("kills a command that prints without end", function()
    expect("undecided", "yes was killed: it has printed more than 16 MiB", describe_with { put = function(run)
      return run { "yes" } and "ok"
    end }, function(c) c.kv.put("a", "1") end, AT_ONCE)
  end)
end)

describe("a description with a client does not fit", function()
  local function expect_misfit(text, get)
    assert.is_true(expect("fail", text, describe_with { get = get }, function(c)
      assert.is_true(c:client { timeout = "60s", retry = "none" }:get("a").ok)
    end, AT_ONCE).is_misfit)
  end

  it("if the client is missing, even if the description catches the error", function()
    for _, name in ipairs { "no-such-client", "./README.md" } do
      expect_misfit(("the client %s is missing, or cannot be executed"):format(name), function(run)
        return pcall(run, { name }) and "ok" or "unknown"
      end)
    end
  end)

  it("if the client never succeeds", function()
    expect_misfit("the client has never succeeded\nsh -c 'echo usage >&2; exit 2' exited with 2: usage", function(run)
      return run { "sh", "-c", "echo usage >&2; exit 2" } and "unknown"
    end)
  end)

  it("if only the command of `ready` succeeds", function()
    local function ready(run) return run({ "true" }).code == 0 end
    local function get(run) return run { "false" } and "unknown" end
    local function status() return { role = "leader" } end
    local server <const> = describe_with { ready = ready, get = get, status = status }
    assert.is_true(expect("fail", "the client has never succeeded\nfalse exited with 1", server, function(c)
      assert.is_true(c:client { timeout = "60s", retry = "none" }:get("a").ok)
    end).is_misfit)
  end)

  it("if `run` gets no list of words, or an input that is no string", function()
    expect_misfit("word 2 is nil", function(run) run { "echo", nil, "x" } end)
    expect_misfit("word 2 has a zero byte", function(run) run { "echo", "a\0b" } end)
    expect_misfit("stdin: expected a string, got a table", function(run) run({ "cat" }, {}) end)
  end)
end)
