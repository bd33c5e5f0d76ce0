-- Follows upgrade.md in both directions, with the options that deploying.md sets.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local release = require "spec.releases.release"
local task = require "kvserver.task"
local version = require "kvserver.version"
local wait_until = require "spec.support.wait_until"

local OLD <const> = { program = release.KVSERVER, version = release.VERSION }
local NEW <const> = { program = process.self(), version = version }
local PATIENCE_MS <const> = 60000
local WRITERS <const> = 6
local SNAPSHOT_THRESHOLD <const> = 50

local function upgrade_and_roll_back()
  local dir <close> = directory.new()
  local host <const> = cluster.own_host()
  local pki <close> = certificates.new({ "n1", "n2", "n3" }, host)
  local installed <const> = { n1 = OLD, n2 = OLD, n3 = OLD }
  local access <const> = { ca = pki:path "ca.pem" }
  local c <close> = cluster.start {
    host = host, data = dir.path, logs = dir.path, access = access,
    program = function(id) return installed[id].program end,
    options = function(id)
      return {
        "--tls-cert", pki:path(id .. ".pem"), "--tls-key", pki:path(id .. ".key"), "--tls-ca", access.ca,
        "--tls-required", "--tokens", "--forward-writes", "--snapshot-threshold", SNAPSHOT_THRESHOLD,
        "--election-ms", "1000-2000",
      }
    end,
  }
  local function await_ready(id)
    local member <close> = c:client(id)
    wait_until(function() return (member:readyz() or {}).ok end, 50)
  end
  for _, id in ipairs(c.ids) do await_ready(id) end
  access.token = release.run {
    OLD.program, "--console", dir.path .. "/n1", "--rw", "-e", "token.create('ops', { admin = true }).secret",
  }:match "%S+"
  local function connect(first)
    local urls <const> = {}
    for i = 1, 3 do urls[i] = c:url(c.ids[(first + i) % 3 + 1]) end
    return client.connect(table.concat(urls, ","), {
      ca = access.ca, token = access.token, client_id = true, retry_ms = PATIENCE_MS,
    })
  end
  local reader <close> = connect(0)
  assert(reader:put("leased", "x", { ttl = "1h" }).ok)
  local lease <const> = assert(reader:get("leased").lease)

  -- Each addition returns another sum, unless one was lost. A sum is missing if one was repeated.
  local sums <const>, is_done = {}, false
  local function keep_adding(first)
    local http <close> = connect(first)
    while not is_done do
      local result <const> = assert(http:add("sum", 1))
      assert(result.ok, result.err_code)
      table.insert(sums, math.tointeger(result.value))
    end
  end
  local writers <close> = setmetatable({}, {
    __close = function(all) for _, each in ipairs(all) do each:cancel() end end,
  })
  for i = 1, WRITERS do writers[i] = task.spawn(keep_adding, i) end
  local function await_writes(count)
    local goal <const> = #sums + count
    wait_until(function() return #sums >= goal end)
  end

  local function status(id) -- c:status returns nil if the member takes more than a second
    return wait_until(function() return c:status(id) end, 50)
  end
  -- A leader keeps the entries that a member needs until that member has been silent for an election timeout.
  local function await_compaction(id)
    local last <const> = status(id).last_index
    wait_until(function() return status(id).first_index > last end, 50)
  end
  local function installed_snapshots(id)
    return select(2, dir:read(id .. ".log"):gsub("event=snapshot_installed", ""))
  end

  -- The member stays down until it needs a snapshot, so the versions also exchange snapshots.
  local function restart_with(target, id)
    assert.equal(0, c:stop(id).code)
    local before <const> = installed_snapshots(id)
    await_writes(SNAPSHOT_THRESHOLD)
    for _, other in ipairs(c.ids) do
      if other ~= id then await_compaction(other) end
    end
    installed[id] = target
    c:restart(id)
    await_ready(id)
    wait_until(function() return installed_snapshots(id) > before end, 50)
    await_writes(SNAPSHOT_THRESHOLD)
  end
  local function assert_members_show(target)
    wait_until(function()
      for _, member in ipairs(assert(reader:cluster()).members) do
        if member.version ~= target.version then return false end
      end
      return true
    end, 50)
  end
  local function roll_out(target)
    local leader <const> = c:wait_leader()
    for _, id in ipairs(c.ids) do
      if id ~= leader then restart_with(target, id) end
    end
    restart_with(target, leader)
    assert_members_show(target)
  end

  -- A clean stop seldom makes the writers retry an applied write, so each version also gets this explicit retry.
  local function add_once()
    local result <const> = assert(reader:add("once", 1, { client_id = "once", seq = 1 }))
    assert.equal(1, math.tointeger(result.value))
  end

  assert_members_show(OLD)
  add_once()
  roll_out(NEW)
  add_once()
  roll_out(OLD)
  add_once()
  is_done = true
  for _, each in ipairs(writers) do each:join() end

  table.sort(sums)
  for i, sum in ipairs(sums) do assert.equal(i, sum) end
  for _, id in ipairs(c.ids) do
    local member <close> = c:client(id, { retry_ms = PATIENCE_MS })
    assert.equal(tostring(#sums), member:get("sum", { read = "readindex" }).value)
    assert.equal(lease, member:get("leased").lease)
    assert.is_nil(dir:read(id .. ".log"):match "[^\n]* level=error [^\n]*")
  end
  wait_until(function()
    local digest <const> = assert(status("n1").state_digest)
    return status("n2").state_digest == digest and status("n3").state_digest == digest
  end, 50)
end

describe("a cluster of " .. release.VERSION, function()
  it("with TLS and tokens is upgraded and rolled back under load, without losing or repeating a write",
    upgrade_and_roll_back)

  it("passes scenarios/upgrade.lua", function()
    assert.matches("\n1 passed, 0 failed", release.run {
      process.self(), "--script", "scenarios/upgrade.lua", release.KVSERVER, "--world", "child", "--seed", "1",
      "--slack", "20s",
    })
  end)
end)
