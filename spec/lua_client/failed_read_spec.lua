local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local errors = require "kvserver.errors"
local json = require "kvserver.json"

local DATA_FIELDS <const> = { "value", "values", "entries", "modified" }

local READS <const> = {
  get = function(c) return c:get "k" end,
  mget = function(c) return c:mget { "k" } end,
  scan = function(c) return c:scan() end,
  changes = function(c) return c:changes { prefix = "" } end,
  lease = function(c) return c:lease(1) end,
  leases = function(c) return c:leases() end,
  operation = function(c) return c:operation "n1-1" end,
  usage = function(c) return c:usage() end,
  status = function(c) return c:status() end,
  clients = function(c) return c:clients() end,
  cluster = function(c) return c:cluster() end,
  tokens = function(c) return c:tokens() end,
}

-- Returns a client whose node gives this response to each request.
local function answered_with(status, body, headers)
  local response <const> = { status = status, headers = headers or {}, body = json.encode(body) }
  local connection <const> = { request = function() return response end, close = function() end }
  return client.connect(closed_port.ADDRESS, { token = false, open = function() return connection end })
end

local function failing_with(status, code, headers)
  return answered_with(status, { ok = false, err_code = code, err_msg = "why" }, headers)
end

describe("a failed read of the Lua client", function()
  for name, read in pairs(READS) do
    it(("returns nil, the code and the message after a temporary error of %s"):format(name), function()
      for code, status in pairs { no_leader = 503, too_many_requests = 429, timeout = 504, internal = 500 } do
        assert.same({ nil, code, "why" }, { read(failing_with(status, code)) })
      end
    end)

    it(("raises any other error of %s when its data is used"):format(name), function()
      for code, status in pairs { forbidden = 403, bad_request = 400, compacted = 410 } do
        local response <const> = read(failing_with(status, code, { etag = '"7"' }))
        assert.same({ ok = false, status = status, err_code = code, err_msg = "why" }, response)
        for _, field in ipairs(DATA_FIELDS) do
          assert.error_matches(function() return response[field] end, ("no `%s`: %s: why"):format(field, code))
        end
      end
    end)
  end

  it("is also the error of a proxy, which has no code", function()
    assert.same({ nil, "bad_response", "HTTP status 502" }, { answered_with(502, { message = "down" }):get "k" })
    assert.error_matches(function() return answered_with(404, { message = "no route" }):get("k").value end, "404")
  end)

  it("is neither a missing key nor an unchanged one", function()
    local missing <const> = failing_with(404, "not_found", { etag = '"0"' }):get "k"
    assert.same({ "not_found", 0 }, { missing.err_code, missing.modified, missing.value })
    local unchanged <const> = answered_with(304, {}, { etag = '"7"' }):get("k", { if_none_match = 7 })
    assert.same({ 304, 7 }, { unchanged.status, unchanged.modified, unchanged.value })
  end)

  it("has the class of its code", function()
    assert.equal("temporary", errors.class(failing_with(503, "no_leader"):get "k"))
  end)

  it("differs from a failed write or probe, which returns the response", function()
    local c <const> = failing_with(503, "no_leader")
    local expected <const> = { ok = false, status = 503, err_code = "no_leader", err_msg = "why" }
    assert.same(expected, c:put("k", "v"))
    assert.same(expected, c:update("k", tostring))
    assert.same(expected, c:readyz())
    assert.is_nil(failing_with(403, "forbidden"):put("k", "v").modified)
  end)
end)
