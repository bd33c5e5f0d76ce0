--- The exit codes of kvserver, kvctl and the scripts. Programs of users depend on these numbers.
--
--     local EXIT = require "kvserver.base.exit_codes"
--     os.exit(EXIT.USAGE, true)
return setmetatable({
  DONE = 0,
  FAILED = 1,           -- also a false condition, and a lock that is held
  USAGE = 2,            -- the command line or the configuration is wrong
  NO_ANSWER = 3,        -- of a client: no node has answered
  UNDECIDED = 3,        -- of a test: nothing has failed, but something could not be judged
  REFUSED = 4,          -- a data directory or a backup must not be used
  CANNOT_EXECUTE = 126, -- this code and the following ones are those of shells
  NOT_FOUND = 127,
  SIGNALS = 128,        -- plus the number of the signal that has ended a process
  INTERRUPTED = 130,
  BROKEN_PIPE = 141,
}, {
  -- os.exit(nil) would report success.
  __index = function(_, name) error("there is no exit code " .. tostring(name), 2) end,
})
