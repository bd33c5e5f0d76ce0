--- Sends transactions, mputs and additions while the faults of the campaign happen. One client writes, and retries each
-- write until it has a result. So the states of its keys form a known series. Another client reads all keys at any
-- node, and must see a state of this series, even while a command is applied in several parts. A third client
-- repeats transactions that read these keys, so that the simulator can check their replayed results.
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local sim = require "kvserver.sim"

local M = {}

local PREFIX <const> = "trade/"
local AUDIT_KEY <const> = "trade-audit"
local ATTEMPT_MS <const> = 1500
local RETRY_MS <const> = 200
local THINK_MS <const> = 500
local PROGRESS_MS <const> = 20000

local Traders = {}
Traders.__index = Traders

local function key_of(number)
  return ("%s%03d"):format(PREFIX, number)
end

local function any_node(self)
  return self.run.c:node(self.random(self.run.config.nodes))
end

-- Makes a write take effect exactly once. `values` are those of the keys after it. Returns the response.
local function write(self, line, body, values)
  self.seq = self.seq + 1
  self.states[table.concat(values, ",")] = self.seq
  local options <const> = {
    body = body and json.encode(body), timeout_ms = ATTEMPT_MS,
    headers = { ["X-Client-Id"] = "trader", ["X-Seq"] = tostring(self.seq) },
  }
  while true do
    local node <const> = self.random(3) > 1 and self.run.c:leader() or any_node(self)
    local response <const>, kind = self.witness:send(node, line .. "forward=true", options)
    local is_upgrading <const> = response and response.err_code == "unsupported"
    if not is_upgrading and (kind == "done" or kind == "refused") then
      self.values, self.acknowledged = values, self.seq
      return response
    end
    self.run:sleep(self.random(RETRY_MS))
  end
end

local function expect(self, holds, what, response)
  self.witness:check(holds, "trade: %s gets %d %s", what, response.status, response.body:sub(1, 200))
end

local function copy_of(values)
  return table.move(values, 1, #values, 1, {})
end

local function put_all(self)
  local entries <const>, values <const> = {}, {}
  for number = 1, self.count do
    values[number] = self.random(1000)
    entries[number] = { key = key_of(number), value = tostring(values[number]) }
  end
  local response <const> = write(self, "POST /kv/mput?", { entries = entries }, values)
  expect(self, response.status == 200, "an mput", response)
end

local function add(self)
  local number <const>, by <const> = self.random(self.count), self.random(-500, 500)
  local values <const> = copy_of(self.values)
  local fits <const> = values[number] + by >= 0
  if fits then values[number] = values[number] + by end
  local response <const> = write(self, "POST /kv/add?", { key = key_of(number), by = by, min = 0 }, values)
  expect(self, fits and response.value == tostring(values[number]) or not fits and response.err_code == "out_of_range",
    "an addition", response)
end

-- Moves one unit from the last of some keys to each of the others. A false condition, or too few units, change nothing.
local function transfer(self)
  local last <const>, values = self.random(2, self.count), copy_of(self.values)
  local is_true <const>, fits <const> = self.random(5) > 1, values[last] >= last - 1
  local conditions <const>, operations <const> = {}, {}
  for number = 1, last do
    local by <const> = number < last and 1 or 1 - last
    conditions[number] = { key = key_of(number), value = (is_true or number < last) and tostring(values[number]) or "" }
    operations[number] = { add = key_of(number), by = by, min = 0 }
    values[number] = values[number] + by
  end
  if not (is_true and fits) then values = self.values end
  local response <const> = write(self, "POST /txn?", { ["if"] = conditions, ["then"] = operations }, values)
  local code <const> = not is_true and "condition_failed" or not fits and "out_of_range" or nil
  expect(self, response.err_code == code, "a transaction", response)
end

local WRITES <const> = { put_all, add, add, transfer, transfer }

local function keep_writing(self)
  put_all(self)
  while not self.is_over do
    self.run:sleep(self.random(THINK_MS))
    WRITES[self.random(#WRITES)](self)
  end
  local response <const> = write(self, ("DELETE /kv?prefix=%s&"):format(PREFIX), nil, {})
  expect(self, response.deleted == self.count, "the deletion", response)
  self.has_ended = true
end

local function keep_reading(self)
  while not self.is_over do
    local node <const>, is_stale <const>, oldest <const> = any_node(self), self.random(2) == 1, self.acknowledged
    local line <const> = ("GET /kv?prefix=%s&limit=1000&read=%s"):format(PREFIX, is_stale and "stale" or "readindex")
    local response <const> = self.witness:send(node, line, { timeout_ms = ATTEMPT_MS })
    if errors.class(response) == "done" then
      local values <const> = {}
      for i, entry in ipairs(response.entries) do values[i] = entry.value end
      local seq <const> = self.states[table.concat(values, ",")]
      self.witness:check(seq, "trade: %s shows a state that no write has left: %s", node.id, table.concat(values, ","))
      self.witness:check(is_stale or seq >= oldest, "stale read: %s shows write %d of the trader, not %d", node.id, seq,
        oldest)
    end
    self.run:sleep(self.random(THINK_MS))
  end
end

local function random_audit(self)
  local writes <const> = { { put = AUDIT_KEY, value = "0" }, { add = AUDIT_KEY }, { delete = AUDIT_KEY } }
  local operations <const> = { { get = AUDIT_KEY }, writes[self.random(#writes)], { get = AUDIT_KEY } }
  for number = 1, self.random(self.count) do
    table.insert(operations, self.random(#operations + 1), { get = key_of(number) })
  end
  return operations
end

local function keep_auditing(self)
  local seq, body = 0, nil
  while not self.is_over do
    local is_new <const> = not body or self.random(3) == 1
    if is_new then seq = seq + 1 end
    if is_new or self.random(10) == 1 then -- a different transaction with a used seq must get no results
      body = json.encode {
        ["if"] = { { key = AUDIT_KEY, exists = true } }, ["then"] = random_audit(self), ["else"] = random_audit(self),
        client_id = "auditor", seq = seq,
      }
    end
    local response <const> = self.witness:send(any_node(self), "POST /txn?forward=true",
      { body = body, timeout_ms = ATTEMPT_MS })
    if response and response.ok and response.headers["x-replay"] then
      self.run.c:count(response.results == json.null and "bare_replay" or "full_replay")
    end
    self.run:sleep(self.random(2 * THINK_MS))
  end
end

--- Starts the three clients.
-- @tparam table run a run of spec/suites/campaign.lua
-- @param witness sends the requests (witness.lua)
-- @return an object with the method `stop`
function M.start(run, witness)
  local self <const> = setmetatable({
    run = run, witness = witness, random = sim.prng(run.config.seed + 2), seq = 0, acknowledged = 0,
    count = 2 * run.config.part_items + 1, -- an mput of more than twice `part_items` has several parts
    states = { [""] = 0 }, -- the values of all keys, as text -> the last write that left them
  }, Traders)
  self.tasks = {}
  for i, task in ipairs { keep_writing, keep_reading, keep_auditing } do
    self.tasks[i] = run.c.world:spawn(task, self)
  end
  return self
end

--- Waits for the current requests, and deletes the keys. The cluster must be healthy.
function Traders:stop()
  self.is_over = true
  self.run:await(PROGRESS_MS, "the last writes of the trader got no result", function() return self.has_ended end)
  for _, task in ipairs(self.tasks) do task:join() end
  self.run.c:count("trade", self.seq)
end

return M
