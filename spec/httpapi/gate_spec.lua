-- Tests the gate (distributedkv/gate.h) at a node that loads the keys of a snapshot, in virtual time.
local consul = require "spec.support.consul"
local lint = require "spec.support.lint"

local KEYS <const> = 100

describe("a node that loads the keys of a snapshot", function()
  local c, at

  before_each(function()
    c = consul.cluster {
      nodes = 3, snapshot_threshold = 10, snapshot_tail = 1, catch_up_bytes = 0, install_window = 4096,
      output_bytes_max = 1024, options = { election_ms = "2000-3000" },
    }
    at = { node = c.follower }
    c:fill("a/", KEYS)
    c:run(500)
  end)
  after_each(function() c:__close() end)

  -- Returns at the moment at which the follower has installed a snapshot. Loading its keys takes `load_ms` or more.
  local function install_snapshot(load_ms)
    c.world:net({ loss = 1 }, c.leader, c.follower)
    for _ = 1, 12 do c:ask("PUT /v1/kv/other", tostring(c.world:now()):rep(300)) end
    c:ask "DELETE /v1/kv/other"
    c:ask "POST /snapshot"
    c:run(200)
    c.world:slow_disk(c.follower, load_ms)
    c.world:net({ loss = 0 }, c.leader, c.follower)
    assert(c.world:run(60000, function() return c.world:stats().snapshots.installed > 0 end))
  end

  for _, read in ipairs {
    "/kv/a/000001", "/kv/a/000001?read=stale", "/kv?prefix=a/&limit=1", "/backup", "/v1/kv/a/000001?stale",
  } do
    it(("answers GET %s with the keys after it has waited for space"):format(read), function()
      local stream <close> = c.world:connect(c.follower)
      local function get(target) return ("GET %s HTTP/1.1\r\nHost: kv\r\n\r\n"):format(target) end
      -- The responses behind the watch fill the connection. The snapshot ends the watch.
      stream:write(get "/watch?key=quiet" .. get("/kv/a/000002"):rep(10) .. get(read))
      c:run(100)
      install_snapshot(100)
      c:run(3000)
      local text <const> = stream:read()
      assert.matches('"events":%[%]', text)
      assert.equal(12, select(2, text:gsub("HTTP/1.1 200", "")))
      assert.is_truthy(text:match ".*HTTP/1.1 200(.*)":find(read:find "^/kv/" and '"value":"v"' or '"a/000001"'))
    end)
  end

  it("counts the keys that it is loading", function()
    install_snapshot(100)
    local status <const>, metrics <const> = c:send("GET /status", nil, at), c:send("GET /metrics", nil, at)
    local ready <const> = c:send("GET /readyz", nil, at)
    assert.equal("catching_up", c:await(ready).json.reason)
    assert.equal(KEYS, c:await(status).json.keys)
    local figures <const> = "\nkvserver_state_keys %d+\n.-\nkvserver_state_bytes %d+\n"
    assert.equal(assert(c:ask("GET /metrics").body:match(figures)), c:await(metrics).body:match(figures))
  end)
end)

describe("the lint of the gate", function()
  it("names the lines that read the keys without the gate", function()
    local output, code = lint.run("spec/lint/gate.lua", { ["bindings/node/a.c"] = table.concat({
      "kvsm_stats(server_kvsm(server), &stats);", "view = kvsm_view_take(server_kvsm(server));",
      "view = gate_take_view(state);", "struct kvsm *sm = server_kvsm(server);",
    }, "\n") })
    assert.same({ 1, "24" }, { code, (output:gsub("[^\n]*a%.c:(%d):[^\n]*\n", "%1")) })
  end)
end)
