--- Runs three nodes on this machine until Ctrl-C. `make run` starts this script. HOST is the address of the nodes
-- (default: 127.0.0.1). DIR is the data directory (default: ./kvdata-cluster). OPTIONS, such as --log-level warn, are
-- passed to every node.
--
-- The nodes log to files in a temporary directory, which is removed at the end unless there was an error. The terminal
-- shows errors, new leaders and nodes that exit. With --log-level or --log-format, it shows the whole log, too.
--
--     kvserver --script scenarios/cluster.lua [HOST] [--data DIR | --memory] [OPTIONS]
local cluster = require "kvserver.cluster"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local POLL_MS <const> = 100
local ROUTINE_LEVELS <const> = { debug = true, info = true, warn = true }

local GUIDE <const> = [[

Three nodes are running: NODES. The leader is LEADER.
KEEPING The logs are in LOGS.
Open http://LEADING/ui/ in a browser, or try in another terminal:
  KVCTL put greeting hello --endpoints FOLLOWER
  KVCTL get greeting --endpoints FOLLOWER
  KVCTL status --endpoints FOLLOWER
  curl -L -X PUT http://FOLLOWER/kv/greeting -d '{"value":"hello"}'   # -L follows the redirect to the leader
  curl http://LEADING/kv/greeting
  kill -9 PID                                                      # kills the leader; another node takes over
  AGAIN &
kvctl.md in the manual describes all commands, and http-api.md all requests. Ctrl-C stops the nodes.
]]

local function stop_signal()
  local stopped = task.event()
  for _, name in ipairs { "sigint", "sigterm" } do
    uv.new_signal():start(name, function() stopped:set() end)
  end
  return stopped
end

-- Returns the path of the kvctl beside this program; a relative one if it is below the working directory.
local function kvctl()
  local path <const>, here <const> = process.self():match "^.*/" .. "kvctl", uv.cwd() .. "/"
  return texts.shell_word(path:sub(1, #here) == here and path:sub(#here + 1) or path)
end

local function print_guide(nodes, leader)
  local follower = nodes.ids[1] == leader and nodes.ids[2] or nodes.ids[1]
  local addresses = {}
  for i, id in ipairs(nodes.ids) do addresses[i] = nodes.addresses[id] end
  print((GUIDE:gsub("%u%u%u+", {
    NODES = table.concat(addresses, ", "),
    KEEPING = nodes.data and ("The data is in %s."):format(nodes.data) or "The data is in memory.",
    LOGS = nodes.logs,
    KVCTL = kvctl(),
    LEADER = leader,
    LEADING = nodes.addresses[leader],
    FOLLOWER = nodes.addresses[follower],
    PID = tostring(nodes.processes[leader].pid),
    AGAIN = nodes:command(leader),
  })))
end

-- Removes --data from the arguments and returns the data directory. Returns nil if --memory is given.
local function data_directory(arguments)
  for i, argument in ipairs(arguments) do
    if argument == "--memory" then return nil end
    if argument == "--data" then
      table.remove(arguments, i)
      return table.remove(arguments, i)
    end
  end
  return "kvdata-cluster"
end

local function has_log_option(arguments)
  for _, argument in ipairs(arguments) do
    if argument:find "^%-%-log%-" then return true end
  end
  return false
end

-- Follows the log files in a directory. `term` is that of the last announced leader; nil until the guide is printed.
local Logs = {}
Logs.__index = Logs

local function follow_logs(directory, shows_all)
  return setmetatable({ directory = directory, shows_all = shows_all, offsets = {} }, Logs)
end

-- A line without a level is the message of a node that cannot start, or the report of a crash.
function Logs:show_line(id, line)
  if self.shows_all then
    io.stderr:write(line, "\n")
  elseif not ROUTINE_LEVELS[line:match "^ts=%S+ level=(%a+) "] then
    io.stderr:write(id, ": ", line, "\n")
    self.has_errors = true
  end
  local leader, term = line:match "^ts=%S+ level=info module=raft event=leader_known leader=(%S+) term=(%d+)"
  if leader and self.term and tonumber(term) > self.term then
    self.term = tonumber(term)
    print(("%s is the new leader, in term %d."):format(leader, self.term))
  end
end

-- Shows the complete lines that the nodes have logged since the last call.
function Logs:show_new_lines()
  local names = files.names(self.directory)
  table.sort(names)
  for _, name in ipairs(names) do
    local id = name:match "^(n%d)%.log$"
    local file <close> = id and io.open(self.directory .. "/" .. name)
    if file then
      local offset = file:seek("set", self.offsets[id])
      for line in file:read("a"):gmatch "([^\n]*)\n" do
        offset = offset + #line + 1
        self:show_line(id, line)
      end
      self.offsets[id] = offset
    end
  end
end

function Logs:__close()
  self.term = nil -- nodes that stop hand the leadership to each other
  self:show_new_lines()
  if self.has_errors then
    io.stderr:write(("The logs remain in %s.\n"):format(self.directory))
  else
    files.remove_tree(self.directory)
  end
end

-- Reports each node that has exited, once. `reported` is the set of the nodes that were reported before.
local function show_exits(nodes, reported)
  for _, id in ipairs(nodes.ids) do
    local ended = not reported[id] and nodes.processes[id]:wait(0)
    if ended then
      reported[id] = true
      if ended.signal ~= 0 then
        print(("%s was killed by signal %d."):format(id, ended.signal))
      else
        print(("%s has exited with code %d."):format(id, ended.code))
      end
    end
  end
end

-- Runs the nodes until a signal arrives. Returns the reason if they did not start, and otherwise nil.
local function run(host, data, options)
  local stopped = stop_signal()
  local logs <close> = follow_logs(files.make_temporary "logs", has_log_option(options))
  local ok, started = pcall(cluster.start, { host = host, data = data, options = options, logs = logs.directory })
  if not ok then return tostring(started) end
  local nodes <close> = started
  local leader, term = nodes:wait_leader()
  logs:show_new_lines()
  print_guide(nodes, leader)
  logs.term = term

  local reported = {}
  repeat
    show_exits(nodes, reported)
    logs:show_new_lines()
  until stopped:wait(POLL_MS)
  nodes:stop(table.unpack(nodes.ids))
end

io.stdout:setvbuf "line"
local host = arg[1] and not arg[1]:find("^%-") and table.remove(arg, 1) or "127.0.0.1"
local data = data_directory(arg)
local failure = run(host, data, table.move(arg, 1, #arg, 1, {}))
if failure then
  local cause = failure:match "cluster%.start: ([^\n]*)"
    or ("see the log lines above. Ports 7001 to 7003 on %s must be free"):format(host)
  io.stderr:write(("The nodes did not start; %s.\n"):format(cause))
  os.exit(1, true)
end
