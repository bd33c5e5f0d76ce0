-- Runs CoreDNS with records from kvserver.
local clients = require "spec.support.clients"

local RESOLVE <const> = [[
  const resolver = new dns.Resolver();
  resolver.setServers(["127.0.0.1:1053"]);
  resolver.resolve4("shop.example.test", (error, found) => console.log(error?.code ?? found.sort().join(" ")));
]]

describe("CoreDNS", function()
  it("serves the current records before and after the leader is killed", function()
    local site <close> = clients.site()
    local function resolve() return site:run { "node", "-e", site:localize(RESOLVE) } end
    site.env.ETCDCTL_ENDPOINTS = site.address
    site.home:write("Corefile", site:configuration("CoreDNS", "etcd"))
    site:spawn { "coredns", "-conf", "Corefile" }
    site:await("CoreDNS", function() return resolve() == "ENOTFOUND" end)
    site:run { "sh", "-ec", clients.manual("CoreDNS", "etcd")[2] }
    assert.equal("192.0.2.1", resolve())
    site:kill_leader(function() assert.equal("192.0.2.1", resolve()) end)
    site:run { "etcdctl", "put", "/skydns/test/example/shop/b", '{"host":"192.0.2.2"}' }
    assert.equal("192.0.2.1 192.0.2.2", resolve())
    site:run { "etcdctl", "del", "--prefix", "/skydns/" }
    assert.equal("ENOTFOUND", resolve())
  end)
end)
