-- Checks the form of all documents: their links and tables, the contents page of the manual, the map of spec/, and the
-- indexes of scenarios/ and spec/suites/.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local files = require "kvserver.base.files"
local uv = require "luv"

local function set_of_targets(paths)
  local targets <const> = {}
  for _, path in ipairs(paths) do
    for _, link in ipairs(examples.open(path):links()) do
      if link.file ~= uv.fs_realpath(path) then targets[link.file or link.text] = true end
    end
  end
  return targets
end

describe("the documents", function()
  local documents <const> = examples.documents()

  it("link to files and headings that exist", function()
    for _, path in ipairs(documents) do assert.same({}, examples.open(path):dead_links(), path) end
  end)

  it("are each the target of a link", function()
    local targets <const> = set_of_targets(documents)
    for _, path in ipairs(documents) do assert.is_true(path == "README.md" or targets[uv.fs_realpath(path)], path) end
  end)

  it("have as many cells in each row of a table as in its header", function()
    for _, path in ipairs(documents) do
      local header
      for line in examples.open(path).text:gsub("\n```.-\n```", ""):gmatch "([^\n]*)\n" do
        local cells <const> = line:find "^ *|" and select(2, line:gsub("\\|", ""):gsub("|", ""))
        header = cells and (header or cells)
        assert.equal(header, cells, ("%s: %s"):format(path, line))
      end
    end
  end)
end)

describe("src/manual/contents.md", function()
  it("links to each page of the manual", function()
    local targets <const> = set_of_targets { "src/manual/contents.md" }
    for _, path in ipairs(examples.documents()) do
      if path:find "^src/manual/" and path ~= "src/manual/contents.md" then
        assert.is_true(targets[uv.fs_realpath(path)], path)
      end
    end
  end)
end)

describe("spec/GUARANTEES.md", function()
  it("names in each row a scenario or a spec, and only those that exist", function()
    local text <const> = examples.open("spec/GUARANTEES.md").text
    for row in text:gmatch "\n(| [^\n]+)" do assert(row:find "%.lua` |$" or row:find "| checked by |$", row) end
    for path in text:gmatch "`([%w_/]+%.lua)`" do assert(uv.fs_stat(path)) end
  end)
end)

describe("spec/README.md", function()
  it("names each folder of spec/ in its map, and only folders that exist", function()
    local named <const>, existing <const> = {}, {}
    for folders, content in examples.open("spec/README.md"):section("The map"):gmatch "\n| (`[^|]+)|([^\n]*)" do
      for name in folders:gmatch "`([^`]+)/`" do named[name] = true end
      for name in content:gmatch "`([^`]+)/`" do
        local path <const> = ("spec/%s/%s"):format(folders:match "`([^`]+)/`", name)
        assert(uv.fs_stat(path), path .. ": is in the map, but does not exist")
      end
    end
    for _, path in ipairs(files.list "spec") do
      local folder <const> = path:match "^([^/]+)/"
      if folder then existing[folder] = true end
    end
    assert.is_true(existing.manual)
    assert.same(existing, named)
  end)
end)

for _, index in ipairs { { "scenarios", "failover.lua", "milestones" }, { "spec/suites", "links.lua", "etcd" } } do
  local folder <const>, a_file <const>, a_folder <const> = table.unpack(index)
  describe(folder .. "/README.md", function()
    it("links to each file and folder beside it, and only to those that exist", function()
      local linked <const>, existing <const> = {}, {}
      for name in examples.open(folder .. "/README.md").text:gmatch "%]%(([^/)]+)/?%)" do linked[name] = true end
      for _, name in ipairs(files.names(folder)) do
        if name ~= "README.md" and not name:find "^%." then existing[name] = true end
      end
      assert.is_true(existing[a_file] and existing[a_folder])
      assert.same(existing, linked)
    end)
  end)
end

describe("the check of links", function()
  it("finds a missing file, a missing heading, and a file outside the given folder", function()
    local dir <close> = directory.new()
    assert(uv.fs_mkdir(dir.path .. "/in", 448))
    dir:write("out.md", "# Out\n")
    dir:write("in/a.md", "# A\n\n## The `b`\n\n[1](#the-b) [2](gone.md) [3](a.md#c) [4](../out.md#out)\n")
    local page <const> = examples.open(dir.path .. "/in/a.md")
    assert.same({ "gone.md", "a.md#c" }, page:dead_links())
    assert.same({ "gone.md", "a.md#c", "../out.md#out" }, page:dead_links(dir.path .. "/in"))
  end)
end)
