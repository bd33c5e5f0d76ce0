--- A client of the campaign that remembers what it was told, and fails the run if the cluster contradicts it later:
--
--   * One cluster answers at the addresses of the members.
--   * A valid token never gets 401.
--   * An acknowledged write is in every later linearizable read and backup, and a refused write is in none.
--   * A live majority acknowledges a write within a bound.
local errors = require "kvserver.errors"
local json = require "kvserver.json"

local M = {}

local NO_CLUSTER <const> = ("0"):rep(16)
local TIMEOUT_MS <const> = 4000 -- longer than the nodes' own timeout, so that the witness gets their refusals
local ATTEMPT_MS <const> = 1000
local PROGRESS_MS <const> = 10000
local RETRY_MS <const> = 50
local THINK_MS <const> = 400
M.PREFIX = "witness/"

local Witness = {}
Witness.__index = Witness

--- Creates a witness.
-- @tparam table run a run of spec/suites/campaign.lua
-- @return the witness. Its field `token` is the secret that it sends; its field `acknowledged` maps keys to indices
function M.new(run)
  return setmetatable({ run = run, acknowledged = {}, refused = {}, last_index = 0, count = 0 }, Witness)
end

--- Fails the run, unless `holds` is true.
-- @param holds
-- @tparam string text a format. It begins with the name of the rule, which spec/mutants/detectors.lua looks for
function Witness:check(holds, text, ...)
  if not holds then error({ failed = ("%s (at %.0f ms)"):format(text:format(...), self.run.world:now()) }, 0) end
end

local function check_response(self, node, response, token)
  local cluster <const> = response.headers["x-cluster"]
  if cluster and cluster ~= NO_CLUSTER then
    self.cluster = self.cluster or cluster
    self:check(cluster == self.cluster, "one cluster: %s answers as the cluster %s, not %s", node.id, cluster,
      self.cluster)
  end
  self:check(response.status ~= 401 or not token or token ~= self.token and token ~= self.valid_token,
    "tokens: %s answers 401 to a valid token", node.id)
  if response.status >= 400 and response.body ~= "" then
    self:check(errors.CODES[response.err_code] and response.err_code ~= "internal", "answers: %s answers %d %s",
      node.id, response.status, response.body)
  end
end

--- Sends one request, and checks what must hold for every response.
-- @param node
-- @tparam string line the method and the target, such as "GET /status"
-- @tparam[opt] table options body (text, or a table for JSON), headers, timeout_ms, token (false: none)
-- @treturn ?table the fields of the JSON body, and `status`, `headers`, `body` and `index`; nil if none has arrived
-- @treturn string the class of the outcome (kvserver.errors)
function Witness:send(node, line, options)
  options = options or {}
  local method <const>, target <const> = line:match "^(%S+) (.*)$"
  local token <const> = options.token == nil and self.token or options.token or nil
  local headers <const> = { ["X-Token"] = token }
  for name, value in pairs(options.headers or {}) do headers[name] = value end
  local plain <const>, kind = self.run.c.world:request(node.number, {
    method = method, target = target, headers = headers, timeout_ms = options.timeout_ms or TIMEOUT_MS,
    body = type(options.body) == "table" and json.encode(options.body) or options.body,
  })
  if not plain then return nil, errors.class(nil, kind) end
  local is_json <const> = plain.headers["content-type"] == "application/json" and plain.body ~= ""
  local response <const> = is_json and not options.is_opaque and assert(json.decode(plain.body)) or {}
  response.status, response.headers, response.body = plain.status, plain.headers, plain.body
  response.index = response.index or math.tointeger(tonumber(plain.headers["x-raft-index"]))
  check_response(self, node, response, token)
  return response, errors.class(response)
end

--- Returns a random node.
function Witness:any_node()
  return self.run.c:node(self.run.random(self.run.config.nodes))
end

--- Repeats a request until it has a final response, for at most PROGRESS_MS. Takes the arguments of `send`. The
-- request must be safe to repeat.
-- @param node nil: the leader, or any node while there is none
-- @treturn table the response
function Witness:insist(node, line, options)
  local deadline_ms <const> = self.run.world:now() + PROGRESS_MS
  while true do
    local response <const>, class = self:send(node or self.run.c:leader() or self:any_node(), line, options)
    if class == "done" or class == "refused" then return response end
    self:check(self.run.world:now() < deadline_ms, "liveness: no final response to %s within %d ms, but %s", line,
      PROGRESS_MS, response and response.body)
    self.run:sleep(RETRY_MS)
  end
end

--- Returns a string that no earlier call has returned.
function Witness:unique()
  self.count = self.count + 1
  return ("%05d"):format(self.count)
end

--- Makes a write take effect exactly once. Fails unless it succeeds.
-- @tparam string line see `send`
-- @param[opt] body
-- @treturn table the response
function Witness:write(line, body)
  local options <const> = { body = body, headers = { ["Idempotency-Key"] = self:unique() }, timeout_ms = ATTEMPT_MS }
  local response <const> = self:insist(nil, line, options)
  self:check(response.status == 200, "answers: %s gets %s", line, response.body)
  return response
end

local function acknowledge(self, key, index)
  self.acknowledged[key] = index
  self.last_index = math.max(self.last_index, index)
end

--- Writes a new key, and waits until this is acknowledged.
-- @treturn string the key
function Witness:put()
  local key <const> = M.PREFIX .. self:unique()
  acknowledge(self, key, self:write("PUT /kv/" .. key, { value = "" }).index)
  return key
end

--- Sends a write of a new key once, and remembers the outcome.
-- @param node
-- @tparam[opt] integer bytes the size of the value
function Witness:try_put(node, bytes)
  local key <const> = M.PREFIX .. self:unique()
  local line <const> = ("PUT /kv/%s?raw&forward=%s"):format(key, self.run.random(4) > 1)
  local response <const>, class = self:send(node, line, { body = ("v"):rep(bytes or 1) })
  if class == "done" then acknowledge(self, key, response.index) end
  if class == "temporary" or class == "refused" then self.refused[key] = response and response.err_code or "connect" end
  return key
end

--- Sends writes to random nodes until `is_over` is set.
function Witness:keep_writing()
  while not self.is_over do
    self:try_put(self:any_node())
    self.run:sleep(self.run.random(THINK_MS))
  end
end

--- Checks a copy of the keys.
-- @tparam string rule the name of the copy, for the message
-- @tparam table keys a set
-- @tparam integer index the copy must have each write that was acknowledged with this index or a lower one
function Witness:check_keys(rule, keys, index)
  for number = 1, self.count do
    local key <const> = ("%s%05d"):format(M.PREFIX, number)
    local at <const> = self.acknowledged[key]
    self:check(keys[key] or not at or at > index, "%s: the state at index %d lacks %s, acknowledged at index %s", rule,
      index, key, at)
    self:check(not keys[key] or not self.refused[key], "refused write: %s exists, although its write got %s", key,
      self.refused[key])
  end
end

--- Checks all keys of the witness with a linearizable read.
function Witness:check_all()
  local index <const>, keys = self.last_index, {}
  local listing <const> = self:insist(nil, ("GET /kv?prefix=%s&keys_only=true&limit=10000"):format(M.PREFIX))
  for _, entry in ipairs(listing.entries) do keys[entry.key] = true end
  self:check_keys("acknowledged write", keys, index)
end

return M
