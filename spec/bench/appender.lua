--- Appends to a file like a write-ahead log, and syncs the file after each append. Prints the median duration of an
-- append in microseconds. Usage: `kvserver appender.lua FILE BYTES SECONDS`. The file is filled with zeros first, so
-- that the appends do not change its size. The appends begin with SIGUSR1, so that several appenders run together.
local task = require "kvserver.task"
local uv = require "luv"

local FILE_BYTES <const> = 16 << 20
local PAGE_BYTES <const> = 4096
local MODE <const> = 384 -- rw-------

local path <const>, bytes <const>, seconds <const> = arg[1], math.tointeger(tonumber(arg[2])), tonumber(arg[3])
local file <const> = assert(uv.fs_open(path, "a", MODE))
local zeros <const> = ("\0"):rep(PAGE_BYTES)
for _ = uv.fs_fstat(file).size + 1, FILE_BYTES, PAGE_BYTES do assert(uv.fs_write(file, zeros)) end
assert(uv.fs_fsync(file))
local log <const>, go <const> = assert(uv.fs_open(path, "r+", MODE)), task.event()
uv.new_signal():start("sigusr1", function() go:set() end)
print "ready"
io.stdout:flush()
assert(go:wait(60000), "expected SIGUSR1")

local piece <const> = ("x"):rep(bytes)
local durations, offset = {}, 0
local end_ns <const> = uv.hrtime() + seconds * 1000000000
repeat
  local start_ns = uv.hrtime()
  assert(uv.fs_write(log, piece, offset))
  assert(uv.fs_fdatasync(log))
  local now_ns = uv.hrtime()
  durations[#durations + 1] = now_ns - start_ns
  offset = (offset + bytes) % (FILE_BYTES - bytes)
until now_ns >= end_ns

-- After a slow request, wrk adds samples for the requests that it could not send meanwhile. The same is done here, so
-- that the two medians can be compared.
local mean_ns <const> = seconds * 1000000000 // #durations
for i = 1, #durations do
  for missed_ns = durations[i] - mean_ns, mean_ns + 1, -mean_ns do durations[#durations + 1] = missed_ns end
end
table.sort(durations)
print(("p50_us=%d"):format(durations[#durations // 2 + 1] // 1000))
os.exit(true)
