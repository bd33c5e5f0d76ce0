--- Real programs in a scenario. They reach the cluster through ports of the scenario, so their requests enter the
-- history, and can suffer faults (kvserver.scenario.verbs.fault). src/manual/testing-programs.md is the guide.
local failure = require "kvserver.world.failure"
local fault = require "kvserver.scenario.verbs.fault"
local mistake = require "kvserver.base.mistake"
local outputs = require "kvserver.scenario.program.output"
local owners = require "kvserver.scenario.program.owners"
local ports = require "kvserver.scenario.program.ports"
local processes = require "kvserver.world.processes"
local relay = require "kvserver.scenario.program.relay"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"
local traffic = require "kvserver.scenario.history.traffic"
local uv = require "luv"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local Program = {}
Program.__index = Program

local WAIT_WITHIN <const>, STOP_WITHIN <const> = "60s", "10s"
local SHOWN_TESTS <const> = 5 -- of a program that fails
-- Settings of the user's shell that would lead a program away from the scenario's cluster.
local REMOVED <const> = {
  "KVSERVER_CA", "CONSUL_HTTP_TOKEN_FILE", "CONSUL_HTTP_SSL", "ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY",
  "ETCDCTL_DISCOVERY_SRV", "ETCDCTL_USER", "ETCDCTL_PASSWORD", "KVSERVER_CLIENT_CERT", "KVSERVER_CLIENT_KEY",
}

-- ---- the programs of a cluster ----

local function running(all)
  local list <const> = {}
  for _, program in ipairs(all.list) do
    if not program.code then list[#list + 1] = program end
  end
  return list
end

-- Returns the program that has opened a connection, and its process if that is known.
local function sender_of(all, tcp)
  local candidates <const> = running(all)
  local program <const>, process <const> = owners.find(candidates, tcp)
  if program then return program, process end
  return #candidates < 2 and (candidates[1] or all.list[#all.list]) or all.outside
end

-- A simulation follows the wall clock while a program can notice the difference. Before the first program, the ports
-- are open for a program that the user starts.
local function update_clock(all)
  local follows = #all.list == 0
  for _, program in ipairs(running(all)) do follows = follows or program.pauses == 0 or program.keeps_time == true end
  all.cluster.world:follow_wall_clock(follows)
end

-- Returns a message if the scenario has seen nothing of any of its programs.
local function doubt(all)
  for _, program in ipairs(all.list) do
    if program.requests_count > 0 or program.code or program.is_killed then return nil end
  end
  return all.list[1] and all.list[1].name .. " had neither sent a request nor ended; wait for it with program:wait()"
end

local function programs_of(cluster)
  if cluster.programs then return cluster.programs end
  cluster:need "kvserver"
  local all <const> = { cluster = cluster, list = {}, outside = fault.sender "outside" }
  local recorder <const>, faults <const> = traffic.of(cluster), fault.of(cluster)
  all.ports = ports.open(cluster, function(node, tcp)
    local sender <const>, process <const> = sender_of(all, tcp)
    relay.start({
      world = cluster.world, node = node, sender = sender, process = process, ports = all.ports, recorder = recorder,
      faults = faults,
    }, tcp)
  end)
  cluster:at_end(function()
    all.doubt = doubt(all) or false -- before the programs are killed
    for _, program in ipairs(running(all)) do program:kill() end
  end)
  cluster:add_doubt(function() return all.doubt == nil and doubt(all) or all.doubt end)
  cluster:on_destroy(function()
    for _, program in ipairs(all.list) do program.processes:destroy() end
    all.ports:close()
  end)
  cluster.programs = all
  update_clock(all)
  return all
end

--- Returns the addresses at which programs, kvserver.client and kvserver.httpclient reach the nodes. A simulation then
-- follows the wall clock, so its seed does not repeat the run; with c:connect, it does. The addresses are served only
-- while the scenario waits, so start a program with c:program, not with os.execute.
-- @verb c:endpoints()
-- @treturn {string,...} HOST:PORT for each node, in the order of c:nodes()
function M.endpoints(cluster)
  cluster.world.hosting:take_waits()
  return programs_of(cluster).ports:addresses()
end

-- ---- starting ----

-- Returns a name such as "app.py" for `python3 app.py`, which no other program has.
local function name_of(all, spec)
  local name = spec.name
  for _, word in ipairs(spec) do name = name or tostring(word):match "^[%w_./-]-([%w_][%w_.-]*%.%a%w?%w?)$" end
  name = name or tostring(spec[1]):match "([^/]+)/*$" or "program"
  local taken <const>, unique, count = {}, name, 1
  for _, other in ipairs(spec.name and running(all) or all.list) do taken[other.name] = true end
  if spec.name and taken[name] then mistake.raise(("c:program: name: %s is already running"):format(name)) end
  while taken[unique] do
    count = count + 1
    unique = ("%s-%d"):format(name, count)
  end
  return unique
end

local function environment_of(all, spec)
  local addresses <const> = all.ports:addresses()
  local first <const> = addresses[(spec.via or all.cluster:leader() or all.cluster.list[1]).number]
  local urls <const> = { "http://" .. first }
  for _, address in ipairs(addresses) do urls[#urls + 1] = address ~= first and "http://" .. address or nil end
  local env <const> = {
    ETCDCTL_ENDPOINTS = table.concat(urls, ","),
    KVSERVER_URL = "http://" .. first, KVSERVER_ENDPOINTS = table.concat(addresses, ","), CONSUL_HTTP_ADDR = first,
    KVSERVER_TOKEN = spec.token or false, CONSUL_HTTP_TOKEN = spec.token or false,
    PYTHONUNBUFFERED = "1", -- the output of a program that is killed would be lost
  }
  for _, name in ipairs(REMOVED) do env[name] = false end
  for _, name in ipairs { "no_proxy", "NO_PROXY" } do
    local own <const> = os.getenv(name) or os.getenv(name:upper()) or os.getenv(name:lower()) or ""
    env[name] = own == "*" and own or own == "" and "127.0.0.1" or own .. ",127.0.0.1"
  end
  for name, value in pairs(spec.env or {}) do env[name] = value end
  return env
end

local function note(self, state, text)
  self.cluster.log("%s %s", self.name, text)
  self.world:note("program", { client = self.name, state = state, text = self.name .. " " .. text })
end

--- Returns the error that fails the scenario: what the faults did, and what the program did then.
-- @param program
-- @tparam string what the rest of a sentence that begins with the name of the program
-- @tparam ?string story what has happened before (default: the faults of this program)
-- @treturn table
function M.failure(program, what, story)
  story = story or fault.story(program)
  local lines <const> = { ("%s%s %s"):format(story and story .. "; then " or "", program.name, what) }
  if program.redirected then
    lines[#lines + 1] = ("its last write, %s, got a redirect to the leader (307)"):format(program.redirected)
  end
  local excerpt <const> = program.out:excerpt()
  local tests <const> = excerpt.tests or {}
  for i = 1, math.min(#tests, SHOWN_TESTS) do lines[#lines + 1] = "failed test: " .. tests[i] end
  if #tests > SHOWN_TESTS then lines[#lines + 1] = ("and %d more"):format(#tests - SHOWN_TESTS) end
  for _, line in ipairs(excerpt.lines) do lines[#lines + 1] = "| " .. line end
  return { failed = table.concat(lines, "\n"), client = program.name }
end

local function on_end(self, code)
  self.code, self.is_killable = code, false
  update_clock(self.all)
  if self.is_killed then return end
  note(self, "ended", ("exits with %d"):format(code))
  if code ~= 0 and not self.may_fail then self.world:fail(M.failure(self, ("exited with %d"):format(code))) end
end

--- Starts a command, such as your own program. It finds the cluster in the environment, as under --test. If it exits
-- with a code other than 0, the scenario fails. Its processes are killed when it exits, and at the end of the scenario.
-- @verb c:program{"python3", "app.py", name=, via=, env=, cwd=, token=, may_fail=false}
-- @tparam table cluster
-- @tparam table spec
-- @tparam string spec.name the name in the history and in the report (default: such as "app.py")
-- @tparam node spec.via the node of KVSERVER_URL and CONSUL_HTTP_ADDR (default: the leader)
-- @tparam table spec.env more environment variables; false removes one
-- @tparam string spec.cwd the working directory
-- @tparam string spec.token the secret of an access token, for KVSERVER_TOKEN and CONSUL_HTTP_TOKEN
-- @tparam boolean spec.may_fail true: any exit code is allowed
-- @return the program
function M.start(cluster, spec)
  if not spec[1] then mistake.raise 'c:program: expected a command, such as {"python3", "app.py"}' end
  if spec.cwd and (uv.fs_stat(spec.cwd) or {}).type ~= "directory" then
    mistake.raise("c:program: cwd: expected a directory, got " .. spec.cwd)
  end
  local all <const>, world <const> = programs_of(cluster), cluster.world
  local env <const> = environment_of(all, spec)
  local self <const> = setmetatable(fault.sender(name_of(all, spec)), Program)
  self.all, self.cluster, self.world, self.may_fail = all, cluster, world, spec.may_fail
  self.pauses, self.paused_ms, self.is_killable = 0, 0, true
  self.out = outputs.new(world, self.name,
    cluster.directory and ("%s/%s.log"):format(cluster.directory, (self.name:gsub("[^%w_.-]", "-"))))
  all.ports:update()
  self.processes = processes.start {
    args = table.move(spec, 1, #spec, 1, {}), env = env, cwd = spec.cwd,
    on_output = function(stream, bytes) world:post(function() self.out:add(stream, bytes) end) end,
    on_end = function(code) world:post(function() on_end(self, code) end) end,
  }
  table.insert(all.list, self)
  update_clock(all)
  note(self, "running", "starts")
  return self
end

-- ---- a program ----

--- Returns the time on the scenario's clock, without the pauses of a program.
-- @param self the program
-- @treturn number
function M.own_time(self)
  return (self.pauses > 0 and self.paused_at or self.world:now()) - self.paused_ms
end

--- Waits until the program has ended. If it is still running after `within`, the scenario fails. The time during which
-- the program is paused does not count.
-- @verb program:wait{within="60s"}
-- @treturn integer the exit code; 128 plus the number of a signal that has ended the program
function Program:wait(options)
  local within <const> = options and options.within or WAIT_WITHIN
  local deadline <const> = M.own_time(self) + texts.ms(within) + self.cluster.slack_ms
  self.world:wait_until(function() return self.code or M.own_time(self) >= deadline end, math.huge)
  if not self.code then failure.raise(M.failure(self, "did not end within " .. within)) end
  self.world:sleep(0) -- raises the failure of a program that has just ended
  return self.code
end

--- Returns whether the program has not ended yet.
-- @verb program:is_running()
-- @treturn boolean
function Program:is_running()
  return self.code == nil
end

--- Returns what the program has written to stdout and stderr, up to the last megabyte.
-- @verb program:output()
-- @treturn string
function Program:output()
  return self.out:text()
end

--- Suspends all processes of the program (SIGSTOP). While all programs are paused, a simulation runs at full speed, so
-- their own clocks see only a short pause.
-- @verb program:pause()
function Program:pause()
  self.pauses = self.pauses + 1
  if self.pauses > 1 then return end
  self.paused_at = self.world:now()
  self.processes:signal_all "sigstop"
  update_clock(self.all)
  note(self, "paused", "is paused")
end

--- Ends a pause.
-- @verb program:resume()
function Program:resume()
  if self.pauses == 0 then return end
  self.pauses = self.pauses - 1
  if self.pauses > 0 then return end
  self.paused_ms = self.paused_ms + self.world:now() - self.paused_at
  update_clock(self.all)
  self.processes:signal_all "sigcont"
  if not self.is_killed then note(self, "running", "resumes") end
end

--- Sends SIGTERM to the program, and waits as program:wait does. Any exit code is allowed.
-- @verb program:stop{within="10s"}
-- @treturn integer the exit code
function Program:stop(options)
  self.may_fail = true
  self.processes:terminate()
  while self.pauses > 0 do self:resume() end
  return self:wait { within = options and options.within or STOP_WITHIN }
end

--- Kills all processes of the program, as if its machine had failed.
-- @verb program:kill()
function Program:kill()
  if self.code then return end
  self.is_killed, self.is_killable = true, false
  self.processes:signal_all "sigkill"
  note(self, "ended", "is killed")
  while self.pauses > 0 do self:resume() end
  self:wait { within = STOP_WITHIN }
end

signature.methods(Program, "program:", verbs.program)

return M
