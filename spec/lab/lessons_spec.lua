-- Solves the tasks in the laboratory's lessons. The specs send the same commands as a reader who uses the page.
local effort = require "spec.support.effort"
local laboratory = require "kvserver.scenario.lab"
local saved_scenario = require "spec.support.saved_scenario"

local RUN_MS <const> = 20
local RUNS_MAX <const> = 3000 -- maximum number of `run` commands while the spec waits for a condition

local Reader = {}
Reader.__index = Reader

function Reader:__close()
  self.lab:close()
end

local function open(lesson, seed)
  local self = setmetatable({ lab = assert(laboratory.new(laboratory.lesson(lesson), seed)) }, Reader)
  self:send { ["do"] = "look" }
  return self
end

function Reader:send(command)
  command.revision = self.state and self.state.revision
  self.state = self.lab:execute(command)
  return self.state
end

function Reader:act(act, fields)
  local command = { ["do"] = "act", act = act }
  for name, value in pairs(fields) do command[name] = value end
  assert.is_nil(self:send(command).message)
end

-- Runs for RUN_MS, or until the next explanation. A single `run` returns earlier if the machine stalls, and the reader
-- would then act at another moment.
function Reader:run()
  local aim <const>, told <const> = self.state.at + RUN_MS, #self.state.marks
  repeat
    assert.is_nil(self:send({ ["do"] = "run", ms = aim - self.state.at }).message)
  until self.state.at >= aim or #self.state.marks > told or self.state.verdict
end

function Reader:run_until(what, holds)
  for _ = 1, RUNS_MAX do
    if holds(self) then return end
    self:run()
  end
  error(("%s: this did not happen, event %d, %s"):format(what, self.state.event, self.state.why or "no verdict"), 0)
end

-- Runs the cluster until the lesson has shown `count` explanations. Returns the last explanation.
function Reader:run_until_told(count)
  self:run_until("explanation " .. count, function() return #self.state.marks >= count or self.state.verdict end)
  return assert(self.state.marks[count], self.state.why).text
end

function Reader:leader()
  self:run_until("an election", function() return self.lab.session.cluster.world:leader() end)
  return (self.lab.session.cluster.world:leader())
end

-- Returns the running nodes except the given one.
function Reader:others(id)
  local list = {}
  for _, node in ipairs(self.lab.session.cluster:nodes()) do
    if node.id ~= id and node:state() == "up" then list[#list + 1] = node.id end
  end
  return list
end

function Reader:put(node, value)
  self:act("put", { node = node, key = "a", value = value })
end

local SOLUTIONS <const> = {
  election = function(reader)
    reader:run_until_told(1)
    reader:act("kill", { node = reader:leader() })
  end,
  replication = function(reader)
    local leader <const> = reader:leader()
    reader:put(leader, "1")
    reader:run_until_told(1)
    local others <const> = reader:others(leader)
    reader:act("kill", { node = others[1] })
    reader:put(leader, "2")
    reader:run_until_told(2)
    reader:act("kill", { node = others[2] })
    reader:put(leader, "3")
    reader:run_until_told(3)
    reader:act("start", { node = others[1] })
    reader:put(leader, "4")
  end,
  partition = function(reader)
    local old <const> = reader:leader()
    reader:act("isolate", { node = old })
    reader:run_until_told(1)
    reader:put(reader:leader(), "1")
    reader:put(old, "2")
    reader:run_until_told(2)
    reader:act("heal", {})
  end,
  repair = function(reader)
    local old <const> = reader:leader()
    reader:act("isolate", { node = old })
    reader:put(old, "1")
    reader:run_until_told(1)
    reader:act("heal", {})
  end,
  commit = function(reader)
    reader:run_until_told(1)
    local leader <const>, other = reader:run_until_told(2):match "kill (n%d), start (n%d)"
    reader:act("kill", { node = leader })
    reader:act("start", { node = other })
  end,
  stale_read = function(reader)
    local old <const> = reader:leader()
    reader:put(old, "1")
    reader:run_until("a write", function() return reader.lab.session.cluster.history[1].outcome == "ok" end)
    reader:act("isolate", { node = old })
    reader:run_until("another leader", function()
      local leader <const> = reader.lab.session.cluster.world:leader()
      return leader and leader ~= old
    end)
    reader:put(reader:leader(), "2")
    reader:run_until_told(1)
    reader:act("get", { node = old, key = "a", stale = true })
    reader:run_until_told(2)
    reader:act("get", { node = old, key = "a" })
  end,
  snapshots = function(reader)
    local leader <const> = reader:leader()
    reader:act("kill", { node = reader:others(leader)[1] })
    local away <const> = reader:run_until_told(1):match "^n%d"
    reader:act("put_many", { node = leader, key = "a", value = "1", count = 200 })
    reader:run_until_told(2)
    reader:act("start", { node = away })
  end,
  members = function(reader)
    reader:leader()
    reader:act("join", { node = "n4" })
    reader:act("leave", { node = reader:run_until_told(1):match "the leader, (n%d)" })
  end,
}

describe("the lesson", function()
  for number, name in ipairs(laboratory.lessons) do
    if number > 1 then
      it(name .. " can be solved, and its saved run passes #long", function()
        for seed = 1, effort.choose(1, 5) do
          local reader <close> = open(name, seed)
          SOLUTIONS[name](reader)
          reader:run_until("the end", function() return reader.state.verdict end)
          assert.same({ seed, "pass" }, { seed, reader.state.verdict }, reader.state.why)
          local text <const> = reader.lab.session:save()
          reader.lab:close()
          local result <const> = saved_scenario.run(text)
          assert.same({ seed, "pass" }, { seed, result.verdict }, result.why)
          result.cluster:destroy()
        end
      end)
    end
  end
end)
