--- The fields of servers.consul: Consul's servers, and their keys.
local httpclient = require "kvserver.httpclient"
local process = require "kvserver.process"
local types = require "kvserver.types"

local M = {
  ports = { raft = { same_port = true }, gossip = { same_port = true, udp = true } }, -- it advertises only a host
  slack = "10s", -- each attempt of an election takes up to 2 s, even with its fastest setting
  power_cuts = true,
}

local OK <const>, NOT_FOUND <const> = 200, 404
-- All clients and members have the same host, so the limits per client would hit them together.
local CONFIG <const> = [[
disable_update_check = true
disable_anonymous_signature = true
autopilot { cleanup_dead_servers = false }
limits { http_max_conns_per_client = 0, rpc_max_conns_per_client = 0 }
performance { raft_multiplier = 1 }
ports { http = %d, server = %d, serf_lan = %d, serf_wan = -1, dns = -1, grpc = -1%s }]]

local version

-- From version 1.14 on, a server opens one more port by default, whose option earlier versions refuse.
local function has_grpc_tls()
  version = version or process.run { args = { "sh", "-c", "consul version" } }.stdout
  local major <const>, minor <const> = version:match "v(%d+)%.(%d+)"
  return major ~= nil and (tonumber(major) > 1 or tonumber(minor) >= 14)
end

function M.command(node)
  local raft <const> = node.ports.raft
  local config <const> = CONFIG:format(node.port, raft.port, node.ports.gossip.port,
    has_grpc_tls() and ", grpc_tls = -1" or "")
  local words <const> = {
    "consul", "agent", "-server", "-node", node.id, "-data-dir", node.data, "-client", node.host, "-bind", raft.host,
    "-advertise", raft.address:match "^(.*):", "-bootstrap-expect", #node.peers + 1, "-retry-interval", "200ms",
    "-hcl", config,
  }
  for _, peer in ipairs(node.peers) do words[#words + 1] = "-retry-join=" .. peer.ports.gossip.address end
  return words
end

function M.status(http)
  local response <const> = http("GET", "/v1/agent/self")
  if response.status ~= OK then return nil end
  local raft <const> = response.json.Stats.raft
  return {
    role = raft.state:lower(), term = tonumber(raft.term), last_index = tonumber(raft.last_log_index),
    commit_index = tonumber(raft.commit_index), last_applied = tonumber(raft.applied_index),
    snapshot_index = tonumber(raft.last_snapshot_index),
  }
end

local function path_of(key)
  return "/v1/kv/" .. httpclient.percent_encode(key)
end

-- Returns the results of `get`, and the index at which the key was written.
local function read(http, key, mode)
  local response <const> = http("GET", path_of(key) .. "?" .. mode)
  if response.status == NOT_FOUND then return "ok", nil, 0 end
  if response.status ~= OK then return "unknown" end
  local entry <const> = response.json[1]
  return "ok", types.base64_decode(entry.Value or ""), entry.ModifyIndex
end

local function write(http, method, path, value)
  local response <const> = http(method, path, value)
  if response.status ~= OK then return "unknown" end
  return response.json == true and "ok" or "fail"
end

function M.ready(http)
  return read(http, "ready", "consistent") == "ok"
end

function M.get(http, op)
  return read(http, op.key, "consistent")
end

function M.local_get(http, op)
  return read(http, op.key, "stale")
end

function M.put(http, op)
  return write(http, "PUT", path_of(op.key), op.value)
end

-- Consul does not say whether the key existed.
function M.delete(http, op)
  return write(http, "DELETE", path_of(op.key))
end

-- Consul compares indices, not values. If the index has changed since the read, the client tries again.
function M.cas(http, op)
  local outcome <const>, value <const>, index <const> = read(http, op.key, "consistent")
  if outcome ~= "ok" then return "fail" end
  if (value or "") ~= op.expected then return "ok", false end
  return write(http, "PUT", path_of(op.key) .. "?cas=" .. index, op.value), true
end

return M
