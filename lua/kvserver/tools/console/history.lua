--- The history of statements, in a file that all consoles of a user share. Each statement is one line.
--
--     local history <const> = history.open(os.getenv "HOME" .. "/.kvserver_history")
--     for _, text in ipairs(history.entries) do print(text) end
--     history:add "status()"
--
-- Several consoles can run at the same time. As soon as an entry is typed, the console locks the file and appends the
-- entry. In the file, `\n` stands for a newline inside an entry, and `\\` for a backslash.
local program = require "kvserver.program"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

M.ENTRIES_MAX = 2000 -- number of entries that are kept when the file is shortened; the oldest ones are removed
local ENTRIES_SLACK <const> = 500 -- number of entries by which the file may exceed ENTRIES_MAX before it is shortened
local ENTRY_BYTES_MAX <const> = 16384 -- maximum length of an entry; longer entries are not stored
local MODE <const> = 384 -- rw-------
local LOCK_MS <const> = 1000 -- timeout for locking the file; without the lock, the file is neither read nor written

local History = {}
History.__index = History

local function encode(text)
  return (text:gsub("[\\\n]", { ["\\"] = "\\\\", ["\n"] = "\\n" }))
end

-- Lua patterns that match statements with secrets.
local SECRETS <const> = { "token", "secret", "password", "passwd", "api_?key", "authorization", "bearer%s" }

--- Returns whether a statement may be stored. A statement is not stored if it:
--   - is empty or too long
--   - begins with white space
--   - matches a pattern in SECRETS
-- @tparam string text
-- @treturn boolean
function M.may_store(text)
  if text:find "^%s" or text == "" or #text > ENTRY_BYTES_MAX then return false end
  local lower <const> = text:lower()
  for _, word in ipairs(SECRETS) do
    if lower:find(word) then return false end
  end
  return true
end

local function read_entries(fd)
  local entries <const>, size <const> = {}, assert(uv.fs_fstat(fd)).size
  local text <const> = size > 0 and uv.fs_read(fd, size, 0) or ""
  for line in text:gmatch "([^\n]+)\n" do
    entries[#entries + 1] = line:gsub("\\(.)", { ["\\"] = "\\", n = "\n" })
  end
  return entries
end

local function lock(fd)
  return task.wait_until(function() return program.lock_file(fd) end, LOCK_MS)
end

-- Opens and locks the file, and returns the result of f(fd). Returns nil if the file cannot be opened or locked. Also
-- sets the permissions of the file, so that only its owner can read it.
local function with_file(path, f)
  local fd <const> = path and uv.fs_open(path, "a+", MODE)
  if not fd then return nil end
  uv.fs_fchmod(fd, MODE)
  local result <const> = lock(fd) and f(fd) or nil
  uv.fs_close(fd)
  return result
end

local function trim(fd, entries)
  if #entries <= M.ENTRIES_MAX + ENTRIES_SLACK then return entries end
  local kept <const> = table.move(entries, #entries - M.ENTRIES_MAX + 1, #entries, 1, {})
  local lines <const> = {}
  for i, text in ipairs(kept) do lines[i] = encode(text) .. "\n" end
  uv.fs_ftruncate(fd, 0)
  uv.fs_write(fd, table.concat(lines), -1)
  return kept
end

--- Reads the history file. Without a path, or if the file cannot be used, the history is kept only in memory.
-- @tparam ?string path
-- @return the history, with the list `entries` (oldest first) and the method `add`
function M.open(path)
  local entries <const> = with_file(path, function(fd) return trim(fd, read_entries(fd)) end) or {}
  return setmetatable({ path = path, entries = entries, latest = entries[#entries] }, History)
end

--- Adds an entry. Skips the entry if it equals the previous one, or if `may_store` rejects it.
-- @tparam string text
-- @treturn boolean whether the entry was added
function History:add(text)
  if text == self.latest or not M.may_store(text) then return false end
  self.latest = text
  local written <const> = with_file(self.path, function(fd) return uv.fs_write(fd, encode(text) .. "\n", -1) end)
  if not written then self.path = nil end
  return true
end

return M
