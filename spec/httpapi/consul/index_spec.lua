-- Tests that X-Consul-Index grows with each change of what was read, and with nothing else.
local consul = require "spec.support.consul"
local json = require "cjson"

-- Writes and deletes many keys, whose names are `prefix` and eight hex digits in no order.
local function churn(c, prefix, first, count)
  local entries <const>, keys <const> = {}, {}
  for i = 1, count do
    keys[i] = ("%s%08x"):format(prefix, (first + i) * 2654435761 % (1 << 32))
    entries[i] = { key = keys[i], value = "" }
  end
  assert.equal(200, c:ask("POST /kv/mput", json.encode { entries = entries }).status)
  return keys, tonumber(c:ask("POST /kv/mdelete", json.encode { keys = keys }).headers["x-raft-index"])
end

local function indices(c, targets, options)
  local found <const> = {}
  for _, target in ipairs(targets) do found[target] = assert(c:ask("GET /v1/" .. target, nil, options).index) end
  return found
end

describe("X-Consul-Index", function()
  it("is the applied index with X-Skip-Index, but only for a list of names that does not block", function()
    local c <close>, skipping <const> = consul.cluster(), { headers = { ["X-Skip-Index"] = "true" } }
    c:ask "PUT /v1/kv/app/a/1"
    c:ask "PUT /v1/kv/other"
    local plain <const> = c:ask "GET /v1/kv/app/?keys&separator=/"
    local skipped <const> = c:ask("GET /v1/kv/app/?keys&separator=/", nil, skipping)
    assert.same({ plain.body, plain.index + 1 }, { skipped.body, skipped.index })
    for _, query in ipairs { "recurse", "keys&wait=1s&index=" .. plain.index } do
      assert.equal(plain.index, c:ask("GET /v1/kv/app/?" .. query, nil, skipping).index)
    end
  end)

  it("stays through writes and deletions elsewhere, at all nodes, and after a restart from a snapshot", function()
    local c <close> = consul.cluster { nodes = 3, options = { watch_history_bytes = 262144 } }
    for _, key in ipairs { "app/config/a/1", "app/config/a/2", "app/config/b/1", "app/config/c/1" } do
      c:ask("PUT /v1/kv/" .. key)
    end
    c:ask "DELETE /v1/kv/app/config/a/1"
    c:ask "DELETE /v1/kv/app/config/c/1"
    local id <const> = c:session()
    local targets <const> = {
      "kv/app/config/?recurse", "kv/app/config/a/?keys", "kv/app/config/b/?recurse", "kv/app/config/c/?recurse",
      "kv/app/config/a/1", "kv/app/config/a/2", "kv/app/never", "kv/never/?keys", "session/list", "session/info/" .. id,
    }
    local before <const> = indices(c, targets)
    local line <const> = ("GET /v1/%s&index=%d"):format(targets[1], before[targets[1]])
    local blocked <const> = c:send(line, nil, { node = c.follower })
    for _, prefix in ipairs { "", "app/", "app/jobs/" } do churn(c, prefix, 0, 5000) end
    c:ask("PUT /v1/session/renew/" .. id)
    assert.is_nil(blocked())
    assert.equal(before[targets[1]], c:await(blocked).index)
    c:ask("POST /snapshot", nil, { node = c.follower })
    c:run(2000)
    c.world:crash(c.follower)
    assert(c.world:restart(c.follower))
    c:run(2000)
    for node = 1, 3 do assert.same(before, indices(c, targets, { node = node })) end
    assert.equal(c:ask("GET /status").json.state_digest,
      c:ask("GET /status", nil, { node = c.follower }).json.state_digest)
  end)

  it("never misses a deletion, although the record of deletions is bounded", function()
    local c <close> = consul.cluster()
    local deleted <const> = {}
    for round = 1, 6 do
      local keys <const>, index <const> = churn(c, round == 3 and ("long"):rep(63) or "q/", round * 3000, 3000)
      for i = 1, #keys, 100 do deleted[keys[i]] = index end
    end
    c:fill("queue/", 5000)
    for first = 4950, 0, -50 do -- the newest deletion of a joined range is not that of its last key
      local keys <const> = {}
      for i = 1, 50 do keys[i] = ("queue/%06d"):format(first + i) end
      deleted[keys[1]] = tonumber(c:ask("POST /kv/mdelete", json.encode { keys = keys }).headers["x-raft-index"])
    end
    for key, index in pairs(deleted) do
      assert.is_true(c:ask("GET /v1/kv/" .. key).index >= index)
      assert.is_true(c:ask("GET /v1/kv/" .. key:sub(1, -3) .. "?keys").index >= index)
    end
    assert.is_true(select(2, c:ask("GET /backup").body:gsub('\n{"deletion"', "")) <= 4096)
  end)

  it("grows with each change of a prefix, whichever command makes it", function()
    local c <close> = consul.cluster()
    c:fill("a/", 2000)
    local id <const>, last = c:session '{"Behavior":"delete"}', 0
    for _, step in ipairs {
      { "PUT /v1/kv/a/000001?flags=1", "v" }, { "DELETE /kv/a/001000" }, { "PUT /v1/kv/a/lock?acquire=" .. id },
      { "PUT /v1/session/destroy/" .. id }, { "PUT /kv/a/brief?raw&ttl=1s" }, { "GET /watch?key=a/brief" },
      { "DELETE /kv?prefix=a/&limit=10" }, { "DELETE /v1/kv/?recurse" }, { "PUT /v1/kv/a/again" },
    } do
      assert.equal(200, c:ask(step[1], step[2]).status)
      local index <const> = c:ask("GET /v1/kv/a/?keys").index
      assert.is_true(index > last, step[1])
      last = index
    end
  end)

  it("does not go back when the cluster is upgraded, although earlier deletions are not recorded", function()
    local c <close> = consul.cluster { command_level = 5 }
    local targets <const> = { "kv/a/?recurse", "kv/a/2", "session/list", "session/info/" .. c:session() }
    c:fill("a/", 2)
    c:ask "DELETE /v1/kv/a/000002"
    local before <const> = indices(c, targets)
    c.world:kill(1)
    assert(c.world:restart(1))
    c:run(2000)
    local after <const> = indices(c, targets)
    for _, target in ipairs(targets) do assert.is_true(after[target] >= before[target]) end
    c:ask "PUT /v1/kv/b"
    assert.same(after, indices(c, targets))
  end)

  it("shows a client that a restore has undone the changes that it has seen", function()
    local c <close> = consul.cluster()
    for _, line in ipairs { "PUT /v1/kv/a/1", "PUT /v1/kv/a/2", "PUT /v1/kv/same", "DELETE /v1/kv/a/2" } do
      c:ask(line, "old")
    end
    local backup <const> = c:ask("GET /backup").body
    c:ask("PUT /v1/kv/a/1", "lost")
    c:ask("PUT /v1/kv/a/2", "lost")
    local info <const> = "session/info/" .. c:session() .. "?"
    local seen <const> = indices(c, { "kv/a/?recurse", "kv/a/2?raw", "session/list?", info })
    local of_key <const>, of_same <const> = c:ask("GET /v1/kv/a/1").index, c:ask("GET /v1/kv/same").index
    c.world:kill(1)
    assert(c.world:restore(1, backup, 0))
    assert(c.world:restart(1))
    c:run(2000)
    local function block(target, index)
      local answer <const> = c:send(("GET /v1/%s&index=%d"):format(target, index))
      c:run(100)
      return answer()
    end
    for target, index in pairs(seen) do assert.is_true(assert(block(target, index), target).index > index) end
    local undone <const> = assert(block("kv/a/1?raw", of_key))
    assert.equal("old", undone.body)
    assert.is_nil(block("kv/a/1?raw", undone.index))
    assert.is_nil(block("kv/same?raw", of_same))
  end)
end)
