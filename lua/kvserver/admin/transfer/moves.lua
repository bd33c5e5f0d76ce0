--- Decides when an undo may overwrite or delete a key, so that no moved value is missing from both places.
--
--     local postponed <close> = moves.open()
--     postponed:add { { fate = moves.POSTPONED, key = "b", ... } }
--     postponed:resolve(work, value_of, print)
--
-- A MOVE is a log entry that both deletes and writes keys. Afterwards, the written keys may have the only copies of the
-- deleted values. If such a value does not come back, it is LOST, and the keys that may CARRY it must stay.
--
-- A NOTE describes one key:
--
--     fate           RESTORED (it has or gets its earlier state at once), STAYS or POSTPONED
--     key, modified  its present version
--     held           the hash of the permanent value that it has and keeps; otherwise 0
--     offset, size, flags   its earlier entry; the offset is -1 if the undo deletes the key
--     trail          its changes by moves, as the joined results of `trace`
local queue = require "kvserver.admin.transfer.queue"

local M = { RESTORED = 1, STAYS = 2, POSTPONED = 3 }

local NOTE <const>, TRACE <const> = "<Bs4i8i8i8i8s1s4", "<i8Bi8"

--- Encodes a change for a trail.
-- @tparam integer index
-- @tparam boolean deletes
-- @tparam integer hash of the value that it writes or deletes
-- @treturn string
function M.trace(index, deletes, hash)
  return TRACE:pack(index, deletes and 1 or 0, hash)
end

local function each_trace(trail)
  local at = 1
  return function()
    if at > #trail then return nil end
    local index, deletes, hash
    index, deletes, hash, at = TRACE:unpack(trail, at)
    return index, deletes == 1, hash
  end
end

-- ---- lost values ----

-- `lost` maps the index of a move to the set of the hashes of its lost values. Adds to it the values that were deleted
-- from this key, if it `stays` or has got them from such a move. Returns whether the key was last written by such a
-- move, whether it has got a lost value there, and whether `lost` has grown.
local function follow(note, lost, stays)
  local is_from_move, has_lost_value, has_grown = false, false, false
  for index, deletes, hash in each_trace(note.trail) do
    if not deletes then
      is_from_move, has_lost_value = is_from_move or lost[index] ~= nil, has_lost_value or (lost[index] or {})[hash]
    else
      if (stays or is_from_move) and hash ~= note.held then
        lost[index] = lost[index] or {}
        has_grown, lost[index][hash] = has_grown or not lost[index][hash], true
      end
      is_from_move, has_lost_value = false, false
    end
  end
  return is_from_move, has_lost_value, has_grown
end

-- Returns whether a key may carry a lost value, and whether `lost` has grown.
local function carries(note, lost, stays)
  local is_from_move <const>, has_lost_value <const>, has_grown <const> = follow(note, lost, stays)
  if note.fate ~= M.POSTPONED or not (has_lost_value or note.offset < 0 and is_from_move) then
    return false, has_grown
  end
  return true, select(3, follow(note, lost, true)) or has_grown
end

local Moves = {}
Moves.__index = Moves

--- Creates an empty list of notes.
-- @return the list, a `<close>` value
function M.open()
  return setmetatable({ groups = queue.new() }, Moves)
end

function Moves:__close()
  local _ <close> = self.groups
end

--- Adds notes.
-- @tparam {table,...} notes
function Moves:add(notes)
  local texts <const> = {}
  for i, note in ipairs(notes) do
    texts[i] = NOTE:pack(note.fate, note.key, note.modified, note.held, note.offset, note.size, note.flags or "",
      note.trail)
  end
  self.groups:push(table.concat(texts))
end

local function each_note(self, visit)
  for group in self.groups:texts() do
    local at = 1
    while at <= #group do
      local fate, key, modified, held, offset, size, flags, trail
      fate, key, modified, held, offset, size, flags, trail, at = NOTE:unpack(group, at)
      visit {
        fate = fate, key = key, modified = modified, held = held, offset = offset, size = size,
        flags = flags ~= "" and flags or nil, trail = trail,
      }
    end
  end
end

-- Returns the values that are lost if the keys stay for which `stays` is true. A key that carries such a value stays,
-- too, and can be the source of an earlier move. So the search repeats until it finds no further value.
local function find_lost(self, stays)
  local lost <const> = {}
  repeat
    local has_grown = false
    each_note(self, function(note) has_grown = select(2, carries(note, lost, stays(note))) or has_grown end)
  until not has_grown
  return lost
end

-- ---- the order of the writes ----

local function is_overwritten_source(note)
  for _, deletes in each_trace(note.trail) do
    if deletes then return note.offset >= 0 end
  end
  return false
end

-- Returns a function that gives the same id to the waiting keys that are connected by equal values (union-find).
local function find_cycles(self, waiting)
  local parents <const> = {}
  local function root(hash) return not parents[hash] and hash or root(parents[hash]) end
  local function id_of(note) return root((select(3, each_trace(note.trail)()))) end
  each_note(self, function(note)
    for _, _, hash in each_trace(waiting[note.key] and note.trail or "") do
      local a <const>, b <const> = root(hash), id_of(note) -- hashes are random, so their order keeps the trees flat
      if a ~= b then parents[math.min(a, b)] = math.max(a, b) end
    end
  end)
  return id_of
end

--- Adds the steps for the postponed keys to a plan. The sources that must be overwritten come first. Each waits until
-- the value that it carries is back at its own source. Those that wait for each other, as after a swap, are one
-- step. The version of a source that already has its value again is a condition for the key that carries this value.
-- @param work see kvserver.admin.transfer.plan
-- @tparam function value_of gets a note, and returns the earlier value of its key
-- @tparam function on_kept gets each key that must stay
function Moves:resolve(work, value_of, on_kept)
  local lost <const> = find_lost(self, function(note) return note.fate == M.STAYS end)
  local holders <const>, waiting <const> = {}, {} -- `holders` is indexed by a move's index, mixed with a hash
  each_note(self, function(note)
    for index, deletes, hash in each_trace(note.trail) do
      if deletes and hash == note.held then holders[index ~ hash] = { key = note.key, modified = note.modified } end
    end
    if note.fate ~= M.POSTPONED then return end
    if carries(note, lost) then return on_kept(note.key) end
    waiting[note.key] = is_overwritten_source(note) or nil
  end)
  local function add_writes(writes, note)
    for index, deletes, hash in each_trace(note.trail) do
      writes[#writes + 1] = not deletes and holders[index ~ hash] or nil
    end
    local value <const> = value_of(note)
    table.insert(writes,
      { key = note.key, modified = note.modified, value = value, deletes = not value, flags = note.flags })
    return writes
  end
  while next(waiting) do
    local missing <const>, has_progress = find_lost(self, function(note) return waiting[note.key] end), false
    work:fence()
    each_note(self, function(note)
      if not waiting[note.key] or carries(note, missing, true) then return end
      waiting[note.key], has_progress = nil, true
      work:step(add_writes({}, note))
    end)
    if not has_progress then
      local cycle_of <const>, cycles <const> = find_cycles(self, waiting), {}
      each_note(self, function(note)
        local id <const> = waiting[note.key] and cycle_of(note)
        if id then cycles[id] = add_writes(cycles[id] or {}, note) end
      end)
      for _, writes in pairs(cycles) do work:step(writes) end
      break
    end
  end
  work:fence()
  each_note(self, function(note)
    if note.fate ~= M.POSTPONED or is_overwritten_source(note) or carries(note, lost) then return end
    work:step(add_writes({}, note))
  end)
end

return M
