--- The steps of `make soak`. A step gets the cluster (spec.soak.nodes) and a table about the data, and may return a
-- remark. The keys below "import/" stay until the next import. Each other workload has a prefix of its own.
--
--     for _, step in ipairs(steps.ALL) do step.run(cluster, data) end
local etcd = require "spec.soak.etcd"
local fill = require "spec.bench.fill"
local nodes = require "spec.soak.nodes"
local process = require "kvserver.process"
local processes = require "kvserver.cluster"
local task = require "kvserver.task"

local M = {}

local IMPORT_VALUE_BYTES <const> = { 256, 3000, 120, 900 }
local BATCH_KEYS <const> = 1000 -- of fill.batches
local BLOB_BYTES <const> = 1000000
local SURVIVOR_EVERY <const> = 50
local SAMPLES <const> = 50
local SLOW_SYNC_MS <const> = 30
local TTL_MS <const> = 5000
local PROGRAM_MS <const> = 900000

-- ---- keys ----

-- Describes a set of keys with `bytes` of keys and values. Each value ends with `tag`.
local function key_set(prefix, bytes, value_bytes, tag)
  local head_bytes <const> = math.min(value_bytes - #tag, fill.VALUE_BYTES)
  local count <const> = -(-bytes // ((#prefix + #fill.key(0) + value_bytes) * BATCH_KEYS)) * BATCH_KEYS
  local tail <const> = ("x"):rep(value_bytes - head_bytes - #tag) .. tag
  return { prefix = prefix, count = count, head_bytes = head_bytes, tail = tail }
end

local function write_keys(cluster, set, fields)
  local connection <close> = cluster:connect()
  local format <const> = ('{"key":"%s%%s","value":"%%s%s"%s}'):format(set.prefix, set.tail, fields or "")
  for entries in fill.batches(set.count, set.head_bytes, format, ",") do
    connection:write("POST", "/kv/mput", '{"entries":[' .. entries .. "]}")
  end
end

local function delete_prefix(cluster, prefix)
  local connection <close> = cluster:connect()
  repeat until not connection:write("DELETE", "/kv?prefix=" .. prefix).more
end

local function write_blobs(cluster, bytes)
  local connection <close>, value <const> = cluster:connect(), ("b"):rep(BLOB_BYTES)
  for i = 1, -(-bytes // BLOB_BYTES) do connection:write("PUT", ("/kv/blob/%d?raw"):format(i), value) end
  delete_prefix(cluster, "blob/")
end

-- Compares a sample of the imported keys. `get` returns the value of a key.
local function check_sample(set, who, get)
  for i = 0, SAMPLES do
    local number <const> = (set.count - 1) * i // SAMPLES
    local key <const> = set.prefix .. fill.key(number)
    if get(key) ~= fill.value(number, set.head_bytes) .. set.tail then nodes.fail("%s has a wrong %s", who, key) end
  end
end

local function check_node(cluster, data, id)
  local connection <close> = cluster:connect()
  check_sample(data.imported, id, function(key) return connection:read(id, "/kv/" .. key).value end)
end

-- ---- workloads ----

--- Imports the data. Each import has another size of values.
-- @param cluster
-- @tparam table data
-- @treturn string a remark
function M.import(cluster, data)
  local value_bytes <const> = IMPORT_VALUE_BYTES[1 + data.imports % #IMPORT_VALUE_BYTES]
  data.imports = data.imports + 1
  data.imported = key_set("import/", data.bytes, value_bytes, "#" .. data.imports)
  write_keys(cluster, data.imported)
  return ("%d values of %d bytes"):format(data.imported.count, value_bytes)
end

-- Deletes all data, with Consul's API in every second round, and imports it again.
local function import_again(cluster, data)
  local connection <close> = cluster:connect()
  if data.round % 2 == 1 then
    -- All other clients wait for such a call, so it takes as many keys as the manual allows: a million.
    for first = 0, data.imported.count - 1, 1000000 do
      connection:write("DELETE", ("/v1/kv/import/%s?recurse"):format(fill.key(first):sub(1, -7)))
    end
  else
    delete_prefix(cluster, "import/")
  end
  local left <const> = connection:read(cluster.leader, "/kv?prefix=import/&limit=1").entries[1]
  if left then nodes.fail("%s has survived its deletion", left.key) end
  delete_prefix(cluster, "job/")
  return M.import(cluster, data)
end

local function overwrite(cluster, data)
  data.imported.tail = data.imported.tail:sub(1, -2) .. string.char(("a"):byte() + data.round % 26)
  write_keys(cluster, data.imported)
end

-- Writes values of one size after the other, and keeps only a few of each, which are spread over the memory.
local function shift_sizes(cluster, data)
  local connection <close> = cluster:connect()
  for turn = 1, 8 do
    local set <const> = key_set(("job/%d/%d/"):format(data.round, turn), data.bytes // 20, 500 + 100 * turn, "")
    write_keys(cluster, set)
    for first = 0, set.count - 1, BATCH_KEYS do
      local keys <const> = {}
      for number = first, first + BATCH_KEYS - 1 do
        if number % SURVIVOR_EVERY ~= 0 then keys[#keys + 1] = set.prefix .. fill.key(number) end
      end
      connection:write("POST", "/kv/mdelete", '{"keys":["' .. table.concat(keys, '","') .. '"]}')
    end
  end
end

local function expire(cluster, data)
  local connection <close>, set <const> = cluster:connect(), key_set("cache/", data.bytes // 30, 40, "")
  write_keys(cluster, set, (',"ttl_ms":%d'):format(TTL_MS))
  nodes.await("the keys to expire", function()
    return not connection:read(cluster.leader, "/kv?prefix=cache/&limit=1").entries[1]
  end)
  return set.count .. " keys with a TTL"
end

-- Many sessions of Consul's API take a lock each. Half of them are destroyed, and the others expire.
local function sessions(cluster, data)
  local connection <close>, count <const> = cluster:connect(), data.bytes // 500000
  for i = 1, count do
    local id <const> = connection:write("PUT", "/v1/session/create", '{"TTL":"10s","Behavior":"delete"}').ID
    if connection:write("PUT", ("/v1/kv/lock/%d/%d?acquire=%s"):format(data.round, i, id), "held") ~= true then
      nodes.fail("a new session did not get a free lock")
    end
    if i % 2 == 0 then connection:write("PUT", "/v1/session/destroy/" .. id) end
  end
  nodes.await("the sessions to expire", function() return connection:gauges(cluster.leader).sessions == 0 end)
  return count .. " sessions"
end

local function slow_disk(cluster, data)
  cluster.around:slow_disk(SLOW_SYNC_MS)
  write_blobs(cluster, data.bytes // 4)
  cluster.around:slow_disk(0)
end

-- ---- tasks of an operator ----

local function execute(...)
  local ended <const> = process.run { args = { ... }, timeout_ms = PROGRAM_MS }
  if ended.code ~= 0 or ended.signal ~= 0 then
    nodes.fail("%s: %s%s", table.concat({ ... }, " "), ended.stderr, ended.stdout)
  end
end

-- Downloads a backup from a follower, restores it, and reads from the restored node.
local function backup(cluster, data)
  local file <const>, restored <const> = cluster.path .. "/backup", cluster.path .. "/restored"
  execute("curl", "-sSf", "-o", file, cluster.processes:url(cluster:serving(cluster.leader)[1]) .. "/backup")
  local copy <close> = processes.start { size = 1, data = restored, idle = true }
  execute(process.self(), "--restore", file, "--data", restored .. "/n1", "--id", "n1", "--listen", copy.addresses.n1)
  copy:spawn "n1"
  local client <close> = copy:client("n1")
  nodes.await("the restored node", function() return (client:readyz() or {}).ok or copy.processes.n1.exit_status end)
  check_sample(data.imported, "the restored node", function(key) return (client:get(key) or {}).value end)
  copy:kill "n1"
  execute("rm", "-r", "--", file, restored)
end

-- Returns a step that ends a node, writes while it is down, and starts it again.
local function restart(role, how, share_of_data)
  return function(cluster, data)
    local id <const> = role == "leader" and cluster.leader or cluster:serving(cluster.leader)[1 + data.round % 2]
    local end_ms <const> = cluster:finish(id, how)
    write_blobs(cluster, math.ceil(data.bytes * share_of_data))
    local start_ms <const> = task.now_ms()
    cluster:start(id)
    local ready_ms <const> = task.now_ms() - start_ms
    check_node(cluster, data, id)
    return ("%s ended in %d ms, and was ready %d ms after its start"):format(id, end_ms, ready_ms)
  end
end

-- Stops a follower for so long that it needs a snapshot.
local function catch_up(cluster, data)
  local id <const> = cluster:serving(cluster.leader)[1]
  cluster:finish(id, "stop")
  overwrite(cluster, data)
  write_keys(cluster, data.imported)
  cluster:start(id)
  check_node(cluster, data, id)
end

-- Replaces the third voter with a new machine.
local function new_member(cluster, data)
  local connection <close>, old <const> = cluster:connect(), cluster.ready.n3 and "n3" or "n4"
  local new <const> = old == "n3" and "n4" or "n3"
  cluster:start(new)
  check_node(cluster, data, new)
  cluster:finish(old, "stop")
  connection:write("DELETE", "/cluster/members/" .. old)
  cluster.processes:wipe(old)
end

--- The steps of one round, in their order: { name =, run = }.
M.ALL = {
  { name = "shift_sizes", run = shift_sizes },
  { name = "stop_follower", run = restart("follower", "stop", 0.02) },
  { name = "expire", run = expire },
  { name = "backup", run = backup },
  { name = "stop_leader", run = restart("leader", "stop", 0.02) },
  { name = "overwrite", run = overwrite },
  { name = "sessions", run = sessions },
  { name = "etcd", run = etcd.run },
  { name = "new_member", run = new_member },
  { name = "slow_disk", run = slow_disk },
  { name = "kill_leader", run = restart("leader", "kill", 0.1) },
  { name = "catch_up", run = catch_up },
  { name = "import_again", run = import_again },
}

--- Checks that all nodes have the imported data, and the same state. No client may write meanwhile.
-- @param cluster
-- @tparam table data
function M.check(cluster, data)
  for _, id in ipairs(cluster:serving()) do check_node(cluster, data, id) end
  nodes.await("the same state at all nodes", function()
    local states <const>, count = {}, 0
    for _, id in ipairs(cluster:serving()) do
      local status <const> = cluster.processes:status(id)
      local state <const> = status and ("%d %s"):format(status.last_applied, status.state_digest) or id
      if not states[state] then states[state], count = true, count + 1 end
    end
    return count == 1
  end, 60000)
end

return M
