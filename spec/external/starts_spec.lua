-- Tests the start of a server that opens its port only when it reaches its peers.
local directory = require "spec.support.directory"
local external = require "spec.support.external"
local kv = require "kvserver.scenario"
local mock = require "spec.support.mock_server"

local TWO <const> = { nodes = 2, at_once = true }

describe("a node that does not open its port without its peer", function()
  local dir, server

  before_each(function() dir = directory.new() end)
  after_each(function() dir:remove() end)

  -- From its start with the number `first` on, n1 listens only when n2 has started as often; with `is_stuck`, never.
  -- The world waits for n1 only briefly, and gives n2 its time.
  local function describe_server(first, is_stuck)
    local starts <const> = { n1 = 0, n2 = 0 }
    server = mock.describe({}, { command = function(node)
      starts[node.id] = starts[node.id] + 1
      local words <const>, gate <const> = mock.command({}, node), "started" .. starts[node.id]
      local waits <const> = node.id == "n1" and starts.n1 >= first
      server.start_within = waits and "1ms" or "60s"
      if node.id == "n2" and not is_stuck then dir:write(gate, "") end
      if not waits then return words end
      local script <const> = 'until [ -e "$0" ]; do sleep 0.01; done; exec "$@"'
      return { "sh", "-c", script, dir.path .. "/" .. gate, table.unpack(words) }
    end })
    return server
  end

  local function expect_answer(node)
    assert.equal(200, assert(node:http("GET", "/healthz", { timeout_ms = 60000 })).status)
  end

  local function kill_all(c)
    for _, node in ipairs(c:nodes()) do node:kill() end
  end

  -- Ends the time limit of n1 as soon as n2 listens.
  local function start_stuck(c)
    kv.spawn(function()
      kv.eventually("n2 listens", "60s", function() return c.world.changes_count.n2 > 2 end)
      server.start_within = "1ms"
    end)
    c:start { wait = false }
  end

  it("answers when the cluster has started for the first time", function()
    external.expect("pass", "n1 has not opened its port after 1ms", describe_server(1),
      function(c) expect_answer(c:node(1)) end, TWO)
  end)

  it("does not fit its description if the run fails before the port has ever opened #long", function()
    local result <const> = external.expect("fail", "the server was not tested: n1 does not listen on", mock.describe {},
      function(c)
        c.world.programs.n1.is_starting = true -- as in a kv.cluster whose spec starts only this node
        error "an assertion"
      end, TWO)
    assert.is_true(result.is_misfit)
  end)

  it("answers when all nodes have started again #long", function()
    external.expect("pass", nil, describe_server(2), function(c)
      kill_all(c)
      c:start { wait = false }
      expect_answer(c:node(1))
    end, TWO)
  end)

  it("fails if the port stays closed after the peer has returned #long", function()
    external.expect("fail", "n1 does not start: n1 does not listen on", describe_server(2, true), function(c)
      kill_all(c)
      start_stuck(c)
    end, TWO)
  end)

  it("fails at once if the peer has been there all the time #long", function()
    external.expect("fail", "n1 does not start: n1 does not listen on", describe_server(2, true),
      function(c) c:node(1):restart() end, TWO)
  end)

  it("is not ready, and leaves a pass undecided, if the peer never returns #long", function()
    external.expect("undecided", "n1 has not opened its port since its start", describe_server(2), function(c)
      kill_all(c)
      c:node(1):start()
      c.world.server.ready = function() return true end
      assert.is_false(c.world:ready "n1")
    end, TWO)
  end)
end)
