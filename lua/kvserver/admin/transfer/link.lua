--- Sends the large requests of backups, exports and imports. Unlike kvserver.client, a link does not convert bodies
-- from or to JSON, and it can write a response of any size to a file.
--
--     local to <close> = link.open(node)
--     to:send("POST", "/kv/mput", { body = '{"entries":[]}' })
--     link.download(node, "/backup", file)
--
-- A link retries each request, so it is only for requests that are safe to repeat. It raises its errors.
local calls = require "kvserver.client.call"
local endpoint = require "kvserver.base.endpoint"
local errors = require "kvserver.errors"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local progress = require "kvserver.base.progress"
local retry = require "kvserver.client.retry"
local targets = require "kvserver.client.targets"
local texts = require "kvserver.base.texts"

local M = {}

local RETRY_MS <const> = 10000 -- default time for the attempts of a request
local OK <const>, REDIRECT <const> = 200, 307
local MESSAGE_BYTES_MAX <const> = 300
local TOO_OLD <const> = "unsupported: the node is too old for this command; upgrade the cluster, or use its kvctl"
local KINDS <const> = {
  [307] = "not_leader", [408] = "request_timeout", [429] = "too_many_requests", [500] = "no_leader",
  [502] = "bad_response", [503] = "not_ready", [504] = "timeout",
}

local Link = {}
Link.__index = Link

--- Creates a link to the cluster of a node.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @param[opt] file a file or a stream of kvserver.admin.transfer.spool, which gets the body of a successful response.
-- A request is not retried after a stream has got a part of the body, so its attempt gets the time of all attempts
-- @return the link, a `<close>` value
function M.open(node, file)
  local options <const> = {}
  local http <const> = node:http()
  local self <const> = setmetatable({ options = options, file = file, targets = http.targets, at = http.at,
    target = http.targets[http.at], clients = {}, bytes = 0 }, Link)
  for name, value in pairs(node.access) do options[name] = value end
  options.client_id = nil
  options.max_body = math.maxinteger
  if file then
    function options.open(to)
      function to.on_piece(piece)
        file:write(piece)
        self.bytes = self.bytes + #piece
      end
      return httpclient.open(to)
    end
  end
  return self
end

-- The API sends no HTML. A proxy does, and its 200 or 404 must not be taken for "done" or "no keys".
local function is_page(response)
  return (response.headers["content-type"] or ""):lower():find "^text/html" ~= nil
end

--- Returns the error of a response, with the message "CODE: MESSAGE". The errors of Consul's API are plain text, so
-- their kind follows from the status.
-- @tparam table response
-- @treturn table a failure of kvserver.errors
function M.failure(response)
  local body <const> = json.decode(response.body)
  if type(body) == "table" and body.err_code then
    if body.err_code == "bad_request" and tostring(body.err_msg):find "^whole: " then -- an unknown parameter
      return errors.failure("unsupported", TOO_OLD)
    end
    return errors.failure(body.err_code, ("%s: %s"):format(body.err_code, body.err_msg))
  end
  if is_page(response) then return errors.failure(KINDS[response.status], calls.unexpected(response)) end
  return errors.failure(KINDS[response.status], ("status %d: %s"):format(response.status,
    texts.short(response.body:gsub("%s+$", ""), MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX)))
end

local function current_client(self)
  local label <const> = targets.label(self.target)
  self.clients[label] = self.clients[label] or targets.connect({ self.target }, self.options)
  return self.clients[label]
end

-- Returns the fields of a response that kvserver.client.retry needs, and the response itself as `whole`.
local function summary_of(response)
  local body <const> = response.status >= REDIRECT and json.decode(response.body)
  return { status = response.status, err_code = type(body) == "table" and body.err_code or nil, whole = response }
end

--- Returns how long a request is retried.
-- @treturn integer milliseconds
function Link:retry_ms()
  return self.options.retry_ms or RETRY_MS
end

--- Directs the next request to the next endpoint.
function Link:leave_node()
  self.at = self.at % #self.targets + 1
  self.target = self.targets[self.at]
end

--- Sends a request until a node gives a final response. After a redirect, further requests go to the leader, too.
-- @tparam string method
-- @tparam string path
-- @tparam[opt] table request `body`, `headers`, and `timeout_ms` for the first attempt
-- @treturn table the response (see kvserver.httpclient), which can be an error that a retry would not change
-- @treturn boolean whether an earlier attempt can have had an effect
function Link:send(method, path, request)
  local transport <const>, tried, has_failed, is_in_doubt = {}, nil, false, false
  local is_stream <const>, retry_ms <const> = self.file and self.file.is_stream, self:retry_ms()
  function transport.send(timeout_ms)
    if self.file then self.file:clear() end
    tried, self.bytes = targets.label(self.target), 0
    local response <const>, kind, text = current_client(self):http(method, path,
      { body = request and request.body, headers = request and request.headers, follow = false,
        timeout_ms = timeout_ms })
    if kind == "invalid" then error(text, 0) end
    if response and response.status == OK and is_page(response) then
      return nil, "bad_response", calls.unexpected(response)
    end
    return response and summary_of(response), kind, text
  end
  function transport.move_on(summary)
    if is_stream and self.bytes > 0 then return nil end
    local leader <const> = summary and summary.status == REDIRECT and endpoint.split(summary.whole.headers.location)
    if targets.label(self.target) == tried then -- otherwise another task has chosen the next node
      self.at = leader and self.at or self.at % #self.targets + 1
      if not leader and targets.label(self.targets[self.at]) == tried then self.at = self.at % #self.targets + 1 end
      self.target = leader or self.targets[self.at]
    end
    local is_first <const> = not has_failed -- later redirects get a pause, because nodes can name each other
    has_failed, is_in_doubt = true, is_in_doubt or not leader
    return leader and is_first and "leader" or "other"
  end
  local result <const> = retry.run(current_client(self).clock, transport, {
    effect = request and request.headers and request.headers["X-Seq"] and "numbered" or "repeatable",
    retry_ms = retry_ms, is_bounded = true,
    timeout_ms = request and request.timeout_ms
      or math.max(current_client(self).timeout_ms, is_stream and retry_ms or 0),
  })
  local summary = result.response
  -- The last attempt may have gone to a follower, although the leader has said why it refuses.
  if summary and summary.status == REDIRECT and result.refusal then summary = result.refusal.response end
  if not errors.can_retry(summary, result.kind) then return summary.whole, is_in_doubt end
  if summary then error(M.failure(summary.whole)) end
  errors.raise(result.kind, result.text)
end

function Link:__close()
  for _, one in pairs(self.clients) do one:close() end
end

--- Writes the body of a response to a file, and shows the progress.
-- @param node the connection of a console
-- @tparam string path the path and the query
-- @param file a file or a stream of kvserver.admin.transfer.spool
-- @tparam[opt] table request `headers`; or the `body` of a POST that only reads
-- @treturn table the response; the file has its body only if the status is 200
function M.download(node, path, file, request)
  local self <close> = M.open(node, file)
  local _ <close> = not file.is_terminal and progress.follow(function()
    return ("downloaded %.1f MB"):format(self.bytes / 1e6)
  end)
  local response <const> = self:send(request and request.body and "POST" or "GET", path, request)
  if is_page(response) then error(M.failure(response)) end
  return response
end

return M
