-- Tests KVSERVER_WORLD, and the logs in the report of a kv.cluster, in the project of a user.
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local uv = require "luv"

local HEAD <const> = 'local kv = require "kvserver.scenario"\n'

-- Runs a spec. Returns the result of process.run, with the logs of the first report in `logs`.
local function busted(world, source)
  local dir <close> = directory.new()
  dir:write("my_spec.lua", HEAD .. source)
  local done <const> = process.run {
    args = { uv.fs_realpath(process.self()), arg[0], "--ignore-lua", "--seed=7", "my_spec.lua" },
    cwd = dir.path, timeout_ms = 120000, env = { LUA_CPATH = ";;", TMPDIR = dir.path, KVSERVER_WORLD = world },
  }
  local folder <const> = done.stdout:match "report: (%S+)/report.html"
  done.logs = {}
  for _, id in ipairs(folder and { "n1", "n2" } or {}) do
    local path <const> = ("%s/%s.log"):format(folder, id)
    done.logs[id] = uv.fs_stat(path) and directory.read_file(path)
  end
  return done
end

describe("KVSERVER_WORLD", function()
  for _, world in ipairs { "inproc", "child" } do
    it("runs a scenario in " .. world .. ", and its failure names this world", function()
      local done <const> = busted(world, ([[
        kv.scenario("mine", { nodes = 1, worlds = { %q } }, function(c) assert.equal("x", c.kv.get "a") end)
      ]]):format(world))
      assert.matches("0 successes / 1 failure / 0 errors / 0 pending", done.stdout)
      assert.matches(("mine (%s, seed 7)"):format(world), done.stdout, 1, true)
      assert.matches(("run again: KVSERVER_WORLD=%s %%S"):format(world), done.stdout)
    end)

    it("starts the nodes of a kv.cluster in " .. world, function()
      local done <const> = busted(world, [[
        it("writes", function()
          local c = kv.cluster { nodes = 1 }
          c.kv.put("a", "1")
          c:start()
          error("the value is " .. c.kv.get "a")
        end)
      ]])
      assert.matches("the value is 1", done.stdout)
      assert.matches(("kv.cluster (%s, seed 7)"):format(world), done.stdout, 1, true)
      assert.matches(("run again: KVSERVER_WORLD=%s %%S"):format(world), done.stdout)
    end)
  end

  it("lets a task hold a lock until the end of its test #long", function()
    local done <const> = busted("inproc", [[
      it("leads", function()
        local c, leads = kv.cluster { nodes = 1 }, false
        kv.spawn(function()
          local lock <close> = assert(c:connect():lock "leader")
          leads = true
          while true do kv.sleep "1s" end
        end)
        kv.eventually("it leads", "1m", function() return leads end)
      end)
      it("follows", function() end)]])
    assert.matches("2 successes / 0 failures / 0 errors", done.stdout)
  end)

  it("has a warning for a kv.cluster outside a spec file, unless this cluster is in that world", function()
    local dir <close> = directory.new()
    dir:write("helper.lua", HEAD .. "kv.cluster { nodes = 1 }")
    dir:write("my_spec.lua", 'it("runs", function() end)')
    for world, is_warned in pairs { child = true, sim = false } do
      local done <const> = process.run {
        args = { uv.fs_realpath(process.self()), arg[0], "--ignore-lua", "--helper=helper.lua", "my_spec.lua" },
        cwd = dir.path, timeout_ms = 120000, env = { LUA_CPATH = ";;", TMPDIR = dir.path, KVSERVER_WORLD = world },
      }
      assert.same({ 0, is_warned }, { done.code, done.stderr:find "KVSERVER_WORLD: has no effect" ~= nil })
    end
  end)

  it("is named by a test that is pending because of its world", function()
    local done <const> = busted("inproc", [[
      kv.scenario("a", { nodes = 1, worlds = { "sim" } }, error)
      kv.scenario("b", { nodes = 1, needs = { "log" } }, error)
    ]])
    assert.matches("0 successes / 0 failures / 0 errors / 2 pending", done.stdout)
    assert.matches("runs only in: sim; to run it, set KVSERVER_WORLD=sim", done.stdout)
    assert.matches("does not support log: [^\n]*; KVSERVER_WORLD chooses the world", done.stdout)
  end)

  it("yields to the option `world` of a kv.cluster, with a warning", function()
    local done <const> = busted("child", [[
      it("a", function() assert.equal("sim", kv.cluster { nodes = 1, world = "sim" }.world.name) end)
      it("b", function() assert.equal("down", (kv.cluster { nodes = 1, world = "child" }:node(1):state())) end)
    ]])
    assert.equal(0, done.code, done.stdout)
    assert.matches("KVSERVER_WORLD: has no effect on a kv.cluster with the option world", done.stderr)
  end)

  it("must name a world", function()
    for _, source in ipairs { 'kv.scenario("a", {}, function() end)', 'it("a", function() kv.cluster() end)' } do
      local done <const> = busted("real", source)
      assert.equal(1, done.code)
      assert.matches("KVSERVER_WORLD: expected sim, inproc, child or external, got real", done.stdout)
    end
  end)
end)

describe("the report of a failed kv.cluster", function()
  for _, world in ipairs { "sim", "child" } do
    it("has the logs of its nodes in " .. world, function()
      local done <const> = busted(nil, ([[
        it("fails", function()
          local c <close> = kv.cluster { nodes = 2, world = %q }
          c:start()
          assert.equal(1, 2)
        end)
      ]]):format(world))
      assert.matches("leader", done.logs.n1)
      assert.matches("leader", done.logs.n2)
    end)
  end
end)
