--- A TCP relay in front of a node, for slow links and lost responses. It works in virtual time, too.
--
--     local slow <close> = relay.open("127.0.0.1:7000", function(data, is_request) task.sleep(#data / 100) end)
--     client.connect(slow.address)
local endpoint = require "kvserver.base.endpoint"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local BACKLOG <const>, BUFFER_BYTES <const>, TRICKLE_MS <const> = 64, 131072, 100

local function close(socket)
  if not socket:is_closing() then socket:close() end
end

local function read(socket)
  if socket:is_closing() then return nil end
  local arrived <const> = task.event()
  socket:read_start(function(_, data)
    socket:read_stop()
    arrived:set(data)
  end)
  return (select(2, arrived:wait()))
end

local function trickle(to, data)
  for byte in data:gmatch "." do
    if to:is_closing() then return end
    to:write(byte)
    task.sleep(TRICKLE_MS)
  end
end

local function pump(from, to, on_data, is_request)
  for data in read, from do
    local verdict <const> = on_data(data, is_request)
    if verdict == "cut" or to:is_closing() then break end
    if verdict == "trickle" then
      trickle(to, data)
    elseif verdict ~= "drop" then
      to:write(data)
    end
  end
  close(from)
  close(to)
end

--- Starts a relay on a free port.
-- @tparam string target HOST:PORT of the node
-- @tparam function on_data (data, is_request), called in a task for each piece before it is passed on. It can wait, and
-- can return "drop" to discard the piece, "trickle" to pass it byte by byte, or "cut" to close the connection instead
-- @tparam[opt] string address HOST:PORT instead of the free port
-- @return a `<close>` value with the field `address`
function M.open(target, on_data, address)
  local listener <const>, to <const>, tasks <const>, sockets <const> = uv.new_tcp(), endpoint.parse(target), {}, {}
  local at <const> = address and endpoint.parse(address) or { host = "127.0.0.1", port = 0 }
  assert(listener:bind(at.host, at.port))
  listener:recv_buffer_size(BUFFER_BYTES)
  assert(listener:listen(BACKLOG, function()
    local near <const>, far <const> = uv.new_tcp(), uv.new_tcp()
    assert(listener:accept(near))
    table.move({ near, far }, 1, 2, #sockets + 1, sockets)
    far:connect(to.host, to.port, function(why)
      if why then return close(near) end
      near:nodelay(true)
      far:nodelay(true)
      table.insert(tasks, task.spawn(pump, near, far, on_data, true))
      table.insert(tasks, task.spawn(pump, far, near, on_data, false))
    end)
  end))
  local relay <const> = { address = at.host .. ":" .. listener:getsockname().port }
  return setmetatable(relay, { __close = function()
    close(listener)
    for _, each in ipairs(tasks) do each:cancel() end
    for _, socket in ipairs(sockets) do close(socket) end
  end })
end

return M
