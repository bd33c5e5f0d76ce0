-- The configuration of all pods of the StatefulSet in kvserver.yaml. A pod gets its name, such as kvserver-0, and its
-- namespace from environment variables. The data directory is in the working directory, which is the volume.
local FOUNDERS <const> = 3 -- the first pods create the cluster, and the others join it
local DATA <const> = "kvdata" -- a restore changes this name; then no pod creates a cluster, and all join
local PORT <const> = 7000

local function variable(name)
  return (assert(os.getenv(name), ("expected the environment variable %s, which kvserver.yaml sets"):format(name)))
end

local pod <const>, namespace <const>, tls <const> = variable "POD_NAME", variable "POD_NAMESPACE", variable "TLS_DIR"
local set <const>, ordinal <const> = pod:match "^(.+)%-(%d+)$"
assert(set, "POD_NAME: expected the name of a pod of a StatefulSet, such as kvserver-0, got " .. pod)

-- A pod gets a new IP address at each start, so members use the names from the headless Service.
local function address_of(id)
  return ("%s.%s-members.%s.svc:%d"):format(id, set, namespace, PORT)
end

local peers <const>, others <const> = {}, {}
for i = 0, FOUNDERS - 1 do
  local id <const> = ("%s-%d"):format(set, i)
  peers[id] = address_of(id)
  if id ~= pod then others[#others + 1] = address_of(id) end
end
local is_founder <const> = tonumber(ordinal) < FOUNDERS and DATA == "kvdata"
local service <const> = ("%s.%s"):format(set, namespace)

return {
  id = pod,
  data = DATA,
  listen = "[::]:" .. PORT, -- IPv6 and IPv4; only IPv4 if IPv6 is turned off
  advertise = address_of(pod),
  peers = is_founder and peers or nil,
  join = not is_founder and others or nil,
  host_names = { service, service .. ".svc", service .. ".svc.cluster.local" },
  forward_writes = true, -- so that clients need only the Service
  tls_cert = ("%s/%s.pem"):format(tls, pod),
  tls_key = ("%s/%s.pem"):format(tls, pod),
  tls_ca = tls .. "/ca.pem",
  tls_required = true,
  tokens = true,
  log_format = "json",
}
