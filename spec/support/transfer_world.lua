--- A cluster in this process and in virtual time, for the admin commands in kvserver.admin.transfer.
--
--     local w <close> = transfer_world.open()
--     w:import "a=1\n"
--     w:export { format = "csv" }   --> "key,value\na,1\n"
--
-- A spec may change spool.BLOCK_BYTES, sorter.RUN_BYTES, plan.ATOMIC_STEPS_MAX and link.open; closing the world
-- restores them.
local arguments = require "kvserver.base.arguments"
local assert = require "luassert"
local client = require "kvserver.client"
local commands = require "kvserver.admin.commands"
local common = require "kvserver.admin.commands.common"
local directory = require "spec.support.directory"
local export = require "kvserver.admin.transfer.export"
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local nodes = require "spec.support.nodes"
local plan = require "kvserver.admin.transfer.plan"
local remote = require "kvserver.tools.session.remote"
local sorter = require "kvserver.admin.transfer.sorter"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"

local M = {}

local RETRY_MS <const> = 600000

local World = {}
World.__index = World

--- Starts three nodes. The endpoints of the connection begin with a follower.
-- @tparam[opt] table options for the nodes
-- @return the world, a `<close>` value. Its field `warnings` has the messages for the user
function M.open(options)
  local cluster <const> = nodes.cluster(options)
  local leader <const>, others <const> = cluster:wait_leader()
  local self <const> = setmetatable({
    cluster = cluster, leader = leader, dir = directory.new(), warnings = {}, warn = arguments.warn,
    block_bytes = spool.BLOCK_BYTES, run_bytes = sorter.RUN_BYTES, open = link.open,
    atomic_steps = plan.ATOMIC_STEPS_MAX,
    endpoints = table.concat({ cluster.peers[others[1]], cluster.peers[leader], cluster.peers[others[2]] }, ","),
  }, World)
  self.node = assert(remote.new(self.endpoints, { client_id = true, retry_ms = RETRY_MS, token = false }))
  function arguments.warn(text) self.warnings[#self.warnings + 1] = text end
  return self
end

--- Imports a text, and returns the result.
function World:import(text, options)
  self.dir:write("in", text)
  return self:run("import", self.dir.path .. "/in", options)
end

--- Returns the text of an export.
function World:export(options)
  export.run(self.node, self.dir.path .. "/out", options)
  return self.dir:read "out"
end

--- Returns the index of the last entry in the leader's log.
function World:last_index()
  return self.cluster.servers[self.leader]:status().last_index
end

--- Asserts that an import and its dry run fail with this message, and write nothing.
function World:assert_refused(text, message, options)
  local last <const> = self:last_index()
  for _, dry_run in ipairs { true, false } do
    local _, why <const> = pcall(self.import, self, text, common.merged({ dry_run = dry_run }, options))
    assert.matches(message, tostring(why), 1, true)
  end
  assert.equal(last, self:last_index())
end

--- Returns a list that gets the path of each further request.
function World:record_requests()
  local paths <const> = {}
  function link.open(...)
    local to <const> = self.open(...)
    local send <const> = to.send
    function to.send(_, method, path, request)
      paths[#paths + 1] = path
      return send(to, method, path, request)
    end
    return to
  end
  return paths
end

--- Passes each further request to `handle`, with its path, a function that sends it (optionally to another path), and
-- its body.
function World:intercept(handle)
  function link.open(...)
    local to <const> = self.open(...)
    local send <const> = to.send
    function to.send(_, method, path, request)
      return handle(path, function(other) return send(to, method, other or path, request) end, (request or {}).body)
    end
    return to
  end
end

--- Runs `act` once, just before the first request that writes with a condition.
function World:before_write(act)
  self:intercept(function(_, send, body)
    if act and body and (body:find '^{"if"' or body:find '"Index":') then
      local once <const> = act
      act = nil
      once()
    end
    return send()
  end)
end

--- Lets a new Consul session hold a key. `query` is the key with "?" or "&" at its end.
function World:hold(query, session)
  local c <const> = self.node:http()
  local id <const> = json.decode(c:http("PUT", "/v1/session/create", { body = json.encode(session) }).body).ID
  assert.equal(200, c:http("PUT", ("/v1/kv/%sacquire=%s"):format(query, id), { body = "1" }).status)
end

--- Writes a key with Consul's flags.
function World:put_flagged(key, value, flags)
  assert.equal(200, self.node:http():http("PUT", ("/v1/kv/%s?flags=%s"):format(key, flags), { body = value }).status)
end

--- Returns the flags of a key, as digits.
function World:flags(key)
  return self.node:http():http("GET", "/v1/kv/" .. key).body:match '"Flags":(%d+)'
end

--- Returns key -> value.
function World:keys()
  local found <const> = {}
  for _, entry in ipairs(self:run "kv.scan") do found[entry.key] = entry.value end
  return found
end

--- Runs an admin command as the console does, and returns its results.
function World:run(name, ...)
  return commands.by_name[name].in_console(self.node, ...)
end

--- Asserts that a command fails with a message that has this text, and that it changes no key.
function World:assert_fails(message, ...)
  local before <const> = self:keys()
  local ok <const>, why <const> = pcall(self.run, self, ...)
  assert.is_false(ok)
  assert.matches(message, tostring(why), 1, true)
  assert.same(before, self:keys())
end

--- Continues with a new token that has these grants. The cluster needs the option `tokens`.
function World:use_token(id, grants)
  local admin <close> = client.connect(self.cluster.peers[self.leader],
    { token = self.cluster.servers[self.leader]:console_secret(), retry_ms = RETRY_MS })
  self.node:close()
  local created <const> = admin:create_token { id = id, grants = grants }
  self.node.access.token = assert(created.secret, created.err_msg)
  task.sleep(1) -- in virtual time, the next request would arrive at the very moment of the follower's last confirmation
end

function World:__close()
  arguments.warn, spool.BLOCK_BYTES, link.open = self.warn, self.block_bytes, self.open
  sorter.RUN_BYTES, plan.ATOMIC_STEPS_MAX = self.run_bytes, self.atomic_steps
  self.node:close()
  getmetatable(self.cluster).__close(self.cluster)
  self.dir:remove()
end

return M
