--- Compares three durable nodes of kvserver and of etcd with `benchmark`, the tool of etcd's own authors. Its keys are
-- binary. The first run downloads its source (see etcd_source.sh).
local directory = require "spec.support.directory"
local go = require "spec.support.go"
local peers = require "spec.bench.peers"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"
local uv = require "luv"

local SOURCE <const> = uv.cwd() .. "/build/bench-etcd-source"
local CALLS <const>, SETTLE_MS <const>, FACTOR_MIN <const> = 100000, 1000, 2.5

-- `put` numbers its keys with signed varints. So this writes keys of one byte, among them "b", for `range` to read.
local SHORT_KEYS <const> = { "put", "--key-size=1", "--sequential-keys", "--key-space-size=64", "--val-size=256" }

-- Runs the tool, and returns its calls per second. The tool reports failed calls only in its output.
local function run_tool(program, server, calls, command)
  local endpoints <const> = {}
  for _, address in pairs(server.addresses) do endpoints[#endpoints + 1] = address end
  local output <const> = peers.execute(program, "--endpoints=" .. table.concat(endpoints, ","), "--conns=100",
    "--clients=1000", "--total=" .. calls, table.unpack(command))
  local errors <const> = output:match "Error distribution:%s*(.*)"
  if errors then error(("%s: %s"):format(server.name, errors), 0) end
  return tonumber((assert(output:match "Requests/sec:%s*(%S+)", output)))
end

local function etcd_benchmark(b)
  if not go.has_etcd_3_5() then
    b:row { "etcd's benchmark", "/s", { absent = "the Go libraries of etcd 3.5 are not installed" },
      group = "Throughput" }
    return
  end
  peers.execute("spec/bench/etcd_source.sh", SOURCE)
  local program <const> = go.build_package("go.etcd.io/etcd/v3/tools/benchmark", SOURCE, directory.new(peers.root()))
  local calls <const> = b:keys(CALLS)
  local commands <const> = {
    { "put", "--key-size=8", "--sequential-keys", "--key-space-size=" .. calls, "--val-size=256" },
    { "range", "b", "--consistency=l" },
  }
  local function runner(start)
    return function(_, build)
      peers.sync()
      local server <close>, got <const> = start { build = build, durable = true }, {}
      run_tool(program, server, 64, SHORT_KEYS)
      for _, command in ipairs(commands) do
        task.sleep(SETTLE_MS)
        local name <const>, cpu_s <const> = command[1], usage.cpu_s(server:pids())
        got[name] = run_tool(program, server, calls, command)
        got[name .. "_cpu_us"] = 1e6 * (usage.cpu_s(server:pids()) - cpu_s) / calls
      end
      server:check()
      return got
    end
  end
  local got <const> = b:rounds {
    { "etcd", needs = { "etcd" }, run = runner(peers.etcd) },
    { "own", per_build = true, run = runner(peers.kvserver) },
  }
  for _, command in ipairs(commands) do
    local name <const> = command[1]
    b:row {
      ("etcd's benchmark %s, 100 connections, 1,000 clients"):format(name), "/s", got.own[name], "etcd", got.etcd[name],
      cpu_us = got.own[name .. "_cpu_us"], peer_cpu_us = got.etcd[name .. "_cpu_us"], at_least = FACTOR_MIN,
      group = "Throughput",
    }
  end
end

return { { "etcd_benchmark", etcd_benchmark } }
