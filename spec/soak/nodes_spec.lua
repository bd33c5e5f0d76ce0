-- `make soak` is only worth its time if its checks can fail.
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local nodes = require "spec.soak.nodes"
local sizing = require "spec.soak.sizing"

local WAIT_MS <const> = 60000
local CALM <const> = "4000-5000" -- a stall of the machine causes no election

-- Starts a cluster, calls `cause`, and returns the reason why the run ends.
local function failure_after(options, cause)
  local folder <close> = directory.new()
  local cluster <close> = nodes.new(folder.path, options)
  cluster:found()
  local connection <close> = cluster:connect()
  cluster:spawn(function() cause(cluster, connection) end)
  return select(2, cluster.ended:wait(WAIT_MS))
end

describe("a soak run", function()
  it("fails on a refused write", function()
    local why = failure_after({ "--election-ms", CALM, "--max-value-bytes", "4" }, function(_, connection)
      connection:write("PUT", "/kv/a?raw", "1234")
      connection:write("PUT", "/kv/b?raw", "12345")
    end)
    assert.matches("^PUT /kv/b%?raw was refused: 413", why)
  end)

  it("fails on an election that it has not caused #long", function()
    local why = failure_after({}, function(cluster) cluster.processes:pause(cluster.leader) end)
    assert.matches("has seen an election", why)
  end)

  for _, what in ipairs { "memory", "disk" } do
    it("fails if a node uses more " .. what .. " than the rule allows" .. effort.long_if(what == "disk"), function()
      local rule = sizing[what .. "_bytes"]
      finally(function() sizing[what .. "_bytes"] = rule end)
      sizing[what .. "_bytes"] = function() return 1 end
      assert.matches("^n%d uses %d+ MB of " .. what, failure_after({ "--election-ms", CALM }, function() end))
    end)
  end
end)
