--- The admin command that follows the changes of keys (see kvserver.admin.commands). Its verb in kvctl is
-- kvserver.tools.ctl.watch.
local common = require "kvserver.admin.commands.common"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local watches = require "kvserver.watch"

local expect <const> = common.expect
local FOR <const> = common.FOR

return {
  {
    name = "kv.watch", shows = true,
    takes = { common.prefix_or(watches.FIELDS, FOR) },
    summary = "Shows the changes of keys as they happen",
    help = "The command runs until Ctrl-C, or until the duration for_ is over. after: show the changes after this log "
      .. "index (default: only new changes). previous: also show the replaced values. If this node fails, "
      .. "the command continues at another node.",
    returns = "nothing",
    example = "kv.watch { prefix = 'greet', for_ = '10ms' }",
    -- Shows changes as they happen. On a terminal, each change is a line of text. Without a terminal, or if the user
    -- has chosen a format, each change is shown as a record.
    in_console = function(node, session, what)
      what = type(what) == "string" and { prefix = what } or what or {}
      local changes <close> = expect(node:http():watch {
        key = what.key, prefix = what.prefix or not what.key and "" or nil, after = what.after,
        previous = what.previous,
      })
      local deadline_ms <const> = task.now_ms() + (what.for_ and math.ceil(texts.ms(what.for_)) or math.huge)
      while true do
        local left_ms <const> = deadline_ms - task.now_ms()
        local event <const>, why = changes:next(left_ms < math.huge and ("%dms"):format(math.max(0, left_ms)) or nil)
        if why == "timeout" then return end
        if not event then error(changes.failure, 0) end
        for _, change in ipairs(event.changes) do
          change.index, change.created, change.modified = event.index, nil, nil
          if session.style.terminal and session.style.format == "auto" then
            session:print(change.index .. "  " .. common.change_text(change))
          else
            session:show(change)
          end
        end
      end
    end,
  },
}
