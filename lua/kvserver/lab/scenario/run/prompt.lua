--- The Lua prompt of `--until`, which opens when the simulation stops. Statements can use:
--
--   c           the cluster of the scenario
--   step(n)     runs n events (default: 1) and prints them
--   trace(n)    prints the last n events (default: 20)
--   quit        ends the prompt and the scenario, as Ctrl-D does
local files = require "kvserver.base.files"
local locals = require "kvserver.base.inspect_code.locals"
local mistake = require "kvserver.base.mistake"
local script_file = require "kvserver.base.script_file"
local statement = require "kvserver.base.statement"
local uv = require "luv"

local M = {}

local TRACE_LINES <const> = 20

local function lines_of(text, count)
  local list = {}
  for line in text:gmatch("[^\n]+") do list[#list + 1] = line end
  return table.concat(list, "\n", math.max(1, #list - count + 1))
end

local function show(value, depth)
  if type(value) == "string" then return depth > 0 and ("%q"):format(value) or value end
  if type(value) ~= "table" or getmetatable(value) and getmetatable(value).__tostring then return tostring(value) end
  if depth > 2 then return "{...}" end
  local parts, names = {}, {}
  for i, item in ipairs(value) do parts[i] = show(item, depth + 1) end
  for name in pairs(value) do
    if type(name) == "string" then names[#names + 1] = name end
  end
  table.sort(names)
  for _, name in ipairs(names) do parts[#parts + 1] = ("%s = %s"):format(name, show(value[name], depth + 1)) end
  return "{" .. table.concat(parts, depth == 0 and ",\n  " or ", ") .. "}"
end

local function environment(cluster)
  local world <const> = cluster.world
  local env = { c = cluster }
  function env.trace(count)
    print(lines_of(world:trace(), count or TRACE_LINES))
  end
  function env.step(count)
    local ran, why = world:step(count or 1)
    print(lines_of(world:trace(), ran or 1))
    if why then return ran, why end
    return ran
  end
  return setmetatable(env, { __index = _G })
end

local next_line <const> = script_file.input_lines(function() return files.read(io.stdin, "stdin", "l") end)

local function read_statement(is_terminal)
  local text
  repeat
    if is_terminal then io.stdout:write(text and ">> " or "> ") end
    io.stdout:flush()
    local line <const> = next_line()
    if not line then return nil end
    text = text and text .. "\n" .. line or line
  until statement.state(text) ~= "incomplete"
  return text
end

local function evaluate(chunk)
  local results = table.pack(xpcall(chunk, function(why)
    return type(why) == "table" and (why.failed or why.skipped) or mistake.text_of(why)
      or debug.traceback(why, 2)
  end))
  for i = 2, results.n do print(show(results[i], 0)) end
end

--- Reads statements from standard input and runs them, until the end of the input.
-- @tparam table cluster
function M.run(cluster)
  print "The simulation has stopped. Try c:status(), c:node(1):raft_log(1), step(n) or trace(n). Ctrl-D ends the run."
  local env <const>, kept <const> = environment(cluster), locals.new()
  local is_terminal <const> = uv.guess_handle(0) == "tty"
  while true do
    local text <const> = read_statement(is_terminal)
    if not text or text == "quit" then return print() end
    local chunk <const>, why = statement.compile(text, "=prompt", 1, env, kept)
    if chunk then evaluate(chunk) else print(why) end
    local warning <const> = kept:take_warning()
    if warning then print(warning) end
  end
end

return M
