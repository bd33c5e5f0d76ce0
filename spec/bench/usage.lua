--- Measures the CPU time and the memory of processes.
--
--     local before = usage.cpu_s(pids)
--     local now_mb, peak_mb = usage.memory_mb(pids[1])
local files = require "kvserver.base.files"

local M = {}

local TICKS_PER_SECOND <const> = 100 -- /proc reports CPU time in ticks

local function read(pid, name)
  local file <close> = io.open(("/proc/%d/%s"):format(pid, name))
  return file and file:read "a" or ""
end

--- Returns the children of a process, such as the worker of nginx.
-- @tparam integer pid
-- @treturn {integer,...}
function M.children(pid)
  local pids <const> = {}
  for child in read(pid, ("task/%d/children"):format(pid)):gmatch "%d+" do pids[#pids + 1] = math.tointeger(child) end
  return pids
end

--- Returns the CPU time of processes and their running children: all threads, in the program and in the kernel.
-- @tparam {integer,...} pids
-- @treturn number seconds
function M.cpu_s(pids)
  local sum = 0
  for _, pid in ipairs(pids) do
    -- The fields 14 and 15. The pattern skips the name in field 2, which can contain spaces.
    local user <const>, system <const> = read(pid, "stat"):match("^.*%) %S" .. (" %S+"):rep(10) .. " (%d+) (%d+)")
    if user then sum = sum + (user + system) / TICKS_PER_SECOND + M.cpu_s(M.children(pid)) end
  end
  return sum
end

--- Returns the CPU time of the running threads of a process. Unlike `cpu_s`, it is not rounded to ticks of 10 ms.
-- @tparam integer pid
-- @treturn number milliseconds
function M.exact_cpu_ms(pid)
  local sum_ns = 0
  for _, thread in ipairs(files.names(("/proc/%d/task"):format(pid))) do
    sum_ns = sum_ns + (read(pid, ("task/%s/schedstat"):format(thread)):match "^%d+" or 0)
  end
  assert(sum_ns > 0, ("/proc has no schedstat for the process %d"):format(pid))
  return sum_ns / 1e6
end

--- Returns how many bytes a process has written to files, pipes and sockets.
-- @tparam integer pid
-- @treturn integer 0 if the process has ended
function M.written_bytes(pid)
  return math.tointeger(read(pid, "io"):match "wchar: (%d+)" or 0)
end

--- Returns the CPU time of the children of a process that have ended.
-- @tparam integer pid
-- @treturn number seconds
function M.ended_children_cpu_s(pid)
  local user <const>, system <const> = read(pid, "stat"):match("^.*%) %S" .. (" %S+"):rep(12) .. " (%d+) (%d+)")
  return (user + system) / TICKS_PER_SECOND
end

--- Returns the resident memory of a process, without its children, in millions of bytes.
-- @tparam integer pid
-- @treturn ?number the current size; nil if the process has ended
-- @treturn ?number the kernel's high-water mark
function M.memory_mb(pid)
  local peak <const>, now <const> = read(pid, "status"):match "VmHWM:%s*(%d+) kB.*VmRSS:%s*(%d+) kB"
  return now and now * 1024 / 1e6, peak and peak * 1024 / 1e6
end

return M
