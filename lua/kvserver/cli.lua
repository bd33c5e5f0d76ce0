--- The command line `kvserver ARGUMENTS`. The C program calls `main` as the main task of the Lua VM.
local arguments = require "kvserver.arguments"
local config = require "kvserver.config"
local config_file = require "kvserver.config_file"
local log = require "kvserver.log"
local options = require "kvserver.options"
local program = require "kvserver.program"
local script_file = require "kvserver.script_file"
local version = require "kvserver.version"

local M = {}

local EXIT_USAGE <const> = 2
local CONSOLE_FLAG <const> = "--console"

local function usage_error(message)
  io.stderr:write("kvserver: ", message, "\nTry kvserver --help.\n")
  os.exit(EXIT_USAGE, true)
end

local function help_text()
  return arguments.help(options.rows, "kvserver [OPTIONS]                 run a node\n"
    .. "       kvserver [OPTIONS] FILE [ARG...]   run a Lua file in the embedded VM, as `lua FILE` would\n"
    .. "       kvserver --console [TARGET] ...    open a console on a running node: see --console --help",
    "A key-value store over HTTP, with an embedded Lua VM.",
    "SIGINT and SIGTERM stop a node cleanly. A second signal stops it at once. Exit codes: 0 done, 1 failed, "
    .. "2 wrong command line or configuration, 3 the console found no node, 4 the data directory or the backup cannot "
    .. "be used, or the cluster refused the node, 130 interrupted.")
end

--- Reads the options before the name of the script. The arguments after the name belong to the script.
-- @tparam table list the arguments
-- @treturn table key -> checked value
-- @treturn ?integer index of the script in the list
function M.read(list)
  local given, i = {}, 1
  while i <= #list and list[i]:match("^%-.") do -- a lone "-" means that the script is read from stdin
    local row, value, following = arguments.read_option(options.rows, list, i)
    if not row then usage_error(value) end
    if row.key == "console" then usage_error("--console: must be the first argument") end
    given[row.key], i = value, following
    if row.key == "script" then return given, i - 1 end
  end
  return given, i <= #list and i or nil
end

-- Sets the global `arg` as `lua` does: the script has index 0, and the arguments before it have negative indices.
local function set_arg(name, list, script_index, script)
  local arg = { [-script_index] = name }
  for i, value in ipairs(list) do arg[i - script_index] = value end
  arg[0] = script
  _G.arg = arg
  return table.unpack(arg)
end

local function run_script(name, list, script_index, script)
  local chunk <const>, why = script_file.load(script)
  if not chunk then
    io.stderr:write("kvserver: ", why, "\n")
    os.exit(1, true)
  end
  return chunk(set_arg(name, list, script_index, script))
end

-- Runs the node. After the admin command node.restart, executes the program file again in the same process. The file
-- may now contain a new version.
local function serve(complete, name, list)
  local node <const> = require "kvserver.serve"
  local path <const> = node.restart_path()
  if not node.run(complete, path) then return end
  local _, why = program.replace(path, { name, table.unpack(list) })
  log.say("kvserver: cannot restart: " .. why)
  os.exit(1, true)
end

local function merge_file(given)
  if not given.config then return given end
  local file <const>, problem = config_file.load(given.config, given)
  if not file then usage_error(problem) end
  return config.merge(file, given)
end

--- Runs the scenarios that the script has declared. The C program calls this function after `main` has returned.
function M.finish()
  local scenario <const> = package.loaded["kvserver.scenario"]
  if scenario and #scenario.list > 0 then os.exit(scenario.finish(_G.arg), true) end
end

local function console_arguments(list)
  local first <const> = list[1] or ""
  if first == CONSOLE_FLAG then return table.move(list, 2, #list, 1, {}) end
  local target <const> = first:match "^%-%-console=(.*)$"
  return target and table.move(list, 2, #list, 2, { target })
end

--- The entry point of the program: reads the command line, and runs a node, a script, the console or another command.
-- @tparam string name the name of the program (argv[0])
-- @param ... the arguments
function M.main(name, ...)
  script_file.install()
  local list <const> = { ... }
  local for_console <const> = console_arguments(list)
  if for_console then
    program.outlive_terminal(false)
    return require("kvserver.console").run(for_console)
  end
  local given, script_index = M.read(list)
  program.outlive_terminal(not (script_index or given.inspect or given.restore or given.pki or given.lab))
  if given.inspect or given.restore then program.end_on_interrupt() end
  if given.help then return print(help_text()) end
  if given.version then return print("kvserver " .. version) end
  for _, key in ipairs { "json", "records" } do
    if given[key] and not given.inspect then usage_error(("--%s: expected together with --inspect"):format(key)) end
  end
  if given.pki then
    return require("kvserver.pki").run(given.pki, { table.unpack(list, script_index or #list + 1) })
  end
  if given.inspect then return require("kvserver.inspect").run(given) end
  if given.lab then return require("kvserver.lab").run(script_index and list[script_index], given.seed) end
  local complete, problem = config.complete(merge_file(given))
  if not complete then usage_error(problem) end
  if given.print_config then return io.stdout:write(config_file.text(complete)) end
  if given.restore then return require("kvserver.backup").restore(complete, given.restore) end
  log.configure(complete.log_level, complete.log_format)
  if complete.script_memory_bytes > 0 then program.set_memory_max(complete.script_memory_bytes) end
  if complete.seed then math.randomseed(complete.seed) end
  if script_index then
    local script = given.script or list[script_index]
    return run_script(name, list, script_index, script)
  end
  require("kvserver.backup").refuse_format_1(complete)
  local reachable <const>, why = config.check_reachable(complete)
  if not reachable then
    if not (complete.data and require("luv").fs_lstat(complete.data .. "/FORMAT")) then usage_error(why) end
    log.write("warn", "server", "wildcard_in_peers", { why = why })
  end
  local protected <const>, advice = config.check_protection(complete)
  if not protected then
    io.stderr:write("kvserver: ", advice, "\n")
    os.exit(EXIT_USAGE, true)
  end
  return serve(complete, name, list)
end

return M
