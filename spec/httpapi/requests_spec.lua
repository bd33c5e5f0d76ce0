-- Tests single requests. A row of the tables below is
--   { title, request line, body or false, status, response body, {response headers}, {request headers},
--     given = {requests that are sent first} }
-- A response body that starts with ^ is a Lua pattern; any other text is the whole body. A response header with the
-- value false must be absent.
local http = require "spec.support.http"

local function bad(message) return http.error_body("bad_request", message) end
local function large(message) return http.error_body("too_large", message) end
local function misspelled(name)
  return bad(name .. ": must not contain NUL, except in a binary key: its longest text prefix, NUL, and each further "
    .. "byte as %XX")
end

local OK <const> = '{"ok":true}'
local HEALTH <const> = '{"ok":true,"id":"n1","role":"leader","term":1,"leader_id":"n1"}'
local MISSING <const> = http.error_body("not_found", "key: does not exist")
local NO_ROUTE <const> = http.error_body("not_found", "path: does not exist")
local NOT_ALLOWED <const> = http.error_body("method_not_allowed",
  "method: not allowed for this path; see the Allow header")
local USE_PUT <const> = http.error_body("method_not_allowed", "method: not allowed for this path; to write, use PUT")
local ACCEPTED <const> = '^{"ok":true,"op_id":"n1%-%x+%-1"}$'
local NO_OP <const> = http.error_body("not_found",
  "op_id: expected an id from the response to an asynchronous write")
local OTHER_START <const> = http.error_body("not_found",
  "op_id: the node has restarted since this write, and the result is lost; the outcome is unknown")
local CAS_FAILED <const> = http.error_body("cas_failed", "the current value differs from the expected value")
local USED <const> = '^{"ok":false,"err_code":"seq_used","err_msg":"seq: this client_id has used it for a different '
local OLDER <const> = '^{"ok":false,"err_code":"seq_used","err_msg":"seq: this client_id has used a higher one'
local UNKNOWN_FIELD <const> = "unknown field; GET /openapi.json lists what each request takes"
local HOW_TO_PUT <const> = '; send {"value":"..."}, or to store the body as it is, add ?raw to the URL or send '
  .. "Content-Type: application/octet-stream"
local NO_VALUE <const> = bad("value: missing, expected a string (or value_base64)" .. HOW_TO_PUT)
local BAD_ESCAPE <const> = "malformed percent-encoding, expected % and two hex digits"
local NOT_HERE <const> = "not supported here; GET /openapi.json lists what each request takes"
local BAD_SEQ <const> = "seq: expected an integer from 0 to 9223372036854775807"
local BAD_X_SEQ <const> = "X-Seq: expected an integer from 0 to 9223372036854775807"
local BAD_LIMIT <const> = "limit: expected an integer from 1 to 10000"
local BAD_INDEX <const> = "min_index: expected an integer from 0 to 18446744073709551615"
local RAW <const> = "Content-Type: application/octet-stream"
local AS_RAW <const> = "Accept: application/octet-stream"

local CLIENT <const> = { "X-Client-Id: c", "X-Seq: 1" }
local CLIENT_WROTE <const> = { { "PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}' } }
local TWICE <const> = "%s: client_id and seq were sent in several ways; " ..
  "use only one: the body, X-Client-Id with X-Seq, or Idempotency-Key"

-- Returns the expected response to a GET after one write to a new node.
local function value(text) return http.value_body(text, 3) end
local function deleted(n) return ('{"ok":true,"deleted":%d}'):format(n) end

local function put(target, text) return { "PUT /kv/" .. target, ('{"value":"%s"}'):format(text) } end

local A_IS_1 <const> = { put("a", "1") }
local ABC <const> = { { "POST /kv/mput", '{"entries":[{"key":"a","value":"1"},{"key":"b","value":"2"},' ..
  '{"key":"b/c","value":"3"},{"key":"c","value":"4"}]}' } }
local function entries(list, next_key)
  return ('{"ok":true,"entries":[%s],"next":"%s"}'):format(list, next_key or "")
end
local function entry(key, text)
  return ('{"key":"%s",%s"created":3,"modified":3}'):format(key, text and ('"value":"%s",'):format(text) or "")
end
local A <const>, B <const>, BC <const>, C <const> = entry("a", "1"), entry("b", "2"), entry("b/c", "3"), entry("c", "4")

-- The limits are small to keep the rows short.
local CONFIG <const> = { max_key_bytes = 16, max_value_bytes = 32, max_body_bytes = 65536 }
local K16 <const>, K17 <const> = ("k"):rep(16), ("k"):rep(17)
local V32 <const>, V33 <const> = ("v"):rep(32), ("v"):rep(33)
local BASE64_OF_33 <const> = ("AAAA"):rep(11)

local groups = {}

local OP_START <const> = "0123456789abcdef"

groups["GET /ops"] = {
  { "no id", "GET /ops/", false, 404, NO_OP },
  { "an id without dashes", "GET /ops/x", false, 404, NO_OP },
  { "an empty node id", "GET /ops/-" .. OP_START .. "-1", false, 404, NO_OP },
  { "no node id", "GET /ops/" .. OP_START .. "-1", false, 404, NO_OP },
  { "an id without a number", "GET /ops/n1-" .. OP_START .. "-", false, 404, NO_OP },
  { "an id with a letter in its number", "GET /ops/n1-" .. OP_START .. "-1x", false, 404, NO_OP },
  { "an id with the number 0", "GET /ops/n1-" .. OP_START .. "-0", false, 404, NO_OP },
  { "an id whose number has a leading 0", "GET /ops/n1-" .. OP_START .. "-01", false, 404, NO_OP },
  { "an id with the number 2^64", "GET /ops/n1-" .. OP_START .. "-18446744073709551616", false, 404, NO_OP },
  { "an id with the number 2^64-1", "GET /ops/n1-" .. OP_START .. "-18446744073709551615", false, 404, OTHER_START },
  { "an id with 15 hex digits instead of 16", "GET /ops/n1-123456789abcdef-1", false, 404, NO_OP },
  { "an id with 17 hex digits instead of 16", "GET /ops/n1-00123456789abcdef-1", false, 404, NO_OP },
  { "an id with upper-case hex digits", "GET /ops/n1-0123456789ABCDEF-1", false, 404, NO_OP },
  { "a node id with an illegal character", "GET /ops/n%201-" .. OP_START .. "-1", false, 404, NO_OP },
  { "a node id of 64 characters", "GET /ops/" .. ("n"):rep(64) .. "-" .. OP_START .. "-1", false, 404, NO_OP },
  { "a NUL", "GET /ops/n1%00-" .. OP_START .. "-1", false, 404, NO_OP },
  { "a slash at the end", "GET /ops/n1-" .. OP_START .. "-1/", false, 404, NO_OP },
  { "a bad escape", "GET /ops/n1%2", false, 400, bad("op_id: " .. BAD_ESCAPE) },
  { "an id from before a restart", "GET /ops/n1-" .. OP_START .. "-1", false, 404, OTHER_START },
  { "a percent-encoded id from before a restart", "GET /ops/%6e1%2D" .. OP_START .. "-1", false, 404, OTHER_START },
  { "HEAD of an id from before a restart", "HEAD /ops/n1-" .. OP_START .. "-1", false, 404, "",
    { ["content-length"] = tostring(#OTHER_START) } },
  { "an id with an unknown node", "GET /ops/n1-n2-" .. OP_START .. "-1", false, 404,
    http.error_body("not_found",
      "op_id: the node that accepted this write is not a known member; the outcome is unknown") },
  { "PUT", "PUT /ops/n1-" .. OP_START .. "-1", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD" } },
  { "DELETE", "DELETE /ops/n1-" .. OP_START .. "-1", false, 405, NOT_ALLOWED, { allow = "GET, HEAD" } },
  { "POST", "POST /ops/x", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD" } },
  { "/ops without a slash at its end", "GET /ops", false, 404, NO_ROUTE },
}

groups["node routes"] = {
  { "healthz", "GET /healthz", false, 200, HEALTH, { ["content-type"] = "application/json" } },
  { "livez", "GET /livez", false, 200, HEALTH },
  { "readyz", "GET /readyz", false, 200, HEALTH },
  { "a query on healthz is ignored", "GET /healthz?x=1&read=nonsense", false, 200, HEALTH },
  { "a body of a GET is ignored", "GET /healthz", "{nonsense", 200, HEALTH },
  { "HEAD healthz", "HEAD /healthz", false, 200, "", { ["content-length"] = tostring(#HEALTH) } },
  { "HEAD readyz", "HEAD /readyz", false, 200, "", { ["content-length"] = tostring(#HEALTH) } },
  { "status", "GET /status", false, 200, '^{"id":"n1","role":"leader",.*"version":"[%d.]+","command_level":10}$' },
  { "HEAD status", "HEAD /status", false, 200, "" },
}

groups["paths and methods"] = {
  { "the root", "GET /", false, 307, "^The kvserver web page is at ", { location = "/ui/" } },
  { "an unknown path", "GET /nope", false, 404, NO_ROUTE },
  { "POST to an unknown path", "POST /nope", "{}", 404, NO_ROUTE },
  { "a path that only begins like a route", "GET /healthzz", false, 404, NO_ROUTE },
  { "a path below a route", "GET /healthz/x", false, 404, NO_ROUTE },
  { "a path in another case", "GET /Healthz", false, 404, NO_ROUTE },
  { "routes are not percent-decoded", "GET /health%7A", false, 404, NO_ROUTE },
  { "/kv/ is not percent-decoded", "GET /k%76/a", false, 404, NO_ROUTE },
  { "a double slash is not normalised", "GET //kv/a", false, 404, NO_ROUTE },
  { "a path with dot segments is not normalised", "GET /x/../kv/a", false, 404, NO_ROUTE },
  { "a path that only begins like /metrics", "GET /metricsx", false, 404, NO_ROUTE },
  { "HEAD of an unknown path", "HEAD /nope", false, 404, "" },
  { "POST healthz", "POST /healthz", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD" } },
  { "DELETE status", "DELETE /status", false, 405, NOT_ALLOWED, { allow = "GET, HEAD" } },
  { "PUT readyz", "PUT /readyz", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD" } },
  { "OPTIONS livez", "OPTIONS /livez", false, 405, NOT_ALLOWED, { allow = "GET, HEAD" } },
  { "POST kv", "POST /kv", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD, DELETE" } },
  { "PUT kv", "PUT /kv", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD, DELETE" } },
  { "POST of a key", "POST /kv/a", "{}", 405, USE_PUT, { allow = "GET, HEAD, PUT, DELETE" } },
  { "PATCH of a key", "PATCH /kv/a", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD, PUT, DELETE" } },
  { "PATCH of /kv/cas", "PATCH /kv/cas", "{}", 405, NOT_ALLOWED, { allow = "GET, HEAD, PUT, DELETE, POST" } },
  { "POST to a path below /kv/cas", "POST /kv/cas/x", "{}", 405, USE_PUT,
    { allow = "GET, HEAD, PUT, DELETE" } },
  { "a percent-encoded `cas` is a key", "POST /kv/c%61s", "{}", 405, USE_PUT,
    { allow = "GET, HEAD, PUT, DELETE" } },
}

groups["keys"] = {
  { "a missing key", "GET /kv/a", false, 404, MISSING },
  { "a key", "GET /kv/a", false, 200, value "1", nil, nil, given = A_IS_1 },
  { "a key named cas", "GET /kv/cas", false, 200, value "1", given = { put("cas", "1") } },
  { "a key named mget", "GET /kv/mget", false, 200, value "1", given = { put("mget", "1") } },
  { "DELETE of a key named mput", "DELETE /kv/mput", false, 200, deleted(1), given = { put("mput", "1") } },
  { "/ is the same as %2F", "GET /kv/a%2Fb", false, 200, value "1", given = { put("a/b", "1") } },
  { "%2F is the same as /", "GET /kv/a/b", false, 200, value "1", given = { put("a%2fb", "1") } },
  { "slashes at the end belong to the key", "GET /kv/a", false, 404, MISSING, given = { put("a/", "1") } },
  { "a key of slashes", "GET /kv///", false, 200, value "1", given = { put("%2F/", "1") } },
  { "dot segments belong to the key", "GET /kv/a/../b", false, 200, value "1", given = { put("a/%2e%2e/b", "1") } },
  { "dot segments are not resolved", "GET /kv/b", false, 404, MISSING, given = { put("a/../b", "1") } },
  { "percent-encoding is decoded once", "GET /kv/%2541", false, 200, value "1", given = { put("%2541", "1") } },
  { "percent-encoding is not decoded twice", "GET /kv/A", false, 404, MISSING, given = { put("%2541", "1") } },
  { "a plus is not a space", "GET /kv/a%20b", false, 404, MISSING, given = { put("a+b", "1") } },
  { "an encoded question mark", "GET /kv/a%3Fb", false, 200, value "1", given = { put("a%3fb", "1") } },
  { "UTF-8", "GET /kv/%C3%A9", false, 200, value "1", given = { { "POST /kv/mput",
    '{"entries":[{"key":"é","value":"1"}]}' } } },
  { "an empty key", "GET /kv/", false, 400, bad "key: must not be empty" },
  { "PUT with an empty key", "PUT /kv/", '{"value":"1"}', 400, bad "key: must not be empty" },
  { "DELETE with an empty key", "DELETE /kv/", false, 400, bad "key: must not be empty" },
  { "NUL in the key", "GET /kv/a%00", false, 400, misspelled "key" },
  { "PUT with NUL in the key", "PUT /kv/%00", '{"value":"1"}', 400, misspelled "key" },
  { "a key that is not UTF-8", "GET /kv/%ff", false, 400, bad "key: not valid UTF-8" },
  { "PUT with a key that is not UTF-8", "PUT /kv/%C3", '{"value":"1"}', 400, bad "key: not valid UTF-8" },
  { "a key with a surrogate", "GET /kv/%ED%A0%80", false, 400, bad "key: not valid UTF-8" },
  { "a malformed escape", "GET /kv/%zz", false, 400, bad("key: " .. BAD_ESCAPE) },
  { "an incomplete escape", "GET /kv/a%2", false, 400, bad("key: " .. BAD_ESCAPE) },
  { "PUT with a malformed escape", "PUT /kv/%", '{"value":"1"}', 400, bad("key: " .. BAD_ESCAPE) },
  { "the longest allowed key", "PUT /kv/" .. K16, '{"value":"1"}', 200, OK },
  { "the length limit applies to the decoded key", "PUT /kv/" .. ("%6b"):rep(16), '{"value":"1"}', 200, OK },
  { "a key that is too long", "PUT /kv/" .. K17, '{"value":"1"}', 413,
    large "key: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
  { "GET with a key that is too long", "GET /kv/" .. K17, false, 413,
    large "key: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
  { "DELETE with a key that is too long", "DELETE /kv/" .. K17, false, 413,
    large "key: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
}

groups["GET and HEAD"] = {
  { "the raw value", "GET /kv/a", false, 200, "1", { ["content-type"] = "application/octet-stream" }, { AS_RAW },
    given = A_IS_1 },
  { "the raw value of a missing key", "GET /kv/a", false, 404, MISSING, { ["content-type"] = "application/json" },
    { AS_RAW } },
  { "Accept for JSON", "GET /kv/a", false, 200, value "1", nil, { "Accept: application/json" }, given = A_IS_1 },
  { "Accept for all types", "GET /kv/a", false, 200, value "1", nil, { "Accept: */*" }, given = A_IS_1 },
  { "HEAD", "HEAD /kv/a", false, 200, "",
    { ["content-length"] = tostring(#value "1"), ["x-raft-index"] = "3", etag = '"3"' }, given = A_IS_1 },
  { "HEAD of the raw value", "HEAD /kv/a", false, 200, "",
    { ["content-length"] = "1", ["content-type"] = "application/octet-stream" }, { AS_RAW }, given = A_IS_1 },
  { "HEAD of a missing key", "HEAD /kv/a", false, 404, "", { ["content-length"] = tostring(#MISSING) } },
  { "a value is escaped", "GET /kv/a", false, 200, value '\\"\\\\\\n\\u0001\xc3\xa9/',
    given = { { "PUT /kv/a", [[{"value":"\"\\\n\u0001\u00e9\/"}]] } } },
  { "a value with NUL", "GET /kv/a", false, 200, value "a\\u0000b", given = { { "PUT /kv/a",
    [[{"value":"a\u0000b"}]] } } },
  { "read=stale", "GET /kv/a?read=stale", false, 200, value "1", { ["x-raft-index"] = "3" }, given = A_IS_1 },
  { "read=readindex", "GET /kv/a?read=readindex", false, 200, value "1", { ["x-raft-index"] = "3" }, given = A_IS_1 },
  { "an unknown read policy", "GET /kv/a?read=fresh", false, 400, bad 'read: expected "readindex" or "stale"' },
  { "an empty read policy", "GET /kv/a?read=", false, 400, bad 'read: expected "readindex" or "stale"' },
  { "min_index", "GET /kv/a?min_index=3", false, 200, value "1", given = A_IS_1 },
  { "min_index of 0", "GET /kv/a?min_index=0&read=stale", false, 404, MISSING },
  { "a min_index that is no number", "GET /kv/a?min_index=x", false, 400, bad(BAD_INDEX) },
  { "a negative min_index", "GET /kv/a?min_index=-1", false, 400, bad(BAD_INDEX) },
  { "a min_index over 2^64-1", "GET /kv/a?min_index=18446744073709551616", false, 400, bad(BAD_INDEX) },
  { "an unknown parameter", "GET /kv/a?pretty=1", false, 400, bad("pretty: unknown parameter; in a key or prefix, "
    .. "write ? as %3F and & as %26; GET /openapi.json lists what each request takes"), given = A_IS_1 },
  { "a read ignores the parameter mode", "GET /kv/a?mode=nonsense", false, 404, MISSING },
}

groups["versions"] = {
  { "headers for caches", "GET /kv/a", false, 200, value "1",
    { etag = '"3"', vary = "Accept", ["cache-control"] = "no-store" }, given = A_IS_1 },
  { "headers of a raw value", "GET /kv/a", false, 200, "1",
    { etag = '"3"', vary = "Accept", ["cache-control"] = "no-store" }, { AS_RAW }, given = A_IS_1 },
  { "headers of a missing key", "GET /kv/a", false, 404, MISSING,
    { etag = '"0"', vary = "Accept", ["cache-control"] = "no-store" } },
  { "a key that was written twice", "GET /kv/a", false, 200, http.value_body("2", 3, 4), { etag = '"4"' },
    given = { put("a", "1"), put("a", "2") } },
  { "a key that was deleted and written again", "GET /kv/a", false, 200, http.value_body("2", 5), { etag = '"5"' },
    given = { put("a", "1"), { "DELETE /kv/a" }, put("a", "2") } },
  { "If-None-Match with the current ETag", "GET /kv/a", false, 304, "",
    { etag = '"3"', vary = "Accept", ["cache-control"] = "no-store", ["x-raft-index"] = "3", ["content-type"] = false },
    { 'If-None-Match: "3"' }, given = A_IS_1 },
  { "If-None-Match with another ETag", "GET /kv/a", false, 200, value "1", nil, { 'If-None-Match: "2"' },
    given = A_IS_1 },
  { "If-None-Match with a longer ETag", "GET /kv/a", false, 200, value "1", nil, { 'If-None-Match: "33"' },
    given = A_IS_1 },
  { "If-None-Match without quotes", "GET /kv/a", false, 200, value "1", nil, { "If-None-Match: 3" }, given = A_IS_1 },
  { "If-None-Match without an end quote", "GET /kv/a", false, 200, value "1", nil, { 'If-None-Match: "3' },
    given = A_IS_1 },
  { "If-None-Match with a weak ETag", "GET /kv/a", false, 304, "", nil, { 'If-None-Match: W/"3"' }, given = A_IS_1 },
  { "If-None-Match with a list", "GET /kv/a", false, 304, "", nil, { 'if-none-match: "a,", W/"b" ,"3"' },
    given = A_IS_1 },
  { "If-None-Match with a list in two headers", "GET /kv/a", false, 304, "", nil,
    { 'If-None-Match: "1"', 'If-None-Match: "3"' }, given = A_IS_1 },
  { "If-None-Match with text between two ETags", "GET /kv/a", false, 200, value "1", nil,
    { 'If-None-Match: "1"3"2"' }, given = A_IS_1 },
  { "If-None-Match: *", "GET /kv/a", false, 304, "", { etag = '"3"' }, { "If-None-Match: *" }, given = A_IS_1 },
  { "If-None-Match for a missing key", "GET /kv/a", false, 404, MISSING, nil, { "If-None-Match: *" } },
  { "If-None-Match for a raw value", "GET /kv/a", false, 304, "", nil, { AS_RAW, 'If-None-Match: "3"' },
    given = A_IS_1 },
  { "If-None-Match with HEAD", "HEAD /kv/a", false, 304, "", { etag = '"3"' }, { 'If-None-Match: "3"' },
    given = A_IS_1 },
}

local function condition_failed(modified)
  return http.error_body("condition_failed",
    "the condition is false; `modified` is the current version of the key (0: the key does not exist)",
    (',"modified":%d'):format(modified))
end
local ONE_TAG <const> = bad 'If-Match: a write accepts * or one ETag in quotes, such as "17", but not a list'
local OTHER_VERSION <const> =
  '{"ok":false,"err_code":"condition_failed","err_msg":'
  .. '"the condition is false; `modified` is the current version of the key","modified":3}'

groups["conditions"] = {
  { "the ETag of a write", "PUT /kv/a", '{"value":"2"}', 200, OK, { etag = '"4"' }, given = A_IS_1 },
  { "the ETag of a cas", "POST /kv/cas", '{"key":"a","expected":"1","value":"2"}', 200, OK, { etag = '"4"' },
    given = A_IS_1 },
  { "no ETag after a failed cas", "POST /kv/cas", '{"key":"a","expected":"","value":"2"}', 409, CAS_FAILED,
    { etag = false }, given = A_IS_1 },
  { "no ETag after an mput", "POST /kv/mput", '{"entries":[{"key":"a","value":"1"}]}', 200, OK, { etag = false } },
  { "If-Match with the current ETag", "PUT /kv/a", '{"value":"2"}', 200, OK, { etag = '"4"' }, { 'If-Match: "3"' },
    given = A_IS_1 },
  { "If-Match with an older ETag", "PUT /kv/a", '{"value":"3"}', 412, condition_failed(4),
    { etag = false, ["x-raft-index"] = "5" }, { 'If-Match: "3"' }, given = { put("a", "1"), put("a", "2") } },
  { "If-Match for a missing key", "PUT /kv/a", '{"value":"2"}', 412, condition_failed(0), nil, { 'If-Match: "3"' } },
  { "If-Match for a key that was deleted and written again", "PUT /kv/a", '{"value":"2"}', 412, condition_failed(5),
    nil, { 'If-Match: "3"' }, given = { put("a", "1"), { "DELETE /kv/a" }, put("a", "1") } },
  { "If-Match with a raw value", "PUT /kv/a", "2", 412, condition_failed(3), nil, { RAW, 'If-Match: "2"' },
    given = A_IS_1 },
  { "If-Match with DELETE", "DELETE /kv/a", false, 200, deleted(1), { etag = false }, { 'If-Match: "3"' },
    given = A_IS_1 },
  { "If-Match with DELETE and an older ETag", "DELETE /kv/a", false, 412, condition_failed(3), nil,
    { 'If-Match: "2"' }, given = A_IS_1 },
  { "If-Match: *", "PUT /kv/a", '{"value":"2"}', 200, OK, nil, { "If-Match: *" }, given = A_IS_1 },
  { "If-Match: * for a missing key", "PUT /kv/a", '{"value":"2"}', 412, condition_failed(0), nil, { "If-Match: *" } },
  { "If-Match: * with DELETE of a missing key", "DELETE /kv/a", false, 412, condition_failed(0), nil,
    { "If-Match: *" } },
  { "If-None-Match: *", "PUT /kv/a", '{"value":"2"}', 200, OK, { etag = '"3"' }, { "If-None-Match: *" } },
  { "If-None-Match: * for an existing key", "PUT /kv/a", '{"value":"2"}', 412, condition_failed(3), nil,
    { "If-None-Match: *" }, given = A_IS_1 },
  { "If-None-Match: * for an existing key with an empty value", "PUT /kv/a", '{"value":"2"}', 412, condition_failed(3),
    nil, { "If-None-Match: *" }, given = { put("a", "") } },
  { "a weak ETag never matches in If-Match", "PUT /kv/a", '{"value":"2"}', 412, condition_failed(3), nil,
    { 'If-Match: W/"3"' }, given = A_IS_1 },
  { "an ETag with a leading 0 never matches in If-Match", "PUT /kv/a", '{"value":"2"}', 412, condition_failed(3), nil,
    { 'If-Match: "03"' }, given = A_IS_1 },
  { 'If-Match: "0" for a missing key', "PUT /kv/a", '{"value":"2"}', 200, OK, nil, { 'If-Match: "0"' } },
  { 'If-Match: "0" for an existing key', "PUT /kv/a", '{"value":"2"}', 412, condition_failed(3), nil,
    { 'If-Match: "0"' }, given = A_IS_1 },
  { 'If-Match: "0" on the DELETE of an existing key', "DELETE /kv/a", false, 412, condition_failed(3), nil,
    { 'If-Match: "0"' }, given = A_IS_1 },
  { 'If-Match: "0" agrees with If-None-Match: *', "PUT /kv/a", '{"value":"2"}', 412, condition_failed(3), nil,
    { 'If-Match: "0"', "If-None-Match: *" }, given = A_IS_1 },
  { 'the weak ETag "0" never matches', "PUT /kv/a", '{"value":"2"}', 412, condition_failed(0), nil,
    { 'If-Match: W/"0"' } },
  { "an empty If-Match", "PUT /kv/a", '{"value":"2"}', 400, '^.*"If%-Match: a write accepts', nil, { "If-Match:" } },
  { "a key that was missing at an index", "GET /kv/a?at=2", false, 404, MISSING, { etag = '"0"' }, given = A_IS_1 },
  { 'a read of a missing key with If-None-Match: "0"', "GET /kv/a", false, 404, MISSING, nil,
    { 'If-None-Match: "0"' } },
  { "a read with the current ETag in If-Match", "GET /kv/a", false, 200, value "1", nil, { 'If-Match: "1", "3"' },
    given = A_IS_1 },
  { "a read with another ETag in If-Match", "GET /kv/a", false, 412, OTHER_VERSION, nil, { 'If-Match: "1", W/"3"' },
    given = A_IS_1 },
  { "a read checks If-Match before If-None-Match", "GET /kv/a", false, 412, OTHER_VERSION, nil,
    { 'If-None-Match: "3"', 'If-Match: "2"' }, given = A_IS_1 },
  { "a read with a true If-Match and a false If-None-Match", "GET /kv/a", false, 304, "", nil,
    { 'If-None-Match: "3"', "If-Match: *" }, given = A_IS_1 },
  { "a read of a missing key with If-Match", "GET /kv/a", false, 404, MISSING, nil, { 'If-Match: "3"' } },
  { "If-Match without quotes", "PUT /kv/a", '{"value":"2"}', 400, ONE_TAG, nil, { "If-Match: 3" }, given = A_IS_1 },
  { "If-Match with one quote", "PUT /kv/a", '{"value":"2"}', 400, ONE_TAG, nil, { 'If-Match: "' } },
  { "If-Match with two ETags", "PUT /kv/a", '{"value":"2"}', 400, ONE_TAG, nil, { 'If-Match: "3", "4"' } },
  { "If-Match without a value", "PUT /kv/a", '{"value":"2"}', 400, ONE_TAG, nil, { "If-Match:" } },
  { "two If-Match headers", "PUT /kv/a", '{"value":"2"}', 400, bad "If-Match: was sent 2 times, expected once", nil,
    { 'If-Match: "3"', 'If-Match: "4"' } },
  { "a write with an ETag in If-None-Match", "PUT /kv/a", '{"value":"2"}', 400,
    bad "If-None-Match: a write accepts only *, which requires that the key does not exist", nil,
    { 'If-None-Match: "3"' } },
  { "both If-Match and If-None-Match", "PUT /kv/a", '{"value":"2"}', 400,
    bad "If-None-Match: If-Match and If-None-Match are mutually exclusive", nil,
    { 'If-Match: "3"', "If-None-Match: *" } },
  { "a cas with If-Match", "POST /kv/cas", '{"key":"a","expected":"","value":"2"}', 400,
    bad "If-Match, If-None-Match: only allowed for a put or a delete of one key", nil, { "If-Match: *" } },
  { "an mput with If-None-Match", "POST /kv/mput", '{"entries":[{"key":"a","value":"1"}]}', 400,
    bad "If-Match, If-None-Match: only allowed for a put or a delete of one key", nil, { "If-None-Match: *" } },
  { "an mdelete with If-Match", "POST /kv/mdelete", '{"keys":["a"]}', 400,
    bad "If-Match, If-None-Match: only allowed for a put or a delete of one key", nil, { 'If-Match: "3"' } },
  { "a replayed write", "PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}', 200, OK,
    { etag = '"3"', ["x-replay"] = "same" }, { "If-None-Match: *" },
    given = { { "PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}', { "If-None-Match: *" } }, put("a", "2") } },
  { "a replayed write whose condition failed", "PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}', 412,
    condition_failed(3), { etag = false, ["x-replay"] = "same" }, { "If-None-Match: *" },
    given = { put("a", "1"), { "PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}', { "If-None-Match: *" } },
      put("a", "2") } },
  { "the response to an older seq has no ETag", "PUT /kv/b", '{"client_id":"c","seq":1,"value":"1"}', 409, OLDER,
    { etag = false, ["x-replay"] = "older" }, nil,
    given = { { "PUT /kv/a", '{"client_id":"c","seq":2,"value":"1"}' } } },
}

local TXN_FAILED <const> = "a condition is false; `condition` is its position in `if`, and `modified` is " ..
  "the current version of its key (0: the key does not exist)"
local function txn_failed(condition, modified)
  return http.error_body("condition_failed", TXN_FAILED, (',"condition":%d,"modified":%d'):format(condition, modified))
end
local function txn(index, results, succeeded)
  return ('{"ok":true,"succeeded":%s,"index":%d,"results":%s}'):format(succeeded ~= false, index, results)
end
local ONE_CONDITION <const> = "expected exactly one of exists, value, modified and created"
local ONE_OPERATION <const> = "expected exactly one operation: put (with a value), add, delete or get"
local ONCE <const> = '{"client_id":"c","seq":1,"if":[{"key":"a","exists":false}],"then":[{"put":"a","value":"1"}]}'

groups["transactions"] = {
  { "all operations", "POST /txn",
    '{"if":[{"key":"a","modified":3},{"key":"b","exists":false},{"key":"a","value":"1"}],' ..
    '"then":[{"put":"b","value":"2"},{"get":"a"},{"delete":"a"},{"get":"a"}]}', 200,
    txn(4, '[{"modified":4},{"value":"1","modified":3},{"deleted":1},{"value":null,"modified":0}]'),
    { etag = false, ["x-raft-index"] = "4", ["x-replay"] = false }, given = A_IS_1 },
  { "fields in another order", "POST /txn",
    '{"else":[{"get":"b"}],"then":[{"delete":"a"}],"if":[{"key":"a","created":3}]}', 200, txn(4, '[{"deleted":1}]'),
    given = A_IS_1 },
  { "a false condition with else", "POST /txn",
    '{"if":[{"key":"a","exists":true}],"then":[{"put":"a","value":"1"}],"else":[{"put":"a","value":"2"},{"get":"a"}]}',
    200, txn(3, '[{"modified":3},{"value":"2","modified":3}]', false) },
  { "a false condition with an empty else", "POST /txn", '{"if":[{"key":"a","exists":true}],"then":[],"else":[]}', 200,
    txn(2, "[]", false) },
  { "a false condition without else", "POST /txn",
    '{"if":[{"key":"a","exists":true},{"key":"a","modified":4}],"then":[{"delete":"a"}]}', 409, txn_failed(1, 3),
    { etag = false, ["x-raft-index"] = "4" }, given = A_IS_1 },
  { "base64", "POST /txn", '{"then":[{"put":"a","value_base64":"/w=="},{"get":"a"}]}', 200,
    txn(3, '[{"modified":3},{"value_base64":"/w==","modified":3}]') },
  { "a condition in base64", "POST /txn", '{"if":[{"key":"a","value_base64":"MQ=="}],"then":[]}', 200, txn(3, "[]"),
    given = A_IS_1 },
  { "a retry", "POST /txn", ONCE, 200, txn(3, '[{"modified":3}]'), { ["x-replay"] = "same" },
    given = { { "POST /txn", ONCE } } },
  { "a retry of a request whose condition was false", "POST /txn", ONCE, 409, txn_failed(0, 3),
    { ["x-replay"] = "same" }, given = { put("a", "1"), { "POST /txn", ONCE }, { "DELETE /kv/a" } } },
  { "an asynchronous transaction", "POST /txn?mode=async", '{"then":[{"get":"a"}]}', 202, ACCEPTED },
  { "only conditions", "POST /txn", '{"if":[{"key":"a","exists":false}]}', 200,
    '{"ok":true,"succeeded":true,"index":2,"results":[]}' },
  { "else without then", "POST /txn", '{"if":[{"key":"a","exists":true}],"else":[{"put":"a","value":"1"}]}', 200,
    '{"ok":true,"succeeded":false,"index":3,"results":[{"modified":3}]}' },
  { "no list", "POST /txn", "{}", 400, bad "txn: expected at least one condition or operation" },
  { "nothing to do", "POST /txn", '{"then":[]}', 400, bad "txn: expected at least one condition or operation" },
  { "a condition without a key", "POST /txn", '{"if":[{"exists":true}],"then":[]}', 400,
    bad "if[0].key: missing, expected a string" },
  { "a condition without a test", "POST /txn", '{"if":[{"key":"a"}],"then":[]}', 400, bad("if[0]: " .. ONE_CONDITION) },
  { "a condition with two tests", "POST /txn", '{"if":[{"key":"a","exists":true,"modified":3}],"then":[]}', 400,
    bad("if[0]: " .. ONE_CONDITION) },
  { "a put without a value", "POST /txn", '{"then":[{"get":"b"},{"put":"a"}]}', 400,
    bad("then[1]: " .. ONE_OPERATION) },
  { "a get with a value", "POST /txn", '{"then":[{"get":"b","value":""}]}', 400, bad("then[0]: " .. ONE_OPERATION) },
  { "two operations in one", "POST /txn", '{"then":[],"else":[{"get":"b","delete":"b"}]}', 400,
    bad("else[0]: " .. ONE_OPERATION) },
  { "a key that is written twice", "POST /txn", '{"then":[{"delete":"a"},{"get":"a"},{"put":"a","value":"1"}]}', 400,
    bad "then[2].put: an earlier operation writes this key; a branch can write each key only once" },
  { "a key that both branches write", "POST /txn", '{"then":[{"delete":"a"}],"else":[{"delete":"a"}]}', 200,
    txn(3, '[{"deleted":0}]') },
  { "an empty key", "POST /txn", '{"then":[{"get":""}]}', 400, bad "then[0].get: must not be empty" },
  { "a long key", "POST /txn", '{"if":[{"key":"' .. K17 .. '","exists":true}],"then":[]}', 413,
    large "if[0].key: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
  { "a long value", "POST /txn", '{"then":[{"put":"a","value":"' .. V33 .. '"}]}', 413,
    large "then[0].value: 33 bytes exceed the limit of 32 (--max-value-bytes)" },
  { "If-Match", "POST /txn", '{"then":[{"get":"a"}]}', 400,
    bad "If-Match, If-None-Match: only allowed for a put or a delete of one key", nil, { "If-Match: *" } },
  { "GET", "GET /txn", false, 405, NOT_ALLOWED, { allow = "POST" } },
}

local TTL_RANGE <const> = "expected 500 to 315360000000 (10 years)"
local NO_LEASE <const> = http.error_body("lease_not_found",
  "lease: does not exist; it may have expired or been released")
local LEASED <const> = '^{"ok":true,"lease":[34],"expires_in_ms":9000}$'
local GRANTED <const> = '^{"ok":true,"lease":[34],"ttl_ms":9000}$'
-- Creates a lease. Its number is the log index of the PUT: 4 if the leader has already logged the time, and 3 if not.
local WITH_LEASE <const> = { { "PUT /kv/a", '{"value":"1","ttl_ms":9000}' } }

groups["leases"] = {
  { "a TTL", "PUT /kv/a", '{"value":"1","ttl_ms":9000}', 200, LEASED },
  { "a cas with a TTL", "POST /kv/cas", '{"key":"a","expected":"","value":"1","ttl_ms":9000}', 400,
    bad "ttl_ms: not supported here; use PUT with If-Match, or POST /txn" },
  { "a cas with a TTL in the URL", "POST /kv/cas?ttl=9s", '{"key":"a","expected":"","value":"1"}', 400,
    bad "ttl: not supported here; use PUT with If-Match, or POST /txn" },
  { "a lease for a whole mput", "POST /kv/mput", '{"entries":[{"key":"a","value":"1"}],"lease":3}', 400,
    bad "lease: not supported here; set ttl_ms or lease in each entry" },
  { "a TTL for a whole transaction", "POST /txn", '{"then":[{"put":"a","value":"1"}],"ttl_ms":9000}', 400,
    bad "ttl_ms: not supported here; set ttl_ms or lease in each put" },
  { "a TTL for a missing key", "PUT /kv/a", '{"value":"1","ttl_ms":9000}', 200, LEASED, nil, { "If-None-Match: *" } },
  { "a TTL with a condition that fails", "PUT /kv/a", '{"value":"1","ttl_ms":9000}', 412, condition_failed(3), nil,
    { "If-None-Match: *" }, given = A_IS_1 },
  { "the lease of a key", "GET /kv/a", false, 200,
    '^{"ok":true,"value":"1","created":[34],"modified":[34],"lease":[34],"expires_in_ms":%d+}$', given = WITH_LEASE },
  { "the lease in a listing", "GET /kv", false, 200,
    '^.*"modified":[34],"lease":[34],"expires_in_ms":%d+}%],"next":""}$',
    given = WITH_LEASE },
  { "a TTL of 0", "PUT /kv/a", '{"value":"1","ttl_ms":0}', 400, bad("ttl_ms: " .. TTL_RANGE) },
  { "a TTL of 1", "PUT /kv/a", '{"value":"1","ttl_ms":1}', 400, bad("ttl_ms: " .. TTL_RANGE) },
  { "a TTL that is too long", "PUT /kv/a", '{"value":"1","ttl_ms":315360000001}', 400, bad("ttl_ms: " .. TTL_RANGE) },
  { "a TTL of 2^63-1", "PUT /kv/a", '{"value":"1","ttl_ms":9223372036854775807}', 400, bad("ttl_ms: " .. TTL_RANGE) },
  { "a TTL of 2^63", "PUT /kv/a", '{"value":"1","ttl_ms":9223372036854775808}', 400,
    bad "ttl_ms: expected an integer from 0 to 9223372036854775807" },
  { "a TTL and a lease", "PUT /kv/a", '{"value":"1","ttl_ms":900,"lease":3}', 400,
    bad "lease: lease and ttl_ms are mutually exclusive" },
  { "the lease 0", "PUT /kv/a", '{"value":"1","lease":0}', 400, bad "lease: expected the number of a lease" },
  { "a missing lease", "PUT /kv/a", '{"value":"1","lease":3}', 404, NO_LEASE },
  { "an mput with TTLs", "POST /kv/mput",
    '{"entries":[{"key":"a","value":"1"},{"key":"b","value":"1","ttl_ms":9000},{"key":"c","value":"","ttl_ms":8000}]}',
    200, '{"ok":true}' },
  { "the keys of an mput with different TTLs", "GET /kv", false, 200,
    '^{"ok":true,"entries":%[{"key":"a","value":"1","created":[34],"modified":[34],"lease":[34],' ..
      '"expires_in_ms":%d+},{"key":"b","value":"1","created":[34],"modified":[34]},' ..
      '{"key":"c","value":"1","created":[34],"modified":[34],"lease":4503599627%d%d%d%d%d%d,"expires_in_ms":%d+}%],' ..
      '"next":""}$',
    given = { { "POST /kv/mput", '{"entries":[{"key":"a","value":"1","ttl_ms":9000},{"key":"b","value":"1"},' ..
      '{"key":"c","value":"1","ttl_ms":8000}]}' } } },
  { "an mput with a TTL of 0", "POST /kv/mput", '{"entries":[{"key":"a","value":"1","ttl_ms":0}]}', 400,
    bad("entries[0].ttl_ms: " .. TTL_RANGE) },
  { "an mput with the lease 0", "POST /kv/mput", '{"entries":[{"key":"a","value":"1","lease":0}]}', 400,
    bad "entries[0].lease: expected the number of a lease" },
  { "an mput with a missing lease", "POST /kv/mput",
    '{"entries":[{"key":"a","value":"1"},{"key":"b","value":"1","lease":3}]}', 404, NO_LEASE },
  { "a transaction with TTLs", "POST /txn",
    '{"then":[{"put":"a","value":"1","ttl_ms":9000},{"get":"a"},{"put":"b","value":"1"}]}', 200,
    '^{"ok":true,"succeeded":true,"index":[34],"results":%[{"modified":[34],"lease":[34],"expires_in_ms":9000},' ..
      '{"value":"1","modified":[34],"lease":[34],"expires_in_ms":9000},{"modified":[34]}%]}$' },
  { "a transaction with a missing lease", "POST /txn",
    '{"then":[{"put":"a","value":"1"},{"put":"b","value":"1","lease":3}]}', 404, NO_LEASE },
  { "a transaction with a TTL of 0", "POST /txn", '{"then":[{"put":"a","value":"1","ttl_ms":0}]}', 400,
    bad("then[0].ttl_ms: " .. TTL_RANGE) },
  { "a transaction with a TTL and a lease", "POST /txn",
    '{"then":[],"else":[{"put":"a","value":"1","ttl_ms":900,"lease":3}]}', 400,
    bad "else[0].lease: lease and ttl_ms are mutually exclusive" },
  { "a get with a TTL", "POST /txn", '{"then":[{"get":"a","ttl_ms":900}]}', 400,
    bad "then[0].ttl_ms: only a put or an add can have this field" },
  { "a delete with a lease", "POST /txn", '{"then":[{"delete":"a","lease":3}]}', 400,
    bad "then[0].lease: only a put can have this field" },
  { "a new lease", "POST /leases", '{"ttl_ms":9000}', 200, GRANTED, { etag = false } },
  { "a new lease, repeated", "POST /leases", '{"ttl_ms":9000,"client_id":"c","seq":1}', 200, GRANTED,
    { ["x-replay"] = "same" }, given = { { "POST /leases", '{"ttl_ms":9000,"client_id":"c","seq":1}' } } },
  { "a new lease without a TTL", "POST /leases", "{}", 400, bad "ttl_ms: missing, expected a number" },
  { "a new lease with a TTL of 0", "POST /leases", '{"ttl_ms":0}', 400, bad("ttl_ms: " .. TTL_RANGE) },
  { "renewal of a missing lease", "POST /leases/3/renew", "", 404, NO_LEASE },
  { "GET of a missing lease", "GET /leases/3", false, 404, NO_LEASE },
  { "DELETE of a missing lease", "DELETE /leases/3", false, 404, NO_LEASE },
  { "a lease that is no number", "GET /leases/x", false, 404, NO_LEASE },
  { "a lease without a number", "DELETE /leases/", false, 404, NO_LEASE },
  { "POST without renew", "POST /leases/3", "", 404, NO_ROUTE },
  { "PUT of a lease", "PUT /leases/3", "{}", 405, NOT_ALLOWED, { allow = "POST, GET, HEAD, DELETE" } },
}

groups["PUT"] = {
  { "a value", "PUT /kv/a", '{"value":"1"}', 200, OK, { ["x-raft-index"] = "3", ["x-replay"] = false } },
  { "a value with client_id and seq", "PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}', 200, OK },
  { "the empty value", "PUT /kv/a", '{"value":""}', 200, OK },
  { "base64", "PUT /kv/a", '{"value_base64":"/w=="}', 200, OK },
  { "empty base64", "PUT /kv/a", '{"value_base64":""}', 200, OK },
  { "JSON with the Content-Type that curl sends by default", "PUT /kv/a", '{"value":"1"}', 200, OK, nil,
    { "Content-Type: application/x-www-form-urlencoded" } },
  { "spaces around the JSON object", "PUT /kv/a", ' \r\n\t{ "value" : "1" }\n', 200, OK },
  { "an unknown field", "PUT /kv/a", '{"value":"1","colour":1}', 400, bad("colour: " .. UNKNOWN_FIELD) },
  { "a document instead of a value", "PUT /kv/a", '{"host":{"value":1}}', 400,
    bad("host: " .. UNKNOWN_FIELD .. HOW_TO_PUT) },
  { "an ignored field with nested values", "PUT /kv/a",
    '{"read":{"value":1,"seq":"x","a":[{"keys":[1,{}]},[]]},"value":"1","ttl":null}', 200, OK },
  { "a null field that the route does not take", "PUT /kv/a", '{"value":"1","expected":null}', 400,
    '^.*"expected: not supported here' },
  { "an empty Idempotency-Key", "PUT /kv/a", '{"value":"1"}', 400,
    bad "Idempotency-Key: empty, expected a random string", nil, { "Idempotency-Key:" } },
  { "a field of another route", "PUT /kv/a", '{"value":"1","keys":{}}', 400, bad("keys: " .. NOT_HERE) },
  { "mode=sync", "PUT /kv/a?mode=sync", '{"value":"1"}', 200, OK },
  { "mode=async", "PUT /kv/a?mode=async", '{"value":"1"}', 202, ACCEPTED },
  { "an invalid write with mode=async", "PUT /kv/a?mode=async", "{}", 400, NO_VALUE },
  { "an unknown write mode", "PUT /kv/a?mode=fast", '{"value":"1"}', 400, bad 'mode: expected "sync" or "async"' },
  { "a write ignores the parameter read", "PUT /kv/a?read=nonsense", '{"value":"1"}', 200, OK },
  { "no body", "PUT /kv/a", "", 400, bad "body: empty, expected a JSON object" },
  { "no value", "PUT /kv/a", '{"client_id":"c","seq":1}', 400, NO_VALUE },
  { "a number for a value", "PUT /kv/a", '{"value":1}', 400, bad "value: expected a string, got a number" },
  { "null for a value", "PUT /kv/a", '{"value":null}', 400, NO_VALUE },
  { "a boolean for a value", "PUT /kv/a", '{"value":true}', 400, bad "value: expected a string, got a boolean" },
  { "an object for a value", "PUT /kv/a", '{"value":{}}', 400, bad "value: expected a string, got an object" },
  { "an array for a value", "PUT /kv/a", '{"value":["1"]}', 400, bad "value: expected a string, got an array" },
  { "value and value_base64", "PUT /kv/a", '{"value":"1","value_base64":"MQ=="}', 400,
    bad "value_base64: value and value_base64 are mutually exclusive" },
  { "value_base64 and value", "PUT /kv/a", '{"value_base64":"MQ==","value":"1"}', 400,
    bad "value: value_base64 and value are mutually exclusive" },
  { "a duplicate field after many others", "PUT /kv/a",
    '{"read":{' .. ("abcdefghijklmnopq"):gsub(".", '"%0":0,') .. '"z":0},"client_id":"a","client_id":"b","value":"1"}',
    400, bad 'body: line 1, column 145: duplicate field "client_id"' },
  { "base64 with a wrong character", "PUT /kv/a", '{"value_base64":"!w=="}', 400,
    bad "value_base64: expected base64 (RFC 4648, padded)" },
  { "base64 without padding", "PUT /kv/a", '{"value_base64":"/w"}', 400,
    bad "value_base64: expected base64 (RFC 4648, padded)" },
  { "base64 whose unused bits are not zero", "PUT /kv/a", '{"value_base64":"/x=="}', 400,
    bad "value_base64: expected base64 (RFC 4648, padded)" },
  { "a number for base64", "PUT /kv/a", '{"value_base64":1}', 400,
    bad "value_base64: expected a base64 string, got a number" },
  { "a duplicate field", "PUT /kv/a", '{"value":"1","value":"1"}', 400,
    '^{"ok":false,"err_code":"bad_request",.*value' },
  { "a duplicate unknown field", "PUT /kv/a", '{"x":1,"x":2,"value":"1"}', 400,
    '^{"ok":false,"err_code":"bad_request"' },
  { "a duplicate field with an escape in its name", "PUT /kv/a", [[{"v\u0061lue":"1","value":"1"}]], 400,
    '^{"ok":false,"err_code":"bad_request"' },
  { "an escaped field name", "PUT /kv/a", [[{"v\u0061lue":"1"}]], 200, OK },
  { "a text file instead of JSON", "PUT /kv/a", "root:x:0", 400,
    bad("body: line 1, column 1: expected a value" .. HOW_TO_PUT) },
  { "an array", "PUT /kv/a", '["1"]', 400, bad("body: expected an object, got an array" .. HOW_TO_PUT) },
  { "a string", "PUT /kv/a", '"1"', 400, bad("body: expected an object, got a string" .. HOW_TO_PUT) },
  { "null", "PUT /kv/a", "null", 400, bad("body: expected an object, got null" .. HOW_TO_PUT) },
  { "not JSON", "PUT /kv/a", "value=1", 400, '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "incomplete JSON", "PUT /kv/a", '{"value":"1"', 400, '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "trailing text", "PUT /kv/a", '{"value":"1"}}', 400, '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "two values", "PUT /kv/a", '{"value":"1"}{"value":"2"}', 400,
    '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "a trailing comma", "PUT /kv/a", '{"value":"1",}', 400, '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "a comment", "PUT /kv/a", '{/**/"value":"1"}', 400, '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "invalid UTF-8", "PUT /kv/a", '{"value":"\xff"}', 400, '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "invalid UTF-8 in an unknown field", "PUT /kv/a", '{"x":"\xc3","value":"1"}', 400,
    '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "a lone surrogate", "PUT /kv/a", [[{"value":"\ud800"}]], 400,
    '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "a pair of surrogates", "PUT /kv/a", [[{"value":"\ud83d\ude00"}]], 200, OK },
  { "too many nested arrays", "PUT /kv/a", '{"read":' .. ("["):rep(40) .. ("]"):rep(40) .. ',"value":"1"}', 400,
    '^{"ok":false,"err_code":"bad_request","err_msg":"body: ' },
  { "the longest value", "PUT /kv/a", ('{"value":"%s"}'):format(V32), 200, OK },
  { "the length limit applies to the unescaped value", "PUT /kv/a",
    ('{"value":"%s"}'):format(("\\u0041"):rep(32)), 200, OK },
  { "a value that is too long", "PUT /kv/a", ('{"value":"%s"}'):format(V33), 413,
    large "value: 33 bytes exceed the limit of 32 (--max-value-bytes)" },
  { "a base64 value that is too long", "PUT /kv/a", ('{"value_base64":"%s"}'):format(BASE64_OF_33), 413,
    large "value_base64: 33 bytes exceed the limit of 32 (--max-value-bytes)" },
  { "a body that is too large", "PUT /kv/a", ("x"):rep(65537), 413,
    '^{"ok":false,"err_code":"too_large",.*65537.*%-%-max%-body%-bytes' },
}

groups["client_id and seq"] = {
  { "seq 0", "PUT /kv/a", '{"client_id":"c","seq":0,"value":"1"}', 200, OK },
  { "the largest seq", "PUT /kv/a", '{"client_id":"c","seq":9223372036854775807,"value":"1"}', 200, OK },
  { "a seq of 2^63", "PUT /kv/a", '{"client_id":"c","seq":9223372036854775808,"value":"1"}', 400, bad(BAD_SEQ) },
  { "a huge seq", "PUT /kv/a", '{"client_id":"c","seq":' .. ("9"):rep(400) .. ',"value":"1"}', 400, bad(BAD_SEQ) },
  { "a negative seq", "PUT /kv/a", '{"client_id":"c","seq":-1,"value":"1"}', 400, bad(BAD_SEQ) },
  { "a seq of minus zero", "PUT /kv/a", '{"client_id":"c","seq":-0,"value":"1"}', 400, bad(BAD_SEQ) },
  { "a seq with a fraction", "PUT /kv/a", '{"client_id":"c","seq":1.0,"value":"1"}', 400, bad(BAD_SEQ) },
  { "a seq with an exponent", "PUT /kv/a", '{"client_id":"c","seq":1e3,"value":"1"}', 400, bad(BAD_SEQ) },
  { "a seq in a string", "PUT /kv/a", '{"client_id":"c","seq":"1","value":"1"}', 400,
    bad "seq: expected a number, got a string" },
  { "a null seq", "PUT /kv/a", '{"client_id":"c","seq":null,"value":"1"}', 200, OK },
  { "a seq without a client_id", "PUT /kv/a", '{"seq":1,"value":"1"}', 200, OK },
  { "a client_id without a seq", "PUT /kv/a", '{"client_id":"c","value":"1"}', 200, OK },
  { "a number for client_id", "PUT /kv/a", '{"client_id":1,"seq":1,"value":"1"}', 400,
    bad "client_id: expected a string, got a number" },
  { "the longest client_id", "PUT /kv/a", ('{"client_id":"%s","seq":1,"value":"1"}'):format(("c"):rep(256)), 200, OK },
  { "a client_id that is too long", "PUT /kv/a", ('{"client_id":"%s","seq":1,"value":"1"}'):format(("c"):rep(257)), 400,
    bad "client_id: longer than 256 bytes" },
  { "a replay", "DELETE /kv/a", '{"client_id":"c","seq":1}', 200, deleted(1), { ["x-replay"] = "same" },
    given = { put("a", "1"), { "DELETE /kv/a", '{"client_id":"c","seq":1}' } } },
  { "an older seq", "PUT /kv/b", '{"client_id":"c","seq":1,"value":"2"}', 409, OLDER, { ["x-replay"] = "older" },
    given = { { "PUT /kv/a", '{"client_id":"c","seq":2,"value":"1"}' } } },
}

groups["raw PUT"] = {
  { "any bytes", "PUT /kv/a", "\0\xff{", 200, OK, nil, { RAW } },
  { "JSON is stored unparsed", "GET /kv/a", false, 200, value [[{\"value\":1}]], given = { { "PUT /kv/a", '{"value":1}',
    { RAW } } } },
  { "an empty value", "GET /kv/a", false, 200, value "", given = { { "PUT /kv/a", "", { RAW } } } },
  { "client_id and seq in headers", "PUT /kv/a", "1", 200, OK, { ["x-replay"] = "same" },
    { RAW, "X-Client-Id: c", "X-Seq: 1" }, given = { { "PUT /kv/a", "1", { RAW, "X-Client-Id: c", "X-Seq: 1" } } } },
  { "a client_id identifies the same client in a header and in JSON", "PUT /kv/a",
    '{"client_id":"c","seq":1,"value":"1"}', 200, OK, { ["x-replay"] = "same" },
    given = { { "PUT /kv/a", "1", { RAW, "X-Client-Id: c", "X-Seq: 1" } } } },
  { "a seq that is no number", "PUT /kv/a", "1", 400, bad(BAD_X_SEQ), nil, { RAW, "X-Client-Id: c", "X-Seq: one" } },
  { "a seq of 2^63", "PUT /kv/a", "1", 400, bad(BAD_X_SEQ), nil, { RAW, "X-Seq: 9223372036854775808" } },
  { "an empty seq", "PUT /kv/a", "1", 400, bad(BAD_X_SEQ), nil, { RAW, "X-Seq:" } },
  { "a client_id that is too long", "PUT /kv/a", "1", 400, bad "client_id: longer than 256 bytes", nil,
    { RAW, "X-Client-Id: " .. ("c"):rep(257), "X-Seq: 1" } },
  { "a client_id that is not UTF-8", "PUT /kv/a", "1", 400, bad "client_id: not valid UTF-8", nil,
    { RAW, "X-Client-Id: \xff", "X-Seq: 1" } },
  { "two X-Client-Id headers", "PUT /kv/a", "1", 400, bad "X-Client-Id: was sent 2 times, expected once", nil,
    { RAW, "X-Client-Id: c", "x-client-id: c", "X-Seq: 1" } },
  { "three X-Seq headers", "PUT /kv/a", "1", 400, bad "X-Seq: was sent 3 times, expected once", nil,
    { RAW, "X-Client-Id: c", "X-Seq: 1", "X-Seq: 2", "X-SEQ: 3" } },
  { "two Content-Type headers", "PUT /kv/a", '{"value":"1"}', 400,
    bad "Content-Type: was sent 2 times, expected once", nil,
    { "Content-Type: application/json", RAW } },
  { "a request with a duplicate header has no effect", "GET /kv/a", false, 404, MISSING,
    given = { { "PUT /kv/a", "1", { RAW, "X-Seq: 1", "X-Seq: 1" } } } },
  { "the longest value", "PUT /kv/a", V32, 200, OK, nil, { RAW } },
  { "a value that is too long", "PUT /kv/a", V33, 413,
    large "value: 33 bytes exceed the limit of 32 (--max-value-bytes)", nil, { RAW } },
  { "a key that is not UTF-8", "PUT /kv/%ff", "1", 400, bad "key: not valid UTF-8", nil, { RAW } },
}

-- A write in JSON can have client_id and seq in headers instead of the body.
groups["client_id and seq in headers"] = {
  { "PUT", "PUT /kv/b", '{"value":"1"}', 409, USED, { ["x-replay"] = "same" }, CLIENT, given = CLIENT_WROTE },
  { "cas", "POST /kv/cas", '{"key":"b","expected":"","value":"1"}', 409, USED, { ["x-replay"] = "same" }, CLIENT,
    given = CLIENT_WROTE },
  { "mput", "POST /kv/mput", '{"entries":[{"key":"b","value":"1"}]}', 409, USED, { ["x-replay"] = "same" }, CLIENT,
    given = CLIENT_WROTE },
  { "mdelete", "POST /kv/mdelete", '{"keys":["a"]}', 409, USED, { ["x-replay"] = "same" }, CLIENT,
    given = CLIENT_WROTE },
  { "PUT with seq in a header and in JSON", "PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}', 400,
    bad(TWICE:format("X-Seq")), nil, { "X-Seq: 1" } },
  { "mput with client_id in a header and in JSON", "POST /kv/mput",
    '{"client_id":"c","entries":[{"key":"b","value":"1"}]}', 400, bad(TWICE:format("X-Client-Id")), nil, CLIENT },
  { "a seq that is no number", "PUT /kv/a", '{"value":"1"}', 400, bad(BAD_X_SEQ), nil, { "X-Seq: one" } },
}

groups["DELETE"] = {
  { "a key", "DELETE /kv/a", false, 200, deleted(1), { ["x-raft-index"] = "4" }, given = A_IS_1 },
  { "a missing key", "DELETE /kv/a", false, 200, deleted(0) },
  { "a key, with client_id and seq", "DELETE /kv/a", '{"client_id":"c","seq":1}', 200, deleted(1), given = A_IS_1 },
  { "an empty object", "DELETE /kv/a", "{}", 200, deleted(0) },
  { "an empty body", "DELETE /kv/a", "", 200, deleted(0) },
  { "not an object", "DELETE /kv/a", "[]", 400, bad "body: expected an object, got an array" },
  { "a bad seq", "DELETE /kv/a", '{"seq":-1}', 400, bad(BAD_SEQ) },
  { "client_id and seq in headers", "DELETE /kv/a", false, 409, USED, { ["x-replay"] = "same" }, CLIENT,
    given = CLIENT_WROTE },
  { "client_id and seq in headers, and an empty object", "DELETE /kv/a", "{}", 409, USED, { ["x-replay"] = "same" },
    CLIENT, given = CLIENT_WROTE },
  { "X-Client-Id, and client_id in JSON", "DELETE /kv/a", '{"client_id":"c"}', 400, bad(TWICE:format("X-Client-Id")),
    nil, CLIENT },
  { "X-Client-Id, and seq in JSON", "DELETE /kv/a", '{"seq":1}', 400, bad(TWICE:format("X-Client-Id")), nil, CLIENT },
  { "two X-Client-Id headers", "DELETE /kv/a", false, 400, bad "X-Client-Id: was sent 2 times, expected once", nil,
    { "X-Client-Id: c", "X-Client-Id: d", "X-Seq: 1" } },
  { "two X-Seq headers", "DELETE /kv/a", "{}", 400, bad "X-Seq: was sent 2 times, expected once", nil,
    { "X-Seq: 1", "X-Seq: 1" } },
  { "two Content-Type headers", "DELETE /kv/a", false, 400, bad "Content-Type: was sent 2 times, expected once", nil,
    { RAW, RAW } },
  { "a raw value", "DELETE /kv/a", "{}", 400,
    bad "Content-Type: a DELETE takes no raw value; expected a JSON object or no body", nil, { RAW } },
  { "an empty raw value", "DELETE /kv/a", "", 200, deleted(1), nil, { RAW }, given = A_IS_1 },
  { "a value in the body", "DELETE /kv/a", '{"value":1}', 400, bad("value: " .. NOT_HERE) },
  { "mode=async", "DELETE /kv/a?mode=async", false, 202, ACCEPTED },
}

groups["GET /kv"] = {
  { "all keys", "GET /kv", false, 200, entries(table.concat({ A, B, BC, C }, ",")), given = ABC },
  { "an empty store", "GET /kv", false, 200, entries "" },
  { "HEAD", "HEAD /kv", false, 200, "", { ["content-length"] = tostring(#entries "") } },
  { "a prefix", "GET /kv?prefix=b", false, 200, entries(B .. "," .. BC), given = ABC },
  { "a prefix without keys", "GET /kv?prefix=x", false, 200, entries "", given = ABC },
  { "an empty prefix", "GET /kv?prefix=&after=b", false, 200, entries(BC .. "," .. C), given = ABC },
  { "a plus in a prefix is a space", "GET /kv?prefix=b+%2B", false, 200, entries(entry("b +", "1")),
    given = { put("b%20+", "1") } },
  { "an encoded prefix", "GET /kv?prefix=b%2F", false, 200, entries(BC), given = ABC },
  { "keys after a key", "GET /kv?after=b", false, 200, entries(BC .. "," .. C), given = ABC },
  { "keys after a missing key", "GET /kv?after=aa", false, 200, entries(table.concat({ B, BC, C }, ",")),
    given = ABC },
  { "keys after the last key", "GET /kv?after=c", false, 200, entries "", given = ABC },
  { "both prefix and after", "GET /kv?prefix=b&after=b", false, 200, entries(BC), given = ABC },
  { "prefix, and after with a smaller key", "GET /kv?prefix=b&after=a", false, 200, entries(B .. "," .. BC),
    given = ABC },
  { "a limit", "GET /kv?limit=2", false, 200, entries(A .. "," .. B, "b"), given = ABC },
  { "a limit equal to the number of keys", "GET /kv?limit=4", false, 200, entries(table.concat({ A, B, BC, C }, ",")),
    given = ABC },
  { "a limit with a prefix", "GET /kv?prefix=b&limit=1", false, 200, entries(B, "b"), given = ABC },
  { "keys_only", "GET /kv?keys_only=true&limit=2", false, 200, entries(entry "a" .. "," .. entry "b", "b"),
    { ["cache-control"] = "no-store" }, given = ABC },
  { "keys_only=false", "GET /kv?limit=1&keys_only=false", false, 200, entries(A, "a"), given = ABC },
  { "keys_only=2", "GET /kv?keys_only=2", false, 400, bad "keys_only: expected true or false" },
  { "the largest limit", "GET /kv?limit=10000", false, 200, entries(table.concat({ A, B, BC, C }, ",")), given = ABC },
  { "limit 0", "GET /kv?limit=0", false, 400, bad(BAD_LIMIT) },
  { "a limit that is too large", "GET /kv?limit=10001", false, 400, bad(BAD_LIMIT) },
  { "a limit that is no number", "GET /kv?limit=ten", false, 400, bad(BAD_LIMIT) },
  { "an empty limit", "GET /kv?limit=", false, 400, bad(BAD_LIMIT) },
  { "a malformed escape in prefix", "GET /kv?prefix=%zz", false, 400, bad("prefix: " .. BAD_ESCAPE) },
  { "a malformed escape in after", "GET /kv?after=%", false, 400, bad("after: " .. BAD_ESCAPE) },
  { "a prefix that is not UTF-8", "GET /kv?prefix=%ff", false, 400, bad "prefix: not valid UTF-8" },
  { "NUL in after", "GET /kv?prefix=a&after=%00", false, 400, misspelled "after" },
  { "a stale read", "GET /kv?read=stale&prefix=c", false, 200, entries(C), { ["x-raft-index"] = "3" }, given = ABC },
  { "an unknown read policy", "GET /kv?read=x", false, 400, bad 'read: expected "readindex" or "stale"' },
}

groups["POST /kv/cas"] = {
  { "a match", "POST /kv/cas", '{"key":"a","expected":"1","value":"2"}', 200, OK, { ["x-raft-index"] = "4" },
    given = A_IS_1 },
  { "a mismatch", "POST /kv/cas", '{"key":"a","expected":"2","value":"3"}', 409, CAS_FAILED, { ["x-raft-index"] = "4" },
    given = A_IS_1 },
  { "an empty expected value matches a missing key", "POST /kv/cas", '{"key":"a","expected":"","value":"2"}', 200, OK },
  { "a non-empty expected value does not match a missing key", "POST /kv/cas",
    '{"key":"a","expected":"1","value":"2"}', 409, CAS_FAILED },
  { "an empty new value", "POST /kv/cas", '{"key":"a","expected":"1","value":""}', 200, OK, given = A_IS_1 },
  { "values in base64", "POST /kv/cas", '{"key":"a","expected_base64":"MQ==","value_base64":"/w=="}', 200, OK,
    given = A_IS_1 },
  { "a replay of a failed cas", "POST /kv/cas", '{"client_id":"c","seq":1,"key":"a","expected":"x","value":"1"}', 409,
    CAS_FAILED, { ["x-replay"] = "same" },
    given = { { "POST /kv/cas", '{"client_id":"c","seq":1,"key":"a","expected":"x","value":"1"}' } } },
  { "no key", "POST /kv/cas", '{"expected":"1","value":"2"}', 400, bad "key: missing, expected a string" },
  { "no expected", "POST /kv/cas", '{"key":"a","value":"2"}', 400,
    bad "expected: missing, expected a string (or expected_base64)" },
  { "no value", "POST /kv/cas", '{"key":"a","expected":"2"}', 400,
    bad "value: missing, expected a string (or value_base64)" },
  { "expected and expected_base64", "POST /kv/cas", '{"key":"a","expected":"","expected_base64":"","value":""}', 400,
    bad "expected_base64: expected and expected_base64 are mutually exclusive" },
  { "an empty key", "POST /kv/cas", '{"key":"","expected":"","value":""}', 400, bad "key: must not be empty" },
  { "a key with NUL", "POST /kv/cas", [[{"key":"\u0000","expected":"","value":""}]], 400,
    misspelled "key" },
  { "a key that is not a string", "POST /kv/cas", '{"key":["a"],"expected":"","value":""}', 400,
    bad "key: expected a string, got an array" },
  { "a key that is too long", "POST /kv/cas", ('{"key":"%s","expected":"","value":""}'):format(K17), 413,
    large "key: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
  { "a value that is too long", "POST /kv/cas", ('{"key":"a","expected":"","value":"%s"}'):format(V33), 413,
    large "value: 33 bytes exceed the limit of 32 (--max-value-bytes)" },
  { "an expected value that is too long", "POST /kv/cas", ('{"key":"a","expected":"%s","value":""}'):format(V33), 413,
    large "expected: 33 bytes exceed the limit of 32 (--max-value-bytes)" },
  { "no body", "POST /kv/cas", "", 400, bad "body: empty, expected a JSON object" },
  { "mode=async", "POST /kv/cas?mode=async", '{"key":"a","expected":"x","value":"y"}', 202, ACCEPTED },
}

groups["POST /kv/mget"] = {
  { "keys", "POST /kv/mget", '{"keys":["c","a","x"]}', 200, '{"ok":true,"values":{"a":"1","c":"4"}}',
    { ["x-raft-index"] = "3" },
    given = ABC },
  { "a duplicate key", "POST /kv/mget", '{"keys":["a","b","a"]}', 200, '{"ok":true,"values":{"a":"1","b":"2"}}',
    given = ABC },
  { "an empty list of keys", "POST /kv/mget", '{"keys":[]}', 200, '{"ok":true,"values":{}}' },
  { "keys that do not exist", "POST /kv/mget", '{"keys":["x","y"]}', 200, '{"ok":true,"values":{}}' },
  { "a stale read", "POST /kv/mget?read=stale", '{"keys":["a"]}', 200, '{"ok":true,"values":{"a":"1"}}', given = ABC },
  { "an unknown read policy", "POST /kv/mget?read=x", '{"keys":["a"]}', 400,
    bad 'read: expected "readindex" or "stale"' },
  { "a read ignores the parameter mode", "POST /kv/mget?mode=async", '{"keys":["a"]}', 200, '{"ok":true,"values":{}}' },
  { "no field `keys`", "POST /kv/mget", "{}", 400, bad "keys: missing, expected an array" },
  { "keys that are no array", "POST /kv/mget", '{"keys":"a"}', 400, bad "keys: expected an array, got a string" },
  { "keys that are an object", "POST /kv/mget", '{"keys":{"a":1}}', 400, bad "keys: expected an array, got an object" },
  { "a number among the keys", "POST /kv/mget", '{"keys":["a",1]}', 400,
    bad "keys[1]: expected a string, got a number" },
  { "an array among the keys", "POST /kv/mget", '{"keys":[["a"]]}', 400,
    bad "keys[0]: expected a string, got an array" },
  { "an empty key", "POST /kv/mget", '{"keys":["a",""]}', 400, bad "keys[1]: must not be empty" },
  { "a key that is too long", "POST /kv/mget", ('{"keys":["a","b","%s"]}'):format(K17), 413,
    large "keys[2]: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
  { "GET reads a key named mget", "GET /kv/mget", false, 404, MISSING },
}

groups["POST /kv/mput"] = {
  { "entries", "POST /kv/mput", '{"entries":[{"key":"a","value":"1"},{"value_base64":"/w==","key":"b"}]}', 200, OK,
    { ["x-raft-index"] = "3" } },
  { "a duplicate key: the last value is stored", "GET /kv/a", false, 200, value "2",
    given = { { "POST /kv/mput", '{"entries":[{"key":"a","value":"1"},{"key":"a","value":"2"}]}' } } },
  { "an unknown field in an entry", "POST /kv/mput", '{"entries":[{"key":"a","x":{"key":[{}]},"value":"1"}]}',
    400, bad("entries[0].x: " .. UNKNOWN_FIELD) },
  { "an empty list of entries", "POST /kv/mput", '{"entries":[]}', 400, bad "entries: must not be empty" },
  { "no field `entries`", "POST /kv/mput", '{"client_id":"c"}', 400, bad "entries: missing, expected an array" },
  { "entries that are no array", "POST /kv/mput", '{"entries":{}}', 400,
    bad "entries: expected an array, got an object" },
  { "a string among the entries", "POST /kv/mput", '{"entries":["a"]}', 400,
    bad "entries[0]: expected an object, got a string" },
  { "an array among the entries", "POST /kv/mput", '{"entries":[{"key":"a","value":"1"},[]]}', 400,
    bad "entries[1]: expected an object, got an array" },
  { "an entry without a key", "POST /kv/mput", '{"entries":[{"value":"1"}]}', 400,
    bad "entries[0].key: missing, expected a string" },
  { "an entry without a value", "POST /kv/mput", '{"entries":[{"key":"a","value":"1"},{"key":"b"}]}', 400,
    bad "entries[1].value: missing, expected a string (or value_base64)" },
  { "a number for a key", "POST /kv/mput", '{"entries":[{"key":1,"value":"1"}]}', 400,
    bad "entries[0].key: expected a string, got a number" },
  { "an object for a value", "POST /kv/mput", '{"entries":[{"key":"a","value":{}}]}', 400,
    bad "entries[0].value: expected a string, got an object" },
  { "value and value_base64", "POST /kv/mput", '{"entries":[{"key":"a","value":"1","value_base64":"MQ=="}]}', 400,
    bad "entries[0].value_base64: value and value_base64 are mutually exclusive" },
  { "a duplicate field of an entry", "POST /kv/mput", '{"entries":[{"key":"a","key":"b","value":"1"}]}', 400,
    '^{"ok":false,"err_code":"bad_request"' },
  { "an empty key", "POST /kv/mput", '{"entries":[{"key":"","value":"1"}]}', 400,
    bad "entries[0].key: must not be empty" },
  { "a key with NUL", "POST /kv/mput", [[{"entries":[{"key":"\u0000","value":"1"}]}]], 400,
    misspelled "entries[0].key" },
  { "a key that is too long", "POST /kv/mput",
    ('{"entries":[{"key":"a","value":"1"},{"key":"%s","value":"1"}]}'):format(K17), 413,
    large "entries[1].key: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
  { "a value that is too long", "POST /kv/mput", ('{"entries":[{"key":"a","value":"%s"}]}'):format(V33), 413,
    large "entries[0].value: 33 bytes exceed the limit of 32 (--max-value-bytes)" },
  { "a refused batch has no effect", "GET /kv", false, 200, entries "",
    given = { { "POST /kv/mput", '{"entries":[{"key":"a","value":"1"},{"key":"b"}]}' } } },
}

groups["DELETE /kv"] = {
  { "a prefix", "DELETE /kv?prefix=b", false, 200, '{"ok":true,"deleted":2,"more":false}', { ["x-raft-index"] = "4" },
    given = ABC },
  { "a limit", "DELETE /kv?prefix=b&limit=1", false, 200, '{"ok":true,"deleted":1,"more":true}', given = ABC },
  { "DELETE with a limit deletes the first keys of the prefix", "GET /kv?keys_only=true&prefix=b", false, 200,
    entries '{"key":"b/c","created":3,"modified":3}', given = { ABC[1], { "DELETE /kv?prefix=b&limit=1" } } },
  { "a prefix without keys", "DELETE /kv?prefix=x", false, 200, '{"ok":true,"deleted":0,"more":false}', given = ABC },
  { "an empty prefix", "DELETE /kv?prefix=", false, 400,
    bad "prefix: empty, so nothing was deleted; to delete all keys, add all=true" },
  { "an empty prefix with all=false", "DELETE /kv?prefix&all=false", false, 400, '^.*"prefix: empty' },
  { "no prefix", "DELETE /kv", false, 400,
    bad "prefix: missing, so nothing was deleted; to delete all keys, add all=true" },
  { "an empty prefix with all", "DELETE /kv?prefix=&all=true", false, 200, '{"ok":true,"deleted":4,"more":false}',
    given = ABC },
  { "an empty all", "DELETE /kv?prefix=&all=", false, 400, bad "all: expected true or false" },
  { "all without a prefix", "DELETE /kv?all=true", false, 200, '{"ok":true,"deleted":4,"more":false}', given = ABC },
  { "a prefix still counts with all", "DELETE /kv?prefix=a&all=true", false, 200,
    '{"ok":true,"deleted":1,"more":false}', given = ABC },
  { "a limit of 0", "DELETE /kv?prefix=a&limit=0", false, 400, bad "limit: expected an integer from 1 to 10000" },
  { "a limit that is too large", "DELETE /kv?prefix=a&limit=10001", false, 400,
    bad "limit: expected an integer from 1 to 10000" },
  { "a repeated request", "DELETE /kv?all=true&limit=1", '{"client_id":"c","seq":1}', 200,
    '{"ok":true,"deleted":1,"more":true}', { ["x-replay"] = "same" },
    given = { ABC[1], { "DELETE /kv?all=true&limit=1", '{"client_id":"c","seq":1}' } } },
  { "If-Match", "DELETE /kv?prefix=a", false, 400,
    bad "If-Match, If-None-Match: only allowed for a put or a delete of one key", nil, { "If-Match: *" } },
  { "mode=async", "DELETE /kv?prefix=a&mode=async", false, 202, ACCEPTED },
}

groups["POST /kv/mdelete"] = {
  { "keys", "POST /kv/mdelete", '{"keys":["a","x","c"]}', 200, deleted(2), { ["x-raft-index"] = "4" }, given = ABC },
  { "a duplicate key", "POST /kv/mdelete", '{"keys":["a","a"]}', 200, deleted(1), given = ABC },
  { "keys that do not exist", "POST /kv/mdelete", '{"keys":["x"]}', 200, deleted(0) },
  { "an empty list of keys", "POST /kv/mdelete", '{"keys":[]}', 400, bad "keys: must not be empty" },
  { "no field `keys`", "POST /kv/mdelete", "{}", 400, bad "keys: missing, expected an array" },
  { "a number among the keys", "POST /kv/mdelete", '{"keys":[1]}', 400,
    bad "keys[0]: expected a string, got a number" },
  { "a key that is too long", "POST /kv/mdelete", ('{"keys":["%s"]}'):format(K17), 413,
    large "keys[0]: 17 bytes exceed the limit of 16 (--max-key-bytes)" },
  { "mode=async", "POST /kv/mdelete?mode=async", '{"keys":["a"]}', 202, ACCEPTED },
}

-- Errors of HTTP framing have the same JSON form as errors of the API.
groups["framing"] = {
  { "a chunked body", "PUT /kv/a", false, 200, OK, nil, { "Transfer-Encoding: chunked", "",
    "5\r\n{\"val\r\n8\r\nue\":\"1\"}\r\n0\r\n" } },
  { "a bad request line", "GET", false, 400, '^{"ok":false,"err_code":"bad_request","err_msg":"[^"]+"}$',
    { connection = "close" } },
  { "a head that is too large", "GET /" .. ("x"):rep(33000), false, 431,
    '^{"ok":false,"err_code":"too_large","err_msg":"[^"]+"}$', { connection = "close" } },
}

local function check_body(expected, body)
  if expected:sub(1, 1) == "^" then
    assert.matches(expected, body)
  else
    assert.equal(expected, body)
  end
end

local names = {}
for name in pairs(groups) do names[#names + 1] = name end
table.sort(names)

describe("HTTP requests:", function()
  for _, group in ipairs(names) do
    describe(group .. ":", function()
      for _, row in ipairs(groups[group]) do
        local title, line, body, status, response_body, response_headers, headers = table.unpack(row, 1, 7)
        it(("%s (%s) -> %d"):format(title, line:sub(1, 48), status), function()
          local node <close> = http.node(CONFIG)
          for _, given in ipairs(row.given or {}) do node:ask(table.unpack(given, 1, 3)) end
          local response = node:ask(line, body or nil, headers)
          check_body(response_body, response.body)
          assert.equal(status, response.status)
          for name, expected in pairs(response_headers or {}) do
            assert.equal(expected, response.headers[name] or false, name)
          end
        end)
      end
    end)
  end
end)
