--- Checks that the code for backups, saved logs and transfers drops no I/O error.
-- `kvserver spec/lint/io_errors.lua lua` prints each call that returns nil both for an error and for a missing file or
-- the end of a file, unless its line keeps the error, and then exits with 1.

local walk = require "spec.lint.walk"

local RISKY <const> = { "uv%.fs_l?stat%(", "uv%.fs_scandir", "io%.open%(", "stream:read[ (]", "stream:seek[ (]" }
local KEEPS_ERROR <const> = { "check%(", "assert%(", ", why[ ,]", ", problem[ ,]", "/proc/", "%-%- best effort" }

local function has_any(line, patterns)
  for _, pattern in ipairs(patterns) do
    if line:find(pattern) then return true end
  end
  return false
end

local function check(_, line)
  if has_any(line, RISKY) and not has_any(line, KEEPS_ERROR) then
    return "the call drops I/O errors; expected a function of kvserver.base.files, or the comment \"-- best effort\""
  end
  return nil
end

local admin <const> = (arg[1] or "lua") .. "/kvserver/admin"
walk.run { find = ("find '%s/saved_log' '%s/transfer' -name '*.lua'"):format(admin, admin), check = check }
