-- Tests the server of the laboratory: its files, its commands, and who can use it.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local process = require "kvserver.process"

local START_MS <const> = 20000
local END_MS <const> = 5000

local Lab = {}
Lab.__index = Lab

local function open(...)
  local self = setmetatable({ process = process.spawn { args = { process.self(), "--lab", ... }, stderr = "inherit" } },
    Lab)
  self.url = self.process:wait_line("ready on (http://127%.0%.0%.1:%d+)\n", START_MS)
  self.client = client.connect(self.url)
  return self
end

function Lab:__close()
  self.process:kill "sigterm"
  self.process:wait(END_MS)
  self.client:close()
end

-- Sends a command. Returns the state and the records (a list of lines). If the command is refused, returns the HTTP
-- response instead.
function Lab:send(command, headers)
  local response <const> = assert(self.client:http("POST", "/do", { body = json.encode(command), headers = headers }))
  if response.status ~= 200 then return response end
  local first <const>, rest = response.body:match "^([^\n]*)\n(.*)$"
  local lines = {}
  for line in rest:gmatch "[^\n]+" do lines[#lines + 1] = line end
  return json.decode(first), lines
end

describe("kvserver --lab", function()
  it("serves the page, which loads nothing from other hosts", function()
    local lab <close> = open()
    local page <const> = lab.client:http("GET", "/")
    assert.matches("text/html", page.headers["content-type"])
    assert.matches("default-src 'self'", page.headers["content-security-policy"], 1, true)
    for file in page.body:gmatch '%l+="([%w.]+%.[jc]ss?)"' do
      assert.equal(200, lab.client:http("GET", "/" .. file).status, file)
    end
    assert.equal(404, lab.client:http("GET", "/../cli.lua").status)
  end)

  it("sends only the new records, or all records if the page has missed some", function()
    local lab <close> = open()
    local state <const>, all = lab:send { ["do"] = "look" }
    assert.equal(0, state.truncated)
    local next_state <const>, new = lab:send { ["do"] = "step", revision = state.revision }
    assert.same({ 1, nil }, { next_state.event, next_state.truncated })
    assert.is_true(#new > 0)
    local _, again = lab:send { ["do"] = "look", revision = state.revision }
    assert.equal(#all + #new, #again)
  end)

  it("tells the page which records to remove when the user goes back to an earlier event", function()
    local lab <close> = open "--seed=7"
    local state = lab:send { ["do"] = "go", event = 20 }
    state = lab:send { ["do"] = "go", event = 5, revision = state.revision }
    assert.same({ 5, 5, 7 }, { state.event, state.truncated, state.seed })
    state = lab:send { ["do"] = "restart" }
    assert.same({ 0, 7 }, { state.event, state.seed })
  end)

  it("opens a scenario, and refuses a file that contains no scenario", function()
    local dir <close> = directory.new()
    dir:write("empty.lua", "return 1")
    local result <const> = process.run { args = { process.self(), "--lab", dir.path .. "/empty.lua" } }
    assert.equal(1, result.code)
    assert.matches("empty.lua: expected a scenario", result.stderr, 1, true)
    local lab <close> = open "scenarios/stale_leader_read.lua"
    local state <const> = lab:send { ["do"] = "look" }
    assert.matches("^An old leader may not know yet", state.text)
    local names <const> = state.scenarios
    assert.same(
      { "an isolated leader answers no linearizable read", "a leader that was paused returns no stale value" },
      names)
    assert.equal(names[2], lab:send({ ["do"] = "scenario", number = 2 }).name)
  end)

  it("exits with an error if the path is a directory", function()
    local result <const> = process.run { args = { process.self(), "--lab", "scenarios" } }
    assert.equal(1, result.code)
    assert.equal("kvserver: --lab: scenarios: Is a directory\n", result.stderr)
  end)

  it("opens a scenario that begins with a #! line", function()
    local dir <close> = directory.new()
    dir:write("a.lua", "#!/usr/bin/env kvserver\nrequire('kvserver.scenario').scenario('a name', {}, function() end)\n")
    local lab <close> = open(dir.path .. "/a.lua")
    assert.equal("a name", lab:send({ ["do"] = "look" }).name)
  end)

  it("refuses cross-origin requests", function()
    local lab <close> = open()
    local refused <const> = lab:send({ ["do"] = "step" }, { Origin = "http://evil.example" })
    assert.equal(403, refused.status)
    assert.equal(0, lab:send({ ["do"] = "look" }).event)
  end)
end)
