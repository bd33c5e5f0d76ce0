-- Tests kvctl du and kvctl clients, and kvctl status for a cluster with tokens and without a leader.
local admin_commands = require "kvserver.admin.commands"
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local nodes = require "spec.support.nodes"
local remote = require "kvserver.tools.session.remote"
local task = require "kvserver.task"
local terminal = require "spec.support.terminal"
local wait_until = require "spec.support.wait_until"

-- Runs an admin command as kvctl does, but in this process, which has the virtual time of the cluster.
local function run(address, token, name, ...)
  local node <close> = assert(remote.new(address, { token = token, retry_ms = 10000 }))
  return admin_commands.by_name[name].in_console(node, ...)
end

local function create_token(c, leader, token)
  return c:client(leader, { token = c.servers[leader]:console_secret() }):create_token(token).secret
end

describe("kvctl du", function()
  it("prints the largest folders as text, and says what it has left out", function()
    local node <close> = http.node()
    assert.equal(200, node:ask("PUT /v1/kv/a/%1B%5B2J/1", "12345").status)
    node:put("a/b/1", "1")
    local result <const> = kvctl.run({ endpoints = node:url() }, "du", "a/", "--limit", "1", "-o", "json")
    assert.same({ { folder = "a/\27[2J/", keys = 1, bytes = 13 } }, json.decode(result.stdout))
    assert.matches("further folders: 1, with 1 keys and 6 bytes", result.stderr)
    assert.matches("^[^\27]*%[2J/[^\27]*a/b/[^\27]*$", kvctl.run({ endpoints = node:url() }, "du", "a/").stdout)
  end)

  it("lists the largest keys of all pages with --keys, also binary ones", function()
    local node <close> = http.node()
    for i = 1, 12 do node:ask("PUT /v1/kv/a/b/" .. i, ("\xff"):rep(400000 + i)) end
    node:ask("PUT /kv/a/z%00%25FF?raw", ("v"):rep(500000))
    node:ask("PUT /v1/kv/other", ("v"):rep(600000))
    local result <const> = kvctl.run({ endpoints = node:url() }, "du", "a/", "--keys", "--limit", "2", "-o", "json")
    assert.same({ { key = "a/z\0%FF", bytes = 500004 }, { key = "a/b/12", bytes = 400018 } },
      json.decode(result.stdout))
    assert.matches("further keys: 11, with 4400123 bytes", result.stderr)
    assert.matches("key +|? *bytes.*other", kvctl.run({ endpoints = node:url() }, "du", "--keys").stdout)
    assert.same({}, json.decode(kvctl.run({ endpoints = node:url() }, "du", "none/", "--keys", "-o", "json").stdout))
  end)

  it("lists all folders or keys for a program", function()
    local node <close> = http.node()
    for i = 1, 101 do node:put(i .. "/a", "1") end
    assert.equal(101, #json.decode(kvctl.run({ endpoints = node:url() }, "du", "-o", "json").stdout))
    assert.equal(101, #json.decode(kvctl.run({ endpoints = node:url() }, "du", "--keys", "-o", "json").stdout))
  end)

  it("fails if the node has cut the list, unless the caller has given a limit", function()
    local reply <const> = { folders = { { keys = 1, bytes = 3 } }, folders_count = 2, keys = 2, bytes = 6 }
    local node <const> = { http = function() return { usage = function() return reply end } end }
    local du <const> = admin_commands.by_name.du.in_console
    assert.error_matches(function() du(node) end, "there are 2 folders.* give a limit")
    assert.same(reply.folders, (du(node, "", { limit = 1 })))
  end)

  it("says if client records take the room", function()
    local node <close> = http.node()
    local function du() return kvctl.run({ endpoints = node:url() }, "du", "-o", "json") end
    for i = 1, 200 do
      node:ask("DELETE /kv/none", nil, { "Idempotency-Key: " .. i })
      if i == 20 then assert.equal("", du().stderr) end
    end
    local result <const> = du()
    assert.same({ 0, {} }, { result.code, json.decode(result.stdout) })
    assert.matches("client records (200) take 100 % of the data", result.stderr, 1, true)
  end)
end)

describe("kvctl status", function()
  it("warns if the store is nearly full", function()
    local node <close> = http.node { max_data_bytes = 100000 }
    local function warnings() return kvctl.run({ endpoints = node:url() }, "status").stderr end
    assert.equal("", warnings())
    node:put("a", ("x"):rep(80000))
    -- A member has only a second to answer, which a stalled machine can miss.
    wait_until(function() return warnings():find "the store uses %d+ %% of its limit %(quota%); see kvctl du" end)
  end)
end)

describe("the commands that list the members", function()
  it("ask another endpoint if the first one was removed, and fail or warn if there is none", function()
    local c <close>, warn <const>, warnings <const> = nodes.cluster(), arguments.warn, {}
    local leader <const>, others <const> = c:wait_leader()
    finally(function() arguments.warn = warn end)
    function arguments.warn(text) warnings[#warnings + 1] = text end
    local gone <const> = c.peers[others[1]]
    assert.is_true(c:client(leader):remove_member(others[1]).ok)
    wait_until(function() return c:client(others[1]):cluster().leader_id == "" end)
    for _, endpoints in ipairs { gone .. "," .. c.peers[others[2]], c.peers[leader] } do
      local status <const> = run(endpoints, nil, "status", "all")
      assert.same({ 2, 2, {} }, { #run(endpoints, nil, "cluster"), #status, warnings })
      assert.same({ 0, 0 }, { status[1].sync_p99_ms, status[2].sync_p99_ms })
    end
    wait_until(function() return c:client(others[1]):readyz().reason == "removed" end)
    assert.matches("no longer a member", tostring(select(2, pcall(run, gone, nil, "cluster"))))
    run(gone, nil, "status", "all")
    assert.equal(1, #warnings)
    assert.matches("can be old", warnings[1])
  end)
end)

describe("kvctl on a terminal", function()
  it("prints a result whole that the console would shorten #long", function()
    local node <close>, entries <const> = http.node(), {}
    for i = 1, 5000 do entries[("f%04d/k"):format(i)] = "" end
    local c <close> = client.connect(node:url(), { timeout_ms = 60000 })
    assert.is_true(c:mput(entries).ok)
    -- The shell keeps the terminal open, because libuv takes its hang-up for the end of the output.
    local t <close> = terminal.start {
      "sh", "-c", '"$@"; read line', "sh",
      kvctl.PATH, "--endpoints", node:url(), "--timeout", "1m", "du", "--limit=5000",
    }
    t:expect "f5000/"
  end)
end)

describe("kvctl clients", function()
  it("adds the counts of all members, names a member that is missing, and needs an admin", function()
    local c <close> = nodes.cluster { tokens = true }
    local leader <const>, others <const> = c:wait_leader()
    local ops <const> = create_token(c, leader, { id = "ops", admin = true })
    local writer <const> = create_token(c, leader, { id = "writer", grants = { a = "w" } })
    for id in pairs(c.peers) do
      c:wait_applied(id, c.servers[leader]:status().last_applied) -- an unknown token cannot send a large body
      local response <const> = c:ask(id, "PUT /v1/kv/a", ("x"):rep(9992), { "X-Token: " .. writer })
      assert.equal(200, response.status, response.body)
    end
    local rows <const>, gaps <const> = run(c.peers[leader], ops, "clients")
    local first <const> = rows[1]
    assert.same({ "writer", 3, 30000, "n1,n2,n3" }, { first.token, first.requests, first.written_bytes, first.nodes })
    assert.is_nil(gaps)
    assert.matches("forbidden", tostring(select(2, pcall(run, c.peers[leader], writer, "clients"))))
    c:crash(others[1])
    assert.matches("^the clients of " .. others[1], select(2, run(c.peers[leader], ops, "clients")))
  end)
end)

describe("kvctl status without a quorum", function()
  it("shows what needs no token, also after a restart, while the node accepts no token", function()
    local home <close>, own <const> = directory.new(), {}
    for i = 1, 3 do own["n" .. i] = { data = home.path .. "/n" .. i } end
    local c <close> = nodes.cluster({ tokens = true }, own)
    local ops <const> = create_token(c, c:wait_leader(), { id = "ops", admin = true })
    local function check()
      local rows <const>, now <const> = run(c.peers.n1, ops, "status", "all"), c.servers.n1:status()
      assert.same({ 3, "n1", now.term, now.last_applied }, { #rows, rows[1].id, rows[1].term, rows[1].applied })
      assert.is_string(rows[1].role)
      assert.is_nil(rows[1].keys)
      assert.matches("^connect", rows[2].response)
      assert.equal(503, c:ask("n1", "GET /status", nil, { "X-Token: " .. ops }).status)
    end
    c:crash "n2"
    c:crash "n3"
    task.sleep(2000)
    check()
    c:crash "n1"
    c:start "n1"
    check()
  end)
end)
