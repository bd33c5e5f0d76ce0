-- The three clients send random writes while responses get lost, leaders change and nodes restart. A retry must never
-- be taken for a different write, and each write must be applied once.
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local seeded = require "spec.support.seeded"
local task = require "kvserver.task"
local uv = require "luv"

local TIMEOUT_MS <const> = 120000
local PORT <const>, BACKLOG <const> = 7000, 64
local ROUNDS <const> = 9
local REPLAYS_PER_ROUND <const> = 3 -- for each client
local LOSS_PERCENT <const> = 15

-- Each program writes until the key "stop" exists. It then prints how much it has added to its counter.
local PROGRAMS <const> = {
  { name = "python", file = "program.py", run = "/usr/bin/python3", source = [[
import random, sys
from kvclient import Client
client, total = Client(), 0
random.seed(sys.argv[1])
while not client.get("stop"):
    key, by = f"python/{random.randrange(4)}", random.randrange(1, 9)
    random.choice([
        lambda: client.put(key, "x" * by, ttl=600), lambda: client.put(key, bytes([255, by])),
        lambda: client.delete(key), lambda: client.request("DELETE", "/kv", prefix=key),
        lambda: client.request("POST", "/leases", {"ttl_ms": 600000 + by}),
    ])()
    random.choice([
        lambda: client.add("python", by), lambda: client.update("python", lambda old: str(int(old or 0) + by)),
        lambda: client.txn([], [{"add": "python", "by": by}, {"delete": key}]),
    ])()
    total += by
print(total)
]] },
  { name = "javascript", file = "program.mjs", run = "node", source = [[
import { Client } from "./kvclient.mjs";
const client = new Client();
let total = 0, state = Number(process.argv[2]) % 2147483646 + 1;
const below = count => (state = state * 48271 % 2147483647) % count;
const pick = list => list[below(list.length)];
while ((await client.get("stop")).value === null) {
  const key = `javascript/${below(4)}`, by = 1 + below(8);
  await pick([
    () => client.put(key, "x".repeat(by), { ttl: 600 }), () => client.put(key, Buffer.from([255, by])),
    () => client.delete(key), () => client.request("DELETE", "/kv", null, { prefix: key }),
    () => client.request("POST", "/leases", { ttl_ms: 600000 + by }),
  ])();
  await pick([
    () => client.add("javascript", by), () => client.update("javascript", old => String(Number(old) + by)),
    () => client.txn([], [{ add: "javascript", by }, { delete: key }]),
  ])();
  total += by;
}
console.log(total);
]] },
  { name = "lua", file = "program.lua", run = process.self(), source = [[
local client <close> = require("kvserver.client").connect(os.getenv "KVSERVER_ENDPOINTS",
  { client_id = true, retry_ms = 120000 })
local function run_one(writes)
  local result, kind = writes[math.random(#writes)]()
  assert(result and result.ok, result and result.err_code or kind)
end
math.randomseed(tonumber(arg[1]))
local total = 0
while not client:get("stop").ok do
  local key, by = "lua/" .. math.random(4), math.random(8)
  run_one {
    function() return client:put(key, ("x"):rep(by), { ttl = "600s" }) end,
    function() return client:mput { [key] = "\255" .. by, ["lua/other"] = "" } end,
    function() return client:delete(key) end, function() return client:delete_prefix(key) end,
    function() return client:grant_lease(600000 + by) end,
  }
  run_one {
    function() return client:add("lua", by) end,
    function() return client:update("lua", function(old) return tostring(tonumber(old or 0) + by) end) end,
    function() return client:txn { ["then"] = { { add = "lua", by = by }, { delete = key } } } end,
  }
  total = total + by
end
print(total)
]] },
}

local function close(socket)
  if not socket:is_closing() then socket:close() end
end

-- Connects `near` to a node. Counts the responses in `relays`, and closes the connection instead of passing some on.
local function relay(relays, near, address, random)
  local far <const> = uv.new_tcp()
  relays.sockets[near], relays.sockets[far] = true, true
  local function hang_up()
    close(near)
    close(far)
  end
  far:connect(address:match "^(.*):", tonumber(address:match "%d+$"), function(why)
    if why then return hang_up() end
    near:read_start(function(_, data)
      if not data then return hang_up() end
      far:write(data)
    end)
    far:read_start(function(_, data)
      if not data then return hang_up() end
      if data:find "seq_used" then table.insert(relays.refusals, data) end
      if data:lower():find "x%-replay: same" then relays.replays = relays.replays + 1 end
      if random.chance(LOSS_PERCENT) then return hang_up() end
      near:write(data)
    end)
  end)
end

-- Starts a relay before each node, for one client. The result has `endpoints`, `replays` and `refusals`.
local function start_relays(c, random)
  local relays <const>, endpoints <const> = { sockets = {}, replays = 0, refusals = {} }, {}
  for i, id in ipairs(c.ids) do
    local server <const>, host <const> = uv.new_tcp(), cluster.own_host()
    relays.sockets[server], endpoints[i] = true, host .. ":" .. PORT
    assert(server:bind(host, PORT))
    assert(server:listen(BACKLOG, function()
      local near <const> = uv.new_tcp()
      server:accept(near)
      relay(relays, near, c.addresses[id], random)
    end))
  end
  relays.endpoints = table.concat(endpoints, ",")
  return relays
end

local FAULTS <const> = {
  function(c, leader)
    c:kill(leader)
    c:wait_leader(TIMEOUT_MS)
    c:restart(leader)
  end,
  function(c, leader)
    c:stop(leader)
    c:restart(leader)
  end,
  function(c)
    for _, id in ipairs(c.ids) do c:kill(id) end
    for _, id in ipairs(c.ids) do c:spawn(id) end
    for _, id in ipairs(c.ids) do c:wait_ready(id) end
  end,
}

describe("a retry of each client", function()
  it("never gets seq_used, and is applied once", seeded.run(function(random)
    local dir <close> = directory.new()
    for _, name in ipairs { "kvclient.py", "kvclient.mjs" } do
      dir:write(name, directory.read_file("scenarios/clients/" .. name))
    end
    local c <close> = cluster.start { data = dir.path .. "/data", options = { "--forward-writes" } }
    local runs <const> = {}
    local _ <close> = setmetatable({}, { __close = function()
      for _, run in ipairs(runs) do
        run.process:__close()
        for socket in pairs(run.relays.sockets) do close(socket) end
      end
    end })
    for i, program in ipairs(PROGRAMS) do
      local relays <const> = start_relays(c, random)
      dir:write(program.file, program.source)
      runs[i] = { name = program.name, relays = relays, process = process.spawn {
        args = { program.run, program.file, tostring(seeded.SEED) }, cwd = dir.path,
        env = { KVSERVER_ENDPOINTS = relays.endpoints },
      } }
    end

    for round = 1, ROUNDS do
      FAULTS[1 + round % #FAULTS](c, c:wait_leader(TIMEOUT_MS))
      for _, run in ipairs(runs) do
        local goal <const> = run.relays.replays + REPLAYS_PER_ROUND
        task.wait_until(function() return run.relays.replays >= goal or run.process.exit_status end, TIMEOUT_MS)
        assert(run.relays.replays >= goal, run.name .. " has stopped retrying: " .. run.process.stderr)
      end
    end

    local client <close> = c:client(c:wait_leader(TIMEOUT_MS), { client_id = true, retry_ms = TIMEOUT_MS })
    assert.is_true(client:put("stop", "").ok)
    for _, run in ipairs(runs) do
      local done <const> = run.process:wait(TIMEOUT_MS)
      assert.same({ 0, {} }, { done.code, run.relays.refusals }, done.stderr)
      assert.equal(client:get(run.name).value .. "\n", done.stdout, run.name)
    end
  end))
end)
