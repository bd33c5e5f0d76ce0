-- Tests the recording of a simulated world. Web pages display such recordings (src/manual/reference/recording.md).
local consul = require "spec.support.consul"
local http = require "spec.support.http"
local json = require "kvserver.json"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local function records_of(text)
  local list = {}
  for line in text:gmatch "[^\n]+" do list[#list + 1] = assert(json.decode(line)) end
  return list
end

-- Runs a cluster under load while nodes and links fail. Returns the world.
local function troubled_world(is_recorded)
  local world = sim.world { nodes = 3, seed = 11, connections = false, net = { loss = 0.05, duplicate = 0.05 } }
  if is_recorded then world:record() end
  world:load { clients = 4, think_ms = 10 }
  world:run(1500)
  world:crash(2)
  world:cut(1, 3)
  world:run(700)
  world:restart(2)
  world:heal()
  world:run(1500)
  return world
end

-- Applies the records of the nodes in order, as the web page does. Returns the last state of each node, with the terms
-- of its log entries.
local function replay(list)
  local nodes = {}
  for _, record in ipairs(list) do
    if record.kind == "node" then
      local node = nodes[record.node] or { terms = {} }
      nodes[record.node] = node
      for name, value in pairs(record) do node[name] = value end
      local log <const> = record.log
      for i = #node.terms, log and log[1] or math.huge, -1 do node.terms[i] = nil end
      for i = 2, log and #log or 0, 2 do
        for _ = 1, log[i + 1] do node.terms[#node.terms + 1] = log[i] end
      end
    end
  end
  return nodes
end

describe("the recording of a simulated world", function()
  it("does not change the history of the world", function()
    local plain <close> = troubled_world(false)
    local recorded <close> = troubled_world(true)
    assert.equal(plain:digest(), recorded:digest())
    assert.equal("", (plain:recording()))
  end)

  it("contains the state of each node, with its whole log", function()
    local world <close> = troubled_world(true)
    local nodes <const> = replay(records_of(world:recording()))
    for number = 1, 3 do
      local node <const>, status <const> = nodes["n" .. number], world:status(number)
      assert.same({ "up", status.role, status.term, status.commit_index, status.last_applied, status.last_index },
        { node.state, node.role, node.term, node.commit, node.applied, #node.terms })
      for _, entry in ipairs(world:raft_log(number)) do assert.equal(entry.term, node.terms[entry.index]) end
      assert.same({ n1 = "voter", n2 = "voter", n3 = "voter" }, node.members)
    end
  end)

  it("describes the commands of etcd's API in words", function()
    local world <close> = sim.world { nodes = 1, seed = 1 }
    local stream <const> = world:connect(sim_worlds.await_start(world), true)
    world:run(500)
    world:record()
    stream:write(http.request("POST /v3/kv/txn", json.encode {
      compare = { { key = "aw==", target = "VERSION", result = "LESS", version = 2 } },
      success = { { request_put = { key = "aw==", value = "dg==" } } },
      failure = { { request_delete_range = { key = "aw==", range_end = "dg==" } } },
    }) .. http.request("POST /v3/kv/compaction", '{"revision":2}'))
    world:run(500)
    local text <const> = world:recording()
    assert.matches('"text":"if k version < 2; put k = v; else delete k up to v".*"text":"compact 2"', text)
  end)

  it("records whether each message has arrived, was duplicated or was lost", function()
    local world <close> = troubled_world(true)
    local sent, arrivals, reasons, duplicates = {}, {}, {}, 0
    for _, record in ipairs(records_of(world:recording())) do
      if record.kind == "send" then sent[record.id] = record end
      if record.kind == "receive" then
        assert.is_true(sent[record.id].at <= record.at)
        duplicates = duplicates + (arrivals[record.id] or 0)
        arrivals[record.id] = 1
      end
      if record.kind == "lose" then reasons[record.why] = true end
    end
    assert.is_true(duplicates > 10)
    assert.same({ cut = true, down = true, network = true }, reasons)
  end)

  it("contains faults, log entries, and the operations of the clients with their outcomes", function()
    local world <close> = troubled_world(true)
    local faults, ended, entry = {}, 0, nil
    for _, record in ipairs(records_of(world:recording())) do
      if record.kind == "fault" then faults[#faults + 1] = record.fault .. " " .. (record.node or "") end
      if record.kind == "operation" and record.operation.outcome == "ok" then ended = ended + 1 end
      if record.kind == "entry" and record.seq and record.text:find "^put" then entry = record end
    end
    assert.same({ "crash n2", "cut n3", "restart n2", "reconnect n3", "heal " }, faults)
    local answered = 0
    for _, op in ipairs(world:history()) do answered = answered + (op.outcome == "ok" and 1 or 0) end
    assert.equal(answered, ended)
    assert.matches("^put %S", entry.text)
    assert.matches("^l%d$", entry.client)
  end)

  it("can be read piece by piece, and is the same in each run with the same seed", function()
    local world <close> = troubled_world(true)
    local again <close> = troubled_world(true)
    local text <const>, size <const> = world:recording()
    assert.equal(#text, size)
    assert.equal(text, (again:recording()))
    world:run(100)
    local more <const>, total <const> = world:recording(size)
    assert.equal(text .. more, (world:recording()))
    assert.equal("", (world:recording(total)))
  end)

  it("accepts records from world:note, and stamps them with the time and the latest event number", function()
    local world <close> = troubled_world(true)
    local _, size <const> = world:recording()
    world:note("mark", '{"text":"a note"}')
    world:note("empty", "{}")
    local note <const>, empty <const> = table.unpack(records_of(world:recording(size)))
    assert.same({ kind = "mark", at = 3700, event = world:stats().events, text = "a note" }, note)
    assert.equal("empty", empty.kind)
  end)

  it("describes the commands of Consul's API in words, with the key or the session as the second word", function()
    local c <close> = consul.cluster()
    c.world:record()
    local id <const> = c:session '{"TTL":"10s","LockDelay":"2s"}'
    c:ask("PUT /v1/kv/a?acquire=" .. id, 'say "hi"')
    c:ask("PUT /v1/txn", "[" .. ('{"KV":{"Verb":"delete-tree","Key":"b/"}}'):rep(5, ",") .. "]")
    c:ask("PUT /v1/session/renew/" .. id)
    c:ask("PUT /v1/session/destroy/" .. id)
    local texts <const> = {}
    for _, record in ipairs(records_of(c.world:recording())) do
      local is_command <const> = record.kind == "entry" and record.text ~= "time"
      if is_command then texts[#texts + 1] = record.text:gsub(id:sub(1, 8), "S") end
    end
    assert.same({
      "session_create S (TTL 10000 ms, lock delay 2000 ms)", 'lock a = say "hi" (session S)',
      "delete-tree b/; delete-tree b/; delete-tree b/; and 2 more", "session_renew S", "session_destroy S",
    }, texts)
  end)

  it("accepts records while the world is being destroyed, even if they need a new block of memory #long", function()
    local world <close> = troubled_world(true)
    world:pause(3)
    world:run(200) -- messages to node 3 wait, and are lost when the world is destroyed
    local _, size <const> = world:recording()
    world:note("filler", '{"text":""}')
    local _, with_note <const> = world:recording()
    world:note("filler", ('{"text":"%s"}'):format(("x"):rep((24 << 20) - 1 - with_note - (with_note - size))))
    assert.equal((24 << 20) - 1, select(2, world:recording((24 << 20) - 1)))
  end)
end)
