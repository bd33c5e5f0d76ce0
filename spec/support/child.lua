--- Runs scripts, commands and nodes in separate kvserver processes.
--
--     local result = child.run_script("os.exit(7)")  --> {code = 7, signal = 0, stdout = "", stderr = ""}
local files = require "kvserver.base.files"
local process = require "kvserver.process"

local M = {}

local TIMEOUT_MS <const> = 60000

--- Runs kvserver with these arguments and waits until it exits. Removes the warnings about slow turns, slow writes and
-- few descriptors from stderr, because they depend on the load and the limits of the machine.
-- @treturn table the result, with the fields `code`, `signal`, `stdout` and `stderr`. After a signal, `code` is 128
--   plus its number, as in a shell, so that a crash cannot pass for a success
function M.run(arguments, stdin, env)
  local result <const> = process.run {
    args = { process.self(), table.unpack(arguments) }, stdin = stdin, env = env, timeout_ms = TIMEOUT_MS,
  }
  if result.signal ~= 0 then result.code = 128 + result.signal end
  result.stderr = result.stderr:gsub("ts=%S+ level=warn module=%a+ event=slow_%a+ ms=[^\n]*\n", "")
    :gsub("ts=%S+ level=warn module=http event=few_descriptors [^\n]*\n", "")
  return result
end

--- Runs a Lua script in a new kvserver process and waits until the process ends.
-- @param ... command-line options
-- @treturn table the result, with the fields `code`, `signal`, `stdout` and `stderr`
function M.run_script(source, ...)
  local arguments = { ... }
  arguments[#arguments + 1] = "-"
  return M.run(arguments, source)
end

--- Starts a Lua script in a new kvserver process and returns at once.
-- @treturn table a handle of kvserver.process
function M.spawn_script(source)
  return process.spawn { args = { process.self(), "-" }, stdin = source }
end

--- Starts a node in a separate process on a free port, and waits until it is ready.
-- @tparam {string,...} arguments options of kvserver, except `--listen`
-- @tparam[opt] table settings a table with these fields:
--   - `host`: the IPv4 address of the node; default: 127.0.0.1
--   - `prefix`: shell code before the command, such as "ulimit -n 64; exec"
--   - `grows`: true if other nodes will join this node
--   - `cwd` and `env`: as in kvserver.process
-- @treturn table a handle of kvserver.process, with the additional fields `host`, `port` and `address` (HOST:PORT)
function M.node(arguments, settings)
  settings = settings or {}
  local host <const> = settings.host or "127.0.0.1"
  local args = { process.self(), "--listen", host .. ":0", table.unpack(arguments) }
  if settings.grows then
    local nobody <const> = require("spec.support.closed_port").ADDRESS
    table.move({ "--join", nobody, "--bootstrap", "--enable-faults" }, 1, 4, #args + 1, args)
  end
  if settings.prefix then args = { "/bin/sh", "-c", settings.prefix .. ' "$0" "$@"', table.unpack(args) } end
  local node <const> = process.spawn { args = args, cwd = settings.cwd, env = settings.env }
  local port <const> = node:wait_line("ready on http://" .. host:gsub("%.", "%%.") .. ":(%d+)\n", TIMEOUT_MS)
  node.host, node.port, node.address = host, math.tointeger(tonumber(port)), host .. ":" .. port
  return node
end

--- Removes the parts of a scenario's output that differ between two runs with the same seed: the duration of the run,
-- and the path of the temporary folder with the report. Also deletes this folder.
function M.repeatable(output)
  output = output:gsub("ran in [%d.]+ m?s", "ran in T")
  return (output:gsub("\n  report: ([^\n]+/kvserver%-scenario%-%w+)/report%.html", function(path)
    files.remove_tree(path)
    return ""
  end))
end

--- Creates a temporary file with this text. The file is removed when the `<close>` variable goes out of scope.
-- @treturn table the file, a `<close>` value with the field `path`
function M.file(text)
  local path = os.tmpname()
  local file <close> = assert(io.open(path, "wb"))
  file:write(text)
  return setmetatable({ path = path }, { __close = function() os.remove(path) end })
end

return M
