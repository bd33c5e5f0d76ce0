-- Two Patroni servers manage PostgreSQL through the cluster, while the network is cut in three ways. A third program
-- writes to both databases all the time. The scenario fails if both accept writes, or if none takes over.
--
--     kvserver --script scenarios/programs/patroni.lua     needs Debian's patroni and postgresql; takes two minutes
local check = require "kvserver.check"
local clusters = require "kvserver.cluster"
local files = require "kvserver.base.files"
local kv = require "kvserver.scenario"
local process = require "kvserver.process"
local uv = require "luv"

local HOST <const> = clusters.own_host() -- for the fixed ports of Patroni and PostgreSQL
local PASSWORD <const> = ("%x%x"):format(string.unpack("<i8i8", assert(uv.random(16))))
local BIN <const> = assert(process.run { args = { "sh", "-c", "ls -dv /usr/lib/postgresql/*/bin/initdb" } }.stdout
  :match "([^\n]+)/initdb\n$", "PostgreSQL is not installed")
local IS_ROOT <const> = uv.getuid() == 0 -- PostgreSQL refuses to run as root

local CONFIG <const> = [[
scope: shop
name: pg$number
consul: { host: "$consul" }   # CONSUL_HTTP_ADDR, which the option `via` sets, overrides this
restapi: { listen: "$host:800$number", connect_address: "$host:800$number" }
bootstrap:
  dcs: { ttl: 20, loop_wait: 2, retry_timeout: 9, postgresql: { use_pg_rewind: true } }
  initdb: [no-sync]
postgresql:
  listen: $host:543$number
  connect_address: $host:543$number
  bin_dir: $bin
  data_dir: $home/pg$number
  pgpass: $home/pg$number.pgpass
  basebackup: { checkpoint: fast }
  pg_hba: [host all all 127.0.0.0/8 md5, host replication all 127.0.0.0/8 md5]
  parameters: { unix_socket_directories: "", shared_buffers: 16MB }
  authentication:
    superuser: { username: postgres, password: "$password" }
    replication: { username: replicator, password: "$password" }
]]

-- Prints one line per round, with the databases that have accepted a write: "accepted: pg1".
local WRITER <const> = [[
while sleep 0.2; do
  accepted=
  for n in 1 2; do
    psql -Xq -p 543$n -c 'CREATE TABLE IF NOT EXISTS orders (at timestamp); INSERT INTO orders VALUES (now())' \
      2>/dev/null && accepted="$accepted pg$n"
  done
  echo "accepted:$accepted"
done]]

local function start_patroni(c, home, number)
  local path <const> = ("%s/pg%d.yml"):format(home, number)
  do
    local file <close> = assert(io.open(path, "w"))
    file:write((CONFIG:gsub("%$(%l+)", {
      number = number, consul = c:endpoints()[number], host = HOST, home = home, bin = BIN, password = PASSWORD,
    })))
  end
  local command <const> = IS_ROOT and { "setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups" } or {}
  table.move({ "/usr/bin/patroni", path }, 1, 2, #command + 1, command)
  command.name, command.via, command.cwd, command.env = "pg" .. number, c:node(number), home, { HOME = home }
  return c:program(command)
end

kv.scenario("Patroni never has two primaries", { nodes = 3, timeout = "10m" }, function(c)
  local home <const> = files.make_temporary "patroni"
  c:on_destroy(function() files.remove_tree(home) end)
  if IS_ROOT then process.run { args = { "chown", "nobody", home } } end
  local writer <const> = c:program { "sh", "-c", WRITER, name = "writer", env = {
    PATH = BIN .. ":" .. os.getenv "PATH", PGHOST = HOST, PGUSER = "postgres", PGPASSWORD = PASSWORD,
    PGCONNECT_TIMEOUT = 2,
  } }
  kv.always("one primary", function()
    return not writer:output():find "pg1 pg2", "both databases have accepted a write"
  end)

  local function await_primary(number)
    kv.eventually(("pg%d accepts writes"):format(number), "90s", function()
      return writer:output():sub(-4) == ("pg%d\n"):format(number)
    end)
    kv.mark("pg%d accepts writes", number)
  end
  -- Patroni does not promote a replica that has not received the log of the primary.
  local function await_replica(patroni, times)
    kv.eventually(patroni.name .. " replicates", "90s", function()
      return select(2, patroni:output():gsub("started streaming WAL", "")) >= times
    end)
  end

  local pg1 <const> = start_patroni(c, home, 1) -- pg1 uses n1, and pg2 uses n2
  await_primary(1)
  local pg2 <const> = start_patroni(c, home, 2)
  await_replica(pg2, 1)

  kv.mark "the node of the primary is cut off from the other nodes"
  c.net:isolate(c:node(1))
  await_primary(2)
  kv.sleep "5s"
  c.net:heal()
  await_replica(pg1, 1)

  kv.mark "a node that no Patroni uses leads, and is cut off"
  if c:wait_leader() ~= c:node(3) then c:leader():transfer(c:node(3)) end
  c.net:isolate(c:wait_leader { among = { c:node(3) } })
  local from <const> = #writer:output()
  kv.sleep "25s" -- longer than Patroni's ttl
  assert(not writer:output():find("accepted:\n", from, true), "the primary has stopped accepting writes")
  await_primary(2)
  c.net:heal()

  kv.mark "the primary is cut off from all nodes"
  local cut <const> = c:fault { kind = "time_out", client = pg2, times = math.huge }
  await_primary(1)
  cut:stop()
  await_replica(pg2, 2)
  check.linearizable(c.history)
end)
