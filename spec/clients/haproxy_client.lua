-- Runs HAProxy as the one address of a client. curl is the client, because it does not retry.
local clients = require "spec.support.clients"
local json = require "cjson"

describe("through HAProxy, a client", function()
  for _, has_tls in ipairs { false, true } do
    it(("keeps its lock while each node in turn is down, %s TLS"):format(has_tls and "with" or "without"), function()
      local site <close> = clients.site { secure = has_tls and "app/" or nil }
      local config <const> = site:configuration "One address for three nodes"
      site.home:write("haproxy.cfg",
        has_tls and config:gsub("default%-server", "%0 check-ssl ca-file certs/ca.pem") or config)
      site:spawn { "/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg" }

      local function put(target, body)
        local args <const> = {
          "curl", "-sS", "-X", "PUT", "-d", body or "",
          ("%s://%s:8500/v1/%s"):format(has_tls and "https" or "http", site.host, target),
        }
        local tls <const> = { "--cacert", "certs/ca.pem", "--oauth2-bearer", site.token }
        return site:try(has_tls and table.move(tls, 1, #tls, #args + 1, args) or args).stdout
      end

      local session <const> = site:await("a session", function()
        return put("session/create", '{"TTL":"1h"}'):match '"ID":"(.-)"'
      end)
      assert.equal("true", put("kv/app/lock?acquire=" .. session, "me"))
      for _, id in ipairs(site.nodes.ids) do
        site.nodes:kill(id)
        site:await("a renewal", function() return put("session/renew/" .. session):find(session, 1, true) end)
        for _ = 1, 3 do -- HAProxy takes the nodes in turn
          assert.equal(session, json.decode(put("session/renew/" .. session))[1].ID)
        end
        site.nodes:restart(id)
        local node <close> = site.nodes:client(id)
        site:await(id, function() return (node:readyz() or {}).ok end)
      end
      assert.equal(session, site:entry("app/lock").Session)
    end)
  end
end)
