--- The laboratory: `kvserver --lab [SCENARIO.lua]`. It serves a local web page that controls a simulated cluster.
--
-- The page sends each command as `POST /do`, such as {"do":"step"}. The first line of the response is a JSON object
-- with the new state of the session (kvserver.scenario.lab.session). The other lines are the new records of the
-- recording (manual/reference/recording.md). The simulation runs only during a request, so an idle laboratory uses no
-- processor time.
--
-- Each command increments the revision number of the session, and the response contains the new number. If a request
-- does not carry the newest revision, the response contains the whole recording. This happens if the page was just
-- loaded, or if another page has sent a command.
local diagnostics = require "kvserver.base.diagnostics"
local EXIT = require "kvserver.base.exit_codes"
local httpserver = require "kvserver.httpserver"
local json = require "kvserver.json"
local program = require "kvserver.program"
local script_file = require "kvserver.base.script_file"
local session = require "kvserver.scenario.lab.session"
local ui = require "kvserver.ui"

local M = {}

local SEED <const> = 1
local RUN_MS_MAX <const> = 10000

--- The lessons, in order. lua/lessons has a scenario for each of them. The first lesson only starts a
-- cluster, and has no task for the reader.
M.lessons = {
  "cluster", "election", "replication", "partition", "repair", "commit", "stale_read", "snapshots", "members",
}

local TYPES <const> = {
  html = "text/html; charset=utf-8", css = "text/css; charset=utf-8", js = "text/javascript; charset=utf-8",
  svg = "image/svg+xml",
}
local HEADERS <const> = "X-Content-Type-Options: nosniff\r\nReferrer-Policy: no-referrer\r\n"
  .. "Content-Security-Policy: default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'\r\n"

local Lab = {}
Lab.__index = Lab

-- ---- scenarios ----

local function text_of_lesson(name)
  for _, known in ipairs(M.lessons) do
    if name == known then return program.lua_text("lessons." .. name) end
  end
end

-- Replaces the session. If the new session cannot be opened, restarts the old scenario.
local function open_session(self, source, seed)
  local old <const> = self.session
  if old then old:close() end
  local new <const>, why = session.open { text = source.text, name = source.name, only = source.only, seed = seed }
  if new then
    self.source, self.session = source, new
    return true
  end
  if old then open_session(self, self.source, old.seed) end
  return nil, why
end

--- Creates a laboratory.
-- @tparam table source the `text` and `name` of the scenario file. For a lesson, `lesson` is the name of the lesson
-- @tparam[opt] integer seed
-- @return the laboratory, a `<close>` value; or nil and an error message
function M.new(source, seed)
  local self = setmetatable({ revision = 0, file = not source.lesson and source or nil }, Lab)
  local ok <const>, why = open_session(self, source, seed)
  if not ok then return nil, why end
  self.scenarios = self.file and self.session.scenarios
  return self
end

--- Returns the scenario of a lesson.
function M.lesson(name)
  local text <const> = text_of_lesson(name)
  return text and { text = text, name = name .. ".lua", lesson = name }
end

function Lab:close()
  self.session:close()
end

Lab.__close = Lab.close

-- ---- commands ----

local COMMANDS <const> = {
  look = function() return true end,
  preview = function(lab) return lab.session.event > 0 or lab.session:preview() end,
  step = function(lab) return lab.session:step() end,
  back = function(lab) return lab.session:go(math.max(0, lab.session.event - 1)) end,
  go = function(lab, command)
    local event <const> = math.tointeger(command.event)
    if not event or event < 0 then return nil, "event: expected a number" end
    return lab.session:go(event)
  end,
  run = function(lab, command)
    local ms <const> = tonumber(command.ms)
    if not ms or ms <= 0 or ms > RUN_MS_MAX then
      return nil, ("ms: expected a number above 0 and at most %d"):format(RUN_MS_MAX)
    end
    return lab.session:run_for(ms)
  end,
  jump = function(lab, command) return lab.session:jump(command.kind) end,
  act = function(lab, command) return lab.session:act(command) end,
  undo = function(lab) return lab.session:undo() end,
  restart = function(lab, command)
    return open_session(lab, lab.source, math.tointeger(command.seed) or lab.session.seed)
  end,
  scenario = function(lab, command) -- opens a scenario of the file
    local only <const> = lab.file and lab.scenarios[math.tointeger(command.number)]
    if not only then return nil, "number: expected the number of a scenario in the opened file" end
    return open_session(lab, { text = lab.file.text, name = lab.file.name, only = only }, SEED)
  end,
  lesson = function(lab, command)
    local source <const> = M.lesson(command.name)
    if not source then return nil, "name: expected one of " .. table.concat(M.lessons, ", ") end
    return open_session(lab, source, SEED)
  end,
}

local function marks(lines)
  local list = {}
  for _, line in ipairs(lines) do
    if line.is_mark then list[#list + 1] = { at = line.at, text = line.text } end
  end
  return json.array(list)
end

local function done_by_hand(one)
  local list = {}
  for i, action in ipairs(one.actions) do
    list[i] = { event = action.event, at = action.at, text = action.text }
  end
  return json.array(list)
end

-- Returns the comment at the beginning of a file, without its examples (which are indented).
local function first_comment(text)
  local lines = {}
  for line in text:gmatch "([^\n]*)\n" do
    local comment <const> = line:match "^%-%-+ ?(.*)$"
    if not comment then break end
    if not comment:find "^    " then lines[#lines + 1] = comment end
  end
  return table.concat(lines, "\n")
end

-- Returns the data that the page shows beside the diagram.
local function state_of(self)
  local one <const> = self.session
  local result <const>, options <const> = one.result, one.declared.options
  return {
    revision = self.revision, event = one.event, at = one.at, seed = one.seed, nodes = one.nodes,
    name = one.declared.name, text = options.text or first_comment(one.text),
    task = options.task, lesson = self.source.lesson,
    file = self.file and self.file.name, scenarios = self.scenarios,
    marks = marks(one.lines), actions = done_by_hand(one),
    verdict = result and result.verdict, why = result and result.why,
  }
end

--- Executes a command that the page has sent.
-- @tparam table command `do` (a name in COMMANDS), the command's arguments, and `revision` (the last revision number
-- that the page has received)
-- @treturn table the state of the session
-- @treturn string the new records, one per line
function Lab:execute(command)
  local before <const>, execute <const> = self.session, COMMANDS[command["do"]]
  local ok, why = nil, "do: expected look, preview, step, back, go, run, jump, act, undo, restart, scenario or lesson"
  if execute then ok, why = execute(self, command) end
  local is_current <const> = command.revision == self.revision and self.session == before
  self.revision = self.revision + 1
  local records <const>, truncated = self.session:take_records(not is_current)
  local state <const> = state_of(self)
  state.truncated, state.message = truncated, not ok and why or nil
  return state, records
end

-- ---- the server ----

local function respond(self, request)
  local exchange <const> = request.exchange
  if request.method == "POST" and request.path == "/do" then
    local command <const> = json.decode(request.body)
    if type(command) ~= "table" then return exchange:reply(400, "text/plain", "expected a JSON object", HEADERS) end
    local state <const>, records = self:execute(command)
    return exchange:reply(200, "application/jsonl; charset=utf-8", json.encode(state) .. "\n" .. records, HEADERS)
  end
  if request.path == "/scenario.lua" then
    return exchange:reply(200, "text/plain; charset=utf-8", self.session:save(),
      HEADERS .. 'Content-Disposition: attachment; filename="scenario.lua"\r\n')
  end
  local name <const> = request.path == "/" and "lab.html" or request.path:match "^/([%w_.-]+)$"
  local text <const> = name and ui.read(name)
  if not text then return exchange:reply(404, "text/plain", "there is no such file; the page is at /", HEADERS) end
  return exchange:reply(200, TYPES[name:match "%.(%l+)$"] or "application/octet-stream", text, HEADERS)
end

--- Serves the page until the program is interrupted.
-- @tparam ?string path the path of a scenario; nil: the first lesson, which only starts a cluster
-- @tparam ?integer seed
function M.run(path, seed)
  local source
  if path then
    local text <const>, why = script_file.read(path)
    if not text then
      diagnostics.error("kvserver: --lab: " .. why)
      os.exit(EXIT.FAILED, true)
    end
    source = { text = text, name = path }
    script_file.search_beside(path)
  end
  program.end_on_interrupt()
  local lab <close>, why = M.new(source or M.lesson "cluster", seed)
  if not lab then
    diagnostics.error("kvserver: --lab: " .. why)
    os.exit(EXIT.FAILED, true)
  end
  local server <close> = assert(httpserver.open {})
  io.stdout:setvbuf "line"
  print(("kvserver laboratory ready on http://127.0.0.1:%d"):format(server:port()))
  while true do respond(lab, server:accept()) end
end

return M
