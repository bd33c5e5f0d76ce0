--- Measures how soon the followers of three durable nodes learn of a write, and what the members send without writes.
--
--   events  the time from the start of a write at the leader until a watcher at a follower has the new value, compared
--           with the time until the writer has its response. Both use the same API; that of etcd as JSON
--   idle    the messages of an idle cluster, including responses. The kernel counts them, as TCP segments with data
local httpclient = require "kvserver.httpclient"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local task = require "kvserver.task"
local uv = require "luv"

local WRITES <const> = 51
local TIMEOUT_MS <const> = 60000
local SETTLE_MS <const> = 1000

-- In `write`, %s stands for the value. A blocking read has `index_header`, and is sent again after each response.
local APIS <const> = {
  {
    name = "native watch", write = { "PUT", "/kv/native", '{"value":"%s"}' },
    watch = { target = "/watch?key=native", headers = { Accept = "text/event-stream" } },
  },
  {
    name = "etcd watch", write = { "POST", "/v3/kv/put", '{"key":"ZXRjZA==","value":"%s"}' },
    watch = { method = "POST", target = "/v3/watch", body = '{"create_request":{"key":"ZXRjZA=="}}' },
  },
  {
    name = "Consul blocking read", write = { "PUT", "/v1/kv/consul", "%s" },
    watch = { target = "/v1/kv/consul?raw&index=" }, index_header = "x-consul-index",
  },
}

local function connect(address, on_piece)
  local host <const>, port <const> = address:match "^(.*):(%d+)$"
  return httpclient.open { host = host, port = math.tointeger(port), on_piece = on_piece }
end

local function expect_ok(response, _, why)
  assert(response and response.status == 200, response and response.body or why)
  return response
end

-- Returns the medians of several writes. Both times are taken in a callback, as soon as the bytes arrive.
local function time_writes(nodes, api)
  local value, received, arrival, written_ns = "", "", task.event(), nil
  local writer <close> = connect(nodes.address, function() written_ns = uv.hrtime() end)
  local watcher <close> = connect(nodes.addresses[nodes.leader == "n1" and "n2" or "n1"], function(piece)
    received = received .. piece
    if received:find(value, 1, true) then arrival:set(uv.hrtime()) end
  end)
  local function write(text)
    expect_ok(writer:request { method = api.write[1], target = api.write[2], body = api.write[3]:format(text) })
  end
  local function watch(index)
    return watcher:start {
      method = api.watch.method, target = api.watch.target .. index, headers = api.watch.headers, body = api.watch.body,
      timeout_ms = TIMEOUT_MS,
    }
  end
  write "none"
  local call = watch(api.index_header and 0 or "")
  assert(arrival:wait(TIMEOUT_MS), api.name .. ": the follower has not responded")
  local event_ms <const>, write_ms <const> = {}, {}
  for i = 1, WRITES do
    if api.index_header then call = watch(expect_ok(call:wait()).headers[api.index_header]) end
    task.sleep(5 + i % 7)
    value, received, arrival = ("mark%04d"):format(i), "", task.event() -- the value is also valid base64
    local start_ns <const> = uv.hrtime()
    write(value)
    local _, arrived_ns <const> = arrival:wait(TIMEOUT_MS)
    assert(arrived_ns, api.name .. ": the follower has not reported a write")
    event_ms[i], write_ms[i] = (arrived_ns - start_ns) / 1e6, (written_ns - start_ns) / 1e6
  end
  nodes:check()
  return { event_ms = results.median(event_ms), write_ms = results.median(write_ms) }
end

local function start(open, build)
  local server <const> = open { build = build, durable = true }
  task.sleep(SETTLE_MS)
  return server
end

local function events(b)
  for _, api in ipairs(APIS) do
    local got <const> = b:rounds { { "own", per_build = true, run = function(_, build)
      return time_writes(b:keep(build, start, peers.kvserver, build), api)
    end } }.own
    b:row { "from a write to its event at a follower, " .. api.name, "ms", got.event_ms, "the write", got.write_ms,
      at_most = 1.5 }
  end
end

-- Returns how many segments each socket of a cluster has sent, and the time of this count.
local function segments(server)
  local host <const>, counts <const> = server.url:match "//(.*):", {}
  local sockets <const> = peers.execute("ss", "-tinHO", ("src %s or dst %s"):format(host, host))
  for from, to, count in sockets:gmatch "ESTAB +%d+ +%d+ +(%S+) +(%S+)[^\n]* data_segs_out:(%d+)" do
    counts[from .. " " .. to] = tonumber(count)
  end
  assert(next(counts), "ss shows no connection of " .. server.name)
  return counts, uv.hrtime()
end

local function idle(b)
  local function runner(open)
    return function(seconds, build)
      local server <const> = b:keep(("%p %s"):format(open, build.name), start, open, build)
      local before <const>, start_ns <const> = segments(server)
      task.sleep(seconds * 1000)
      local sent, after <const>, end_ns <const> = 0, segments(server)
      for socket, count in pairs(after) do sent = sent + count - (before[socket] or 0) end
      server:check()
      return { rate = sent * 1e9 / (end_ns - start_ns) }
    end
  end
  local got <const> = b:rounds {
    { "own", per_build = true, run = runner(peers.kvserver) }, { "etcd", needs = { "etcd" }, run = runner(peers.etcd) },
  }
  b:row { "messages among three idle nodes", "/s", got.own.rate, "etcd", got.etcd.rate }
end

return { { "events", events }, { "idle", idle } }
