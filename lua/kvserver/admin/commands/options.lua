--- The admin commands for the options of a node, and for the log of its process (see kvserver.admin.commands).
local common = require "kvserver.admin.commands.common"
local json = require "kvserver.json"
local log = require "kvserver.log"
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.node.options"
local program = require "kvserver.program"
local signature = require "kvserver.base.signature"
local values = require "kvserver.base.values"

local expect <const> = common.expect
local required <const>, with <const> = signature.required, signature.options
local FOR <const> = common.FOR

local LIVE <const> = { log_format = true, log_level = true, script_memory_bytes = true }
local TAIL_LINES <const> = 20
local NO_HTTP <const> = "the options and the log belong to the process, and no route reads or changes them"

local function set_option(context, name, value)
  context.config[name] = value
  if name == "script_memory_bytes" then return program.set_memory_max(value) end
  log.configure(context.config.log_level, context.config.log_format)
end

local function config_set(context, name, value)
  local row <const> = options.by_key[name]
  local live <const> = values.sorted_keys(LIVE)
  if not row then
    error(mistake.unknown("option", name, values.sorted_keys(options.by_key)), 0)
  elseif not LIVE[name] then
    error(("%s: needs a restart; only %s can change while the node runs"):format(name, table.concat(live, ", ")), 0)
  end
  local checked <const>, why = values.check(row, value, name)
  if checked == nil then error(why, 0) end
  local old <const> = context.config[name]
  context.temporary[name] = nil -- keeps the expiry of a temporary log.level from overwriting the new value
  set_option(context, name, checked)
  return { name = name, old = old, new = checked, survives_restart = false }
end

-- Returns the newest `count` lines that match a Lua pattern. Without a pattern or a count, there is no such limit.
local function tail(lines, pattern, count)
  local found <const> = {}
  for _, line in ipairs(lines) do
    if not pattern or line:find(pattern) then found[#found + 1] = line end
  end
  return table.move(found, count and math.max(1, #found - count + 1) or 1, #found, 1, {})
end

return {
  {
    name = "config",
    takes = {},
    summary = "Lists the options of this node",
    help = "live: config.set can change the option while the node runs.",
    returns = "a list of records",
    example = "config()",
    columns = { "name", "value", "live", "default" },
    on_node = function(context)
      local rows <const> = json.array {}
      for _, row in ipairs(options.rows) do
        local value = context.config[row.key]
        if type(value) == "table" then
          local parts <const> = {}
          for i, key in ipairs(values.sorted_keys(value)) do parts[i] = key .. "=" .. value[key] end
          value = table.concat(parts, ",")
        end
        if not row.flag_only then
          rows[#rows + 1] = { name = row.key, value = value, live = LIVE[row.key] == true, default = row.default }
        end
      end
      return rows
    end,
    no_http = NO_HTTP,
  },
  {
    name = "config.set", writes = true, completes = "option",
    takes = { required("name", "string"), required("value", "any") },
    summary = "Changes an option while the node runs",
    help = "The change is lost when the node restarts, because the configuration file stays the same.",
    returns = "a record with the old and the new value",
    example = "config.set('log_level', 'warn')",
    columns = { "name", "old", "new", "survives_restart" },
    on_node = config_set,
    no_http = NO_HTTP,
  },
  {
    name = "log.level", writes = true, completes = "level",
    takes = { required("level", "string"), with(FOR) },
    summary = "Sets the log level",
    help = "With for_, the node restores the old level after this time. Levels: debug, info, warn, error.",
    returns = "a record with the old and the new level",
    example = "log.level('debug', { for_ = '5m' })",
    columns = { "old", "new", "for_ms" },
    on_node = function(context, level, how)
      local _, for_ms <const> = common.take_duration(how)
      context:finish "log_level" -- ends an earlier temporary level, so that `set.old` is the permanent level
      local set <const> = config_set(context, "log_level", level)
      if for_ms then context:keep("log_level", for_ms, function() set_option(context, "log_level", set.old) end) end
      return { old = set.old, new = set.new, for_ms = for_ms }
    end,
    no_http = NO_HTTP,
  },
  {
    name = "log.tail", prints = true,
    takes = { with { grep = "pattern", lines = "count" } },
    summary = "Prints the newest lines of the log",
    help = "grep is a Lua pattern. lines is 20 by default. The node keeps about a thousand lines in memory.",
    returns = "nothing",
    example = "log.tail { lines = 5 }",
    on_node = function(_, how)
      how = how or {}
      return json.array(tail(log.recent(), how.grep, how.lines))
    end,
    in_console = function(node, what)
      what = what or {}
      return table.concat(tail(expect(node:call "log.tail"), what.grep, what.lines or TAIL_LINES), "\n")
    end,
    no_http = NO_HTTP,
  },
}
