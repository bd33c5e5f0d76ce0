-- Tests the console command `backup`.
local backups = require "kvserver.node.backup"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local link = require "kvserver.admin.transfer.link"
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

  it("replaces a file with a valid backup that only its owner can read", function()
    dir:write("kv", "old")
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

  it("keeps the new backup if older ones have later names", function()
    local first <const> = backup("/new", "{ keep = 1 }").path
    assert(os.rename(first, (first:gsub("/kvserver%-%d%d%d%d(%d+T)", "/kvserver-9999%1"))))
    assert.same({ backup("/new", "{ keep = 1 }").path:match "[^/]+$" }, dir:names "new")
  end)

  it("changes no file if the download is damaged", function()
    backup ""
    local before <const>, download <const> = dir:names(), link.download
    finally(function() link.download = download end)
    function link.download(node, path, file)
      local response <const> = download(node, path, file)
      assert(uv.fs_ftruncate(file.fd, 1000))
      return response
    end
    assert.matches("the download is no valid backup", c:fail(("backup(%q, { keep = 1 })"):format(dir.path)))
    assert.same(before, dir:names())
  end)

  it("names the cause if the path cannot be used", function()
    dir:write("file", "")
    assert.matches("file: expected a directory", c:fail(("backup('%s/file', { keep = 1 })"):format(dir.path)))
    assert.matches("cannot create a file: no such file", c:fail(("backup('%s/none/kv')"):format(dir.path)))
    assert.matches("keep: expected an integer from 1", c:fail(("backup(%q, { keep = 0 })"):format(dir.path)))
  end)
end)
