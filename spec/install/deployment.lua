-- Runs the commands of src/manual/deploying.md and src/manual/recovery.md on separate machines with a real systemd,
-- under write load, for `make test-deployment`. KVSERVER_SPEC_MACHINE is the root directory of the machines, and
-- KVSERVER_SPEC_PACKAGE the Debian package. The cluster begins with KVSERVER_SPEC_OLD_PACKAGE.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local hosts = require "spec.support.hosts"
local json = require "kvserver.json"
local machines = require "spec.support.machines"
local process = require "kvserver.process"
local task = require "kvserver.task"

local WORKSTATION <const> = 5
local TIMEOUT_MS <const> = 300000

local DEPLOYING <const> = examples.open "src/manual/deploying.md"
local RECOVERY <const> = examples.open "src/manual/recovery.md"

-- Writes a new key at a time, and notes those that were acknowledged. The machines reach no other address.
local WRITER <const> = [[
for i in $(seq 1000000); do
  if kvctl put "load/$RUN/$i" $i --timeout 2s --endpoints 10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000,10.0.0.4:7000; then
    echo "load/$RUN/$i" >>acknowledged
  fi
  [ ! -e stop ] || break
done]]

describe("a deployment on separate machines", function()
  local site, writer, runs

  -- Runs commands in the shell of a machine, whose variables last until its next commands.
  local function run(host, commands)
    local script <const> = ("[ ! -e /run/shell ] || . /run/shell\n%s\ndeclare -p ID IP ${!KVSERVER_@} >/run/new "
      .. "2>/dev/null || true\nmv /run/new /run/shell"):format(commands):gsub("10%.0%.0%.", hosts.ip "")
    local result <const> = site:run(host, script)
    if result.code ~= 0 then
      error(("host %d: exit code %d\n%s\n%s%s%s"):format(host, result.code, commands, result.stdout, result.stderr,
        site:run(host, "journalctl -u kvserver -n 20").stdout), 0)
    end
    return result.stdout
  end

  -- Runs a block on the machines that its first line names, or on the given ones. Returns the last output.
  local function run_block(block, given)
    local place <const>, list = given and "" or assert(block:match "^# On ([^\n]+)", block), {}
    if place == "the workstation" then list[1] = WORKSTATION end
    for number in place:gmatch "%f[%w]n(%d)" do table.insert(list, math.tointeger(tonumber(number))) end
    local output
    for _, host in ipairs(given or list) do
      output = run(host, (block:gsub("\nID=n1[^\n]*\n", ("\nID=n%d IP=10.0.0.%d\n"):format(host, host))))
    end
    return output
  end

  local function follow(page, title, first, last)
    local blocks <const>, output = page:blocks(title), nil
    assert.is_true(#blocks >= (last or first or 1), title)
    for i = first or 1, last or #blocks do output = run_block(blocks[i]) end
    return output
  end

  local function download(variable)
    local path <const> = assert(os.getenv(variable), variable)
    assert.equal(0, site:run(WORKSTATION, "rm -f *.deb; cat >" .. path:match "[^/]*$", directory.read_file(path)).code)
  end

  local function count_acknowledged()
    return tonumber(run(WORKSTATION, "touch acknowledged; wc -l <acknowledged"))
  end

  local function wait_for_writes()
    local goal <const> = count_acknowledged() + 20
    assert(task.wait_until(function() return count_acknowledged() >= goal end, TIMEOUT_MS), "no write succeeds")
  end

  local function start_load()
    runs = runs + 1
    local script <const> = ("RUN=%d; . /run/shell; rm -f stop\n%s"):format(runs, WRITER):gsub("10%.0%.0%.", hosts.ip "")
    writer = process.spawn { args = site:shell(WORKSTATION, script) }
    wait_for_writes()
  end

  local function stop_load()
    wait_for_writes()
    run(WORKSTATION, "touch stop")
    assert(writer:wait(TIMEOUT_MS))
  end

  -- Checks the voters, and that each of them has the keys in a file.
  local function assert_cluster(numbers, file)
    local expected <const>, found <const> = {}, {}
    for i, number in ipairs(numbers) do
      expected[i] = ("n%d %s:7000 voter"):format(number, hosts.ip(number))
      local missing <const> = run(WORKSTATION, ("sort %s >expected; kvctl ls load/ --endpoints 10.0.0.%d:7000 >found"
        .. "\nsort found | comm -23 expected -"):format(file or "acknowledged", number))
      assert.equal("", missing, "n" .. number .. " lacks acknowledged writes")
    end
    for i, member in ipairs(json.decode(run(WORKSTATION, "kvctl member ls -o json"))) do
      found[i] = ("%s %s %s"):format(member.id, member.address, member.role)
    end
    table.sort(found)
    assert.same(expected, found)
  end

  local function bootstrap(variable)
    download(variable)
    assert.matches("hello$", follow(DEPLOYING, "Bootstrap"))
    start_load()
    assert_cluster { 1, 2, 3 }
  end

  local function add_n4()
    follow(DEPLOYING, "Add a node", 1, 1)
    run_block(DEPLOYING:blocks("Bootstrap")[2], { 4 })
    follow(DEPLOYING, "Add a node", 2)
    assert_cluster { 1, 2, 3, 4 }
  end

  before_each(function()
    site, runs = machines.open(WORKSTATION, assert(os.getenv "KVSERVER_SPEC_MACHINE")), 0
  end)

  after_each(function()
    if writer then writer:destroy() end
    site:close()
  end)

  it("is bootstrapped, grows, replaces a machine, is upgraded and is restored", function()
    bootstrap "KVSERVER_SPEC_OLD_PACKAGE"
    add_n4()
    follow(DEPLOYING, "Replace a machine")
    assert_cluster { 1, 2, 4 }

    download "KVSERVER_SPEC_PACKAGE"
    follow(DEPLOYING, "Upgrade")
    for _, member in ipairs(json.decode(run(WORKSTATION, "kvctl member ls -o json"))) do
      assert.equal(require "kvserver.version", member.version)
    end
    stop_load()
    assert_cluster { 1, 2, 4 }

    start_load()
    run(WORKSTATION, "cp acknowledged before-backup")
    follow(DEPLOYING, "Restore a backup", 1, 1)
    run(WORKSTATION, "kvctl put after-backup 1")
    follow(DEPLOYING, "Restore a backup", 2)
    stop_load()
    assert_cluster({ 1, 2, 4 }, "before-backup")
    assert.equal("lost", run(WORKSTATION, "kvctl get after-backup --default lost"))
  end)

  it("recovers from the loss of a disk, of the quorum and of a machine", function()
    bootstrap "KVSERVER_SPEC_PACKAGE"
    run(3, "systemctl kill --signal KILL kvserver; systemctl stop kvserver")
    run(3, "echo damaged >/var/lib/kvserver/kvdata/FORMAT")
    follow(RECOVERY, "One disk is lost")
    run_block(examples.open("src/manual/backups.md"):blocks("Making backups")[1], { WORKSTATION })
    follow(examples.open "src/manual/backups.md", "A nightly timer")
    run(WORKSTATION, "systemctl is-active kvserver-backup.timer; kvserver --inspect /var/backups/kvserver/*.backup")
    follow(examples.open "src/manual/security.md", "Replacing certificates", 1, 2)
    for host = 1, 3 do run(host, "until journalctl -u kvserver | grep certificates_read; do sleep 0.2; done") end
    stop_load()
    assert_cluster { 1, 2, 3 }

    for host = 2, 3 do run(host, "systemctl stop kvserver; rm -r /var/lib/kvserver/kvdata") end
    follow(RECOVERY, "The quorum is lost")
    start_load()
    assert_cluster { 1, 2, 3 }

    site:power_off(3)
    follow(DEPLOYING, "Add a node", 1, 1)
    run_block(DEPLOYING:blocks("Bootstrap")[2], { 4 })
    follow(DEPLOYING, "Add a node", 2)
    follow(DEPLOYING, "Replace a machine", 1, 1)
    follow(DEPLOYING, "Replace a machine", 3)
    stop_load()
    assert_cluster { 1, 2, 4 }
  end)
end)
