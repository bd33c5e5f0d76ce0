-- Sends the calls of fuzz_etcd.c to a new simulated node. Each call has three arguments: its path, its message, and
-- whether that is JSON. A call must get a well-formed response that is not an internal error. The messages of watches
-- share one stream of HTTP/2.
local json = require "cjson"
local sim = require "kvserver.sim"
local frames = dofile "spec/support/h2_frames.lua"

local GRPC <const> = "application/grpc"
local calls <const> = { ... }

local world <close> = sim.world { nodes = 1, seed = 1, connections = true }
assert(world:run(200))
local streams <close> = world:connect(1)
streams:write(frames.HELLO .. frames.head(1, "POST /etcdserverpb.Watch/Watch", { "content-type", GRPC }))

for i = 1, #calls, 3 do
  local path <const>, message <const>, is_json <const> = table.unpack(calls, i, i + 2)
  local body <const> = is_json and message or (">Bs4"):pack(0, message)
  if path:find "[wW]atch$" then
    local id <const> = is_json and 2 * i + 1 or 1
    streams:write((is_json and frames.head(id, "POST " .. path) or "") .. frames.data(id, body, is_json))
    assert(world:run(5))
  else
    local headers <const> = { ["Content-Type"] = not is_json and GRPC or nil }
    world:send({ method = "POST", target = path, body = body, headers = headers, timeout_ms = 1000 }, 1)
    assert(world:run(2000, "response"))
    local response <const> = assert(world:responses()[1][2], path)
    assert(response.status < 500 or response.status == 501, path .. ": " .. response.status .. response.body)
    if is_json then
      assert((json.decode(response.body).code == nil) == (response.status == 200), response.body)
    elseif response.status == 200 then
      assert((">I4"):unpack(response.body, 2) == #response.body - 5, path)
    else
      assert(response.headers["grpc-status"], path)
    end
  end
end
assert(world:run(10))
assert(select(2, streams:read()) == "open" and world:state(1) == "up")
