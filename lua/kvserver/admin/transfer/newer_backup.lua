--- Checks that a backup of a newer version is complete. This version cannot read its content, so the check uses only
-- the parts that all versions keep (src/kvsm/snapshot/snapshot_format.h).
--
--     local check <const> = newer_backup.begin_check(text)
--     check:feed(text)
--     check:finish() --> { keys = 2, index = 7, bytes = 512, cluster = "26bb8e88a4b46731", unverified = "..." }
local types = require "kvserver.types"

local M = {}

local KNOWN_VERSION <const> = 2
local HEADER <const> = '^{"format":"kvserver%-snapshot","version":(%d+),"last_index":(%d+),"level":(%d+),'
  .. '"cluster":"(%x+)"'
local LINE_START_BYTES <const> = 4096 -- only this much of a line is kept; the last line is shorter

local Check = {}
Check.__index = Check

--- Begins a check, if the backup is from a newer version.
-- @tparam string head the beginning of the backup; the check must be fed with it, too
-- @treturn ?table a `<close>` value with the methods of a check of kvserver.datadir
function M.begin_check(head)
  local version <const>, index <const>, level <const>, cluster <const> = head:match(HEADER)
  if not math.tointeger(index) then return nil end
  local novelty <const> = tonumber(version) > KNOWN_VERSION and "format " .. version
    or tonumber(level) > types.command_level and "command level " .. level
  if not novelty then return nil end
  return setmetatable({ line = "", line_number = 1, found = {
    index = math.tointeger(index), cluster = cluster, keys = 0, bytes = 0,
    unverified = ("the backup is complete, but this program could not verify its content and its digest, because "
      .. "it does not know %s; upgrade it, or run `kvserver --inspect` of the newer version"):format(novelty),
  } }, Check)
end

-- Returns nil, or what is wrong with the line.
local function end_line(self)
  local line <const>, found <const> = self.line, self.found
  if line:find '^{"key":' then
    found.keys = found.keys + 1
  elseif line:find '^{"keys":' then
    if tonumber(line:match "%d+") ~= found.keys then return "keys: expected the number of keys in the snapshot" end
    if tonumber(line:match '"last_index":(%d+)') ~= found.index then return "last_index: differs from the header" end
    self.is_complete = line:find "}$" ~= nil
  end
  self.line, self.line_number = "", self.line_number + 1
  return nil
end

--- Checks the next piece.
-- @tparam string piece
-- @treturn[1] boolean true
-- @return[2] nil, "corrupt" and a message
function Check:feed(piece)
  self.found.bytes = self.found.bytes + #piece
  local from = 1
  while from <= #piece do
    local line_end <const> = piece:find("\n", from, true) or #piece + 1
    self.line = self.line .. piece:sub(from, math.min(line_end, from + LINE_START_BYTES - #self.line) - 1)
    local why <const> = self.is_complete and "unexpected text after the last line"
      or line_end <= #piece and end_line(self)
    if why then return nil, "corrupt", ("line %d: %s"):format(self.line_number, why) end
    from = line_end + 1
  end
  return true
end

--- Ends the check.
-- @treturn table `index`, `cluster`, `keys`, `bytes` and the message `unverified`; or `what`, the reason for a refusal
function Check:finish()
  if self.is_complete then return self.found end
  return { what = ("line %d: the snapshot ends before its last line is complete"):format(self.line_number) }
end

function Check.__close() end

return M
