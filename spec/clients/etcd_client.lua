-- Runs client libraries of etcd against kvserver, and compares kvserver with Debian's etcd.
local clients = require "spec.support.clients"
local uv = require "luv"

local LIBRARIES <const> = {
  { "etcd3gw", function(site) return site:python("etcd3gw_client.py", site.address) end },
  { "python3-etcd3", function(site) return site:python("etcd3_client.py", site.address) end },
  { "npm's etcd3", function(site)
    return site:spawn({ "node", uv.cwd() .. "/spec/clients/etcd3_client.js", site.address },
      { env = { NODE_PATH = uv.cwd() .. "/build/npm-clients/node_modules" } })
  end },
}

for _, library in ipairs(LIBRARIES) do
  local name <const>, start <const> = table.unpack(library)
  describe(name, function()
    it("keeps its keys, its leases, its lock and its watch when the leader is killed", function()
      local site <close> = clients.site()
      local program <const> = start(site)
      program:wait_line "holding the lock\n"
      site:kill_leader(function() site.home:write("killed", "") end)
      local result <const> = program:wait() or site:fail "the program has not ended"
      assert.equal(0, result.code, result.stderr)
      assert.matches("done\n$", result.stdout)
      assert.equal("painted", site.client:get("/app/state").value)
    end)
  end)
end

describe("the comparison with etcd", function()
  local function compare(site, transport)
    local seed <const> = os.getenv "KVSERVER_SPEC_SEED" or "1"
    local python <const> = site:python("etcd/compare.py", site:start_etcd(), site.address, "20000", seed, transport)
    return python:wait(4 * clients.TIMEOUT_MS) or site:fail "the comparison has not ended"
  end

  for _, transport in ipairs { "json", "grpc" } do
    it("finds the same responses and events for 20,000 random calls as " .. transport, function()
      local site <close> = clients.site()
      local result <const> = compare(site, transport)
      assert.equal(0, result.code, result.stderr)
      assert.matches("20000 calls of seed %d+ gave the same responses", result.stdout)
      assert.matches("[1-9]%d* grants of an ended lease\n", result.stdout)
      assert.matches("[1-9]%d* etcdserver: lease already exists\n", result.stdout)
    end)

    it("fails if only kvserver has a lease, as " .. transport, function()
      local site <close> = clients.site()
      assert.equal(200, clients.ask(site.address, "POST /v3/lease/grant", '{"TTL":3600}').status)
      local result <const> = compare(site, transport)
      assert.equal(1, result.code)
      assert.matches("LeaseLeases differs", result.stderr)
    end)
  end
end)

describe("moving from etcd", function()
  it("copies the keys with the commands of the manual", function()
    local site <close> = clients.site()
    local etcd <const> = site:start_etcd()
    site.env.PATH = uv.exepath():match "^(.*)/" .. ":" .. site.env.PATH
    for key, value in pairs { ["/app/colour"] = "red", bytes = "\255\n\1", ["é"] = "", ["\xff%\xc3"] = "1" } do
      site:run { "etcdctl", "--endpoints", etcd, "put", key, value }
    end
    site:run { "sh", "-ec", site:configuration("Moving from etcd", "etcd") }
    local function dump(address) return site:run { "etcdctl", "--endpoints", address, "get", "--prefix", "" } end
    assert.equal(dump(etcd), dump(site.address))
  end)
end)
