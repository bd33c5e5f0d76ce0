-- Tests the console command `backup`.
local arguments = require "kvserver.base.arguments"
local backups = require "kvserver.node.backup"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local link = require "kvserver.admin.transfer.link"
local spool = require "kvserver.admin.transfer.spool"
local uv = require "luv"

describe("the command backup", function()
  local w, c, dir
  setup(function()
    w = console.world()
    c = w:console { rw = true }
    c.node.access.timeout_ms = 60000
    c:run "kv.put('a', ('x'):rep(900000))"
  end)
  teardown(function()
    c:close()
    w:__close()
  end)
  before_each(function() dir = directory.new() end)
  after_each(function() dir:remove() end)

  local function backup(below, options)
    return c:run(("backup(%q, %s)"):format(dir.path .. below, options or "nil"))
  end

  it("replaces a backup of the same cluster, also through a link", function()
    local first <const> = backup "/kv"
    assert(uv.fs_symlink("kv", dir.path .. "/link"))
    c:run "kv.put('a', ('y'):rep(900000))"
    assert.is_true(backup("/link").index > first.index)
    assert.matches("yyy", dir:read "kv", 1, true)
  end)

  for message, text in pairs {
    ["is not a backup of this cluster"] = "notes",
    ["is a backup of another cluster (00000000000000a1, not "] =
      '{"format":"kvserver-snapshot","version":2,"last_index":1,"level":1,"cluster":"00000000000000a1"}\n',
  } do
    it("keeps a file that " .. message:match "^[%a ]*%a", function()
      dir:write("kv", text)
      assert.matches(message, select(2, pcall(backup, "/kv")), 1, true)
      assert.same({ text, { "kv" } }, { dir:read "kv", dir:names() })
    end)
  end

  it("keeps a link whose target is missing", function()
    assert(uv.fs_symlink("unmounted/kv", dir.path .. "/kv"))
    assert.matches("does not lead to a regular file", select(2, pcall(backup, "/kv")), 1, true)
    assert.equal("unmounted/kv", uv.fs_readlink(dir.path .. "/kv"))
  end)

  it("does not take an I/O error for a missing or an empty file", function()
    local path <const>, lstat <const>, open <const> = dir.path .. "/kv", uv.fs_lstat, io.open
    local function restore() uv.fs_lstat, io.open = lstat, open end -- luacheck: ignore 122
    finally(restore)
    dir:write("kv", "old")
    function uv.fs_lstat(name)
      if name == path then return nil, "EIO: i/o error: " .. name, "EIO" end
      return lstat(name)
    end
    assert.matches("/kv: i/o error", select(2, pcall(backup, "/kv")), 1, true)
    restore()
    function io.open(name, mode) return open(name == path and dir.path or name, mode) end -- luacheck: ignore 122
    assert.matches("cannot be read (Is a directory)", select(2, pcall(backup, "/kv")), 1, true)
    restore()
    assert.equal("old", dir:read "kv")
  end)

  it("replaces an empty file with a valid backup that only its owner can read", function()
    dir:write("kv", "")
    local result <const> = backup "/kv"
    local report <const> = backups.look(result.path)
    assert.same({ true, 1, result.bytes }, { report.ok, report.keys, uv.fs_stat(result.path).size })
    assert.equal(tonumber("600", 8), uv.fs_stat(result.path).mode & tonumber("777", 8))
    assert.same({ "kv" }, dir:names())
  end)

  it("keeps the newest backups of its cluster in a directory, and all other files", function()
    local others <const> = { "kvserver-1.backup", "kvserver-20200101T000000.000Z-00000000000000a1.backup", "notes" }
    for _, name in ipairs(others) do dir:write(name, "") end
    local first <const>, second <const> = backup "", backup "/"
    local third <const> = backup("", "{ keep = 2 }")
    assert.same({ first.path }, { table.unpack(third.deleted) })
    assert.same({ others[1], others[2], second.path:match "[^/]+$", third.path:match "[^/]+$", others[3] }, dir:names())
  end)

  describe("with a wrong clock", function()
    local warn <const>, warnings = arguments.warn, nil
    before_each(function()
      warnings = {}
      function arguments.warn(text) warnings[#warnings + 1] = text end
    end)
    after_each(function() arguments.warn = warn end)

    -- Makes a backup whose name has another year. Returns its path.
    local function backup_in(year)
      local path <const> = backup("").path
      local moved <const> = path:gsub("/kvserver%-%d%d%d%d(%d+T)", "/kvserver-" .. year .. "%1")
      assert(os.rename(path, moved))
      return moved
    end

    local function assert_left(paths)
      local names <const> = {}
      for i, path in ipairs(paths) do names[i] = path:match "[^/]+$" end
      table.sort(names)
      assert.same(names, dir:names())
    end

    it("keeps the new backup if older ones have later names", function()
      backup_in(9999)
      assert_left { backup("", "{ keep = 1 }").path }
    end)

    for _, writes in ipairs { true, false } do
      it(("deletes the backups from the future first, %s writes"):format(writes and "between" or "without"), function()
        local future <const>, new <const> = { backup_in(9998), backup_in(9999) }, {}
        for i = 1, 3 do
          if writes then c:run "kv.put('a', 'x')" end
          new[i] = backup("", "{ keep = 3 }").path
        end
        assert_left(new)
        assert.equal(2, #warnings)
        for i, path in ipairs(future) do assert.matches("deleted " .. path, warnings[i], 1, true) end
      end)
    end

    it("keeps a recent backup whose name is from the past", function()
      local old <const> = backup("").path
      c:run "kv.put('a', 'x')"
      assert_left { backup_in(1970), backup("", "{ keep = 2 }").path }
      assert.equal(1, #warnings)
      assert.matches("deleted " .. old, warnings[1], 1, true)
    end)

    it("neither counts nor deletes a backup that is ahead of the cluster, or unreadable and from the future", function()
      local ahead <const>, unreadable <const> = backup_in(2001), backup_in(9999)
      dir:write(ahead:match "[^/]+$", (directory.read_file(ahead):gsub('"last_index":', "%0" .. 9999, 1)))
      dir:write(unreadable:match "[^/]+$", "")
      assert_left { ahead, unreadable, backup("").path, backup("", "{ keep = 2 }").path }
      assert.equal(2, #warnings)
      assert.matches(ahead .. " seems newer", warnings[1], 1, true)
    end)
  end)

  it("removes the files of killed processes before it begins, but no file that is being written", function()
    local busy <close> = spool.destination(dir.path .. "/other")
    dir:write(spool.UNFINISHED .. "killed", "")
    local download <const> = link.download
    finally(function() link.download = download end)
    function link.download() error("no luck", 0) end
    assert.matches("no luck", c:fail(("backup '%s/kv'"):format(dir.path)))
    assert.same({ busy.path:match "[^/]+$" }, dir:names())
  end)

  it("names the cause if the path cannot be used", function()
    dir:write("file", "")
    assert.matches("file: expected a directory", c:fail(("backup('%s/file', { keep = 1 })"):format(dir.path)))
    assert.matches("cannot create a file: no such file", c:fail(("backup('%s/none/kv')"):format(dir.path)))
    assert.matches("keep: expected an integer from 1", c:fail(("backup(%q, { keep = 0 })"):format(dir.path)))
  end)
end)
