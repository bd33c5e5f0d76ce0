--- The parameters and functions that the rows of several subjects use (see kvserver.admin.commands).
--
--     return expect(node:http():put(key, value, merged(SYNC, options))).index
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local program = require "kvserver.program"
local signature = require "kvserver.base.signature"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"
local views = require "kvserver.views"

local M = {}

local DAY_MS <const> = 24 * 3600 * 1000
local INPUT_BYTES_MAX <const> = 1 << 24 -- no node accepts a larger value

--- The parameter `id`.
M.ID = signature.required("id", "string")
--- The option that limits the duration of a command, or of its effect.
M.FOR = { for_ = "duration" }
--- Request options that make writes synchronous and reads linearizable, regardless of the node's defaults.
M.SYNC, M.LINEARIZABLE = { mode = "sync" }, { read = "readindex" }

--- Declares the optional parameter `prefix`, which can also be a table of options.
-- @param ... tables of name -> kind
-- @treturn table
function M.prefix_or(...)
  return signature.optional("prefix", { any_of = { "string", signature.options(...).kind } })
end

-- ---- on the node ----

--- Splits the options of a command.
-- @tparam ?table given
-- @treturn ?table the options except `for_`
-- @treturn ?integer `for_` in milliseconds
function M.take_duration(given)
  if not given then return nil end
  local rest <const>, ms <const> = {}, given.for_ and math.ceil(texts.ms(given.for_)) or nil
  if ms and (ms == 0 or ms > DAY_MS) then
    error(('for_: expected more than "0s" and at most "24h", got "%s"'):format(given.for_), 0)
  end
  for name, value in pairs(given) do rest[name] = value end
  rest.for_ = nil
  return rest, ms
end

-- ---- in the console ----

--- Takes the results of node:call or of a method of kvserver.client, and returns them in the form of `over_http`.
-- @param result
-- @tparam ?string why the error kind of a client, or the message of node:call
-- @tparam ?string|table text the message of a client, or the failure of node:call
-- @return the result; nil if there is none, or if it is an error response
-- @return the error: a failure of kvserver.errors, or the message of the admin socket
function M.checked(result, why, text)
  if result == nil and type(text) == "table" then return nil, text end
  if result == nil then return nil, text and errors.failure(why, ("%s: %s"):format(why, text)) or why end
  if type(result) ~= "table" or not result.err_code then return result end
  local modified <const> = result.err_code == "condition_failed" and result.modified
  local state <const> = modified and (modified == 0 and "the key does not exist"
    or ("the key exists, and has the version %d"):format(modified))
  return nil, errors.failure(result.err_code, ("%s: %s"):format(result.err_code, state or result.err_msg or ""))
end

--- Takes the arguments of `checked`. Raises the error if the call has failed.
-- @param ... the results of the call
-- @return the result
function M.expect(...)
  local result <const>, why = M.checked(...)
  if result == nil then error(why, 0) end
  return result
end

--- Returns the options of a request: the defaults, overridden by the options of the user.
-- @tparam table defaults
-- @tparam ?table given
-- @treturn table
function M.merged(defaults, given)
  local all <const> = {}
  for _, options in ipairs { defaults, given or {} } do
    for name, value in pairs(options) do all[name] = value or all[name] end
  end
  return all
end

-- ---- in kvctl ----

--- Returns the content of a file for one request. Raises an error if it cannot be read, or is too large.
-- @tparam string path "-" is standard input
-- @treturn string
function M.read_input(path)
  local opened, why = nil, nil
  if path ~= "-" then opened, why = io.open(path, "rb") end
  if why then error(why, 0) end
  local file <close> = opened
  local content <const>, problem = (file or io.stdin):read(INPUT_BYTES_MAX + 1)
  task.yield() -- updates the clock of the loop, from which the timeout of the request counts
  if problem then error(("%s: %s"):format(path, problem), 0) end
  if #(content or "") > INPUT_BYTES_MAX then error(path .. ": expected at most 16 MiB", 0) end
  return content or ""
end

--- Prepares the process for many pages of records that are printed and dropped. The generational collector would see
-- each page survive, and answer with a full collection.
function M.prefer_speed()
  collectgarbage "incremental"
  program.prefer_speed()
end

--- Merges the word PREFIX and the flag --prefix into the option `prefix`.
-- @tparam table call
-- @treturn ?string what is wrong
function M.check_prefix(call)
  if call.values[1] and call.options.prefix then return "expected either PREFIX or --prefix" end
  call.options.prefix = call.options.prefix or call.values[1]
end

--- Checks that a call has the word KEY or the flag --prefix, but not both.
-- @tparam table call
-- @treturn ?string what is wrong
function M.check_key_or_prefix(call)
  if (call.values[1] == nil) == (call.options.prefix == nil) then return "expected either KEY or --prefix PREFIX" end
end

--- Describes a change of a watch, such as "put colour = red (was blue)". Control characters are not escaped.
-- @function change_text
-- @tparam table change
-- @treturn string
M.change_text = views.change_text

--- Returns the lines of kvctl for changes, in the format of -o. CSV has no header.
-- @tparam ?string format
-- @tparam {table,...} changes they are modified. Without -o, a line begins with the `label`, or else the `index`
-- @tparam {string,...} columns
-- @treturn string
function M.change_lines(format, changes, columns)
  if not changes[1] then return "" end
  if format == "json" then
    for _, change in ipairs(values.has(columns, "previous") and changes or {}) do
      change.previous = change.previous or json.null
    end
    return views.json_rows(changes, columns, "\n") .. "\n"
  elseif format == "csv" then
    for _, change in ipairs(changes) do change.previous = change.previous and change.previous.value end
    return views.csv_rows(changes, columns)
  end
  return views.change_lines(changes)
end

--- Returns the next changes after an index that the node still has, and the index after which they begin. A busy node
-- drops its oldest changes before the next request arrives, so each further attempt leaves out more.
-- @param http a client
-- @tparam table what `key` or `prefix`
-- @tparam integer after
-- @tparam integer last the index at which the caller stops
-- @treturn table the response of GET /watch
-- @treturn integer
function M.read_kept(http, what, after, last)
  local margin = 0
  while true do
    local news <const>, kind, text = http:changes {
      key = what.key, prefix = what.prefix, after = after, wait_ms = 0, previous = true,
    }
    if not (news and news.err_code == "compacted" and news.first_index) then
      return M.expect(news, kind, text), after
    end
    local first <const> = math.max(news.first_index, after + 2)
    after, margin = math.min(first - 1 + margin, last), 2 * margin + 64
    if after == last then return { events = {}, index = last }, last end
  end
end

return M
