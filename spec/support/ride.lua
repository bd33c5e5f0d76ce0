--- Runs three durable nodes of kvserver or etcd under the load of spec/clients/ride.go.
--
--     local run <close> = ride.start { load = { program } }
--     run:stop(run:leader(), "sigkill")
--     local counts = run:ask "finish"
local clients = require "spec.support.clients"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local json = require "cjson"
local process = require "kvserver.process"
local task = require "kvserver.task"

local M = {}

local NODES <const> = 3
local SNAPSHOT_ENTRIES <const> = "200"
local POLL_MS <const> = 50
local LOG_TAIL_BYTES <const> = 3000

local function joined(first, second)
  return table.move(second, 1, #second, #first + 1, { table.unpack(first) })
end

local function command_line(self, node)
  local id <const>, url <const> = "n" .. node, "http://" .. self.addresses[node]
  if not self.etcd then
    return {
      process.self(), "--id", id, "--data", id, "--snapshot-threshold", SNAPSHOT_ENTRIES,
      "--peers", ("n1=%s,n2=%s,n3=%s"):format(table.unpack(self.addresses)),
    }
  end
  local function peer(number) return ("http://%s:%d"):format(self.host, 7100 + number) end
  return {
    clients.ETCD, "--name", id, "--snapshot-count", SNAPSHOT_ENTRIES,
    "--listen-client-urls", url, "--advertise-client-urls", url,
    "--listen-peer-urls", peer(node), "--initial-advertise-peer-urls", peer(node),
    "--initial-cluster", ("n1=%s,n2=%s,n3=%s"):format(peer(1), peer(2), peer(3)),
  }
end

local function await(self, node, what, condition)
  return task.wait_until(function() return condition() or task.sleep(POLL_MS) and nil end, clients.TIMEOUT_MS)
    or error(("timeout while waiting for %s\n%s"):format(what, self.nodes[node].stderr:sub(-LOG_TAIL_BYTES)))
end

-- Returns the decoded body; nil after an error.
local function request(self, node, line, body)
  local response <const> = clients.ask(self.addresses[node], line, body)
  return response.status == 200 and json.decode(response.body) or nil
end

local Run = {}
Run.__index = Run

--- Starts a node, and does not wait for it.
-- @tparam integer node 1, 2 or 3
function Run:spawn(node)
  self.nodes[node] = process.spawn { args = joined(command_line(self, node), self.options), cwd = self.home.path }
end

--- Waits until all nodes have caught up, and then until the load has made progress.
function Run:settle()
  for node = 1, NODES do
    await(self, node, "a read", function() return request(self, node, "POST /v3/kv/range", '{"key":"YQ=="}') end)
  end
  if self.load then self:ask "settle" end
end

--- Sends a signal to a node, and waits for its end.
-- @tparam integer node
-- @tparam string signal "sigterm" or "sigkill"
function Run:stop(node, signal)
  self.nodes[node]:kill(signal)
  local ended <const> = assert(self.nodes[node]:wait(clients.TIMEOUT_MS))
  assert(self.etcd or signal == "sigkill" or ended.code + ended.signal == 0, ended.stderr:sub(-LOG_TAIL_BYTES))
end

--- Waits until a node is the leader.
-- @treturn integer
function Run:leader()
  return await(self, 1, "a leader", function()
    for node = 1, NODES do
      local status <const> = request(self, node, "POST /v3/maintenance/status", "{}")
      if status and status.leader == status.header.member_id then return node end
    end
  end)
end

--- Sends a command to the load, and waits for its end.
-- @tparam string ... the words of the command
-- @treturn {[string]=number} the counts so far; what has not happened is missing
function Run:ask(...)
  self.commands = self.commands + 1
  self.load:write(table.concat({ ... }, " ") .. "\n")
  return json.decode((self.load:wait_line(self.commands .. " (%b{})\n", clients.TIMEOUT_MS)))
end

--- Returns the distinct harms that the load has reported, with their causes.
-- @treturn string
function Run:harms()
  local seen <const>, lines <const> = {}, {}
  for line in self.load.stderr:gmatch "ride: ([^\n]*)" do
    local kind <const> = line:gsub("%d+", "")
    if not seen[kind] then seen[kind], lines[#lines + 1] = true, line end
  end
  return table.concat(lines, "\n")
end

--- Raises an error unless all watches and waits have continued, and no write or session was harmed.
-- @tparam {[string]=number} counts the result of the command "finish"
function Run:assert_unharmed(counts)
  local report <const> = json.encode(counts) .. "\n" .. self:harms()
  assert(counts.complete_watches == 300 and counts.served_waiters == 10, report)
  for _, name in ipairs {
    "doubled_writes", "lost_writes", "ended_watches", "ended_waits", "second_holders", "lost_sessions",
  } do
    assert(not counts[name], report)
  end
end

function Run:__close()
  if self.load then self.load:destroy() end
  for _, node in ipairs(self.nodes) do node:destroy() end
  self.home:remove()
end

--- Starts the nodes and the load. Then waits until each node of kvserver has a snapshot that is newer than the watches.
-- @tparam table spec
-- @tparam {string,...} spec.load the program of ride.go, and its options
-- @tparam[opt] {string,...} spec.options further options of the nodes
-- @tparam[opt] boolean spec.etcd true: the nodes are etcd's
-- @treturn table a `<close>` value with the lists `addresses` and `nodes` (handles of kvserver.process)
function M.start(spec)
  local self <const> = setmetatable({
    etcd = spec.etcd, options = spec.options or {}, host = cluster.own_host(), home = directory.new(),
    addresses = {}, nodes = {}, commands = 0,
  }, Run)
  for node = 1, NODES do self.addresses[node] = ("%s:%d"):format(self.host, 7000 + node) end
  for node = 1, NODES do self:spawn(node) end
  self:settle()
  self.load = process.spawn { args = joined(spec.load, self.addresses), keeps_stdin = true }
  self:settle()
  for node = 1, self.etcd and 0 or NODES do
    await(self, node, "a snapshot", function()
      local status <const> = request(self, node, "GET /status")
      self.start_index = self.start_index or status and status.commit_index
      return status and status.snapshot_index > self.start_index
    end)
  end
  return self
end

return M
