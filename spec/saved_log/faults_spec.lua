-- Runs `kvctl backup --follow` beside three real nodes with TLS and tokens, under writes through all three APIs.
-- Leaders fail, kvctl is killed, and its disk loses power.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local catalog = require "kvserver.admin.saved_log.catalog"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local processes = require "kvserver.world.processes"
local power = require "kvserver.power"
local report = require "kvserver.admin.saved_log.report"
local saved_log = require "spec.support.saved_log"
local seeded = require "spec.support.seeded"
local task = require "kvserver.task"
local types = require "kvserver.types"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local ROUNDS <const>, COMPARED <const> = effort.choose(1, 20), effort.choose(5, 50)
local WRITE_PAUSE_MS <const> = 25 -- three writers make about 100 writes per second
local PATIENCE_MS <const> = 60000

local base64 <const> = types.base64_encode

local function post(http, path, body)
  local response <const> = http:http("POST", path, { body = json.encode(body) })
  return response and response.status == 200 and json.decode(response.body)
end

-- For the name of each token, a function that makes one attempt to write, and returns whether it was acknowledged.
local WRITERS <const> = {
  native = function(http, key, value, is_leased)
    return (http:put(key, value, { ttl_ms = is_leased and 500 }) or {}).ok
  end,
  etcd = function(http, key, value, is_leased)
    local lease <const> = is_leased and post(http, "/v3/lease/grant", { TTL = 1 }) or {}
    return post(http, "/v3/kv/put", { key = base64(key), value = base64(value), lease = lease.ID })
  end,
  consul = function(http, key, value, is_leased)
    local created <const> = is_leased and http:http("PUT", "/v1/session/create", { body = '{"TTL":"10s"}' })
    local query <const> = created and created.status == 200 and "-lock?acquire=" .. json.decode(created.body).ID or ""
    return (http:http("PUT", "/v1/kv/" .. key .. query, { body = value }) or {}).body == "true"
  end,
}

-- Starts kvctl. If this system allows it, its syncs are watched, so that `stop` can undo all other writes.
local function start_kvctl(path, env)
  local self <const> = { stderr = "", ended = task.event() }
  local watch, syncs
  if power.can_watch_syncs() then watch, syncs = assert(power.watch_syncs(path)) end
  local child <const> = processes.start {
    args = { kvctl.PATH, "backup", path, "--follow", "--timeout", "1m" }, env = env, syncs = syncs,
    on_output = function(name, bytes) self.stderr = self.stderr .. (name == "stderr" and bytes or "") end,
    on_end = function() self.ended:set() end,
  }
  function self.stop(loses_power)
    assert(not self.ended:is_set(), self.stderr)
    if watch and loses_power then watch:stop() end
    child:destroy()
    if watch and loses_power then watch:restore() end
    assert.is_nil(watch and watch:state().problem)
    if watch then watch:close() end
    watch = nil
    assert.equal("", self.stderr)
  end
  return setmetatable(self, { __close = function()
    child:destroy()
    if watch then watch:close() end
  end })
end

describe("--follow", function()
  it("saves each state and each write through leader failures, kills and power cuts", seeded.run(function(random)
    local dir <close> = directory.new()
    local host <const>, path <const> = cluster.own_host(), dir.path .. "/saved"
    local pki <close> = certificates.new({ "n1", "n2", "n3" }, host)
    local access <const> = { ca = pki:path "ca.pem" }
    local c <close> = cluster.start {
      host = host, data = dir.path, access = access,
      options = function(id)
        return { "--tls-cert", pki:path(id .. ".pem"), "--tls-key", pki:path(id .. ".key"), "--tls-ca", access.ca,
          "--tls-required", "--tokens", "--forward-writes" }
      end,
    }
    access.token = wait_until(function()
      return process.run({ args = { process.self(), "--console", dir.path .. "/n1", "--rw", "-e",
        "token.create('ops', { admin = true, remove_others = true }).secret" } }).stdout:match "%S+"
    end, 50)
    local endpoints <const> = ("%s,%s,%s"):format(c:url "n1", c:url "n2", c:url "n3")
    local env <const> = { KVSERVER_ENDPOINTS = endpoints, KVSERVER_CA = access.ca, KVSERVER_TOKEN = access.token }
    local admin <close> = client.connect(endpoints, { ca = access.ca, token = access.token, retry_ms = PATIENCE_MS })
    local secrets <const> = {}
    for name in pairs(WRITERS) do
      repeat
        admin:remove_token(name)
        secrets[name] = admin:create_token({ id = name, grants = { [name] = "rw" } }).secret
      until secrets[name]
    end

    local function saved_index()
      return saved_log.last_index(catalog.folders(path)[1]) or 0
    end
    assert(uv.fs_mkdir(path, tonumber("700", 8)))
    local followers <close> = setmetatable({ start_kvctl(path, env) }, {
      __close = function(all) local _ <close> = all[1] end,
    })
    local function await_saved(index)
      wait_until(function()
        assert(not followers[1].ended:is_set(), followers[1].stderr)
        return saved_index() >= index
      end, 20)
    end
    await_saved(1)

    local acknowledged <const>, digests <const>, is_done = {}, {}, false
    local function keep_writing(name)
      local http <close> = client.connect(endpoints, { ca = access.ca, token = secrets[name] })
      for number = 1, math.maxinteger do
        if is_done then return end
        local value <const> = name .. number
        if WRITERS[name](http, ("%s/%d"):format(name, number % 50), value, number % 10 == 1) then
          acknowledged[value] = name
        else
          http:leave_node()
        end
        task.sleep(WRITE_PAUSE_MS)
      end
    end
    local function keep_sampling()
      while not is_done do
        local status <const> = admin:status()
        if status and status.state_digest then digests[status.last_applied] = status.state_digest end
        task.sleep(WRITE_PAUSE_MS)
      end
    end
    local tasks <close> = setmetatable({ task.spawn(keep_sampling) }, {
      __close = function(all) for _, each in ipairs(all) do each:cancel() end end,
    })
    for name in pairs(WRITERS) do tasks[#tasks + 1] = task.spawn(keep_writing, name) end

    local function cluster_index() return admin:scan({ limit = 1 }).index end
    local function await_writes(count)
      local goal <const> = cluster_index() + count
      wait_until(function() return cluster_index() >= goal end, 5)
    end
    for _ = 1, ROUNDS do
      local leader <const> = c:wait_leader(PATIENCE_MS)
      c:kill(leader)
      await_writes(random.int(1, 20))
      c:restart(leader)
      await_saved(cluster_index())
      for _, loses_power in ipairs { false, true } do
        await_writes(random.int(1, 40))
        followers[1].stop(loses_power)
        assert.same({}, report.look(path).problems)
        followers[1] = start_kvctl(path, env)
      end
    end
    is_done = true
    for _, each in ipairs(tasks) do each:join() end
    await_saved(cluster_index())
    followers[1].stop(false)

    local found <const> = report.look(path)
    assert.same({ true, 1, {}, 1 }, { found.ok, #found.ranges, found.gaps, #found.backups })
    local _ <close> = saved_log.capture_warnings()
    local sampled <const>, range <const> = {}, found.ranges[1]
    for index in pairs(digests) do
      if index >= range.first_index and index <= range.last_index then table.insert(sampled, index) end
    end
    table.sort(sampled)
    assert.is_true(#sampled >= COMPARED)
    for _ = 1, COMPARED do
      local index <const> = table.remove(sampled, random.int(1, #sampled))
      assert.equal(digests[index], saved_log.digest(path, index), index)
    end
    local listed <const>, tokens <const> = {}, {}
    for _, change in ipairs(saved_log.changes(path)) do
      if acknowledged[change.value] and change.previous and change.previous.value == change.value then
        assert.is_nil(change.token) -- the expiry of a session releases its lock, and keeps the value
      elseif acknowledged[change.value] then
        assert.is_nil(listed[change.value], change.value)
        listed[change.value], tokens[change.token] = change.token, true
      end
    end
    assert.same(acknowledged, listed)
    assert.same({ native = true, etcd = true, consul = true }, tokens)
  end))
end)
