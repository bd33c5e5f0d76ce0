--- Checks that the store works without the laboratory: `kvserver spec/lint/store_alone.lua FOLDER` starts the kvserver
-- of this folder as a node with a data directory and a hook, uses it with kvctl and the console, and stops it. Then it
-- starts the node with --enable-faults, and cuts its power.
local client_module = require "kvserver.client"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local TIMEOUT_MS <const> = 60000
local folder <const> = assert(arg[1], "expected the folder of a kvserver without the laboratory")
local ENV <const> = { KVSERVER_LUA = false }

--- Runs a program of the folder, which must succeed.
-- @tparam string name
-- @tparam string ... its arguments
-- @treturn string its output
local function run(name, ...)
  local result <const> = process.run { args = { folder .. "/" .. name, ... }, env = ENV, timeout_ms = TIMEOUT_MS }
  assert(result.code == 0, result.stderr)
  return result.stdout
end

local home <const> = assert(uv.fs_mkdtemp(uv.os_tmpdir() .. "/kvserver-store-XXXXXX"))
local _ <close> = setmetatable({}, { __close = function() process.run { args = { "rm", "-rf", home } } end })
local data <const>, hooks <const> = home .. "/data", home .. "/hooks.lua"
local file <const> = assert(io.open(hooks, "w"))
assert(file:write 'on("leader", function() kv.put("hook", "has run") end)\n')
assert(file:close())

local node <close> = process.spawn {
  args = { folder .. "/kvserver", "--listen", "127.0.0.1:0", "--data", data, "--hooks", hooks },
  env = ENV, timeout_ms = TIMEOUT_MS,
}
local url <const> = node:wait_line "ready on (http://%S+)"
run("kvctl", "--endpoints", url, "put", "greeting", "hello")
assert(run("kvserver", "--console", data, "-e", 'print(kv.get "greeting")'):find "hello")
local client <close> = client_module.connect(url)
assert(task.wait_until(function() return (client:get "hook" or {}).value end, TIMEOUT_MS), "the hook has not run")

node:kill "sigterm"
local ended <const> = assert(node:wait())
assert(ended.code == 0, ended.stderr)
run("kvserver", "--inspect", data)

local faulty <close> = process.spawn {
  args = { folder .. "/kvserver", "--listen", "127.0.0.1:0", "--data", data, "--enable-faults" },
  env = ENV, timeout_ms = TIMEOUT_MS,
}
faulty:wait_line "ready on"
local cut <const> = process.run { -- fails, because the node ends without a response
  args = { folder .. "/kvserver", "--console", data, "--rw", "-e", "fault.lose_power()" },
  env = ENV, timeout_ms = TIMEOUT_MS,
}
assert(not uv.fs_stat(data .. "/faults"), "the power cut has not used its journal: " .. cut.stderr)
assert(assert(faulty:wait()).signal == uv.constants.SIGKILL, "the power cut has not killed the node")
