-- Tests a node with a data directory: its state after restarts and crashes, and its reaction to disk errors.
local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local disk = require "native.disk"
local http = require "spec.support.http"
local kvsm_queries = require "native.kvsm_queries"
local own_address = require "spec.support.own_address"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"
local wal = require "native.wal"

local DEADLINE_MS <const> = 10000

local function node_on(dir, more)
  local options = { data = dir.path, segment_bytes = 4096, listen = own_address.ANY_PORT }
  for name, value in pairs(more or {}) do options[name] = value end
  return http.node(options)
end

local function scan(dir)
  local root = assert(disk.open(dir.path))
  local report = assert(wal.scan(root))
  root:close()
  return report
end

-- Replaces wal/ with a file, so that the node cannot start a segment. The node can make the directory again meanwhile.
local function block_log(dir)
  wait_until(function() return os.execute(("cd '%s' && rm -rf wal && echo 2>&- > wal"):format(dir.path)) end)
end

describe("a node with a data directory", function()
  it("treats only the entries that were in its log at the start as a replay", function()
    local _ <close> = virtual_time.start()
    local dir <close> = directory.new()
    local last_index = 0
    for _ = 1, 2 do
      local node <close> = node_on(dir)
      assert.equal(200, node:ask("PUT /kv/a?raw", "1").status)
      assert.equal(last_index, kvsm_queries.replayed_index(node.server))
      last_index = node.server:status().last_index
    end
  end)

  it("has all acknowledged writes after a crash, and accepts new writes", function()
    local dir <close> = directory.new()
    local digest
    for round = 1, 3 do
      local node <close> = node_on(dir)
      assert.same({ digest or node.server:stats().keys_digest, round }, { node.server:stats().keys_digest,
        node.server:status().term })
      for i = 1, 20 do node:put("k" .. i, ("v"):rep(100) .. round) end
      digest = node.server:stats().keys_digest
    end
  end)

  it("keeps the dedupe table: a retry after a restart gets the stored response", function()
    local dir <close> = directory.new()
    local function write(node)
      return node:ask("PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}')
    end
    do
      local node <close> = node_on(dir)
      assert.is_nil(write(node).headers["x-replay"])
    end
    local node <close> = node_on(dir)
    assert.equal("same", write(node).headers["x-replay"])
  end)

  it("completes accepted asynchronous writes before it stops", function()
    local _ <close> = virtual_time.start()
    local dir <close> = directory.new()
    local node = node_on(dir, { enable_faults = true })
    node.server:fault_disk { slow_ms = 100 }
    local reply = node:ask("PUT /kv/a?mode=async", '{"value":"1"}')
    assert.equal(202, reply.status)
    assert.matches('"ready":false', node:ask("GET " .. reply.headers.location).body, 1, true)
    assert.is_true(node.server:stop(30000))
    node.server:close()
    local again <close> = node_on(dir)
    assert.equal(http.value_body("1", 3), again:ask("GET /kv/a").body)
  end)

  it("seals its log when it is stopped, but not when it crashes", function()
    local dir <close> = directory.new()
    do
      local node <close> = node_on(dir)
      node:put("a", "1")
    end
    assert.not_equal("sealed", scan(dir).verdict)
    local node <close> = node_on(dir)
    node:put("a", "2")
    assert.is_true(node.server:stop(30000))
    node.server:close()
    assert.equal("sealed", scan(dir).verdict)
    local again <close> = node_on(dir)
    assert.matches('^{"ok":true,"value":"2","created":3,', again:ask("GET /kv/a").body)
  end)

  it("discards a torn last batch completely, and keeps all earlier entries", function()
    local dir <close> = directory.new()
    do
      local node <close> = node_on(dir)
      node:put("a", "1")
      local log_end <const> = dir:read "LOG_END"
      node:put("b", "1")
      dir:write("LOG_END", log_end) -- a torn batch was never durable
    end
    local batches = scan(dir).batches
    local last = batches[#batches]
    local segment <const> = dir:last_segment()
    local text = dir:read(segment)
    local kept <const> = last.offset + 24 + last.bytes - 1
    dir:write(segment, text:sub(1, kept) .. ("\0"):rep(#text - kept))
    local node <close> = node_on(dir)
    assert.equal(200, node:ask("GET /kv/a").status)
    assert.equal(404, node:ask("GET /kv/b").status)
  end)

  it("takes snapshots at the threshold, and deletes the log segments that the snapshots cover", function()
    local dir <close> = directory.new()
    local value <const> = ("v"):rep(150) -- a snapshot is due only if the five entries are larger than the last one
    do
      local node <close> = node_on(dir, { snapshot_threshold = 5 })
      for i = 1, 300 do node:put("a", value .. i) end
      local status
      wait_until(function()
        status = node.server:status()
        local settled = status.last_applied - status.snapshot_index < 5 -- no other snapshot is due
        return settled and #dir:names "wal" < 10
      end)
      assert.is_true(status.first_index > 200)
      local body = node:ask("GET /status").body
      assert.matches(('"first_index":%d,'):format(status.first_index), body, 1, true)
      assert.matches(('"snapshot_index":%d,"snapshot_term":1,'):format(status.snapshot_index), body, 1, true)
      wait_until(function() return #dir:names "snap" == 1 end)
    end
    local node <close> = node_on(dir, { snapshot_threshold = 5 })
    assert.equal(http.value_body(value .. 300, 3, 302), node:ask("GET /kv/a").body)
  end)

  it("takes a snapshot on request, and loads the snapshot at its next start", function()
    local dir <close> = directory.new()
    local index
    do
      local node <close> = node_on(dir, { snapshot_threshold = 0 })
      index = node:put("a", "1")
      assert.is_true(node.server:snapshot())
      wait_until(function() return node.server:status().snapshot_index == index end)
      assert.same({ nil, "invalid" }, { node.server:snapshot() })
    end
    assert.same({ ("%016x-%016x.snap"):format(index, 1) }, dir:names "snap")
    local node <close> = node_on(dir)
    assert.equal(index, node.server:status().snapshot_index)
    assert.equal(200, node:ask("GET /kv/a").status)
  end)

  it("loses nothing if it crashes while it takes a snapshot", function()
    local dir <close> = directory.new()
    do
      local node <close> = node_on(dir, { snapshot_threshold = 0 })
      for i = 1, 10 do node:put("k" .. i, ("v"):rep(500000)) end
      assert.is_true(node.server:snapshot())
    end
    local node <close> = node_on(dir)
    assert.equal(10, node.server:stats().keys)
  end)

  it("reports a failed disk write through wait_failed, and acknowledges no more writes", function()
    local _ <close> = virtual_time.start()
    local dir <close> = directory.new()
    local node <close> = node_on(dir, { request_timeout_ms = 300 })
    local waiting = task.spawn(function() return node.server:wait_failed() end)
    task.yield()
    assert.error_matches(function() node.server:wait_failed() end, "another task is already waiting")
    block_log(dir)
    local refused
    for _ = 1, 100 do
      refused = node:ask("PUT /kv/a", ('{"value":"%s"}'):format(("v"):rep(100)))
      if refused.status ~= 200 then break end
    end
    assert.is_true(refused.status == 504 or refused.status == 503, refused.body)
    assert.matches("wal/%S+: Not a directory$", waiting:join())
    assert.equal(waiting:join(), node.server:wait_failed())
    assert.equal(503, node:ask("PUT /kv/a", '{"value":"v"}').status)
    local not_ready = node:ask("GET /readyz")
    assert.same({ 503, http.error_body("not_ready",
      "the storage of the node has failed; see the server log; repair the disk and restart the node, or replace it "
      .. "with a new member",
      ',"reason":"storage_failed"') }, { not_ready.status, not_ready.body })
    assert.equal(200, node:ask("GET /livez").status)
  end)
end)

describe("kvserver with a data directory", function()
  -- Starts a node and returns it. Its field `client` is a client for this node.
  local function start(dir, options, prefix)
    local arguments <const> = { "--data", dir.path, table.unpack(options or { "--segment-bytes", "8192" }) }
    local node = child.node(arguments, { prefix = prefix, host = own_address.HOST })
    node.client = client.connect(node.address, { timeout_ms = DEADLINE_MS })
    return node
  end

  -- Sends up to `count` large writes. Returns the first response with the given status.
  local function put_until(c, count, status)
    local value <const> = ("v"):rep(100000)
    for i = 1, count do
      local result = assert(c:put("k" .. i, value))
      if result.status == status then return result end
      assert.equal(200, result.status)
    end
    error(("no response had the status %d"):format(status))
  end

  it("has all acknowledged writes after SIGKILL and after SIGTERM", function()
    local dir <close> = directory.new()
    for round, signal in ipairs { "sigkill", "sigterm", "sigkill" } do
      local node <close> = start(dir)
      for i = 1, round - 1 do assert.equal("v" .. i, node.client:get("k" .. i).value) end
      assert.is_true(node.client:put("k" .. round, "v" .. round).ok)
      node:kill(signal)
      local result = assert(node:wait(DEADLINE_MS))
      assert.equal(0, result.code)
    end
  end)

  it("exits with 4 if another process uses the directory; the error includes the pid of that process", function()
    local dir <close> = directory.new()
    local node <close> = start(dir)
    local result = child.run { "--listen", "127.0.0.1:0", "--data", dir.path }
    assert.same({ 4, "" }, { result.code, result.stdout })
    local text <const> = "kvserver: %s: LOCK: in use by process %d; stop that process, or choose another directory "
      .. "with --data (an empty one only for a new node)\n"
    assert.equal(text:format(dir.path, node.pid), result.stderr)
    node:kill()
  end)

  it("exits with 1 when its disk fails", function()
    local dir <close> = directory.new()
    local node <close> = start(dir)
    node:kill "sigstop" -- a node that sees wal/ missing in between would report that it cannot make it again
    block_log(dir)
    node:kill "sigcont"
    local result
    for i = 1, 1000 do
      result = node.client:put("k" .. i, ("v"):rep(100))
      if not result then break end
    end
    assert.is_nil(result)
    local ended = assert(node:wait(DEADLINE_MS))
    assert.equal(1, ended.code)
    assert.matches(("\nkvserver: %s: %%S+ wal/%%S+: Not a directory\n$"):format(dir.path:gsub("%p", "%%%0")),
      ended.stderr)
  end)

  it("answers writes with 507 while its disk is full, but still serves reads and needs no restart", function()
    local dir <close> = directory.new()
    -- No file can be larger than 4 MiB, which is the size of the first log segment. All later segments are larger.
    local limit <const> = "exec setpriv --pdeathsig KILL prlimit --fsize=4194304:unlimited"
    local options <const> = { "--segment-bytes", "8388608", "--snapshot-threshold", "0" }
    local node <close> = start(dir, options, limit)
    local refused = put_until(node.client, 100, 507)
    assert.equal("disk_full", refused.err_code)
    assert.equal(100000, #node.client:get("k1").value)
    local not_ready = node.client:readyz()
    assert.same({ 503, "not_ready", "disk_full",
      "the disk of the node is full; free some space; the node then accepts writes again, and reads still work; "
        .. "if the disk has space, check its inodes (df -i)" },
      { not_ready.status, not_ready.err_code, not_ready.reason, not_ready.err_msg })
    assert.is_true(node.client:healthz().ok)
    local full = node.client:status()
    process.run { args = { "prlimit", "--pid", tostring(node.pid), "--fsize=unlimited" } }
    wait_until(function() return node.client:put("after", "1").ok end)
    assert.is_true(node.client:readyz().ok)
    assert.equal(full.term, node.client:status().term)
    node:kill()
    node:wait(DEADLINE_MS)
    local again <close> = start(dir, options)
    assert.equal(full.keys + 1, again.client:status().keys)
    again:kill()
  end)

  it("exits with 0 if SIGTERM arrives while the node opens a large log", function()
    local dir <close> = directory.new()
    -- Opening a log with a large segment is slow, because the node checks the zeros after the last batch.
    local node <close> = start(dir)
    assert.is_true(node.client:put("k", "v").ok)
    node:kill()
    node:wait(DEADLINE_MS)
    assert(os.execute(("truncate -s 1G '%s/%s'"):format(dir.path, dir:last_segment())))
    local around <close> = surroundings.new {}
    around:hang_disk() -- so the node cannot become ready before the signal, however late the signal is sent
    local opening <close> = process.spawn {
      args = { process.self(), "--listen", "127.0.0.1:0", "--data", dir.path }, env = around.env,
    }
    wait_until(function() return dir:read("LOCK"):match("%d+") == tostring(opening.pid) end)
    opening:kill("sigterm")
    assert(os.remove(around.dir.path .. "/hang"))
    local result = assert(opening:wait(DEADLINE_MS))
    assert.same({ 0, "" }, { result.code, result.stdout })
  end)
end)
