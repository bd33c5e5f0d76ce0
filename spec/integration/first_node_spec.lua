-- Tests that a node whose options name no other member is never part of a larger cluster, and follows the messages.
local addresses = require "kvserver.node.addresses"
local child = require "spec.support.child"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local server = require "kvserver.server"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000

local dir, host, running

local function at(number) return ("%s:%d"):format(host, 7000 + number) end

-- Starts a node in the spec's directory. `options` is a text, in which N1 to N3 stand for the nodes' addresses.
local function spawn(options)
  local args <const> = { process.self() }
  for word in options:gsub("N(%d)", at):gmatch "%S+" do table.insert(args, word) end
  running[#running + 1] = process.spawn { args = args, cwd = dir.path }
  return running[#running]
end

local function readiness(number)
  local http <close> = client.connect(at(number))
  return http:readyz() or {}
end

local function start(number, options)
  local node <const> = spawn(options)
  wait_until(function() return readiness(number).ok or node.exit_status end)
  assert.is_nil(node.exit_status, node.stderr)
  return node
end

local function joiner(number)
  return ("--id n%d --data n%d --listen N%d --join N1"):format(number, number, number)
end

local function stop(...)
  for _, node in ipairs { ... } do
    node:kill "sigterm"
    assert(node:wait(TIMEOUT_MS))
  end
end

-- Waits until a node exits with `code`. Returns its message, and the options at the end of this message.
local function refusal(code, node)
  local result <const> = assert(node:wait(TIMEOUT_MS))
  assert.equal(code, result.code, result.stderr)
  local message <const> = result.stderr:match "([^\n]*)\n$"
  return message, message:match ", and add (%-%-.*)$"
end

local function connect(number)
  return client.connect(at(number), { client_id = true, retry_ms = TIMEOUT_MS, timeout_ms = TIMEOUT_MS })
end

local function put(number)
  local http <close> = connect(number)
  assert.is_true(http:put("k", "v").ok)
end

local function assert_has_key(number)
  local http <close> = connect(number)
  assert.equal("v", http:get("k").value)
end

describe("the first node", function()
  before_each(function() dir, host, running = directory.new(), cluster.own_host(), {} end)
  after_each(function()
    for _, node in ipairs(running) do local _ <close> = node end
    dir:remove()
  end)

  for _, row in ipairs {
    { "without --peers and --join", "--listen N1" },
    { "with only itself in --peers #long", "--peers n1=N1" },
    { "with only itself in --join #long", "--listen N1 --join N1", founded_with = "--listen N1" },
    { "with only itself in the peers of a configuration file #long", "--config n1.lua" },
    { "with --enable-faults #long", "--listen N1 --enable-faults" },
  } do
    it("grows and restarts only with the --join of its messages, and then founds no second cluster, " .. row[1],
      function()
        dir:write("n1.lua", ("return { peers = { n1 = %q } }"):format(at(1)))
        if row.founded_with then stop(start(1, row.founded_with)) end
        local first = start(1, row[2])
        put(1)
        local _, advice = refusal(4, spawn(joiner(2)))
        assert.equal("--join " .. at(2), advice)
        stop(first)
        first = start(1, row[2] .. " " .. advice)
        local second, third = start(2, joiner(2)), start(3, joiner(3))
        stop(first, second, third)

        _, advice = refusal(2, spawn(row[2]))
        assert.equal(("--join %s,%s"):format(at(2), at(3)), advice)
        assert(os.rename(dir.path .. "/kvdata", dir.path .. "/lost"))
        first = spawn(row[2] .. " " .. advice)
        wait_until(function() return first.stderr:find "event=not_added" end)
        assert.equal("founding", readiness(1).reason)
        spawn(joiner(2))
        spawn(joiner(3))
        wait_until(function() return readiness(1).ok end)
        assert_has_key(1)
      end)
  end

  it("is also told to add --advertise if it has a wildcard address #long", function()
    local node <close> = assert(server.start { listen = at(1), peers = { n1 = "0.0.0.0:7001" }, data = dir.path })
    local _ <close> = assert(server.start { id = "n2", listen = at(2), join = at(1) })
    local http <close> = connect(1)
    assert.matches(", and add --advertise HOST:7001 --join " .. at(2),
      http:add_member({ id = "n2", address = at(2) }).err_msg, 1, true)
    assert.equal(1, #node:members().members)
  end)

  it("is told to add --advertise at its start if it is a member with a wildcard address", function()
    local given <const> = { id = "n1", listen = "0.0.0.0:7001" }
    local function advice(stored)
      local members <const> = { { id = "n1", address = stored }, { id = "n2", address = "b:7002" } }
      return addresses.check_others(members, given):match ", and add (.*)"
    end
    assert.equal("--advertise a:7001 --join b:7002", advice "a:7001")
    assert.equal("--advertise HOST:7001 --join b:7002", advice "0.0.0.0:7001")
  end)

  it("does not take its advertised address in --join for another member", function()
    local members <const> = { { id = "n1", address = "a:7001" }, { id = "n2", address = "b:7002" } }
    local given <const> = { id = "n1", listen = "0.0.0.0:7001", advertise = "a:7001", join = "a:7001" }
    assert.matches("and add %-%-join b:7002$", addresses.check_others(members, given))
    given.join = "a:7001,b:7002"
    assert.is_nil(addresses.check_others(members, given))
  end)

  it("refuses a reader, a dry run and a node that does not reply, also with port 0", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0", data = dir.path })
    local _ <close> = assert(server.start { id = "n2", listen = at(2), join = at(1) })
    local http <close> = client.connect("127.0.0.1:" .. node:port(), { timeout_ms = TIMEOUT_MS })
    for _, row in ipairs {
      { address = at(2), role = "reader" }, { address = at(2), dry_run = true }, { address = closed_port.ADDRESS },
    } do
      local response <const> = http:add_member({ id = "n2", address = row.address, role = row.role },
        { dry_run = row.dry_run })
      assert.same({ 400, row.address }, { response.status, response.err_msg:match "and add %-%-join (.*)" })
    end
    assert.equal(1, #node:members().members)
  end)

  it("is not told to join a node of another cluster", function()
    local _ <close> = assert(server.start { listen = at(1), election_ms = "20000-30000" })
    local _ <close> = assert(server.start { id = "n2", listen = at(2) })
    put(2)
    local http <close> = connect(1)
    assert.equal("foreign", http:add_member({ id = "n2", address = at(2) }).err_code)
  end)

  it("serves while it waits for its future members, and does not advise to start them without --join", function()
    stop(start(1, "--listen N1"))
    local _ <close> = assert(server.start { id = "n2", listen = at(2), join = closed_port.ADDRESS })
    local first <const> = start(1, "--listen N1 --join N2")
    wait_until(function() return first.stderr:find "event=not_added.*does not belong to a cluster yet.*\n" end)
    assert.not_matches("without --join", first.stderr, 1, true)
    put(1)
  end)

  it("keeps its keys if it runs with --memory, and follows the message #long", function()
    local first <const> = start(1, "--listen N1 --memory")
    put(1)
    local message <const> = refusal(4, spawn(joiner(2)))
    local advice <const> = message:match "kvctl backup, use %-%-restore, and start it with that directory and (.*)"
    local http <close> = connect(1)
    dir:write("backup", http:http("GET", "/backup").body)
    stop(first)
    assert.equal(0, spawn("--restore backup --data n1 --listen N1"):wait(TIMEOUT_MS).code)
    start(1, "--data n1 --listen N1 " .. advice)
    start(2, joiner(2))
    assert_has_key(2)
  end)

  it("does not start inside another program as a member of a larger cluster", function()
    local c <close> = cluster.start { size = 2, host = host, data = dir.path }
    c:wait_leader()
    put(1)
    c:stop("n1", "n2")
    local options <const> = { listen = at(1), data = dir.path .. "/n1" }
    local node <const>, why, kind = server.start(options)
    assert.same({ nil, "usage" }, { node, kind })
    options.join = why:match "and add %-%-join (.*)"
    assert.equal(at(2), options.join)
    local _ <close> = assert(server.start(options))
    c:restart "n2"
    assert_has_key(1)
  end)

  it("is told to use --peers if its cluster has a fixed leader #long", function()
    local c <close> = cluster.start { size = 2, host = host, data = dir.path, options = { "--fixed-leader", "n1" } }
    put(1)
    c:stop "n1"
    local options <const> = "--data n1 --listen N1 --fixed-leader n1"
    start(1, options .. " " .. refusal(2, spawn(options)):match "start it with (%-%-peers .*)")
    assert_has_key(1)
  end)

  it("exits with 2 if it starts without data and options, and its cluster takes it in #long", function()
    local c <close> = cluster.start { size = 3, host = host, data = dir.path }
    put(1)
    c:kill "n1"
    c:wait_leader()
    -- Only a node with --join is sure to wait for its cluster during a stall of the machine.
    local _, advice <const> = refusal(2, spawn "--data empty --listen N1 --join N1")
    start(1, "--data empty --listen N1 " .. advice)
    assert_has_key(1)
  end)

  it("starts without options again after the other members are removed #long", function()
    local c <close> = cluster.start { size = 2, founders = 1, host = host, data = dir.path }
    start(2, joiner(2))
    put(1)
    local http <close> = connect(1)
    assert.is_true(http:remove_member("n2").ok)
    c:stop "n1"
    start(1, "--data n1 --listen N1")
    assert_has_key(1)
  end)

  it("takes --bootstrap only together with --enable-faults", function()
    local result <const> = child.run { "--memory", "--listen", at(1), "--join", at(2), "--bootstrap" }
    assert.equal(2, result.code)
    assert.matches("--bootstrap: requires --enable-faults", result.stderr, 1, true)
  end)

  describe("after --restore", function()
    -- Restores a backup with one key. Returns the options of each printed command.
    local function restore(options)
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      local http <close> = client.connect("127.0.0.1:" .. node:port(), { timeout_ms = TIMEOUT_MS })
      assert.is_true(http:put("k", "v").ok)
      dir:write("backup", http:http("GET", "/backup").body)
      local commands <const> = {}
      local result <const> = spawn("--restore backup --data new " .. options):wait(TIMEOUT_MS)
      for words in result.stdout:gmatch "\n  kvserver ([^\n]*)" do table.insert(commands, words) end
      return table.unpack(commands)
    end

    local function fill_in(command)
      return (command:gsub("%u[%u:]+", { ID = "n2", ["HOST:PORT"] = "N2", DIR = "n2" }))
    end

    it("adds the nodes in --peers, with the printed commands", function()
      for number, command in ipairs { restore "--peers n1=N1,n2=N2,n3=N3" } do start(number, command) end
      assert_has_key(3)
    end)

    it("adds a node in --join, with the printed commands #long", function()
      local first <const>, second <const> = restore "--listen N1 --join N1,N2"
      start(1, first)
      start(2, fill_in(second))
      assert_has_key(2)
    end)

    it("runs alone with the first printed command, and adds a node with the others #long", function()
      local alone <const>, first <const>, second <const> = restore "--listen N1"
      stop(start(1, alone))
      start(1, fill_in(first))
      start(2, fill_in(second))
      assert_has_key(2)
    end)
  end)
end)
