--- Runs three nodes on this machine until Ctrl-C. `make run` starts this script. HOST is the address of the nodes
-- (default: 127.0.0.1). DIR is the data directory (default: ./kvdata-cluster). OPTIONS, such as --log-level warn, are
-- passed to every node.
--
--     kvserver --script scenarios/cluster.lua [HOST] [--data DIR | --memory] [OPTIONS]
local cluster = require "kvserver.cluster"
local process = require "kvserver.process"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local GUIDE <const> = [[

Three nodes are running: NODES. The leader is LEADER. KEEPING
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
    KVCTL = kvctl(),
    LEADER = leader,
    LEADING = nodes.addresses[leader],
    FOLLOWER = nodes.addresses[follower],
    PID = tostring(nodes.processes[leader].pid),
    AGAIN = nodes:command(leader),
  })))
  io.stdout:flush()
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

local function start_nodes(host, data, options)
  local ok, nodes = pcall(cluster.start, { host = host, data = data, options = options, show_log = true })
  if ok then return nodes end
  io.stderr:write(("The nodes did not start; see the log lines above. Ports 7001 to 7003 on %s must be free.\n")
    :format(host))
  os.exit(1, true)
end

local stopped = stop_signal()
local host = arg[1] and not arg[1]:find("^%-") and table.remove(arg, 1) or "127.0.0.1"
local data = data_directory(arg)
local nodes <close> = start_nodes(host, data, table.move(arg, 1, #arg, 1, {}))
print_guide(nodes, (nodes:wait_leader()))
stopped:wait()
nodes:stop(table.unpack(nodes.ids))
