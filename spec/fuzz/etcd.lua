-- Sends the calls of fuzz_etcd.c to a new simulated node. Each call has three arguments: its path, its message, and
-- whether that is JSON. A call must get a well-formed response that is not an internal error. The messages of watches
-- share one stream of HTTP/2.
package.loaded.luv = {} -- the modules for the options of a node require it, but this Lua state has no event loop
local json = require "cjson"
local sim = require "kvserver.sim"
local frames = dofile "spec/support/h2_frames.lua"

local GRPC <const>, WATCH <const> = "application/grpc", "/etcdserverpb.Watch/Watch"
local MAY_WAIT <const> = { watch = true, lock = true, campaign = true, observe = true }
local calls <const> = { ... }

local world <close> = sim.world { nodes = 1, seed = 1, connections = true }
assert(world:run(200))
local streams <close> = world:connect(1)
streams:write(frames.HELLO .. frames.head(1, "POST " .. WATCH, { "content-type", GRPC }))

for i = 1, #calls, 3 do
  local path <const>, message <const>, is_json <const> = table.unpack(calls, i, i + 2)
  local body <const> = is_json and message or (">Bs4"):pack(0, message)
  if MAY_WAIT[path:match("%w*$"):lower()] then
    local id <const> = path == WATCH and 1 or 2 * i + 1
    if id > 1 then streams:write(frames.head(id, "POST " .. path, is_json and {} or { "content-type", GRPC })) end
    streams:write(frames.data(id, body, id > 1))
    assert(world:run(5))
  else
    local headers <const> = { ["Content-Type"] = not is_json and GRPC or nil }
    world:send({ method = "POST", target = path, body = body, headers = headers, timeout_ms = 1000 }, 1)
    assert(world:run(2000, "response"))
    local response <const> = assert(world:responses()[1][2], path)
    -- The services for locks and elections refuse with the code Unknown, as those of etcd do.
    local is_unknown <const> = response.headers["grpc-status"] == "2" or response.body:find '"code":2}'
    assert(response.status < 500 or response.status == 501 or is_unknown, path .. ": " .. response.body)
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
