-- Tests nodes with a full disk. The data directory is on a small tmpfs, which only root can mount. For other users, the
-- specs are marked as pending.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local disk = require "native.disk"
local nodes = require "spec.support.nodes"
local process = require "kvserver.process"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"

local WAIT_MS <const> = 20000
local VALUE <const> = ("v"):rep(4000)

local function run(...)
  return process.run({ args = { ... } }).code == 0
end

-- Mounts a tmpfs on a directory until the `<close>` variable goes out of scope. Returns nil if the mount fails.
local function mount(path, size)
  assert(run("mkdir", "-p", path))
  if not run("mount", "-t", "tmpfs", "-o", "size=" .. size, "tmpfs", path) then return nil end
  return setmetatable({}, { __close = function() run("umount", "-l", path) end })
end

local function fill(path)
  process.run { args = { "dd", "if=/dev/zero", "of=" .. path .. "/ballast", "bs=4k" } }
end

local function options_of(home, flag)
  return function(id)
    return { "--data", home .. "/" .. id .. "/data", "--segment-bytes", "65536", "--snapshot-threshold", "0",
      "--log-level", "error", flag }
  end
end

-- Writes until a write is rejected. Returns the number of acknowledged writes, and the response to the rejected write.
local function write_until_full(c)
  for i = 1, 2000 do
    local result = assert(c:put("k" .. i, VALUE .. i, { timeout_ms = WAIT_MS }))
    if not result.ok then return i - 1, result end
  end
  error("expected a rejected write, because the disk is full")
end

local function can_mount()
  local home <close> = directory.new()
  local mounted <close> = mount(home.path .. "/m", "64k")
  return mounted ~= nil
end

describe("a full disk", function()
  if not can_mount() then
    pending("cannot be tested here: mounting a tmpfs needs root")
    return
  end

  local function fill_one_node(flag)
    local home <close> = directory.new()
    local _ <close> = mount(home.path .. "/n1", "3m")
    local c <close> = cluster.start { size = 1, options = options_of(home.path, flag) }
    local writer <close> = client.connect(c.addresses.n1)
    fill(home.path .. "/n1")
    local count, refusal = write_until_full(writer)
    assert.is_true(count > 0)
    assert.same({ 507, "disk_full" }, { refusal.status, refusal.err_code })
    local status = writer:status()
    assert.equal("leader", status.role)
    assert.equal(VALUE .. count, writer:get("k" .. count).value)
    assert.is_nil(writer:get("k" .. count + 1).value)
    local ready = writer:readyz()
    assert.equal(503, ready.status)
    assert.matches("the disk of the node is full", ready.err_msg)
    assert.is_true(writer:healthz().ok)
    os.remove(home.path .. "/n1/ballast")
    assert(task.wait_until(function() return writer:put("again", "1").ok end, WAIT_MS))
    c:kill("n1")
    c:restart("n1")
    local reader <close> = client.connect(c.addresses.n1)
    for i = 1, count do assert.equal(VALUE .. i, reader:get("k" .. i).value) end
    assert.equal("1", reader:get("again").value)
    c:close()
  end

  it("makes a node reject writes, but not reads, until there is space again; no acknowledged write is lost", function()
    fill_one_node()
  end)

  it("has the same effect with --enable-faults", function()
    fill_one_node "--enable-faults"
  end)

  it("allows changes that need no space, even if the journal of injected faults has none", function()
    local home <close> = directory.new()
    local _ <close> = mount(home.path, "1m")
    local faulty <close> = assert(disk.faulty(home.path))
    local file <const> = assert(faulty:open("a", "create"))
    assert(file:write(0, VALUE:rep(4)))
    for _, change in ipairs {
      function() return file:write(0, ("w"):rep(4 * #VALUE)) end, -- only a part of its record fits
      function() return file:truncate(3) end,
      function() return file:sync() end,
      function() return faulty:rename("a", "b") end,
      function() return faulty:sync_directory() end,
    } do
      fill(home.path)
      assert(change())
    end
    os.remove(home.path .. "/ballast")
    assert(file:write(0, "unsynced"))
    file:close()
    assert(faulty:lose())
    assert.equal("www", home:read "b")
  end)

  it("gets the space of a removed file at once, although the journal of injected faults would keep it", function()
    local home <close> = directory.new()
    local _ <close> = mount(home.path, "1m")
    local faulty <close> = assert(disk.faulty(home.path))
    local file <close> = assert(faulty:open("a", "create"))
    fill(home.path)
    assert(faulty:remove "ballast")
    assert(file:write(0, VALUE:rep(4)))
  end)

  it("makes a leader transfer its leadership, and does not stop the cluster if the other disks have space #long",
    function()
    local home <close> = directory.new()
    local _ <close> = mount(home.path .. "/n1", "3m")
    local _ <close> = mount(home.path .. "/n2", "40m")
    local _ <close> = mount(home.path .. "/n3", "40m")
    local c <close> = cluster.start { options = options_of(home.path) }
    c:wait_leader()
    fill(home.path .. "/n1")
    local written = 0
    local function write()
      local leader = c:leader()
      local writer <close> = leader and c:client(leader, { timeout_ms = 2000 })
      local result = writer and writer:put("k" .. written + 1, VALUE .. written + 1)
      return result and result.ok
    end
    while written < 60 do
      assert(task.wait_until(write, WAIT_MS), "no write is acknowledged any more")
      written = written + 1
    end
    assert(task.wait_until(function() return c:leader() ~= "n1" and c:leader() ~= nil end, WAIT_MS))
    os.remove(home.path .. "/n1/ballast")
    local function same()
      local first <const>, other <const> = c:status("n1"), c:status(c:leader() or "n2")
      return first and other and first.state_digest == other.state_digest and first.last_applied == other.last_applied
    end
    assert(task.wait_until(same, WAIT_MS))
    c:close()
  end)

  it("makes the cluster reject writes at once, without repeated elections, if all other disks are full, too #long",
  function()
    local home <close> = directory.new()
    local _ <close> = mount(home.path .. "/n1", "3m")
    local _ <close> = mount(home.path .. "/n2", "3m")
    local _ <close> = mount(home.path .. "/n3", "3m")
    local ids <const>, own = { "n1", "n2", "n3" }, {}
    for _, id in ipairs(ids) do own[id] = { data = home.path .. "/" .. id .. "/data" } end
    local c <close> = nodes.cluster({ segment_bytes = 65536, snapshot_threshold = 0 }, own)
    local writer <const> = c:client(c:wait_leader(), { client_id = "writer", timeout_ms = WAIT_MS })
    for _, id in ipairs(ids) do fill(home.path .. "/" .. id) end
    -- While another node has free space, a leader with a full disk transfers its leadership.
    local written = 0
    for _ = 1, 4 do
      while (writer:put("k" .. written + 1, VALUE .. written + 1) or {}).ok do written = written + 1 end
      task.sleep(nodes.ELECTION_OVER_MS)
    end
    assert.is_true(written > 0)
    local term <const> = c.servers.n1:status().term
    for _ = 1, 10 do
      local elapsed_ms <const> = virtual_time.stopwatch()
      assert.same({ 507, 0 }, { writer:put("refused", VALUE).status, elapsed_ms() })
      task.sleep(100)
    end
    assert.equal(term, c.servers.n1:status().term)
    for _, id in ipairs(ids) do os.remove(home.path .. "/" .. id .. "/ballast") end
    local reader <const> = c:client((c:wait_leader()))
    assert(task.wait_until(function() return reader:put("again", "1").ok end, WAIT_MS))
    for i = 1, written do assert.equal(VALUE .. i, reader:get("k" .. i).value) end
    assert.equal("not_found", reader:get("refused").err_code)
  end)
end)
