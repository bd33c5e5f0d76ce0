-- Tests power cuts and slow disks in the world external. spec/io/power_spec.lua tests what a power cut takes.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local external = require "spec.support.external"
local kv = require "kvserver.scenario"
local mock = require "spec.support.mock_server"
local process = require "kvserver.process"
local power = require "kvserver.power"
local servers = require "kvserver.servers"
local ways = require "spec.external.power.ways"

local expect <const>, CUT <const> = external.expect, { lose_unsynced = true }
local it_watched <const> = require("spec.support.watched").only_if_allowed(it, pending)

-- Describes the mock server, before which a script runs in node.data.
local function after_script(script, fields)
  local all <const> = { power_cuts = true, command = function(node)
    return { "sh", "-c", '(cd "$0" && ' .. script .. ') && exec "$@"', node.data, table.unpack(mock.command({}, node)) }
  end }
  for name, value in pairs(fields or {}) do all[name] = value end
  return mock.describe({}, all)
end

local function names_in(c)
  return table.concat(require("kvserver.base.files").names(c.world:data_of "n1"), " ")
end

describe("the features of a disk", function()
  local function features_of(fields)
    local answers
    expect("pass", nil, mock.describe({}, fields), function(c)
      answers = { c:can "lose_unsynced", c:can "disk.slow" }
      assert.is_false((c:can "disk.full"))
    end)
    return answers
  end

  it_watched("need the field power_cuts, and no `memory`", function()
    assert.same({ true, true }, features_of { power_cuts = true })
    assert.same({ false, false, "its description lacks `power_cuts = true`" }, features_of {})
    assert.same({ false, false, "its description has `memory = true`" },
      features_of { power_cuts = true, memory = true })
  end)

  it("are on for etcd and Consul, unless a file turns them off", function()
    assert.same({ true, true, false },
      { servers.etcd().power_cuts, servers.consul().power_cuts, servers.etcd({ power_cuts = false }).power_cuts })
  end)

  it("are missing if the system forbids the watching; a power cut is then a kill, with the reason", function()
    local can_watch_syncs <const> = power.can_watch_syncs
    finally(function() power.can_watch_syncs = can_watch_syncs end)
    function power.can_watch_syncs() return false, "no seccomp" end
    local result <const> = expect("pass", nil, after_script "true", function(c)
      assert.same({ false, "kvserver cannot watch syncs here: no seccomp" }, { c:can "lose_unsynced" })
      c:node(1):kill(CUT)
    end)
    assert.matches("^a power cut is a kill here.*no seccomp$", result.caveats[1])
  end)
end)

describe("a power cut of another server", function()
  local LOGS_STARTS <const> = "touch $(ls | wc -l)" -- each start creates one more file, without a sync

  it_watched("takes nothing that the node has written before it was first ready, or before a kill", function()
    local result <const> = expect("pass", "n1/1 is gone, because its folder was not synced", after_script(LOGS_STARTS),
      function(c)
        local node <const>, seen <const> = c:node(1), {}
        for i, how in ipairs { CUT, CUT, {}, CUT } do
          node:kill(how)
          seen[i] = names_in(c)
          node:start()
          c:wait_ready()
        end
        assert.same({ "0", "0", "0 1", "0 1" }, seen)
      end)
    assert.is_nil(result.caveats)
  end)

  it_watched("takes nothing from a node that has not been ready yet, even after a restart #long", function()
    local server <const>, seen <const> = after_script(LOGS_STARTS, { ready = function() return false end }), {}
    expect("undecided", "it was never ready before", server, function(c)
      for i = 1, 2 do
        c:node(1):start()
        c:node(1):kill(CUT)
        seen[i] = names_in(c)
      end
    end, { nodes = 1, at_once = true })
    assert.same({ "0", "0 1" }, seen)
  end)

  it_watched("takes nothing from a new node whose description has put a file into its folder", function()
    local server <const> = after_script "touch id"
    local command <const> = server.command
    function server.command(node)
      io.open(node.data .. "/config", "w"):close()
      return command(node)
    end
    expect("pass", nil, server, function(c)
      c:node(1):kill(CUT)
      assert.equal("config id", names_in(c))
    end)
  end)

  it_watched("ends before another task starts the node again", function()
    expect("pass", nil, after_script "touch id && sync id", function(c)
      local disks <const>, starter = c.world.disks, nil
      local cut_power <const> = disks.cut_power
      function disks.cut_power(...)
        cut_power(...)
        starter = kv.spawn(function() c:node(1):start() end)
        kv.sleep "5ms" -- as if this task were preempted
      end
      c:node(1):kill(CUT)
      starter:join()
      assert.is_not_nil(disks.by_id.n1.watch)
    end)
  end)

  it_watched("notices by itself that a node is ready", function()
    local asked_count = 0
    local function ready()
      asked_count = asked_count + 1
      return asked_count > 1
    end
    expect("pass", nil, after_script("touch id", { ready = ready }), function(c)
      kv.eventually("the world has asked twice", "10s", function() return asked_count > 1 end)
      io.open(c.world:data_of "n1" .. "/late", "w"):close()
      c:node(1):kill(CUT)
      assert.equal("id", names_in(c))
    end, { nodes = 1, at_once = true })
  end)

  for text, server in pairs {
    ["it has no file in node.data"] = after_script "true",
    ["it has synced only files outside node.data"] = after_script "touch lock ../db && sync ../db",
    ["it was never ready before"] = after_script("touch id", { ready = function() return false end }),
  } do
    it_watched("is undecided if " .. text, function()
      expect("undecided", "the power cut of n1 could take nothing, because " .. text, server, function(c)
        c.world:ready "n1"
        c:node(1):kill(CUT)
      end, { nodes = 1, at_once = true })
    end)
  end

  it_watched("is undecided if kvserver has lost track of the files, but a kill is not", function()
    local deep <const> = ("d"):rep(250)
    local server <const> = after_script(([[python3 -Sc 'import os
for _ in range(17): os.mkdir("%s"); os.chdir("%s")' && sync . && rm -r d* && touch id]]):format(deep, deep))
    expect("undecided", "has lost track of the files of n1", server, function(c)
      c:node(1):kill(CUT)
      error { failed = "a lost write", kind = "proven" }
    end)
    expect("pass", nil, server, function(c) c:node(1):kill() end)
  end)

  it_watched("is named beside a failure, with its files, safe for a terminal", function()
    local result <const> = expect("fail", "n1 does not start", after_script "test ! -e id && touch id", function(c)
      io.open(c.world:data_of "n1" .. "/\27[31m", "w"):close()
      c:node(1):kill(CUT)
      c:node(1):start()
    end)
    assert.matches("no io_uring.*SA_RESTART.*was not synced:\n  n1/\\x1b%[31m is gone", result.why)
    assert.not_matches("must sync", result.why)
    assert.not_matches("memory = true", result.why)
  end)

  it_watched("is undecided if the node acknowledges writes, but its folder stays as it is", function()
    expect("undecided", "it has neither changed nor synced a file in node.data", after_script "touch pid", function(c)
      c.kv.put("a", "1")
      c:node(1):kill(CUT)
    end)
  end)

  it_watched("is not blamed on a node that ends after an interrupted call", function()
    local server <const> = after_script 'if [ -e id ]; then echo "fsync: Interrupted system call"; exit 1; fi; touch id'
    expect("undecided", "give the handler SA_RESTART", server, function(c) c:node(1):restart() end)
  end)

  it_watched("names what a watched node lacks, if it fails at its first start", function()
    assert.is_true(expect("fail", "has no io_uring", after_script "false", function() end).is_misfit)
  end)

  it_watched("comes from a nemesis, too, and so do slow syncs #long", function()
    local result <const> = expect("pass", "loses power", ways.describe "no_sync", function(c)
      for _, node in ipairs(c:nodes()) do
        kv.eventually("it is ready", "10s", function() return c.world:ready(node.id) end)
        assert(c:client { via = node, timeout = "60s" }:put("a", "1").ok)
      end
      local often <const> = { every = "20ms", lasts = "20ms" }
      local nemesis <const> = c:nemesis { kill = often, disk = often }
      kv.eventually("both faults", "10s", function() return nemesis.counts.kill and nemesis.counts.disk end)
      nemesis:stop()
    end, { nodes = 3, at_once = true })
    assert.matches("log has lost the writes since its last sync, and has 0 of its 4 bytes", result.output)
  end)
end)

describe("a slow disk of another server", function()
  it_watched("holds a write until it is restored, also after a restart #long", function()
    expect("pass", nil, ways.describe "fsync", function(c)
      local node <const>, disks <const> = c:node(1), c.world.disks
      node.disk:slow "60s"
      node:restart()
      local before <const> = disks:syncs_count "n1"
      local writer <const> = kv.spawn(function() return c:client { timeout = "50s" }:put("a", "1").ok end)
      kv.eventually("the sync begins", "10s", function() return disks:syncs_count "n1" > before end)
      assert.equal(200, node:http("GET", "/a", { timeout_ms = 50000 }).status)
      assert.is_true(writer:is_running())
      node.disk:restore()
      assert.is_true(writer:join())
    end)
  end)

  it_watched("lets no sync end while a power cut kills the node #long", function()
    expect("pass", nil, ways.describe "fsync", function(c)
      local node <const>, disks <const>, running <const> = c:node(1), c.world.disks, c.world.programs.n1.processes
      local before <const>, destroy <const> = disks:syncs_count "n1", running.destroy
      node.disk:slow "60s"
      kv.spawn(function() node:http("PUT", "/held", { body = "1", timeout_ms = 50000 }) end)
      kv.eventually("the sync begins", "10s", function() return disks:syncs_count "n1" > before end)
      function running.destroy()
        disks:set_delay("n1", 0)
        require("luv").sleep(100) -- a disk that still works would finish the sync meanwhile
        destroy(running)
      end
      node:kill(CUT)
      assert.not_matches("held", directory.read_file(c.world:data_of "n1" .. "/log"))
    end)
  end)

  it_watched("does not make a node that syncs at its stop miss its time limit #long", function()
    expect("pass", nil, ways.describe "fsync", function(c)
      c:node(1).disk:slow "60s"
      c:node(1):stop()
    end)
  end)

  it_watched("has no effect on a node that does not sync", function()
    expect("undecided", "n1 has not synced its disk", after_script "true", function(c) c:node(1).disk:slow "1ms" end)
  end)

  it_watched("that comes from kvserver's own copies excuses a missed time limit #long", function()
    local script <const> = "head -c 8M /dev/zero >big && sync big && { while sync big; do :; done & }"
    expect("undecided", "kvserver has delayed the syncs of n1", after_script(script), function(c)
      kv.eventually("the copies take long", "10s", function() return c.world.disks:slow_copies() end)
      c:node(1):kill() -- the time outlasts the watch
      error "too slow"
    end)
  end)
end)

describe("kvserver as another server", function()
  it_watched("keeps its acknowledged writes in power cuts that it does not simulate itself #long", function()
    local reports <close> = directory.new()
    local ended <const> = process.run {
      args = {
        process.self(), "--script", "scenarios/power_cut_one.lua", "--server", "spec/external/power/kvserver.lua",
        "--slack", "60s", "--seed", "1", "--strict",
      },
      env = { TMPDIR = reports.path }, timeout_ms = 600000,
    }
    assert.equal(0, ended.code, ended.stdout .. ended.stderr)
    assert.matches("\n1 passed", ended.stdout)
  end)

  it("is skipped by the scenario that asserts how kvserver's own nodes handle slow disks", function()
    local ended <const> = child.run { "--script", "scenarios/slow_disk.lua", "--server",
      "spec/external/power/kvserver.lua" }
    assert.matches("\n0 passed, 0 failed, 0 undecided, 1 skipped", ended.stdout)
  end)
end)
