--- Measures kvserver or etcd with go_client.go, which uses etcd's own Go client.
--
--     local got = go_client.run(nodes, 2, { "put_1", "get_1" })
--     print(got.put_1, got.put_1_cpu_us)
local directory = require "spec.support.directory"
local go = require "spec.support.go"
local peers = require "spec.bench.peers"

local M = {}

local program

--- Builds the program, once in a run. Call it before any server starts, because the compiler would disturb them.
function M.build()
  program = program or go.build("spec/bench/go_client.go", directory.new(peers.root()))
end

--- Runs workloads, one after the other. A failed call raises an error.
-- @param server a cluster of peers.lua
-- @tparam integer seconds the duration of a workload that measures a rate
-- @tparam {string,...} names the workloads
-- @treturn table NAME -> its rate or its milliseconds; NAME_cpu_us -> the CPU time of the servers per call
function M.run(server, seconds, names)
  local members <const>, got <const> = {}, {}
  for id, address in pairs(server.addresses) do
    table.insert(members, id == server.leader and 1 or #members + 1, address .. "=" .. server.processes[id].pid)
  end
  local ok <const>, output <const> = pcall(peers.execute, program, table.concat(members, ","), seconds .. "s",
    table.unpack(names))
  if not ok then error(("%s: %s"):format(server.name, output), 0) end
  peers.versions["etcd's Go client"] = output:match "^version (%S+)"
  for name, figure, cpu_us in output:gmatch "\n(%S+) (%S+) (%S+)" do
    got[name], got[name .. "_cpu_us"] = tonumber(figure), tonumber(cpu_us)
  end
  return got
end

return M
