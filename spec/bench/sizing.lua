--- Measures what a cluster on several machines depends on: the cost of readers for the leader, and the distance between
-- the members. The nodes keep their data in memory, because --enable-faults adds a journal to each write to a disk.
--
--   readers   get a fixed total rate of reads. At the highest rate, they would take the processors from the leader
--   distance  delays every message in both directions. Delayed messages overlap, as on a real link. The timer counts
--             whole milliseconds, so a busy node can delay a message by up to 1 ms less
local admin_client = require "kvserver.admin_client"
local peers = require "spec.bench.peers"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"
local wrk = require "spec.bench.wrk"

local READ_CONNECTIONS <const> = 64
local READ_PAUSE_MS <const> = 5
local WRITE_CONNECTIONS <const> = 512

-- Starts three voters and `count` readers. Returns a function that measures one round of reads at the readers, or at
-- the leader if there is no reader. The total rate is fixed: with saturated processors, the readers would take them
-- from the leader, which does not happen on separate machines.
local function reads(b, count)
  local nodes <const> = b:keep(count, peers.kvserver, { size = 3 + count, founders = 3 })
  local admin <close>, urls <const> = nodes.cluster:client(nodes.leader), { nodes.url }
  nodes:fill(wrk.KEYS)
  for i = 1, count do
    local id <const> = "n" .. 3 + i
    nodes:join(id)
    assert(assert(admin:update_member(id, { role = "reader" })).ok, id .. " did not become a reader")
    urls[i] = nodes.cluster:url(id)
  end
  local leader <const> = { nodes.processes[nodes.leader].pid }
  return function(seconds)
    local cpu_s <const>, loads <const>, requests, rate = usage.cpu_s(leader), {}, 0, 0
    for i, url in ipairs(urls) do
      loads[i] = task.spawn(pcall, wrk.run, nodes, {
        url = url, method = "GET", connections = READ_CONNECTIONS // #urls, pause_ms = READ_PAUSE_MS, seconds = seconds,
      })
    end
    for i, load in ipairs(loads) do loads[i] = { load:join() } end
    for _, load in ipairs(loads) do
      local _, got <const> = assert(table.unpack(load))
      requests, rate = requests + got.requests, rate + got.rate
    end
    return { cpu_us = (usage.cpu_s(leader) - cpu_s) * 1e6 / requests, rate = rate }
  end
end

local function readers(b)
  local contestants <const> = {}
  for i, count in ipairs { 0, 1, 2, 4 } do contestants[i] = { count, run = reads(b, count) } end
  local got <const> = b:rounds(contestants)
  b:row { "CPU of the leader per linearizable read, no reader", "us", got[0].cpu_us }
  for _, count in ipairs { 1, 2, 4 } do
    b:row { ("the same, with the reads at %d reader%s"):format(count, count > 1 and "s" or ""), "us", got[count].cpu_us,
      "no reader", got[0].cpu_us }
  end
  b:row { "total rate of these reads, 4 readers", "/s", got[4].rate, "no reader", got[0].rate }
end

-- Calls `use` with each node's admin socket and id.
local function each_socket(nodes, use)
  for _, id in ipairs(nodes.cluster.ids) do
    local socket <close> = assert(admin_client.connect(("%s/%s.sock"):format(nodes.directory, id)))
    use(socket, id)
  end
end

-- Returns a function that measures one round of PUTs while each message between two members takes `delay_ms`. Each
-- message has its own due time, so delayed messages overlap as they do on a real link.
local function writes(b, delay_ms, connections)
  return function(seconds, build)
    local nodes <const> = b:keep(build, peers.kvserver, { build = build, options = function(id, directory)
      return { "--enable-faults", "--admin-socket", ("%s/%s.sock"):format(directory, id) }
    end })
    each_socket(nodes, function(socket, id)
      for _, peer in ipairs(nodes.cluster.ids) do
        if peer ~= id then assert(socket:call("fault.link", peer, { delay_ms = delay_ms })) end
      end
    end)
    -- With one connection, the delay decides the result, so one second is enough.
    local got <const> = wrk.run(nodes, {
      method = "PUT", connections = connections, seconds = connections == 1 and 1 or seconds,
    })
    each_socket(nodes, function(socket)
      local counts <const> = assert(socket:call "fault.get").counts
      assert(counts.delayed > 0 and counts.dropped == 0, "expected delayed messages, and no dropped ones")
    end)
    got.trip_ms, got.rate_max = 2 * delay_ms, connections * 1000 / (2 * delay_ms)
    return got
  end
end

local function distance(b)
  for _, delay_ms in ipairs { 1, 30 } do
    local got <const> = b:rounds {
      { "one", per_build = true, run = writes(b, delay_ms, 1) },
      { "many", per_build = true, run = writes(b, delay_ms, WRITE_CONNECTIONS) },
    }
    local figure <const> = ("PUT in memory, %d ms each way between the members, "):format(delay_ms)
    b:row { figure .. "one connection, median", "ms", got.one.p50_ms, "one round trip", got.one.trip_ms }
    b:row { figure .. WRITE_CONNECTIONS .. " connections", "/s", got.many.rate, "one round trip per PUT",
      got.many.rate_max }
  end
end

return { { "readers", readers }, { "distance", distance } }
