local config = require "kvserver.node.config"

describe("config.complete", function()
  it("uses the defaults for missing options", function()
    assert.are.same({
      id = "n1", listen = "127.0.0.1:7000", heartbeat_ms = 50, election_ms = "300-600", memory = false,
      data = "./kvdata", segment_bytes = 67108864, snapshot_threshold = 100000,
      read_policy = "readindex", write_mode = "sync", forward_writes = false, async_result_ttl = 60,
      max_memory_bytes = 0,
      max_body_bytes = 8388608, max_key_bytes = 4096, max_value_bytes = 1048576, max_connections = 10000,
      request_timeout_ms = 5000, idle_timeout_ms = 60000, connections_bytes = 134217728, watch_history_bytes = 67108864,
      tls_required = false, prefer_http1 = false, insecure = false, tokens = false, script_memory_bytes = 0,
      max_txn_ops = 128, max_data_bytes = 0, retry_window_ms = 300000, slow_request_ms = 100,
      log_level = "info", log_format = "logfmt",
      admin_socket = "./kvdata/admin.sock", enable_faults = false,
    }, (config.complete {}))
  end)

  it("sets neither a data directory nor an admin socket for a node in memory", function()
    local complete = assert(config.complete { memory = true })
    assert.same({ true, nil }, { complete.memory, complete.data })
    assert.is_nil(complete.admin_socket)
    assert.equal("a", config.complete({ memory = true, admin_socket = "a" }).admin_socket)
  end)

  it("accepts a fixed leader that is one of the peers, and accepts 0.0.0.0 as the listen address", function()
    local given = { id = "n2", listen = "0.0.0.0:2", peers = { n1 = "a:1", n2 = "b:2" }, fixed_leader = "n1" }
    local complete = assert(config.complete(given))
    assert.are.same({ "0.0.0.0:2", "n1" }, { complete.listen, complete.fixed_leader })
  end)

  it("takes the node's address from the peers if --listen is not given", function()
    assert.are.equal("127.0.0.1:7009", config.complete({ peers = { n1 = "127.0.0.1:7009" } }).listen)
  end)

  it("takes the node's address from a --peers with only this node, also beside --join", function()
    local given <const> = config.merge({ peers = { n1 = "a:1" } }, { listen = "0.0.0.0:1", join = "b:2" })
    local complete <const> = assert(config.complete(given))
    assert.same({ "a:1", "b:2" }, { complete.advertise, complete.join, complete.peers })
  end)

  it("accepts --join with an address that other nodes can connect to", function()
    assert.equal("0.0.0.0:1", config.complete({ join = "a:1", listen = "0.0.0.0:1", advertise = "b:2" }).listen)
    assert.equal("a:1,b:2", config.complete({ join = "a:1,b:2" }).join)
  end)

  local problems = {
    { { join = "a:1", peers = { n1 = "a:1", n2 = "a:2" } },
      "--join: cannot be used with --peers, which is only for a new cluster" },
    { { join = "a:1", fixed_leader = "n1" },
      "--join: cannot be used with --fixed-leader, because the members of such a cluster cannot change" },
    { { join = "a:1", listen = "0.0.0.0:1" },
      "--advertise: required with --join, because other nodes cannot connect to 0.0.0.0:1" },
    { { peers = { n2 = "a:1" } }, "--peers: expected this node (n1) among the peers (n2)" },
    { { memory = true, data = "x" }, "--memory: cannot be used with --data" },
    { { peers = {} }, "--peers: expected this node (n1) among the peers ()" },
    { { listen = "a:2", peers = { n1 = "a:1" } }, "--peers: expected n1 at port 2 (from --listen), got n1=a:1" },
    { { peers = { n1 = "a:1", n2 = "a:0" } }, "--peers: expected a fixed port, got n2=a:0" },
    { { peers = { n1 = "a:1", n2 = "a:1" } },
      "--peers: expected a different address for each member, got a:1 for both n1 and n2" },
    { { election_ms = "300-600", heartbeat_ms = 300 },
      "--election-ms: expected more than --heartbeat-ms (300), got 300-600" },
    { { command_level = 1 }, "--command-level: requires --enable-faults, because it is only for tests" },
    { { fixed_leader = "n2" }, "--fixed-leader: expected one of the peers, got n2" },
    { { fixed_leader = "n3", peers = { n1 = "a:1", n2 = "a:2" } },
      "--fixed-leader: expected one of the peers, got n3" },
  }
  for _, case in ipairs(problems) do
    it("returns an error for invalid options: " .. case[2], function()
      assert.are.same({ nil, case[2] }, { config.complete(case[1]) })
    end)
  end
end)

describe("config.check_reachable", function()
  it("refuses a wildcard address in --peers, unless there is no other member", function()
    assert.same({ nil, "--peers: expected an address that other nodes can connect to, got n2=[0:0:0:0:0:0:0:0]:2; to "
      .. "listen on all interfaces, use --listen" },
      { config.check_reachable { peers = { n1 = "a:1", n2 = "[0:0:0:0:0:0:0:0]:2" } } })
    assert.is_true(config.check_reachable { peers = { n1 = "0.0.0.0:1" } })
  end)
end)

describe("config.check_protection", function()
  it("lets a node serve other machines only with TLS and tokens, or with --insecure", function()
    for _, case in ipairs {
      { true, "127.0.0.1:7000" }, { true, "127.3.2.1:0" }, { true, "[::1]:7000" }, { true, "localhost:7000" },
      { false, "10.0.0.1:7000" }, { false, "0.0.0.0:7000" }, { false, "[::]:7000" }, { false, "kv1:7000" },
      { false, "127.0.0.1.example.com:7000" }, { false, "kv.localhost:7000" },
      { false, "kv1:7000", { tls_required = true } }, { false, "kv1:7000", { tokens = true } },
      { true, "kv1:7000", { tls_required = true, tokens = true } }, { true, "kv1:7000", { insecure = true } },
    } do
      local given <const> = { id = "n1", listen = case[2] }
      for name, value in pairs(case[3] or {}) do given[name] = value end
      assert.equal(case[1], config.check_protection(given) == true, case[2])
    end
  end)
end)

describe("config.merge", function()
  it("lets a flag override both the same option and any conflicting option in the file", function()
    local rows = {
      { { id = "a", max_key_bytes = 1 }, { id = "b" }, { id = "b", max_key_bytes = 1 } },
      { { data = "x" }, { memory = true }, { memory = true } },
      { { memory = true }, { data = "x" }, { data = "x" } },
      { { peers = { a = "x:1" } }, { join = "x:1" }, { join = "x:1" } },
      { { join = "x:1" }, { peers = { a = "x:1" } }, { peers = { a = "x:1" } } },
      { { data = "x" }, { data = "y" }, { data = "y" } },
    }
    for _, row in ipairs(rows) do assert.same(row[3], config.merge(row[1], row[2])) end
  end)
end)
