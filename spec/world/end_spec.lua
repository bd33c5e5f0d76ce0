-- Tests that worlds of real nodes remove their processes, files and file descriptors when they end.
local child = require "spec.support.child"
local client = require "kvserver.client"
local effort = require "spec.support.effort"
local files = require "kvserver.base.files"
local is_alive = require "spec.support.is_alive"
local task = require "kvserver.task"
local uv = require "luv"
local worlds = require "spec.support.worlds"

local SCRIPT <const> = [[
  local task = require "kvserver.task"
  local world <close> = require("kvserver.world").open("child", { nodes = 3 })
  for _, id in ipairs(world.ids) do assert(world:start(id)) end
  world:pause "n2"
  for _, id in ipairs(world.ids) do print("node", world.cluster.processes[id].pid, world.addresses[id]) end
  print("paths", world.directory, world.sockets)
  io.stdout:flush()
  task.sleep(600000)
]]

local function is_open(address)
  local c <close> = client.connect("http://" .. address, { timeout_ms = 1000 })
  return select(2, c:healthz()) ~= "connect"
end

local function wait_gone(what, is_there, ...)
  local arguments <const> = table.pack(...)
  local function is_gone() return not is_there(table.unpack(arguments)) end
  assert(task.wait_until(is_gone, worlds.WITHIN_MS), what .. " still exists")
end

-- Runs SCRIPT, ends it with a signal while its nodes run, and checks that the nodes end, too. Returns the directories
-- of the script's world.
local function end_script(signal)
  local script <close> = child.spawn_script(SCRIPT)
  local directory <const>, sockets = script:wait_line("paths\t(%S+)\t(%S+)\n", worlds.WITHIN_MS)
  local nodes <const> = script.stdout
  for pid in nodes:gmatch "node\t(%d+)" do assert.is_true(is_alive(pid)) end
  script:kill(signal)
  assert(script:wait(worlds.WITHIN_MS))
  for pid, address in nodes:gmatch "node\t(%d+)\t(%S+)" do
    wait_gone("process " .. pid, is_alive, pid)
    wait_gone(address, is_open, address)
  end
  return directory, sockets
end

describe("the processes of nodes", function()
  it("end when their script is killed, even if a node is paused", function()
    local directory <const>, sockets = end_script "sigkill"
    assert.is_truthy(uv.fs_stat(directory))
    files.remove_tree(directory)
    files.remove_tree(sockets)
  end)

  it("end when their script is interrupted, and their files are removed", function()
    for _, path in ipairs { end_script "sigint" } do assert.is_nil(uv.fs_stat(path)) end
  end)

  it("end when their world is closed during a start", function()
    local world <close> = worlds.opener "child" ()
    local starting <const> = task.spawn(world.start, world, "n1")
    assert(task.wait_until(function() return world.cluster.processes.n1 end, worlds.WITHIN_MS))
    local pid <const> = world.cluster.processes.n1.pid
    starting:cancel()
    world:close()
    wait_gone("process " .. pid, is_alive, pid)
  end)
end)

local function descriptors()
  local count = 0
  for _ in uv.fs_scandir_next, uv.fs_scandir "/proc/self/fd" do count = count + 1 end
  return count
end

for name, times in pairs { inproc = effort.choose(5, 30), child = effort.choose(3, 10) } do
  it(("a closed world %s leaves no file descriptors open"):format(name), function()
    local open <const> = worlds.opener(name)
    local function once()
      local world <close> = open()
      worlds.start(world)
      assert.is_true(worlds.put(world, "n1", "k", "v").ok)
      world:disk("n1", { slow_ms = 1 })
      world:kill("n1", { lose_unsynced = true })
      assert.is_true(world:start "n1")
    end
    once()
    local before <const> = descriptors()
    for _ = 1, times do once() end
    assert(task.wait_until(function() return descriptors() <= before end, worlds.WITHIN_MS), "descriptors remain open")
  end)
end
