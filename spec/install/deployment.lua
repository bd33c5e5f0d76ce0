-- Runs the commands of the manual's pages on deployment, recovery and backups on separate machines with a real systemd,
-- under write load, for `make test-deployment`. KVSERVER_SPEC_MACHINE is the root directory of the machines, and
-- KVSERVER_SPEC_PACKAGE the Debian package. The cluster begins with KVSERVER_SPEC_OLD_PACKAGE. Each step runs
-- twice, each time in a new shell, and all nodes restart after each stage.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local json = require "kvserver.json"
local machines = require "spec.support.machines"
local process = require "kvserver.process"
local task = require "kvserver.task"

local WORKSTATION <const> = 5
local TIMEOUT_MS <const> = 300000

local DEPLOYING <const> = examples.open "src/manual/deploying.md"
local RECOVERY <const> = examples.open "src/manual/recovery.md"
local BACKUPS <const> = examples.open "src/manual/backups.md"

local SAVED_LOG <const> = "/var/backups/kvserver-log"
local CHECK <const> = "systemctl start kvserver-follow-check"

-- Writes a new key at a time, and notes those that were acknowledged. The machines reach no other address.
local WRITER <const> = [[
for i in $(seq 1000000); do
  . ./cluster.sh
  if kvctl put "load/$RUN/$i" $i --timeout 2s; then
    echo "load/$RUN/$i" >>acknowledged
  fi
  [ ! -e stop ] || break
done]]

describe("a deployment on separate machines", function()
  local site, writer, runs, domain

  local function run(host, commands)
    local result <const> = site:run(host, "[ ! -e cluster.sh ] || . ./cluster.sh\n" .. commands)
    if result.code ~= 0 then
      error(("host %d: exit code %d\n%s\n%s%s%s"):format(host, result.code, commands, result.stdout, result.stderr,
        site:run(host == WORKSTATION and 1 or host, "journalctl -u kvserver -n 20").stdout), 0)
    end
    return result.stdout
  end

  -- Runs a block twice, on the node that its first line names, or else on the workstation. Returns the last output.
  local function run_block(block)
    local host <const> = tonumber(block:match "^# On n(%d)\n") or WORKSTATION
    run(host, block)
    return run(host, block)
  end

  local function follow(page, title, first, last)
    local blocks <const>, output = page:blocks(title), nil
    assert.is_true(#blocks >= (last or first or 1), title)
    for i = first or 1, last or #blocks do output = run_block(blocks[i]) end
    return output
  end

  -- Runs a step of the restore that must fail, and returns its output. Like an operator's shell, this one goes on
  -- after an error.
  local function fail_restore_step(step)
    local result <const> = site:run(WORKSTATION,
      "set +e +o pipefail; . ./cluster.sh\n" .. DEPLOYING:blocks("Restore a backup")[step])
    assert.not_equal(0, result.code, result.stdout)
    return result.stdout .. result.stderr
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
    local script <const> = ("RUN=%d; rm -f stop\n%s"):format(runs, WRITER)
    writer = process.spawn { args = site:shell(WORKSTATION, script) }
    wait_for_writes()
  end

  local function stop_load()
    wait_for_writes()
    run(WORKSTATION, "touch stop")
    assert(writer:wait(TIMEOUT_MS))
  end

  -- Restarts all nodes. Then checks the voters, and that each of them has all acknowledged writes.
  local function assert_cluster(numbers)
    wait_for_writes()
    for _, number in ipairs(numbers) do run(number, "systemctl is-enabled kvserver; systemctl stop kvserver") end
    for _, number in ipairs(numbers) do run(number, "systemctl start kvserver") end
    run(WORKSTATION, "until kvctl health; do sleep 0.2; done")
    local expected <const>, found <const> = {}, {}
    for i, number in ipairs(numbers) do
      local address <const> = ("n%d.%s:7000"):format(number, domain)
      expected[i] = ("n%d %s voter"):format(number, address)
      local missing <const> = run(WORKSTATION, ("sort acknowledged >expected; kvctl ls load/ --endpoints %s >found"
        .. "\nsort found | comm -23 expected -"):format(address))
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

  local function wait_for_command(command)
    run(WORKSTATION, ("until %s; do sleep 1; done"):format(command))
  end

  -- Installs the service and its check. The check gets a limit of seconds instead of minutes, and may start often.
  local function start_continuous_backup()
    follow(BACKUPS, "Continuous backup")
    run(WORKSTATION, [[systemctl is-active kvserver-follow-check.timer
      sed -i 's/sleep 300/sleep 3/' /usr/local/bin/kvserver-follow-check
      sed -i '1i [Unit]\nStartLimitIntervalSec=0' /etc/systemd/system/kvserver-follow-check.service
      systemctl daemon-reload]])
    wait_for_command(CHECK)
  end

  -- Writes a key, and waits until the service has saved it.
  local function wait_until_saved(key)
    run(WORKSTATION, ("kvctl put %s 1"):format(key))
    wait_for_command(("kvctl get %s --from %s"):format(key, SAVED_LOG))
  end

  -- Runs the manual's commands that match a pattern, with this deployment's directory, and `entries` to undo.
  local function run_past(pattern, entries)
    local output
    for _, step in ipairs(BACKUPS:commands()) do
      if step.command:find(pattern) then
        output = run(WORKSTATION, (step.command:gsub("%-%-from saved", "--from " .. SAVED_LOG)
          :gsub("^kvctl undo %d+", "kvctl undo " .. (entries or ""))))
      end
    end
    return assert(output, pattern)
  end

  -- Makes the manual's mistake with enough keys for several indices, and undoes it after a crash of all nodes.
  local function undo_deletion()
    run(WORKSTATION, [[seq 25000 | sed 's|.*|config/many/&,&|; 1i key,value' | kvctl import -]])
    run_past "^kvctl put config/colour"
    run_past "^kvctl put config/size 10"
    run_past "^kvctl del "
    run_past "^kvctl put config/size 20"
    wait_until_saved "after-deletion"
    for host = 1, 3 do run(host, "systemctl kill --signal KILL kvserver") end
    assert_cluster { 1, 2, 3 }
    local first, last
    for index in run_past("^kvctl history .*%-%-from"):gmatch "\n(%d+) %S+ %S+ delete " do
      first, last = first or index, index
    end
    assert.not_equal(first, last)
    local report <const> = run_past("^kvctl undo ", ("%s..%s --prefix config/"):format(first, last))
    assert.equal("config/size", report:match "\nkept (%S+)")
    assert.equal("green 20 25000\n", run(WORKSTATION,
      "echo $(kvctl get config/colour) $(kvctl get config/size) $(kvctl ls config/many/ | wc -l)"))
  end

  before_each(function()
    site, runs, domain = machines.open(WORKSTATION, assert(os.getenv "KVSERVER_SPEC_MACHINE")), 0, "example.com"
    site:name(domain)
  end)

  after_each(function()
    if writer then writer:destroy() end
    writer = nil
    site:close()
  end)

  it("is bootstrapped, grows, replaces a machine, is upgraded, is restored and moves", function()
    bootstrap "KVSERVER_SPEC_OLD_PACKAGE"
    follow(DEPLOYING, "Add a node")
    assert_cluster { 1, 2, 3, 4 }
    follow(DEPLOYING, "Replace a machine")
    assert_cluster { 1, 2, 4 }

    download "KVSERVER_SPEC_PACKAGE"
    follow(DEPLOYING, "Upgrade")
    for _, member in ipairs(json.decode(run(WORKSTATION, "kvctl member ls -o json"))) do
      assert.equal(require "kvserver.version", member.version)
    end
    assert_cluster { 1, 2, 4 }

    start_continuous_backup()
    local moment <const> = run(WORKSTATION, "cp acknowledged before-backup; sleep 2; date -Ins | tr -d '\\n'")
    wait_until_saved "after-backup"
    run_block((BACKUPS:blocks("Restoring a moment")[1]:gsub("%-%-at '.-'", "--at " .. moment)))
    assert.matches("Refused", fail_restore_step(2))
    follow(DEPLOYING, "Restore a backup", 1, 1)
    run(WORKSTATION, "cp before-backup acknowledged")
    assert.matches("^Keeping the existing kvdata;", follow(DEPLOYING, "Restore a backup", 2, 2))
    follow(DEPLOYING, "Restore a backup", 3)
    assert_cluster { 1, 2, 4 }
    assert.equal("lost", run(WORKSTATION, "kvctl get after-backup --default lost"))

    -- The service continues in a new folder, and its check fails until the old one is gone.
    wait_for_command(("[ $(ls %s/*/SAVED | wc -l) = 2 ]"):format(SAVED_LOG))
    assert.not_equal(0, site:run(WORKSTATION, CHECK).code)
    run(WORKSTATION, ("mv $(dirname $(ls -tr %s/*/SAVED | sed -n 1p)) ."):format(SAVED_LOG))
    wait_for_command(CHECK)

    site:renumber()
    site:name(domain)
    assert_cluster { 1, 2, 4 }

    follow(BACKUPS, "A nightly timer")
    domain = "example.net"
    site:renumber()
    site:name(domain)
    follow(DEPLOYING, "Change all addresses")
    run(WORKSTATION, "systemctl start kvserver-backup")
    wait_until_saved "after-move"
    assert_cluster { 1, 2, 4 }
    stop_load()

    follow(BACKUPS, "Removing the services")
    assert.equal("", run(WORKSTATION, [[find /etc -name 'kvserver-follow*' -o -name 'kvserver-backup*'
      systemctl list-units --quiet --state active,activating 'kvserver-*']]))
    assert.equal("app\nops\n", run(WORKSTATION, "kvctl token ls -o csv | sed 1d | cut -d, -f1 | sort"))
  end)

  it("grows from a single node, which first must read its new peers", function()
    download "KVSERVER_SPEC_PACKAGE"
    run_block((DEPLOYING:blocks("Bootstrap")[1]:gsub(" n[23]=%S+", "")))
    follow(DEPLOYING, "Bootstrap", 2, 4)
    start_load()
    follow(DEPLOYING, "Add a node", 1, 1)
    local refused <const> = site:run(WORKSTATION, ". ./cluster.sh\n" .. DEPLOYING:blocks("Add a node")[2])
    assert.matches("and add --join n4.example.com:7000", refused.stderr, 1, true)
    run(1, "systemctl restart kvserver")
    follow(DEPLOYING, "Add a node", 2)
    assert_cluster { 1, 4 }
  end)

  it("files a failed hook, failed backups and a refused start as errors in the journal", function()
    local function wait_for_error(host, program, text)
      run(host, ("until journalctl -t %s -p err | grep -F '%s'; do sleep 0.2; done"):format(program, text))
    end
    download "KVSERVER_SPEC_PACKAGE"
    follow(DEPLOYING, "Bootstrap")
    run(1, [[echo 'error(("%s %s %s"):format(os.execute "exit 3"))' >/etc/kvserver-hooks.lua
      sed -i 's|^return {|& hooks = "/etc/kvserver-hooks.lua",|' /etc/kvserver.lua; systemctl restart kvserver]])
    wait_for_error(1, "kvserver", "nil exit 3")
    assert.not_matches("level=info", run(1, "journalctl -t kvserver -p warning"))

    follow(BACKUPS, "A nightly timer")
    run(WORKSTATION, "kvctl token rm backup; ! systemctl start kvserver-backup")
    wait_for_error(WORKSTATION, "kvctl", "kvctl: backup: ")

    start_continuous_backup()
    run(WORKSTATION, "systemctl stop kvserver-follow; kvctl put unsaved 1; ! " .. CHECK)
    wait_for_error(WORKSTATION, "kvserver-follow-check", "is outside the saved ranges")

    -- Without its token, the service keeps restarting and saves nothing.
    run(WORKSTATION, "systemctl start kvserver-follow; kvctl token rm follow; ! " .. CHECK)
    run(WORKSTATION, "rm follow.token")
    start_continuous_backup()

    run(1, "systemctl stop kvserver; echo damaged >/var/lib/kvserver/kvdata/FORMAT; ! systemctl start kvserver")
    wait_for_error(1, "kvserver", "FORMAT")
  end)

  it("recovers from the loss of a disk, of a prefix, of the quorum and of a machine", function()
    bootstrap "KVSERVER_SPEC_PACKAGE"
    run(3, "systemctl kill --signal KILL kvserver; systemctl stop kvserver")
    run(3, "echo damaged >/var/lib/kvserver/kvdata/FORMAT")
    follow(RECOVERY, "One disk is lost")
    assert.equal("damaged\n", run(3, "cat /var/lib/kvserver/kvdata.*/FORMAT"))
    assert_cluster { 1, 2, 3 }

    follow(BACKUPS, "Making backups")
    start_continuous_backup()
    undo_deletion()

    -- The timer outlives the operator's token, and its run begins before the names resolve.
    follow(BACKUPS, "A nightly timer")
    run(WORKSTATION, "kvctl token create next --admin >next; mv next admin.token; . ./cluster.sh; kvctl token rm ops")
    run(WORKSTATION, [[rm /var/backups/kvserver/*; mv /etc/hosts hosts
      systemctl start kvserver-backup & sleep 3; mv hosts /etc/hosts; wait $!]])
    run(WORKSTATION, "systemctl is-active kvserver-backup.timer; kvserver --inspect /var/backups/kvserver/*.backup")

    follow(examples.open "src/manual/security.md", "Replacing certificates", 1, 1)
    for host = 1, 3 do run(host, "until journalctl -u kvserver | grep certificates_read; do sleep 0.2; done") end
    assert_cluster { 1, 2, 3 }

    run(WORKSTATION, "mv kv.backup whole.backup")
    fail_restore_step(1)
    run(WORKSTATION, "head -c -20 whole.backup >kv.backup")
    fail_restore_step(1)
    for host = 1, 3 do run(host, "systemctl is-active kvserver") end

    stop_load()
    run(WORKSTATION, "kvctl get app/greeting --endpoints n1.example.com:7000") -- waits until n1 has all writes
    for host = 2, 3 do run(host, "systemctl stop kvserver; rm -r /var/lib/kvserver/kvdata") end
    follow(RECOVERY, "The quorum is lost", 1, 1)
    fail_restore_step(2) -- the truncated backup must leave nothing that could displace the surviving directory
    follow(RECOVERY, "The quorum is lost")
    follow(DEPLOYING, "Restore a backup", 3)
    start_load()
    assert_cluster { 1, 2, 3 }

    site:power_off(3)
    follow(DEPLOYING, "Replace a machine", 1, 1)
    follow(DEPLOYING, "Add a node")
    follow(DEPLOYING, "Replace a machine", 2, 2)
    assert_cluster { 1, 2, 4 }
    stop_load()
  end)
end)
