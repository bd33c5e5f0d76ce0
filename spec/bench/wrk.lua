--- Measures a server with the program wrk. A failed request or an election raises an error.
--
--     local results = wrk.run(nodes, { method = "PUT", seconds = 2 })
--     print(results.rate, results.p99_ms, results.cpu_us)
local fill = require "spec.bench.fill"
local peers = require "spec.bench.peers"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"
local uv = require "luv"

local M = {}

M.KEYS = 10000
local SECONDS_MAX <const> = 900
local TIMEOUT_MS <const> = 30000
local SETTLE_MS <const> = 100 -- time for wrk to connect and to install its handler of SIGINT

--- Sends requests.
-- @param server a server of peers.lua
-- @tparam table options
-- @tparam string options.method PUT, GET, ADD, ETCD_PUT or CONSUL_PUT (see load.lua)
-- @tparam integer options.seconds the duration
-- @tparam function options.during instead of `seconds`: the load lasts as long as this function runs, so that quiet
-- seconds do not hide its effect on the percentiles
-- @tparam integer options.connections (default: 64)
-- @tparam integer options.keys the number of keys from which the requests pick (default: M.KEYS)
-- @tparam integer options.pause_ms the pause between two requests on a connection (default: none)
-- @tparam string options.token the secret of an access token
-- @tparam string options.url (default: the field `url` of the server)
-- @treturn table requests, rate (per second), p50_ms, p99_ms, max_ms, cpu_us (of all processes, per request), seconds
function M.run(server, options)
  local seconds <const> = options.during and SECONDS_MAX or options.seconds
  local args <const> = {
    "wrk", "-t1", "-c" .. (options.connections or 64), "-d" .. seconds .. "s", "--timeout", "10s", "-s",
    "spec/bench/load.lua", options.url or server.url, "--", options.method, tostring(options.keys or M.KEYS),
    fill.value(0), options.pause_ms and tostring(options.pause_ms),
  }
  if options.token then table.insert(args, 2, "-HX-Token: " .. options.token) end
  local load <close> = peers.spawn(args)
  load:wait_line("begins\n", TIMEOUT_MS)
  local pids <const>, during_s = server:pids(), nil
  local cpu_s <const> = usage.cpu_s(pids)
  if options.during then
    task.sleep(SETTLE_MS)
    local start_ns <const> = uv.hrtime()
    options.during()
    during_s = (uv.hrtime() - start_ns) / 1e9
    assert(not load.exit_status, "wrk has ended too early")
    load:kill "sigint"
  end
  local got <const> = {}
  for name, value in load:wait_line("result (.-)\n", seconds * 1000 + TIMEOUT_MS):gmatch "(%S+)=(%d+)" do
    got[name] = tonumber(value)
  end
  local used_s <const> = usage.cpu_s(pids) - cpu_s
  assert(got.failed == 0, ("%d requests to %s have failed"):format(got.failed, server.name))
  assert(got.requests > 0, server.name .. " has answered no request")
  server:check() -- wrk takes a redirect for a success
  return {
    requests = got.requests, rate = got.requests * 1e6 / got.duration_us, cpu_us = used_s * 1e6 / got.requests,
    p50_ms = got.p50_us / 1000, p99_ms = got.p99_us / 1000, max_ms = got.max_us / 1000,
    seconds = during_s or got.duration_us / 1e6,
  }
end

--- Returns a function for the field `run` of a contestant (see rounds.lua).
-- @param server a server, or a function build -> server
-- @tparam table options those of M.run, without `seconds`
-- @treturn function
function M.runner(server, options)
  return function(seconds, build)
    options.seconds = seconds
    return M.run(type(server) == "function" and server(build) or server, options)
  end
end

return M
