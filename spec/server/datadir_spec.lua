-- Tests how a node creates its data directory, and which directories it refuses. See also format_spec.lua.
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local server = require "kvserver.server"
local task = require "kvserver.task"
local sanitizer = require "spec.support.sanitizer"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local SEGMENT_BYTES <const> = 65536

local function start(dir, more)
  local options = { listen = "127.0.0.1:0", data = dir.path, segment_bytes = SEGMENT_BYTES }
  for name, value in pairs(more or {}) do options[name] = value end
  return server.start(options)
end

local function stop(node)
  assert.is_true(node:stop(30000))
  node:close()
end

-- Returns a data directory whose node was stopped cleanly.
local function used(more)
  local dir = directory.new()
  stop(assert(start(dir, more)))
  return dir
end

local function assert_refused(dir, text, more)
  local node, why, kind = start(dir, more)
  assert.is_nil(node)
  assert.equal(dir.path .. ": " .. text, why)
  assert.equal("refused", kind)
end

local HOST <const> = cluster.own_host()
local PEERS <const> = { n1 = HOST .. ":7001", n3 = HOST .. ":7003", n2 = HOST .. ":7002" }

describe("a data directory", function()
  it("is created with mode 0700 and with the node's id in FORMAT if it does not exist", function()
    local dir <close> = directory.new()
    local made = { path = dir.path .. "/made" }
    stop(assert(start(made)))
    assert.equal(448, uv.fs_stat(made.path).mode & 511)
    assert.same({ "FORMAT", "FORMAT.tmp", "LOCK", "LOG_END", "snap", "wal" }, dir:names "made")
    assert.matches('^{"format":2,"id":"n1","number":"%x+","starts":1,"fixed_leader":"",' ..
      '"has_log":true,"check":"%x+"} *\n$', dir:read "made/FORMAT")
  end)

  it("has its own random disk number, which does not depend on --seed", function()
    local one <close> = used { seed = 1 }
    local other <close> = used { seed = 1 }
    local function number(dir) return dir:read("FORMAT"):match '"number":"(%x+)"' end
    assert.equal(16, #number(one))
    assert.not_equal(number(one), number(other))
  end)

  it("can be opened again after a clean stop or a crash, even if the addresses have changed", function()
    local dir <close> = used { listen = cluster.own_host() .. ":7001", peers = PEERS }
    local host <const> = cluster.own_host()
    local moved <const> = { n1 = host .. ":7009", n2 = host .. ":7010", n3 = host .. ":7011" }
    local node = assert(start(dir, { listen = moved.n1, peers = moved }))
    node:close()
    stop(assert(start(dir, { listen = cluster.own_host() .. ":7001", peers = PEERS })))
  end)

  it("can be used after a start that was interrupted before FORMAT was written", function()
    local dir <close> = directory.new()
    dir:write("LOCK", "1234           \n")
    dir:write("FORMAT.tmp", '{"form')
    dir:write("admin.sock", "")
    assert(uv.fs_mkdir(dir.path .. "/lost+found", 448))
    stop(assert(start(dir)))
    assert.same({ "FORMAT", "FORMAT.tmp", "LOCK", "LOG_END", "admin.sock", "lost+found", "snap", "wal" }, dir:names())
  end)

  it("can be opened if FORMAT has unknown fields", function()
    local dir <close> = used()
    dir:write("FORMAT", '{"more":{"id":"x"},"list":["z"],"format":2,"id":"n1","number":"00000000000000ff",'
      .. '"a_name_of_twenty_bytes":"x","fixed_leader":""}')
    stop(assert(start(dir)))
  end)
end)

describe("a data directory to which other users can write", function()
  it("is changed to mode 0700 if it belongs to the user that runs the node", function()
    local dir <close> = directory.new()
    assert(uv.fs_chmod(dir.path, 511))
    stop(assert(start(dir)))
    assert.equal(448, uv.fs_stat(dir.path).mode & 511)
  end)

  it("is refused if it belongs to another user", function()
    if uv.getuid() ~= 0 then return end
    local dir <close> = directory.new()
    assert(uv.fs_chown(dir.path, 65534, 65534))
    assert(uv.fs_chmod(dir.path, 511))
    assert_refused(dir,
      "the directory belongs to another user, and others can write to it; choose a new subdirectory with --data")
    assert.same({}, dir:names())
  end)
end)

describe("a data directory with symbolic links", function()
  it("can be opened if its own path contains a symbolic link", function()
    local dir <close> = directory.new()
    assert(uv.fs_mkdir(dir.path .. "/real", 448))
    assert(uv.fs_symlink("real", dir.path .. "/link"))
    stop(assert(start { path = dir.path .. "/link" }))
  end)

  it("is refused if its subdirectory wal or snap is a symbolic link", function()
    for _, name in ipairs { "wal", "snap" } do
      local dir <close> = used()
      local other <close> = directory.new()
      assert(uv.fs_rename(dir.path .. "/" .. name, other.path .. "/moved"))
      assert(uv.fs_symlink(other.path .. "/moved", dir.path .. "/" .. name))
      local node <const>, why = start(dir)
      assert.is_nil(node)
      assert.matches(name .. ": .*", why)
    end
  end)
end)

describe("the start of a node", function()
  it("is refused if another process uses the data directory; the error includes the pid of that process", function()
    local dir <close> = directory.new()
    local _ <close> = assert(start(dir))
    local text <const> = "LOCK: in use by process %d; stop that process, or choose "
      .. "another directory with --data (an empty one only for a new node)"
    assert_refused(dir, text:format(uv.os_getpid()))
  end)

  it("is refused if the data directory contains unrelated files, and leaves them unchanged", function()
    for _, name in ipairs { "photo.jpg", "wal", "format" } do
      local dir <close> = directory.new()
      dir:write(name, "")
      assert_refused(dir, ("it contains other files (%s), so it is not a data directory; choose another directory "
        .. "with --data (an empty one only for a new node)"):format(name))
      assert.same({ name }, dir:names())
    end
  end)

  it("is refused if the data directory belongs to another node", function()
    local dir <close> = used()
    assert_refused(dir, "FORMAT: the directory belongs to node n1, not to n2; start the node with --id n1, or choose "
      .. "another directory with --data (an empty one only for a new node)", { id = "n2" })
  end)

  it("is refused if --fixed-leader differs from the fixed leader in FORMAT", function()
    local dir <close> = used { listen = PEERS.n1, peers = PEERS, fixed_leader = "n3" }
    local text <const> = "FORMAT: the directory was created with the fixed leader n3, not %s; use the original "
      .. "--fixed-leader setting, or choose another directory with --data (an empty one only for a new node)"
    assert_refused(dir, text:format "none", { peers = PEERS })
    assert_refused(dir, text:format "n1", { peers = PEERS, fixed_leader = "n1" })
  end)

  it("is refused if the data directory has a different format version, even if FORMAT has unknown fields", function()
    local dir <close> = used()
    for _, version in ipairs { 0, 3 } do
      dir:write("FORMAT", ('{"nodes":[{"format":7}],"format":%d,"id":{"name":"n1"}}'):format(version))
      assert_refused(dir, ("FORMAT: the directory has format %d, this version supports only 2; use the version that "
        .. "wrote it, or choose another directory with --data (an empty one only for a new node)"):format(version))
    end
  end)

  it("is refused with the advice to convert the data directory if it has format 1", function()
    local dir <close> = used()
    dir:write("FORMAT", '{"format":1,"id":"n1","peers":["n1"],"fixed_leader":""}')
    assert_refused(dir, "FORMAT: the directory has format 1; convert it with kvserver --restore DIR --data NEW")
  end)

  it("is refused if FORMAT is damaged", function()
    local missing <const> = "expected a valid id, number and fixed_leader"
    local rows = {
      { "", "line 1, column 1: " },
      { '{"format":2,"id":"n1"', "line 1, column 22: " },
      { "null", "body: expected an object, got null" },
      { '{"id":"n1"}', "format: missing, expected a number" },
      { '{"format":-1}', "format: expected an integer" },
      { '{"format":2,"number":"00000000000000ff"}', missing },
      { '{"format":2,"id":"n1"}', missing },
      { '{"format":2,"id":"n1","number":"0000000000000000"}', missing },
      { '{"format":2,"id":"n1","number":"00000000000000fg"}', missing },
      { '{"format":2,"id":"n 1","number":"00000000000000ff"}', missing },
      { '{"format":2,"id":"n1","number":"00000000000000ff","starts":4294967295}', "starts: expected an integer" },
      { ("x"):rep(100000), "line 1, column 1: " },
    }
    local dir <close> = used()
    for _, row in ipairs(rows) do
      dir:write("FORMAT", row[1])
      local node, why, kind = start(dir)
      assert.is_nil(node)
      assert.equal(dir.path .. ": FORMAT: " .. row[2], why:sub(1, #dir.path + 10 + #row[2]))
      assert.matches("; " .. require("kvserver.datadir").ADVICE, why,
        1, true)
      assert.equal("refused", kind)
    end
  end)

  it("is refused if the log or a snapshot is damaged", function()
    local dir <close> = used()
    local segment <const> = dir:last_segment()
    dir:write(segment, ("x"):rep(512) .. dir:read(segment):sub(513))
    local node, why, kind = start(dir)
    assert.is_nil(node)
    assert.equal("refused", kind)
    assert.equal(dir.path .. ": " .. segment, why:sub(1, #dir.path + 2 + #segment))
    local other <close> = used()
    other:write("snap/0000000000000001-0000000000000001.snap", "{}\n")
    node, why, kind = start(other)
    assert.is_nil(node)
    assert.equal("refused", kind)
    assert.matches("snapshot", why, 1, true)
  end)
end)

-- These specs start the program as an unprivileged user.
describe("kvserver with a data directory that cannot be used", function()
  local NOBODY <const> = "65534"
  local GOOD <const> = "; the node must be able to read and write this directory; fix the cause of this error, or "
    .. "choose another directory with --data (an empty one only for a new node)\n"
  local rows <const> = {
    { "touch data", "the directory cannot be opened: Not a directory" .. GOOD },
    { "touch file", "the directory cannot be created: Not a directory" .. GOOD, data = "file/data" },
    { "true", "the directory cannot be created: No such file or directory; mount its disk, or create its parent "
      .. "directory first, or choose another directory with --data (an empty one only for a new node)\n",
      data = "nowhere/data" },
    { "ln -s nowhere data", "the directory cannot be opened: No such file or directory" .. GOOD },
    { "mkdir -m 0 data", "the directory cannot be opened: Permission denied" .. GOOD },
    { "mkdir -m 500 data", "open LOCK: Permission denied" .. GOOD },
    { "mkdir -m 500 above", "the directory cannot be created: Permission denied" .. GOOD, data = "above/data" },
    { "mkdir -p data/LOCK", "open LOCK: Is a directory" .. GOOD },
    { "mkdir data && touch data/photo.jpg", "it contains other files (photo.jpg), so it is not a data directory; "
      .. "choose another directory with --data (an empty one only for a new node)\n" },
    { "ln -s /etc/passwd LOCK && mkdir data && mv LOCK data", "open LOCK: it is a symbolic link, and other users may "
      .. "have made it" .. GOOD },
    { "ulimit -f 0", "write FORMAT.tmp: File too large; free some space, or move the directory to another disk, and "
      .. "name it with --data; if the disk has space, check its inodes (df -i)\n" },
  }
  local home

  setup(function()
    home = directory.new()
    os.execute(("cp %s '%s/kvserver' && chmod -R a+rwX '%s'"):format(texts.shell_word(process.self()), home.path,
      home.path))
  end)
  teardown(function() home:remove() end)

  for i, row in ipairs(rows) do
    it("exits with 4 and a message that says what to do, for a directory prepared with: " .. row[1], function()
      -- ThreadSanitizer must write a file before the program starts, but `ulimit -f 0` prevents this write.
      if row[1] == "ulimit -f 0" and sanitizer.name() == "tsan" then return end
      local data <const> = row.data or "data"
      local command <const> = ("umask 022; mkdir %d && cd %d && %s && exec ../kvserver --listen 127.0.0.1:0 --data %s")
        :format(i, i, row[1], data)
      local args = { "/bin/sh", "-c", command }
      if uv.getuid() == 0 then
        args = { "/usr/bin/setpriv", "--reuid", NOBODY, "--regid", NOBODY, "--clear-groups", table.unpack(args) }
      end
      local result <const> = process.run { args = args, cwd = home.path }
      assert.same({ code = 4, signal = 0, stdout = "", stderr = ("kvserver: %s: %s"):format(data, row[2]) }, result)
    end)
  end
end)

describe("a data directory that is being opened", function()
  it("is closed again if the task that opens it is cancelled", function()
    local dir <close> = used()
    local starting = task.spawn(start, dir)
    task.yield()
    starting:cancel()
    local node
    wait_until(function()
      node = start(dir)
      return node
    end)
    stop(node)
  end)

  it("does not prevent a script from exiting", function()
    local child = require "spec.support.child"
    local dir <close> = used()
    local result = child.run_script(([[
      local server, task = require "kvserver.server", require "kvserver.task"
      task.spawn(function() server.start { listen = "127.0.0.1:0", data = %q } end)
      task.yield()
      print "ends"
    ]]):format(dir.path))
    assert.same({ 0, "ends\n" }, { result.code, result.stdout })
    stop(assert(start(dir)))
  end)
end)
