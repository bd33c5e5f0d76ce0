--- Describes a small server with the API of the specification, whose mistakes a spec chooses. Its nodes keep their keys
-- in memory, and do not replicate them. Each prints the requests that it gets.
--
--     local description = mock.describe({ has_leader = true }, { memory = true })
--
-- The traits: has_leader (the others redirect writes to n1), status (the JSON of GET /status at n1), fails_once (the
-- first write of the key `a` is applied, and gets 500), text (each response), is_mute (no response),
-- hides_status (no response to GET /status), ignores_sigterm.
-- On SIGTERM, a node creates the file `stopped` in its folder, and ends. `POST /exit` ends it at once.
-- `POST /send` with the body "ID TEXT" sends `POST /note` to a peer, and answers when the peer does; /forget does not
-- wait, and closes the connection. `POST /open` with a port opens a connection to it; /knock opens and closes one again
-- and again, until the port refuses it.
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local process = require "kvserver.process"
local servers = require "kvserver.servers"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local KNOCK_MS <const> = 20
local PATH <const> = uv.fs_realpath "spec/support/mock_server.lua"

--- Returns the command of a node. A shell is its parent, so that the server is a grandchild.
-- @tparam table traits
-- @tparam table node
-- @treturn table
function M.command(traits, node)
  local code <const> = ("dofile(%q).serve(%q)"):format(PATH, json.encode { traits = traits, node = node })
  return { "sh", "-c", 'printf %s "$1" | "$0" -', process.self(), code }
end

--- Returns a description.
-- @tparam table traits
-- @tparam[opt] table fields further fields of servers.kv
-- @treturn table
function M.describe(traits, fields)
  local all <const> = { command = function(node) return M.command(traits, node) end, start_within = "60s" }
  for name, value in pairs(fields or {}) do all[name] = value end
  return servers.kv(all)
end

local function send(node, request)
  local id <const>, text <const> = request.body:match "(%S+) (.*)"
  local port
  for _, peer in ipairs(node.peers) do port = peer.id == id and tonumber(peer.address:match "%d+$") or port end
  if request.path == "/forget" then
    local tcp <const>, done <const> = uv.new_tcp(), task.event()
    tcp:connect("127.0.0.1", port, function()
      tcp:write(("POST /note HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n%s"):format(#text, text),
        function() tcp:close(function() done:set() end) end)
    end)
    done:wait()
    print("sent " .. text)
    return 200, {}
  end
  node[id] = node[id] or httpclient.open { port = port }
  return node[id]:request { method = "POST", target = "/note", body = text, timeout_ms = 600000 } and 200 or 502, {}
end

local function open(port, is_kept)
  local tcp <const>, done <const> = uv.new_tcp(), task.event()
  tcp:connect("127.0.0.1", port, function(problem) done:set(not problem) end)
  local _, is_open <const> = done:wait()
  if not is_kept then tcp:close() end
  return is_open and 200 or 502, {}
end

local function knock(port)
  task.spawn(function()
    while open(port) == 200 do task.sleep(KNOCK_MS) end
  end)
  return 200, {}
end

local function answer(traits, node, keys, request)
  local key <const> = request.path:match "^/kv/(.+)"
  if request.path == "/send" or request.path == "/forget" then return send(node, request) end
  if request.path == "/open" then return open(tonumber(request.body), true) end
  if request.path == "/knock" then return knock(tonumber(request.body)) end
  if request.path == "/exit" then os.exit(3) end
  if request.path == "/status" and traits.status then
    return 200, node.id == "n1" and traits.status or { role = "follower" }
  end
  if not key then return request.path == "/status" and 404 or 200, {} end
  if request.method == "GET" then return keys[key] and 200 or 404, { Value = keys[key] } end
  if traits.has_leader and node.id ~= "n1" then return 307, { LeaderID = "n1" } end
  keys[key] = json.decode(request.body).value
  if key ~= "a" or not traits.fails_once then return 200, { Ok = true } end
  traits.fails_once = false
  return 500, {}
end

--- Runs a node.
-- @tparam string text the JSON of its traits and of the argument of `command`
function M.serve(text)
  local given <const>, keys <const> = json.decode(text), {}
  local server <const> = assert(require("kvserver.httpserver").open { port = given.node.port })
  io.stdout:setvbuf "line"
  print("pid " .. math.tointeger(uv.os_getpid()))
  uv.new_signal():start("sigterm", function()
    if given.traits.ignores_sigterm then return end
    io.open(given.node.data .. "/stopped", "w"):close()
    os.exit(0)
  end)
  while true do
    local request <const> = server:accept()
    print(("%s %s %s"):format(request.method, request.path, request.body))
    task.spawn(function()
      local status <const>, body <const> = answer(given.traits, given.node, keys, request)
      local is_hidden <const> = given.traits.hides_status and request.path == "/status"
      if given.traits.is_mute or is_hidden then return table.insert(keys, request) end
      request.exchange:reply(given.traits.text and 200 or status, "text/plain", given.traits.text or json.encode(body))
    end)
  end
end

return M
