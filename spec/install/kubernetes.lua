--- Runs nodes with the configuration of the pods in Kubernetes (lua/install/kubernetes/pod.lua), and follows the steps
-- of src/manual/kubernetes.md while a client writes: the cluster grows from three pods to five, gets new volumes,
-- shrinks, restarts, and is backed up and restored. The script fails if a pod does not become ready, or if an
-- acknowledged write is lost or applied twice.
--
--     kvserver --script spec/install/kubernetes.lua
--
-- The script does the work of the kubelet and of the cluster's DNS. It runs in a network namespace that has only a
-- loopback device, with its own /etc/hosts, so it needs `unshare` and `ip`. Each start gives a pod a new IP address.
-- The pods share the network, so --listen replaces the wildcard address of the configuration.
local assert = require "luassert"
local client = require "kvserver.client"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local MANIFESTS <const> = uv.fs_realpath((arg[0]:match "^(.*)/" or ".") .. "/../../lua/install/kubernetes")
local SERVICE <const> = "kvserver.shop.svc"
local WAIT_MS <const> = 120000
local PROBE_MS <const> = 100
local ISOLATE <const> = [[
ip link set lo up
echo '127.0.0.1 localhost' >"$1/hosts"; mount --bind "$1/hosts" /etc/hosts
echo 'hosts: files' >"$1/nsswitch.conf"; mount --bind "$1/nsswitch.conf" /etc/nsswitch.conf
exec "$2" --script "$3" --isolated "$1" >&2]]
-- Stands for kubectl. It runs the commands of containers itself, and passes the others to this script, in a file.
local KUBECTL <const> = [[
#!/bin/bash
if [ "$1" = exec ]; then
  while [ "$1" != -- ]; do pod=$1; shift; done
  cd "data-$pod" && exec "${@:2}"
  exit 1
fi
echo "$1" >request.new; mv request.new request
while [ -e request ]; do sleep 0.1; done]]

if arg[1] ~= "--isolated" then
  assert(not arg[1], "expected no arguments")
  local directory <const> = files.make_temporary("kubernetes", #"data-kvserver-0/kvdata/admin.sock")
  local result <const> = process.run {
    args = { "unshare", "--map-root-user", "--net", "--mount", "sh", "-ec", ISOLATE, "sh", directory, process.self(),
      arg[0] },
    env = { KVSERVER_PARENT_PID = uv.os_getpid() }, stderr = "inherit", timeout_ms = 10 * WAIT_MS,
  }
  local has_passed <const> = result.code == 0 and result.signal == 0
  if has_passed then files.remove_tree(directory) else print("The logs of the pods are in " .. directory) end
  print(has_passed and "1 passed, 0 failed" or "0 passed, 1 failed")
  os.exit(has_passed, true)
end

local HOME <const> = arg[2]
local CONFIG <const> = HOME .. "/pod.lua"
local CA <const> = HOME .. "/tls/ca.pem"
local pods <const> = {} -- the ordinal of a running pod -> { process =, ip =, is_ready = }
local starts = 0

local function name_of(ordinal) return "kvserver-" .. ordinal end
local function host_of(ordinal) return name_of(ordinal) .. ".kvserver-members.shop.svc" end
local function volume_of(ordinal) return HOME .. "/data-" .. name_of(ordinal) end

local function run(args, cwd)
  local result <const> = process.run { args = args, cwd = cwd, timeout_ms = WAIT_MS }
  assert.equal(0, result.code, result.stderr)
  return result.stdout
end

-- Does what `kubectl exec kvserver-0 -- kvserver --console --rw -e STATEMENT` does.
local function console(statement)
  return run({ process.self(), "--console", "--rw", "-e", statement }, volume_of(0))
end

-- Gives each running pod its host name, and lets the name of the Service refer to the last pod that is ready. The file
-- is overwritten without truncation, so that a lookup never finds it empty.
local function publish()
  local text, target = "", nil
  for ordinal = 0, 4 do
    local pod <const> = pods[ordinal]
    if pod then text = ("%s%s %s\n"):format(text, pod.ip, host_of(ordinal)) end
    if pod and pod.is_ready then target = pod.ip end
  end
  if target then text = ("%s%s %s\n"):format(text, target, SERVICE) end
  local file <close> = assert(io.open(HOME .. "/hosts", "r+"))
  assert(file:write(text, ("\n"):rep(1000 - #text)))
end

local function launch(...)
  for _, ordinal in ipairs { ... } do
    starts = starts + 1
    local ip <const> = "127.1.0." .. starts
    assert(files.make_directory(volume_of(ordinal)))
    pods[ordinal] = { ip = ip, process = process.spawn {
      args = { process.self(), "--config", CONFIG, "--listen", ip .. ":7000" }, cwd = volume_of(ordinal),
      env = { POD_NAME = name_of(ordinal), POD_NAMESPACE = "shop", TLS_DIR = HOME .. "/tls" },
      stderr = { path = ("%s/%s.log"):format(HOME, name_of(ordinal)) },
    } }
    publish()
  end
end

-- Waits until the readiness probes of pods succeed.
local function wait_ready(...)
  for _, ordinal in ipairs { ... } do
    local pod <const>, deadline_ms <const> = pods[ordinal], task.now_ms() + WAIT_MS
    local address <const> = pod.ip .. ":7000"
    local probe <close> = client.connect(address, { ca = CA, members = { [address] = name_of(ordinal) } })
    while not (probe:readyz() or {}).ok do
      assert(not pod.process.exit_status, name_of(ordinal) .. " has exited")
      assert(task.now_ms() < deadline_ms, name_of(ordinal) .. " does not become ready")
      task.sleep(PROBE_MS)
    end
    assert.equal(200, probe:http("GET", "/livez").status)
    pod.is_ready = true
    publish()
  end
end

-- Starts pods at the same time, and waits until they are ready.
local function start(...)
  launch(...)
  wait_ready(...)
end

local function stop(...)
  for _, ordinal in ipairs { ... } do
    local pod <const> = pods[ordinal]
    pods[ordinal] = nil
    publish()
    pod.process:kill "sigterm"
    assert.equal(0, assert(pod.process:wait(WAIT_MS)).code)
  end
end

local function replace_volume(ordinal)
  stop(ordinal)
  assert(files.remove_tree(volume_of(ordinal)))
  start(ordinal)
end

io.stdout:setvbuf "line"
print "Three pods create a cluster."
run { "cp", MANIFESTS .. "/pod.lua", MANIFESTS .. "/restore.sh", HOME }
assert(files.make_directory(HOME .. "/tls"))
for ordinal = 0, 4 do
  local id <const> = name_of(ordinal)
  run({ process.self(), "--pki", "certs", ("%s=%s,%s"):format(id, host_of(ordinal), SERVICE) }, HOME)
  run({ "sh", "-ec", "cat certs/$1/cert.pem certs/$1/key.pem >tls/$1.pem; cp certs/ca.pem tls", "sh", id }, HOME)
end
start(0, 1, 2)
local token <const> = console("token.create('ops', { admin = true }).secret"):match "%S+"

-- The client knows only the Service. Each of its writes depends on the previous one, so a lost or doubled write makes
-- the next one fail.
local count, is_over = 0, false
local writer <const> = task.spawn(function()
  local c <close> = client.connect(SERVICE .. ":7000", {
    ca = CA, token = token, client_id = true, retry_ms = WAIT_MS, follow = false,
  })
  assert(task.wait_until(function() return (c:put("count", "0") or {}).ok end, WAIT_MS)) -- the token is new
  while not is_over do
    local result <const>, _, why = c:cas("count", tostring(count), tostring(count + 1))
    assert(result and result.ok, result and result.err_msg or why)
    count = count + 1
    task.sleep(PROBE_MS)
  end
end)

-- Checks that writes succeed, that the first `size` pods are the voters, and that each has the acknowledged writes.
local function check(size)
  local before <const>, voters <const> = count, {}
  task.wait_until(function() return count > before or writer:status() == "failed" end, WAIT_MS)
  assert(count > before, "the client cannot write")
  for ordinal = 0, size - 1 do voters[name_of(ordinal)] = "voter" end
  for ordinal = 0, size - 1 do
    local c <close> = client.connect(host_of(ordinal) .. ":7000", { ca = CA, token = token, retry_ms = WAIT_MS })
    local acknowledged <const>, roles <const> = count, {}
    assert.is_true(tonumber(c:get("count").value) >= acknowledged)
    for _, member in ipairs(c:cluster().members) do roles[member.id] = member.role end
    assert.same(voters, roles)
  end
end
check(3)

print "The cluster grows to five pods."
start(3, 4)
check(5)

print "A pod that has created the cluster gets a new volume, and so does a pod that has joined it."
replace_volume(0)
replace_volume(4)
check(5)

print "The cluster shrinks to three pods."
console "cluster.remove('kvserver-4')"
console "cluster.remove('kvserver-3')"
stop(4, 3)
check(3)

print "One of the three pods gets a new volume."
replace_volume(1)
check(3)

print "The pods restart one by one, and then all at once."
for ordinal = 2, 0, -1 do
  stop(ordinal)
  start(ordinal)
end
stop(0, 1, 2)
start(0, 1, 2)
check(3)

is_over = true
writer:join()

print "Each pod writes a backup to standard output."
for ordinal = 0, 2 do
  local data <const> = run({ process.self(), "--console", "-e", "backup('-')" }, volume_of(ordinal))
  local inspected <const> = process.run { args = { process.self(), "--inspect", "-" }, stdin = data }
  assert.equal(0, inspected.code, inspected.stdout .. inspected.stderr)
  assert(assert(io.open(HOME .. "/kv.backup", "wb")):write(data)):close()
end

print "The backup is restored, and then the first pod gets a new volume."
console "kv.put('count', 'later')"
assert(assert(io.open(HOME .. "/kubectl", "w")):write(KUBECTL)):close()
run({ "sh", "-ec", 'chmod +x kubectl; : >rollout.sh; ln -s "$0" kvserver', process.self() }, HOME)
local restore <const> = task.spawn(run, { "sh", "-c", "PATH=$PWD:$PATH bash restore.sh kv.backup" }, HOME)
local actions <const> = {
  scale = function() stop(0, 1, 2) end, get = function() end, apply = function() launch(0, 1, 2) end,
  delete = function()
    for ordinal = 0, 2 do -- the kubelet would restart a waiting pod that fails its probe
      local address <const> = pods[ordinal].ip .. ":7000"
      local probe <close> = client.connect(address, { ca = CA, members = { [address] = name_of(ordinal) } })
      assert(task.wait_until(function() return (probe:http("GET", "/livez") or {}).status == 200 end, WAIT_MS))
    end
    stop(0)
    launch(0)
  end,
}
local has_deleted = false
while not has_deleted and restore:status() ~= "failed" do
  local request <close> = io.open(HOME .. "/request")
  if request then
    local verb <const> = request:read "l"
    actions[verb]()
    has_deleted = assert(os.remove(HOME .. "/request")) and verb == "delete"
  end
  task.sleep(PROBE_MS)
end
restore:join()
wait_ready(0, 1, 2)
assert(uv.fs_stat(volume_of(1) .. "/kvdata/FORMAT"), "the old data is gone")
for _ = 1, 2 do
  for ordinal = 0, 2 do
    local c <close> = client.connect(host_of(ordinal) .. ":7000", { ca = CA, token = token, retry_ms = WAIT_MS })
    assert.same({ tostring(count), 3 }, { c:get("count").value, #c:cluster().members })
  end
  replace_volume(0)
end
stop(0, 1, 2)
print(("Each of the %d acknowledged writes was applied once."):format(count))
