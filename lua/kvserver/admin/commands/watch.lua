--- The admin command that follows the changes of keys (see kvserver.admin.commands).
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local signature = require "kvserver.base.signature"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local watches = require "kvserver.watch"

local expect <const> = common.expect
local optional <const> = signature.optional
local FOR <const> = common.FOR

local STDOUT <const>, STDERR <const> = 1, 2
local VARIABLE_BYTES_MAX <const> = 65536 -- Linux limits the size of an environment variable
local CHANGE <const> = { columns = { "index", "op", "key", "value", "reason" } }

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

-- Prints the changes of keys, or runs a command for each of them.
local function watch(shell, call)
  local is_first = true
  function shell.show(_, change)
    setmetatable(change, CHANGE)
    if call.command then
      run_for(change, call.command)
    elseif shell.format == "json" then
      shell:print(shell:text(change))
    elseif shell.format == "csv" then
      change.lease, change.expires_in_ms = nil, nil
      shell:write(shell:piece({ change }, CHANGE, is_first))
    else
      shell:print(texts.terminal(("%d %s %s%s"):format(change.index, change.op, change.key,
        change.value and " = " .. change.value or change.reason == "expired" and " (expired)" or "")))
    end
    is_first = false
  end
  call.options.key = call.values[1]
  shell:call("kv.watch", call.options)
end

return {
  {
    name = "kv.watch", shows = true,
    takes = { common.prefix_or(watches.FIELDS, FOR) },
    summary = "Shows the changes of keys as they happen",
    help = "The command runs until Ctrl-C, or until the duration for_ is over. after: show the changes after this log "
      .. "index (default: only new changes). If this node fails, the command continues at another node.",
    returns = "nothing",
    example = "kv.watch { prefix = 'greet', for_ = '10ms' }",
    -- Shows changes as they happen. On a terminal, each change is a line of text. Without a terminal, or if the user
    -- has chosen a format, each change is shown as a record.
    in_console = function(node, session, what)
      what = type(what) == "string" and { prefix = what } or what or {}
      local changes <close> = expect(node:http():watch {
        key = what.key, prefix = what.prefix or not what.key and "" or nil, after = what.after,
      })
      local deadline_ms <const> = task.now_ms() + (what.for_ and math.ceil(texts.ms(what.for_)) or math.huge)
      while true do
        local left_ms <const> = deadline_ms - task.now_ms()
        local event <const>, why = changes:next(left_ms < math.huge and ("%dms"):format(math.max(0, left_ms)) or nil)
        if why == "timeout" then return end
        if why == "compacted" then why = "some changes are no longer in the cluster's history; read the keys again" end
        if not event then error("the watch has ended: " .. why, 0) end
        for _, change in ipairs(event.changes) do
          change.index, change.created, change.modified = event.index, nil, nil
          if session.style.terminal and session.style.format == "auto" then
            session:print(("%d  %s %s%s"):format(change.index, change.op, change.key,
              change.value and " = " .. change.value or change.reason == "expired" and " (expired)" or ""))
          else
            session:show(change)
          end
        end
      end
    end,
    kvctl = {
      words = "KEY | --prefix PREFIX [-- COMMAND]", parameters = { optional("key", "string") }, takes_command = true,
      options = {
        after = "Begin with the changes after this log index (default: only new changes)", for_ = "End after this time",
        key = false, prefix = "Watch all keys with this prefix",
      },
      help = "The command prints a line for each change, until Ctrl-C. If a node fails, it continues at another one. "
        .. "With COMMAND, it runs this command for each change instead, one at a time. COMMAND gets the value on "
        .. "standard input, and the variables KVSERVER_KEY, KVSERVER_VALUE, KVSERVER_OP (put or delete) and "
        .. "KVSERVER_INDEX.",
      check = common.check_key_or_prefix, run = watch,
    },
  },
}
