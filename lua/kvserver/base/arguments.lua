--- Reads a command line according to a table of options, and generates the help text.
--
--     local rows <const> = {
--       { flag = "--rounds", argument = "N", parse = values.integer(0, 1000), help = "Number of rounds" },
--       { flag = "--quiet", help = "Print results only" },
--     }
--     arguments.read(rows, { "--rounds", "7", "a" })  --> { rounds = 7, words = { "a" } }
--
-- Fields of a row:
--
--   flag         the name of the option, with its dashes: "--rounds" or "-r"
--   key          the key of the option in the result (default: the flag without leading dashes, with _ instead of -)
--   argument     the name of the value in the help; without `argument`, the option is a switch: --NAME, or
--                --NAME=BOOLEAN
--   parse        function(text) -> value; or nil and a description of the expected value
--   choices      a list of all valid values, instead of `parse`
--   help         one or more sentences
--   repeatable   true: the option can occur several times. Its value in the result is a list of { flag =, text = }.
--                Options with the same key share this list
--   is_list      true: the value is a list with commas. If the option occurs several times, the lists are joined
--   environment  the environment variable that is used if the flag is missing
--   hidden       true: the help does not show the option
local argparse = require "argparse"
local diagnostics = require "kvserver.base.diagnostics"
local environment = require "kvserver.environment"
local EXIT = require "kvserver.base.exit_codes"
local mistake = require "kvserver.base.mistake"
local synonyms = require "kvserver.base.synonyms"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local HELP_WIDTH <const> = 110

--- The seed that the command line gives before the name of the script, or nil. M.read_script passes it on.
M.process_seed = nil

--- Whether the script has called M.read_script.
M.has_read_script = false

--- The options of the program itself. M.read_script reports one that follows the name of the script.
M.process_rows = {}

--- The name of the program in messages.
M.program = "kvserver"

local function key_of(row)
  return row.key or row.flag:gsub("^%-+", ""):gsub("-", "_")
end

-- A command that was copied from a web page can have typographic characters. A shell takes them for letters, so they
-- would silently become a part of a file name, or turn an option into a key.
local DASH <const>, MINUS <const> = "\xE2\x80[\x90-\x95]", "\u{2212}"
local QUOTES <const> = { "\xC2[\xAB\xBB]", "\xE2\x80[\x98-\x9F]" }
-- Spaces, and invisible characters.
local SPACES <const> = { "\xC2[\xA0\xAD]", "\xE2\x80[\x80-\x8F\xAF]", "\u{2060}", "\u{3000}", "\u{feff}" }
local VERBATIM <const> = "KVSERVER_VERBATIM"

local function with_plain_dashes(text)
  return (text:gsub(DASH, "-"):gsub(MINUS, "-"))
end

-- Returns whether a word would be one of the options if its dashes were plain.
local function is_disguised_option(rows, word)
  if word:find "^%-" then return false end
  local text = with_plain_dashes(word)
  for _, space in ipairs(SPACES) do text = text:gsub(space, "=") end -- it joins an option and its value, too
  local name <const> = text:match "^%-%-?([%w-]+)$" or text:match "^%-%-?([%w-]+)="
  if not name then return false end
  return (M.find(rows, "--" .. name) or M.find(rows, "-" .. name)) ~= nil
end

-- Returns whether a value is enclosed in typographic quotes, or begins with one that is never closed, because the
-- shell has split the text at a space.
local function is_quoted(text)
  for _, quote in ipairs(QUOTES) do text = text:gsub(quote, "\0") end -- no argument has this byte
  return text:find "^\0.*\0$" ~= nil or text:find "^\0[^\0]*$" ~= nil
end

-- Returns whether a value has a typographic character at a place where a shell would have acted on the plain one.
local function has_stray_character(rows, text)
  if is_quoted(text) then return true end
  local dashed <const> = with_plain_dashes(text)
  for _, space in ipairs(SPACES) do
    if dashed:find("^" .. space) or dashed:find(space .. "$") or dashed:find(space .. "%-%-?%a") then return true end
  end
  return is_disguised_option(rows, text)
end

local function parse_switch(text)
  if text == "" or types.boolean(text) == nil then return nil, "no value, true or false" end
  return types.boolean(text)
end

local function check(row, text, place)
  local parse <const> = not row.argument and parse_switch or row.parse or row.choices and values.one_of(row.choices)
  local value <const>, why = values.check({ parse = parse or function(same) return same end }, text, place)
  return value, why and why .. mistake.suggestion(text, row.choices or {})
end

--- Tells the user that a valid part of the command line has no effect.
-- @tparam string text
function M.warn(text)
  diagnostics.warn(M.program .. ": " .. text)
end

--- Tells the user why the command has failed.
-- @tparam string text
function M.report_error(text)
  diagnostics.error(M.program .. ": " .. text)
end

--- Returns the row of a flag, or nil.
-- @tparam table rows
-- @tparam string flag
-- @treturn ?table
function M.find(rows, flag)
  for _, row in ipairs(rows) do
    if row.flag == flag then return row end
  end
  return nil
end

local function unknown(rows, flag)
  local flags <const> = {}
  for _, row in ipairs(rows) do flags[#flags + 1] = not row.hidden and row.flag or nil end
  -- A single letter is similar to every other one.
  return mistake.unknown("option", flag, #flag > 2 and flags or { synonyms.find(flag, flags) })
end

-- Reads the option at index i. Returns its row, its text and the index of the next argument; or nil, a message and
-- the flag.
local function read_option(rows, list, i)
  local flag, text = list[i]:match "^(%-%-[^=]+)=(.*)$"
  flag = flag or list[i]
  local row <const> = M.find(rows, flag)
  if not row then return nil, unknown(rows, flag), flag end
  if text or not row.argument then return row, text or "true", i + 1 end
  text = list[i + 1]
  if not text then return nil, ("%s: expected %s"):format(flag, row.argument) end
  if text:find "^%-%-" and M.find(rows, text:match "^[^=]*") then
    return nil, ("%s: expected %s, got the option %s"):format(flag, row.argument, text)
  end
  return row, text, i + 2
end

-- Stores the value of an option in `given`. `texts` has the texts of the earlier options. Returns a message if the
-- value is invalid.
local function store(rows, given, texts, row, text)
  local key <const>, is_stray <const> = key_of(row), has_stray_character(rows, text)
  if row.is_list and texts[key] and texts[key] ~= text then text = texts[key] .. "," .. text end
  local value <const>, why = check(row, text, row.flag)
  if value == nil then return why end
  if is_stray and not types.boolean(environment.get(VERBATIM) or "false") then
    return ("%s: the value %s includes a typographic quote, dash or space; type it again with plain ones, or set %s=1 "
      .. "to use it as it is"):format(row.flag, values.quote(text), VERBATIM)
  end
  if row.repeatable then
    given[key] = given[key] or {}
    table.insert(given[key], { flag = row.flag, text = value })
    return nil
  end
  if texts[key] and texts[key] ~= text and given[key] ~= value and not row.is_list then
    if rows.refuses_repeats then
      return ("%s: expected only one value, got %s and %s"):format(row.flag, values.quote(texts[key]),
        values.quote(text))
    end
    M.warn(("%s: %s replaces the earlier value %s"):format(row.flag, values.quote(text), values.quote(texts[key])))
  end
  given[key], texts[key] = value, text
  return nil
end

--- Reads all arguments. Collects the positional arguments in the list `words`. After `--`, all arguments are
-- positional. So are negative numbers, if `rows.takes_numbers` is true. If an option has several values, the last one
-- counts; with `rows.refuses_repeats`, this is an error.
-- @tparam table rows
-- @tparam {string,...} list
-- @tparam[opt] function is_over called with the result so far after each argument. If it returns true, all further
-- arguments are positional, because they belong to a script or a command
-- @treturn ?table key -> value, and `words`; or nil, a message and, for an unknown option, its flag
-- @treturn integer the number of positional arguments before `--`
function M.read(rows, list, is_over)
  local verbatim <const> = environment.get(VERBATIM)
  if verbatim and types.boolean(verbatim) == nil then
    return nil, ("%s: expected 1 or 0, got %s"):format(VERBATIM, values.quote(verbatim))
  end
  local given <const>, texts <const>, i = { words = {} }, {}, 1
  while i <= #list and list[i] ~= "--" and not (is_over and is_over(given)) do
    if list[i]:find(rows.takes_numbers and "^%-[^%d]" or "^%-.") then
      local row <const>, text, following = read_option(rows, list, i)
      if not row then return nil, text, following end
      local why <const> = store(rows, given, texts, row, text)
      if why then return nil, why end
      i = following
    elseif is_disguised_option(rows, list[i]) then
      return nil, list[i] .. ": has a typographic dash; type the option with plain dashes, or write -- before a word "
        .. "that is no option"
    else
      table.insert(given.words, list[i])
      i = i + 1
    end
  end
  local plain <const> = #given.words
  if list[i] == "--" and not (is_over and is_over(given)) then i = i + 1 end
  table.move(list, i, #list, plain + 1, given.words)
  for _, row in ipairs(rows) do
    local text <const> = row.environment and given[key_of(row)] == nil and environment.get(row.environment)
    if text then
      local value <const>, why = check(row, text, row.environment)
      if value == nil then return nil, why end
      given[key_of(row)] = value
    end
  end
  return given, plain
end

--- Returns the help text of an option, followed by its environment variable or its default value.
-- @tparam table row
-- @treturn string
function M.describe(row)
  if row.environment then return ("%s (also: %s)"):format(row.help, row.environment) end
  if row.default and row.argument then return ("%s (default: %s)"):format(row.help, row.default) end
  return row.help
end

--- Generates the help text.
-- @tparam table rows the options; or a list of groups, each with `title` and `rows`
-- @tparam string usage the synopsis, such as "kvserver [OPTIONS]"; several lines are possible
-- @tparam[opt] string description
-- @tparam[opt] string epilog
-- @treturn string
function M.help(rows, usage, description, epilog)
  local parser <const> = argparse("kvserver", description, epilog):help_max_width(HELP_WIDTH):add_help(false)
    :usage("Usage: " .. usage)
  local function add(row)
    local option <const> = row.argument and parser:option(row.flag):argname(row.argument) or parser:flag(row.flag)
    return option:description(M.describe(row)):hidden(row.hidden == true)
  end
  for _, item in ipairs(rows) do
    if item.title then
      local added <const> = {}
      for i, row in ipairs(item.rows) do added[i] = add(row) end
      parser:group(item.title, table.unpack(added))
    else
      add(item)
    end
  end
  return parser:get_help()
end

--- Reports a wrong command line, and ends the program.
-- @tparam string why
-- @tparam string help
function M.fail(why, help)
  diagnostics.error("kvserver: " .. why .. "\n" .. help)
  os.exit(EXIT.USAGE, true)
end

--- Reads the options of a script that takes no positional arguments. Ends the program if the command line is wrong.
-- @tparam table rows
-- @tparam {string,...} list
-- @tparam string usage the synopsis (see M.help)
-- @treturn table key -> value
function M.read_script(rows, list, usage)
  M.has_read_script = true
  local all <const> = M.process_seed and M.find(rows, "--seed") and { "--seed", tostring(M.process_seed) } or {}
  local given <const>, why, flag = M.read(rows, table.move(list, 1, #list, #all + 1, all))
  if flag == "--help" then
    print(M.help(rows, usage))
    os.exit(0, true)
  elseif flag and M.find(M.process_rows, flag) then
    M.fail(flag .. ": this is a kvserver option, not a script option", M.help(rows, usage))
  elseif not given or given.words[1] then
    M.fail(given and given.words[1] .. ": expected an option" or why, M.help(rows, usage))
  end
  return given
end

return M
