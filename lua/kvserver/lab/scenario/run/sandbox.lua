--- Makes Lua code in simulated worlds deterministic: replaces the global functions whose results depend on the machine,
-- such as os.time, math.random and pairs.
--
--     sandbox.enter { now_ms = function() return world:now() end, seed = 7 }
--     ...
--     sandbox.leave()
--
-- Between `enter` and `leave`,
--
--   * os.time, os.clock and os.date use virtual time (os.time begins at EPOCH_S); math.random is seeded;
--   * pairs and next return keys in a fixed order: numbers ascending, strings by their bytes, false, true, then all
--     other keys by their object number;
--   * tostring, print and string.format show object numbers instead of addresses.
--
-- Objects are numbered from 1. A thread gets its number when it is created, a table when it gets a metatable. Functions
-- and other tables get their number when they are first printed or used as a key in a loop. So if two such objects get
-- their numbers in the same loop, their order is not deterministic.
--
-- In the sandbox, a loop with pairs takes 1.5 times as long for an array, 4 times as long for a few named fields, and
-- up to 30 times as long for other tables.
--
-- Code that has stored the original functions in local variables is not affected. If code has stored the replacements,
-- then after `leave` they behave like the original functions.
local reveal = require("kvserver.scenario.verbs.results").reveal
local sim = require "kvserver.sim"

local M = {}

local EPOCH_S <const> = 946684800 -- 2000-01-01 00:00 UTC
local MS_PER_S <const> = 1000

-- The original functions.
local next <const>, pairs <const>, tostring <const>, print <const> = next, pairs, tostring, print
local format <const>, gsub <const>, sort <const> = string.format, string.gsub, table.sort
local setmetatable <const>, create <const> = setmetatable, coroutine.create
local time <const>, clock <const>, date <const> = os.time, os.clock, os.date
local random <const>, randomseed <const> = math.random, math.randomseed
local rawget <const>, select <const>, type <const> = rawget, select, type
local getmetatable <const> = debug.getmetatable -- unlike the global function, this one ignores __metatable
local quick_walk <const>, have_address <const> = sim.walk, sim.have_address

local current -- the state of the sandbox; nil if the sandbox is not active

-- ---- errors ----

local function finish(name, ok, ...)
  if ok then return ... end
  local why = ...
  if type(why) ~= "string" or not why:find("^bad argument") then error(why, 0) end
  error(gsub(why, "'%?'", "'" .. name .. "'", 1), 2)
end

-- Calls the original of a replaced function. The replacement must use a tail call, so that an error about a bad
-- argument reports the line in which the script called the replacement.
local function guarded(name, f, ...)
  return finish(name, pcall(f, ...))
end

-- ---- object numbers ----

local HAS_ADDRESS <const> = { table = true, ["function"] = true, thread = true, userdata = true }

local function number_of(object)
  local seen <const> = current.seen
  local number = seen[object]
  if not number then
    number = current.count + 1
    current.count = number
    seen[object] = number
  end
  return number
end

local function numbering_setmetatable(object, metatable)
  if current and type(object) == "table" then number_of(object) end
  if getmetatable(object) then
    reveal(object)
  elseif type(object) == "table" and type(metatable) == "table" then
    return setmetatable(object, metatable) -- this cannot fail
  end
  return guarded("setmetatable", setmetatable, object, metatable)
end

local function numbering_create(f)
  if type(f) ~= "function" then return guarded("create", create, f) end
  local thread <const> = create(f)
  if current then number_of(thread) end
  return thread
end

-- ---- addresses ----

local function numbered_tostring(...)
  local value <const> = ...
  if not current or not HAS_ADDRESS[type(value)] then return guarded("tostring", tostring, ...) end
  local metatable <const> = getmetatable(value)
  if metatable and metatable.__tostring then
    local text <const> = tostring(value)
    return type(value) == "userdata" and gsub(text, "0x%x+", format("0x%08x", number_of(value))) or text
  end
  local name <const> = metatable and metatable.__name
  return (type(name) == "string" and name or type(value)) .. ": " .. number_of(value)
end

-- Replaces string.format. %s uses the replaced tostring, and %p writes the number of an object instead of its address.
local function numbered_format(...)
  if not current or not have_address(...) then return guarded("format", format, ...) end
  local arguments, i = table.pack(select(2, ...)), 0
  local text <const> = gsub((...), "(%%[^%a%%]*)([%a%%])", function(flags, conversion)
    if conversion == "%" then return nil end
    i = i + 1
    if not HAS_ADDRESS[type(arguments[i])] then return nil end
    if conversion == "s" then arguments[i] = numbered_tostring(arguments[i]) end
    if conversion ~= "p" then return nil end
    arguments[i] = format("0x%08x", number_of(arguments[i]))
    return flags .. "s"
  end)
  return guarded("format", format, text, table.unpack(arguments, 1, arguments.n))
end

local function numbered_print(...)
  if not current or not have_address(...) then return print(...) end
  local arguments <const> = table.pack(...)
  for i = 1, arguments.n do arguments[i] = numbered_tostring(arguments[i]) end
  return print(table.unpack(arguments, 1, arguments.n))
end

-- ---- loops over tables ----

local function append(list, items)
  return table.move(items, 1, #items, #list + 1, list)
end

local function earlier(a, b)
  return number_of(a) < number_of(b)
end

local function append_others(list, strings, others)
  sort(strings)
  append(list, strings)
  if #others == 0 then return list end
  local objects = {}
  for _, truth in ipairs { false, true } do
    for _, key in ipairs(others) do
      if key == truth then list[#list + 1] = key end
    end
  end
  for _, key in ipairs(others) do
    if type(key) ~= "boolean" then
      number_of(key)
      objects[#objects + 1] = key
    end
  end
  sort(objects, earlier)
  return append(list, objects)
end

local NOTHING <const> = {}

local function add(list, key)
  if list == NOTHING then return { key } end
  list[#list + 1] = key
  return list
end

-- Returns a number n and a list, which describe the fixed order of a table's keys: first the integers 1 to n, then the
-- keys in the list.
local function keys_of(walked)
  local count, numbers, strings, others = 0, NOTHING, NOTHING, NOTHING
  for key in next, walked do
    if key == count + 1 then
      count = count + 1
    else
      local kind <const> = type(key)
      if kind == "string" then
        strings = add(strings, key)
      elseif kind == "number" then
        numbers = add(numbers, key)
      else
        others = add(others, key)
      end
    end
  end
  if numbers ~= NOTHING then
    for key = 1, count do numbers[#numbers + 1] = key end
    sort(numbers)
    return 0, append_others(numbers, strings, others)
  end
  if others ~= NOTHING then return count, append_others({}, strings, others) end
  if #strings > 1 then sort(strings) end
  return count, strings
end

local function refuse(value)
  error(format("bad argument #1 to 'for iterator' (table expected, got %s)", type(value)), 3)
end

local function ordered_pairs(...)
  local walked <const> = ...
  local metatable <const> = getmetatable(walked)
  if not current or metatable and metatable.__pairs then return guarded("pairs", pairs, ...) end
  if type(walked) ~= "table" then refuse(walked) end
  local quick <const> = quick_walk(walked)
  if quick then return quick == true and next or quick, walked, nil end
  local count <const>, rest <const> = keys_of(walked)
  local position = 0
  return function()
    while true do
      position = position + 1
      local key
      if position <= count then key = position else key = rest[position - count] end
      if key == nil then return nil end
      local value
      if metatable then value = rawget(walked, key) else value = walked[key] end
      if value ~= nil then return key, value end
    end
  end, walked, nil
end

local RANK <const> = { number = 1, string = 2, boolean = 3, table = 4, ["function"] = 4, thread = 4, userdata = 4 }

local function is_before(key, other)
  local rank <const>, other_rank <const> = RANK[type(key)], RANK[type(other)]
  if rank ~= other_rank then return rank < other_rank end
  if rank < RANK.boolean then return key < other end
  if rank == RANK.boolean then return other and not key end
  return earlier(key, other)
end

-- Returns the first key and its value. Does not sort the keys, because most calls of next(t) only test whether a table
-- is empty.
local function first_of(walked)
  local first
  for key in next, walked do
    if first == nil or is_before(key, first) then first = key end
  end
  local walk <const> = current.walks[walked]
  if walk then walk.is_old = true end
  if first == nil then return nil end
  if HAS_ADDRESS[type(first)] then number_of(first) end
  return first, rawget(walked, first)
end

-- Sorts the keys of a table, and stores their order for the next calls of `next` in the same loop.
local function new_walk(walked)
  local count, rest = keys_of(walked)
  local keys, positions = {}, {}
  for key = 1, count do keys[key] = key end
  append(keys, rest)
  for position, key in ipairs(keys) do positions[key] = position end
  local walk <const> = { keys = keys, positions = positions }
  current.walks[walked] = walk
  return walk
end

-- Returns the stored order of a table's keys, and the position of `key` in this order. If another loop has begun since
-- the order was stored, sorts the keys again, because there may be new keys. If the new order does not contain `key`,
-- returns the position of the last key that sorts before `key`.
local function walk_after(walked, key)
  local walk = current.walks[walked]
  local position = walk and walk.positions[key]
  if position and not (walk.is_old and rawget(walked, key) ~= nil) then return walk, position end
  walk = new_walk(walked)
  position = walk.positions[key]
  if position then return walk, position end
  position = 0
  while position < #walk.keys and not is_before(key, walk.keys[position + 1]) do position = position + 1 end
  return walk, position
end

local function ordered_next(...)
  local walked <const>, key <const> = ...
  if key == nil then reveal(walked) end
  if not current or type(walked) ~= "table" then return guarded("next", next, ...) end
  if key == nil then return first_of(walked) end
  local walk <const>, last_position <const> = walk_after(walked, key)
  for position = last_position + 1, #walk.keys do
    local value <const> = rawget(walked, walk.keys[position])
    if value ~= nil then return walk.keys[position], value end
  end
  current.walks[walked] = nil
  return nil
end

-- ---- time and random numbers ----

local function virtual_time(...)
  if not current or (...) ~= nil then return guarded("time", time, ...) end
  return EPOCH_S + current.now_ms() // MS_PER_S | 0
end

local function virtual_clock()
  return current and current.now_ms() / MS_PER_S or clock()
end

local function virtual_date(pattern, at)
  if current and at == nil then at = virtual_time() end
  return guarded("date", date, pattern or "%c", at)
end

local function draw_bits()
  return current.draw(0, 0xffffffff) << 32 | current.draw(0, 0xffffffff)
end

local function draw_between(low, high)
  if high - low >= 0 and high - low < math.maxinteger // 2 then return current.draw(low, high) end
  local number
  repeat number = draw_bits() until number >= low and number <= high
  return number
end

local function seeded_random(...)
  local arguments <const> = select("#", ...)
  if not current or arguments > 2 then return guarded("random", random, ...) end
  if arguments == 0 then return current.draw() end
  local low, high = 1, ...
  if arguments == 2 then low, high = ... end
  low, high = math.tointeger(tonumber(low)), math.tointeger(tonumber(high))
  if arguments == 1 and high == 0 then return draw_bits() end
  if not low or not high or low > high then return guarded("random", random, ...) end -- raises the error
  return draw_between(low, high)
end

local function seeded_randomseed(...)
  if not current then return guarded("randomseed", randomseed, ...) end
  local seed = ...
  if select("#", ...) == 0 then seed = draw_bits() end
  local whole <const> = math.tointeger(seed)
  if type(seed) ~= "number" then return guarded("randomseed", randomseed, seed) end -- raises the error
  current.draw = sim.prng(whole or string.unpack("j", string.pack("n", seed)))
end

-- ---- entering and leaving ----

local REPLACED <const> = {
  { _G, "pairs", ordered_pairs }, { _G, "next", ordered_next }, { _G, "tostring", numbered_tostring },
  { _G, "print", numbered_print }, { _G, "setmetatable", numbering_setmetatable },
  { coroutine, "create", numbering_create }, { string, "format", numbered_format },
  { os, "time", virtual_time }, { os, "clock", virtual_clock }, { os, "date", virtual_date },
  { math, "random", seeded_random }, { math, "randomseed", seeded_randomseed },
}

local function replace()
  local before = {}
  for i, entry in ipairs(REPLACED) do
    local holder <const>, name <const>, replacement <const> = table.unpack(entry)
    before[i] = rawget(holder, name)
    holder[name] = replacement
  end
  return before
end

--- Creates the state of a sandbox: its clock, its random numbers and its object numbers.
-- @tparam table options now_ms (a function that returns the virtual time in milliseconds), seed (an integer)
-- @treturn table the argument of `visit`
function M.new(options)
  local now_ms <const>, seed <const> = options.now_ms, math.tointeger(options.seed)
  if type(now_ms) ~= "function" then error("now_ms: expected a function", 3) end
  if not seed then error("seed: expected an integer", 3) end
  return {
    now_ms = now_ms, draw = sim.prng(seed), seen = setmetatable({}, { __mode = "k" }), count = 0,
    walks = setmetatable({}, { __mode = "k" }),
  }
end

--- Replaces the global functions. Raises an error if the sandbox is already active.
-- @tparam table options the argument of `new`
function M.enter(options)
  if current then error("the sandbox is already active", 2) end
  M.visit(M.new(options))
end

local VISIT <const> = setmetatable({}, { __close = function() M.leave() end })

--- Replaces the global functions, and continues with an earlier state. Does nothing if a sandbox is active.
-- @tparam table state a result of `new`
-- @return a `<close>` value that undoes this call
function M.visit(state)
  if current then return nil end
  state.before = replace()
  current = state
  return VISIT
end

--- Restores the original global functions. Does nothing if the sandbox is not active.
function M.leave()
  if not current then return end
  for i, entry in ipairs(REPLACED) do entry[1][entry[2]] = current.before[i] end
  current = nil
end

--- Gives `pairs` its fixed order outside the sandbox, for the top level of a scenario file.
-- @tparam boolean is_virtual true: os.time, os.clock and os.date also begin where they do in the sandbox. Each call
-- takes a millisecond, so that a loop that waits for the clock ends
-- @treturn function undoes this call
function M.enter_file(is_virtual)
  local calls, is_active = -1, true
  local state <const> = M.new { seed = 0, now_ms = function()
    calls = calls + 1
    return calls
  end }
  local before <const> = {}
  for _, entry in ipairs(REPLACED) do
    local holder <const>, name <const>, replacement <const> = table.unpack(entry)
    if name == "pairs" or is_virtual and holder == os then
      before[entry] = holder[name]
      holder[name] = function(...)
        if current or not is_active or name == "pairs" and type((...)) ~= "table" then return replacement(...) end
        current = state
        local _ <close> = setmetatable({}, { __close = function() current = nil end })
        return replacement(...)
      end
    end
  end
  return function()
    is_active = false
    for entry, original in next, before do entry[1][entry[2]] = original end
  end
end

--- Calls a function with the original global functions. Restores the replacements when the function returns.
-- @tparam function f may yield
-- @param ... the arguments of f
-- @return the results of f
function M.outside(f, ...)
  local inside <const> = current
  M.leave()
  local results <const> = table.pack(f(...))
  if inside then
    inside.before = replace()
    current = inside
  end
  return table.unpack(results, 1, results.n)
end

--- Returns whether the global functions are replaced.
-- @treturn boolean
function M.entered()
  return current ~= nil
end

return M
