-- Runs Traefik with routes from kvserver.
local clients = require "spec.support.clients"
local uv = require "luv"

local CONFIG <const> = [[
global: { checkNewVersion: false, sendAnonymousUsage: false }
entryPoints:
  web: { address: "127.0.0.1:8000" }
]]

-- Starts the server behind Traefik. Returns a `<close>` value.
local function start_shop(host)
  local listener <const> = uv.new_tcp()
  assert(listener:bind(host, 8080))
  assert(listener:listen(16, function()
    local socket <const> = uv.new_tcp()
    listener:accept(socket)
    socket:read_start(function()
      socket:read_stop()
      socket:write("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\nshop", function()
        socket:close()
      end)
    end)
  end))
  return setmetatable({}, { __close = function() listener:close() end })
end

local function start_traefik(site, api)
  site.home:write("traefik.yml", site:configuration("Traefik", api) .. site:localize(CONFIG))
  site:spawn { "traefik", "--configFile=traefik.yml" }
end

local function visit(site, path)
  local response <const> = clients.ask(site.host .. ":8000", "GET " .. path)
  return response.status == 200 and response.body or response.status
end

local function await_visit(site, path, expected)
  site:await(("%s at %s"):format(expected, path), function() return visit(site, path) == expected end)
end

local function add_route(site, name)
  assert(site.client:mput {
    { key = "traefik/http/services/shop/loadbalancer/servers/0/url", value = ("http://%s:8080"):format(site.host) },
    { key = ("traefik/http/routers/%s/service"):format(name), value = "shop" },
    { key = ("traefik/http/routers/%s/rule"):format(name), value = ("PathPrefix(`/%s`)"):format(name) },
  })
end

for _, api in ipairs { "consul", "etcd" } do
  describe("Traefik with the provider " .. api, function()
    it("adds and removes routes before and after the leader is killed", function()
      local site <close> = clients.site()
      local _ <close> = start_shop(site.host)
      start_traefik(site, api)
      await_visit(site, "/shop", 404)
      site:run { "sh", "-ec", site:localize(clients.manual("Traefik")[2]) }
      await_visit(site, "/shop", "shop")
      site:kill_leader(function() assert.equal("shop", visit(site, "/shop")) end)
      add_route(site, "outlet")
      await_visit(site, "/outlet", "shop")
      assert(site.client:delete_prefix "traefik/http/routers/shop/")
      await_visit(site, "/shop", 404)
      assert.equal("shop", visit(site, "/outlet"))
    end)

    it("reads its routes over TLS and with a token", function()
      local site <close> = clients.site { secure = "traefik" }
      local _ <close> = start_shop(site.host)
      add_route(site, "shop")
      start_traefik(site, api)
      await_visit(site, "/shop", "shop")
      assert.equal(404, visit(site, "/outlet"))
    end)
  end)
end
