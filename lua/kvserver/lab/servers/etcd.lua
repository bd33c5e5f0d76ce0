--- The fields of servers.etcd: etcd 3.4 or newer, through its JSON gateway.
local types = require "kvserver.types"
local uv = require "luv"

local encode <const>, decode <const> = types.base64_encode, types.base64_decode

local M = { ports = { peer = {} }, env = {}, power_cuts = true }

local OK <const> = 200
local ROLES <const> = { StateLeader = "leader", StateFollower = "follower" }

for name in pairs(uv.os_environ()) do -- these variables are options, and could name other hosts
  if name:find "^ETCD_" then M.env[name] = false end
end

function M.command(node)
  local peer <const>, url <const> = node.ports.peer, ("http://%s:%d"):format(node.host, node.port)
  local members <const> = { ("%s=http://%s"):format(node.id, peer.address) }
  for _, other in ipairs(node.peers) do
    members[#members + 1] = ("%s=http://%s"):format(other.id, other.ports.peer.address)
  end
  return {
    "etcd", "--name", node.id, "--data-dir", node.data, "--listen-client-urls", url, "--advertise-client-urls", url,
    "--listen-peer-urls", ("http://%s:%d"):format(peer.host, peer.port),
    "--initial-advertise-peer-urls", "http://" .. peer.address, "--initial-cluster", table.concat(members, ","),
    "--heartbeat-interval", 50, "--election-timeout", 500, "--pre-vote",
    node.snapshot_threshold and "--snapshot-count=" .. node.snapshot_threshold,
  }
end

function M.ready(http)
  return http("GET", "/health").status == OK
end

-- /v3/maintenance/status has the term of the last applied entry, so a new leader seems to lead in the old term there.
function M.status(http)
  local response <const> = http("GET", "/debug/vars")
  local raft <const> = response.status == OK and response.json["raft.status"]
  if not raft then return nil end
  local own <const> = raft.progress[raft.id] -- only a leader has it
  return {
    role = ROLES[raft.raftState] or "candidate", term = raft.term, commit_index = raft.commit,
    last_applied = raft.applied, last_index = own and own.match,
  }
end

-- Even after an error such as "leader changed", a write can be applied.
local function call(http, name, body, result_of)
  local response <const> = http("POST", "/v3/kv/" .. name, body)
  if response.status ~= OK then return "unknown" end
  return "ok", result_of(response.json)
end

local function value_of(reply)
  return reply.kvs and decode(reply.kvs[1].value or "")
end

function M.get(http, op)
  return call(http, "range", { key = encode(op.key) }, value_of)
end

function M.local_get(http, op)
  return call(http, "range", { key = encode(op.key), serializable = true }, value_of)
end

function M.put(http, op)
  return call(http, "put", { key = encode(op.key), value = encode(op.value) }, function() end)
end

function M.delete(http, op)
  return call(http, "deleterange", { key = encode(op.key) }, function(reply) return reply.deleted == "1" end)
end

-- In etcd, each comparison with the value of a missing key is false. So "" needs two tests: missing, or else empty.
function M.cas(http, op)
  local key <const> = encode(op.key)
  local put <const> = { { request_put = { key = key, value = encode(op.value) } } }
  local txn = { compare = { { key = key, target = "VALUE", value = encode(op.expected) } }, success = put }
  if op.expected == "" then
    txn = {
      compare = { { key = key, target = "CREATE", create_revision = 0 } }, success = put,
      failure = { { request_txn = txn } },
    }
  end
  return call(http, "txn", txn, function(reply)
    return reply.succeeded == true or op.expected == "" and reply.responses[1].response_txn.succeeded == true
  end)
end

return M
