--- Measures the CPU time of processes, and how many bytes all programs write to a disk.
--
--   local before = usage.of(pids, directory)
--   ...
--   local used = usage.since(before)  --> cpu_s, disk_bytes
--
-- The number of bytes comes from the counters of the disk. /proc/PID/io is not exact: a small write can count as a
-- whole page cache folio, and a folio can be as large as 2 MiB.
local uv = require "luv"

local M = {}

local SECTOR_BYTES <const> = 512

local TICKS_PER_SECOND <const> = 100 -- clock ticks per second; /proc reports CPU time in ticks

local function read(path)
  local file <close> = io.open(path)
  return file and file:read("a")
end

-- Returns the CPU time of a process: the fields 14 and 15 of /proc/PID/stat. The pattern skips the name in field 2,
-- which can contain spaces.
local function cpu_seconds(pid)
  local user, system = read(("/proc/%d/stat"):format(pid)):match("^.*%) %S" .. (" %S+"):rep(10) .. " (%d+) (%d+)")
  return (user + system) / TICKS_PER_SECOND
end

-- Returns how many bytes were written to the disk that contains a directory; 0 if the disk has no counters.
local function disk_bytes(directory)
  local device <const> = assert(uv.fs_stat(directory)).dev
  local major <const>, minor <const> = device >> 8 & 0xfff, device & 0xff | device >> 12 & 0xfff00
  local counts <const> = read(("/sys/dev/block/%d:%d/stat"):format(major, minor))
  local sectors <const> = counts and counts:match("^" .. ("%s*%d+"):rep(6) .. "%s+(%d+)")
  return sectors and math.tointeger(tonumber(sectors)) * SECTOR_BYTES or 0
end

--- Returns the CPU time and the bytes written so far. Pass the result to `usage.since`.
-- @param pids a list of process ids
-- @param directory a directory on the disk to measure
function M.of(pids, directory)
  local sum = { pids = pids, directory = directory, cpu_s = 0, disk_bytes = disk_bytes(directory) }
  for _, pid in ipairs(pids) do sum.cpu_s = sum.cpu_s + cpu_seconds(pid) end
  return sum
end

--- Returns the CPU seconds used and the bytes written since `usage.of` returned `before`.
function M.since(before)
  local now = M.of(before.pids, before.directory)
  return { cpu_s = now.cpu_s - before.cpu_s, disk_bytes = now.disk_bytes - before.disk_bytes }
end

return M
