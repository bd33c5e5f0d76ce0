--- The history of statements, in a file that all consoles of a user share. Each statement is one line.
--
--     local history <const> = history.open(os.getenv "HOME" .. "/.kvserver_history")
--     for _, text in ipairs(history.entries) do print(text) end
--     history:add "status()"
--
-- Several consoles can run at the same time. As soon as an entry is typed, the console locks the file and appends the
-- entry. In the file, `\n` stands for a newline inside an entry, and `\\` for a backslash.
local arguments = require "kvserver.base.arguments"
local files = require "kvserver.base.files"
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

local function append(fd, path, text)
  while text ~= "" do text = text:sub(files.check(path, uv.fs_write(fd, text, -1)) + 1) end
  return true
end

local function read_entries(fd, path)
  local stream <close> = files.check(path, program.stream_of(fd, "rb"))
  local entries <const>, text <const> = {}, files.read(stream, path, "a")
  for line in text:gmatch "([^\n]+)\n" do
    entries[#entries + 1] = line:gsub("\\(.)", { ["\\"] = "\\", n = "\n" })
  end
  return entries
end

local function lock(fd)
  return task.wait_until(function() return program.lock_file(fd) end, LOCK_MS)
end

-- Opens and locks the file, and returns the result of f(fd). Returns nil if the file cannot be opened or locked, and
-- after a warning if an I/O error occurs. Also sets the permissions, so that only the owner can read the file.
local function with_file(path, f)
  local fd <const> = path and uv.fs_open(path, "a+", MODE)
  if not fd then return nil end
  uv.fs_fchmod(fd, MODE)
  local ok, result = true, nil
  if lock(fd) then ok, result = pcall(f, fd) end
  local is_closed <const>, why <const> = uv.fs_close(fd)
  if ok and is_closed then return result end
  arguments.warn(("the history is not saved: %s"):format(ok and path .. ": " .. files.reason(why) or result))
  return nil
end

local function trim(fd, path, entries)
  if #entries <= M.ENTRIES_MAX + ENTRIES_SLACK then return entries end
  local kept <const> = table.move(entries, #entries - M.ENTRIES_MAX + 1, #entries, 1, {})
  local lines <const> = {}
  for i, text in ipairs(kept) do lines[i] = encode(text) .. "\n" end
  files.check(path, uv.fs_ftruncate(fd, 0))
  append(fd, path, table.concat(lines))
  return kept
end

--- Reads the history file. Without a path, or if the file cannot be used, the history is kept only in memory.
-- @tparam ?string path
-- @return the history, with the list `entries` (oldest first) and the method `add`
function M.open(path)
  local entries <const> = with_file(path, function(fd) return trim(fd, path, read_entries(fd, path)) end) or {}
  return setmetatable({ path = path, entries = entries, latest = entries[#entries] }, History)
end

--- Adds an entry. Skips the entry if it equals the previous one, or if `may_store` rejects it.
-- @tparam string text
-- @treturn boolean whether the entry was added
function History:add(text)
  if text == self.latest or not M.may_store(text) then return false end
  self.latest = text
  local written <const> = with_file(self.path, function(fd) return append(fd, self.path, encode(text) .. "\n") end)
  if not written then self.path = nil end
  return true
end

return M
