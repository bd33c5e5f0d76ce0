--- A node of the small Raft. It connects the other files of this folder with its ports and its clock.
--
--     kvserver spec/external/raft/server/main.lua NODE SWITCHES
--
-- NODE is the JSON of the table that the `command` of a description gets. kvserver.httpserver takes too few connections
-- and only HTTP, so this file reads requests itself.
local apis = require "spec.external.raft.server.api"
local json = require "kvserver.json"
local logs = require "spec.external.raft.server.log"
local machines = require "spec.external.raft.server.machine"
local networks = require "spec.external.raft.server.network"
local rafts = require "spec.external.raft.server.raft"
local switches = require "spec.external.raft.switches"
local task = require "kvserver.task"
local uv = require "luv"

local BACKLOG <const> = 511
local RESPONSE <const> = "HTTP/1.1 %d Status\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"

local node <const>, on <const> = assert(json.decode(arg[1])), switches.parse(arg[2] or "")
local raft, api

debug.sethook() -- otherwise kvserver preempts this script, and a message can arrive before the node is complete
io.stdout:setvbuf "line"
math.randomseed(uv.hrtime(), math.tointeger(uv.os_getpid()))

-- Handles an event in a coroutine, so that it can wait. An error ends the node, so that no verdict hides it.
local function handle(f, ...)
  local ok, why = coroutine.resume(coroutine.create(f), ...)
  if ok then ok, why = pcall(raft.wake, raft) end
  if ok then return end
  print(why)
  os.exit(1)
end

local network <const> = networks.open(node, on, function(message, reply)
  if message.call then return handle(api.receive, api, message, reply) end
  handle(raft.receive, raft, message, reply)
end)

local function respond(tcp, request)
  local status <const>, body <const> = api:answer(request)
  local text <const> = json.encode(body)
  if not tcp:is_closing() then tcp:write(RESPONSE:format(status, #text, text)) end
end

-- A client sends its next request only after the response.
local function http_reader(tcp)
  local received = ""
  return function(_, bytes)
    if not bytes then return tcp:close() end
    received = received .. bytes
    local head <const>, body <const> = received:match "^(.-)\r\n\r\n(.*)"
    if not head or #body < tonumber(head:lower():match "\ncontent%-length: *(%d+)" or 0) then return end
    received = ""
    local method <const>, path <const> = head:match "^(%S+) ([^ ?]+)"
    handle(respond, tcp, { method = method, path = path, body = body })
  end
end

-- The first byte of a connection tells a peer from a client.
local function listen(place)
  local server <const> = uv.new_tcp()
  assert(server:bind(place.host, place.port))
  assert(server:listen(BACKLOG, function()
    local tcp <const>, reader = uv.new_tcp(), nil
    if not server:accept(tcp) then return tcp:close() end
    tcp:nodelay(true)
    tcp:read_start(function(problem, bytes)
      reader = reader or (bytes or ""):find "^{" and network:reader(tcp) or http_reader(tcp)
      reader(problem, bytes)
    end)
  end))
end

raft = rafts.new(node, on, logs.open(node.data, on), machines.new(on), function(id, message)
  network:send(id, message)
end)
api = apis.new(raft, network)
if on.own_port then listen(node.ports.raft) end
listen(node)
uv.new_timer():start(rafts.TICK_MS, rafts.TICK_MS, function() handle(raft.tick, raft) end)
task.event():wait()
