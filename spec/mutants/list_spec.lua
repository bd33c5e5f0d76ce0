local choice = require "spec.mutants.choice"
local directory = require "spec.support.directory"
local detectors = require "spec.mutants.detectors"
local edits = require "spec.mutants.edits"
local files = require "kvserver.base.files"
local mutants = require "spec.mutants.list"
local scenarios = require "spec.mutants.scenarios"
local syncs = require "spec.mutants.syncs"

local all <const> = choice.all()

-- Returns the name of a mutant with the file that defines it. A computed name is in no file, so the folder stands in.
local function name_and_file(mutant)
  for _, name in ipairs(files.list "spec/mutants") do
    local path <const> = "spec/mutants/" .. name
    if name ~= "seeds.lua" and directory.read_file(path):find(('"%s"'):format(mutant.name), 1, true) then
      return ("the mutant %s in %s"):format(mutant.name, path)
    end
  end
  return ("the mutant %s in spec/mutants/"):format(mutant.name)
end

describe("the mutants", function()
  it("change only texts that occur exactly once in the source", function()
    local outdated <const> = {}
    for _, mutant in ipairs(all) do
      local fits <const>, why <const> = pcall(edits.apply_all, mutant.edits, directory.read_file)
      if not fits then outdated[#outdated + 1] = ("update or delete %s: %s"):format(name_and_file(mutant), why) end
      for _, edit in ipairs(mutant.edits) do assert.is_not_equal(edit[2], edit[3], mutant.name) end
    end
    assert(#outdated == 0, table.concat(outdated, "\n"))
  end)

  it("have unique names, and expect only existing detectors and spec titles", function()
    local names, known = {}, {}
    for _, detector in ipairs(detectors) do known[detector.name] = true end
    for _, mutant in ipairs(all) do
      assert.is_nil(names[mutant.name], mutant.name)
      names[mutant.name] = true
      assert.is_string(mutant.seen, mutant.name)
      assert.is_true(mutant.torture or #mutant.expect > 0)
      for _, name in ipairs(mutant.expect or {}) do
        assert.is_true((mutant.spec or mutant.scenario) and mutant.expect[2] == nil or known[name], name)
        if mutant.spec and not directory.read_file(mutant.spec):find(name, 1, true) then
          error(("update %s: %s has no title with: %s"):format(name_and_file(mutant), mutant.spec, name))
        end
      end
    end
    assert.is_true(#mutants >= 25)
    for name in pairs(require "spec.mutants.seeds") do assert.is_true(names[name], name) end
  end)
end)

-- Returns the lines of a source file that sync a file or a directory.
local function sync_lines(path)
  local lines = {}
  if path == "src/server/restore.c" then return lines end -- skips this file: an interrupted restore starts over
  for line in directory.read_file(path):gmatch("[^\n]+") do
    if line:find("ops->sync_directory(", 1, true) or line:find("disk->ops->sync(", 1, true) then
      lines[#lines + 1] = line
    end
  end
  return lines
end

-- Returns whether a bug in syncs.lua removes or changes this line.
local function is_removed(path, line)
  for _, mutant in ipairs(syncs) do
    for _, edit in ipairs(mutant.edits) do
      local _, from = table.unpack(edit)
      if edit[1] == path and (from:find(line, 1, true) or line:find(from, 1, true)) then return true end
    end
  end
  return false
end

describe("the list of removed syncs", function()
  it("covers every sync that a node performs, except for three that protect no data", function()
    local left = {}
    local list <close> = assert(io.popen("ls src/raft/*.c src/raft/*/*.c src/server/*.c"))
    for path in list:lines() do
      for _, line in ipairs(sync_lines(path)) do
        if not is_removed(path, line) then left[#left + 1] = path .. line end
      end
    end
    local zeros <const> = "    if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);"
    local behind <const> = "    writer->behind = "
      .. "writer->disk->ops->sync(writer->disk, writer->file, &writer->behind_err);"
    local ballast <const> = "  return status == STATUS_OK ? disk->ops->sync(disk, file, err) : status;"
    assert.same({
      "src/raft/storage/ballast.c" .. ballast, "src/raft/storage/snapshot_files.c" .. behind,
      "src/raft/storage/wal_segments.c" .. zeros,
    }, left)
  end)
end)

describe("an edit", function()
  it("is refused if its text is missing or occurs twice", function()
    assert.equal("a 2 c", edits.apply({ "f", "b", "2" }, "a b c"))
    assert.has_error(function() edits.apply({ "f", "x", "y" }, "a b c") end, "f: not found: x")
    assert.has_error(function() edits.apply({ "f", "b", "y" }, "a b c b") end, "f: found twice: b")
  end)
end)

describe("the detector of a failure", function()
  it("is chosen by the message that the campaign prints", function()
    assert.equal("stale read", detectors.of("at 3.1 s: n1: stale read: the node reads the state of index 4"))
    assert.equal("calm", detectors.of("calm: the term went from 3 to 4"))
    assert.equal("unknown", detectors.of("something else"))
  end)
end)

describe("the mutants that scenarios must find", function()
  it("include a bug for every check of kvserver.check", function()
    local found = {}
    for _, mutant in ipairs(scenarios) do found[mutant.name:match "^scenario%-([%a_]+)"] = true end
    for name, f in pairs(require "kvserver.check") do
      if type(f) == "function" then assert.is_true(found[name], name) end
    end
  end)
end)
