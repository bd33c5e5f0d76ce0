--- The options of the console. The argument parser, the help text, the manual and completion all use this table.
--
--     local given <const>, why = options.read({ "n1.data", "-e", "status()" })
--     --> { target = "n1.data", programs = { { flag = "-e", text = "status()" } }, words = {} }
local arguments = require "kvserver.base.arguments"
local values = require "kvserver.base.values"

local M = {}

--- The formats of results. "auto" means "table" on a terminal, and "raw" for other output.
M.formats = { "auto", "json", "lua", "table", "yaml", "csv", "markdown", "raw" }

M.rows = {
  { flag = "-e", key = "programs", argument = "CODE", repeatable = true,
    help = "Run this statement. -e and -f can be repeated; statements and scripts run in the given order" },
  { flag = "-f", key = "programs", argument = "FILE", repeatable = true, completes = "lua",
    help = "Run an admin script: a Lua file, or - for standard input. The script rolling_restart.lua is built in" },
  { flag = "-o", key = "format", argument = "FORMAT", choices = M.formats,
    environment = "KVSERVER_OUTPUT",
    help = "Format of results: " .. table.concat(M.formats, ", ") },
  { flag = "-i", key = "interactive",
    help = "Show a prompt even after -e or -f, and even if the input is not a terminal" },
  { flag = "-X", key = "no_startup", help = "Do not run the start-up file ~/.kvserverrc.lua" },
  { flag = "--rw", key = "rw", help = "Allow commands that write data or change the node's behaviour" },
  { flag = "--yes", key = "yes", help = "Answer yes to the questions of \\rw and of admin scripts" },
  { flag = "--timeout", key = "timeout_s", argument = "SECONDS", parse = values.seconds,
    environment = "KVSERVER_TIMEOUT",
    help = "Cancel a statement after this time (default: never)" },
  { flag = "--ca", key = "ca", argument = "FILE", environment = "KVSERVER_CA",
    help = "Trust the certificate authorities in this PEM file, if TARGET is an https URL or HOST:PORT" },
  { flag = "--keep-going", key = "keep_going", help = "Continue after a failed statement; the exit code is still 1" },
  { flag = "--help", key = "help", help = "Print this text and exit" },
}

--- Reads the command line of the console.
-- @tparam {string,...} list the arguments after --console
-- @treturn ?table the options; or nil and a message. The table has these fields:
--   - `target`: the TARGET, or nil
--   - `programs`: {{flag = "-e" or "-f", text =}, ...}
--   - `words`: the WORD arguments
--   - the value of each option, under the `key` of the option's row
function M.read(list)
  local given <const>, detail = arguments.read(M.rows, list)
  if not given then return nil, detail end
  given.programs = given.programs or {}
  if detail > 0 then given.target = table.remove(given.words, 1) end
  return given
end

function M.help()
  return arguments.help(M.rows, "kvserver --console [TARGET] [OPTIONS] [--] [WORD...]",
    "Opens a console on a running node. TARGET is the data directory or the admin socket of the node, HOST:PORT, or a "
    .. "URL such as https://10.0.0.1:7000. With several endpoints, separated by commas, the console goes on at another "
    .. "if one is down. The default is the node that uses ./kvdata, or the only running node. You "
    .. "type Lua statements, in which the commands of the node are functions. With a URL, set the environment variable "
    .. "KVSERVER_TOKEN if the cluster needs an access token.",
    "Without -e and -f, statements come from standard input. On a terminal, the console shows a prompt. The global "
    .. "table `arg` contains the WORD arguments. "
    .. "Exit codes: 0 done, 1 a statement failed, 2 wrong command line, 3 no connection, "
    .. "130 interrupted.")
end

return M
