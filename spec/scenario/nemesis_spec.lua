-- Tests the nemesis, which injects random faults into a cluster, and undoes all of them when it stops.
local check = require "kvserver.check"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"

local function run(seed, nodes, f)
  local result = execution.run("a scenario", { nodes = nodes, timeout = "5m" }, f, { world = "sim", seed = seed })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
  return result
end

local EVERYTHING <const> = {
  kill = { every = "300ms", lasts = "500ms" }, pause = { every = "300ms", lasts = "500ms" },
  disk = { every = "300ms", lasts = "500ms" }, partition = { every = "500ms", lasts = "500ms" },
}

-- Counts the nodes that are down, paused, or have a disk fault.
local function disturbed_count(c)
  local count = 0
  for _, node in ipairs(c:nodes()) do
    if node:state() ~= "up" or next(node.disk.state) then count = count + 1 end
  end
  return count
end

describe("a nemesis", function()
  it("never disturbs a majority of the nodes", function()
    for _, nodes in ipairs { 3, 5 } do
      for seed = 1, 3 do
        local most = 0
        run(seed, nodes, function(c)
          kv.always("a majority is undisturbed", function()
            most = math.max(most, disturbed_count(c))
            return most <= (nodes - 1) // 2
          end)
          local nemesis = c:nemesis(EVERYTHING)
          kv.sleep "10s"
          nemesis:stop()
        end)
        assert.is_true(most > 0)
      end
    end
  end)

  it("injects and counts all requested kinds of faults, and undoes them when it stops", function()
    run(1, 5, function(c)
      local nemesis = c:nemesis(EVERYTHING)
      kv.sleep "10s"
      nemesis:stop()
      for _, kind in ipairs { "kill", "pause", "disk", "partition" } do
        assert.is_true((nemesis.counts[kind] or 0) > 0, kind)
      end
      assert.equal(0, disturbed_count(c))
      assert.same({}, c.net.cuts)
      c:wait_converged()
      check.same_state(c)
    end)
  end)

  it("injects the same faults if the seed is the same", function()
    local function printed_with(seed)
      local texts = {}
      local result = run(seed, 3, function(c)
        local nemesis = c:nemesis(EVERYTHING)
        kv.sleep "3s"
        nemesis:stop()
      end)
      for i, line in ipairs(result.lines) do texts[i] = ("%.3f %s"):format(line.at, line.text) end
      return table.concat(texts, "\n")
    end
    assert.equal(printed_with(5), printed_with(5))
    assert.not_equal(printed_with(5), printed_with(6))
  end)

  it("rejects unknown kinds of faults", function()
    run(1, 3, function(c)
      local function flood() c:nemesis { flood = {} } end
      assert.error_matches(flood, "flood: unknown option; expected disk, kill, mixed, partition, pause")
    end)
  end)
end)

describe("mixed faults", function()
  it("are the same if the seed is the same", function()
    local digests = {}
    for i = 1, 2 do
      run(21, 3, function(c)
        local nemesis = c:nemesis { mixed = { every = "600ms" } }
        kv.sleep "10s"
        nemesis:stop()
        digests[i] = c.world:digest()
      end)
    end
    assert.equal(digests[1], digests[2])
  end)

  it("are undone when the nemesis stops, so that the cluster works again #long", function()
    for seed = 1, 20 do
      run(seed, 3, function(c)
        local nemesis = c:nemesis { mixed = { every = "600ms" } }
        kv.sleep "10s"
        nemesis:stop()
        c:wait_converged { within = "10s" }
        for i = 1, 3 do
          local status <const> = c.world.inner:status(i)
          assert.same({ true, false, false, false }, { status.up, status.paused, status.faulty, status.failed })
          kv.eventually("the log has space", "5s", function() return not c.world.inner:status(i).disk_full end)
        end
      end)
    end
  end)
end)

describe("c:calm", function()
  it("undoes all faults, starts stopped nodes, and waits until all nodes agree", function()
    run(1, 5, function(c)
      c:node(1):kill()
      c:node(2):pause()
      c:node(3).disk:slow "100ms"
      c.net:isolate(c:node(4))
      c:calm()
      assert.equal(0, disturbed_count(c))
      check.same_state(c)
    end)
  end)
end)
