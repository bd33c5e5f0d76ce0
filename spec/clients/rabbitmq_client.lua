-- Runs two nodes of Debian's RabbitMQ, which find each other through etcd's API.
local clients = require "spec.support.clients"
local json = require "cjson"
local uv = require "luv"

local BIN <const> = "/usr/lib/rabbitmq/bin/" -- the programs on PATH would use the data of the system's service
local FIRST_PORT <const> = 25672

-- Erlang's port mapper always listens at 127.0.0.1, too, so the site's own address does not make a port free.
local function free_port()
  local socket <const> = uv.new_tcp()
  assert(socket:bind("127.0.0.1", 0))
  local port <const> = socket:getsockname().port
  socket:close()
  return port
end

describe("two nodes of RabbitMQ", function()
  it("form a cluster over TLS and with a token, although the leader is killed between their starts", function()
    local site <close> = clients.site { secure = "/rabbitmq/" }
    local home <const>, names <const> = site.home.path, { "a@" .. site.host, "b@" .. site.host }
    site.home:write("plugins", "[rabbitmq_peer_discovery_etcd].\n")
    site.home:write("rabbitmq.conf", site:configuration("RabbitMQ", "etcd"):gsub("certs/", home .. "/certs/")
      :gsub("verify_peer", "verify_none") .. "listeners.tcp = none\n") -- the site has no host name
    for name, value in pairs {
      ERL_EPMD_ADDRESS = site.host, ERL_EPMD_PORT = free_port(), RABBITMQ_USE_LONGNAME = "true",
      ERL_AFLAGS = ("-start_epmd false -kernel inet_dist_use_interface {%s}"):format(site.host:gsub("%.", ",")),
      RABBITMQ_CONFIG_FILE = home .. "/rabbitmq.conf", RABBITMQ_ENABLED_PLUGINS_FILE = home .. "/plugins",
      RABBITMQ_CONF_ENV_FILE = home .. "/none", RABBITMQ_ADVANCED_CONFIG_FILE = home .. "/none.config",
      RABBITMQ_MNESIA_BASE = home, RABBITMQ_LOG_BASE = home, RABBITMQ_LOGS = "-",
    } do site.env[name] = value end
    site:spawn { "epmd" }

    for i, name in ipairs(names) do
      if i > 1 then site:kill_leader() end
      site:spawn({ BIN .. "rabbitmq-server" },
        { env = { RABBITMQ_NODENAME = name, RABBITMQ_DIST_PORT = FIRST_PORT + i } }):wait_line "Server startup complete"
    end
    local status <const> = site:run { BIN .. "rabbitmqctl", "-n", names[1], "cluster_status", "--formatter", "json" }
    local running <const> = json.decode(status).running_nodes
    table.sort(running)
    assert.same(names, running)
  end)
end)
