-- Tests the files that `make install` installs.

local cluster = require "kvserver.cluster"
local definitions = require "spec.manual.reference.definitions"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local files = require "kvserver.base.files"
local make_install = require "spec.support.make_install"
local process = require "kvserver.process"
local version = require "kvserver.version"

local PREFIX <const> = "/opt/kv"

describe("make install", function()
  local home <const> = directory.new()

  setup(function() make_install(home.path, PREFIX) end)
  teardown(function() home:remove() end)

  local function read(path)
    return home:read(PREFIX:sub(2) .. path)
  end

  -- Returns the installed files that are not in the folders manual, examples and definitions.
  local function main_files()
    local list <const> = {}
    for _, name in ipairs(files.list(home.path .. PREFIX)) do
      local is_in_folder <const> = name:find "^share/doc/kvserver/%l+/" or name:find "^share/kvserver/definitions/"
      if not is_in_folder then list[#list + 1] = name end
    end
    return list
  end

  it("installs only the program, its manual, the bash completion, a systemd unit and an example", function()
    assert.same({ "bin/kvserver", "lib/systemd/system/kvserver.service",
      "share/bash-completion/completions/kvctl", "share/bash-completion/completions/kvserver",
      "share/doc/kvserver/backup-hooks.lua", "share/doc/kvserver/cluster.lua",
      "share/doc/kvserver/leader-hooks.lua", "share/man/man1/kvctl.1", "share/man/man1/kvserver.1",
    }, main_files())
    assert.equal("kvserver", require("luv").fs_readlink(home.path .. PREFIX .. "/bin/kvctl"))
  end)

  it("installs the definitions for editors", function()
    local expected <const>, installed <const> = definitions.files(), {}
    expected["objects.lua"] = directory.read_file "lua/install/definitions/objects.lua"
    for _, name in ipairs(files.list(home.path .. PREFIX .. "/share/kvserver/definitions")) do
      installed[name] = read("/share/kvserver/definitions/" .. name)
    end
    assert.same(expected, installed)
  end)

  it("installs a program that runs", function()
    local result <const> = process.run { args = { home.path .. PREFIX .. "/bin/kvserver", "--version" } }
    assert.equal(("kvserver %s\n"):format(version), result.stdout)
  end)

  it("installs a program that contains its admin scripts", function()
    local data <const> = home.path .. "/data"
    local address <const> = cluster.own_host() .. ":7000"
    local node <close> = process.spawn { args = { process.self(), "--data", data, "--listen", address } }
    node:wait_line("ready on", 10000)
    local command <const> = {
      home.path .. PREFIX .. "/bin/kvserver", "--console", data, "-o", "json", "-f", "rolling_restart.lua", data,
    }
    local done <const> = process.run { args = command } -- a built-in script can write without --rw
    assert.equal(0, done.code, done.stderr)
    assert.matches('"restarted":1', done.stdout, 1, true)
    command[4], command[5], command[8] = "-o", "table", "/nowhere"
    local result <const> = process.run { args = command }
    assert.equal(1, result.code)
    assert.equal("kvserver: connect: /nowhere: expected an existing data directory or socket\n", result.stderr)
  end)

  it("installs the pages of the manual, the alert rules and the manifests", function()
    for installed, source in pairs {
      ["manual/contents.md"] = "src/manual/contents.md", ["manual/security.md"] = "src/manual/security.md",
      ["examples/alerts.yml"] = "lua/install/alerts.yml",
      ["examples/kubernetes/pod.lua"] = "lua/install/kubernetes/pod.lua",
    } do
      assert.equal(directory.read_file(source), read("/share/doc/kvserver/" .. installed))
    end
  end)

  it("installs the packages for pip and npm, with the version of the program", function()
    local folder <const> = "/share/doc/kvserver/examples/scenarios/clients/"
    assert.equal(version, read(folder .. "pyproject.toml"):match '\nversion = "(.-)"', "the version in pyproject.toml")
    assert.equal(version, read(folder .. "package.json"):match '"version": "(.-)"', "the version in package.json")
  end)

  it("installs a manual whose links lead to installed pages, headings and pictures", function()
    local folder <const> = home.path .. PREFIX .. "/share/doc/kvserver/manual"
    assert.same(files.list "src/manual", files.list(folder))
    for _, name in ipairs(files.list(folder)) do
      if name:find "%.md$" then assert.same({}, examples.open(folder .. "/" .. name):dead_links(folder), name) end
    end
  end)

  it("installs the documents that the unit, the manual pages and the files of the package name", function()
    for name, text in pairs {
      unit = read "/lib/systemd/system/kvserver.service", ["kvserver(1)"] = read "/share/man/man1/kvserver.1",
      ["kvctl(1)"] = read "/share/man/man1/kvctl.1", changelog = directory.read_file "lua/install/debian/build.sh",
      configuration = directory.read_file "lua/install/debian/kvserver.lua",
    } do
      local path <const> = assert(text:match "/share/doc/kvserver/manual/%S+%.md", name)
      assert.matches("^# ", read(path))
    end
  end)

  it("installs scenarios that run without the source tree", function()
    local folder <const> = home.path .. PREFIX .. "/share/doc/kvserver/examples/scenarios"
    for _, name in ipairs(files.list(folder)) do
      for module in directory.read_file(folder .. "/" .. name):gmatch 'require[ (]"([%l_]+)' do
        assert.is_true(module ~= "spec" and module ~= "scenarios", name)
      end
    end
    local result <const> = process.run {
      args = { home.path .. PREFIX .. "/bin/kvserver", "--script", folder .. "/redirect.lua", "--seed", "1" },
      cwd = home.path, timeout_ms = 60000,
    }
    assert.matches("\n1 passed, 0 failed", result.stdout, 1, true)
  end)

  it("installs each Lua file of scenarios/", function()
    local installed <const> = {}
    for _, name in ipairs(files.list(home.path .. PREFIX .. "/share/doc/kvserver/examples/scenarios")) do
      installed[name] = true
    end
    assert.is_true(installed["milestones/lib/steps.lua"])
    for _, name in ipairs(files.list "scenarios") do
      if name:find "%.lua$" then assert.is_true(installed[name] or false, name) end
    end
  end)

  it("installs the manual and the completion of this version", function()
    assert.equal(require("lua.install.manual").text(), read "/share/man/man1/kvserver.1")
    assert.equal(require("lua.install.completion").text(), read "/share/bash-completion/completions/kvserver")
  end)

  it("installs a systemd unit with Type=notify that starts the installed program", function()
    local unit <const> = read "/lib/systemd/system/kvserver.service"
    assert.matches("\nType=notify\n", unit, 1, true)
    assert.matches("\nExecStart=/opt/kv/bin/kvserver --config /etc/kvserver.lua\n", unit, 1, true)
    assert.not_matches("@", (unit:gsub("SystemCallFilter=[^\n]*", "")), 1, true)
  end)

  it("installs a systemd unit that reloads with a shell alone", function()
    local command <const> = read("/lib/systemd/system/kvserver.service"):match "\nExecReload=/bin/sh %-c '(.-)'\n"
    local main <close> = process.spawn {
      args = { "sh", "-c", "trap 'exit 7' HUP; echo waiting; while sleep 0.1; do :; done" },
    }
    main:wait_line "waiting"
    local reload <const> = process.run {
      args = { "/bin/sh", "-c", command }, env = { MAINPID = main.pid, PATH = "/nowhere" },
    }
    assert.equal(0, reload.code, reload.stderr)
    assert.equal(7, assert(main:wait()).code)
  end)

  it("installs a systemd unit that never gives up restarting, and allows setpriority", function()
    local unit <const> = read "/lib/systemd/system/kvserver.service"
    assert.matches("\nStartLimitIntervalSec=0\n", unit:match "^%[Unit%](.-)%[Service%]", 1, true)
    assert.matches("^[^~\n]*setpriority", unit:match ".*\nSystemCallFilter=(.*)") -- the last filter wins
  end)
end)

describe("the container image", function()
  it("has a numeric user and group, as runAsNonRoot of Kubernetes requires", function()
    assert.equal("7000:7000", directory.read_file("lua/install/Containerfile"):match ".*\nUSER (%S+)")
  end)
end)
