-- Compares the tables and lists of the pages on scenarios with the program.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local process = require "kvserver.process"
local worlds = require "kvserver.world"

local TIMEOUT_MS <const> = 60000

-- Reads the table of worlds. Returns the cells of each row, indexed by feature. Skips rows that describe only a part of
-- a feature.
local function features()
  local section <const>, list = examples.open("src/manual/reference/worlds.md"):section "Features", {}
  for row in section:gmatch "\n(| `[^\n]+)" do
    local cells = {}
    for cell in row:gmatch "| ([^|]+) " do cells[#cells + 1] = cell end
    cells[1] = cells[1]:gsub(" except those below$", "") -- their rows replace this one
    local names <const> = cells[1]:gsub("`[%l_.*]+`,? ?", "") == "" and cells[1] or ""
    for name in names:gmatch "`([%l_.]+)`" do list[name] = cells end
    for family in names:gmatch "`(%l+%.)%*`" do -- such as net.*
      for name in pairs(worlds.features) do
        if name:find(family, 1, true) == 1 then list[name] = cells end
      end
    end
  end
  return list
end

describe("the manual on scenarios", function()
  it("names all options of the runner", function()
    local help <const> = process.run { args = { process.self(), "--script", "scenarios/redirect.lua", "--help" } }
    local usage <const> = help.stdout
    assert.matches("--seeds", usage, 1, true)
    local section <const> = examples.open("src/manual/scenarios.md"):section "Options"
    for option in usage:gmatch "%-%-(%l+)" do
      if option ~= "script" and option ~= "help" then
        assert.truthy(section:find("--" .. option, 1, true), option)
      end
    end
  end)

  it("lists for each world the features that the world supports", function()
    local clusters <close> = setmetatable({}, {
      __close = function(list)
        for _, c in ipairs(list) do c:destroy() end
      end,
    })
    for i, name in ipairs(worlds.names) do clusters[i] = kv.cluster { world = name, nodes = 1 } end
    local checked = 0
    local rows <const> = features()
    rows["check.raft"] = nil -- this row describes a check, not a feature
    for feature, cells in pairs(rows) do
      for i, c in ipairs(clusters) do
        local says <const> = cells[i + 1]:find "^yes" or cells[i + 1]:find("`" .. feature .. "`", 1, true)
        assert.equal(says ~= nil, (c:can(feature)), ("%s in %s"):format(feature, worlds.names[i]))
        checked = checked + 1
      end
    end
    assert.is_true(checked >= 30)
  end)

  it("lists the fields of a verdict and of an operation", function()
    local page <const> = examples.open "src/manual/reference/recording.md"
    local dir <close> = directory.new()
    process.run {
      args = { process.self(), "--script", "scenarios/redirect.lua", "--seed", "1", "--report", dir.path },
      timeout_ms = TIMEOUT_MS,
    }
    local function check(file, text)
      for line in dir:read("latest/" .. file):gmatch "[^\n]+" do
        for field in pairs(json.decode(line)) do assert.truthy(text:find("`" .. field .. "`", 1, true), field) end
      end
    end
    check("verdict.json", page:section "verdict.json")
    check("history.jsonl", page:section "history.jsonl")
    -- The fields of a `send` record depend on the type of the Raft message, so recording.md omits these fields.
    local recording <const> = page:section("trace.jsonl"):gsub("\n{[^\n]+", "")
    for line in dir:read("latest/trace.jsonl"):gmatch "[^\n]+" do
      local record <const> = json.decode(line)
      assert.truthy(recording:find("| `" .. record.kind .. "` |", 1, true), record.kind)
      for field in pairs(record.kind == "send" and {} or record) do
        assert.truthy(recording:find("`" .. field .. "`", 1, true), field)
      end
    end
  end)

  it("names all features that a scenario can require", function()
    local rows <const> = features()
    for feature in pairs(worlds.features) do assert.truthy(rows[feature], feature) end
  end)
end)
