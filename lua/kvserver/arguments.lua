--- Reads a command line according to a table of options, and generates the help text.
--
--     local rows <const> = {
--       { flag = "--rounds", argument = "N", parse = options.integer(0, 1000), help = "Number of rounds" },
--       { flag = "--quiet", help = "Print results only" },
--     }
--     arguments.read(rows, { "--rounds", "7", "a" })  --> { rounds = 7, words = { "a" } }
--
-- Fields of a row:
--
--   flag         the name of the option, with its dashes: "--rounds" or "-r"
--   key          the key of the option in the result (default: the flag without leading dashes, with _ instead of -)
--   argument     the name of the value in the help; without `argument`, the option is a switch and has no value
--   parse        function(text) -> value; or nil and a description of the expected value
--   choices      a list of all valid values, instead of `parse`
--   help         one or more sentences
--   repeatable   true: the option can occur several times. Its value in the result is a list of { flag =, text = }.
--                Options with the same key share this list
--   environment  the environment variable that is used if the flag is missing
--   hidden       true: the help does not show the option
local argparse = require "argparse"
local config = require "kvserver.config"
local options = require "kvserver.options"

local M = {}

local EXIT_USAGE <const> = 2
local HELP_WIDTH <const> = 110

local function key_of(row)
  return row.key or row.flag:gsub("^%-+", ""):gsub("-", "_")
end

local function check(row, text, place)
  local parse <const> = row.parse or row.choices and options.one_of(row.choices)
  return config.check({ parse = parse or function(value) return value end }, text, place)
end

--- Reads one option.
-- @tparam table rows
-- @tparam {string,...} list the arguments
-- @tparam integer i the index of the option in the list
-- @treturn ?table the row of the option; or nil and a message
-- @return the value of the option
-- @treturn integer the index of the next argument
function M.read_option(rows, list, i)
  local flag, text = list[i]:match "^(%-%-[^=]+)=(.*)$"
  flag = flag or list[i]
  local row, flags = nil, {}
  for n, other in ipairs(rows) do
    flags[n] = other.flag
    if other.flag == flag then row = other end
  end
  if not row then
    local near <const> = flag:find "^%-%-" and config.nearest(flag, flags)
    return nil, ("%s: unknown option%s"):format(flag, near and (" (did you mean %s?)"):format(near) or "")
  elseif not row.argument then
    if text then return nil, ('%s: takes no value, got "%s"'):format(flag, text) end
    return row, true, i + 1
  end
  if not text then i, text = i + 1, list[i + 1] end
  if not text then return nil, ("%s: expected %s"):format(flag, row.argument) end
  local value <const>, why = check(row, text, flag)
  if value == nil then return nil, why end
  return row, value, i + 1
end

--- Reads all arguments. Collects the positional arguments in the list `words`. After `--`, all arguments are
-- positional.
-- @tparam table rows
-- @tparam {string,...} list
-- @tparam[opt] function getenv name -> value of an environment variable, or nil
-- @treturn ?table key -> value, and `words`; or nil and a message
-- @treturn integer the number of positional arguments before `--`
function M.read(rows, list, getenv)
  local given <const>, i, plain = { words = {} }, 1, nil
  while i <= #list do
    if list[i] == "--" then
      plain = #given.words
      table.move(list, i + 1, #list, #given.words + 1, given.words)
      break
    elseif list[i]:find "^%-." then
      local row <const>, value, following = M.read_option(rows, list, i)
      if not row then return nil, value end
      if row.repeatable then
        given[key_of(row)] = given[key_of(row)] or {}
        table.insert(given[key_of(row)], { flag = row.flag, text = value })
      else
        given[key_of(row)] = value
      end
      i = following
    else
      table.insert(given.words, list[i])
      i = i + 1
    end
  end
  for _, row in ipairs(rows) do
    local text <const> = row.environment and given[key_of(row)] == nil and (getenv or os.getenv)(row.environment)
    if text and text ~= "" then
      local value <const>, why = check(row, text, row.environment)
      if value == nil then return nil, why end
      given[key_of(row)] = value
    end
  end
  return given, plain or #given.words
end

--- Generates the help text.
-- @tparam table rows
-- @tparam string usage the synopsis, such as "kvserver [OPTIONS]"; several lines are possible
-- @tparam[opt] string description
-- @tparam[opt] string epilog
-- @treturn string
function M.help(rows, usage, description, epilog)
  local parser <const> = argparse("kvserver", description, epilog):help_max_width(HELP_WIDTH):add_help(false)
    :usage("Usage: " .. usage)
  for _, row in ipairs(rows) do
    local option <const> = row.argument and parser:option(row.flag):argname(row.argument) or parser:flag(row.flag)
    option:description(options.describe(row)):hidden(row.hidden == true)
  end
  return parser:get_help()
end

--- Reports a wrong command line, and ends the program.
-- @tparam string why
-- @tparam string help
function M.fail(why, help)
  io.stderr:write("kvserver: ", why, "\n", help, "\n")
  os.exit(EXIT_USAGE, true)
end

--- Reads the options of a script that takes no positional arguments. Ends the program if the command line is wrong.
-- @tparam table rows
-- @tparam {string,...} list
-- @tparam string usage the synopsis (see M.help)
-- @treturn table key -> value
function M.read_script(rows, list, usage)
  local given <const>, why = M.read(rows, list)
  local help <const> = M.help(rows, usage)
  if not given then M.fail(why, help) end
  if given.words[1] then M.fail(given.words[1] .. ": expected an option", help) end
  return given
end

return M
