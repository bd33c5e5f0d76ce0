-- Causes each error of the manual's table in a simulated cluster, and compares the answer with its row.
local directory = require "spec.support.directory"
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"
local sim_worlds = require "spec.support.sim_worlds"

local PAGE <const> = directory.read_file "src/manual/reference/etcd.md"
local PUT <const>, RANGE <const>, WATCH <const> = "KV/Put", "KV/Range", "Watch/Watch"
local KEY <const> = "app/a"
local TOKENS <const> = { tokens = true }

-- Returns a function that makes a call at the leader.
local function call(...)
  local arguments <const> = { ... }
  return function(c) return grpc.connect(c):call(table.unpack(arguments)) end
end

local function cut_off(c)
  sim_worlds.isolate(c.world, c.follower)
  c:run(10000)
  return grpc.connect(c, c.follower)
end

local function slow_down(c)
  for node = 1, 3 do c.world:sync_latency(node, 300) end
  return grpc.connect(c)
end

local function create_token(c)
  return c:ask("POST /tokens", '{"id":"app","grants":{"app/":"r"}}').json.secret
end

-- Each function returns the stream that gets the error. The other fields are those of etcd.cluster.
local CAUSES <const> = {
  ["no outcome within `--request-timeout-ms`"] = {
    options = { request_timeout_ms = 200 }, function(c) return slow_down(c):call(PUT, { KEY }) end,
  },
  ["the call's deadline has passed"] = {
    function(c) return slow_down(c):call(PUT, { KEY }, "grpc-timeout", "50m") end,
  },
  ["no leader"] = { function(c) return cut_off(c):call(PUT, { KEY }) end },
  ["no leader, for a write at a stopping node"] = { function(c)
    local put <const> = cut_off(c):call(PUT, { KEY })
    assert.equal("open", put:status())
    c.world:stop(c.follower)
    return put
  end },
  ["a new leader has discarded the write"] = { function(c)
    sim_worlds.isolate(c.world, c.leader)
    local put <const> = call(PUT, { KEY })(c)
    assert.equal("open", put:status(2000))
    c.world:heal()
    return put
  end },
  ["no leader, for a new watch"] = { function(c) return cut_off(c):open(WATCH):send { { KEY } } end },
  ["no leader, for a login"] = { options = TOKENS, function(c)
    local secret <const> = create_token(c)
    return cut_off(c):call("Auth/Authenticate", { "app", secret })
  end },
  ["no leader, for a watch with `hasleader`"] = { options = TOKENS, function(c)
    local secret <const> = create_token(c)
    return cut_off(c):open(WATCH, "hasleader", "true", "token", secret):send { { KEY } }
  end },
  ["the node of a watch stops"] = { function(c)
    local watch <const> = grpc.connect(c, c.follower):open(WATCH):send { { KEY } }
    assert.equal("open", watch:status())
    c.world:stop(c.follower)
    return watch
  end },
  ["the node of a watch, a lock or a campaign is left behind"] = { function(c)
    local watch <const> = grpc.connect(c, c.follower):open(WATCH, "client-api-version", "3.5"):send { { KEY } }
    assert.equal("open", watch:status())
    c.world:silence(c.leader, c.follower, "entries", 1)
    c:put("other", "v")
    return watch
  end },
  ["the request arrives too slowly"] = { function(c) return grpc.connect(c):open(PUT):write "\0\0" end },
  ["the queue of writes is full"] = { options = { request_timeout_ms = 200 }, pending_work_max = 32, function(c)
    local client <const> = slow_down(c)
    for _ = 1, 200 do client:call(PUT, { "other" }) end
    return client:call(PUT, { KEY })
  end },
  ["any other overload"] = { options = { max_connections = 4 }, function(c)
    local watch
    repeat watch = grpc.connect(c, c.follower):open(WATCH):send { { KEY } } until watch:status() ~= "open"
    return watch
  end },
  ["the store or the disks are full"] = { function(c)
    for node = 1, 3 do c.world:set_free_space(node, 0) end
    repeat until c:try("kv/put", { key = "other", value = ("x"):rep(30000) }) ~= "ok"
    c:run(3000)
    return call(PUT, { KEY })(c)
  end },
  ["no token"] = { options = TOKENS, call(PUT, { KEY }) },
  ["an unknown token"] = { options = TOKENS, call(PUT, { KEY }, "token", "wrong") },
  ["a missing permission"] = { options = TOKENS, function(c)
    return call(PUT, { KEY }, "token", create_token(c))(c)
  end },
  ["a revision before the history"] = { function(c)
    c:call("kv/compaction", { revision = c:put("other", "") })
    return call(RANGE, { KEY, [4] = 1 })(c)
  end },
  ["a future revision"] = { call(RANGE, { KEY, [4] = 9999 }) },
  ["a missing lease"] = { call(PUT, { KEY, "", 77 }) },
  ["a chosen lease id that is in use"] = { function(c)
    return call("Lease/LeaseGrant", { 60, c:call("lease/grant", { TTL = 60 }).ID })(c)
  end },
  ["a missing key with `ignore_value`"] = { call(PUT, { KEY, [5] = 1 }) },
  ["a request above the limits"] = { options = { max_value_bytes = 100 }, call(PUT, { KEY, ("x"):rep(101) }) },
  ["a malformed request"] = { call(PUT, "\10\9a") },
  ["a request for another cluster"] = { call(PUT, { KEY }, "x-cluster", "0000000000000001") },
  ["an unsupported call"] = { call("Auth/UserAdd", {}) },
}

describe("the table of etcd's errors", function()
  for cause, written, code, text in PAGE:gmatch "\n| ([^|]+) | ([^|]+) | (%d+) | ([^|]+) |" do
    it("is right about: " .. cause, function()
      local row <const> = assert(CAUSES[cause])
      local c <close> = etcd.cluster { nodes = 3, options = row.options, pending_work_max = row.pending_work_max }
      local status <const> = row[1](c):status(12000)
      if text == "the cause" then
        assert.matches("^" .. code .. " .", status)
        assert.not_matches("etcdserver", status)
      else
        assert.equal(code .. " " .. text:sub(2, -2), status)
      end
      c.world:heal()
      c:run(1000)
      assert.equal(written ~= "no", c:get(KEY) ~= nil)
    end)
  end

  it("has each of these causes, and each of etcd's texts that errors.c uses", function()
    for cause in pairs(CAUSES) do assert.truthy(PAGE:find("\n| " .. cause .. " |", 1, true), cause) end
    for text in directory.read_file("src/httpapi/etcd/errors.c"):gmatch 'ETCD_TEXT "(.-)"' do
      assert.truthy(PAGE:find("`etcdserver: " .. text .. "`", 1, true), text)
    end
  end)
end)
