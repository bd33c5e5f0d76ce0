-- Runs the recipes of src/manual/recipes.md in a shell, with three nodes. Kills the Raft leader while the recipes
-- run. All recipes run at the same time, because they mostly wait.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local SOON_MS <const> = 120000 -- the recipes start hundreds of processes, which takes long on a busy machine

local page <const> = examples.open "src/manual/recipes.md"

-- Returns the ```sh blocks of a text that use curl. spec/ctl/watch_spec.lua runs the block with kvctl.
local function blocks_of(text)
  local blocks = {}
  for block in text:gmatch "\n```sh\n(.-)```" do
    if not block:find "kvctl " then blocks[#blocks + 1] = block end
  end
  return blocks
end

local FUNCTION <const> = blocks_of(page.text)[1]

local World = {}
World.__index = World

-- Starts three nodes on port 7000, each with its own address. curl resolves localhost:7000 to these addresses.
local function new_world()
  local self <const> = setmetatable({
    home = directory.new(), nodes = {}, jobs = {}, recipes = {}, prepared = 0, all_prepared = task.event(),
  }, World)
  local hosts, peers = {}, {}
  for i = 1, 3 do
    hosts[i] = cluster.own_host()
    peers[i] = ("n%d=%s:7000"):format(i, hosts[i])
  end
  for i = 1, 3 do
    self.nodes["n" .. i] = process.spawn { args = {
      process.self(), "--id", "n" .. i, "--peers", table.concat(peers, ","), "--data", self.home.path .. "/n" .. i,
    } }
  end
  for _, node in pairs(self.nodes) do node:wait_line("ready on", SOON_MS) end
  self.home:write(".curlrc", ('resolve = "localhost:7000:%s"\n'):format(table.concat(hosts, ",")))
  self.client = client.connect(table.concat(hosts, ":7000,") .. ":7000", { client_id = "spec", retry_ms = SOON_MS })
  return self
end

-- Starts a shell with a code block of recipes.md. `name` is the value of HOSTNAME in this shell.
function World:start(block, name)
  local job <const> = process.spawn {
    args = { "setpriv", "--pdeathsig", "KILL", "bash", "--norc", "-c", FUNCTION .. block }, cwd = self.home.path,
    env = { CURL_HOME = self.home.path, TMPDIR = self.home.path, HOSTNAME = name or "host1" },
    detached = true, -- lets `kill` end the shell together with the programs that it has started
  }
  self.jobs[#self.jobs + 1] = job
  return job
end

local function kill(job)
  uv.kill(-job.pid, "sigkill")
end

function World:run(block, name)
  local done <const> = assert(self:start(block, name):wait(SOON_MS))
  return done.stdout, done.stderr
end

local function kill_leader(self)
  local leader <const> = wait_until(function()
    local status <const> = self.client:status()
    return status and status.leader_hint and status.leader_hint.leader_id ~= "" and status.leader_hint.leader_id
  end)
  self.nodes[leader]:kill()
  assert(self.nodes[leader]:wait(SOON_MS))
end

-- Waits until all recipes have called this function. Then calls `start`, and kills the Raft leader.
function World:kill_leader_after(start)
  self.prepared = self.prepared + 1
  if self.prepared == #self.recipes then self.all_prepared:set() end
  assert(self.all_prepared:wait(SOON_MS), "another recipe has failed")
  start()
  self.killing = self.killing or task.spawn(kill_leader, self)
  self.killing:join()
end

function World:close()
  for _, recipe in ipairs(self.recipes) do recipe:cancel() end
  for _, job in ipairs(self.jobs) do kill(job) end
  for _, node in pairs(self.nodes) do node:kill() end
  self.client:close()
  self.home:remove()
end

-- Runs a code block against a server that sends the given responses, each a status and a body. Returns the result of
-- process.run.
local function run_with_responses(block, responses)
  local host <const>, server <const> = cluster.own_host(), uv.new_tcp()
  finally(function() server:close() end)
  assert(server:bind(host, 7000))
  assert(server:listen(1, function()
    local connection <const> = uv.new_tcp()
    local status <const>, body <const> = table.unpack(table.remove(responses, 1))
    server:accept(connection)
    connection:write(("HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"):format(status, #body, body))
    connection:read_start(function(_, data) if not data then connection:close() end end)
  end))
  return process.run {
    args = { "bash", "--norc", "-c", FUNCTION:gsub("localhost", host) .. block }, timeout_ms = SOON_MS,
  }
end

describe("the function kv of src/manual/recipes.md", function()
  it("prints only the last response if it has retried a request", function()
    local done <const> = run_with_responses("kv /kv/a?raw",
      { { "503 Service Unavailable", '{"ok":false}' }, { "200 OK", "job" } })
    assert.same({ 0, "job" }, { done.code, done.stdout })
  end)
end)

describe("the copy of a configuration in src/manual/recipes.md", function()
  it("keeps its content while a download is incomplete", function()
    local host <const>, server <const>, home <close> = cluster.own_host(), uv.new_tcp(), directory.new()
    local retried <const>, requests = task.event(), 0
    finally(function() server:close() end)
    assert(server:bind(host, 7000))
    assert(server:listen(1, function()
      local connection <const> = uv.new_tcp()
      server:accept(connection)
      connection:write "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\ncolour"
      connection:shutdown()
      connection:read_start(function(_, data) if not data then connection:close() end end)
      requests = requests + 1
      if requests == 2 then retried:set() end
    end))
    home:write("current.conf", "colour = red\n")
    local block <const> = blocks_of(page:section "Configuration with reload")[2]
    local job <const> = process.spawn {
      args = { "bash", "--norc", "-c", FUNCTION:gsub("localhost", host) .. block }, cwd = home.path,
      env = { TMPDIR = home.path }, detached = true,
    }
    local has_retried <const> = retried:wait(SOON_MS)
    kill(job)
    assert(job:wait(SOON_MS))
    assert.same({ true, "colour = red\n", "" }, { has_retried, home:read "current.conf", job.stdout })
  end)
end)

describe("the lock of src/manual/recipes.md", function()
  it("is not used if its lease has ended before the response arrived", function()
    local done <const> = run_with_responses(blocks_of(page:section "Lock")[1], {
      { "200 OK", '{"ok":true,"lease":16}' }, { "404 Not Found", '{"ok":false}' },
      { "200 OK", '{"ok":true,"lease":20}' }, { "200 OK", '{"ok":true}' }, { "200 OK", '{"ok":true}' },
    })
    assert.matches("^%S+ works with the token 20\n", done.stdout)
  end)
end)

describe("the lock of src/manual/recipes.md, after the cluster was replaced,", function()
  it("does not release the lock that has the same lease number in the new cluster", function()
    local address <const>, home <close> = cluster.own_host() .. ":7000", directory.new()
    local function start_node()
      local node <const> = process.spawn { args = { process.self(), "--memory", "--listen", address } }
      node:wait_line("ready on", SOON_MS)
      -- Once any time has passed, the first lease follows an entry with the time, and has a fixed number.
      local c <close> = client.connect(address, { retry_ms = SOON_MS })
      local ready_ms <const> = c:status().uptime_ms
      wait_until(function() return c:status().uptime_ms >= ready_ms + 2 end)
      return node
    end
    local old <close> = start_node()
    local block <const> = blocks_of(page:section "Lock")[1]
      :gsub("echo [^\n]+", "%0; until [ -e go ]; do sleep 0.01; done")
    local job <close> = process.spawn {
      args = { "bash", "--norc", "-c", FUNCTION:gsub("localhost:7000", address) .. block }, cwd = home.path,
    }
    local lease <const> = tonumber((job:wait_line("with the token (%d+)\n", SOON_MS)))
    old:destroy()
    local _ <close> = start_node()
    local c <close> = client.connect(address, { retry_ms = SOON_MS })
    assert.equal(lease, c:put("locks/report", "new", { ttl_ms = 600000 }).lease)
    home:write("go", "")
    assert.matches("other_cluster", job:wait(SOON_MS).stdout)
    assert.equal("new", c:get("locks/report").value)
  end)
end)

describe("a recipe of src/manual/recipes.md, while the Raft leader is killed, #long", function()
  local w
  local checks <const> = {}

  setup(function()
    w = new_world()
    for i, check in ipairs(checks) do w.recipes[i] = task.spawn(check) end
  end)
  teardown(function() w:close() end)

  local function recipe(title, check)
    local number <const> = #checks + 1
    checks[number] = check
    it(title, function() w.recipes[number]:join() end)
  end

  recipe("copies a configuration and reloads a program after each change", function()
    local blocks <const> = blocks_of(page:section "Configuration with reload")
    w.home:write("app.conf", "colour = red\n")
    w:run(blocks[1])
    local machine <const> = w:start(blocks[2])
    machine:wait_line("reload the program now\n", SOON_MS)
    assert.equal("colour = red\n", w.home:read "current.conf")
    w:kill_leader_after(function() w.home:write("app.conf", "colour = blue\n") end)
    w:run(blocks[1])
    machine:wait_line("reload the program now\nreload the program now\n", SOON_MS)
    assert.equal("colour = blue\n", w.home:read "current.conf")
  end)

  recipe("runs one command at a time under a lock", function()
    local block <const> = blocks_of(page:section "Lock")[1]
    local workers = {}
    w:kill_leader_after(function()
      for i = 1, 4 do workers[i] = w:start(block, "host" .. i) end
    end)
    local tokens = {}
    for i, worker in ipairs(workers) do
      local token <const> = worker:wait_line(("host%d works with the token (%%d+)"):format(i), 2 * SOON_MS)
      assert.is_nil(tokens[token])
      tokens[token] = true
      assert(worker:wait(SOON_MS))
    end
    assert.equal("not_found", w.client:get("locks/report").err_code)
  end)

  recipe("elects another program as the leader when the first one is killed", function()
    local blocks <const> = blocks_of(page:section "Leader election")
    local candidate <const> = 'sleep() { echo pause >&2; command sleep "$@"; }\n' .. blocks[1]
    local function pauses(job) return select(2, job.stderr:gsub("pause\n", "")) end
    local first <const> = w:start(candidate, "host1")
    first:wait_line("host1 leads", SOON_MS)
    local second
    w:kill_leader_after(function() second = w:start(candidate, "host2") end)
    -- Between two further pauses, the first has renewed its lease, and the second has tried to take over.
    local renewals <const>, attempts <const> = pauses(first), pauses(second)
    wait_until(function() return pauses(first) >= renewals + 2 and pauses(second) >= attempts + 2 end)
    assert.same({ "host1", "host1 leads\n", "" }, { (w:run(blocks[2])), first.stdout, second.stdout })
    kill(first)
    second:wait_line("host2 leads", 2 * SOON_MS)
    assert.equal("host2", (w:run(blocks[2])))
  end)

  recipe("lists the running instances of a service", function()
    local blocks <const> = blocks_of(page:section "Service registry")
    local stopped <const> = w:start(blocks[1], "web1")
    w:start(blocks[1], "web2")
    local function list()
      local names = {}
      for name in w:run(blocks[2]):gmatch '"value":"http://(%w+):8080"' do names[#names + 1] = name end
      return table.concat(names, " ")
    end
    wait_until(function() return list() == "web1 web2" end, 500) -- each list starts several processes
    w:kill_leader_after(function() kill(stopped) end)
    wait_until(function() return list() == "web2" end, 500)
  end)

  recipe("increments a counter exactly once per call", function()
    local blocks <const> = blocks_of(page:section "Counter")
    local workers = {}
    w:kill_leader_after(function()
      for i = 1, 4 do workers[i] = w:start(blocks[1]:rep(10)) end
    end)
    for _, worker in ipairs(workers) do assert(worker:wait(2 * SOON_MS)) end
    assert.equal("40", w.client:get("visits").value)
  end)

  recipe("allows each user five requests", function()
    local block <const> = blocks_of(page:section "Rate limiter")[1]:gsub('"1m"', '"1h"') -- outlasts a slow machine
    local worker
    w:kill_leader_after(function() worker = w:start(block:rep(7) .. block:gsub("alice", "bob")) end)
    assert(worker:wait(2 * SOON_MS))
    assert.equal(("serve the request\n"):rep(5) .. ("too many requests\n"):rep(2) .. "serve the request\n",
      worker.stdout)
    assert.is_number(w.client:get("rate/alice").lease)
  end)

  recipe("gives each job of a queue to exactly one worker", function()
    local blocks <const> = blocks_of(page:section "Queue")
    local workers = { w:start(blocks[2]), w:start(blocks[2]) }
    local add
    w:kill_leader_after(function()
      add = w:start((blocks[1]:gsub("17", "$i"):gsub("^(.*)\n$", "for i in {1..20}; do %1; done\n")))
    end)
    assert(add:wait(SOON_MS))
    local function done() return workers[1].stdout .. workers[2].stdout end
    assert(task.wait_until(function() return select(2, done():gsub("\n", "")) >= 20 end, SOON_MS))
    local seen = {}
    for photo in done():gmatch "do: resize photo (%d+)\n" do
      assert.is_nil(seen[photo], "done twice: " .. photo)
      seen[photo] = true
    end
    assert.equal(20, #seen + select(2, done():gsub("do: resize photo", "")))
  end)
end)
