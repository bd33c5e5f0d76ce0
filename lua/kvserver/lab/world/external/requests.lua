--- Sends the requests of the world "external" through the functions of its description (kvserver.servers), and converts
-- their results to the responses of kvserver.client, which the clients of a scenario understand.
--
-- Nothing here guesses in the server's disfavour. An outcome is unknown unless the description knows better, and a
-- function that cannot read a response is an error of the description.
--
-- A channel (kvserver.world.external.http or cli) carries the requests. It has:
--
--   send(id, timeout_ms, ...)   gets the arguments of the description's `http` or `run`. Returns their result or nil,
--                               and the exchange: `head` and `text` for messages; without a result `kind` or `misfit`
--   call(id, f, send, op)       calls a function of the description, with the arguments that it expects
--   timeout_ms                  the time in which a node must send its status, or say whether it is ready
--   start_ms                    how long it takes until a request leaves, if that matters
--   may_wait_for_leader         true if a request to a node can hang although the node is well
--   answered_ms                 a node -> when it has last answered
--   never_answered(id)          returns the field to check and the reason, if a node was asked, but has never answered
--   forget(id)                  lets go of a node that has ended
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local Requests = {}
Requests.__index = Requests

--- The key that the world writes for its own purposes. It is in no history.
M.PROBE_KEY = "kvserver-probe"

local CHECK_MS <const> = 1000 -- for the read that precedes a careful write
local POLL_MS <const> = 10
local SHOWN_BYTES <const> = 200
local OF_KVSERVER <const> = { "if_match", "if_none_match", "ttl_ms", "lease", "min_index", "at" }
local FAILURES <const> = {
  redirect = { status = 307, err_code = "not_leader" }, fail = { status = 503, err_code = "not_ready" },
  unknown = { status = 500, err_code = "server_error" },
}

--- Creates the sender of a world's requests.
-- @param world a kvserver.world.external
-- @return the sender. `errors` has the last error of each node. `last_write` has the id and faults_count of the last
-- acknowledgement of a write
function M.new(world)
  local channel <const> = require("kvserver.world.external." .. getmetatable(world.server).channel).new(world)
  return setmetatable({
    world = world, server = world.server, channel = channel, errors = {}, seqs = {}, probes_count = 0,
  }, Requests)
end

-- ---- the functions of the description ----

local function summary(exchange)
  if not exchange then return "no request" end
  local text = exchange.text
  if #text > SHOWN_BYTES then -- a stack trace can have its reason at either end
    text = text:sub(1, SHOWN_BYTES // 2) .. " ... " .. text:sub(-SHOWN_BYTES // 2)
  end
  text = text:gsub("\n$", "")
  return texts.terminal(exchange.head .. (text == "" and "" or ": " .. text))
end

--- Calls a function of the description.
-- @tparam string id the node
-- @tparam string name the field of the function
-- @tparam ?number timeout_ms for all its requests together; default: that of the channel
-- @tparam[opt] table op
-- @treturn ?table its first two results, and its last `exchange`; or nil, "connect", "timeout" or "closed", and the
-- last exchange
function Requests:call(id, name, timeout_ms, op)
  local world <const>, exchange, silence = self.world, nil, nil
  local deadline_ms <const> = world:now() + (timeout_ms or self.channel.timeout_ms)
  local changes_count <const> = world.changes_count[id]
  local function send(...)
    local is_first <const>, left_ms <const> = not exchange, math.ceil(deadline_ms - world:now())
    if left_ms <= 0 and not is_first then silence = silence or "timeout" end -- the function retries by itself
    if silence then error(silence, 0) end
    local result
    result, exchange = self.channel:send(id, math.max(1, left_ms), ...)
    if op or not (self.last and self.last.op) then self.last = { name = name, op = op, exchange = exchange } end
    if exchange.misfit then world:refuse_description(id, name, exchange.misfit) end
    if result then return result end
    local kind <const> = exchange.kind
    silence = (kind == "timeout" or kind == "connect" and is_first) and kind or "closed"
    error(silence, 0)
  end
  local ok <const>, first <const>, second <const> = pcall(self.channel.call, self.channel, id, self.server[name], send,
    op)
  if silence then return nil, silence, exchange end
  if ok then return { first, second, exchange = exchange } end
  -- The response of a node that was killed can just end early, and so can the output of its client.
  if not world:is_running(id) or world.changes_count[id] ~= changes_count then return nil, "closed", exchange end
  world:refuse_description(id, name, ("the function `%s` cannot use the response of %s: %s\n%s"):format(name, id,
    texts.terminal(tostring(first)), summary(exchange)))
end

--- Describes the last request of an operation, or else the last request at all.
-- @treturn ?string the field of the function that has sent it
-- @treturn ?string the request and its result
-- @treturn ?boolean whether it is that of an operation
function Requests:last_call()
  if self.last then return self.last.name, summary(self.last.exchange), self.last.op ~= nil end
  return nil
end

local function ports_of(node)
  local list <const> = { node.port, node.address:match "%d+$" }
  for _, port in pairs(node.ports) do table.move({ port.port, port.address:match "%d+$" }, 1, 2, #list + 1, list) end
  return list
end

-- Returns the id of the node that the text of a redirect names, by one of its ports or by its id.
local function node_named(self, text, sender)
  for _, is_by_id in ipairs { false, true } do
    for _, id in ipairs(self.world.ids) do
      for _, word in ipairs(is_by_id and { id } or ports_of(self.world.nodes[id])) do
        if id ~= sender and text:find("%f[%w]" .. word .. "%f[%W]") then return id end
      end
    end
  end
  return nil
end

local function are_strings(map)
  for key, value in pairs(map) do
    if type(key) ~= "string" or type(value) ~= "string" then return false end
  end
  return true
end

local function count_of(detail)
  return detail == true and 1 or detail == false and 0 or detail
end

-- An operation -> a function that converts the result after "ok" to a response, or returns nil and what it expects.
local convert <const> = {}

function convert.get(value)
  if value == nil then return { ok = false, status = 404, err_code = "not_found" } end
  return type(value) == "string" and { ok = true, status = 200, value = value }, "a string or nil"
end

function convert.mget(found)
  return type(found) == "table" and are_strings(found) and { ok = true, status = 200, values = found },
    "a table from keys to strings"
end

function convert.put()
  return { ok = true, status = 200 }
end

function convert.cas(is_swapped)
  if is_swapped == false then return { ok = false, status = 409, err_code = "cas_failed" } end
  return is_swapped == true and { ok = true, status = 200 }, "true or false"
end

function convert.delete(detail)
  local count <const> = count_of(detail)
  return (count == nil or math.type(count) == "integer") and { ok = true, status = 200, deleted = count },
    "a boolean, a count or nil"
end

convert.local_get, convert.mput, convert.mdelete = convert.get, convert.put, convert.delete

-- Returns the response to an operation, or nil and why there is none.
local function ask(self, id, name, op, timeout_ms)
  local results <const>, silence <const>, exchange <const> = self:call(id, name, timeout_ms, op)
  if silence and self.world:state(id) == "up" then self.errors[id] = summary(exchange) end
  if not results then return nil, silence end
  local outcome <const>, detail <const> = results[1], results[2]
  local row <const> = FAILURES[outcome]
  if row then
    local text <const> = summary(results.exchange)
    self.errors[id] = outcome ~= "redirect" and text or nil
    return {
      ok = false, status = row.status, err_code = row.err_code, err_msg = text,
      leader_hint = outcome == "redirect" and { leader_id = node_named(self, tostring(detail), id) } or nil,
    }
  end
  local response, expected = nil, '"ok", "redirect", "fail" or "unknown"'
  if outcome == "ok" then response, expected = convert[name](detail) end
  if not response then
    self.world:refuse_description(id, name, ("the function `%s` has returned %s; expected %s\n%s"):format(name,
      texts.terminal(values.quote(outcome == "ok" and detail or outcome)), expected, summary(results.exchange)))
  end
  self.errors[id] = nil
  return response
end

-- ---- operations ----

local function write(self, id, op, timeout_ms)
  local faults_count <const> = self.world.faults_count
  local is_older <const> = op.seq and op.seq < (self.seqs[op.client_id] or 0)
  if op.seq and not is_older then self.seqs[op.client_id] = op.seq end
  op.is_older = is_older or nil
  local response <const>, silence = ask(self, id, op.op, op, timeout_ms)
  if not response then return nil, silence end
  if response.ok then self.last_write = { id = id, faults_count = faults_count } end
  if response.ok and is_older then response.replay = "older" end -- the response is not the result of this write
  -- A leader that is deposed may redirect a write that it has appended. The seq makes the next attempt safe.
  response.may_be_applied = response.err_code == "not_leader" and self.server.deduplicates or nil
  return response
end

--- Writes the next number to PROBE_KEY.
-- @tparam string id the node
-- @tparam number timeout_ms
-- @treturn ?table the response, with the `number`; or nil and why there is none
function Requests:probe(id, timeout_ms)
  self.probes_count = self.probes_count + 1
  local number <const> = self.probes_count
  local response <const>, silence = write(self, id,
    { op = "put", key = M.PROBE_KEY, value = tostring(number), client_id = M.PROBE_KEY, seq = number }, timeout_ms)
  if response then response.number = number end
  return response, silence
end

-- Makes a stale read linearizable: a node that shows a new write has applied all earlier ones.
local function read_after_write(self, id, op, timeout_ms)
  local world <const> = self.world
  local deadline_ms <const> = world:now() + timeout_ms
  world.log_once(("the reads of this server are stale, so a read that must be current first writes the key %s")
    :format(M.PROBE_KEY))
  local written <const>, silence = self:probe(id, timeout_ms)
  if not written or not written.ok then return written, silence end
  while world:now() < deadline_ms do
    local seen <const> = ask(self, id, "get", { key = M.PROBE_KEY }, deadline_ms - world:now())
    if (seen and tonumber(seen.value) or 0) >= written.number then
      return ask(self, id, op.op, op, deadline_ms - world:now())
    end
    world:sleep(POLL_MS)
  end
  return nil, "timeout"
end

local function read(self, id, op, timeout_ms)
  local server <const> = self.server
  if op.read == "readindex" and server.reads == "stale" then return read_after_write(self, id, op, timeout_ms) end
  local is_local <const> = op.read == "stale" and op.op == "get" and server.local_get
  return ask(self, id, is_local and "local_get" or op.op, op, timeout_ms)
end

local function check_support(self, op)
  if not convert[op.op] or not self.server[op.op] then
    self.world:skip(("the description of the server has no operation %s"):format(op.op))
  end
  for _, part in ipairs { op, table.unpack(op.entries or {}) } do
    for _, name in ipairs(OF_KVSERVER) do
      if part[name] then self.world:skip(("only kvserver has the option %s"):format(name)) end
    end
  end
  if op.mode == "async" then self.world:skip "only kvserver has asynchronous writes" end
end

--- Sends an operation to a node, as in kvserver.world.requests.
-- @tparam string id
-- @tparam table op With `is_careful`, a write that cannot be retried goes only to a node that has just answered a read,
-- as long as there is time to try another node
-- @tparam number timeout_ms
-- @treturn ?table the response; or nil and "connect", "timeout" or "closed"
function Requests:operate(id, op, timeout_ms)
  check_support(self, op)
  if op.is_read then return read(self, id, op, timeout_ms) end
  if op.is_careful and timeout_ms > 2 * CHECK_MS then
    local seen <const> = ask(self, id, "get", { key = M.PROBE_KEY }, CHECK_MS)
    if not seen or seen.err_code == "server_error" then return nil, "connect" end
  end
  return write(self, id, op, timeout_ms)
end

return M
