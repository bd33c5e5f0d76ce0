--- The flags with which the reading verbs of kvctl use a saved log or a backup instead of a cluster.
--
--     kvctl = { more_flags = { saved.FROM, saved.AT }, check = saved.check, run = saved.reading(run) }
local times = require "kvserver.base.times"
local values = require "kvserver.base.values"

local M = {}

--- The kind (kvserver.base.signature) of an option that is a log index or a time. M.check_point checks the rest.
M.POINT = { any_of = { "index", "string" } }

--- The flag --from. With it, kvserver.tools.ctl contacts no node.
M.FROM = {
  flag = "--from", key = "from", option = "from", argument = "DIR|FILE", completes = "file",
  help = "Read the directory of kvctl backup --follow, or one backup, instead of the cluster",
}

--- The flag --at.
M.AT = {
  flag = "--at", key = "option at", option = "at", argument = "INDEX|TIME",
  parse = function(text) return math.tointeger(text:match "^%+?%d+$") or text end,
  help = 'Read the state as it was at this log index. With --from, also at a time, such as '
    .. '2026-03-02T09:15Z or "2h ago"',
}

--- Checks an option that is a log index, or with `from` also a time.
-- @tparam table options
-- @tparam string name the name of this option
-- @tparam string dashes "--" for the messages of kvctl, or ""
-- @treturn ?string what is wrong
function M.check_point(options, name, dashes)
  if options.from == "" then return dashes .. "from: expected a path, got an empty string" end
  local value <const> = options[name]
  if not value then return nil end
  local point <const>, expected <const> = times.point(value)
  if not options.from and not (point and point.index) then
    return ("%s%s: expected an integer of 0 or more, got %s; a time needs %sfrom"):format(dashes, name,
      values.quote(value), dashes)
  end
  if not point then return ("%s%s: expected %s, got %s"):format(dashes, name, expected, values.quote(value)) end
  return nil
end

--- Checks the flags --from and --at of a call.
-- @tparam table call
-- @treturn ?string what is wrong
function M.check(call)
  local options <const> = call.options
  if options.from and (options.read or options.min_index) then
    return "--read and --min-index are for a node, and not possible with --from"
  end
  return M.check_point(options, "at", "--")
end

--- Lets the function `run` of a verb read the state that --from names, in place of a node.
-- @tparam function run
-- @treturn function
function M.reading(run)
  return function(shell, call)
    local options <const> = call.options
    local state <close> = options.from and require("kvserver.admin.saved_log.state").open(options.from, options.at)
    if state then shell.node.state, options.from, options.at = state, nil, state.index end
    return run(shell, call)
  end
end

return M
