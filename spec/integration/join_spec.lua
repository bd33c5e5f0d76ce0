local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local task = require "kvserver.task"

local TIMEOUT_MS <const> = 30000

local function wait_ready(c, id)
  local http <close> = c:client(id)
  assert(task.wait_until(function() return (http:readyz() or {}).ok end, TIMEOUT_MS), id .. " is not ready after 30 s")
end

local function roles(c, id)
  local http <close> = c:client(id, { retry_ms = TIMEOUT_MS })
  local found = {}
  for _, member in ipairs(assert(http:cluster()).members) do found[member.id] = member.role end
  return found
end

-- Starts a node that is expected to exit. Returns its exit code and the last line of its stderr.
local function refused(...)
  local result <const> = process.run { args = { process.self(), ... }, timeout_ms = TIMEOUT_MS }
  return result.code, result.stderr:match "([^\n]*)\n$"
end

describe("a node with --join", function()
  it("becomes a voter with all data, and is still a voter after a restart", function()
    local dir <close> = directory.new()
    local c <close> = cluster.start { size = 2, founders = 1, data = dir.path .. "/data" }
    local http <close> = c:client("n1", { client_id = "writer", retry_ms = TIMEOUT_MS })
    assert.is_true(http:put("k", "v").ok)
    c:restart "n2"
    wait_ready(c, "n2")
    assert.same({ n1 = "voter", n2 = "voter" }, roles(c, "n2"))
    local joined <close> = c:client("n2", { retry_ms = TIMEOUT_MS })
    assert.equal("v", joined:get("k").value)
    c:kill "n2"
    c:restart "n2"
    wait_ready(c, "n2")
    assert.same({ n1 = "voter", n2 = "voter" }, roles(c, "n1"))
  end)

  it("joins the cluster again after it has lost its data #long", function()
    local dir <close> = directory.new()
    local c <close> = cluster.start { size = 3, founders = 2, data = dir.path .. "/data" }
    c:wait_leader()
    c:restart "n3"
    wait_ready(c, "n3")
    c:kill "n3"
    c:wipe "n3"
    c:restart "n3"
    wait_ready(c, "n3")
    assert.same({ n1 = "voter", n2 = "voter", n3 = "voter" }, roles(c, "n3"))
  end)

  it("waits until a member of the cluster responds #long", function()
    local host <const> = cluster.own_host()
    local node <close> = process.spawn {
      args = { process.self(), "--memory", "--id", "n2", "--listen", host .. ":7002", "--join", host .. ":7001" },
    }
    node:wait_line("ready on", TIMEOUT_MS)
    local http <close> = client.connect(host .. ":7002")
    assert.equal("founding", http:readyz().reason)
    assert.matches("kvctl member add", http:readyz().err_msg)
    assert(task.wait_until(function() return node.stderr:find("event=not_added", 1, true) end, TIMEOUT_MS))
    local first <close> = process.spawn { args = { process.self(), "--memory", "--listen", host .. ":7001", "--join",
      host .. ":7002", "--bootstrap", "--enable-faults" } }
    first:wait_line("ready on", TIMEOUT_MS)
    assert(task.wait_until(function() return http:readyz().ok end, TIMEOUT_MS))
  end)

  it("logs that there is no cluster yet if --join names a node that belongs to no cluster", function()
    local host <const> = cluster.own_host()
    local node <close> = process.spawn {
      args = { process.self(), "--memory", "--id", "n2", "--listen", host .. ":7002", "--join", host .. ":7002" },
    }
    local text <const> = "does not belong to a cluster yet; the first nodes of a cluster start without --join"
    assert(task.wait_until(function() return node.stderr:find(text, 1, true) end, TIMEOUT_MS))
  end)

  it("exits with 4 if a member of the cluster already has the same id", function()
    local c <close> = cluster.start { size = 1 }
    local host <const> = cluster.own_host()
    local code <const>, why = refused("--memory", "--id", "n1", "--listen", host .. ":7005", "--join", c.addresses.n1)
    assert.equal(4, code)
    assert.equal(("kvserver: --join: %s refuses this node: id: a running member has this id; choose another id")
      :format(c.addresses.n1), why)
  end)
end)

describe("a member whose --peers differs from the members of its cluster", function()
  it("logs a warning and starts", function()
    local dir <close> = directory.new()
    local host <const> = cluster.own_host()
    local function start(...)
      local args <const> = { process.self(), "--listen", host .. ":7001", "--data", dir.path .. "/data", ... }
      local node <const> = process.spawn { args = args }
      node:wait_line("ready on", TIMEOUT_MS)
      node:kill "sigterm"
      return assert(node:wait(TIMEOUT_MS)).stderr
    end
    assert.not_matches("peers_differ", start("--peers", ("n1=%s:7001"):format(host)))
    local line <const> = start("--peers", ("n1=%s:7001,n2=%s:7002"):format(host, host)):match "event=peers_differ[^\n]*"
    assert.matches("peers=n1,n2", line, 1, true)
    assert.matches("members=n1", line, 1, true)
  end)
end)
