--- The hostile clients of tls.lua. Prints "attacking" when the attack has begun. After SIGTERM, prints the number of
-- refused requests and exits.
--
--     kvserver --script spec/bench/attacker.lua half_hello HOST:PORT
--     kvserver --script spec/bench/attacker.lua forgery HOST:PORT CA_FILE
--     kvserver --script spec/bench/attacker.lua overload HOST:PORT TOKEN
local client = require "kvserver.client"
local task = require "kvserver.task"
local uv = require "luv"

local SOURCE <const> = "127.0.0.2" -- differs from the address of the honest client
local CONNECT_AT_ONCE <const> = 100
local TOO_MANY <const> = "HTTP/1.1 429 "
local RETRY_MS <const> = 1000
local TIMEOUT_MS <const> = 30000
local LIFETIME_MS <const> = 600000

local address <const> = arg[2]
local host <const>, port <const> = address:match "^(.*):(%d+)$"
local connected, refused = 0, 0

-- Sends `bytes` over a new connection, and sends them again one second after each response. If the connection ends,
-- opens a new one.
local function keep_sending(bytes)
  local socket <const>, timer <const> = uv.new_tcp(), uv.new_timer()
  assert(socket:bind(SOURCE, 0))
  local function reconnect()
    if socket:is_closing() then return end
    socket:close()
    timer:close()
    keep_sending(bytes)
  end
  socket:connect(host, math.tointeger(tonumber(port)), function(why)
    if why then return reconnect() end
    connected = connected + 1
    socket:write(bytes)
    socket:read_start(function(_, data)
      if not data then return reconnect() end
      local at = data:find(TOO_MANY, 1, true)
      while at do refused, at = refused + 1, data:find(TOO_MANY, at + 1, true) end
      if not timer:is_active() then timer:start(RETRY_MS, 0, function() socket:write(bytes) end) end
    end)
  end)
end

local function send_on_many(connections, bytes)
  for number = 1, connections do
    keep_sending(bytes)
    if number % CONNECT_AT_ONCE == 0 then
      assert(task.wait_until(function() return connected >= number end, TIMEOUT_MS), "the node accepts no connection")
    end
  end
end

local attacks <const> = {}

-- 1,000 clients send only the start of a ClientHello record of 512 bytes.
function attacks.half_hello()
  send_on_many(1000, "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03")
end

-- 5,000 connections each send 12 reads that wait for an index far in the future. The attack begins when the node
-- refuses requests; until then, this client is within its limits.
function attacks.overload(token)
  local read <const> = "GET /kv/a?read=stale&min_index=999999999999 HTTP/1.1\r\nHost: kv\r\nX-Token: %s\r\n\r\n"
  send_on_many(5000, read:format(token):rep(12))
  assert(task.wait_until(function() return refused >= 5000 end, TIMEOUT_MS), "the node refuses no requests")
end

-- Four clients without a certificate send Raft messages. Each refusal closes the connection, so each message needs a
-- new TLS handshake.
function attacks.forgery(ca)
  local body <const> = '{"term":99,"candidate_id":"n2","leader_id":"n2","last_log_index":1000000,"last_log_term":99}'
  local function forge()
    local c <close> = client.connect("https://" .. address, { ca = ca })
    while true do
      for _, name in ipairs { "request_vote", "append_entries", "install_snapshot", "timeout_now", "read_index" } do
        local response <const> = c:http("POST", "/raft/" .. name, {
          body = body, headers = { ["Content-Type"] = "application/json" },
        })
        assert(not response or response.status == 403, "a forged message was not refused")
        if response then refused = refused + 1 end
        task.sleep(10)
      end
    end
  end
  for _ = 1, 4 do task.spawn(forge) end
end

uv.new_signal():start("sigterm", function()
  print("refused " .. refused)
  os.exit(true)
end)
attacks[arg[1]](arg[3])
print "attacking"
io.stdout:flush()
task.sleep(LIFETIME_MS)
