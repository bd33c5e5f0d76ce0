--- The admin command that lists past changes (see kvserver.admin.commands). They come from the memory of a node, or
-- from a saved log (kvserver.admin.saved_log.changes).
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local saved = require "kvserver.admin.commands.saved"
local signature = require "kvserver.base.signature"
local times = require "kvserver.base.times"

local expect <const> = common.expect

local OPTIONS <const> = { since = saved.POINT, from = "string" }
local PREFIX <const> = { fields = { prefix = "string", since = saved.POINT, from = "string" }, needs = { "prefix" } }
local OLDER <const> = "; the node no longer has the older changes in memory, so they need a saved log (--from)"
local OF_NODE <const> = { columns = { "index", "op", "key", "value", "reason", "previous" } }
local OF_LOG <const> = {
  columns = { "index", "op", "key", "value", "reason", "previous", "time", "not_before", "token" },
}

local function list_of_node(node, what, on_page)
  local probe <const> = { prefix = what.key or what.prefix, limit = 1, keys_only = true }
  local last <const> = expect(node:http():scan(common.merged(common.LINEARIZABLE, probe))).index
  local after, is_first = math.max(what.since and what.since.index - 1 or 0, 0), true
  if after > last then
    errors.raise("compacted", ("since: the cluster has not reached index %d; its last index is %d. A time needs a "
      .. "saved log (--from), and a form such as 2026-03-02T09:15Z"):format(what.since.index, last))
  end
  while after < last do
    local news <const>, start <const> = common.read_kept(node:http(), what, after, last)
    if start > after and (what.since or not is_first) then
      errors.raise("compacted", ("the node no longer has the changes at the indices %d to %d; begin at a later index, "
        .. "or read a saved log (--from)"):format(after + 1, start))
    end
    if is_first then
      arguments.warn(("the list begins at index %d%s"):format(start + 1, start > after and OLDER or ""))
    end
    local page <const> = {}
    for _, event in ipairs(news.events) do
      for _, change in ipairs(event.index <= last and event.changes or {}) do
        change.index, change.created, change.modified = event.index, nil, nil
        page[#page + 1] = change
      end
    end
    on_page(page, false)
    after, is_first = news.index, false
  end
end

-- Calls `on_page` as `list` of kvserver.admin.saved_log.changes does.
local function list(node, key, options, on_page)
  if key == "" then error("key: expected a key, got an empty string", 0) end
  local what <const> = {
    key = key, prefix = options.prefix, from = options.from, since = options.since and times.point(options.since),
  }
  if not what.from then return list_of_node(node, what, on_page) end
  local _, has_gap <const> = require("kvserver.admin.saved_log.changes").list(what, on_page)
  if has_gap and what.since then
    errors.raise("compacted", "the list is incomplete, because the saved log has a gap; begin after the gap, or leave "
      .. "out since to list all that was saved")
  end
end

local function collect(node, key, options)
  if type(key) == "table" then key, options = nil, common.merged(key, options) end
  options = options or {}
  local problem <const>, all <const> = saved.check_point(options, "since", ""), {}
  if problem then error(problem, 0) end
  list(node, key, options, function(page) table.move(page, 1, #page, #all + 1, all) end)
  return all
end

local function print_changes(shell, call)
  local layout <const> = call.options.from and OF_LOG or OF_NODE
  common.prefer_speed()
  if shell.format == "csv" then shell:print(table.concat(layout.columns, ",")) end
  list(shell.node, call.values[1], call.options, function(page, is_late)
    for _, change in ipairs(page) do
      if change.time and shell.format ~= "json" then
        change.label = ("%d %s%s %s"):format(change.index, is_late and change.not_before .. ".." or "", change.time,
          change.token or "-")
      end
    end
    shell:write(common.change_lines(shell.format, page, layout.columns))
  end)
end

return {
  {
    name = "kv.history",
    takes = { signature.required("key", { any_of = { "string", PREFIX } }), signature.options(OPTIONS) },
    summary = "Lists the past changes of a key, or of all keys with a prefix",
    help = "The list is oldest first, and has the replaced values. It comes from the memory of the node; or with from, "
      .. "from the directory of kvctl backup --follow, which also has the times and tokens. since: leave out the "
      .. "changes before this log index, or with from before this time.",
    returns = "a list of records",
    example = "kv.history('greeting')",
    columns = OF_LOG.columns,
    in_console = collect,
    kvctl = {
      words = "KEY | --prefix PREFIX", parameters = { signature.optional("key", "string") }, is_bulk = true,
      options = { prefix = "List the changes of all keys with this prefix", since = false, from = false },
      more_flags = {
        { flag = "--from", key = "from", option = "from", argument = "DIR", completes = "directory",
          help = "Read the directory of kvctl backup --follow instead of the cluster" },
        { flag = "--since", key = "option since", option = "since", argument = "INDEX|TIME",
          help = 'Leave out the changes before this log index. With --from, also before a time, such as "2h ago"' },
      },
      help = "The command prints a line for each change, oldest first, with the value that it has replaced. Without "
        .. "--from, it lists what the node still has in memory, and fails if that lacks changes after --since. With "
        .. "--from, each line also has the time and the name of the token, and standard error names each gap. "
        .. "The command fails if --since is before a gap, or beyond the end of the log.",
      check = function(call)
        return common.check_key_or_prefix(call) or saved.check_point(call.options, "since", "--")
      end,
      run = print_changes,
    },
  },
}
