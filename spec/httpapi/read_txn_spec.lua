-- Tests that a transaction that only reads is a read, in both APIs.
local consul = require "spec.support.consul"
local json = require "cjson"

local function last_index(c)
  return c:ask("GET /status").json.last_index
end

-- Returns the body of a transaction of Consul's API, from operations such as { "get", "a", Index = 3 }.
local function ops(list)
  local items <const> = {}
  for i, op in ipairs(list) do items[i] = { KV = { Verb = op[1], Key = op[2], Index = op.Index } } end
  return json.encode(items)
end

local function request(line, body)
  return ("%s HTTP/1.1\r\nHost: kv\r\nContent-Length: %d\r\n\r\n%s"):format(line, #body, body)
end

describe("a native transaction that only reads", function()
  it("gets the response that the log gives, without a log entry", function()
    local c <close> = consul.cluster { nodes = 3, byte_ns = 10 } -- by default, a large value outlasts the leadership
    c:fill("big/", 3, ("v"):rep(400000))
    c:fill("a/", 2000)
    c:ask("PUT /kv/binary?raw", "\xff")
    local many <const> = {}
    for i = 1, 2001 do many[i] = ('{"get":"a/%06d"}'):format(i) end
    for seq, fields in ipairs {
      '"then":[{"get":"binary"},{"get":"missing"}]', '"if":[{"key":"binary","exists":true}]',
      '"if":[{"key":"a/000001","value":"v"},{"key":"binary","modified":1},{"key":"b","exists":true}]',
      '"if":[{"key":"b","exists":true}],"then":[{"get":"b"}],"else":[{"get":"a/000002"}]',
      '"then":[{"get":"big/000001"},{"get":"big/000002"},{"get":"big/000003"},{"get":"binary"}]',
      '"then":[' .. table.concat(many, ",") .. "]",
    } do
      local index <const> = last_index(c)
      local read <const> = c:ask("POST /txn", "{" .. fields .. "}")
      local at_follower <const> = c:ask("POST /txn?forward=true", "{" .. fields .. "}", { node = c.follower })
      assert.same({ index, index }, { last_index(c), tonumber(read.headers["x-raft-index"]) })
      local logged <const> = c:ask("POST /txn", ('{"client_id":"c","seq":%d,%s}'):format(seq, fields))
      assert.equal(index + 1, last_index(c))
      local expected <const> = logged.body:gsub('"index":%d+', ('"index":%d'):format(index))
      assert.same({ logged.status, expected, expected }, { read.status, read.body, at_follower.body })
    end
  end)

  it("keeps its retries and its op_id, unless its token can write nothing", function()
    local c <close> = consul.cluster { options = { tokens = true } }
    local body <const> = '{"client_id":"c","seq":1,"then":[{"get":"a"}]}'
    c:ask("POST /txn", body)
    assert.equal("same", c:ask("POST /txn", body).headers["x-replay"])
    assert.equal(202, c:ask("POST /txn?mode=async", '{"then":[{"get":"a"}]}').status)
    local reader <const> = { token = c:ask("POST /tokens", '{"id":"r","grants":{"a":"r"}}').json.secret }
    local index <const> = last_index(c)
    for _ = 1, 2 do assert.equal(1, #c:ask("POST /txn", body, reader).json.results) end
    assert.equal(403, c:ask("POST /txn", '{"then":[{"get":"b"}]}', reader).status)
    assert.equal(index, last_index(c))
  end)
end)

describe("a transaction of Consul's API that only reads", function()
  it("gets the results and errors that the log gives, at any node, without a log entry", function()
    local c <close> = consul.cluster { nodes = 3 }
    c:fill("a/", 1500)
    c:ask("PUT /v1/kv/big?flags=7", ("v"):rep(100000))
    for _, list in ipairs {
      { { "get-tree", "a/" }, { "get", "big" }, { "get-tree", "none/" }, { "get-or-empty", "b" } },
      { { "check-not-exists", "b" }, { "check-index", "big", Index = c:entry("big").ModifyIndex },
        { "check-session", "big" } },
      { { "get", "b" }, { "get-tree", "a/" }, { "check-index", "big", Index = 1 }, { "check-not-exists", "big" } },
    } do
      local index <const> = last_index(c)
      local read <const> = c:ask("PUT /v1/txn", ops(list), { node = c.follower })
      assert.equal(index, last_index(c))
      list[#list + 1] = { "delete", "nothing" }
      local logged <const> = c:ask("PUT /v1/txn", ops(list), { node = c.follower })
      assert.same({ logged.status, logged.json.Results, logged.json.Errors },
        { read.status, read.json.Results, read.json.Errors })
    end
  end)

  it("needs no leader if it is stale, and tells its age", function()
    local c <close> = consul.cluster { nodes = 3 }
    local body <const>, at <const> = ops { { "get", "a" } }, { node = c.follower }
    c:ask("PUT /v1/kv/a", "1")
    c:run(500)
    for node = 1, 3 do
      if node ~= c.follower then c.world:kill(node) end
    end
    c:run(5000)
    local response <const> = c:ask("PUT /v1/txn?stale", body, at)
    assert.same({ "MQ==", false }, { response.json.Results[1].KV.Value, response.json.KnownLeader })
    assert.near(5000, tonumber(response.headers["x-consul-lastcontact"]), 500)
    assert.matches("^500 No cluster leader", c:said("PUT /v1/txn", body, at))
  end)
end)

describe("a transaction that only reads", function()
  for line, body in pairs { ["POST /txn"] = '{"then":[{"get":"a"}]}', ["PUT /v1/txn"] = ops { { "get", "a" } } } do
    it(("sees the earlier writes of its connection, and not the later ones (%s)"):format(line), function()
      local c <close> = consul.cluster { nodes = 3 }
      c:fill("b/", 3000)
      local stream <close> = c.world:connect(c.leader)
      stream:write(request("PUT /v1/txn", ops { { "set", "c" }, { "get-tree", "b/" } }) .. request("PUT /v1/kv/a", "1")
        .. request(line, body) .. request("PUT /v1/kv/a", "2"))
      local received = ""
      for _ = 1, 100 do
        c:run(20)
        received = received .. (stream:read() or "")
      end
      assert.matches(line == "POST /txn" and '"value":"1"' or '"Value":"MQ=="', received:sub(-1000))
      assert.equal("Mg==", c:entry("a").Value)
    end)
  end
end)
