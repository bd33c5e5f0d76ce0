-- Runs two Vault servers, over TLS and with a token. The specs continue each other's cluster.
local clients = require "spec.support.clients"
local findings = require "spec.support.findings"
local json = require "cjson"

local ACTIVE <const>, STANDBY <const> = 200, 429 -- statuses of /v1/sys/health

local CONFIG <const> = [[
disable_mlock = true
api_addr = "http://$address"
listener "tcp" {
  address     = "$address"
  tls_disable = true
}
]]

-- The holder has the oldest key below the name of the lock.
local function read_etcd_lock(site)
  local fields <const> = site:run {
    "etcdctl", "--endpoints", "https://" .. site.address, "--cacert", "certs/ca.pem",
    "--user", site.token_id .. ":" .. site.token, "-w", "fields",
    "get", "--prefix", "/vault/core/lock/", "--sort-by", "CREATE", "--limit", "1",
  }
  return { lease = fields:match '"Lease" : ([1-9]%d*)', revision = fields:match '"ModRevision" : (%d+)' }
end

local BACKENDS <const> = {
  { api = "consul", prefix = "vault/", holder = "Session",
    read_lock = function(site) return site:entry "vault/core/lock" end },
  { api = "etcd", prefix = "/vault/", holder = "lease", read_lock = read_etcd_lock },
}

for _, backend in ipairs(BACKENDS) do
  describe("Vault with the storage " .. backend.api, function()
    local site, first, second, keys

    local function health(server) return clients.ask(server.address, "GET /v1/sys/health").status end

    local function await_health(server, status)
      site:await(("status %d of %s"):format(status, server.address), function() return health(server) == status end)
    end

    local function start(port)
      local address <const>, file <const> = ("%s:%d"):format(site.host, port), port .. ".hcl"
      site.home:write(file, site:configuration("Vault", backend.api) .. CONFIG:gsub("%$address", address))
      local server <const> = { address = address, process = site:spawn { "vault", "server", "-config", file } }
      site:await("Vault", function() return health(server) ~= 0 end)
      return server
    end

    local function vault(server, ...)
      return site:run({ "vault", ... }, {
        env = { VAULT_ADDR = "http://" .. server.address, VAULT_TOKEN = keys and keys.root_token },
      })
    end

    lazy_setup(function() site = clients.site { secure = backend.prefix } end)
    lazy_teardown(function() site:__close() end)

    it("starts an active server and a standby", function()
      first = start(8200)
      keys = json.decode(vault(first, "operator", "init", "-key-shares=1", "-key-threshold=1", "-format=json"))
      vault(first, "operator", "unseal", keys.unseal_keys_hex[1])
      await_health(first, ACTIVE)
      second = start(8210)
      vault(second, "operator", "unseal", keys.unseal_keys_hex[1])
      await_health(second, STANDBY)
      vault(first, "secrets", "enable", "-path=secret", "kv")
      vault(first, "write", "secret/before", "word=one")
      assert.equal("one", vault(second, "read", "-field=word", "secret/before"))
    end)

    it("keeps its active server when the leader of kvserver is killed", function()
      local lock <const> = backend.read_lock(site)
      site:kill_leader(function() vault(first, "write", "secret/during", "word=two") end)
      assert.same({ ACTIVE, STANDBY }, { health(first), health(second) })
      assert.is_string(lock[backend.holder])
      assert.same(lock, backend.read_lock(site))
    end)

    it("lets the standby take over when the active server is killed", function()
      first.process:kill()
      await_health(second, ACTIVE)
      assert.equal("two", vault(second, "read", "-field=word", "secret/during"))
      vault(second, "delete", "secret/before")
      assert.same({ "during" }, json.decode(vault(second, "list", "-format=json", "secret")))
    end)
  end)
end

describe("kvserver --test finds that Vault", function()
  it("cannot repeat its initialization after a lost response", function()
    local found <close> = findings.show("findings.md", "Vault")
    assert.matches("Error initializing", found:log "your-program")
  end)
end)
