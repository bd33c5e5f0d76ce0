-- Tests what a full store refuses and accepts. spec/suites/store_full.lua adds concurrent writers and restarts.
local etcd = require "spec.support.etcd"
local sim_worlds = require "spec.support.sim_worlds"

local QUOTA <const> = 100000
local VALUE <const> = ("x"):rep(1000)
local MOVE <const> = '{"then":[{"delete":"junk/000"},{"put":"to","value":"' .. VALUE .. '"}]}'
local NO_SPACE <const> = "8 etcdserver: mvcc: database space exceeded"

-- Writes new keys until one is refused. Returns their number, and the refusal.
local function fill(c)
  for count = 0, 999 do
    local response <const> = c:ask(("PUT /kv/junk/%03d?raw"):format(count), VALUE)
    if response.status ~= 200 then return count, response.status .. " " .. response.json.err_code end
  end
  error "no write was refused"
end

local function accepts(c, line, body, headers)
  local response <const> = c:ask(line, body, { headers = headers })
  assert.is_true(response.status < 300, line .. ": " .. response.body)
  return response.json
end

local function refuses(c, line, body)
  assert.equal(507, c:ask(line, body).status, line .. " " .. (body or ""))
end

local function ratio(c)
  return tonumber(c:ask("GET /metrics").body:match "\nkvserver_store_used_ratio (%S+)")
end

local function with_quota(nodes, tokens)
  return etcd.cluster { nodes = nodes, options = { max_data_bytes = QUOTA, tokens = tokens } }
end

-- Sends two requests, so that the second one arrives before the first one can commit. Returns their statuses.
local function overlap(c, first, second)
  for node = 1, 3 do
    if node ~= c.leader then c.world:pause(node) end
  end
  local ahead <const> = c:send(table.unpack(first))
  c:run(20)
  local behind <const> = c:send(table.unpack(second))
  c:run(20)
  c.world:resume(c.follower)
  return { c:await(ahead).status, c:await(behind).status }
end

describe("a store with a quota", function()
  it("takes exactly the data that fits, and then no growth in any API", function()
    local c <close> = with_quota()
    assert.same({ QUOTA // (8 + #VALUE + 50), "507 store_full" }, { fill(c) })
    refuses(c, "PUT /kv/new?raw", "")
    refuses(c, "PUT /kv/junk/000?raw", VALUE .. "x")
    refuses(c, "PUT /kv/junk/000", '{"ttl_ms":5000,"value":"' .. VALUE .. '"}')
    refuses(c, "POST /txn", '{"then":[{"add":"counter"}]}')
    refuses(c, "POST /leases", '{"ttl_ms":5000}')
    refuses(c, "PUT /v1/kv/junk/000?flags=1", VALUE)
    refuses(c, "PUT /v1/session/create")
    assert.equal(NO_SPACE, c:try("kv/put", { key = "new" }))
    assert.equal(NO_SPACE, c:try("lease/grant", { TTL = 5 }))
    assert.matches('reason="store_full"} 10\n', c:ask("GET /metrics").body, 1, true)
    accepts(c, "GET /readyz")
  end)

  it("counts leases, sessions, flags and clients by the sizing rules", function()
    local c <close>, before = etcd.cluster { options = { max_data_bytes = 1000 } }, 0
    local function adds(bytes, ...)
      accepts(c, ...)
      before = before + bytes
      assert.equal(before / 1000, ratio(c))
    end
    adds(52 + 82 + 130, "PUT /kv/a", '{"value":"v","ttl_ms":60000}')
    adds(52 + 112, "PUT /v1/kv/b?flags=1", "v")
    adds(180 + 5, "PUT /v1/session/create", '{"Name":"abc","Node":"n1"}')
    adds(130 + 4, "DELETE /kv/none", nil, { ["X-Client-Id"] = "me", ["X-Seq"] = "1" })
  end)

  it("does not become full through one write that is too large", function()
    local c <close> = with_quota()
    refuses(c, "PUT /kv/a?raw", VALUE:rep(101))
    accepts(c, "PUT /kv/a?raw", VALUE:rep(99))
  end)

  it("counts the writes in flight", function()
    local c <close>, writes <const>, counts <const> = with_quota(3), {}, { [200] = 0, [507] = 0 }
    for i = 1, 40 do writes[i] = c:send("PUT /kv/" .. i .. "?raw", VALUE:rep(9)) end
    for _, write in ipairs(writes) do
      local status <const> = c:await(write).status
      counts[status] = counts[status] + 1
    end
    assert.same({ [200] = 11, [507] = 29 }, counts)
  end)

  it("accepts a write that fits only after a deletion in flight", function()
    local c <close> = with_quota(3)
    accepts(c, "PUT /kv/old?raw", VALUE:rep(60))
    assert.same({ 200, 200 }, overlap(c, { "DELETE /kv/old" }, { "PUT /kv/new?raw", VALUE:rep(60) }))
  end)

  it("opens and serves data that is above the quota", function()
    local c <close> = etcd.cluster()
    c:fill("junk/", 200, VALUE)
    c.world:configure { nodes = 1, options = { max_data_bytes = QUOTA } }
    c.world:kill(1)
    assert(c.world:restart(1))
    sim_worlds.await_start(c.world)
    accepts(c, "PUT /kv/junk/000001?raw", VALUE, { ["Idempotency-Key"] = "new" })
    refuses(c, "PUT /kv/a?raw", "")
    accepts(c, "DELETE /kv?prefix=junk/")
    accepts(c, "PUT /kv/a?raw", "")
  end)
end)

describe("a full store", function()
  it("accepts renewals, unlocks, retries, changes of tokens, and writes that add nothing", function()
    local c <close> = with_quota(1, true)
    local lease <const>, session <const> = c:call("lease/grant", { TTL = 60 }).ID, c:session()
    accepts(c, "PUT /v1/kv/lock?acquire=" .. session, "")
    accepts(c, "PUT /kv/once?raw", VALUE, { ["Idempotency-Key"] = "once" })
    accepts(c, "DELETE /kv/once")
    accepts(c, "PUT /kv/counter?raw", "9")
    accepts(c, "PUT /kv/beat", '{"value":"1","ttl_ms":60000}')
    fill(c)
    accepts(c, "PUT /kv/once?raw", VALUE, { ["Idempotency-Key"] = "once" })
    accepts(c, "POST /txn", '{"then":[{"add":"counter"}]}')
    accepts(c, "PUT /kv/beat", '{"value":"2","ttl_ms":60000}')
    c:put("junk/000", VALUE)
    accepts(c, ("POST /leases/%d/renew"):format(lease))
    accepts(c, "PUT /v1/session/renew/" .. session)
    assert.is_true(accepts(c, "PUT /v1/kv/lock?release=" .. session, "free"))
    accepts(c, "POST /tokens", '{"id":"app","grants":{"app/":"rw"}}')
    accepts(c, "DELETE /tokens/app")
    accepts(c, "PUT /v1/session/destroy/" .. session)
    c:call("lease/revoke", { ID = lease })
    assert.equal(1, ratio(c))
  end)

  it("accepts each form of deletion, and then writes again", function()
    local large <const> = '{"put":"new","value":"' .. VALUE:rep(2) .. '"}'
    for _, deletion in ipairs {
      { "DELETE /kv/junk/000" }, { "POST /kv/mdelete", '{"keys":["junk/000"]}' }, { "DELETE /v1/kv/junk/000" },
      { "POST /txn",
        '{"if":[{"key":"junk/000","exists":true}],"then":[{"delete":"junk/000"}],"else":[' .. large .. "]}" },
      { "PUT /v1/txn", '[{"KV":{"Verb":"delete-tree","Key":"junk/00"}},{"KV":{"Verb":"set","Key":"cleaned"}}]' },
      { etcd = { compare = { { key = "junk/000", target = "VERSION", version = 0 } },
        success = { { request_put = { key = "new", value = VALUE } } },
        failure = { { request_delete_range = { key = "junk/000" } }, { request_put = { key = "done" } } } } },
    } do
      local c <close> = with_quota()
      fill(c)
      if deletion.etcd then c:call("kv/txn", deletion.etcd) else accepts(c, table.unpack(deletion)) end
      assert.is_nil(c:get "junk/000")
      accepts(c, "PUT /kv/junk/000?raw", "")
    end
  end)

  it("lets one deleted key make up for only one new key", function()
    local c <close>, moves <const> = with_quota(3), {}
    local function move(to) return ('{"delete":"junk/000"},{"put":"%s","value":"%s"}'):format(to, VALUE) end
    fill(c)
    local deletion <const> = { request_delete_range = { key = "junk/000" } }
    assert.equal(NO_SPACE, c:try("kv/txn",
      { success = { deletion, deletion, { request_put = { key = "a", value = VALUE:rep(2) } } } }))
    for i = 1, 5 do moves[i] = c:send("POST /txn", '{"then":[' .. move("moved/" .. i) .. "]}") end
    for i = 1, 5 do moves[i] = c:await(moves[i]).status end
    table.sort(moves)
    assert.same({ 200, 507, 507, 507, 507 }, moves)
  end)

  it("does not let an overwrite bring back a key that a write in flight moves", function()
    local c <close> = with_quota(3)
    fill(c)
    assert.same({ 200, 507 }, overlap(c, { "POST /txn", MOVE }, { "PUT /kv/junk/000?raw", VALUE }))
    accepts(c, "PUT /kv/junk/001?raw", VALUE)
  end)

  it("accepts an overwrite while a write in flight moves another key", function()
    local c <close> = with_quota(3)
    fill(c)
    assert.same({ 200, 200 }, overlap(c, { "POST /txn", MOVE }, { "PUT /kv/junk/001?raw", VALUE }))
  end)

  it("does not let a value grow into the space of a lock or lease that its key keeps", function()
    local c <close> = with_quota()
    accepts(c, "PUT /v1/kv/locked?acquire=" .. c:session(), "1")
    for _, key in ipairs { "a", "b" } do accepts(c, "PUT /kv/" .. key, '{"value":"1","ttl_ms":60000}') end
    local lease <const> = accepts(c, "GET /kv/a").lease
    fill(c)
    local function write(value)
      return {
        c:ask("PUT /v1/kv/locked", value).status,
        c:ask("PUT /kv/a", ('{"value":"%s","lease":%d}'):format(value, lease)).status,
        c:try("kv/put", { key = "b", value = value, ignore_lease = true }) == NO_SPACE,
      }
    end
    assert.same({ 200, 200, false }, write "2")
    assert.same({ 507, 507, true }, write "longer")
  end)

  it("adds to a counter that exists, whatever TTL a new one would get", function()
    local c <close> = with_quota()
    c:put("counter", "1")
    fill(c)
    accepts(c, "POST /kv/add", '{"key":"counter","ttl_ms":60000}')
  end)

  it("takes only a few records of new clients, unless they delete data", function()
    local c <close>, accepted = with_quota(), 0
    fill(c)
    for i = 1, 100 do
      local response <const> = c:ask("PUT /kv/junk/000?raw", VALUE, { headers = { ["Idempotency-Key"] = "k" .. i } })
      if response.status == 200 then accepted = accepted + 1 end
    end
    assert.is_true(accepted > 10 and accepted < 30, accepted)
    accepts(c, "DELETE /kv?prefix=junk/", nil, { ["Idempotency-Key"] = "operator" })
  end)

  it("shows the alarm NOSPACE of its weakest voter at each member, until the limit rises", function()
    local c <close> = etcd.cluster { nodes = 3 }
    c.world:set_memory(c.follower, 6 * QUOTA)
    c:run(2000)
    assert.same({ 94, "507 store_full" }, { fill(c) })
    assert.matches(("the limit is the memory of n%d, which allows %%d+ bytes"):format(c.follower),
      c:ask("PUT /kv/more?raw", VALUE).json.err_msg)
    local weakest <const> = c:call("maintenance/status", nil, { node = c.follower }).header.member_id
    for node = 1, 3 do
      assert.same({ { memberID = weakest, alarm = "NOSPACE" } },
        c:call("maintenance/alarm", nil, { node = node }).alarms)
    end
    assert.matches("alarm:NOSPACE", c:call("maintenance/status").errors[1])
    c.world:set_memory(c.follower)
    c:run(2000)
    assert.is_nil(c:call("maintenance/alarm").alarms)
    c:put("new", VALUE)
  end)
end)

describe("a disk without room for another snapshot", function()
  local function start(nodes)
    local c <const> = etcd.cluster { nodes = nodes, segment_bytes = 4096, snapshot_threshold = 100000 }
    for i = 1, 100 do c:put("junk/" .. i, VALUE) end
    return c
  end

  it("keeps its free space for deletions", function()
    local c <close> = start(1)
    c.world:set_free_space(1, 90000)
    c:run(2000)
    assert.equal("disk_full", c:ask("PUT /kv/junk/1?raw", VALUE).json.err_code)
    for _ = 1, 20 do accepts(c, "DELETE /kv/" .. VALUE) end -- more than the prepared segments hold
    accepts(c, "DELETE /kv?prefix=junk/")
    c:run(2000)
    c:put("new", VALUE)
  end)

  it("does not stop the cluster if only a minority has one", function()
    local c <close> = start(3)
    c.world:set_free_space(c.follower, 90000)
    c:run(2000)
    for i = 1, 100 do accepts(c, "PUT /kv/more/" .. i .. "?raw", VALUE) end
  end)
end)

describe("a new member", function()
  -- Replaces the follower with an empty node. `prepare` runs before its start.
  local function replace_follower(c, prepare)
    c.world:kill(c.follower)
    assert(c.world:wipe(c.follower))
    prepare()
    assert(c.world:restart(c.follower))
    c:run(5000)
  end

  for _, case in ipairs {
    { "memory", function(c) c.world:set_memory(c.follower, 3 * QUOTA) end },
    { "quota", function(c) c.world:configure { options = { max_data_bytes = QUOTA // 2 } } end },
    { "disk", function(c) c.world:set_free_space(c.follower, 2 * QUOTA) end },
  } do
    local limit <const>, lower <const> = table.unpack(case)
    it(("whose %s is too small says so, limits nobody, and votes once the data fits"):format(limit), function()
      local c <close> = etcd.cluster { nodes = 3, segment_bytes = 4096 }
      for i = 1, 100 do c:put("junk/" .. i, VALUE) end
      replace_follower(c, function() lower(c) end)
      assert.equal("learner", c.world:membership(c.follower))
      accepts(c, "PUT /kv/new?raw", VALUE)
      assert.matches(limit, c:ask("GET /readyz", nil, { node = c.follower }).json.err_msg)
      for _, node in ipairs { c.leader, c.follower } do
        assert.equal(1, select(2, c.world:log(node):gsub("learner_too_small member=n%d limit=" .. limit, "")))
      end
      accepts(c, "DELETE /kv?prefix=junk/")
      c:run(5000)
      assert.equal("voter", c.world:membership(c.follower))
    end)
  end

  it("says that it is far too small before it has loaded a whole snapshot, which it may not survive", function()
    local c <close> = etcd.cluster { nodes = 3, snapshot_tail = 1, snapshot_tail_bytes = 1, catch_up_bytes = 1 }
    for i = 1, 100 do c:put("junk/" .. i, VALUE:rep(5)) end
    accepts(c, "POST /snapshot")
    c:run(2000)
    replace_follower(c, function() c.world:set_memory(c.follower, 3 * QUOTA) end)
    assert.matches("learner_too_small member=n%d limit=memory.*snapshot_installed", c.world:log(c.follower))
    assert.equal("learner", c.world:membership(c.follower))
  end)

  it("votes if it is as large as the others, although the data exceeds them all", function()
    local c <close> = etcd.cluster { nodes = 3 }
    for i = 1, 100 do c:put("junk/" .. i, VALUE) end
    replace_follower(c, function()
      for node = 1, 3 do c.world:set_memory(node, 3 * QUOTA) end
      c:run(2000)
    end)
    refuses(c, "PUT /kv/new?raw", VALUE)
    assert.equal("voter", c.world:membership(c.follower))
  end)
end)
