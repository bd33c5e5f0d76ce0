--- Reserves ports for the commands of one run of `kvserver --test`, or for the nodes of another server.
--
--     local ports <close> = free_ports.reserve(8)  --> { 20016, 20017, ... }
--
-- The ports lie outside the range from which the kernel takes the ports of the cluster and of outgoing connections. A
-- run owns a block of them as long as it holds the UDP port after the block, so no other run gets the same block.
-- All blocks have the same size, so that they cannot overlap. A run that needs more ports takes several blocks.
local mistake = require "kvserver.base.mistake"
local uv = require "luv"

local M = {}

local LOWEST <const>, HIGHEST <const> = 10000, 65535
local BLOCK_PORTS <const> = 8
local RANGE_MIN <const> = 1000
local LISTING_MS <const> = 2000 -- the kernel needs many milliseconds to list the sockets, so a listing serves this long

local listing, listed_ms
local last_block = math.tointeger(uv.os_getpid()) * 101 -- processes with similar ids begin far apart

local Reservation = {}

function Reservation:__close()
  for _, guard in ipairs(self.guards) do guard:close() end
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

-- Returns the socket that holds the block from `start` on, or nil if the block is not free.
local function take_block(start, used)
  for port = start, start + BLOCK_PORTS - 1 do
    if used[port] then return nil end
  end
  local guard <const> = uv.new_udp()
  if guard:bind("127.0.0.1", start + BLOCK_PORTS) then return guard end
  guard:close()
  return nil
end

--- Reserves ports. The first eight are consecutive.
-- @tparam integer count
-- @treturn {integer,...} a `<close>` value
function M.reserve(count)
  local first <const>, last <const> = range()
  local used <const>, blocks_count <const> = ports_in_use(), (last - first + 1) // (BLOCK_PORTS + 1)
  local ports <const> = setmetatable({ guards = {} }, Reservation)
  for _ = 1, blocks_count do
    last_block = last_block + 1
    local start <const> = first + last_block % blocks_count * (BLOCK_PORTS + 1)
    local guard <const> = take_block(start, used)
    if guard then
      table.insert(ports.guards, guard)
      for offset = 0, math.min(BLOCK_PORTS, count - #ports) - 1 do table.insert(ports, start + offset) end
      if #ports == count then return ports end
    end
  end
  local _ <close> = ports
  mistake.raise(("found no %d free ports between %d and %d"):format(count, first, last))
end

return M
