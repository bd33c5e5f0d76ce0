-- Checks src/manual/installation.md, kubernetes.md and the files that they describe, as far as this needs no other
-- programs. The targets test-package, test-kubernetes and test-alerts of the Makefile run the remaining commands.
local child = require "spec.support.child"
local config_file = require "kvserver.node.config_file"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local process = require "kvserver.process"
local uv = require "luv"
local version = require "kvserver.version"

local POD <const> = uv.fs_realpath "lua/install/kubernetes/pod.lua"
local page <const> = examples.open "src/manual/kubernetes.md"

describe("the configuration of the pods", function()
  local function print_config(name)
    return process.run {
      args = { process.self(), "--config", POD, "--print-config" },
      env = { POD_NAME = name, POD_NAMESPACE = "shop", TLS_DIR = "/tls" },
    }
  end

  it("lets the first three pods create the cluster, and the others join these three", function()
    local function address(ordinal) return ("kvserver-%d.kvserver-members.shop.svc:7000"):format(ordinal) end
    local third <const> = config_file.run(print_config("kvserver-2").stdout)
    local later <const> = config_file.run(print_config("kvserver-10").stdout)
    assert.same({ ["kvserver-0"] = address(0), ["kvserver-1"] = address(1), ["kvserver-2"] = address(2) }, third.peers)
    assert.equal(table.concat({ address(0), address(1), address(2) }, ","), later.join)
    assert.same({ "kvserver-10", address(10), true, true },
      { later.id, later.advertise, later.tls_required, later.tokens })
  end)

  it("listens on IPv6 and IPv4", function()
    assert.equal("[::]:7000", config_file.run(print_config("kvserver-0").stdout).listen)
  end)

  it("names a variable that is missing or wrong", function()
    assert.matches("expected the environment variable POD_NAME", print_config(false).stderr, 1, true)
    assert.matches("POD_NAME: expected the name of a pod of a StatefulSet", print_config("web").stderr, 1, true)
  end)

  it("reads only variables that the StatefulSet sets", function()
    local read <const>, set <const> = {}, {}
    for name in directory.read_file(POD):gmatch 'variable "([%u_]+)"' do read[name] = true end
    for name in directory.read_file("lua/install/kubernetes/kvserver.yaml"):gmatch "%- name: ([%u_]+)\n" do
      set[name] = true
    end
    assert.same({ POD_NAME = true, POD_NAMESPACE = true, TLS_DIR = true }, read)
    assert.same(read, set)
  end)

  it("starts a node with the certificates from the commands of the page", function()
    local shell <close> = examples.shell()
    shell:run('PATH=$PWD/build:$PATH\n' .. page:blocks("Deploying")[1]:gsub("\nkubectl [^\n]*", ""))
    local node <close> = process.spawn { -- with --peers, so that the node looks up no host names
      args = { process.self(), "--config", POD, "--listen", shell.host .. ":7000", "--advertise", shell.host .. ":7000",
        "--peers", ("kvserver-4=%s:7000"):format(shell.host) },
      env = { POD_NAME = "kvserver-4", POD_NAMESPACE = "default", TLS_DIR = "tls" }, cwd = shell.home.path,
    }
    node:wait_line("ready on https://", 60000)
    for _, suffix in ipairs { "", ".default", ".default.svc", ".default.svc.cluster.local" } do
      local name <const> = "kvserver" .. suffix
      assert.equal("200", shell:run(("curl -s -o /dev/null -w '%%{http_code}' --noproxy '*' --cacert tls/ca.pem "
        .. "--resolve %s:7000:127.0.0.1 https://%s:7000/livez"):format(name, name)), name)
    end
    assert.not_matches("certificate_unfit", node.stderr, 1, true)
  end)
end)

describe("the manifests", function()
  it("use the image of this version", function()
    assert.equal(version, directory.read_file("lua/install/kubernetes/kustomization.yaml"):match "newTag: (%S+)")
  end)

  it("give the read-only container a place for temporary files", function()
    local manifest <const> = directory.read_file "lua/install/kubernetes/kvserver.yaml"
    local volume <const> = assert(manifest:match "{name: (%l+), mountPath: /tmp}")
    assert.matches("%- name: " .. volume .. "\n +emptyDir: {}\n", manifest)
  end)

  it("set no memory limit until the commands of the page do", function()
    local dir <close> = directory.new()
    dir:write("kvserver.yaml", directory.read_file "lua/install/kubernetes/kvserver.yaml")
    assert.not_matches("limits:", dir:read "kvserver.yaml")
    local commands <const> = page.text:match "## Limiting the memory.-```sh\n(.-)kubectl"
    process.run { args = { "sh", "-ec", commands }, cwd = dir.path }
    assert.matches("memory: 512Mi}, limits: {memory: 512Mi}}\n", dir:read "kvserver.yaml")
  end)

  it("leave the restarts of an update to rollout.sh, which obeys the disruption budget", function()
    assert.matches("\n  updateStrategy: {type: OnDelete,", directory.read_file "lua/install/kubernetes/kvserver.yaml")
    assert.matches("## Updating\n.-```sh\nkubectl apply %-k %.\nbash rollout%.sh\n", page.text)
    assert.not_matches("kubectl rollout", page.text, 1, true) -- it refuses this strategy
  end)

  it("are managed with the statements that spec/install/kubernetes.lua runs", function()
    local scenario <const>, count = directory.read_file "spec/install/kubernetes.lua", 0
    for statement in page.text:gmatch '\nkubectl exec kvserver%-0 %-%- kvserver %-%-console [%-rw ]*%-e (%b"")' do
      assert.matches(statement, scenario, 1, true)
      count = count + 1
    end
    assert.equal(select(2, page.text:gsub("\nkubectl exec ", "")), count)
  end)
end)

describe("the systemd unit", function()
  it("waits for the data disk at the place that the page names", function()
    local unit <const> = directory.read_file "lua/install/kvserver.service.in"
    assert.matches("\nRequiresMountsFor=%S/private/kvserver\n", unit, 1, true)
    local section <const> = examples.open("src/manual/installation.md"):section "The systemd unit"
    assert.matches("`/var/lib/private/kvserver`", section, 1, true)
  end)
end)

describe("the configuration of the package", function()
  it("keeps its options, or those of a deployment, through the command that adds the backups", function()
    local command <const> = examples.open("src/manual/backups.md").text:match "\n(sed %-i.- )/etc/kvserver%.lua\n"
    local texts <const> = { directory.read_file "lua/install/debian/kvserver.lua" }
    for text in examples.open("src/manual/deploying.md").text:gmatch "<<END[^\n]*\n(.-\n)END\n" do
      texts[#texts + 1] = text
    end
    assert.equal(2, #texts)
    for _, text in ipairs(texts) do
      local dir <close> = directory.new()
      dir:write("k.lua", text)
      process.run { args = { "sh", "-c", command .. "k.lua" }, cwd = dir.path }
      local expected <const> = assert(config_file.run(text))
      expected.hooks = "/etc/kvserver-hooks.lua"
      assert.same(expected, config_file.run(dir:read "k.lua"))
    end
  end)

  it("serves only this machine", function()
    local result <const> = child.run { "--config", "lua/install/debian/kvserver.lua", "--print-config" }
    assert.equal("127.0.0.1:7000", config_file.run(result.stdout).listen)
  end)
end)

describe("the alert rules", function()
  local rules <const> = directory.read_file "lua/install/alerts.yml"

  it("use only metrics and labels that a node serves", function()
    local dir <close> = directory.new()
    local c <close> = nodes.cluster()
    local alone <close> = http.node { data = dir.path }
    alone:put("a", "1")
    alone:ask "GET /no-such-path" -- a route appears in the metrics with its first request
    local served <const> = c:client((c:wait_leader())):http("GET", "/metrics").body .. alone:ask("GET /metrics").body
    local count = 0
    for expression in rules:gmatch "expr: (.-)labels:" do
      for name, label in expression:gmatch '(kvserver_[%w_]+){?([%w_="]*)' do
        assert.matches("\n" .. name .. (label == "" and "[ {]" or "{[^\n]*" .. label), served, 1, false, name)
        count = count + 1
      end
    end
    assert.is_true(count >= 12)
  end)

  it("are all in src/manual/monitoring.md, with their severity, and all fire in a test of promtool", function()
    local defined <const>, listed <const>, tested <const> = {}, {}, {}
    for name, severity in rules:gmatch "alert: (%w+).-severity: (%l+)" do defined[name] = severity end
    local section <const> = examples.open("src/manual/monitoring.md"):section "Alerts"
    for names, severity in section:gmatch "\n| (`[^|]+) | (%l+) |" do
      for name in names:gmatch "`(%w+)`" do listed[name] = severity end
    end
    local tests <const> = directory.read_file "spec/install/alerts_test.yml"
      .. directory.read_file "spec/install/backup_alert_test.yml"
    for name in tests:gmatch 'alertname="(%w+)"' do
      tested[name] = defined[name]
    end
    assert.equal("critical", defined.KvserverNoLeader)
    assert.same(defined, listed)
    assert.same(defined, tested)
  end)
end)
