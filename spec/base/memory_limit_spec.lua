local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local probe = require "native.base"

describe("the memory limit of a cgroup", function()
  -- Makes a tree of cgroups with these files, and returns the limit for a process with this /proc/self/cgroup.
  local function limit(list, contents)
    local root <close> = directory.new()
    contents.list = list
    for name, text in pairs(contents) do
      for at in name:gmatch "()/" do assert(files.make_directory(root.path .. "/" .. name:sub(1, at))) end
      local file <close> = assert(io.open(root.path .. "/" .. name, "w"))
      file:write(text, "\n")
    end
    return probe.cgroup_limit(root.path .. "/list", root.path)
  end

  it("is the lowest of the group and its parents", function()
    assert.equal(500, limit("0::/a/b/c", { ["a/memory.max"] = 900, ["a/b/memory.max"] = 500,
      ["a/b/c/memory.max"] = "max", ["other/memory.max"] = 100 }))
  end)

  it("is found in version 1, also in a container that sees only its own group", function()
    local list <const> = "5:cpu,cpuacct:/x\n4:memory:/docker/a\n0::/"
    assert.equal(700, limit(list, { ["memory/docker/a/memory.limit_in_bytes"] = 700 }))
    assert.equal(800, limit(list, { ["memory/memory.limit_in_bytes"] = 800 }))
  end)

  it("counts memory.high, also that of a parent", function()
    assert.equal(300, limit("0::/a/b", { ["a/memory.high"] = 300, ["a/b/memory.high"] = "max",
      ["a/memory.max"] = 900 }))
  end)

  it("counts a parent of version 1 that a container cannot see", function()
    assert.equal(600, limit("4:memory:/pods/a/b", { ["memory/memory.limit_in_bytes"] = 9223372036854771712,
      ["memory/memory.stat"] = "rss 5\nhierarchical_memory_limit 600\nhierarchical_memsw_limit 7" }))
  end)

  it("can be missing", function()
    assert.equal(-1, limit("0::/", { ["memory.max"] = "max" }))
    assert.equal(-1, limit("", {}))
  end)
end)
