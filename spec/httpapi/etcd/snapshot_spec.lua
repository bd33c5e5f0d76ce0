-- Tests Maintenance.Snapshot, with which `etcdctl snapshot save` makes a backup.
local directory = require "spec.support.directory"
local etcd = require "spec.support.etcd"
local frames = require "spec.support.h2_frames"
local grpc = require "spec.support.grpc"
local process = require "kvserver.process"
local sim_worlds = require "spec.support.sim_worlds"
local types = require "kvserver.types"

local BLOB <const> = 3 -- the field of SnapshotResponse

local function save(c, node)
  local stream <const>, blobs <const> = grpc.connect(c, node):call("Maintenance/Snapshot", {}), {}
  stream.client.socket:write(frames.window(stream.id, 1 << 29))
  for i, message in ipairs(stream:read(500)) do blobs[i] = grpc.field(message, BLOB) end
  return table.concat(blobs), stream:status(), #blobs
end

local function inspect(file)
  local dir <close> = directory.new()
  dir:write("backup", file)
  return process.run { args = { process.self(), "--inspect", dir.path .. "/backup" }, timeout_ms = 600000 }
end

describe("Maintenance.Snapshot", function()
  it("sends the file of GET /backup in pieces, at any node, with gRPC and as JSON", function()
    local c <close> = etcd.cluster { nodes = 3 }
    for i = 1, 3 do c:put("k" .. i, ("v"):rep(100000)) end
    for _, node in ipairs { c.leader, c.follower } do
      local file <const>, status <const>, pieces <const> = save(c, node)
      assert.equal("0", status)
      assert.is_true(pieces > 3)
      assert.equal(c:ask("GET /backup", nil, { node = node }).body, (file:gsub("\n+$", "\n")))
      local stream <const>, blobs <const> = c:stream("maintenance/snapshot", { {} }, { node = node }), {}
      for i, message in ipairs(stream:read(500)) do blobs[i] = types.base64_decode(message.blob) end
      assert.same({ "ended", file }, { stream.state, table.concat(blobs) })
    end
  end)

  it("says that bytes remain in each message but the last", function()
    local c <close> = etcd.cluster()
    for i = 1, 3 do c:put("k" .. i, ("v"):rep(100000)) end
    local messages <const> = c:stream("maintenance/snapshot", { {} }):read(500)
    assert.is_true(#messages > 3)
    for i, message in ipairs(messages) do assert.equal(i < #messages, tonumber(message.remaining_bytes or 0) > 0) end
  end)

  it("has the size that etcdctl demands, whatever the size of the data is", function()
    local c <close> = etcd.cluster()
    local fills <const> = {}
    for size = 0, 511 do
      c:put("k", ("v"):rep(size))
      local file <const> = save(c)
      assert.equal(32, #file % 512)
      fills[#file:match "\n+$" - 1] = true
    end
    assert.is_true(fills[0] and fills[511])
  end)

  it("is a whole backup for --inspect, unless it is cut before the end of its last line", function()
    local c <close> = etcd.cluster()
    c:put("k", ("v"):rep(2000))
    local file <const> = save(c)
    assert.equal(0, inspect(file).code)
    for _, size in ipairs { 32, 512 + 32, file:match "^.*\n()[^\n]" - 1, file:find "}\n+$" - 1 } do
      assert.equal(4, inspect(file:sub(1, size)).code, size)
    end
  end)

  it("has every acknowledged write, or fails at a node that is cut off", function()
    local c <close> = etcd.cluster { nodes = 3 }
    sim_worlds.isolate(c.world, c.follower)
    c:put("k", "v")
    assert.matches("^14 ", (c:try("maintenance/snapshot", {}, { node = c.follower })))
  end)

  it("shares the limit of four backups with GET /backup, and frees its place when the client leaves", function()
    local c <close> = etcd.cluster()
    for i = 1, 3 do c:put("k" .. i, ("v"):rep(50000)) end
    local clients <const> = {}
    for i = 1, 4 do
      clients[i] = grpc.connect(c)
      assert.equal("open", clients[i]:call("Maintenance/Snapshot", {}):status())
    end
    assert.equal(503, c:ask("GET /backup").status)
    assert.matches("^14 4 backups", (select(2, save(c))))
    clients[1].socket:control "reset"
    c:run(100)
    assert.equal("0", (select(2, save(c))))
    -- A client that only stops reading keeps its place for the idle time.
    assert.equal("open", grpc.connect(c):call("Maintenance/Snapshot", {}):status())
    assert.equal(503, c:ask("GET /backup").status)
    c:run(61000)
    assert.equal("0", (select(2, save(c))))
  end)
end)
