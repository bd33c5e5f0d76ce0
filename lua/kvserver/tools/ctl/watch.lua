--- The verb `kvctl watch`: prints the changes of keys, or runs a command for them. kvserver.tools.ctl.verbs adds these
-- fields to the verb that it derives from the admin command kv.watch.
--
--     kvctl watch --prefix config/ --now --settle 1s -- ./reload.sh
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local EXIT = require "kvserver.base.exit_codes"
local lock = require "kvserver.tools.ctl.lock"
local program = require "kvserver.program"
local signature = require "kvserver.base.signature"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local values = require "kvserver.base.values"

local expect <const> = common.expect

local VARIABLE_BYTES_MAX <const> = 65536 -- Linux limits the size of an environment variable
local KILL_AFTER_MS <const> = 5000 -- for a command that runs when kvctl must end
local PIPE_BYTES <const> = 4096 -- PIPE_BUF: a pipe takes a write of up to this size whole, or not at all
local PAGE_KEYS <const> = 1000
local COLUMNS <const> = { "index", "op", "key", "value", "reason" }
local WITH_PREVIOUS <const> = { "index", "op", "key", "value", "reason", "previous" }

-- ---- the command ----

-- Removes the variable if there is no value, or if a variable cannot hold it. In the second case, returns a message if
-- the command names the variable, because it would take the value for empty.
local function set_variable(name, value, command, remedy)
  local fits <const> = value and #value <= VARIABLE_BYTES_MAX and not value:find("\0", 1, true)
  if fits then uv.os_setenv(name, value) else uv.os_unsetenv(name) end
  if fits or not value or not table.concat(command, " "):find(name, 1, true) then return nil end
  return ("not run, because %s cannot hold a NUL or more than 64 KiB (%s)"):format(name, remedy)
end

-- Runs the command for a change, and waits for its end. The change is never part of the command line.
-- The supervisor (src/process/supervisor.h) ends the command if this process is killed.
-- Returns nil, or why the change is not handled; and true if the command cannot run at all.
local function run_for(change, command)
  local misfit <const> = set_variable("KVSERVER_VALUE", change.value, command, "read the value from standard input")
    or set_variable("KVSERVER_PREVIOUS", change.previous and change.previous.value, command,
      ("read the value with kvctl get --at %d"):format(change.index - 1))
  if misfit then return misfit end
  local input <close> = spool.open()
  input:write(change.value or "")
  input:rewind()
  uv.os_setenv("KVSERVER_KEY", spelling.to_word(change.key))
  uv.os_setenv("KVSERVER_OP", change.op)
  uv.os_setenv("KVSERVER_INDEX", tostring(change.index))
  local supervisor <const>, why = program.supervise(command, math.huge, KILL_AFTER_MS, math.huge, input.fd)
  if not supervisor then return why, true end
  local ending
  local _ <close> = setmetatable({}, { __close = function()
    if not ending then -- a signal has cancelled the task
      supervisor:set_limits(0, KILL_AFTER_MS, math.huge)
      lock.await(supervisor, "is_gone")
    end
    supervisor:close(ending ~= nil) -- a command that has ended by itself may have started a daemon
  end })
  ending = lock.await(supervisor, "has_ended")
  if ending.never_ran then return "the command cannot run", true end
  if ending.exit_code == 0 then return nil end
  if ending.was_signalled then return "ended by signal " .. ending.exit_code - EXIT.SIGNALS end
  return "exit code " .. ending.exit_code
end

-- ---- the output ----

-- Prints changes, or runs the command for them. With --settle, `add` collects a burst, and `flush` passes it on.
-- `print` formats the changes of a whole response at once.
-- `failed` is the change with the lowest index whose command has failed. `is_listing` is true during the keys of --now.
local Output = {}
Output.__index = Output

-- Ends the watch if a command has failed, and says how to resume it.
function Output:check()
  if not self.failed then return end
  local resume = ("--after %d"):format(self.failed.index - 1)
  if self.is_listing then
    resume = "--now" -- the keys that remain can have any index
  elseif self.failed.is_current then
    resume = ("--now, or with %s instead while the history reaches back so far"):format(resume)
  end
  local key <const> = spelling.to_word(self.failed.key)
  error(("the change of the key %s is not handled; resume with %s"):format(key, resume), 0)
end

function Output:run(change)
  local why <const>, is_final <const> = run_for(change, self.command)
  if not why then return end
  arguments.report_error(texts.terminal(("%s: %s, for the key %s"):format(self.command[1], why,
    spelling.to_word(change.key))))
  if not self.failed or change.index < self.failed.index then
    self.failed = { key = change.key, index = change.index, is_current = self.is_listing }
  end
  if is_final then self:check() end
end

function Output:emit(change)
  if self.command then return self:run(change) end
  self.unprinted[#self.unprinted + 1] = change
end

-- Returns a function that gives the position of the line end of each further record. In CSV, a quoted cell can have
-- line ends, too.
local function record_ends(text, is_csv)
  local stop, quote = 0, is_csv and text:find('"', 1, true)
  return function()
    stop = text:find("\n", stop + 1, true)
    while stop and quote and quote < stop do
      local closing <const> = text:find('"', quote + 1, true)
      if closing > stop then stop = text:find("\n", closing, true) end
      quote = text:find('"', closing + 1, true)
    end
    return stop
  end
end

-- Writes whole records, so that neither a signal nor another writer of the same pipe cuts one.
local function write_records(shell, text)
  local first, last = 1, 0
  for stop in record_ends(text, shell.format == "csv") do
    if stop - first >= PIPE_BYTES and last >= first then
      shell:write(text:sub(first, last))
      if program.is_interrupted() then task.yield() end
      first = last + 1
    end
    last = stop
  end
  shell:write(text:sub(first))
end

function Output:print()
  local changes <const>, format <const> = self.unprinted, self.shell.format
  if not changes[1] then return end
  local header <const> = format == "csv" and not self.has_header and table.concat(self.columns, ",") .. "\n" or ""
  self.unprinted, self.has_header = {}, true
  write_records(self.shell, header .. common.change_lines(format, changes, self.columns))
end

function Output:add(change, index)
  change.index, change.created, change.modified = index, nil, nil
  if not self.settle_ms then return self:emit(change) end
  self.added = self.added + 1
  self.burst[self.command and "" or change.key] = { change = change, number = self.added } -- replaces an earlier one
end

function Output:flush()
  local list <const> = {}
  for _, kept in pairs(self.burst) do list[#list + 1] = kept end
  table.sort(list, function(a, b) return a.number < b.number end)
  self.burst = {}
  for _, kept in ipairs(list) do self:emit(kept.change) end
  self:print()
end

-- ---- watching ----

-- Reads a page of the current values, in the form of a listing.
local function read_page(http, what, after)
  if what.prefix then
    local page <const> = { prefix = what.prefix, after = after, limit = PAGE_KEYS }
    return expect(http:scan(common.merged(common.LINEARIZABLE, page)))
  end
  local entry <const>, kind, text = http:get(what.key, common.LINEARIZABLE)
  if entry and entry.err_code == "not_found" then return { index = entry.index, entries = {}, next = "" } end
  expect(entry, kind, text).key = what.key
  return { index = entry.index, entries = { entry }, next = "" }
end

-- Passes on the values that the keys had when the first page was read. A later page can have newer values; they are
-- left to the watch, which would repeat them otherwise.
local function add_current(output, http, what, page)
  output.is_listing = true
  while page do
    for _, entry in ipairs(page.entries) do
      local change <const> = { op = "put", key = entry.key, value = entry.value }
      if entry.modified <= what.after then output:add(change, entry.modified) end
    end
    if not output.command then output:flush() end
    page = page.next ~= "" and read_page(http, what, page.next)
  end
  output:flush()
  output.is_listing = false
  output:check()
end

local function run(shell, call)
  local http <const>, given <const> = shell.node:http(), call.given
  local what <const> = {
    key = call.values[1], prefix = call.options.prefix, after = call.options.after, previous = call.options.previous,
  }
  local output <const> = setmetatable({
    shell = shell, command = call.command, settle_ms = given.settle and texts.ms(given.settle), burst = {}, added = 0,
    columns = what.previous and WITH_PREVIOUS or COLUMNS, unprinted = {},
  }, Output)
  local first_page <const> = given.now and read_page(http, what)
  if first_page then what.after = first_page.index end
  targets.all(http) -- the watch copies the addresses
  local changes <close> = expect(http:watch(what))
  local end_ms <const> = http.clock:now() + (call.options.for_ and texts.ms(call.options.for_) or math.huge)
  if first_page then add_current(output, http, what, first_page) end

  local left = given.count or math.maxinteger
  while left > 0 do
    local settled_ms <const> = next(output.burst) and http.clock:now() + output.settle_ms or math.huge
    -- After a failure, only the received changes are handled. So one bad key does not hold back the others.
    local event <const>, why = changes:next_before(output.failed and -math.huge or math.min(end_ms, settled_ms))
    if event then
      for i = 1, math.min(#event.changes, left) do output:add(event.changes[i], event.index) end
      left = left - #event.changes
      if changes.at == #changes.events then output:print() end -- the next event needs another request
    else
      output:flush()
      output:check()
      if why ~= "timeout" then error(changes.failure, 0) end
      if end_ms <= settled_ms then
        if changes.last_error then errors.raise(changes.last_error, "the time is over, and changes may be missing") end
        return
      end
    end
  end
  output:flush()
  output:check()
end

return {
  words = "KEY | --prefix PREFIX [-- COMMAND]", parameters = { signature.optional("key", "string") },
  takes_command = true, is_bulk = true,
  options = {
    after = "Begin with the changes after this log index (default: only new changes)", for_ = "End after this time",
    key = false, prefix = "Watch all keys with this prefix",
    previous = "Also show the value that each change has replaced; COMMAND gets it in KVSERVER_PREVIOUS",
  },
  more_flags = {
    { flag = "--now", key = "now", help = "Begin with the current values, each as a put" },
    { flag = "--settle", key = "settle", argument = "DURATION", parse = values.duration,
      help = "Wait until no key has changed for this time. Then run COMMAND once, for the last change, or print the "
        .. "last change of each key" },
    { flag = "--count", key = "count", argument = "N", parse = values.integer(1, math.maxinteger),
      help = "End after this number of changes; the values of --now do not count" },
  },
  help = "The command prints a line for each change, until Ctrl-C. If a node fails, it continues at another one. "
    .. "With COMMAND, it runs this command for each change instead, one at a time. COMMAND gets the value on "
    .. "standard input, and the variables KVSERVER_KEY, KVSERVER_VALUE, KVSERVER_OP (put or delete) and "
    .. "KVSERVER_INDEX. If COMMAND fails, kvctl handles the changes that it has received, and exits with 1.",
  check = function(call)
    if call.given.now and call.options.after then return "--now and --after: expected only one of them" end
    return common.check_key_or_prefix(call)
  end,
  run = run,
}
