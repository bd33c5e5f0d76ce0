-- Tests that no token goes out in plain text by mistake. 0.0.0.0 is no loopback address, but leads to this machine.
local addresses = require "kvserver.node.addresses"
local child = require "spec.support.child"
local client = require "kvserver.client"
local console = require "spec.support.console"
local console_node = require "kvserver.tools.session.node"
local fake_server = require "spec.io.fake_server"
local join = require "kvserver.node.join"
local kvctl = require "spec.support.kvctl"
local server = require "kvserver.server"

local REFUSAL <const> = "without TLS; .*%-%-ca.*`ca`.*http://"

local function start_with_token()
  local node <const> = assert(server.start { listen = "127.0.0.1:0", tokens = true })
  local http <close> = client.connect("127.0.0.1:" .. node:port(), { token = node:console_secret(), retry_ms = 60000 })
  return node, http:create_token({ id = "ops", admin = true }).secret
end

describe("a token without a CA", function()
  it("is refused if any endpoint is neither loopback nor written with http://", function()
    for _, target in ipairs {
      "10.0.0.1:7000", "n1:7000", "[fd00::1]:7000", "[::11]:7000", "[1::1]:7000", "128.0.0.1:7000", "127.0.0.256:7000",
      "127.0.0.1.example.com:7000", "kv.localhost:7000", "127.0.0.1:7000,n2:7000", "http://n1:7000,n2:7000",
      { host = "n1", port = 7000 }, "127.16777216:7000", "127.0.65536:7000", "127.256.1:7000", "127.0.0.0.1:7000",
      "127.09:7000", "127.1.:7000", "127:7000",
    } do
      assert.error_matches(function() client.connect(target, { token = "secret" }) end, REFUSAL)
    end
  end)

  it("is taken for loopback addresses and for http://, and no other client is refused", function()
    for _, target in ipairs {
      "127.0.0.1:7000", "127.255.3.4:7000", "[::1]:7000", "[0:0:0:0:0:0:0:1]:7000", "LocalHost:7000",
      "http://n1:7000,HTTP://n2", { port = 7000 }, "127.1:7000", "127.16777215:7000", "127.1.65535:7000",
    } do
      assert.equal("secret", client.connect(target, { token = "secret" }).token)
    end
    assert.equal("secret", client.connect("n1:7000", { token = "secret", insecure = true }).token)
    assert.is_nil(client.connect("n1:7000", { token = false }).token)
  end)

  it("stops kvctl and the console before any connection #long", function()
    local fake <close> = fake_server.start(function(connection) connection:close() end)
    local near <const>, far <const> = "127.0.0.1:" .. fake.port, "0.0.0.0:" .. fake.port
    for _, words in ipairs { { "ls" }, { "status" }, { "health" }, { "backup", "-" }, { "watch", "k" } } do
      local result <const> = kvctl.run({ endpoints = near .. "," .. far, token = "secret" }, table.unpack(words))
      assert.equal(2, result.code)
      assert.matches(REFUSAL, result.stderr)
    end
    assert.matches(REFUSAL, kvctl.run({ endpoints = near, token = "secret" }, "health", "--node", far).stderr)
    local refused <const> = child.run({ "--console", far, "-e", "1" }, nil, { KVSERVER_TOKEN = "secret" })
    assert.equal(2, refused.code)
    assert.matches(REFUSAL, refused.stderr)
    assert.equal(0, #fake.connections)
  end)

  it("reaches an endpoint with http://, also for a lock and a watch #long", function()
    local started <const>, token <const> = start_with_token()
    local node <close> = started
    local url <const> = "http://0.0.0.0:" .. node:port()
    for _, words in ipairs { { "put", "a", "1" }, { "status" }, { "health" }, { "export", "-" }, { "clients" } } do
      local result <const> = kvctl.run({ endpoints = url, token = token }, table.unpack(words))
      assert.equal(0, result.code, result.stderr)
    end
    local c <close> = client.connect(url, { token = token })
    local _ <close> = assert(c:lock "lock")
    local _ <close> = assert(c:watch "a")
  end)

  it("goes from a script to the members of a cluster without TLS, and to no other address", function()
    local started <const>, token <const> = start_with_token()
    local node <close>, default_token <const> = started, client.default_token
    finally(function() client.default_token = default_token end)
    function client.default_token() return token end
    local address <const>, members <const> = "0.0.0.0:" .. node:port(), {}
    local origin <const> = { access = { insecure = true }, call = function() return members end }
    assert.matches(REFUSAL, (select(2, console_node.attach(address, nil, nil, origin))))
    members[1] = { address = address }
    local _ <close> = assert(console_node.attach(address, 60000, nil, origin))
  end)

  it("may go from the console at an admin socket to the other members of a cluster without TLS", function()
    local default_token <const> = stub(client, "default_token", "secret")
    finally(function() default_token:revert() end)
    local w <close> = console.world()
    local c <close> = w:console()
    assert.equal("secret", client.connect("n2:7000", c.node.access).token)
  end)

  it("stops a node that would join another machine without being set up for plain text", function()
    local is_local <const>, default_token <const> = addresses.is_local, client.default_token
    finally(function() addresses.is_local, client.default_token = is_local, default_token end)
    function addresses.is_local() return false end
    function client.default_token() return "secret" end
    local fake <close> = fake_server.start(function(connection) connection:close() end)
    local config <const> = { join = "0.0.0.0:" .. fake.port }
    assert.matches("without TLS; add %-%-tls%-ca.*%-%-insecure", join.check_address(config))
    assert.equal(0, #fake.connections)
    config.insecure = true
    assert.is_nil(join.check_address(config))
    assert.equal(1, #fake.connections)

    -- The node is asked for its port only after the check.
    local node <const> = { members = function() end, standing = function() return {} end }
    function node.port() error "the join goes on" end
    config.insecure, config.listen = nil, "127.0.0.1:7000"
    assert.matches("without TLS", (select(2, join.run(node, config))))
    config.advertise = "n4:7000"
    assert.error_matches(function() join.run(node, config) end, "the join goes on")
  end)
end)
