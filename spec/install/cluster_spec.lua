local child = require "spec.support.child"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local wait_until = require "spec.support.wait_until"

describe("the command that make run prints to start a node again", function()
  it("keeps a path in one word", function()
    local path <const> = "/My Projects/ann's $0/kvserver"
    local c <close> = cluster.start { idle = true, program = function() return path end }
    local result <const> = process.run { args = { "sh", "-c", "printf '%s\\n' " .. c:command "n1" } }
    assert.equal(path, result.stdout:match "[^\n]*")
  end)
end)

describe("lua/install/cluster.lua", function()
  it("starts a cluster of three nodes, each with its own data directory", function()
    local home <close> = directory.new()
    local text <const> = directory.read_file "lua/install/cluster.lua"
    local file <close> = child.file((text:gsub("127%.0%.0%.1", cluster.own_host())))
    local nodes <const> = {}
    local _ <close> = setmetatable({}, { __close = function() for _, node in pairs(nodes) do node:kill() end end })
    local clients <const> = {}
    for _, id in ipairs { "n1", "n2", "n3" } do
      nodes[id] = process.spawn {
        args = { process.self(), "--config", file.path, "--id", id }, env = { KVSERVER_DATA = home.path },
      }
    end
    for id, node in pairs(nodes) do clients[id] = client.connect(node:wait_line("ready on (%S+)\n", 10000)) end
    local function leads(reply) return reply and reply.ok and reply.role == "leader" end
    local leader
    wait_until(function()
      for id, one in pairs(clients) do leader = leads(one:readyz()) and id or leader end
      return leader
    end)
    assert.is_true(clients[leader]:put("a", "1").ok)
    for _, one in pairs(clients) do
      wait_until(function() return (one:get("a") or {}).value == "1" end)
      one:close()
    end
    assert.same({ "kvdata-n1", "kvdata-n2", "kvdata-n3" }, home:names())
  end)

  it("lists the valid ids in the error for an unknown id", function()
    local result <const> = child.run { "--config", "lua/install/cluster.lua", "--id", "n4" }
    assert.equal(2, result.code)
    assert.matches("nodes: expected this node (n4) among the nodes: n1, n2, n3", result.stderr, 1, true)
  end)
end)
