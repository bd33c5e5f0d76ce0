--- Clients that keep sending small requests during a routine operation, and never retry: one for each kind of request
-- at each node.
--
--     local finish = bystanders.start(c, c:followers(), { headers = headers, lease = lease })
--     c:leader():stop()
--     for _, failure in ipairs(finish()) do print(failure.kind, failure.id, failure.error) end
local kv = require "kvserver.scenario"

local M = {}

local THINK_MS <const> = 60 -- at most
local REDIRECTS_MAX <const> = 5

local KINDS <const> = {
  { name = "a read", method = "GET", path = "/kv/leased" },
  { name = "a new watch", method = "GET", path = "/watch?key=leased&wait=1ms" },
  { name = "a renewal", method = "POST", path = "/leases/{lease}/renew?forward=true" },
  { name = "a redirected write", method = "PUT", path = "/kv/small?raw&forward=false", body = "v" },
  { name = "a forwarded write", method = "PUT", path = "/kv/small?raw&forward=true", body = "v" },
}

-- Returns nil, or an error and the id of the node that has caused it.
local function ask(c, id, kind, settings)
  local path <const> = kind.path:gsub("{lease}", settings.lease)
  for _ = 0, REDIRECTS_MAX do
    local response <const>, why = c.world:http(id, kind.method, path,
      { headers = settings.headers, body = kind.body, timeout_ms = 10000 })
    if not response then return why, id end
    if response.status == 200 then return nil end
    if response.status ~= 307 then return response.body:match '"err_code":"(.-)"', id end
    id = assert(response.body:match '"leader_id":"(.-)"')
  end
  return "too many redirects", id
end

--- Starts the clients. The key "leased" must exist.
-- @tparam table c the cluster
-- @tparam {table,...} nodes
-- @tparam table settings `headers` for each request, and the number of a `lease`
-- @treturn function ends the clients, and returns their failures, each with `kind`, `error` and the `id` of a node
function M.start(c, nodes, settings)
  local tasks <const>, failures <const>, is_over = {}, {}, false
  local function keep_asking(node, kind)
    repeat
      kv.sleep(math.random(THINK_MS) .. "ms")
      local why <const>, id = ask(c, node.id, kind, settings)
      if why then table.insert(failures, { kind = kind.name, error = why, id = id }) end
    until is_over
  end
  for _, node in ipairs(nodes) do
    for _, kind in ipairs(KINDS) do table.insert(tasks, kv.spawn(keep_asking, node, kind)) end
  end
  return function()
    is_over = true
    for _, task in ipairs(tasks) do task:join() end
    return failures
  end
end

return M
