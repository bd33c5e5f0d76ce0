--- Stores the active network and disk faults of real nodes, and sends them to the nodes. When a node restarts, its
-- faults are sent to it again. The faults of a link are applied by the sending node.
local files = require "kvserver.base.files"

local M = {}

local Faults = {}
Faults.__index = Faults

--- Creates a table of active faults, which is empty at first.
-- @tparam function send (id, name, ...) sends a fault command to a node, if the node is running. The command stands for
-- the method `fault_NAME` of kvserver.server, and has the same arguments
-- @return the table
function M.new(send)
  return setmetatable({ send = send, links = {}, disks = {} }, Faults)
end

local function direction(self, from, to)
  local of_node = self.links[from]
  if not of_node then
    of_node = {}
    self.links[from] = of_node
  end
  of_node[to] = of_node[to] or { cut = false, options = {}, held = false, drops = {} }
  return of_node[to]
end

local function whole_ms(ms)
  return ms and math.ceil(ms)
end

local function send_link(self, from, to)
  local link <const> = self.links[from][to]
  local options <const> = link.options
  self.send(from, "link", to, {
    cut = link.cut, delay_ms = whole_ms(options.delay), jitter_ms = whole_ms(options.jitter), drop = options.drop,
    dup = options.dup, reorder = options.reorder,
  })
end

function Faults:cut(from, to)
  direction(self, from, to).cut = true
  send_link(self, from, to)
end

--- Reconnects a link that `cut` has cut. The faults that `link` has set stay active.
function Faults:reconnect(from, to)
  local link <const> = direction(self, from, to)
  if not link.cut then return end
  link.cut = false
  send_link(self, from, to)
end

--- Sets the faults of the link from one node to another.
-- @tparam string from
-- @tparam string to
-- @tparam ?table options delay and jitter in milliseconds; drop, dup and reorder as probabilities. nil means no faults
function Faults:link(from, to, options)
  direction(self, from, to).options = options or {}
  send_link(self, from, to)
end

--- Drops the next message from one node to another. If `from` is down, drops the first such message after `from`
-- has started.
-- @tparam string from
-- @tparam string to
-- @tparam ?string kind the type of the message, such as "append"; nil: any message
-- @tparam boolean is_running whether `from` is running
function Faults:drop_next(from, to, kind, is_running)
  if is_running then return self.send(from, "drop_next", to, kind or "any", 1) end
  table.insert(direction(self, from, to).drops, kind or "any")
end

function Faults:hold(from, to)
  direction(self, from, to).held = true
  self.send(from, "hold", to)
end

function Faults:release(from, to)
  direction(self, from, to).held = false
  self.send(from, "release", to)
end

--- Sets the faults of a disk.
-- @tparam string id
-- @tparam table state the fields full, slow_ms, fail_sync and torn_next. If a field is missing, its fault ends
function Faults:disk(id, state)
  local copy = {}
  for name, value in pairs(state) do copy[name] = value end
  copy.slow_ms = whole_ms(copy.slow_ms)
  self.disks[id] = next(copy) and copy or nil
  self.send(id, "disk", copy)
end

--- Removes the fault torn_next, which applies to only one power cut.
function Faults:torn(id)
  if self.disks[id] then self.disks[id].torn_next = nil end
end

--- Sends all active faults to a node that has just started.
-- @tparam string id
function Faults:apply(id)
  for to, link in pairs(self.links[id] or {}) do
    send_link(self, id, to)
    if link.held then self.send(id, "hold", to) end
    for _, kind in ipairs(link.drops) do self.send(id, "drop_next", to, kind, 1) end
    link.drops = {}
  end
  if self.disks[id] then self.send(id, "disk", self.disks[id]) end
end

-- ---- flipped bits in the files of a node that is down ----

local BLOCK_BYTES <const> = 65536
local BITS <const> = 8

-- Returns the size of a file, not counting the trailing zeros (preallocated space).
local function used_bytes(file)
  local size = file:seek "end"
  while size > 0 do
    local from <const> = math.max(0, size - BLOCK_BYTES)
    file:seek("set", from)
    local after <const> = file:read(size - from):match "^.*[^\0]()"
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
  file:seek("set", offset)
  local byte <const> = file:read(1):byte()
  file:seek("set", offset)
  assert(file:write(string.char(byte ~ (1 << bit))))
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
