--- The classes of errors of the HTTP API. A class tells a client whether its request had an effect, and whether a retry
-- can succeed.
--
--     local response <const>, kind = c:put("k", "v")
--     if errors.class(response, kind) == "temporary" then print "nothing was done; try again" end
--
-- The classes are:
--
--   "done"       the cluster has executed the request, and the response is its result, such as a false condition
--   "temporary"  the request had no effect. It can succeed later, or at another node
--   "refused"    the request had no effect, and a retry gets the same error
--   "unknown"    a write may have been applied. A retry can succeed, and is safe for a read or with client_id and seq
--
-- Admin commands raise a failure: a value with the `kind` of the error and its `message`. The kind is an `err_code`, or
-- a kind of kvserver.client such as "connect". Code decides by the kind, never by the message.
local M = {}

--- Maps each `err_code` to its class.
M.CODES = {
  cas_failed = "done", compacted = "done", condition_failed = "done", not_a_number = "done",
  not_found = "done", out_of_range = "done",

  change_in_progress = "temporary", disk_full = "temporary", no_leader = "temporary", no_quorum = "temporary",
  not_leader = "temporary", not_ready = "temporary", overloaded = "temporary", removed = "temporary",
  request_timeout = "temporary", too_many_requests = "temporary", unreachable = "temporary",
  store_full = "temporary", would_lose_quorum = "temporary",

  bad_request = "refused", forbidden = "refused", foreign = "refused", foreign_site = "refused", id_used = "refused",
  idempotency_key_reused = "refused", lease_not_found = "refused", method_not_allowed = "refused",
  not_owner = "refused", other_cluster = "refused", seq_used = "refused", too_large = "refused",
  unauthorized = "refused", unsupported = "refused",

  internal = "unknown", timeout = "unknown",
}

-- The classes of failures without a response. A kind that is neither here nor in CODES, such as "closed", is "unknown".
local KINDS <const> = { connect = "temporary" }

-- Returns the class of an error that is not in CODES, for example from a newer node or from a proxy. A status from 500
-- on does not prove that nothing was done.
local function class_of_status(status)
  if math.type(status) ~= "integer" then return "unknown" end
  if status == 307 or status == 408 or status == 429 then return "temporary" end
  return status >= 400 and status < 500 and "refused" or "unknown"
end

--- Returns the class of the results of a request.
-- @tparam ?table response the response, as kvserver.client returns it; nil if there is none
-- @tparam[opt] string kind the kind of the failure, if there is no response
-- @treturn string "done", "temporary", "refused" or "unknown"
function M.class(response, kind)
  if not response then return KINDS[kind] or M.CODES[kind] or "unknown" end
  local code <const>, status <const> = response.err_code, response.status
  if not code and (status == 200 or math.type(status) ~= "integer" or status <= 304) then return "done" end
  return M.CODES[code] or class_of_status(status)
end

--- Returns whether the same request can succeed later, or at another node. The caller must know that a retry is safe.
-- @tparam ?table response as for `class`
-- @tparam[opt] string kind the kind of the failure, if there is no response
-- @treturn boolean true for the classes "temporary" and "unknown"
function M.can_retry(response, kind)
  local class <const> = M.class(response, kind)
  return class == "temporary" or class == "unknown"
end

-- ---- failures ----

-- The kinds which mean that the cluster could not answer. All others are its answer, or errors of the caller.
local OUTAGES <const> = {
  bad_response = true, closed = true, connect = true, no_leader = true, no_quorum = true, not_leader = true,
  not_ready = true, overloaded = true, removed = true, request_timeout = true, timeout = true, too_many_requests = true,
}

local Failure <const> = {}

function Failure:__tostring()
  return self.message
end

function Failure.__concat(left, right)
  return tostring(left) .. tostring(right)
end

--- Creates a failure. `tostring` and `..` give its message.
-- @tparam ?string kind
-- @tparam string message the whole text for the user
-- @treturn table `kind`, `message`
function M.failure(kind, message)
  return setmetatable({ kind = kind, message = message }, Failure)
end

--- Raises a failure with the message "KIND: TEXT".
-- @tparam string kind
-- @tparam string text
function M.raise(kind, text)
  error(M.failure(kind, ("%s: %s"):format(kind, text)))
end

--- Returns the kind of an error.
-- @param why
-- @treturn ?string nil unless the value is a failure with a kind
function M.kind_of(why)
  return getmetatable(why) == Failure and why.kind or nil
end

--- Returns whether an error of this kind means that the cluster could not answer. kvctl then exits with 3.
-- @tparam ?string kind
-- @treturn boolean
function M.is_outage(kind)
  return OUTAGES[kind] or false
end

return M
