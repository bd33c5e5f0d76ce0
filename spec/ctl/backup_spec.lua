-- Tests where kvctl backup and export get their data, and what they leave to a node on the same disk.
local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local server = require "kvserver.server"
local uv = require "luv"

local PATIENT <const> = { timeout_ms = 60000, retry_ms = 60000 }

describe("endpoints of different clusters", function()
  it("make a backup or an export use their majority, and fail without one", function()
    local dir <close> = directory.new()
    local empty <close> = assert(server.start { listen = "127.0.0.1:0" })
    local real <close> = assert(server.start { listen = "127.0.0.1:0" })
    local second <close> = kvctl.proxy(real:port())
    assert.equal(0, kvctl.run({ endpoints = second.address }, "put", "a", "1").code)
    assert.equal(0, kvctl.run({ endpoints = "127.0.0.1:" .. empty:port() }, "export").code)
    local two <const> = ("127.0.0.1:%d,127.0.0.1:%d"):format(empty:port(), real:port())
    for _, words in ipairs { { "backup", dir.path .. "/kv" }, { "export" } } do
      local result = kvctl.run({ endpoints = two }, table.unpack(words))
      assert.same({ 1, "" }, { result.code, result.stdout })
      assert.matches("belong to different clusters", result.stderr)
      result = kvctl.run({ endpoints = two .. "," .. second.address }, table.unpack(words))
      assert.equal(0, result.code, result.stderr)
      assert.matches(words[2] and "backup of 1 key" or '"key":"a"', result.stdout)
      assert.matches("different clusters.*using only 127.0.0.1:" .. real:port(), result.stderr)
    end
  end)
end)

describe("a node's disk", function()
  local MB <const>, DATA_MB <const> = 1000000, 4
  local home, node, c

  local function shell(command)
    return process.run { args = { "sh", "-c", command }, cwd = home.path, timeout_ms = 120000, env = {
      KVCTL = kvctl.PATH, KVSERVER_ENDPOINTS = node and node.address or nil,
    } }
  end

  home = directory.new()
  local can_mount <const> = shell("mkdir m; mount -t tmpfs none m && umount m").code == 0
  home:remove()
  if not can_mount then return pending "cannot be tested here: mounting a tmpfs needs root" end

  before_each(function()
    home = directory.new()
    assert.equal(0, shell("mkdir disk; mount -t tmpfs -o size=48m,mode=700 none disk").code)
    node = child.node { "--data", home.path .. "/disk/kvdata", "--segment-bytes", "65536" }
    c = client.connect(node.address, PATIENT)
    for i = 1, 10 * DATA_MB do assert(c:put("k" .. i, ("v"):rep(MB // 10)).ok) end
  end)
  after_each(function()
    c:close()
    node:__close()
    node = nil
    shell "umount -l disk"
    home:remove()
  end)

  -- Judges by the rule of src/manual/reference/capacity.md, and by the node itself.
  local function assert_node_has(snapshots)
    local disk <const> = uv.fs_statfs(home.path .. "/disk")
    local own <const> = tonumber(shell("du -cb disk/kvdata/wal disk/kvdata/snap | tail -n 1").stdout:match "%d+")
    assert.is_true(disk.bavail * disk.bsize + own >= snapshots * DATA_MB * MB)
    assert.is_true(c:put("new" .. uv.hrtime(), "1").ok)
  end

  local function backup(keep)
    local result <const> = shell('"$KVCTL" backup disk/backups -o json --timeout 1m --keep ' .. keep)
    assert.equal(0, result.code, result.stderr)
    return json.decode(result.stdout), result.stderr
  end

  it("holds as many backups as leave the node its space #long", function()
    for _ = 1, 3 do assert.equal("", select(2, backup(3))) end
    assert.equal(3, #home:names "disk/backups")
    local last, warning
    for _ = 1, 12 do
      last, warning = backup(24)
      assert_node_has(4)
    end
    assert.equal(1, #last.deleted)
    assert.matches("only 4 of the older backups stay", warning)
  end)

  it("gets its space back from the backups that have filled it, but keeps the newest #long", function()
    local first <const> = backup(24).path
    local copy <const> = first:gsub("kvserver%-%d%d%d%d", "kvserver-19${i}")
    shell(("for i in $(seq 10 30); do cp %s %s || { rm %s; break; }; done"):format(first, copy, copy))
    assert.is_true(uv.fs_statfs(home.path .. "/disk").bavail * 4096 < 1.1 * DATA_MB * MB)
    backup(24)
    assert.truthy(uv.fs_stat(home.path .. "/" .. first))
    assert_node_has(4)

    -- Other files leave the node too little, even without the older backups.
    shell "cd disk/backups; rm $(ls | head -n -2); cat /dev/zero >../other"
    assert.matches("needs the rest of this disk", shell('"$KVCTL" backup disk/backups --keep 24 --timeout 1m').stderr)
    assert.equal(1, #home:names "disk/backups")
  end)

  it("gets space from old backups without a new one when the data has grown, but keeps the newest #long", function()
    local function prune()
      local result <const> = child.run {
        "--console", home.path .. "/disk/kvdata", "-e", ("prune_backups(%q)"):format(home.path .. "/disk/backups"),
      }
      assert.equal(0, result.code, result.stderr)
      return home:names "disk/backups"
    end
    local newest
    for _ = 1, 5 do newest = backup(24).path end
    assert.equal(5, #prune())
    for i = 1, 10 do assert(c:put("more" .. i, ("v"):rep(MB // 5)).ok) end
    assert.equal(3, #prune())
    shell "cat /dev/zero >disk/other"
    assert.same({ newest:match "[^/]*$" }, prune())
  end)

  for i, command in ipairs {
    "backup disk/$i", "backup disk/kvdata/$i && : >disk/$i", "backup - >disk/$i", "export >disk/$i",
  } do
    it(("refuses `kvctl %s` before the node refuses writes"):format(command) .. effort.long_if(i > 1), function()
      local result <const> = shell(('for i in $(seq 15); do "$KVCTL" --timeout 1m %s || exit; done'):format(command))
      assert.equal(1, result.code)
      assert.matches("the node in " .. home.path .. "/disk/kvdata needs the rest of this disk", result.stderr, 1, true)
      assert.is_true(#home:names "disk" > 5)
      assert_node_has(3)
      assert.equal(0, shell('"$KVCTL" backup elsewhere --timeout 1m').code)
    end)
  end
end)
