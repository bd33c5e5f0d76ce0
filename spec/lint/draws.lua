--- Checks that no C expression draws two random numbers in an order that the compiler chooses: `kvserver
-- spec/lint/draws.lua src` prints each line that does, and exits with 1 if it finds such a line.
--
-- C leaves open in which order arguments, operands and initializers are evaluated, and gcc and clang choose different
-- orders. So with `f(draw(), draw())`, the run of a seed would depend on the compiler. A function draws if it calls one
-- that does. Calls through pointers are not followed.

local walk = require "spec.lint.walk"

local FIND <const> = ("find '%s' -type f -name '*.[ch]'"):format((arg[1] or "src"):gsub("/$", ""))
local CONDITIONS <const> = { ["if"] = true, ["while"] = true, ["for"] = true, switch = true }
local ORDERS <const> = { ["&&"] = true, ["||"] = true, ["?"] = true, [":"] = true } -- the left side comes first

-- Returns the text of a file without its comments and literals, but with all its line ends.
local function code_of(path)
  local file <close> = assert(io.open(path))
  local text <const> = file:read("a"):gsub("\\[^\n]", ""):gsub("'.'", ""):gsub('"[^"\n]*"', "")
  return (text:gsub("/%*.-%*/", function(comment) return (comment:gsub("[^\n]", "")) end))
end

-- A static function is known as "PATH NAME", because other files can use the same name.
local codes <const>, is_static <const>, callers <const>, draws <const> = {}, {}, {}, {}

local function function_of(path, name)
  return is_static[path .. " " .. name] and path .. " " .. name or name
end

local function mark(drawing)
  if draws[drawing] then return end
  draws[drawing] = true
  for _, caller in ipairs(callers[drawing] or {}) do mark(caller) end
end

local function read_calls(path)
  for head, name, body in codes[path]:gmatch "%f[^\n%z](%a[^\n(]-)([%w_]+)%b() (%b{})" do
    if head:find "^static" and path:find "%.c$" then is_static[path .. " " .. name] = true end
    for called in body:gmatch "%f[%w_]([%w_]+)%(" do
      local callee <const> = function_of(path, called)
      callers[callee] = callers[callee] or {}
      table.insert(callers[callee], function_of(path, name))
    end
  end
end

-- Returns the set of the numbers of the lines that have a second draw. For each open bracket, a group records whether
-- there is a draw in one of its items so far, in an item before the current one, and in the current operand.
local function lines_with_second_draw(path)
  local groups <const>, lines <const>, line = { {} }, {}, 1
  for word, sign in codes[path]:gmatch "([%w_]*) ?([^%w_ ]?[&|]?)" do
    local group <const> = groups[#groups]
    if sign:find "^\n" then
      line = line + 1
    elseif sign:find "^[({[]" then
      local is_draw <const> = sign:find "^%(" and draws[function_of(path, word)]
      table.insert(groups, { is_draw = is_draw, is_statement = CONDITIONS[word] })
    elseif sign:find "^[]})]" and #groups > 1 then
      table.remove(groups)
      local outer <const> = groups[#groups]
      if group.is_statement then
        outer.in_earlier_item, outer.in_operand, outer.in_item = false, false, false
      elseif group.is_draw or group.in_item then
        if #groups > 1 and (outer.in_earlier_item or outer.in_operand) then lines[line] = true end
        outer.in_operand, outer.in_item = true, true
      end
    elseif sign == ";" then
      groups[#groups] = { is_statement = true }
    elseif sign == "," then
      group.in_earlier_item, group.in_operand = group.in_item, false
    elseif ORDERS[sign] then
      group.in_operand = false
    end
  end
  return lines
end

for _, path in ipairs(walk.paths(FIND)) do
  codes[path] = code_of(path)
  read_calls(path)
end
mark "machine_random"
mark "prng_next"

local offences <const> = {}
for path in pairs(codes) do offences[path] = lines_with_second_draw(path) end

local function check(path, _, number)
  return offences[path][number] and "expected a statement of its own for each random number" or nil
end

walk.run { find = FIND, check = check }
