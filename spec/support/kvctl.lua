--- Runs kvctl, and provides nodes and connections that fail.
--
--     local result <const> = kvctl.run({ endpoints = node:url(), stdin = "1" }, "put", "a", "-")
local cluster = require "kvserver.cluster"
local process = require "kvserver.process"
local server = require "kvserver.server"
local uv = require "luv"

local M = {}

local BACKLOG <const>, TIMEOUT_MS <const> = 8, 120000

--- The path of the program.
M.PATH = process.self():match "^.*/" .. "kvctl"

--- Runs kvctl, and waits for its end.
-- @tparam table how `endpoints`; optionally `token`, `stdin`, and `timeout` (default: 1m)
-- @param ... the arguments
-- @treturn table the result of kvserver.process.run
function M.run(how, ...)
  return process.run {
    args = { M.PATH, "--endpoints", how.endpoints, "--timeout", how.timeout or "1m", ... }, stdin = how.stdin,
    env = { KVSERVER_TOKEN = how.token or nil }, timeout_ms = TIMEOUT_MS,
  }
end

--- Starts one of three founding members, so it never gets a leader.
-- @return a `<close>` value with the field `address`
function M.node_without_leader()
  local host <const> = cluster.own_host()
  local peers <const> = { n1 = host .. ":7001", n2 = host .. ":7002", n3 = host .. ":7003" }
  local node <const> = assert(server.start { id = "n1", listen = peers.n1, peers = peers })
  return setmetatable({ address = peers.n1 }, { __close = function() node:close() end })
end

--- Starts a TCP proxy for a node on 127.0.0.1.
-- @tparam integer port the port of the node
-- @tparam[opt] string lost the proxy closes the connection instead of passing the first response that has this text
-- @return a `<close>` value with the fields `address`, `requests` (a list of chunks), `response_bytes` and `has_lost`
function M.proxy(port, lost)
  local listener <const> = uv.new_tcp()
  local handles <const>, self <const> = { listener }, { requests = {}, response_bytes = 0, has_lost = false }
  local function close(list)
    for _, handle in ipairs(list) do
      if not handle:is_closing() then handle:close() end
    end
  end
  assert(listener:bind("127.0.0.1", 0))
  assert(listener:listen(BACKLOG, function()
    local near <const>, far <const> = uv.new_tcp(), uv.new_tcp()
    table.move({ near, far }, 1, 2, #handles + 1, handles)
    listener:accept(near)
    far:connect("127.0.0.1", port, function(why)
      if why then return close { near, far } end
      near:read_start(function(_, bytes)
        self.requests[#self.requests + 1] = bytes
        if bytes then far:write(bytes) else close { near, far } end
      end)
      far:read_start(function(_, bytes)
        if bytes and lost and not self.has_lost and bytes:find(lost, 1, true) then self.has_lost, bytes = true, nil end
        if not bytes then return close { near, far } end
        self.response_bytes = self.response_bytes + #bytes
        near:write(bytes)
      end)
    end)
  end))
  self.address = "127.0.0.1:" .. listener:getsockname().port
  return setmetatable(self, { __close = function() close(handles) end })
end

return M
