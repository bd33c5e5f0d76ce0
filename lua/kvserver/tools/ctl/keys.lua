--- The input and output of the verbs of kvctl that deal with keys. The functions receive the `shell` of
-- kvserver.tools.ctl, and a call that kvserver.tools.ctl.verbs has checked. They raise errors as strings.
local arguments = require "kvserver.base.arguments"
local json = require "kvserver.json"
local render = require "kvserver.tools.console.render"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local STDOUT <const>, STDERR <const> = 1, 2
local PAGE_KEYS <const> = 10000
local VALUE_BYTES_MAX <const> = 1 << 24 -- no node accepts more
local VARIABLE_BYTES_MAX <const> = 65536 -- Linux limits the size of an environment variable
local ENTRY <const> = { columns = { "key", "value", "created", "modified" } }
local CHANGE <const> = { columns = { "index", "op", "key", "value", "reason" } }

-- ---- checks of the command line ----

--- Checks the flags of put, and translates --create.
-- @tparam table call
-- @treturn ?string what is wrong
function M.check_put(call)
  if not call.given.create then return nil end
  if call.options.if_match or call.options.if_none_match then return "--create: expected no other condition" end
  call.options.if_none_match = "*"
end

--- Merges the word PREFIX and the flag --prefix into the option `prefix`.
-- @tparam table call
-- @treturn ?string what is wrong
function M.check_prefix(call)
  if call.values[1] and call.options.prefix then return "expected either PREFIX or --prefix" end
  call.options.prefix = call.options.prefix or call.values[1]
end

-- ---- single keys ----

--- Returns the value of a put: the word itself, standard input for "-", or the content of FILE for "@FILE".
-- @tparam table call
-- @treturn string
function M.value_of(call)
  local word <const> = call.values[2]
  if call.plain < 2 or word ~= "-" and not word:find "^@." then return word end
  local opened, why = nil, nil
  if word ~= "-" then opened, why = io.open(word:sub(2), "rb") end
  if why then error(why .. "; for a value that begins with @, write -- before it", 0) end
  local file <close> = opened
  local value <const>, problem = (file or io.stdin):read(VALUE_BYTES_MAX + 1)
  task.yield() -- updates the clock of the loop, from which the timeout of the request counts
  if problem then error(("%s: %s"):format(word, problem), 0) end
  if #(value or "") > VALUE_BYTES_MAX then error(word .. ": expected a value of less than 16 MiB", 0) end
  return value or ""
end

--- Prints the value of a key; with -o, the whole entry.
-- @param shell
-- @tparam table call
function M.get(shell, call)
  local key <const> = call.values[1]
  if shell.format then
    call.options.prefix, call.options.limit = key, 1
    local entry <const> = shell:call("kv.scan", call.options)[1]
    shell.cuts = {}
    if entry and entry.key == key then return shell:show(shell.format == "csv" and { entry } or entry) end
  else
    local value <const> = shell:call("kv.get", key, call.options)
    if value then return shell:write(shell.style.terminal and not value:find "\n$" and value .. "\n" or value) end
  end
  error(key .. ": the key does not exist", 0)
end

-- ---- lists and changes ----

local function key_line(key)
  return key:find "[\r\n]" and json.encode(key) or key
end

-- Returns records as CSV or as the items of a JSON array. Only the first piece of a CSV list has the header.
local function piece_text(shell, records, columns, is_first)
  local text <const> = render.text(setmetatable(records, columns), { format = shell.format })
  if shell.format == "json" then return (is_first and "[" or ",") .. text:sub(2, -2) end
  return (is_first and text or text:match "\n(.*)$") .. "\n"
end

--- Prints all keys with a prefix, page by page.
-- @param shell
-- @tparam table call
function M.list(shell, call)
  local what <const>, count = call.options, 0
  what.limit, what.keys_only = PAGE_KEYS, not shell.format
  repeat
    local entries <const>, after = shell:call("kv.scan", what)
    if not shell.format then
      local lines <const> = {}
      for i, entry in ipairs(entries) do lines[i] = key_line(entry.key) .. "\n" end
      shell:write(table.concat(lines))
    elseif shell.format == "table" then
      if entries[1] then shell:print((render.text(entries, { format = "table" }))) end
    elseif entries[1] then
      for _, entry in ipairs(entries) do -- all pages must have the same columns
        if shell.format == "csv" then entry.lease, entry.expires_in_ms = nil, nil end
      end
      shell:write(piece_text(shell, entries, ENTRY, count == 0))
    end
    what.after, count = after, count + #entries
  until not after
  if shell.format == "json" then shell:print(count == 0 and "[]" or "]") end
  if shell.format == "csv" and count == 0 then shell:print(table.concat(ENTRY.columns, ",")) end
end

-- Runs the command of a watch for one change, and waits for its end. The change is never part of the command line.
local function run_for(change, command)
  local input <close> = spool.open()
  input:write(change.value or "")
  input:rewind()
  local variables <const>, list <const> = uv.os_environ(), {}
  local fits <const> = change.value and #change.value <= VARIABLE_BYTES_MAX and not change.value:find("\0", 1, true)
  variables.KVSERVER_KEY, variables.KVSERVER_VALUE = change.key, fits and change.value or nil
  variables.KVSERVER_OP, variables.KVSERVER_INDEX = change.op, change.index
  for name, value in pairs(variables) do list[#list + 1] = name .. "=" .. value end
  local ended <const> = task.event()
  local child <const>, why = uv.spawn(command[1], {
    args = { table.unpack(command, 2) }, env = list, stdio = { input.fd, STDOUT, STDERR },
  }, function(code, signal) ended:set(code, signal) end)
  if not child then error(("%s: %s"):format(command[1], why), 0) end
  local _, code <const>, signal <const> = ended:wait()
  child:close()
  if code == 0 and signal == 0 then return end
  arguments.warn(("%s: %s %d, for the key %s"):format(command[1], signal == 0 and "exit code" or "ended by signal",
    signal == 0 and code or signal, texts.terminal(change.key)))
end

--- Prints the changes of keys, or runs a command for each of them.
-- @param shell
-- @tparam table call
function M.watch(shell, call)
  local is_first = true
  function shell.show(_, change)
    setmetatable(change, CHANGE)
    if call.command then
      run_for(change, call.command)
    elseif shell.format == "json" then
      shell:print((render.text(change, { format = "json" })))
    elseif shell.format == "csv" then
      change.lease, change.expires_in_ms = nil, nil
      shell:write(piece_text(shell, { change }, CHANGE, is_first))
    else
      shell:print(texts.terminal(("%d %s %s%s"):format(change.index, change.op, change.key,
        change.value and " = " .. change.value or change.reason == "expired" and " (expired)" or "")))
    end
    is_first = false
  end
  call.options.key = call.values[1]
  shell:call("kv.watch", call.options)
end

-- ---- files ----

local function keys_text(count)
  return ("%d %s"):format(count, count == 1 and "key" or "keys")
end

--- Imports a file, and prints a summary.
-- @param shell
-- @tparam table call
function M.import(shell, call)
  local result <const> = shell:call("import", call.values[1], call.options)
  if shell.format then return shell:show(result) end
  shell:print(("%s %s (%s)"):format(call.options.dry_run and "would import" or "imported", keys_text(result.keys),
    result.format))
end

--- Writes a backup, and prints a summary.
-- @param shell
-- @tparam table call
function M.backup(shell, call)
  local result <const> = shell:call("backup", call.values[1], call.options)
  if result.path == "-" or result.path == "/dev/stdout" then return end
  if shell.format then return shell:show(result) end
  shell:print(("%s: a verified backup of %s"):format(result.path, keys_text(result.keys)))
  for _, path in ipairs(result.deleted or {}) do shell:print("deleted " .. path) end
end

return M
