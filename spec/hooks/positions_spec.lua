-- Tests which position a hook for changes gets after its file, its node or its disk has changed.
local directory = require "spec.support.directory"
local positions = require "kvserver.node.hooks.positions"
local processgroup = require "kvserver.processgroup"
local uv = require "luv"

local PRESENT <const> = 100

describe("the positions of hooks", function()
  local dir, fd, disk, in_node, problems
  before_each(function()
    dir, problems = directory.new(), {}
    local file <const> = assert(uv.fs_open(dir.path .. "/HOOKS", "w+", tonumber("600", 8)))
    disk = positions.file(file)
    disk.fd = file
  end)
  after_each(function()
    uv.fs_close(fd)
    uv.fs_close(disk.fd)
    dir:remove()
    fd = nil
  end)

  local function start_node(series, log_end)
    if fd then uv.fs_close(fd) end
    fd = assert(processgroup.memory_file())
    local status <const> = { kept_index = log_end or PRESENT, last_applied = PRESENT, first_leader_commit = 0 }
    in_node = positions.new(positions.file(fd))
    in_node:look(status, status, series or 1)
  end

  -- Starts a process with hooks such as "PREFIX CODE". Returns their positions, and the field `after` of each.
  local function claim(...)
    local hooks <const>, afters <const> = {}, {}
    for i, text in ipairs { ... } do hooks[i] = { prefix = text:match "^%S+", code = text } end
    local function failed(problem) problems[#problems + 1] = problem end
    local list <const> = positions.new(positions.file(fd), disk, failed):claim(hooks)
    for i, position in ipairs(list) do afters[i] = position.after end
    return list, afters
  end

  local function afters_of(...) return (select(2, claim(...))) end

  -- Leaves the hooks at the indices 10, 20, ..., and restarts the node.
  local function leave(...)
    start_node(1, 2)
    for i, position in ipairs((claim(...))) do position:move(10 * i, i, 1) end
    start_node()
  end

  it("follow the prefix if hooks are moved, edited, added and removed", function()
    leave("a", "b", "c")
    local list <const>, afters = claim("new", "c edited", "a")
    assert.same({ { PRESENT, 30, 10 }, 3, 1 }, { afters, list[2].count, list[2].attempts })
    start_node()
    assert.same({ 10, PRESENT }, afters_of("a", "b"))
    assert.same({}, problems)
  end)

  it("are forgotten by a file without hooks for changes", function()
    leave "a"
    claim()
    start_node()
    assert.same({ PRESENT }, afters_of "a")
  end)

  it("stay apart for unchanged hooks with one prefix", function()
    leave("a one", "a two")
    assert.same({ 10, 20 }, afters_of("a one", "a two"))
  end)

  it("stay with their hooks if hooks with one prefix are added in another order", function()
    leave("a one", "a two")
    local list <const>, afters = claim("a two", "a one")
    assert.same({ { 20, 10 }, 2 }, { afters, list[1].count })
  end)

  for name, hooks in pairs {
    edited = { "a one", "a 2" }, removed = { "a two" }, added = { "a", "a one", "a two" },
  } do
    it("give no hook the position of a faster one with the same prefix, if one is " .. name, function()
      leave("a one", "a two")
      assert.same({ table.unpack({ 10, 10, 10 }, 1, #hooks) }, afters_of(table.unpack(hooks)))
    end)
  end

  it("are that of the slowest for hooks that cannot be told apart", function()
    leave("a same", "a same", "a other")
    assert.same({ 10, 10, 30 }, afters_of("a same", "a same", "a other"))
  end)

  it("keep the highest number of attempts of such hooks, so that a fatal change is skipped", function()
    start_node()
    for i, position in ipairs((claim("a", "a", "a"))) do position:move(10, 0, i == 2 and 2 or 0) end
    start_node()
    assert.equal(2, claim("a", "a", "a")[1].attempts)
  end)

  local function groups_of(list)
    local groups <const> = {}
    for i, position in ipairs(list) do
      local afters <const> = {}
      for k, call in ipairs(position.group.interrupted) do afters[k] = call.after end
      groups[i] = ("hooks %s, interrupted %s"):format(table.concat(position.group, " "), table.concat(afters, " "))
    end
    return groups
  end

  it("name the hooks that cannot be told apart, and their interrupted calls", function()
    leave("a same", "a other", "a same", "a same", "b same")
    claim("a same", "a other", "a same", "a same", "b same")[3]:move(30, 0, 0)
    local same <const> = "hooks 1 3 4, interrupted 10 10"
    assert.same({ same, "hooks 2, interrupted 20", same, same, "hooks 5, interrupted 50" },
      groups_of(claim("a same", "a other", "a same", "a same", "b same")))
  end)

  it("put all hooks with one prefix into one group if one of them is edited", function()
    leave("a one", "a two")
    local both <const> = "hooks 1 2, interrupted 10 20"
    assert.same({ both, both }, groups_of(claim("a one", "a 2")))
  end)

  it("are ignored in another series of starts", function()
    leave "a"
    start_node(2)
    assert.same({ { PRESENT }, {} }, { afters_of "a", problems })
  end)

  it("do not lie beyond a log that has become shorter", function()
    leave("a", "b")
    start_node(1, 15)
    local list <const>, afters = claim("a", "b")
    assert.same({ { 10, 15 }, 0 }, { afters, list[2].count })
  end)

  it("lose only the record in which a byte is damaged, and report it", function()
    leave("a", "b")
    local intact <const> = dir:read "HOOKS"
    for at = 1, #intact // 2 do
      assert(disk.write(0, intact:sub(1, at - 1) .. string.char(intact:byte(at) ~ 1 << at % 8) .. intact:sub(at + 1)))
      start_node()
      assert.same({ { PRESENT, 20 }, at }, { afters_of("a", "b"), #problems })
    end
    assert.matches("damaged.*missed changes up to index 100", problems[1])
  end)

  it("are kept if the disk cannot be read, which is reported once", function()
    leave "a"
    local read <const> = disk.read
    disk.read = function() return nil, "EIO" end
    local kept <const> = positions.new(positions.file(fd), disk, function(text) table.insert(problems, text) end)
    for _ = 1, 2 do assert.is_nil(kept:claim { { prefix = "a", code = "a" } }) end
    disk.read = read
    assert.same({ { 10 }, 1 }, { afters_of "a", #problems })
  end)

  it("outlive a process while the disk fails, and reach the disk again afterwards", function()
    leave "a"
    local position <const>, write <const> = claim("a")[1], disk.write
    disk.write = function() return nil, "ENOSPC" end
    position:move(11, 0, 0)
    position:move(12, 0, 2)
    assert.equal(1, #problems)
    assert.matches("cannot store the positions %(ENOSPC%)", problems[1])
    local again <const> = claim("a")[1]
    assert.same({ 12, 2 }, { again.after, again.attempts })
    disk.write = write
    again:move(13, 0, 0)
    assert.same({ 13 }, afters_of "a")
    start_node()
    assert.same({ 13 }, afters_of "a")
  end)

  it("let a hook that a reload adds begin where the previous process has ended", function()
    leave "a"
    claim "a"
    in_node:note_end(120)
    in_node:note_end(130) -- this process has failed to load its file
    assert.same({ 10, 120 }, afters_of("a", "b"))
  end)
end)
