--- Programs without processes, for the specs of the report. Their requests go to the leader, and enter the recording
-- as those of a real program do, but in virtual time.
--
--     local start = scripted.starter(c)
--     local app = start "app.py"
--     app:lose("PUT", "/kv/count", { value = "1" })
--     app:fail(1)
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local traffic = require "kvserver.scenario.history.traffic"

local M = {}

local Program = {}
Program.__index = Program

local function note(self, kind, fields)
  fields.client = self.name
  self.c.world:note(kind, fields)
end

--- Returns a function that takes a name, and starts a program.
function M.starter(c)
  local recorder <const> = traffic.new(c)
  c:wait_leader()
  return function(name)
    local self <const> = setmetatable({ c = c, recorder = recorder, name = name, shared = { count = 0 } }, Program)
    note(self, "program", { state = "running", text = name .. " starts" })
    return self
  end
end

--- Returns a child process, which has the same methods.
function Program:child(name, pid)
  return setmetatable({ process = { name = name, pid = pid } }, { __index = self })
end

local function exchange(self, fault, method, target, body, headers)
  local node <const>, shared <const> = self.c:wait_leader(), self.shared
  shared.count = shared.count + 1
  body = type(body) == "table" and json.encode(body) or body
  local entry <const> = self.recorder:begin {
    client = self.name, process = self.process, node = node.id, number = shared.count, method = method, target = target,
    headers = headers, body = body,
  }
  local response <const> = assert(self.c.world:http(node.id, method, target, { headers = headers, body = body }))
  entry:finish(response, fault)
  if fault then
    shared.story = ("request %d, %s %s, was applied and its response was lost"):format(shared.count, method, target)
    note(self, "request_fault", { fault = fault, operations = { entry.operations[1].id }, text = shared.story })
  end
  kv.sleep "1ms"
  return json.decode(response.body)
end

--- Takes the method, the target, the body and the headers of a request. Returns the decoded response.
function Program:send(...)
  return exchange(self, nil, ...)
end

--- Like `send`, with the fault lose_response.
function Program:lose(...)
  exchange(self, "lose_response", ...)
end

--- Writes lines to stderr.
function Program:print(...)
  for _, text in ipairs { ... } do note(self, "output", { stream = "stderr", text = text }) end
end

--- Exits with a code, and fails the scenario. This must be the last step of the scenario.
function Program:fail(code)
  note(self, "program", { state = "ended", text = ("%s exits with %d"):format(self.name, code) })
  local story <const> = self.shared.story and self.shared.story .. "; then " or ""
  self.c.world:fail { failed = ("%s%s exited with %d"):format(story, self.name, code), client = self.name }
end

return M
