--- Runs a command while holding a lock, so that only one such command runs at a time in the whole cluster:
--
--     kvserver lock.lua [OPTIONS] NAME -- COMMAND [ARG...]
--     kvserver lock.lua --wait 0s locks/backup -- ./backup.sh
--
-- `kvctl lock` does the same. kvserver.tools.ctl.lock explains the signals that the command gets.
--
-- Exit code:
-- * If the command exited: the exit code of the command. If the lock was lost, 0 becomes 1, or 3 if the cluster did
--   not answer.
-- * If a signal ended the command: 128 + the number of the signal.
-- * If the command did not run: 1 (the lock was not free in time), 2 (wrong command line) or 3 (no connection,
--   or another error).
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local EXIT = require "kvserver.base.exit_codes"
local lock = require "kvserver.tools.ctl.lock"
local mistake = require "kvserver.base.mistake"
local verbs = require "kvserver.tools.ctl.verbs"

local ROWS <const> = { table.unpack(lock.FLAGS) }
for _, flag in ipairs { "--endpoints", "--ca", "--help" } do ROWS[#ROWS + 1] = arguments.find(verbs.COMMON, flag) end

-- Reads the command line. Returns the options, the name of the lock, and the command.
local function read(list)
  local help <const> = arguments.help(ROWS, "kvserver lock.lua [OPTIONS] NAME -- COMMAND [ARG...]", lock.HELP)
  local given <const>, why = arguments.read(ROWS, list, function(so_far) return so_far.words[1] ~= nil end)
  if not given then arguments.fail(why, help) end
  if given.help then
    print(help)
    os.exit(0, true)
  end
  local name <const>, command <const> = table.remove(given.words, 1), given.words
  if command[1] == "--" then
    table.remove(command, 1)
  elseif command[1] and command[1]:find "^%-" then
    arguments.fail(command[1] .. ": expected a command; the options precede the name of the lock", help)
  end
  if not command[1] or name == "" then arguments.fail("expected the name of a lock and a command", help) end
  return given, name, command
end

local given <const>, name, command = read(arg)
local is_valid <const>, connected <const> = pcall(client.connect, given.endpoints or verbs.ENDPOINTS, { ca = given.ca })
if not is_valid then arguments.fail(mistake.text_of(connected) or connected, "Try kvserver lock.lua --help.") end
local c <close> = connected
local code <const>, why = lock.run(c, name, command, given)
os.exit(code or why == "held" and EXIT.FAILED or EXIT.NO_ANSWER, true)
