--- The description of the small Raft, with the switches that the environment names (switches.lua).
--
--     KVSERVER_SPEC_RAFT=pre_vote,no_status kvserver --script scenarios/milestones \
--       --server spec/external/raft/description.lua
local json = require "kvserver.json"
local process = require "kvserver.process"
local servers = require "kvserver.servers"
local switches = require "spec.external.raft.switches"

local OK <const>, REDIRECT <const>, NOT_FOUND <const> = 200, 307, 404

local names <const> = os.getenv(switches.VARIABLE) or ""
local on <const> = switches.parse(names)

local fields <const> = { start_within = "60s", deduplicates = not on.no_deduplication, power_cuts = on.power_cuts }

function fields.command(node)
  local given <const> = {
    id = node.id, host = node.host, port = node.port, ports = node.ports, peers = node.peers, data = node.data,
    snapshot_threshold = node.snapshot_threshold,
  }
  return { process.self(), "spec/external/raft/server/main.lua", json.encode(given), names }
end

if on.own_port or on.datagrams then fields.ports = { raft = { udp = on.datagrams } } end
if on.stale_reads then fields.reads = "stale" end
if on.forwards or on.forwards_directly then fields.kv_api = false end -- the specification demands a redirect
if on.state_roles or on.capital_roles then
  function fields.status(http) return http("GET", "/status").json end
end
if not on.cli then return servers.kv(fields) end

-- ---- curl as the client ----

-- Returns the status and the body of the response, or nil.
local function curl(run, node, method, path, body)
  local words <const> = {
    "curl", "--disable", "--silent", "--noproxy", "*", "--write-out", "%{http_code}", "--request", method,
    ("http://%s:%d%s"):format(node.host, node.port, path),
  }
  if body then words[#words + 1], words[#words + 2] = "--data-binary", "@-" end
  local result <const> = run(words, body and json.encode(body))
  if result.code ~= 0 then return nil end
  return tonumber(result.stdout:sub(-3)), json.decode(result.stdout:sub(1, -4))
end

local function write(run, op, node, method)
  local status <const>, body <const> = curl(run, node, method, "/kv/" .. servers.escape(op.key),
    { value = op.value, client_id = op.client_id, seq = op.seq })
  if status == OK then return "ok", body.deleted end
  if status == REDIRECT then return "redirect", body.leader end
  return "unknown"
end

function fields.put(run, op, node)
  return write(run, op, node, "PUT")
end

function fields.delete(run, op, node)
  return write(run, op, node, "DELETE")
end

function fields.get(run, op, node)
  local status <const>, body <const> = curl(run, node, "GET", "/kv/" .. servers.escape(op.key))
  if status == OK or status == NOT_FOUND then return "ok", body.value end
  if status == REDIRECT then return "redirect", body.leader end
  return "unknown"
end

function fields.ready(run, node)
  return curl(run, node, "GET", "/healthz") == OK
end

function fields.status(run, node)
  return (select(2, curl(run, node, "GET", "/status")))
end

if on.no_status then fields.status = nil end
return servers.cli(fields)
