local child = require "spec.support.child"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local fake_node = require "spec.support.fake_node"
local json = require "kvserver.json"
local steady_cluster = require "spec.support.steady_cluster"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

local SCRIPT <const> = "lua/admin/rolling_restart.lua"

local function console(target, ...)
  return child.run { "--console", target, "-o", "json", ... }
end

local function uptime_ms(c, id)
  return wait_until(function() return c:status(id) end).uptime_ms
end

-- The search for nodes skips a node that is silent for a second. Returns the path of a copy of the script that waits
-- longer for the nodes in `home`, so that a stall cannot hide them.
local function patient_script(home)
  home:write("script.lua", ([[
    local admin_client = require "kvserver.admin_client"
    local connect_admin = admin_client.connect
    function admin_client.connect(path, ms) return connect_admin(path, path:find(%q, 1, true) and 60000 or ms) end
  ]]):format(home.path .. "/") .. directory.read_file(SCRIPT))
  return home.path .. "/script.lua"
end

describe("a rolling restart", function()
  it("restarts all nodes, the leader last, and loses no write, even with a non-voting member", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 4, data = home.path }
    local leader <const> = c:wait_leader()
    local client <close> = c:client(leader)
    assert(client:put("kept", "value").ok)
    assert(client:update_member(leader == "n1" and "n2" or "n1", { role = "reader" }).ok)
    local start_ms <const> = task.now_ms()
    local result <const> = console(home.path .. "/n1", "--rw", "-f", patient_script(home))
    assert.equal(0, result.code, result.stderr)
    local report <const> = json.decode(result.stdout)
    assert.same({ 4, 0 }, { report.restarted, report.failed })
    assert.is_true(report.writes > 0 and report.longest_without_a_write_ms > 0)
    local turns <const> = {}
    for id in result.stderr:gmatch "(n%d) is back and ready" do turns[#turns + 1] = id end
    assert.equal(leader, turns[4])
    c:wait_leader()
    for _, id in ipairs(c.ids) do assert.is_true(uptime_ms(c, id) <= task.now_ms() - start_ms, id) end
    local again <close> = c:client(c:wait_leader(), { retry_ms = 60000 })
    assert.equal("value", again:get("kept").value)
    assert.same({}, again:scan({ prefix = "rolling_restart/" }).entries)
  end)

  it("does not begin while a member is down #long", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = home.path }
    local leader <const> = c:wait_leader()
    local victim <const> = leader == "n1" and "n2" or "n1"
    c:kill(victim)
    local result <const> = console(home.path .. "/" .. leader, "--rw", "-f", patient_script(home))
    assert.equal(1, result.code)
    assert.matches("cannot find " .. victim, json.decode(result.stderr).message, 1, true)
  end)

  it("is aborted if a node fails to restart, and does not restart the remaining nodes #long", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = home.path }
    local leader <const> = c:wait_leader()
    local victim <const> = leader == "n1" and "n2" or "n1"
    -- A running node would repair a damaged FORMAT. It keeps that of another node, and refuses it at its start.
    home:write("FORMAT", home:read(leader .. "/FORMAT"))
    assert(os.rename(home.path .. "/FORMAT", ("%s/%s/FORMAT"):format(home.path, victim)))
    local start_ms <const> = task.now_ms()
    local result <const> = console(home.path .. "/" .. leader, "--rw", "-f", patient_script(home))
    assert.equal(1, result.code)
    assert.matches("gave up waiting until " .. victim .. " is back: its process has ended", result.stderr, 1, true)
    assert.equal("", result.stdout)
    for _, id in ipairs(c.ids) do
      if id ~= victim then assert.is_true(task.now_ms() - start_ms < uptime_ms(c, id), id) end
    end
    assert.equal(leader, (c:wait_leader()))
  end)

  it("stops no node if the options of a member name no other member #long", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = home.path }
    -- Only an earlier version runs as such a member, so the script gets the options that this version would report.
    home:write("script.lua", [[
      local connect_console = connect
      function connect(target)
        local there <const> = connect_console(target)
        if there.about.id ~= "n1" then return there end
        return setmetatable({ config = function()
          local rows <const> = there.config()
          for _, row in ipairs(rows) do
            if row.name == "join" then row.value = nil end
          end
          return rows
        end }, { __index = there })
      end
    ]] .. directory.read_file(patient_script(home)))
    local start_ms <const> = task.now_ms()
    for _, targets in ipairs { {}, { "--", home.path .. "/n2" } } do
      local result <const> = console(home.path .. "/n2", "--rw", "-f", home.path .. "/script.lua",
        table.unpack(targets))
      assert.equal(1, result.code)
      local message <const> = json.decode(result.stderr).message
      assert.equal(c.addresses.n2 .. "," .. c.addresses.n3, message:match "\nn1 is a member .* add %-%-join (.*)")
    end
    for _, id in ipairs(c.ids) do assert.is_true(task.now_ms() - start_ms < uptime_ms(c, id), id) end
  end)

  it("restarts a given node, and refuses a node of another cluster #long", function()
    local home <close> = directory.new()
    local c <close> = cluster.start { size = 1, data = home.path .. "/a" }
    local other <close> = cluster.start { size = 1, data = home.path .. "/b" }
    local result = console(home.path .. "/a/n1", "--rw", "-f", SCRIPT, "--", home.path .. "/b/n1")
    assert.equal(1, result.code)
    assert.matches("a node of another cluster", json.decode(result.stderr).message, 1, true)
    assert.is_not_nil(uptime_ms(other, "n1"))
    result = console(home.path .. "/a/n1", "--rw", "-f", SCRIPT, "--", home.path .. "/a/n1")
    assert.equal(0, result.code, result.stderr)
    assert.equal(1, json.decode(result.stdout).restarted)
    assert.is_not_nil(uptime_ms(c, "n1"))
  end)

  it("is not blocked by a node of another cluster that stops responding #long", function()
    local home <close> = directory.new()
    local _ <close> = cluster.start { size = 1, data = home.path }
    local silent <close> = fake_node.listen(nil, { id = "n1" })
    silent:die()
    silent:listen(true)
    local result <const> = console(home.path .. "/n1", "--rw", "-f", patient_script(home))
    assert.equal(0, result.code, result.stderr)
    assert.equal(1, json.decode(result.stdout).restarted)
    assert.is_true(#silent.requests > 0)
    for _, request in ipairs(silent.requests) do assert.not_equal("attach", request["do"]) end
  end)

  it("needs --rw if the console runs the script from a file instead of the built-in copy #long", function()
    local home <close> = directory.new()
    local c <close> = cluster.start { size = 1, data = home.path }
    local start_ms <const> = task.now_ms()
    local result <const> = console(home.path .. "/n1", "-f", SCRIPT)
    assert.equal(1, result.code)
    assert.matches("this console is read-only", json.decode(result.stderr:match "[^\n]+\n$").message, 1, true)
    local elapsed_ms <const> = task.now_ms() - start_ms
    assert.is_true(uptime_ms(c, "n1") >= elapsed_ms)
  end)
end)
