-- Runs Patroni with two PostgreSQL servers, through Consul's API and through etcd's.
local clients = require "spec.support.clients"
local findings = require "spec.support.findings"
local json = require "cjson"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local TTL_MS <const> = 20000
local NUMBERS <const> = { pg1 = 1, pg2 = 2 }
local PASSWORD <const> = ("%x%x"):format(string.unpack("<i8i8", assert(uv.random(16))))
local AS_USER <const> = { user = uv.getuid() == 0 and "nobody" or nil, env = { PGPASSWORD = PASSWORD } }
local BIN <const> = process.run { args = { "sh", "-c", "ls -dv /usr/lib/postgresql/*/bin/initdb" } }.stdout
  :match "([^\n]+)/initdb\n$"

local CONFIG <const> = [[
scope: shop
name: $name
restapi: { listen: "$host:800$number", connect_address: "$host:800$number" }
bootstrap:
  dcs: { ttl: 20, loop_wait: 2, retry_timeout: 9 }
  initdb: [no-sync]
postgresql:
  listen: $host:543$number
  connect_address: $host:543$number
  bin_dir: $bin
  data_dir: $home/$name
  pgpass: $home/$name.pgpass
  basebackup: { checkpoint: fast }
  pg_hba: [host all all 127.0.0.0/8 md5, host replication all 127.0.0.0/8 md5]
  parameters: { unix_socket_directories: "", shared_buffers: 16MB, fsync: "off" }
  authentication:
    superuser: { username: postgres, password: "$password" }
    replication: { username: replicator, password: "$password" }
]]

-- Defines specs that continue each other's cluster. The manual's `page` has the configuration, `prefix`
-- is the beginning of Patroni's keys, and `secure` asks for TLS and a token.
local function define_specs(page, prefix, secure)
  local site
  local patronis <const> = {}

  local function configure(name)
    local store = site:configuration("Patroni", page)
    -- Patroni then asks for etcd's members before it has authenticated, and uses any of them.
    if secure then store = store:gsub("use_proxies: true", "use_proxies: false") end
    site.home:write(name .. ".yml", store .. CONFIG:gsub("%$(%l+)", {
      name = name, number = NUMBERS[name], host = site.host, home = site.home.path, bin = BIN, password = PASSWORD,
    }))
  end

  local function start(name)
    configure(name)
    patronis[name] = site:spawn({ "/usr/bin/patroni", name .. ".yml" }, AS_USER)
  end

  local function has_role(name, role)
    return clients.ask(("%s:800%d"):format(site.host, NUMBERS[name]), "GET /" .. role).status == 200
  end

  local function await_role(name, role)
    site:await(("%s to be the %s"):format(name, role), function() return has_role(name, role) end)
  end

  -- Returns the output of a statement; nil if it fails.
  local function sql(name, statement)
    local result <const> = site:try({
      BIN .. "/psql", "-XAt", "-h", site.host, "-p", "543" .. NUMBERS[name], "-U", "postgres", "-c", statement,
    }, AS_USER)
    return result.code == 0 and result.stdout:gsub("\n$", "") or nil
  end

  local function await_orders(name, orders)
    site:await(("the orders %s at %s"):format(orders, name), function()
      return sql(name, "SELECT string_agg(id::text, ',' ORDER BY id) FROM orders") == orders
    end)
  end

  -- PostgreSQL survives a Patroni that was killed.
  local function stop_postgresql(name)
    site:try({ BIN .. "/pg_ctl", "stop", "-m", "immediate", "-D", name }, AS_USER)
  end

  local function leader_key() return (assert(site:entry(prefix:gsub("^/", "%%2F") .. "shop/leader"))) end

  local function assert_primary_outlasts(event)
    local lock <const> = leader_key()
    local started <const> = assert(sql("pg1", "SELECT pg_postmaster_start_time()"))
    event()
    local end_ms <const> = task.now_ms() + 1.5 * TTL_MS -- a session that is not renewed has expired by then
    site:await("the end of the TTL", function()
      assert.is_true(has_role("pg1", "primary"))
      assert.is_false(has_role("pg2", "primary"))
      task.sleep(1000)
      return task.now_ms() > end_ms
    end)
    assert.same(lock, leader_key())
    assert.equal(started, sql("pg1", "SELECT pg_postmaster_start_time()")) -- a demotion restarts PostgreSQL
  end

  lazy_setup(function()
    assert(BIN, "PostgreSQL is not installed; run make deps-clients")
    assert(page ~= "etcd" or process.run { args = { "/usr/bin/python3", "-c", "import etcd" } }.code == 0,
      "Patroni needs the package python3-etcd for etcd's API")
    site = clients.site { secure = secure and prefix }
    if AS_USER.user then site:run { "chown", "-R", AS_USER.user, "." } end
  end)

  lazy_teardown(function()
    for name, patroni in pairs(patronis) do
      patroni:destroy()
      stop_postgresql(name)
    end
    if site then site:__close() end
  end)

  it("starts a primary and a replica", function()
    start "pg1"
    await_role("pg1", "primary")
    start "pg2"
    await_role("pg2", "replica")
    assert.truthy(sql("pg1", "CREATE TABLE orders (id int); INSERT INTO orders VALUES (1)"))
    await_orders("pg2", "1")
  end)

  if secure then
    it("keeps its primary when it gets a new token", function()
      assert_primary_outlasts(function()
        site:create_token("successor", prefix)
        for name, patroni in pairs(patronis) do
          configure(name)
          local logged_bytes <const> = #patroni.stderr
          patroni:kill "sighup"
          site:await("the reload of " .. name, function()
            return patroni.stderr:find("Reloading PostgreSQL", logged_bytes + 1, true)
          end)
        end
        local admin <close> = site.nodes:client "n1"
        assert.is_true(admin:remove_token("program").ok)
      end)
    end)
  end

  it("keeps its primary when the leader of kvserver is killed", function()
    assert_primary_outlasts(function() site:kill_leader() end)
    assert.truthy(sql("pg1", "INSERT INTO orders VALUES (2)"))
    await_orders("pg2", "1,2")
  end)

  it("switches over with patronictl", function()
    assert.matches('Successfully switched over to "pg2"', site:run({
      "/usr/bin/patronictl", "-c", "pg1.yml", "switchover", "--candidate", "pg2", "--force",
    }, AS_USER))
    await_role("pg2", "primary")
    await_role("pg1", "replica")
    site:await("a write at pg2", function() return sql("pg2", "INSERT INTO orders VALUES (3)") end)
    await_orders("pg1", "1,2,3")
  end)

  it("fails over when the primary and the leader of kvserver are killed", function()
    patronis.pg2:destroy()
    stop_postgresql "pg2"
    site:kill_leader()
    await_role("pg1", "primary")
    site:await("a write at pg1", function() return sql("pg1", "INSERT INTO orders VALUES (4)") end)
    await_orders("pg1", "1,2,3,4")
    local members <const> = json.decode(site:run({
      "/usr/bin/patronictl", "-c", "pg1.yml", "list", "-f", "json",
    }, AS_USER))
    assert.same({ 1, "pg1", "Leader" }, { #members, members[1].Member, members[1].Role })
  end)
end

describe("Patroni with #consul, TLS and a token", function() define_specs("consul", "service/", true) end)
describe("Patroni with #etcd3", function() define_specs("etcd", "/service/", false) end)
describe("Patroni with #etcd3, TLS and a token", function() define_specs("etcd", "/service/", true) end)

describe("kvserver --test finds that Patroni", function()
  it("does not bootstrap after a lost response", function()
    local found <close> = findings.show("findings.md", "Patroni", {
      user = AS_USER.user, edit = function(text) return (text:gsub("/usr/lib/postgresql/15/bin", BIN)) end,
    })
    assert.matches("failed to acquire initialize lock.*waiting for leader to bootstrap", found:log "patroni")
  end)
end)
