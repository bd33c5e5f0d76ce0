--- What programs send to a healthy cluster, well-behaved or not. Each function of `M.tasks` takes a run of
-- spec/suites/campaign.lua and a witness (witness.lua).
local operator = require "campaign.operator"

local M = { tasks = {} }

local REPLY_MS <const> = 8000
local LARGE <const> = ("0123456789abcdef"):rep(5000) -- a node reads and sends this much in several steps
local OCTETS <const> = "application/octet-stream"

-- Each visit is a list of requests: the status, the request line, and optionally the body, the headers, and a text that
-- the response must contain. `$name` stands for the newest field or header `name` in a response of the same visit.
-- All writes of a visit can be repeated, because each gets an Idempotency-Key.
local VISITS <const> = {
  { -- one key
    { 200, "PUT /kv/v/a%20b", { value = 'x\n"é' } }, { 200, "GET /kv/v/a%20b", has = [["x\n\"é"]] },
    { 304, "GET /kv/v/a%20b", headers = { ["If-None-Match"] = 'W/"1", $etag' } },
    { 412, "GET /kv/v/a%20b", headers = { ["If-Match"] = '"1"' } }, { 200, "HEAD /kv/v/a%20b" },
    { 412, "PUT /kv/v/a%20b", { value = "" }, headers = { ["If-None-Match"] = "*" } },
    { 200, "PUT /kv/v/a%20b", { value_base64 = "/wA=" }, headers = { ["If-Match"] = "*" } },
    { 200, "GET /kv/v/a%20b?read=stale&min_index=$index", has = "/wA=" }, { 200, "GET /kv/v/a%20b?raw", has = "\255" },
    { 200, "GET /kv/v/a%20b", headers = { Accept = "text/html, " .. OCTETS }, has = "\255" },
    { 200, "DELETE /kv/v/a%20b", headers = { ["If-Match"] = "$etag" } }, { 404, "GET /kv/v/a%20b" },
  },
  { -- several keys
    { 200, "POST /kv/mput", { entries = { { key = "m/1", value = "1" }, { key = "m/2", value_base64 = "/w==" } } } },
    { 200, "POST /kv/mget", { keys = { "m/1", "m/2", "m/3" } }, has = '"m/2":"/w=="' },
    { 200, "GET /kv?prefix=m/&limit=1", has = '"next":"m/1"' }, { 200, "GET /kv?prefix=m/&after=$next", has = "m/2" },
    { 409, "POST /kv/cas", { key = "m/1", expected = "2", value = "3" } },
    { 200, "POST /txn", '{"if":[{"key":"m/1","value":"1"},{"key":"m/3","exists":false},{"key":"m/3","created":0}],'
      .. '"then":[{"get":"m/2"},{"get":"m/3"},{"delete":"m/1"},{"put":"m/3","value":"3","ttl_ms":60000}]}' },
    { 409, "POST /txn", '{"if":[{"key":"m/1","exists":true}],"then":[{"delete":"m/2"}]}' },
    { 200, "POST /txn", '{"if":[{"key":"m/1","exists":true}],"else":[{"get":"m/3"}]}', has = '"succeeded":false' },
    { 200, "POST /kv/mdelete", { keys = { "m/2" } }, has = '"deleted":1' }, { 200, "DELETE /kv?prefix=m/" },
  },
  { -- large values
    { 200, "PUT /kv/large", { value = LARGE } }, { 200, "GET /kv/large", has = LARGE },
    { 200, "GET /kv/large?raw", has = LARGE }, { 200, "GET /kv?prefix=large", has = LARGE },
    { 200, "POST /kv/mget", { keys = { "large" } }, has = LARGE }, { 200, "GET /backup", has = "large" },
    { 200, "POST /txn", '{"then":[{"get":"large"},{"delete":"large"}]}' },
  },
  { -- a lock, and another key with its lease
    { 200, "PUT /kv/lock", { value = "", ttl_ms = 60000 } }, { 200, "PUT /kv/guest", '{"value":"","lease":$lease}' },
    { 200, "GET /kv/guest", has = "expires_in_ms" }, { 200, "POST /leases/$lease/renew" },
    { 200, "GET /leases/$lease?limit=1", has = '"keys_count":2' }, { 200, "GET /leases/$lease?after=$next" },
    { 200, "DELETE /kv/lock" }, { 404, "GET /kv/guest" }, { 404, "POST /leases/$lease/renew" },
    { 404, "GET /leases/$lease" },
  },
  { -- retries
    { 200, "PUT /kv/once", { value = "1" }, headers = { ["Idempotency-Key"] = "$visit" } },
    { 200, "PUT /kv/once", { value = "1" }, headers = { ["Idempotency-Key"] = "$visit" } },
    { 409, "PUT /kv/once", { value = "2" }, headers = { ["Idempotency-Key"] = "$visit" }, has = "key_reused" },
    { 200, "PUT /kv/once", '{"value":"3","client_id":"c$visit","seq":2}', is_numbered = true },
    { 409, "PUT /kv/once", '{"value":"4","client_id":"c$visit","seq":1}', is_numbered = true },
    { 409, "DELETE /kv/once", headers = { ["X-Cluster"] = "00000000000000a1" } },
    { 200, "GET /kv/once", headers = { ["X-Cluster"] = "$x-cluster" }, has = '"value":"3"' },
  },
  { -- monitoring
    { 200, "GET /healthz" }, { 200, "GET /livez" }, { 200, "GET /readyz" }, { 200, "GET /status", has = "peers" },
    { 200, "GET /metrics", has = "kvserver_raft_role" }, { 200, "GET /cluster", has = '"voter"' },
    { 200, "GET /openapi.json", has = "/kv/{key}" }, { 404, "GET /ops/n9-0000000000000000-1" },
    { 200, "GET /session" },
    { 200, "GET /ui/", headers = { ["Accept-Encoding"] = "gzip" } },
    { 404, "GET /ui/missing" }, { 410, "GET /watch?key=k&after=999999999" },
  },
  { -- tokens
    { 200, "POST /tokens", '{"id":"v$visit","grants":{"a/":"r","b/":"w"},"expires_in_ms":600000}' },
    { 409, "POST /tokens", '{"id":"v$visit","admin":true}' }, { 200, "GET /tokens", has = '"b/"' },
    { 200, "POST /tokens/v$visit/rotate" }, { 200, "DELETE /tokens/v$visit" }, { 404, "DELETE /tokens/v$visit" },
    { 400, "POST /tokens", '{"id":"bad","grants":{"a":"x"}}' },
  },
  { -- members
    { 404, "DELETE /cluster/members/n9" }, { 404, "PUT /cluster/members/n9", { role = "reader" } },
    { 400, "POST /cluster/members", { id = "n9", address = "nowhere" } },
    { 400, "POST /cluster/members", { id = "n9", address = "10.0.0.9:1", role = "king" } },
    { 200, "POST /cluster/leader", { id = "n1" } }, { 200, "PUT /cluster/members/n2", { role = "voter" } },
  },
  { -- mistakes
    { 404, "GET /nowhere" }, { 405, "POST /kv/k" }, { 400, "PUT /kv/k", "{" }, { 400, "PUT /kv/k", { valeu = "" } },
    { 400, "PUT /kv/k", { value = 1 } }, { 400, "PUT /kv/k", '{"value":"","value":""}' },
    { 400, "PUT /kv/k", { value_base64 = "!" } }, { 400, "PUT /kv/k", { value = "", ttl_ms = 1 } },
    { 400, "PUT /kv/k?mode=lazy", { value = "" } }, { 400, "PUT /kv/k?ttl=soon", { value = "" } },
    { 400, "PUT /kv/k", { value = "" }, headers = { ["If-Match"] = '"1", "2"' } }, { 400, "GET /kv/%ff" },
    { 400, "GET /kv/%zz" }, { 413, "GET /kv/" .. ("k"):rep(5000) }, { 400, "GET /kv?limit=0" },
    { 400, "GET /kv/k?read=maybe" }, { 400, "GET /kv/k?min_index=x" }, { 400, "GET /watch" },
    { 400, "GET /watch?key=k&wait=1" }, { 404, "GET /leases/x" }, { 400, "POST /kv/mget", { keys = { 1 } } },
    { 400, "POST /kv/mput", { entries = { { key = "k" } } } }, { 400, "POST /txn", '{"if":[{"key":"k"}]}' },
    { 400, "POST /txn", '{"then":[{"put":"k","value":""},{"delete":"k"}]}' }, { 400, "POST /txn", '{"then":[{}]}' },
    { 400, "POST /kv/cas", { key = "k", expected = "", value = "", ttl_ms = 1000 } }, { 400, "DELETE /kv" },
    { 400, "POST /kv/mdelete", { keys = { "k" } }, headers = { ["If-Match"] = "*" } },
    { 403, "GET /status", headers = { Origin = "http://evil.example" } },
    { 403, "GET /status", headers = { ["Sec-Fetch-Site"] = "cross-site" } },
  },
}

local function visit(run, witness, requests)
  local known <const>, node <const> = { visit = witness:unique() }, witness:any_node()
  local function fill(text)
    return type(text) == "string" and text:gsub("%$([%w-]+)", known) or text
  end
  for _, request in ipairs(requests) do
    local line = fill(request[2])
    local is_read <const> = line:find "^GET" or line:find "^HEAD" or line:find "mget"
    local headers <const> = {}
    if not is_read and not request.is_numbered then headers["Idempotency-Key"] = witness:unique() end
    for name, value in pairs(request.headers or {}) do headers[name] = fill(value) end
    if not is_read then line = line .. (line:find "?" and "&" or "?") .. "forward=true" end
    local response <const> = witness:insist(node, line, { body = fill(request[3]), headers = headers })
    witness:check(response.status == request[1] and response.body:find(request.has or "", 1, true),
      "answers: %s gets %d %s", line:sub(1, 99), response.status, response.body:sub(1, 200))
    for _, fields in ipairs { response.headers, response } do
      for name, value in pairs(fields) do known[name] = type(value) ~= "table" and tostring(value) or nil end
    end
  end
  run:await_ready(node)
end

function M.tasks.use_the_api(run, witness)
  for _ = 1, 3 do visit(run, witness, VISITS[run.random(#VISITS)]) end
end

-- A token has only the rights that it was given.
function M.tasks.use_a_limited_token(run, witness)
  if not witness.token then operator.introduce_tokens(run, witness) end
  local secret <const> = operator.create_token(witness, { grants = { a = "rw", b = "r" } })
  local other_lease <const> = witness:write("POST /leases", { ttl_ms = 60000 }).lease
  for _, request in ipairs {
    { 200, "PUT /kv/a", { value = "" } }, { 403, "PUT /kv/b", { value = "" } }, { 403, "GET /kv/c" },
    { 403, "GET /kv?prefix=" }, { 403, "POST /kv/mget", { keys = { "a", "c" } } }, { 403, "GET /watch?prefix=c" },
    { 403, "POST /kv/mput", { entries = { { key = "a", value = "" }, { key = "b", value = "" } } } },
    { 403, "POST /txn", '{"if":[{"key":"b","exists":false}],"then":[{"get":"c"}]}' }, { 403, "DELETE /kv?prefix=b" },
    { 403, "GET /backup" }, { 200, "GET /status" }, { 200, "GET /session" },
    { 200, "POST /leases", { ttl_ms = 500 } }, { 403, "DELETE /leases/" .. other_lease },
  } do
    local options <const> = { body = request[3], token = false, headers = { Authorization = "Bearer " .. secret } }
    local response <const> = witness:insist(nil, request[2], options)
    witness:check(response.status == request[1], "tokens: %s gets %d %s", request[2], response.status, response.body)
  end
  witness:write("DELETE /leases/" .. other_lease)
end

-- Bytes for one connection, and a pattern for all bytes that the node sends back. `@` stands for the common headers.
-- `responses` is the number of responses.
local DIALOGUES <const> = {
  { "GET /healthz HTTP/1.1\r\n@\r\nGET /nowhere HTTP/1.1\r\n@\r\nGET /livez HTTP/1.1\r\nConnection: close\r\n@\r\n",
    "^HTTP/1.1 200.*HTTP/1.1 404.*HTTP/1.1 200" },
  { ("PUT /kv/piped?raw HTTP/1.1\r\nContent-Length: 1\r\n@\r\nxGET /kv/piped HTTP/1.1\r\n@\r\n"):rep(40),
    "^HTTP/1.1 [235]0", responses = 80 },
  { "POST /kv/mget HTTP/1.1\r\nTransfer-Encoding: chunked\r\n@\r\n5\r\n{\"key\r\n9\r\ns\":[\"k\"]}\r\n0\r\n\r\n",
    "^HTTP/1.1 [25]0" },
  { "PUT /kv/k?raw HTTP/1.1\r\nContent-Length: 1\r\nExpect: 100-continue\r\n@\r\n", "^HTTP/1.1 [1345]0" },
  { "GET /healthz HTTP/1.0\r\n\r\n", "^HTTP/1.1 200" },
  { "GET /watch?prefix=&wait=1s HTTP/1.0\r\n@\r\n", "^HTTP/1.1 [25]0" },
  { "PUT /kv/k HTTP/1.1\r\nContent-Length: 99999999999\r\n@\r\n", "^HTTP/1.1 413" },
  { "PUT /kv/k HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n@\r\nxx", "^HTTP/1.1 400" },
  { "PUT /kv/k HTTP/1.1\r\nTransfer-Encoding: gzip\r\n@\r\n", "^HTTP/1.1 [45]0" },
  { "GET /healthz HTTP/1.1\nHost: kv\n\n", "^HTTP/1.1 400" },
  { "GET /healthz HTTP/1.1\r\n" .. ("A: b\r\n"):rep(200) .. "\r\n", "^HTTP/1.1 431" },
  { "GET /status HTTP/1.1\r\nHost: evil.example\r\n\r\n", "^HTTP/1.1 403" },
  { "\22\3\1\0\5hello", "^HTTP/1.1 400" },
  { "PUT /kv/k HTTP/1.1\r\nContent-Length: 9\r\n@\r\n{", "^HTTP/1.1 408", waits = true },
}

local function talk(run, witness, dialogue)
  local stream <close>, text, state = run.world:connect(witness:any_node().number), "", "open"
  local common <const> = "Host: kv\r\n" .. (witness.token and ("X-Token: %s\r\n"):format(witness.token) or "")
  local bytes <const> = dialogue[1]:gsub("@", common)
  local split <const> = run.random(#bytes)
  stream:write(bytes:sub(1, split))
  run:sleep(run.random(5))
  local loss <const> = run.random(6)
  if loss == 1 then return stream:control "reset" end
  stream:write(bytes:sub(split + 1))
  if loss == 2 then return end
  run:sleep(run.random(50))
  if not dialogue.waits then stream:control "shutdown" end
  run:await(REPLY_MS, ("a node did not end the connection of %q"):format(bytes:match "^[^\r\n]*"), function()
    local more
    more, state = stream:read()
    text = text .. more
    return state ~= "open"
  end)
  witness:check(text:find(dialogue[2]), "answers: %q gets %q", bytes:sub(1, 60), text:sub(1, 200))
  local _, responses <const> = text:gsub("HTTP/1.1 %d%d%d ", "")
  witness:check(responses == (dialogue.responses or responses), "answers: %s pipelined requests get %d responses",
    dialogue.responses, responses)
end

-- Sends requests in pieces, malformed or pipelined, and often drops the connection before the response.
function M.tasks.talk_over_raw_connections(run, witness)
  for _ = 1, 5 do talk(run, witness, DIALOGUES[run.random(#DIALOGUES)]) end
end

-- Opens more connections than the node accepts, and reads no responses. The node must serve others afterwards.
function M.tasks.crowd_a_node(run, witness)
  local node <const>, streams = witness:any_node(), {}
  local request <const> = "GET /openapi.json HTTP/1.1\r\nHost: kv\r\n\r\n"
  for i = 1, run.config.options.max_connections + 8 do
    streams[i] = run.world:connect(node.number)
    streams[i]:control "pause"
    if i <= 2 then streams[i]:write(request:rep(8)) end
  end
  run:sleep(run.random(4000))
  for _, stream in ipairs(streams) do stream:control(run.random(2) == 1 and "close" or "reset") end
  witness:check(witness:insist(node, "GET /status").status == 200, "answers: %s has no status", node.id)
end

return M
