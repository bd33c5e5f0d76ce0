local child = require "spec.support.child"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local saved_log = require "spec.support.saved_log"
local spool = require "kvserver.admin.transfer.spool"
local uv = require "luv"

describe("files", function()
  it("creates a directory, accepts an existing directory, and returns an error if it cannot create it", function()
    local dir <close> = directory.new()
    assert.is_true(files.make_directory(dir.path .. "/a"))
    assert.is_true(files.make_directory(dir.path .. "/a"))
    local ok, why = files.make_directory(dir.path .. "/b/c")
    assert.is_nil(ok)
    assert.matches("ENOENT", why)
  end)

  it("does not enter lost+found, which only root can read", function()
    local dir <close> = directory.new()
    assert(files.make_directory(dir.path .. "/lost+found"))
    dir:write("lost+found/a", "1")
    dir:write("b", "22")
    assert.equal(2, files.tree_bytes(dir.path))
  end)

  it("creates a new temporary directory at each call", function()
    local a <const>, b = files.make_temporary "purpose", files.make_temporary "purpose"
    assert.not_equal(a, b)
    assert.matches("^/.*/kvserver%-purpose%-%w+$", a)
    files.remove_tree(a)
    files.remove_tree(b)
    assert.is_nil(uv.fs_stat(a))
  end)

  it("lists and removes the content of a directory, but does not follow symbolic links", function()
    local dir <close> = directory.new()
    local outside <close> = directory.new()
    outside:write("kept", "x")
    for _, name in ipairs { "tree", "tree/b", "tree/empty" } do files.make_directory(dir.path .. "/" .. name) end
    for _, name in ipairs { "tree/z", "tree/a", "tree/b/c" } do dir:write(name, "x") end
    assert(uv.fs_symlink(outside.path, dir.path .. "/tree/link"))
    assert.same({ "a", "b/c", "z" }, files.list(dir.path .. "/tree"))
    assert.same({ "a", "b", "empty", "link", "z" }, files.names(dir.path .. "/tree"))
    files.remove_tree(dir.path .. "/tree")
    assert.same({}, dir:names())
    assert.same({ "kept" }, outside:names())
    files.remove_tree(dir.path .. "/nowhere")
    assert.same({}, files.list(dir.path .. "/nowhere"))
  end)

  it("adds up the sizes of the files in a directory and its subdirectories", function()
    local dir <close> = directory.new()
    files.make_directory(dir.path .. "/below")
    dir:write("a", "12345")
    dir:write("below/b", "123")
    assert.equal(8, files.tree_bytes(dir.path))
    assert.equal(0, files.tree_bytes(dir.path .. "/nowhere"))
  end)

  it("does not leak entries in the Lua registry when it lists directories", function()
    local dir <close> = directory.new()
    dir:write("a", "")
    local function registered()
      local count = 0
      for _ in pairs(debug.getregistry()) do count = count + 1 end
      return count
    end
    files.list(dir.path)
    local before <const> = registered()
    for _ = 1, 100 do files.list(dir.path) end
    collectgarbage()
    assert.is_true(registered() - before < 10)
  end)

  it("returns nil only for a missing file, and raises other errors with the path", function()
    local dir <close> = directory.new()
    dir:write("file", "x")
    local loop <const> = dir.path .. "/loop"
    assert(uv.fs_symlink("loop", loop))
    for _, look in ipairs { files.stat, files.lstat, files.open } do
      assert.is_nil(look(dir.path .. "/nowhere"))
      assert.is_nil(look(dir.path .. "/file/below"))
    end
    for _, look in ipairs { files.stat, files.lstat, files.open, files.names, files.list } do
      local ok <const>, why <const> = pcall(look, loop .. "/below")
      assert.is_false(ok)
      assert.matches("^/below: [Tt]oo many [%a ]+$", why:sub(#loop + 1))
    end
    assert.same({}, files.visible_names(loop))
  end)

  it("tells a read error from the end of a file", function()
    local dir <close> = directory.new()
    dir:write("file", "x")
    local file <close>, unreadable <const> = files.open(dir.path .. "/file"), files.open(dir.path)
    assert.equal("x", files.read(file, "file", 5))
    assert.is_nil(files.read(file, "file", 5))
    assert.same({ false, "folder: Is a directory" }, { pcall(files.read, unreadable, "folder", 5) })
    unreadable:close()
  end)

  it("finds the files on a file system whose listings have no types", function()
    local dir <close> = directory.new()
    files.make_directory(dir.path .. "/below")
    dir:write("below/a", "123")
    local _ <close> = saved_log.replace(uv, "fs_readdir", function(original, ...)
      local entries <const> = original(...)
      for _, entry in ipairs(entries or {}) do entry.type = nil end
      return entries
    end)
    assert.same({ "below/a" }, files.list(dir.path))
  end)

  it("raises the error of a write that is still in the buffer at the close", function()
    assert.same({ false, "/dev/full: No space left on device" }, { pcall(files.write, "/dev/full", "x") })
  end)

  it("names the errors that libuv does not know", function()
    assert.equal("disk quota exceeded", files.reason "Unknown system error -122: Unknown system error -122: a")
    assert.equal("stale file handle", files.reason "Unknown system error -116: Unknown system error -116")
    assert.equal("i/o error", files.reason "EIO: i/o error: a")
  end)

  it("can also remove a single file", function()
    local dir <close> = directory.new()
    dir:write("file", "x")
    files.remove_tree(dir.path .. "/file")
    assert.same({}, dir:names())
  end)
end)

describe("an unfinished file", function()
  it("is written through the descriptor that has its lock, as SMB demands", function()
    local dir <close> = directory.new()
    local file <close> = spool.destination(dir.path .. "/target")
    file:write "12345"
    assert(file.stream:flush())
    assert.matches("^pos:%s+5\n.*FLOCK", directory.read_file("/proc/self/fdinfo/" .. file.fd))
  end)
end)

describe("TMPDIR", function()
  local FAILING <const> = 'require("kvserver.scenario").scenario("wrong", { nodes = 1 }, function() error "no" end)'

  -- Returns the folder in which a failed scenario has left its report, and what it has written to standard error.
  local function parent_of_report(tmpdir, before)
    local result <const> = child.run({ "-" }, (before or "") .. FAILING, { TMPDIR = tmpdir })
    local folder <const> = assert(result.stdout:match "report: ([^\n]+)/report%.html", result.stdout .. result.stderr)
    assert.truthy(uv.fs_stat(folder .. "/report.html"))
    files.remove_tree(folder)
    return folder:match "^(.*)/", result.stderr
  end

  it("gets the report of a scenario, also if it is relative or ends with a slash", function()
    local dir <close> = directory.new()
    assert.same({ dir.path, "" }, { parent_of_report(dir.path .. "/") })
    assert(files.make_directory(dir.path .. "/my tmp"))
    assert.same({ uv.fs_realpath(dir.path) .. "/my tmp", "" },
      { parent_of_report("my tmp", ("require('luv').chdir %q "):format(dir.path)) })
  end)

  it("is /tmp if it is empty, and after a warning if it is unusable", function()
    local file <close> = child.file ""
    assert.same({ "/tmp", "" }, { parent_of_report "" })
    assert.same(
      { "/tmp", ("kvserver: TMPDIR: cannot create a directory in %s: not a directory; using /tmp instead\n")
        :format(file.path) },
      { parent_of_report(file.path) })
  end)

  it("gets the data of real nodes even if it is too long for their sockets", function()
    local dir <close> = directory.new()
    local long <const> = dir.path .. "/" .. ("x"):rep(files.SOCKET_PATH_BYTES_MAX)
    assert(files.make_directory(long))
    local result <const> = child.run({ "-" }, [[
      local c <close> = require("kvserver.scenario").cluster { world = "child", nodes = 1 }
      c:start()
      print(c:wait_leader().id, c.world.directory:match "^(.*)/")]], { TMPDIR = long })
    assert.same({ "n1\t" .. long .. "\n", "" }, { result.stdout, result.stderr })
    assert.same({}, files.names(long))
  end)
end)
