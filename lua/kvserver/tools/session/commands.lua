--- The commands of a node as Lua functions, for statements and admin scripts.
--
--     local n2 <const> = commands.of(node, session)
--     print(n2.status().role, n2.kv.get "a")
--
-- The node says which commands it has. The rows of kvserver.admin.commands say how the console runs them. A command
-- without `in_console`, such as one of a newer node, sends one request to the node.
local admin_commands = require "kvserver.admin.commands"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local mistake = require "kvserver.base.mistake"
local phrases = require "kvserver.tools.session.phrases"
local signature = require "kvserver.base.signature"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local uv = require "luv"

local M = {}

local READ_ONLY <const> = "this console is read-only: start it with --rw, or type \\rw, to allow writes"
local LOGGED_KEY_BYTES_MAX <const> = 16 -- as in src/httpapi/access/trace.h

local function reason(why)
  local text <const> = mistake.text_of(why) or tostring(why):gsub("^[^%s:]*lua/kvserver/[^%s:]+%.lua:%d+: ", "")
  return text:match "^bad argument #%d+ to '.-' %((.*)%)$" or text
end

--- Gives a record, or a list of records, the order of its columns.
-- @param result
-- @tparam ?{string,...} columns
-- @return result
function M.in_order(result, columns)
  if type(result) ~= "table" or not columns or getmetatable(result) then return result end
  for _, record in ipairs(result) do
    if type(record) == "table" then setmetatable(record, { columns = columns }) end
  end
  return setmetatable(result, { columns = columns })
end

local failures <const> = {} -- the message of a raised error -> its failure, for the latest errors
local FAILURES_MAX <const> = 64

-- Raises the failure of a command. Scripts expect a string with their own source position, so the failure is kept for
-- M.failure_of. `level` is that of `error`.
local function raise(row, failure, level)
  local _, message <const> = pcall(error, ("%s: %s"):format(row.name, failure), level + 2)
  if not failures[message] then table.insert(failures, message) end
  failures[message] = failure
  if #failures > FAILURES_MAX then failures[table.remove(failures, 1)] = nil end
  error(message, 0)
end

--- Returns the failure behind an error that a command has raised.
-- @param why an error value
-- @treturn ?table a failure of kvserver.errors, whose message has no position and no name of a command; nil for all
-- other errors
function M.failure_of(why)
  return type(why) == "string" and failures[why] or nil
end

-- Runs a command that writes a file to standard output. From now on, the session must write nothing else there.
local function run_on_stdout(node, session, row, ...)
  if row.output == "whole" and session.has_used_stdout then
    error("standard output already has other text, which would damage the file; print it after this command", 0)
  end
  session.has_used_stdout, session.has_file_on_stdout = true, true
  session.file_summary = row.in_console(node, ...)
  return session.file_summary
end

-- Returns the key, prefix or id that a command writes, for the audit log; nil for a batch. A long key can contain a
-- secret, so only its first folders are returned.
local function target_of(row, first)
  local parameter <const> = row.takes and row.takes[1] or {}
  if parameter.name == "id" then return spelling.of(tostring(first)) end
  if parameter.name ~= "key" then return nil end
  local is_prefix <const> = type(first) == "table"
  local key <const> = spelling.bytes(tostring(is_prefix and (first.prefix or "") or first))
  if #key <= LOGGED_KEY_BYTES_MAX then return spelling.of(key) .. (is_prefix and "*" or "") end
  return spelling.of(key:sub(1, LOGGED_KEY_BYTES_MAX):match "^.*[/:]" or "") .. "*"
end

local function pass_on(...)
  return ...
end

-- Returns a function that runs a command. The function raises errors with the source position of its caller.
local function bind(node, session, row)
  -- `known` is empty for a command of a newer node, which checks it.
  local known <const> = row.is_of_user and row or admin_commands.by_name[row.name] or {}
  local run <const> = known.in_console or function(_, ...) return common.expect(node:call(row.name, ...)) end
  local function act(...)
    local problem <const> = known.takes and signature.problem(known.takes, ...)
    if problem then error(problem, 0) end
    if row.is_audited and not (known.only_reads and known.only_reads(...)) then
      common.expect(node:call("audit", row.name, target_of(known, ...)))
    end
    if known.output and not session.prompting and spool.is_stdout((...)) then
      return run_on_stdout(node, session, known, ...)
    end
    if row.completes == "command" then return run(node, phrases.own_name(node.commands, (...))) end
    if row.shows then return run(node, session, ...) end
    local results <const> = table.pack(run(node, ...))
    if known.cut then
      local listing <const>, note <const> = known.cut(results, ...)
      session.cuts[row.name .. " " .. listing] = note and { note = row.name .. ": " .. note, results = results } or nil
    end
    if session.prompting and known.is_brief then
      local is_brief <const>, ending = known.is_brief(...)
      if is_brief then session.brief_results[results[1]] = ending or "rows; to see all, type show(_)" end
    end
    return table.unpack(results, 1, results.n)
  end
  local function finish(start_ns, ok, ...)
    local result <const> = ...
    if not row.is_of_user then session.waited_ms = session.waited_ms + (uv.hrtime() - start_ns) / 1e6 end
    if not ok then raise(row, errors.failure(errors.kind_of(result), reason(result)), 3) end
    if row.prints then return session:print(result) end
    if row.columns then M.in_order(result, row.columns) end
    if row.is_of_user then return ... end -- without a result, the console prints nothing
    return result, select(2, ...)
  end
  return function(...)
    local writes <const> = row.writes and not (known.only_reads and known.only_reads(...))
    local is_refused <const> = writes and not session.rw
    -- A mistyped dry run gets its own error, because the advice to use --rw could lead to a real run.
    if is_refused and not (known.only_reads and signature.problem(known.takes, ...)) then
      raise(row, errors.failure("read_only", READ_ONLY), 2)
    end
    return pass_on(finish(uv.hrtime(), pcall(act, ...))) -- a tail call of `finish` would give errors the wrong position
  end
end

local bound <const> = setmetatable({}, { __mode = "k" }) -- the functions and tables that run a command when called

--- Returns whether a value is a command from M.of.
-- @param value
-- @treturn boolean
function M.is_command(value)
  return bound[value] == true
end

--- Returns the commands of a node.
-- @param node the connection to the node (see kvserver.tools.session.node)
-- @tparam table session the session of the console. This module uses these fields:
--   - `rw`: true if commands that write are allowed
--   - `waited_ms`: each command adds its duration to this field
--   - `cuts`: the name of a list that a limit has cut -> its `note`, and the packed `results` of its last call
--   - `brief_results`: each result that the prompt shortens -> the end of the note about this
--   - `print`, `show`, `style`, `prompting`: for output
--   - `has_used_stdout`: true after anything was written to standard output
--   - `has_file_on_stdout`, `file_summary`: a command that writes a file to standard output sets the first field, and
--     stores its result in the second
-- @treturn table name -> function. A command such as "raft.log" is the function `log` in the table `raft`
function M.of(node, session)
  local functions <const> = {}
  for _, row in ipairs(node.commands) do
    local command <const> = bind(node, session, row)
    bound[command] = true
    local group <const>, name = row.name:match "^([%w_]+)%.([%w_]+)$"
    if group then
      local found <const> = functions[group]
      if type(found) ~= "table" then -- a group can also be a command, such as "config" with "config.set"
        functions[group] = setmetatable({}, { __call = found and function(_, ...) return found(...) end })
        bound[functions[group]] = found and true
      end
      functions[group][name] = command
    else
      functions[row.name] = command
    end
  end
  return functions
end

return M
