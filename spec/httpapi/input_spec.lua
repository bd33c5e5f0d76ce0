-- Tests that no part of a request is lost without a word (src/httpapi/input/input.c).
local http = require "spec.support.http"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local openapi = require "spec.support.openapi"
local seeded = require "spec.support.seeded"

local function message_of(response) return (json.decode(response.body) or {}).err_msg or "" end

describe("every name of the API, in every place of every route,", function()
  local node, connection, api, address
  local lease, other_lease, first_index
  local clients = 0
  lazy_setup(function()
    node = http.node()
    connection, api = node:connect(), openapi.load(node)
    address = "127.0.0.1:" .. node.server:port() -- the leader connects to the address of a new member
    other_lease = json.decode(node:ask("POST /leases?ttl=1h").body).lease
  end)
  lazy_teardown(function()
    connection:__close()
    node:__close()
  end)

  local function ask(line, body, headers)
    connection:send(http.request(line, body, headers))
    return connection:receive()
  end

  -- Creates the state that the requests expect.
  local function reset()
    for _, old in ipairs(json.decode(ask("GET /leases").body).leases) do
      if old.lease ~= other_lease then ask("DELETE /leases/" .. old.lease) end
    end
    first_index = ask("DELETE /kv?all=true").headers["x-raft-index"]
    lease = json.decode(ask("POST /leases?ttl=1h").body).lease
    ask("POST /kv/mput", json.encode { entries = {
      { key = "a", value = "1" }, { key = "a/1", value = "2", lease = lease },
      { key = "a/2", value = "", lease = lease }, { key = "b", value = "3" },
    } })
    ask("POST /tokens", '{"id":"t","admin":true,"remove_others":true}')
  end

  -- Returns a valid request for a route. Its body has the required fields, and those in `more`.
  local function usual(operation)
    local values <const> = { key = "a", value = "7", expected = "1", keys = { "a" }, id = "new",
      address = address, entries = { { key = "a", value = "7" } } }
    local more <const> = {
      ["POST /leases"] = { ttl_ms = 60000 }, ["POST /tokens"] = { grants = { a = "r" } },
      ["POST /cluster/members"] = { id = "n1" }, ["PUT /cluster/members/{id}"] = { role = "voter" },
      ["POST /cluster/dry-run/members"] = { id = "n1" }, ["PUT /cluster/dry-run/members/{id}"] = { role = "voter" },
      ["POST /kv/add"] = { key = "n" }, -- a TTL has an effect only on a new key
      ["POST /txn"] = { ["if"] = { { key = "a", exists = true } }, ["then"] = { { put = "a", value = "7" } } },
    }
    local queries <const> = { ["DELETE /kv"] = { prefix = "a" },
      ["GET /watch"] = { key = "a", after = first_index, wait = "0s" } }
    local body <const> = more[operation.name] or {}
    for _, name in ipairs(operation.body and operation.body.required or {}) do
      body[name] = body[name] or values[name]
    end
    for _, name in ipairs { "value", "expected" } do -- required, unless the request has the field in base64
      if operation.body and operation.body.properties[name] then body[name] = values[name] end
    end
    local path <const> = operation.path:gsub("{(.-)}", { key = "a", lease = lease, id = "t", op_id = "x", file = "" })
    return { line = operation.method .. " " .. path, query = queries[operation.name] or {}, header = {}, body = body }
  end

  local function send(request)
    local query <const>, headers = {}, {}
    for name, value in pairs(request.query) do
      if type(value) == "table" or value == json.null then value = "x" end
      query[#query + 1] = name .. "=" .. tostring(value)
    end
    for name, value in pairs(request.header) do headers[#headers + 1] = name .. ": " .. tostring(value) end
    local body <const> = next(request.body) and json.encode(request.body)
    return ask(request.line .. "?" .. table.concat(query, "&"), body, headers)
  end

  -- Returns a valid value that differs from the one in the usual request.
  local function value_of(name)
    clients = clients + 1
    if name == "exists" then return false end
    return ({
      key = "a/9", prefix = "a/", after = "a/1", limit = 1, keys = { "b" }, entries = { { key = "b", value = "8" } },
      ttl = "2h", ttl_ms = 70000, expires_in_ms = 70000, lease = other_lease, mode = "async", read = "stale",
      min_index = 1, at = first_index, previous = true, wait = "1ms", by = 5, min = 100, max = -100,
      seq = 1, ["X-Seq"] = 1, ["Last-Event-ID"] = 1, ["If-Match"] = '"1"', ["If-None-Match"] = "*",
      ["if"] = { { key = "a", exists = false } }, ["then"] = { { delete = "b" } }, ["else"] = { { delete = "b" } },
      modified = 1, created = 1, grants = { b = "w" }, role = "reader", address = address,
      raw = true, keys_only = true, forward = true, admin = true, remove_others = true, dry_run = true,
      before = "a/2", reverse = true, all = true,
    })[name] or "v" .. clients
  end

  -- Returns the places of a route. `of` returns the table of a request that gets a name; `schema` describes the place.
  local function places_of(operation)
    local places <const> = {}
    for _, place in ipairs { "query", "header", "body" } do
      local schema <const> = place == "body" and operation.body or { properties = {} }
      for _, parameter in ipairs(operation.parameters) do
        if parameter["in"] == place then schema.properties[parameter.name] = parameter.schema end
      end
      places[#places + 1] = { name = place, schema = schema, of = function(request) return request[place] end }
    end
    for field in pairs(usual(operation).body) do
      local items <const> = operation.body.properties[field].items
      if items and items.properties then
        places[#places + 1] = { name = field, schema = items, of = function(request) return request.body[field][1] end }
      end
    end
    return places
  end

  local PARTNERS <const> = { client_id = "seq", seq = "client_id", ["X-Client-Id"] = "X-Seq",
    ["X-Seq"] = "X-Client-Id" }

  local function request_with(operation, place, name, value)
    local request <const> = usual(operation)
    if not name then return request end
    place.of(request)[name] = value or value_of(name)
    if place.schema.properties[PARTNERS[name]] then
      place.of(request)[PARTNERS[name]] = value_of(PARTNERS[name])
    end
    if name == "all" and place.name == "query" then request.query.prefix = nil end
    if name == "else" and request.body["if"] then request.body["if"][1].exists = false end
    return request
  end

  local VARYING <const> = { created = "C", modified = "M", index = "I", lease = "L", expires_in_ms = "E",
    secret = "S", old_secret_expires_in_ms = "O", op_id = "A" }

  -- Sends a request twice in a new state. Returns all that a client can see afterwards, without indices and times.
  local function observe(operation, place, name)
    reset()
    local request <const>, seen = request_with(operation, place, name), {}
    for i, response in ipairs { send(request), send(request), ask "GET /kv", ask "GET /tokens" } do
      if i <= 2 then api:check(operation, response) end
      local body <const> = response.body:gsub('"([%l_]+)":"?[%w_-]+', VARYING)
      seen[i] = ("%d %s %s"):format(response.status, response.headers["x-replay"], body)
    end
    return table.concat(seen, "\n")
  end

  -- The effect of these names and routes needs several nodes or time, and has specs of its own. Here, the node must
  -- show that it reads them: it refuses an invalid value.
  local function needs_cluster(operation, name)
    return operation.path:find "^/cluster" or ({ read = true, min_index = true, forward = true, wait = true })[name]
  end

  local function is_refused(response, name)
    return response.status == 400 and message_of(response):find(name, 1, true) ~= nil
  end

  it("takes effect, is refused, or is listed in X-Ignored #long", function()
    reset()
    local names <const>, headers = { dry_run = true, if_match = true, note = true }, {}
    for _, operation in ipairs(api.operations) do
      for _, place in ipairs(places_of(operation)) do
        for name in pairs(place.schema.properties) do (place.name == "header" and headers or names)[name] = true end
      end
    end
    headers["X-Cluster"] = nil -- see cluster_id_spec.lua
    for name in pairs(headers) do names[name] = true end

    local counts <const> = { effect = 0, refused = 0, listed = 0 }
    local function fate_of(operation, place, name, plain)
      local is_taken <const> = place.schema.properties[name]
      if is_taken and not needs_cluster(operation, name) then reset() end
      local response <const> = send(request_with(operation, place, name))
      if is_refused(response, name) or is_taken and response.status == 400 then return "refused" end
      if response.headers["x-ignored"] == name then return "listed" end
      if not is_taken then return nil end
      if not needs_cluster(operation, name) then return observe(operation, place, name) ~= plain and "effect" end
      local invalid <const> = place.name == "body" and { 1 } or name:find "Id" and ("x"):rep(300) or "-"
      return send(request_with(operation, place, name, invalid)).status == 400 and "effect"
    end
    local lost <const> = {}
    for _, operation in ipairs(api.operations) do
      local plain <const> = observe(operation)
      assert.is_nil(plain:find "^400", operation.name .. plain)
      if #operation.parameters > 4 and not operation.path:find "^/cluster" then
        assert.equal(plain, observe(operation), "a difference shows an effect only if the observation is repeatable")
      end
      for _, place in ipairs(places_of(operation)) do
        for name in pairs(place.name == "header" and headers or names) do
          local fate <const> = fate_of(operation, place, name, plain)
          if fate then counts[fate] = counts[fate] + 1 end
          if not fate then lost[#lost + 1] = ("%s: %s in %s"):format(operation.name, name, place.name) end
        end
      end
    end
    assert.equal("", table.concat(lost, "\n"))
    assert(counts.effect > 100 and counts.refused > 1000 and counts.listed > 100, json.encode(counts))
  end)

  local LENIENT <const> = { ["/healthz"] = true, ["/livez"] = true, ["/readyz"] = true, ["/metrics"] = true,
    ["/"] = true, ["/ui"] = true, ["/ui/{file}"] = true }
  local ALWAYS_ACCEPTED <const> = { mode = true, read = true, forward = true, client_id = true, seq = true, _ = true,
    raw = true }
  local ANY_VALUES <const> = { 1, "a", "", true, { 1 }, {}, json.null }
  local GUESSES <const> = { "version", "revision", "overwrite", "previous", "at", "to", "since", "timeout", "pretty",
    "before", "reverse", "all", "redirected", "checks", "valid_for", "If-None-Match" }

  -- Returns a guess, a misspelling of a name of the place, or random letters.
  local function unknown_name(random, place)
    local known <const> = { "x" }
    for name in pairs(place.schema.properties) do known[#known + 1] = name end
    table.sort(known)
    local letters <const> = random.bytes(random.int(1, 8), { "a", "e", "k", "t", "X", "1", "_", "-" })
    if place.name == "header" then return "If-" .. letters end
    local name <const> = random.pick { random.pick(GUESSES), random.pick(known) .. letters:sub(1, 1), letters }
    local is_known <const> = place.schema.properties[name] or ALWAYS_ACCEPTED[name] or name == "redirected"
    return is_known and unknown_name(random, place) or name
  end

  -- Returns all that a request could change, without the times.
  local function state()
    local status <const> = node.server:status()
    local text <const> = ask("GET /kv").body .. ask("GET /leases").body .. ask("GET /tokens").body
    return ("%s %d %d"):format(text:gsub('_in_ms":%d+', ""), status.term, status.snapshot_index)
  end

  for title, rounds in pairs { [""] = 3, [" #long"] = 100 } do
    it("gets 400 if the route does not know it, and nothing changes" .. title, seeded.run(function(random)
      reset()
      local refused = 0
      for _, operation in ipairs(api.operations) do
        local before <const> = state()
        for _, place in ipairs(LENIENT[operation.path] and {} or places_of(operation)) do
          local is_checked <const> = place.name ~= "header" or operation.responses["501"] -- only writes have 501
          for _ = 1, is_checked and rounds or 0 do
            local name <const> = unknown_name(random, place)
            local value <const> = place.name == "header" and "*" or random.pick(ANY_VALUES)
            local request <const> = usual(operation)
            place.of(request)[name] = value
            local response <const> = send(request)
            assert(is_refused(response, name), ("%s with %s: %s"):format(operation.name, name, response.body))
            refused = refused + 1
          end
        end
        assert.equal(before, state(), operation.name)
      end
      assert.is_true(refused > 80 * rounds)
    end))
  end

  it("is accepted by the probes, the metrics and the page", function()
    for path in pairs(LENIENT) do
      local line <const> = "GET " .. path:gsub("{file}", "")
      local response <const> = ask(line .. "?utm_source=a&ttl=5&limit=x")
      assert.same({ ask(line).status, "utm_source, ttl, limit" }, { response.status, response.headers["x-ignored"] })
    end
  end)
end)

describe("the input of a request", function()
  local node
  before_each(function()
    node = http.node()
    node:put("k", "mine")
  end)
  after_each(function() node:__close() end)

  local VALUE <const> = '{"value":"theirs"}'
  local function put_with(field) return '{"value":"theirs",' .. field .. "}" end
  local function txn_with(field) return '{"then":[{"put":"k","value":"theirs"}],' .. field .. "}" end
  local function utf16(text) return (text:gsub(".", "%0\0")) end

  -- A row is { request line, body, a part of the message, a header, the status if it is not 400 }.
  local function refuses(rows)
    for _, row in ipairs(rows) do
      local response <const> = node:ask(row[1], row[2] or nil, { row[4] })
      assert.equal(row[5] or 400, response.status, row[1] .. " " .. tostring(row[2]))
      assert.matches(row[3], message_of(response), 1, true)
    end
    assert.equal("mine", node:ask("GET /kv/k?raw").body)
  end

  it("is refused with a suggestion if it nearly names a guard or a limit of a write", function()
    refuses {
      { "POST /txn", txn_with '"iff":[]', "iff: unknown field (did you mean if?)" },
      { "POST /txn", txn_with '"If":[]', "did you mean if?" }, { "POST /txn", txn_with '"fi":[]', "did you mean if?" },
      { "POST /txn", txn_with '"compare":[]', "did you mean if?" },
      { "POST /txn", txn_with '"failure":[]', "did you mean else?" },
      { "PUT /kv/k", put_with '"tll":5', "did you mean ttl?" },
      { "PUT /kv/k", put_with '"ttlMs":5000', "did you mean ttl_ms?" },
      { "PUT /kv/k", put_with '"ttl_seconds":5', "did you mean ttl_ms?" },
      { "PUT /kv/k", put_with '"leaseId":5', "did you mean lease?" },
      { "PUT /kv/k?raw&tll=5s", "x", "did you mean ttl= in the URL?" },
      { "PUT /kv/k?raw&%74tl=5s", "x", "did you mean ttl= in the URL?" },
      { "PUT /kv/k?raw&if_mach=5", "x", "did you mean the header If-Match?" },
      { "PUT /kv/k?raw", "x", "did you mean the header If-None-Match?", "If_None_Match: *" },
      { "PUT /kv/k?raw", "x", "did you mean ttl= in the URL?", "X-TTL: 5" },
      { "DELETE /kv?prefix=&limt=1", false, "did you mean limit= in the URL?" },
      { "POST /kv/mput", '{"entries":[{"key":"k","value":"","leas":1}]}', "entries[0].leas: unknown field (did you" },
      { "POST /kv/add", '{"key":"n","maximum":5}', "did you mean max?" },
      { "POST /kv/add", '{"key":"n","mni":5}', "did you mean min?" },
      { "POST /txn", '{"then":[{"add":"n","delta":5}]}', "then[0].delta: unknown field (did you mean by?)" },
      { "POST /tokens", '{"id":"a","admin":true,"expires_in":5}', "did you mean expires_in_ms?" },
    }
  end)

  it("is refused if a condition has any unknown field", function()
    refuses {
      { "POST /txn", txn_with '"if":[{"key":"k","exists":true,"modifed":1}]', "if[0].modifed: unknown field (did you" },
      { "POST /txn", txn_with '"if":[{"key":"k","exists":true,"not":{}}]', "if[0].not: unknown field; a condition" },
    }
  end)

  it("is refused if the route cannot honour it, or if its meaning is not certain", function()
    refuses {
      { "PUT /kv/k", put_with '"expected":"x"', "POST /kv/cas" }, { "PUT /kv/k?dry_run=1", VALUE, "would be executed" },
      { "PUT /kv/k?acquire=abc", VALUE, "/v1/kv/" }, { "DELETE /kv/k?recurse", "", "DELETE /kv?prefix=" },
      { "PUT /kv/k", put_with '"key":"other"', "key: not supported" },
      { "PUT /kv/k", put_with '"ttl":60', 'ttl: expected a duration such as "60s"' },
      { "PUT /kv/k", put_with '"ttl":"1m","ttl_ms":600', "mutually exclusive" },
      { "PUT /kv/k?ttl=1m&lease=5", VALUE, "send only one" }, { "PUT /kv/k?ttl=1m&ttl=2m", VALUE, "sent twice" },
      { "PUT /kv/k?x-cluster=1", VALUE, "the header X-Cluster" },
      { "PUT /kv/k?client_id=c", VALUE, "the field client_id of the body" },
      { "PUT /kv/k?raw=false", VALUE, "contradicts", "Content-Type: application/octet-stream" },
      { "DELETE /kv?prefix=&after=k", false, "after: not supported" },
      { "DELETE /kv/k", false, "use If-Match", "If-Unmodified-Since: Thu, 01 Jan 1970 00:00:00 GMT" },
      { "POST /txn", '{"then":[{"delete":"k","modified":1}]}', "then[0].modified: not supported" },
      { "GET /kv", '{"prefix":"a"}', "did you mean prefix= in the URL?" },
    }
  end)

  it("is refused if its body is not plain and whole", function()
    refuses {
      { "PUT /kv/k?raw", "6789", "Content-Range", "Content-Range: bytes 6-9/10" },
      { "PUT /kv/k?raw", "x", "Content-Encoding", "Content-Encoding: gzip", 415 },
      { "PUT /kv/k?raw", "eA==", "Content-Transfer-Encoding", "Content-Transfer-Encoding: base64", 415 },
      { "PUT /kv/k?raw", "--b--", "multipart", "Content-Type: multipart/form-data; boundary=b", 415 },
      { "PUT /kv/k", "\xff\xfe" .. utf16(VALUE), "charset", "Content-Type: application/json; charset=utf-16", 415 },
      { "PUT /kv/k", '{"value":"\xc3\xa4"}', "charset", "Content-Type: text/plain; charset=ISO-8859-1", 415 },
      { "PUT /kv/k", "\xff\xfe" .. utf16(VALUE), "not UTF-8 text" }, { "POST /txn", utf16 "{}", "not UTF-8 text" },
      { "POST /txn", "\xfe\xff\0{\0}", "not UTF-8 text" }, { "PUT /kv/k", '{"value":"\xe4"}', "not UTF-8 text" },
    }
  end)

  it("means the same with a byte order mark, CRLF, null fields, or a label that changes nothing", function()
    for i, row in ipairs {
      { '\xef\xbb\xbf{\r\n"value":"%d"\r\n}\r\n' }, { '{"key":"k","value":"%d"}' },
      { '\xef\xbb\xbf{"value":"%d"' .. (" "):rep(100000) .. "}" },
      { '{"value":"%d","value_base64":null,"ttl_ms":null,"seq":null,"lease":null}' },
      { '{"value":"%d"}', "Content-Encoding: identity" }, { '{"value":"%d"}', 'Content-Type: a/b; Charset="UTF-8"' },
      { '{"value":"%d"}', "Content-Type: text/plain; charset=ISO-8859-1" },
    } do
      local response <const> = node:ask("PUT /kv/k?raw=False&raw=False", row[1]:format(i), { row[2] })
      assert.same({ '{"ok":true}' }, { response.body, response.headers["x-ignored"] })
      assert.equal(tostring(i), node:ask("GET /kv/k?raw=1").body)
    end
    assert.equal("7", json.decode(node:ask("GET /kv/k?raw=0").body).value)
    assert.equal(200, node:ask("DELETE /kv/k", "\r\n").status)
  end)

  it("can have a TTL in either spelling and in any place", function()
    for _, row in ipairs {
      { "PUT /kv/k?raw&ttl=1h30m", "" }, { "PUT /kv/k?raw&ttl_ms=5400000", "" },
      { "PUT /kv/k", put_with '"ttl":"1.5h"' },
      { "POST /kv/mput", '{"entries":[{"key":"k","value":"","ttl":"90m"}]}' },
      { "POST /txn", '{"then":[{"put":"k","value":"","ttl":"5400s"}]}' },
    } do
      node:put("k", "")
      node:ask(row[1], row[2])
      local lease <const> = json.decode(node:ask("GET /kv/k").body).lease
      assert.equal(5400000, json.decode(node:ask("GET /leases/" .. lease).body).ttl_ms)
    end
  end)

  it("is refused if a ? or & in a key is not escaped, or if a name is unknown", function()
    refuses {
      { "DELETE /kv?prefix=k&D/", false, "D%2F: unknown parameter; in a key or prefix, write ? as %3F and & as %26" },
      { "PUT /kv/k?not", VALUE, "write ? as %3F" }, { "PUT /kv/k?_=1", VALUE, "_: unknown parameter" },
      { "GET /kv?prefx=a", false, "prefx: unknown parameter (did you mean prefix?)" },
      { "PUT /kv/k", '{"valeu":"a"}', "valeu: unknown field (did you mean value?)" },
      { "PUT /kv/k", put_with '"a\\r\\nb":1', "a%0D%0Ab: unknown field" },
      { "POST /kv/mput", '{"entries":[{"key":"k","value":"","read":true}]}', "entries[0].read: " },
      { "PUT /kv/k", VALUE, "if-Mtch: unknown condition", 'if-Mtch: "1"' },
      { "GET /kv", "prefix=a", "body: this request takes none" },
    }
  end)

  it("is listed in X-Ignored if it is harmless: each name once, as plain text, in a line of limited length", function()
    local function ignored(line, body, header)
      local response <const> = node:ask(line, body, { header })
      assert.equal(200, response.status, response.body)
      return response.headers["x-ignored"]
    end
    assert.equal("X-Seq, _, mode, forward", ignored("GET /kv?_=1&&mode&_=2&forward=true", nil, "X-Seq: 1"))
    assert.equal("client_id, seq", ignored("POST /kv/mget", '{"keys":["a"],"client_id":"c","seq":1}'))
    assert.equal("If-None-Match", ignored("GET /kv", nil, 'If-None-Match: "1"'))
    assert.equal('a%0D%0Ab%3A%2C, "", body', ignored("GET /livez?a%0D%0Ab:,&=1", "no JSON"))
    local names <const> = {}
    for i = 1, 1000 do names[i] = "name" .. i end
    local line <const> = ignored("GET /livez?" .. table.concat(names, "&"))
    assert.matches("^name1, name2, .*%d, %.%.%.$", line)
    assert(#line < 1500)
  end)

  it("has the same fate if a follower forwards the request", function()
    local c <close> = nodes.cluster()
    local _, followers = c:wait_leader()
    assert.equal("read", c:ask(followers[1], "PUT /kv/k?forward=true&read=stale", VALUE).headers["x-ignored"])
    assert.equal("_", c:ask(followers[1], "GET /cluster?_").headers["x-ignored"])
    assert.equal(400, c:ask(followers[1], "GET /cluster?x").status)
    assert.equal(400, c:ask(followers[1], "PUT /kv/k?forward=true&tll=1s", VALUE).status)
    assert.equal(415, c:ask(followers[1], "PUT /kv/k?forward=true", VALUE, { "Content-Encoding: br" }).status)
    assert.matches("/kv/k%?tll=1s$", c:ask(followers[1], "PUT /kv/k?tll=1s", VALUE).headers.location)
  end)
end)

describe("a conditional write under --write-mode async", function()
  it("is synchronous unless the request asks for async", function()
    local node <close> = http.node { write_mode = "async" }
    for _, row in ipairs {
      { 412, "PUT /kv/a?raw", "1", 'If-Match: "1"' }, { 412, "DELETE /kv/a?", nil, "If-Match: *" },
      { 409, "POST /kv/cas?", '{"key":"a","expected":"x","value":""}' },
      { 409, "POST /txn?", '{"if":[{"key":"a","exists":true}]}' }, { 404, "POST /leases/1/renew?" },
      { 202, "POST /txn?", '{"then":[{"delete":"a"}]}' },
    } do
      assert.equal(row[1], node:ask(row[2], row[3], { row[4] }).status, row[2])
      assert.equal(202, node:ask(row[2] .. "&mode=async", row[3], { row[4] }).status, row[2])
    end
  end)
end)
