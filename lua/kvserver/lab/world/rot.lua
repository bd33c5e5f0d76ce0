--- Flips bits in the files of a real node that is down.
local files = require "kvserver.base.files"

local M = {}

local BLOCK_BYTES <const> = 65536
local BITS <const> = 8

-- Returns the size of a file, not counting the trailing zeros (preallocated space).
local function used_bytes(file)
  local size = assert(file:seek "end")
  while size > 0 do
    local from <const> = math.max(0, size - BLOCK_BYTES)
    assert(file:seek("set", from))
    local after <const> = assert(file:read(size - from)):match "^.*[^\0]()"
    if after then return from + after - 1 end
    size = from
  end
  return 0
end

local function flip_bit(path, random)
  local file <close> = assert(io.open(path, "r+b"))
  local used <const> = used_bytes(file)
  if used == 0 then return false end
  local offset <const>, bit <const> = random(used) - 1, random(BITS) - 1
  assert(file:seek("set", offset))
  local byte <const> = assert(file:read(1)):byte()
  assert(file:seek("set", offset))
  assert(file:write(string.char(byte ~ (1 << bit))))
  assert(file:close())
  return true
end

--- Flips a random bit in a file of a data directory, except in preallocated space.
-- @tparam string directory
-- @tparam ?string pattern a Lua pattern that matches the path of the file, relative to the directory; nil: any file
-- @tparam function random a random number generator (see kvserver.sim.prng)
-- @treturn ?string the relative path of the file; nil if no file matches
function M.flip(directory, pattern, random)
  local candidates = {}
  for _, path in ipairs(files.list(directory)) do
    if path ~= "LOCK" and (not pattern or path:find(pattern)) then candidates[#candidates + 1] = path end
  end
  while #candidates > 0 do
    local path <const> = table.remove(candidates, random(#candidates))
    if flip_bit(directory .. "/" .. path, random) then return path end
  end
  return nil
end

return M
