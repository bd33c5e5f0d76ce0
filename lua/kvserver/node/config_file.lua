--- Reads configuration files. Such a file is a Lua program that returns a table of options, for one node or for all
-- nodes of a cluster.
--
--     local given = assert(require("kvserver.node.config_file").load("cluster.lua", { id = "n2" }))
--
-- The optional field `nodes` maps node ids to per-node options, which override the common options.
-- Paths are relative to the working directory.
local arguments = require "kvserver.base.arguments"
local config = require "kvserver.node.config"
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.node.options"
local program = require "kvserver.program"
local script_file = require "kvserver.base.script_file"
local synonyms = require "kvserver.base.synonyms"
local values = require "kvserver.base.values"

local M = {}

-- ---- running the file ----

-- Maximum number of Lua VM instructions that a file may execute. This many instructions take a few tenths of a second.
local STEPS_MAX <const> = 10000000
local MEMORY_MIB_MAX <const> = 64
-- Chunk name in Lua's error messages; the path is not used, because Lua truncates long paths.
local CHUNK <const> = "config"

-- Library functions that configuration files cannot use:
--   - `random` and `randomseed`, because random numbers differ between runs
--   - `dump`, because it returns bytecode
--   - `move`, because a single call can run for a very long time
local LEFT_OUT <const> = {
  math = { random = true, randomseed = true }, string = { dump = true }, table = { move = true },
}

-- Makes the use of an undefined name an error. Otherwise, a misspelled variable would evaluate to nil, and an option
-- that is set to nil would be ignored.
local function strict(names, prefix)
  return setmetatable(names, {
    __index = function(_, name)
      error(("%s%s: unknown name; expected a local name, or a basic Lua function"):format(prefix, tostring(name)), 2)
    end,
  })
end

local function library(name)
  local names <const> = {}
  for key, value in pairs(_G[name]) do
    if not (LEFT_OUT[name] and LEFT_OUT[name][key]) then names[key] = value end
  end
  return strict(names, name .. ".")
end

-- Replaces `assert`, whose messages have no line number.
local function assert_with_line(value, message, ...)
  if not value then error(message == nil and "assertion failed!" or message, 2) end
  return value, message, ...
end

local function environment()
  return strict({
    assert = assert_with_line, error = error, ipairs = ipairs, next = next, pairs = pairs, select = select,
    tonumber = tonumber, tostring = tostring, type = type,
    math = library "math", string = library "string", table = library "table", utf8 = library "utf8",
    os = strict({ getenv = require("kvserver.environment").get }, "os."),
  }, "")
end

local function split_message(message)
  if type(message) ~= "string" then
    return "expected a string as the argument of error, got " .. values.quote(message)
  end
  local line, rest = message:match("^" .. CHUNK .. ":(%d+): (.*)$")
  return rest or message, math.tointeger(line)
end

local function run(code, mode)
  local chunk <const>, why = load(code, "=" .. CHUNK, mode, environment())
  if not chunk then return nil, split_message(why) end
  local thread <const> = coroutine.create(chunk)
  debug.sethook(thread, function()
    error(("expected the file to finish within %d Lua instructions"):format(STEPS_MAX), 2)
  end, "", STEPS_MAX)
  local ok, result = program.limit_memory(MEMORY_MIB_MAX << 20, coroutine.resume, thread)
  if not ok and result == "not enough memory" then
    return nil, ("expected a file that needs at most %d MiB of memory"):format(MEMORY_MIB_MAX)
  end
  if not ok then return nil, split_message(result) end
  if type(result) ~= "table" then
    return nil, ("expected the file to return a table, got %s"):format(values.quote(result))
  end
  return result
end

--- Runs a configuration file.
-- @tparam string text
-- @return the table that the file returns; or nil and a message
-- @treturn ?integer after an error: the line, if it is known
function M.run(text)
  return run(text, "t")
end

-- ---- the line of each key, for messages ----

local OPENING <const> = {
  ["("] = true, ["["] = true, ["{"] = true, ["function"] = true, ["if"] = true, ["do"] = true, ["repeat"] = true,
}
local CLOSING <const> = { [")"] = true, ["]"] = true, ["}"] = true, ["end"] = true, ["until"] = true }

-- The next three functions return the position after the long bracket, comment or string that begins at `at`; nil if
-- there is none.
local function after_long_bracket(text, at)
  local level <const> = text:match("^%[(=*)%[", at)
  if not level then return nil end
  local _, last = text:find("]" .. level .. "]", at, true)
  return (last or #text) + 1
end

local function after_comment(text, at)
  if text:sub(at, at + 1) ~= "--" then return nil end
  return after_long_bracket(text, at + 2) or text:find("\n", at, true) or #text + 1
end

local function after_string(text, at)
  local quote <const> = text:match("^[\"']", at)
  if not quote then return nil end
  local found = text:find("[\\" .. quote .. "]", at + 1)
  while text:sub(found, found) == "\\" do found = text:find("[\\" .. quote .. "]", found + 2) end
  return found + 1
end

-- Returns the position after the name, number or operator at `at`. `==` must be one token, because a single `=` marks
-- an option. Other long operators can be split.
local function after_word(text, at)
  local _, last = text:find("^[%a_][%w_]*", at)
  if not last then _, last = text:find("^%.?%d[%w.]*", at) end
  if not last then _, last = text:find("^==", at) end
  return (last or at) + 1
end

-- Returns the tokens of the text, without white space and comments: { text =, line = }, ...
local function tokens_of(text)
  local tokens, at, line = {}, 1, 1
  while at <= #text do
    local after = text:match("^%s+()", at) or after_comment(text, at)
    if not after then
      after = after_string(text, at) or after_long_bracket(text, at) or after_word(text, at)
      tokens[#tokens + 1] = { text = text:sub(at, after - 1), line = line }
    end
    local _, newlines = text:sub(at, after - 1):gsub("\n", "")
    at, line = after, line + newlines
  end
  return tokens
end

-- Sets `closed_at` of each opening token to the index of its closing token.
local function match_brackets(tokens)
  local open <const> = {}
  for i, token in ipairs(tokens) do
    if OPENING[token.text] then
      open[#open + 1] = i
    elseif CLOSING[token.text] then
      tokens[table.remove(open)].closed_at = i
    end
  end
end

local function text_at(tokens, i)
  return tokens[i] and tokens[i].text
end

-- Returns the index of the opening bracket of the table that the last statement returns; nil if the file does not end
-- with `return {...}`.
local function returned_table(tokens)
  for i = #tokens - 1, 1, -1 do
    if tokens[i].text == "return" and tokens[i + 1].text == "{" then
      local after = tokens[i + 1].closed_at + 1
      if text_at(tokens, after) == ";" then after = after + 1 end
      if not tokens[after] then return i + 1 end
    end
  end
  return nil
end

-- Returns the key of the table entry at token i, and the index of the token at which the value begins. An entry
-- without an explicit key has its position in the table as the key.
local function entry_at(tokens, i, count)
  if text_at(tokens, i + 1) == "=" then return tokens[i].text, i + 2 end
  if tokens[i].text == "[" then
    local name <const> = tokens[i].closed_at == i + 2 and tokens[i + 1].text:match("^[\"']([^\\]*)[\"']$")
    return name, tokens[i].closed_at + 2
  end
  return count + 1, i
end

-- Returns the index of the comma or bracket after the value at token i.
local function after_value(tokens, i)
  while not (tokens[i].text == "," or tokens[i].text == ";" or CLOSING[tokens[i].text]) do
    i = (tokens[i].closed_at or i) + 1
  end
  return i
end

-- Adds the line number of each entry of a table to `found`. `opened` is the index of the table's opening bracket, and
-- `name` is the name of the table in messages.
local function add_lines(tokens, opened, name, found)
  local i, count = opened + 1, 0
  while i < tokens[opened].closed_at do
    local key <const>, value <const> = entry_at(tokens, i, count)
    local after <const> = after_value(tokens, value)
    if math.type(key) then count = key end
    if key then
      local below <const> = values.join(name, key)
      if found.lines[below] then
        found.twice = found.twice or { name = below, line = tokens[i].line, first_line = found.lines[below] }
      end
      found.lines[below] = tokens[i].line
      if tokens[value].text == "{" and tokens[value].closed_at + 1 == after then
        add_lines(tokens, value, below, found)
      end
    end
    i = tokens[after].text:find("^[,;]") and after + 1 or after
  end
end

--- Finds the line numbers of the options in a configuration file.
-- @tparam string text Lua code without syntax errors
-- @treturn {[string]=integer} name of the option -> line, for all options in the returned table
-- @treturn ?table the first duplicate key, as a table with `name`, `line` and `first_line`
function M.lines(text)
  local found <const> = { lines = {} }
  local tokens <const> = tokens_of(text)
  match_brackets(tokens)
  local opened <const> = returned_table(tokens)
  if opened then add_lines(tokens, opened, "", found) end
  return found.lines, found.twice
end

-- ---- checking the options ----

local FILE_BYTES_MAX <const> = 1024 * 1024

-- Builds the error result of the functions that check options: nil, a message, and the name of the invalid option. The
-- message begins with this name.
local function problem_at(name, message, ...)
  return nil, name .. ": " .. message:format(...), name
end

local function read(path)
  local text <const>, why, step = script_file.read(path, FILE_BYTES_MAX)
  if step == "size" then
    return nil, ("%s: expected a configuration file of up to %d bytes"):format(path, FILE_BYTES_MAX)
  end
  return text and script_file.without_shebang(text), why
end

local function known_keys(is_node)
  local keys = {}
  for _, row in ipairs(options.rows) do
    if not row.flag_only then keys[#keys + 1] = row.key end
  end
  if not is_node then keys[#keys + 1] = "nodes" end
  return keys
end

local function unknown_key(name, key, is_node)
  if type(key) ~= "string" then return problem_at(values.join(name, key), "expected options, as name = value") end
  return problem_at(values.join(name, key), "unknown option%s", mistake.suggestion(key, known_keys(is_node)))
end

local function check_key(name, key, is_node)
  local row <const> = options.by_key[key]
  if is_node and (key == "id" or key == "nodes") then
    return problem_at(values.join(name, key), "expected among the common options, not in the options of a node")
  elseif row and row.flag_only then
    return problem_at(values.join(name, key), "expected on the command line (--%s), not in a configuration file",
      row.name)
  elseif not row then
    return unknown_key(name, key, is_node)
  end
  return row
end

-- Checks a table of options, except `nodes`, and returns the parsed values.
local function check_options(name, given, is_node)
  local checked = {}
  for _, key in ipairs(values.sorted_keys(given)) do
    if is_node or key ~= "nodes" then
      local row <const>, why, where = check_key(name, key, is_node)
      if not row then return nil, why, where end
      local value <const>, problem, wrong = values.check(row, rawget(given, key), values.join(name, key))
      if value == nil then return nil, problem, wrong end
      checked[key] = value
    end
  end
  return checked
end

local function list(map)
  return table.concat(values.sorted_keys(map), ", ")
end

local function check_nodes(nodes, peers)
  if type(nodes) ~= "table" or not next(nodes) then
    return problem_at("nodes", "expected a table of id = { options }, got %s",
      type(nodes) == "table" and "none" or values.quote(nodes))
  end
  local checked = {}
  for _, id in ipairs(values.sorted_keys(nodes)) do
    local name <const> = values.join("nodes", id)
    local parsed <const>, expected = options.by_key.id.parse(id)
    if not parsed then return problem_at(name, "expected %s as the key", expected) end
    local given <const> = rawget(nodes, id)
    local joins <const> = type(given) == "table" and rawget(given, "join") ~= nil
    if peers and not peers[id] and not joins then
      return problem_at(name, "expected one of the peers (%s)", list(peers))
    end
    if type(given) ~= "table" then
      return problem_at(name, "expected a table of options, got %s", values.quote(given))
    end
    local own <const>, why, where = check_options(name, given, true)
    if not own then return nil, why, where end
    checked[id] = own
  end
  return checked
end

local function choose_node(common, nodes, flags)
  local known <const> = config.merge(common.peers or {}, nodes)
  local id <const> = flags.id or common.id
  if not id then return problem_at("nodes", "expected the option --id with one of these ids: %s", list(known)) end
  if not known[id] and not flags.join then
    return problem_at("nodes", "expected this node (%s) among the nodes: %s", id, list(known))
  end
  local merged <const> = config.merge(common, nodes[id] or {}, id)
  if next(known, next(known)) and not (merged.peers or flags.peers or merged.join or flags.join) then
    return problem_at("nodes", "also requires `peers`, with the addresses of these nodes: %s", list(known))
  end
  return merged
end

local function read_table(given, flags)
  local common <const>, why, where = check_options("", given, false)
  if not common then return nil, why, where end
  if rawget(given, "nodes") == nil then return common end
  local nodes <const>, problem, wrong = check_nodes(rawget(given, "nodes"), common.peers)
  if not nodes then return nil, problem, wrong end
  return choose_node(common, nodes, flags)
end

local function fail(path, line, message)
  return nil, line and ("%s:%d: %s"):format(path, line, message) or ("%s: %s"):format(path, message)
end

-- Returns the line of an option. If this line is unknown, returns the line of the innermost enclosing table that has a
-- known line.
local function line_of(lines, name)
  while name ~= "" and not lines[name] do name = name:match("^(.*)[.%[]") or "" end
  return lines[name]
end

--- Reads a configuration file.
-- @tparam string path
-- @tparam table flags key -> checked value; `id` selects the per-node options
-- @treturn ?table key -> checked value; or nil and a message with the file and, if it is known, the line
function M.load(path, flags)
  local text <const>, unreadable = read(path)
  if not text then return nil, unreadable end
  local given <const>, failure, failed_line = M.run(text)
  if not given then return fail(path, failed_line, failure) end
  local lines <const>, twice = M.lines(text)
  if twice then
    return fail(path, twice.line,
      ("%s: duplicate key; line %d already has this key"):format(twice.name, twice.first_line))
  end
  local file <const>, problem, name = read_table(given, flags)
  if not file then return fail(path, line_of(lines, name), problem) end
  return file
end

-- ---- a configuration file in the place of a script ----

-- These keys prove little, because the tables of many modules have them.
local COMMON_WORDS <const> = { id = true, data = true, seed = true, name = true }

-- Returns whether a table looks like the options of a node, even if some of them are wrong.
local function looks_like_options(given, words)
  local keys <const>, are_all_known, has_typical = known_keys(false), next(given) ~= nil, false
  for key, value in next, given do
    if type(value) == "function" then return false end
    local row <const> = options.by_key[key] and not options.by_key[key].flag_only and options.by_key[key]
    local fits <const> = row and row.parse(value) ~= nil or key == "nodes" and check_nodes(value) ~= nil
    local is_meant <const> = type(key) == "string" and type(value) ~= "table" and not COMMON_WORDS[key]
      and (row or synonyms.find(key, keys))
    are_all_known, has_typical = are_all_known and (fits or is_meant), has_typical or fits and not COMMON_WORDS[key]
  end
  for _, word in ipairs(words) do
    local row <const> = arguments.find(options.rows, word:match "^[^=]*")
    has_typical = has_typical or row and (row.key == "print_config" or not row.flag_only and row.key ~= "seed")
  end
  return (has_typical or are_all_known) and true or false
end

--- Returns whether a script is a configuration file: it runs in the environment of such files, and returns options.
-- There it cannot print or use a module, so it is of no use as a script, and this run has no effect.
-- @tparam function chunk the script
-- @tparam {string,...} words its arguments
-- @treturn boolean
function M.is_configuration(chunk, words)
  local given <const> = run(string.dump(chunk), "b")
  return given and looks_like_options(given, words) or false
end

-- ---- printing ----

local function literal(value)
  if type(value) ~= "table" then return ("%q"):format(value) end
  local items = {}
  for i, key in ipairs(values.sorted_keys(value)) do items[i] = ("[%q] = %q"):format(key, value[key]) end
  return ("{ %s }"):format(table.concat(items, ", "))
end

--- Returns the text of a configuration file with all options. Defaults that may shrink are comments.
-- @tparam table complete the options, as kvserver.node.config.complete returns them
-- @treturn string
function M.text(complete)
  local lines <const> = { "return {" }
  for _, row in ipairs(options.rows) do
    local value <const> = complete[row.key]
    local form <const> = config.may_shrink(complete, row) and "  -- %s = %s, -- less if memory is short" or "  %s = %s,"
    if not row.flag_only and value ~= nil then lines[#lines + 1] = form:format(row.key, literal(value)) end
  end
  lines[#lines + 1] = "}\n"
  return table.concat(lines, "\n")
end

return M
