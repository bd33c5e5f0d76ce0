-- Tests the mistakes that an operator can make when a node first starts on its own machine.
local addresses_of_node = require "kvserver.node.addresses"
local child = require "spec.support.child"
local closed_port = require "spec.support.closed_port"
local configuration = require "kvserver.node.config"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local hosts = require "spec.support.hosts"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local log = require "kvserver.log"
local match = require "luassert.match"
local process = require "kvserver.process"
local program = require "kvserver.program"
local server = require "kvserver.server"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"
local uv = require "luv"

local TIMEOUT_MS <const> = 60000

describe("a first start that fails before the node listens", function()
  it("leaves no directory, so another id can follow", function()
    local dir <close> = directory.new()
    local data <const> = dir.path .. "/data"
    local other <close> = assert(server.start { listen = "127.0.0.1:0" })
    local taken <const> = "127.0.0.1:" .. other:port()
    local result <const> = child.run { "--data", data, "--peers", ("n1=%s,n2=%s"):format(taken, closed_port.ADDRESS) }
    assert.equal(1, result.code)
    assert.matches("^kvserver: [^\n]*in use[^\n]*; without %-%-id, this node is n1\n$", result.stderr)
    assert.is_nil(uv.fs_lstat(data))
    local node <close> = child.node { "--data", data, "--id", "n2" }
    assert.matches("n2 ready", node.stdout)
  end)

  it("leaves a new file system untouched, and does not blame a missing --id that was given", function()
    local dir <close> = directory.new()
    assert(uv.fs_mkdir(dir.path .. "/lost+found", tonumber("700", 8)))
    local other <close> = assert(server.start { listen = "127.0.0.1:0" })
    local peers <const> = ("n1=127.0.0.1:%d,n2=%s"):format(other:port(), closed_port.ADDRESS)
    local result <const> = child.run { "--data", dir.path, "--id", "n1", "--peers", peers }
    assert.equal(1, result.code)
    assert.matches("in use", result.stderr)
    assert.not_matches("without --id", result.stderr, 1, true)
    assert.same({ "lost+found" }, files.names(dir.path))
  end)

  it("leaves no directory if its name has no address", function()
    local dir <close> = directory.new()
    local node, why, kind = server.start_first { data = dir.path .. "/data", listen = "no-such-host..invalid:1" }
    assert.same({ nil, "failed", {} }, { node, kind, files.names(dir.path) }, why)
  end)

  it("exits with 4 if the directory is also unsuitable", function()
    local dir <close> = directory.new()
    assert(uv.fs_mkdir(dir.path .. "/photos", tonumber("700", 8)))
    local other <close> = assert(server.start { listen = "127.0.0.1:0" })
    local result <const> = child.run { "--data", dir.path, "--listen", "127.0.0.1:" .. other:port() }
    assert.equal(4, result.code)
    assert.matches("it contains other files (photos)", result.stderr, 1, true)
    dir:write("file", "")
    assert.equal(4, child.run { "--data", dir.path .. "/file", "--listen", "127.0.0.1:" .. other:port() }.code)
  end)

  it("leaves an existing directory empty if a certificate is missing", function()
    local dir <close> = directory.new()
    local result <const> = child.run {
      "--data", dir.path, "--listen", "127.0.0.1:0", "--tls-cert", "none.pem", "--tls-key", "k", "--tls-ca", "c",
    }
    assert.equal(1, result.code)
    assert.matches("none.pem", result.stderr)
    assert.same({}, files.names(dir.path))
  end)
end)

describe("a first start", function()
  for _, host in ipairs { "127.0.0.1", "kv1" } do
    it("opens its port only once, at " .. host, function()
      local dir <close> = directory.new()
      local around <close> = surroundings.new { names = { kv1 = "::1 127.0.0.1" } }
      local node <close> = process.spawn { env = around.env, args = {
        process.self(), "--data", dir.path, "--insecure", "--listen", host .. ":0", "--segment-bytes", "1MiB",
      } }
      assert(node:wait_line("ready on", TIMEOUT_MS))
      assert.equal(1, around:ports_opened())
    end)
  end

  -- The node starts its own threads first, and then libuv starts its workers.
  for _, threads in ipairs { 0, 3 } do
    it(("names the limits if it can start only %d threads"):format(threads), function()
      local dir <close> = directory.new()
      local around <close> = surroundings.new { threads = threads }
      local result <const> = child.run({ "--listen", "127.0.0.1:0", "--data", dir.path }, nil, around.env)
      assert.same({ 1, 0 }, { result.code, result.signal })
      assert.matches("kvserver: cannot start a thread; raise [^\n]*ulimit %-u", result.stderr)
    end)
  end

  it("logs each warning once, and only for its own options", function()
    local dir <close> = directory.new()
    local node <close> = child.node({ "--data", dir.path, "--max-connections", "500" },
      { prefix = "ulimit -n 256; exec" })
    node:kill "sigterm"
    local wanted <const> = {}
    for count in assert(node:wait(TIMEOUT_MS)).stderr:gmatch "few_descriptors [^\n]* wanted=(%d+)" do
      table.insert(wanted, count)
    end
    assert.same({ "500" }, wanted)
  end)

  it("reads its key from a pipe", function()
    local dir <close> = directory.new()
    child.run { "--pki", dir.path, "n1=127.0.0.1" }
    local node <close> = process.spawn { cwd = dir.path, args = {
      "bash", "-c", 'exec "$0" --listen 127.0.0.1:0 --tls-cert n1/cert.pem --tls-ca ca.pem --tls-key <(cat n1/key.pem)',
      process.self(),
    } }
    assert.truthy(node:wait_line("ready on", TIMEOUT_MS))
  end)
end)

describe("an address", function()
  it("is local if it is a loopback address, in any form", function()
    for _, address in ipairs { "127.0.0.9:1", "localhost:1", "[::1]:1", "0.0.0.0:1", "[::ffff:127.0.0.9]:1" } do
      assert.is_true(addresses_of_node.is_local(address), address)
    end
    for _, address in ipairs { "192.0.2.1:1", "[2001:db8::1]:1" } do
      assert.is_false(addresses_of_node.is_local(address), address)
    end
  end)

  it("is local on an interface without carrier, but not merely because it can be bound", function()
    local dir <close> = directory.new()
    dir:write("check.lua", [[
      local addresses = require "kvserver.node.addresses"
      for _, host in ipairs(arg) do io.write(addresses.is_local(host .. ":1") and "y" or "n") end
    ]])
    local result <const> = process.run { cwd = dir.path, timeout_ms = TIMEOUT_MS, args = { "sh", "-c", [[
      exec unshare -rn sh -ec '
        ip link add v0 type veth peer name v1; ip link set v0 up
        for ip in 10.77.0.1/24 10.77.0.2/24 "fd77::1/64 nodad" "fe80::1/64 nodad"; do ip address add $ip dev v0; done
        for family in ipv4 ipv6; do echo 1 >/proc/sys/net/$family/ip_nonlocal_bind; done
        echo ready; exec "$0" --script check.lua "$@"' "$0" "$@"]], process.self(),
      "10.77.0.1", "10.77.0.2", "[::ffff:10.77.0.1]", "[fd77:0::1]", "[fe80::1%v0]", "10.77.0.3", "[fd77::2]",
    } }
    if not result.stdout:find "^ready" then pending("needs a network namespace with IPv6: " .. result.stderr) end
    assert.equal("ready\nyyyyynn", result.stdout, result.stderr)
  end)

  it("is local if its name resolves to a loopback address, as the host name does on Debian", function()
    local lookup <const> = stub(program, "look_up", { "127.0.1.1" })
    finally(function() lookup:revert() end)
    assert.is_true(addresses_of_node.is_local "kv1:7000")
  end)

  it("needs no lookup, which could time out, if it is an IP address", function()
    local found
    local asking <const> = task.spawn(function() found = program.look_up "203.0.113.1" end)
    local next_task <const> = task.spawn(function() return found end) -- runs as soon as the first task waits
    assert.same({ "203.0.113.1" }, next_task:join())
    asking:join()
  end)

  it("is no longer looked up once the caller is cancelled", function()
    local running = 0
    local lookup <const> = stub(program, "look_up", function()
      running = running + 1
      local _ <close> = setmetatable({}, { __close = function() running = running - 1 end })
      task.event():wait()
    end)
    finally(function() lookup:revert() end)
    local caller <const> = task.spawn(addresses_of_node.is_local, "kv1:7000")
    repeat task.yield() until running == 1
    caller:cancel()
    assert.equal(0, running)
  end)

  it("is neither local nor remote if its name cannot be resolved", function()
    assert.is_nil(addresses_of_node.is_local "no-such-host..invalid:7000") -- asks no name server
  end)
end)

describe("a member that restarts with --join and without --listen", function()
  local function check(own, other, join)
    local members <const> = { { id = "n1", address = other }, { id = "n2", address = own } }
    return addresses_of_node.check_member({ members = function() return { members = members } end },
      assert(configuration.complete { id = "n2", join = join or other }))
  end

  it("starts if the cluster already stores a loopback address for it", function()
    assert.is_nil(check("127.0.0.1:7000", "203.0.113.1:7000"))
  end)

  it("starts with a warning if a name cannot be resolved, unless --join names another machine", function()
    local lookup <const> = stub(uv, "getaddrinfo", function(host) return host ~= "kv1" and { { addr = host } } end)
    local write <const> = stub(log, "write")
    finally(function()
      lookup:revert()
      write:revert()
    end)
    assert.matches("203.0.113.1:7000 is on another", check("kv2:7000", "kv1:7000", "203.0.113.1:7000"), 1, true)
    assert.stub(write).was_not_called()
    assert.is_nil(check("kv2:7000", "kv1:7000"))
    assert.stub(write).was_called_with("warn", "join", "address_unchecked", match.is_table())
  end)

  it("starts if the name of the other member belongs to this machine", function()
    local lookup <const> = stub(uv, "getaddrinfo", { { addr = "127.0.1.1" } })
    finally(function() lookup:revert() end)
    assert.is_nil(check("203.0.113.2:7000", "kv1:7000"))
  end)

  it("starts only if the other members share its stored host, which can be the address of a NAT", function()
    assert.is_nil(check("203.0.113.1:7002", "203.0.113.1:7001"))
    assert.matches("--listen: required", check("203.0.113.2:7002", "203.0.113.1:7001"), 1, true)
  end)
end)

describe("a node with --join and without --listen #long", function()
  local net, dir, lack

  before_each(function()
    dir, net, lack = directory.new(), hosts.open(3)
  end)

  after_each(function()
    if net then net:close() end
    dir:remove()
  end)

  local function address(host) return hosts.ip(host) .. ":7001" end

  local function start(host, id, ...)
    local data <const> = dir.path .. "/" .. id
    return net:spawn(host, { args = { process.self(), "--insecure", "--id", id, "--data", data, ... } })
  end

  local function start_first(...)
    return start(1, "n1", "--listen", address(1), "--join", address(3), "--bootstrap", "--enable-faults", ...)
  end

  local function ctl(host, ...)
    return net:run(host, { args = { kvctl.PATH, "--timeout", "1m", ... }, timeout_ms = 2 * TIMEOUT_MS })
  end

  local function wait_ready(host, at)
    assert(task.wait_until(function() return ctl(host, "health", "--node", at).code == 0 end, TIMEOUT_MS), at)
  end

  local function addresses()
    local list <const> = {}
    for i, member in ipairs(json.decode(ctl(1, "member", "ls", "-o", "json", "--endpoints", address(1)).stdout)) do
      list[i] = member.address
    end
    return list
  end

  local function assert_refused(node)
    local result <const> = assert(node:wait(TIMEOUT_MS))
    assert.equal(2, result.code)
    assert.matches("kvserver: %-%-listen: required with %-%-join, because the member [%d.:]+ is on another machine",
      result.stderr)
  end

  it("exits if its cluster is on other machines, as a new node and as a member", function()
    if not net then return pending(lack) end
    local early <const> = start(2, "n2", "--join", address(1))
    assert(task.wait_until(function() return early.stderr:find "also needs %-%-listen" end, TIMEOUT_MS), early.stderr)
    start_first()
    assert_refused(early)
    assert_refused(start(2, "wrong", "--join", address(1)))
    assert.is_nil(uv.fs_lstat(dir.path .. "/wrong"))
    for host = 2, 3 do
      local node <const> = start(host, "n" .. host, "--join", address(1), "--listen", address(host))
      wait_ready(host, address(host))
      if host == 3 then
        node:kill "sigterm"
        node:wait(TIMEOUT_MS)
      end
    end
    net:run(3, { args = { "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind" } })
    assert_refused(start(3, "n3", "--join", address(1)))
    assert_refused(start(1, "n4", "--join", address(1))) -- this member is on the same machine, but the others are not
    assert.same({ address(1), address(2), address(3) }, addresses())
  end)

  it("joins a cluster on its own machine, whatever its addresses are", function()
    if not net then return pending(lack) end
    start_first()
    local node <const> = start(1, "n2", "--join", address(1))
    wait_ready(1, "127.0.0.1:7000")
    node:kill "sigterm"
    node:wait(TIMEOUT_MS)
    start(1, "n2", "--join", address(2)) -- a member does not use its --join
    wait_ready(1, "127.0.0.1:7000")
    assert.same({ address(1), "127.0.0.1:7000" }, addresses())
  end)

  it("exits with 4 if the only member has its id", function()
    if not net then return pending(lack) end
    start(1, "n1", "--listen", address(1))
    wait_ready(1, address(1))
    local node <const> = net:spawn(1, { args = { process.self(), "--memory", "--id", "n1", "--join", address(1) } })
    assert(task.wait_until(function() return node.stderr:find "a running member has this id" end, TIMEOUT_MS),
      node.stderr)
    assert.equal(4, node:wait(TIMEOUT_MS).code)
  end)

  it("learns the members with its certificate", function()
    if not net then return pending(lack) end
    child.run { "--pki", dir.path .. "/certs", "n1=" .. hosts.ip(1), "n2=" .. hosts.ip(2), "n3=127.0.0.1" }
    local function secure(host, id, ...)
      local certs <const> = ("%s/certs/%s/"):format(dir.path, id)
      return start(host, id, "--tokens", "--tls-required", "--tls-cert", certs .. "cert.pem", "--tls-key",
        certs .. "key.pem", "--tls-ca", certs .. "ca.pem", ...)
    end
    local peers <const> = ("n1=%s,n2=%s"):format(address(1), address(2))
    for host = 1, 2 do secure(host, "n" .. host, "--peers", peers) end
    assert_refused(secure(1, "n3", "--join", address(1)))
  end)

  it("joins a node on its own machine that advertises another address", function()
    if not net then return pending(lack) end
    start_first("--advertise", address(2))
    local node <const> = start(1, "n2", "--join", address(1))
    assert(task.wait_until(function() return node.stderr:find "event=added" end, TIMEOUT_MS), node.stderr)
  end)

  it("exits if it was restored with another address", function()
    if not net then return pending(lack) end
    start(1, "n1", "--listen", address(1))
    wait_ready(1, address(1))
    assert.equal(0, ctl(1, "backup", dir.path .. "/backup", "--endpoints", address(1)).code)
    assert.equal(0, start(2, "n2", "--restore", dir.path .. "/backup", "--listen", address(2)):wait(TIMEOUT_MS).code)
    assert_refused(start(2, "n2", "--join", address(3)))
  end)

  it("starts behind a proxy, with --advertise", function()
    if not net then return pending(lack) end
    local node <const> = start(2, "n2", "--join", address(1), "--advertise", address(2))
    assert(task.wait_until(function() return node.stderr:find "not_added" end, TIMEOUT_MS))
    assert.is_nil(node:wait(0))
  end)
end)
