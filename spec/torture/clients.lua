--- Runs concurrent clients that write and read while nodes are killed. The clients record their results.
--
--     local load <close> = clients.start { cluster = c, count = 8, name = "r1" }
--     task.sleep(500)
--     load:finish()                       -- waits for the pending operations
--     load.history                        -- operations on shared keys, for kvserver.linear
--     load.ledger                         -- key -> value, for the keys that are written only once
--
-- A failed write is retried with the same client_id and seq, on any node, until its outcome is known. If a write is
-- applied twice, the history shows it. Failed reads are ignored.
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local REQUEST_MS <const> = 1000
local OUTCOME_TIMEOUT_MS <const> = 40000 -- the test fails if the outcome of a write is still unknown after this time
local PAUSE_MS <const> = 5 -- time before a retry
local SHARED_KEYS <const> = 8
local VALUE_BYTES_MAX <const> = 1500
local SHARED <const> = { "put", "put", "put", "get", "get", "get", "cas", "cas", "delete" }

local Load = {}
Load.__index = Load

-- ---- one client ----

local function now()
  return uv.hrtime()
end

-- Returns the result of a write as { saw = } (see kvserver.linear), or nil if the outcome is unknown.
local function outcome(kind, result)
  if not result then return nil end
  if kind == "cas" and result.err_code == "cas_failed" then return { saw = false } end
  if not result.ok then return nil end
  if kind == "delete" then return { saw = result.deleted == 1 } end
  return { saw = kind == "cas" or nil }
end

-- Returns the connection to the next node of the cluster, in round-robin order.
local function next_node(self)
  local ids <const> = self.load.cluster.ids
  self.at = (self.at or math.random(#ids)) % #ids + 1
  local id <const> = ids[self.at]
  if not self.connections[id] then
    self.connections[id] = self.load.cluster:client(id, { client_id = self.name, timeout_ms = REQUEST_MS })
  end
  return self.connections[id]
end

local verbs <const> = {
  put = function(node, op, options) return node:put(op.key, op.value, options) end,
  delete = function(node, op, options) return node:delete(op.key, options) end,
  cas = function(node, op, options) return node:cas(op.key, op.expected or "", op.value, options) end,
}

local function write(self, op)
  self.seq = self.seq + 1
  local deadline_ms <const> = task.now_ms() + OUTCOME_TIMEOUT_MS
  op.called = now()
  while true do
    self.node = self.node or next_node(self)
    local result, kind, why = verbs[op.kind](self.node, op, { seq = self.seq })
    local done <const> = outcome(op.kind, result)
    if result and result.replay == "older" then
      error(("%s: expected a new result for seq %d, got the result of an older request"):format(self.name, self.seq))
    end
    if done then
      op.outcome, op.returned, op.saw = "ok", now(), done.saw
      return
    end
    if task.now_ms() > deadline_ms then
      local last <const> = result and result.err_msg or why or kind
      error(("the outcome of a %s is still unknown after %d ms: %s"):format(op.kind, OUTCOME_TIMEOUT_MS, last))
    end
    self.node = nil
    task.sleep(PAUSE_MS)
  end
end

local function read(self, op)
  op.called = now()
  self.node = self.node or next_node(self)
  local result = self.node:get(op.key)
  local missing <const> = result and result.err_code == "not_found"
  if result and (result.ok or missing) then
    op.outcome, op.returned, op.saw = "ok", now(), result.value
  else
    op.outcome = "fail"
    self.node = nil
    task.sleep(PAUSE_MS)
  end
end

-- Returns a unique value with a filler of random size.
local function new_value(self)
  self.load.values = self.load.values + 1
  local filler <const> = math.random(0, VALUE_BYTES_MAX)
  return ("%s-%d-%d:%s"):format(self.name, self.load.values, filler, ("v"):rep(filler))
end

-- Returns a value without its filler, for the history. Returns a corrupt value unchanged, so that the check reports it.
local function without_filler(value)
  local name, filler, rest = (value or ""):match("^(.-%-(%d+)):(v*)$")
  return name and #rest == tonumber(filler) and name or value
end

local function remember(history, op)
  local saw = op.saw
  if op.kind == "get" then saw = without_filler(saw) end
  table.insert(history, {
    client = op.client, kind = op.kind, key = op.key, value = without_filler(op.value),
    expected = without_filler(op.expected), saw = saw,
    called = op.called, returned = op.returned, outcome = op.outcome,
  })
end

local function shared_operation(self)
  local op = {
    client = self.name, kind = SHARED[math.random(#SHARED)], key = "shared-" .. math.random(SHARED_KEYS),
  }
  if op.kind ~= "get" then op.value = new_value(self) end
  if op.kind == "cas" then op.expected = self.seen[op.key] end
  if op.kind == "get" then read(self, op) else write(self, op) end
  if op.kind == "get" and op.outcome == "ok" then self.seen[op.key] = op.saw end
  if op.kind == "put" then self.seen[op.key] = op.value end
  remember(self.load.history, op)
end

local function own_key(self)
  local op = { kind = "put", key = ("%s-%d"):format(self.name, self.seq), value = new_value(self) }
  write(self, op)
  self.load.ledger[op.key] = op.value
end

local function run_client(self)
  while not self.load.finishing do
    if math.random(4) == 1 then own_key(self) else shared_operation(self) end
    self.load.operations = self.load.operations + 1
  end
end

-- ---- all clients ----

--- Starts clients, which run until `finish`.
-- @tparam table spec `cluster`: the kvserver.cluster; `count`: the number of clients; `name`: a unique prefix for the
-- client ids; `history`: the earlier operations (default: none)
-- @return the load, a `<close>` value; its field `operations` is the number of completed operations
function M.start(spec)
  local self = setmetatable({
    cluster = spec.cluster, history = spec.history or {}, ledger = {}, clients = {}, tasks = {}, values = 0,
    operations = 0,
  }, Load)
  for i = 1, spec.count do
    local client = { load = self, name = ("%s-c%d"):format(spec.name, i), connections = {}, seq = 0, seen = {} }
    self.clients[i] = client
    self.tasks[i] = task.spawn(run_client, client)
  end
  return self
end

--- Lets each client complete its current operation, and then stops the client.
function Load:finish()
  self.finishing = true
  for _, client in ipairs(self.tasks) do client:join() end
end

function Load:__close()
  for _, client in ipairs(self.tasks) do client:cancel() end
  for _, client in ipairs(self.clients) do
    for _, connection in pairs(client.connections) do connection:close() end
  end
end

--- Reads all shared keys from a node, and adds the reads to a history.
-- @treturn table key -> value
function Load:read_all(id, history)
  local node <close> = self.cluster:client(id)
  local values = {}
  for i = 1, SHARED_KEYS do
    local op = { client = id, kind = "get", key = "shared-" .. i }
    read({ node = node }, op)
    assert(op.outcome == "ok", id .. " did not answer a read")
    values[op.key] = without_filler(op.saw)
    remember(history, op)
  end
  return values
end

return M
