--- The hostile clients of streams.lua, which speak HTTP/2. Prints "attacking" when the node has responded.
-- After SIGTERM, prints the number of streams that it has opened, and exits. Fails if the node disconnects it.
--
--     kvserver --script spec/bench/streams_attacker.lua unread|resets HOST:PORT KEY
local frames = require "spec.support.h2_frames"
local task = require "kvserver.task"
local uv = require "luv"

local SOURCE <const> = "127.0.0.2" -- differs from the address of the honest client
local CONNECTIONS <const>, STREAMS <const> = 4, 250
local ID_MAX <const>, ID_AT <const> = 1 << 30, 6
local TIMEOUT_MS <const>, LIFETIME_MS <const> = 30000, 600000

local resets <const> = arg[1] == "resets"
local host <const>, port <const> = arg[2]:match "^(.*):(%d+)$"
local request <const> = frames.head(1, "GET /kv/" .. arg[3])
local before_id <const>, after_id <const> = request:sub(1, ID_AT - 1), request:sub(ID_AT + 4)
local opened, answered = 0, false

-- No stream gets a wider window. A stream is reset only in the next batch, so that the node begins to work on it.
local function send_batch(socket, first)
  local parts <const> = {}
  for id = first, first + 2 * STREAMS - 1, 2 do
    local reset <const> = first > 1 and frames.reset(id - 2 * STREAMS) or ""
    parts[#parts + 1] = reset .. before_id .. (">I4"):pack(id) .. after_id
  end
  socket:write(table.concat(parts), function(why)
    opened = opened + STREAMS
    if resets and not why and first < ID_MAX then send_batch(socket, first + 2 * STREAMS) end
  end)
end

for _ = 1, CONNECTIONS do
  local socket <const> = uv.new_tcp()
  assert(socket:bind(SOURCE, 0))
  socket:connect(host, math.tointeger(port), function(why)
    assert(not why, why)
    socket:write(frames.HELLO .. frames.window(0, 1 << 30))
    socket:read_start(function(_, bytes) answered = assert(bytes, "the node has closed the connection") end)
    send_batch(socket, 1)
  end)
end

uv.new_signal():start("sigterm", function()
  print("opened " .. opened)
  os.exit(true)
end)
assert(task.wait_until(function() return answered end, TIMEOUT_MS), "the node does not respond")
print "attacking"
io.stdout:flush()
task.sleep(LIFETIME_MS)
