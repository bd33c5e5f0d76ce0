--- Reserves ports for the commands of one run of `kvserver --test`, or for the nodes of another server.
--
--     local ports <close> = free_ports.reserve(8)  --> { 20016, 20017, ... }
--
-- The ports lie outside the range from which the kernel takes the ports of the cluster and of outgoing connections. A
-- run owns a block of them as long as it holds the UDP port after the block, so no other run gets the same block.
local mistake = require "kvserver.base.mistake"
local uv = require "luv"

local M = {}

local LOWEST <const>, HIGHEST <const> = 10000, 65535
local RANGE_MIN <const> = 1000
local LISTING_MS <const> = 2000 -- the kernel needs many milliseconds to list the sockets, so a listing serves this long

local listing, listed_ms
local last_block = math.tointeger(uv.os_getpid()) * 101 -- processes with similar ids begin far apart

local Block = {}

function Block:__close()
  self.guard:close()
end

-- Returns the first and the last port that runs may take.
local function range()
  local file <close> = io.open "/proc/sys/net/ipv4/ip_local_port_range"
  local low <const>, high <const> = (file and file:read "a" or "32768 60999"):match "(%d+)%s+(%d+)"
  if low - LOWEST >= RANGE_MIN then return LOWEST, low - 1 end
  if HIGHEST - high >= RANGE_MIN then return high + 1, HIGHEST end
  return LOWEST, HIGHEST
end

-- Returns the set of ports that have a socket. That includes closed connections, whose ports stay blocked for a minute.
local function ports_in_use()
  if listing and uv.now() - listed_ms < LISTING_MS then return listing end
  local used <const> = {}
  for _, name in ipairs { "tcp", "tcp6", "udp", "udp6" } do
    local file <close> = io.open("/proc/net/" .. name)
    for digits in (file and file:read "a" or ""):gmatch "\n *%d+: %x+:(%x+)" do used[tonumber(digits, 16)] = true end
  end
  listing, listed_ms = used, uv.now()
  return used
end

--- Reserves ports.
-- @tparam integer count
-- @treturn {integer,...} a `<close>` value
function M.reserve(count)
  local first <const>, last <const> = range()
  local used <const>, blocks_count <const> = ports_in_use(), (last - first + 1) // (count + 1)
  for _ = 1, blocks_count do
    last_block = last_block + 1
    local start <const> = first + last_block % blocks_count * (count + 1)
    local block <const> = {}
    for port = start, start + count - 1 do block[#block + 1] = not used[port] and port or nil end
    if #block == count then
      block.guard = uv.new_udp()
      if block.guard:bind("127.0.0.1", start + count) then return setmetatable(block, Block) end
      block.guard:close()
    end
  end
  mistake.raise(("found no %d free ports in a row between %d and %d"):format(count, first, last))
end

return M
