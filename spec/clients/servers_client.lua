-- Tests real servers with --server: etcd, Consul if it is on PATH, and Redis through the description in the manual.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local process = require "kvserver.process"

local MANUAL <const> = examples.open "src/manual/testing-servers.md"

local function example(name)
  return assert(MANUAL.text:match(name .. "`:\n\n```lua\n(.-)```"), name)
end

-- Returns the output of a run.
local function run(dir, code, ...)
  local ended <const> = process.run {
    args = { process.self(), "--script", ... }, env = { TMPDIR = dir.path }, timeout_ms = 900000,
  }
  assert.equal(code, ended.code, ended.stdout .. ended.stderr)
  return ended.stdout
end

local has_consul <const> = process.run({ args = { "sh", "-c", "command -v consul" } }).code == 0

describe("etcd as the server of scenarios", function()
  it("passes the storm of the manual", function()
    local dir <close> = directory.new()
    dir:write("storm.lua", example "storm.lua")
    run(dir, 0, dir.path .. "/storm.lua", "--server", "etcd", "--strict", "--slack", "20s")
  end)

  it("passes the milestones, except that its snapshot cannot be seen", function()
    local dir <close> = directory.new()
    local output <const> = run(dir, 3, "scenarios/milestones", "--server", "etcd", "--quiet")
    assert.matches("\nundecided in [^\n]*milestone 5[^\n]*\n9 passed, 0 failed, 1 undecided, 5 skipped\n$", output)
  end)

  it("survives power cuts, but not with --unsafe-no-fsync", function()
    local dir <close> = directory.new()
    run(dir, 0, "scenarios/power_cut_all.lua", "--server", "etcd", "--strict", "--slack", "20s")
    dir:write("unsafe.lua", 'return require("kvserver.servers").etcd { env = { ETCD_UNSAFE_NO_FSYNC = "true" } }')
    assert.matches("%.wal has lost the writes since its last sync",
      run(dir, 1, "scenarios/power_cut_all.lua", "--server", dir.path .. "/unsafe.lua", "--quiet"))
  end)

  it("fails milestone 4 if its serializable reads are declared as linearizable", function()
    local dir <close> = directory.new()
    dir:write("stale.lua", MANUAL.text:match "```lua\n(local etcd = .-)```")
    assert.matches("broken rule: a follower answers a read only after",
      run(dir, 1, "scenarios/milestones/m4_reads.lua", "--server", dir.path .. "/stale.lua", "--only", "cut off"))
  end)
end)

describe("Consul as the server of scenarios", function()
  local it_with_consul <const> = has_consul and it or pending

  -- An agent registers with the leader at its start, and again up to 3 s after a server has joined. Meanwhile it holds
  -- a lock that its status needs, so a run that cuts off the leader just then is rightly undecided.
  local function settled_consul(dir)
    dir:write("settled.lua", [[
      local now_ms, registered_ms = require("kvserver.task").now_ms, {}
      return require("kvserver.servers").consul { ready = function(http)
        local response = http("GET", "/v1/catalog/nodes?consistent")
        if response.status ~= 200 or #response.json < 3 then return false end
        for _, node in ipairs(response.json) do
          if not node.TaggedAddresses then return false end
        end
        local id = response.json[1].ID
        registered_ms[id] = registered_ms[id] or now_ms()
        return now_ms() > registered_ms[id] + 4000 and http("GET", "/v1/agent/self").status == 200
      end }]])
    return dir.path .. "/settled.lua"
  end

  it_with_consul("passes the failover", function()
    local dir <close> = directory.new()
    run(dir, 0, "scenarios/failover.lua", "--server", settled_consul(dir), "--strict", "--slack", "20s")
  end)

  it_with_consul("survives power cuts", function()
    local dir <close> = directory.new()
    run(dir, 0, "scenarios/power_cut_all.lua", "--server", "consul", "--strict", "--slack", "20s")
  end)

  it_with_consul("repairs its logs", function()
    local dir <close> = directory.new()
    run(dir, 0, "scenarios/milestones/m3_log_repair.lua", "--server", settled_consul(dir), "--strict")
  end)
end)

describe("Redis as the server of scenarios", function()
  it("passes milestone 0 with the description in the manual", function()
    local dir <close> = directory.new()
    dir:write("redis.lua", example "redis.lua")
    assert.matches("\n2 passed, 0 failed, 0 undecided, 3 skipped\n$",
      run(dir, 0, "scenarios/milestones", "--server", dir.path .. "/redis.lua", "--only", "milestone 0"))
  end)

  it("survives power cuts only with appendfsync always", function()
    local dir <close> = directory.new()
    dir:write("default.lua", example "redis.lua")
    dir:write("always.lua", (example("redis.lua"):gsub('"yes"', '%0, "--appendfsync", "always"')))
    run(dir, 0, "scenarios/power_cut_one.lua", "--server", dir.path .. "/always.lua", "--strict")
    assert.matches("an acknowledged write is lost.*incr%.aof has lost the writes",
      run(dir, 1, "scenarios/power_cut_one.lua", "--server", dir.path .. "/default.lua", "--quiet"))
  end)
end)
