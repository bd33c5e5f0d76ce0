-- Tests the command lines `kvserver --inspect FILE` and `kvserver --restore`.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local inspect = require "kvserver.tools.inspect.directory"
local json = require "kvserver.json"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"
local uv = require "luv"

-- Returns a directory that contains the file `kv.backup`, and the digest of the keys in this backup.
local function with_backup()
  local dir = directory.new()
  local node <close> = http.node()
  assert.equal(200, node:ask("PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}').status)
  assert.equal(200, node:ask("PUT /kv/b", '{"value":"2"}').status)
  dir:write("kv.backup", node:ask("GET /backup").body)
  return dir, json.decode(node:ask("GET /status").body).keys_digest
end

describe("kvserver --inspect with a backup", function()
  it("reports that the backup is complete, and what it contains", function()
    local dir <close>, digest = with_backup()
    local path <const> = dir.path .. "/kv.backup"
    local result = child.run { "--inspect", path }
    local lines = {}
    for line in result.stdout:gmatch "[^\n]+" do lines[#lines + 1] = line end
    assert.same({ 0, "" }, { result.code, result.stderr })
    assert.equal(("%s: a complete backup of %d bytes"):format(path, #dir:read "kv.backup"), lines[1])
    assert.same({ "index 4, 2 keys, 1 clients", "digest of the keys " .. digest }, { lines[2], lines[3] })
    assert.matches("^cluster %x+, with these members:$", lines[4])
    assert.matches("^  n1 127%.0%.0%.1:%d+, voter$", lines[5])
    assert.equal("verdict: kvserver --restore can use it", lines[6])
    local report = json.decode(child.run({ "--inspect", path, "--json" }).stdout)
    assert.same({ true, 4, 2, digest, "n1" }, { report.ok, report.index, report.keys, report.keys_digest,
      report.members[1].id })
  end)

  it("exits with 4 if the backup is damaged or truncated, and reports the line and the reason", function()
    local dir <close> = with_backup()
    local path <const> = dir.path .. "/kv.backup"
    local whole <const> = dir:read "kv.backup"
    dir:write("kv.backup", whole:sub(1, -20))
    local result = child.run { "--inspect", path }
    assert.same({ code = 4, signal = 0, stderr = "", stdout = ([[
%s: %d bytes
problem: line 5: the snapshot ends before its last line is complete
verdict: kvserver --restore cannot use it
]]):format(path, #whole - 19) }, result)
    dir:write("kv.backup", (whole:gsub('"value":"2"', '"value":"3"')))
    result = child.run { "--inspect", path, "--json" }
    assert.equal(4, result.code)
    assert.equal("line 5: digest: does not match the content of the snapshot", json.decode(result.stdout).reason)
  end)

  it("exits with 4, like --restore, if the backup needs a newer version of kvserver", function()
    local dir <close> = with_backup()
    local level <const> = require("kvserver.types").command_level
    local path <const>, why <const> = dir.path .. "/kv.backup",
      ("line 1: level 99: this version supports at most level %d; install a newer version"):format(level)
    dir:write("kv.backup", (dir:read("kv.backup"):gsub('"level":%d+', '"level":99', 1)))
    local result = child.run { "--inspect", path, "--json" }
    assert.same({ 4, why }, { result.code, json.decode(result.stdout).reason })
    result = child.run { "--restore", path, "--data", dir.path .. "/new", "--listen", "127.0.0.1:7009" }
    assert.equal(4, result.code)
    assert.matches(why, result.stderr, 1, true)
  end)
end)

describe("kvserver --restore", function()
  it("prints what it has restored, and the commands to run next", function()
    local dir <close> = with_backup()
    local new <const> = dir.path .. "/new"
    local result = child.run { "--restore", dir.path .. "/kv.backup", "--data", new, "--id", "x1", "--listen",
      "127.0.0.1:7009" }
    assert.same({ 0, "" }, { result.code, result.stderr })
    assert.equal(([[
restored %s/kv.backup to %s
index 4, 2 keys, 1 clients; the new cluster continues at index N
digest of the keys N

Start the node:
  kvserver --id x1 --listen 127.0.0.1:7009 --data %s
If other nodes must join, start it with this command instead, and fill in the addresses:
  kvserver --id x1 --listen 127.0.0.1:7009 --data %s --join HOST:PORT
Then start the others, each with an empty data directory (keep the old ones):
  kvserver --id ID --listen HOST:PORT --data DIR --join 127.0.0.1:7009
]]):format(dir.path, new, new, new),
      (result.stdout:gsub("keys %x+\n", "keys N\n"):gsub("at index %d+", "at index N")))
  end)

  it("repeats the options for security in the commands to run next", function()
    local dir <close> = with_backup()
    local result <const> = child.run { "--restore", dir.path .. "/kv.backup", "--data", dir.path .. "/new", "--listen",
      "127.0.0.1:7009", "--tokens", "--tls-cert", "c.pem", "--tls-key", "k.pem", "--tls-ca", "ca.pem" }
    assert.matches(":7009 --tokens --tls-cert c.pem --tls-key k.pem --tls-ca ca.pem --data", result.stdout, 1, true)
    assert.matches(":PORT --tokens --tls-cert FILE --tls-key FILE --tls-ca FILE --data", result.stdout, 1, true)
  end)

  it("repeats a given limit that equals its default, because only the default shrinks", function()
    local dir <close> = with_backup()
    local result <const> = child.run { "--restore", dir.path .. "/kv.backup", "--data", dir.path .. "/new", "--listen",
      "127.0.0.1:7009", "--max-connections", "10000" }
    assert.matches(":7009 --max-connections 10000 --data", result.stdout, 1, true)
  end)

  it("warns about the other nodes in the configuration, and prints commands that make one cluster", function()
    local dir <close> = with_backup()
    dir:write("config.lua", [[return { max_key_bytes = 99, nodes = { n2 = { listen = "0.0.0.0:7002" } },
      peers = { n1 = "127.0.0.1:7001", n2 = "127.0.0.1:7002", n3 = "127.0.0.1:7003" } }]])
    local result = child.run { "--restore", dir.path .. "/kv.backup", "--data", dir.path .. "/new", "--id", "n2",
      "--config", dir.path .. "/config.lua" }
    assert.equal(0, result.code)
    assert.matches("^kvserver: warning: the other nodes in %-%-peers %(n1, n3%) are not members", result.stderr)
    assert.matches("kvctl member add n1 127.0.0.1:7001; kvctl member add n3 127.0.0.1:7003\n", result.stderr, 1, true)
    assert.equal([[
Start the node:
  kvserver --id n2 --listen 0.0.0.0:7002 --advertise 127.0.0.1:7002 --max-key-bytes 99 --data D/new JOIN
Then start the others, each with an empty data directory (keep the old ones):
  kvserver --id n1 --listen 127.0.0.1:7001 --max-key-bytes 99 --data D/new-n1 --join 127.0.0.1:7002
  kvserver --id n3 --listen 127.0.0.1:7003 --max-key-bytes 99 --data D/new-n3 --join 127.0.0.1:7002
]], (result.stdout:match("Start the node.*"):gsub(dir.path:gsub("%p", "%%%0"), "D")
      :gsub("%-%-join 127.0.0.1:7001,127.0.0.1:7003", "JOIN")))
    result = child.run { "--restore", dir.path .. "/kv.backup", "--data", dir.path .. "/b", "--join", "127.0.0.1:7002" }
    assert.equal(0, result.code)
    assert.matches("the other nodes in --join (127.0.0.1:7002) are not members", result.stderr, 1, true)
    dir:write("join.lua", 'return { join = "127.0.0.1:7002" }')
    result = child.run {
      "--restore", dir.path .. "/kv.backup", "--data", dir.path .. "/c", "--config", dir.path .. "/join.lua",
    }
    assert.equal(0, result.code)
    assert.matches("\nkvserver: if a service runs [^\n]*join.lua with this id", result.stderr)
  end)

  it("never stores a wildcard address, and never tells other nodes to join one", function()
    local dir <close> = with_backup()
    for i, host in ipairs { "0.0.0.0", "0", "[::]", "[0:0:0:0:0:0:0:0]", "[::ffff:0.0.0.0]" } do
      local new <const> = dir.path .. "/new" .. i
      local result <const> = child.run { "--restore", dir.path .. "/kv.backup", "--data", new, "--insecure", "--listen",
        host .. ":7009" }
      assert.matches("%-%-advertise THIS_HOST:7009 .*%-%-join HOST:PORT\n.* %-%-join THIS_HOST:7009\n$", result.stdout)
      assert.equal(host:find "^%[" and "[::1]:7009" or "127.0.0.1:7009", inspect.look(new).members[1].address)
    end
  end)

  it("gives a restore by root to the owner of the directory, or else of its parent", function()
    if uv.getuid() ~= 0 then return pending "cannot be tested here: it needs root" end
    local dir <close> = with_backup()
    for _, new in ipairs { "/own", "/parent/kvdata" } do
      local given <const> = dir.path .. new:match "^/%l+"
      assert(uv.fs_mkdir(given, tonumber("700", 8)) and uv.fs_chown(given, 61184, 61185))
      local result <const> = child.run { "--restore", dir.path .. "/kv.backup", "--data", dir.path .. new }
      assert.equal("", process.run { args = { "find", given, "!", "(", "-uid", "61184", "-gid", "61185", ")" } }.stdout)
      assert.matches("belongs to the user 61184", result.stdout)
    end
  end)

  it("refuses a backup whose date is newer than the clock, and creates no directory", function()
    local dir <close> = with_backup()
    assert(uv.fs_utime(dir.path .. "/kv.backup", os.time(), os.time() + 86400))
    local result <const> = child.run { "--restore", dir.path .. "/kv.backup", "--data", dir.path .. "/new" }
    assert.equal(4, result.code)
    assert.matches("kv.backup is newer than the clock of this machine.* correct the clock.* touch ", result.stderr)
    assert.is_nil((uv.fs_stat(dir.path .. "/new")))
  end)

  it("refuses a source whose index is ahead of the clock, unless the user trusts the clock", function()
    local dir <close> = with_backup()
    local ahead <const>, next_year_us <const> = dir.path .. "/ahead", (os.time() + 365 * 86400) * 1000000
    assert(require("kvserver.datadir").restore({ data = ahead }, dir.path .. "/kv.backup", next_year_us))
    assert(require("kvserver.server").start { data = ahead, listen = "127.0.0.1:0" }):close() -- creates its log
    local result <const> = child.run { "--restore", ahead, "--data", dir.path .. "/new" }
    assert.equal(4, result.code)
    assert.matches("newer than the clock of this machine.* correct the clock.* %-%-trust%-clock\n", result.stderr)
    assert.equal(0, child.run { "--restore", ahead, "--data", dir.path .. "/new", "--trust-clock" }.code)
  end)

  it("exits on the first SIGINT, and no node can start from the incomplete directory", function()
    local dir <close> = with_backup()
    local around <close> = surroundings.new {}
    around:hang_disk()
    local new <const> = dir.path .. "/new"
    local restore <close> = process.spawn {
      args = { process.self(), "--restore", dir.path .. "/kv.backup", "--data", new }, env = around.env,
    }
    assert(task.wait_until(function() return uv.fs_stat(new .. "/FORMAT.tmp") end, 10000))
    restore:kill "sigint"
    local result = assert(restore:wait(30000))
    assert.same({ 130, 0 }, { result.code, result.signal })
    assert.equal(4, child.run({ "--data", new, "--listen", "127.0.0.1:0" }).code)
  end)

  it("exits with 4 if a file or directory cannot be used, and with 2 if the options are wrong", function()
    local dir <close> = with_backup()
    local new <const> = dir.path .. "/new"
    for _, row in ipairs {
      { 4, ("%s/none: open none: No such file or directory"):format(dir.path), dir.path .. "/none", "--data", new },
      { 4, ("%s: it contains other files (kv.backup), so it is not a data directory; choose an empty or new directory "
        .. "with --data"):format(dir.path), dir.path .. "/kv.backup", "--data", dir.path },
      { 2, "--restore: expected --data, not --memory", dir.path .. "/kv.backup", "--memory" },
      { 2, "--restore: expected a fixed port in --listen", dir.path .. "/kv.backup", "--data", new, "--listen",
        "127.0.0.1:0" },
      { 2, "--restore: the other nodes in --peers could never join a cluster with a fixed leader; remove "
        .. "--fixed-leader", dir.path .. "/kv.backup", "--data", new, "--fixed-leader", "n1", "--peers",
        "n1=127.0.0.1:7001,n2=127.0.0.1:7002" },
    } do
      local result = child.run { "--restore", table.unpack(row, 3) }
      assert.same({ row[1], "", ("kvserver: %s\n"):format(row[2]) }, { result.code, result.stdout, result.stderr })
    end
  end)
end)
