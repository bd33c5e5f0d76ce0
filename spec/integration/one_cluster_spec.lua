-- Tests with real processes that the addresses of a cluster never serve two stores. spec/raft/node/rivals_spec.lua has
-- the rules in virtual time.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"

local TIMEOUT_MS <const> = 60000

describe("a node", function()
  local dir, host, running

  before_each(function() dir, host, running = directory.new(), cluster.own_host(), {} end)
  after_each(function()
    for _, node in ipairs(running) do local _ <close> = node end
    dir:remove()
  end)

  local function at(number) return ("%s:%d"):format(host, 7000 + number) end

  local function spawn(id, number, data, ...)
    running[#running + 1] = process.spawn {
      args = { process.self(), "--id", id, "--listen", at(number), "--data", dir.path .. "/" .. data, ... },
    }
    return running[#running]
  end

  local function start(id, number, data, ...)
    local node <const>, http <close> = spawn(id, number, data, ...), client.connect(at(number))
    assert(task.wait_until(function() return (http:readyz() or {}).ok end, TIMEOUT_MS), node.stderr)
    return node
  end

  local function stop(node)
    node:kill "sigterm"
    assert(node:wait(TIMEOUT_MS))
  end

  local function start_first()
    stop(start("n1", 1, "n1"))
    return start("n1", 1, "n1", "--join", at(2))
  end

  -- Waits until a node exits because it refuses its directory. Returns the message.
  local function refusal(node)
    local result <const> = assert(node:wait(TIMEOUT_MS))
    assert.equal(4, result.code, result.stderr)
    if result.stderr:find "event=started" then assert.matches("event=stopping [^\n]*cause=error", result.stderr) end
    return result.stderr:match "([^\n]*)\n$"
  end

  it("that has run alone stops if --join names another cluster", function()
    start("n1", 1, "n1")
    stop(start("n2", 2, "n2"))
    assert.matches("this node has run alone, .* an empty directory", refusal(spawn("n2", 2, "n2", "--join", at(1))))
  end)

  it("that has run alone stops if --join names another cluster, also without a token for it #long", function()
    start("n1", 1, "n1", "--tokens")
    stop(start("n2", 2, "n2"))
    assert.matches("this node has run alone", refusal(spawn("n2", 2, "n2", "--join", at(1))))
  end)

  it("lets a request wait while it listens for a cluster", function()
    local node <close> = assert(require("kvserver.server").start { listen = at(1), request_timeout_ms = TIMEOUT_MS })
    local http <close> = client.connect(at(1), { timeout_ms = TIMEOUT_MS })
    assert.is_true(node:standing().will_lead)
    assert.is_true(http:put("k", "v").ok)
  end)

  it("that is alone stays if --join names its own future members", function()
    start_first()
    start("n2", 2, "n2", "--join", at(1))
    local http <close> = client.connect(at(1), { retry_ms = TIMEOUT_MS })
    assert.equal(2, #http:cluster().members)
  end)

  it("that has lost its directory stops when the members that list it are back #long", function()
    local first <const> = start_first()
    stop(start("n2", 2, "n2", "--join", at(1)))
    stop(first)
    local wiped <const> = start("n1", 1, "empty")
    spawn("n2", 2, "n2", "--join", at(1))
    assert.matches("which lists the id and the address of this node", refusal(wiped))
    assert.matches('"starts":0', dir:read "empty/FORMAT", 1, true) -- so it listens before it serves again
  end)

  it("waits for the data if it has lost its directory, and a member lists it #long", function()
    local first <const> = start_first()
    start("n2", 2, "n2", "--join", at(1))
    first:kill "sigkill"
    assert(first:wait(TIMEOUT_MS))
    local wiped <const> = spawn("n1", 1, "empty")
    -- If the machine stalls while the node listens, the claim comes late, and the node stops instead.
    assert(task.wait_until(function()
      return wiped.stderr:find "event=cluster_found" or wiped.stderr:find "event=directory_refused"
    end, TIMEOUT_MS), wiped.stderr)
  end)

  it("refuses a copy of the directory of a running node #long", function()
    stop(start("n1", 1, "n1"))
    assert.equal(0, process.run { args = { "cp", "-r", dir.path .. "/n1", dir.path .. "/copy" } }.code)
    start("n1", 1, "n1")
    local copy <const> = spawn("n1", 2, "copy", "--election-ms", "20000-30000")
    assert.matches("is a copy, and the node n1 runs with the original at " .. at(1), refusal(copy), 1, true)
    local http <close> = client.connect(at(1))
    assert.is_true(http:put("k", "v").ok)
  end)

  it("is refused as a copy if it resolves the name of its original to itself #long", function()
    local around <close> = surroundings.new { names = { kv1 = host } }
    local around_copy <close> = surroundings.new { names = { kv1 = cluster.own_host() } }
    local function boot(id, data, env)
      running[#running + 1] = process.spawn { env = env, args = { process.self(), "--id", id, "--insecure",
        "--data", dir.path .. "/" .. data, "--peers", ("n1=kv1:7001,n2=%s"):format(at(2)) } }
      return running[#running]
    end
    local function write(key)
      local http <close> = client.connect(at(1), { client_id = key, retry_ms = TIMEOUT_MS })
      assert.is_true(http:put(key, "v").ok)
    end
    local original <const> = boot("n1", "n1", around.env)
    boot("n2", "n2", around.env)
    write "before"
    stop(original)
    assert.equal(0, process.run { args = { "cp", "-r", dir.path .. "/n1", dir.path .. "/copy" } }.code)
    boot("n1", "n1", around.env)
    write "after-restart"
    assert.matches("is a copy, and the node n1 runs with", refusal(boot("n1", "copy", around_copy.env)))
    write "after-copy"
  end)

  it("does not listen on a name if its port is taken on one address of the name", function()
    local other <const> = cluster.own_host()
    start("n1", 1, "n1")
    for _, addresses in ipairs { host .. " " .. other, other .. " " .. host } do
      local around <close> = surroundings.new { names = { kv = addresses } }
      local result <const> = process.run {
        args = { process.self(), "--memory", "--insecure", "--listen", "kv:7001" }, env = around.env,
        timeout_ms = 10000,
      }
      assert.matches("listen kv:7001: address already in use", result.stderr, 1, true)
    end
  end)
end)
