--- Composes shrunk.lua: a comment on the failure, a call of kv.with_faults, and the original scenario.
--
--     local text, offset = file.text(assert(file.source "mine.lua"), { name = name, seed = 7, plan = plan, why = why })
--
-- A short scenario is copied, so that shrunk.lua is complete. A long one, or one that loads files next to it, is loaded
-- by its absolute path.
local script_file = require "kvserver.base.script_file"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local COPIED_LINES_MAX <const> = 150
local WHY_LINES_MAX <const> = 8
local WIDTH <const> = 120
local EMBEDDED_SEARCHER <const> = 2 -- in package.searchers
local LOADS_FILES <const> = { "%f[%w_]dofile%f[^%w_]", "%f[%w_]loadfile%f[^%w_]", "debug%.getinfo", "arg%[0%]" }

local function count_lines(text)
  return select(2, text:gsub("\n", ""))
end

-- Returns the absolute templates of package.path with which the text finds the user's own modules.
local function module_templates(text, folder)
  local templates <const>, seen <const> = {}, {}
  local path <const> = ("%s/?.lua;%s/?/init.lua;%s"):format(folder, folder, package.path)
  for name in text:gmatch "require[%s(]*[\"']([^\"'\n]+)" do
    local is_built_in <const> = package.preload[name] or type(package.searchers[EMBEDDED_SEARCHER](name)) == "function"
    for template in (is_built_in and "" or path):gmatch "[^;]+" do
      if package.searchpath(name, template) then
        local absolute <const> = template:find "^/" and template or uv.cwd() .. "/" .. template:gsub("^%./", "")
        if not seen[absolute] then templates[#templates + 1], seen[absolute] = absolute, true end
        break
      end
    end
  end
  return templates
end

--- Reads the original scenario.
-- @tparam string path
-- @tparam[opt] boolean must_copy true: the text is copied, even if it is long or loads files
-- @treturn ?table `given` (the path), `path` (the absolute path), `text` (nil unless it is copied) and `templates`;
-- or nil and a message
function M.source(path, must_copy)
  local status <const> = path ~= "-" and not path:find "^/dev/std" and uv.fs_stat(path)
  if not status or status.type ~= "file" then
    return nil, "expected a scenario in a regular file, because each candidate reads it again"
  end
  local folder <const> = assert(uv.fs_realpath(path:match "^.*/" or "."))
  local text <const>, why = script_file.read(path)
  if not text then return nil, why end
  local is_copied = count_lines(text) <= COPIED_LINES_MAX and not text:find "^\27Lua"
  for _, pattern in ipairs(LOADS_FILES) do is_copied = is_copied and not text:find(pattern) end
  return {
    given = path, path = folder .. "/" .. path:match "[^/]*$", templates = module_templates(text, folder),
    text = (is_copied or must_copy) and script_file.without_shebang(text) or nil,
  }
end

local function quoted(text)
  return (("%q"):format(text):gsub("\\\n", "\\n"))
end

local function duration(ms)
  if ms < 1000 then return ('"%dms"'):format(ms) end
  return '"' .. ("%d.%03d"):format(ms // 1000, ms % 1000):gsub("%.?0+$", "") .. 's"'
end

--- Returns the line of shrunk.lua for a fault, without indentation.
function M.fault_line(fault)
  return ('{ at = %s, fault = "%s",%s seed = %d%s%s }, -- %s'):format(duration(fault.at), fault.name,
    fault.lasts and (" lasts = %s,"):format(duration(fault.lasts)) or "", fault.seed,
    fault.nemesis > 1 and ", nemesis = " .. fault.nemesis or "", fault.scout and ", scout = true" or "",
    fault.effect or "not possible at this moment")
end

--- Returns the settings of a plan as the fields of a Lua table, such as `nodes = 3`.
-- @treturn {string,...}
function M.settings(plan)
  local list <const> = {}
  for _, name in ipairs { "nodes", "clients", "duration", "slack" } do
    if plan[name] then list[#list + 1] = ("%s = %q"):format(name, plan[name]) end
  end
  return list
end

local function add_comment(lines, source, shrunk)
  lines[#lines + 1] = ("-- Shrunk from %s, seed %d. When it was written, this scenario failed with:"):format(
    texts.terminal(source.given), shrunk.seed)
  lines[#lines + 1] = "--"
  local count = 0
  for line in shrunk.why:gsub("\nstack traceback:.*", ""):gmatch "[^\n]+" do
    count = count + 1
    if count > WHY_LINES_MAX then break end
    lines[#lines + 1] = "--   " .. texts.short(texts.terminal(line), 2 * WIDTH, 2 * WIDTH)
  end
  lines[#lines + 1] = "--"
  lines[#lines + 1] = "-- The faults below replace the random faults of c:nemesis. Run: kvserver --script shrunk.lua"
end

--- Returns the text of shrunk.lua.
-- @tparam table source the result of M.source
-- @tparam table shrunk `name` (of the scenario), `seed`, `plan`, `why` (the message of the failure)
-- @treturn string
-- @treturn integer the number of lines before the copy of the original
function M.text(source, shrunk)
  local lines <const> = {}
  local function add(text, ...) lines[#lines + 1] = text:format(...) end
  add_comment(lines, source, shrunk)
  add 'local kv = require "kvserver.scenario"'
  if source.templates[1] then
    add("package.path = %s .. package.path", quoted(table.concat(source.templates, ";") .. ";"))
  end
  add ""
  add("kv.with_faults(%s, {", quoted(shrunk.name))
  add("  %s,", table.concat({ "seed = " .. shrunk.seed, table.unpack(M.settings(shrunk.plan)) }, ", "))
  if #shrunk.plan.faults == 0 then
    add "  faults = {}, -- the failure needs no random fault"
  else
    add "  faults = {"
    for _, fault in ipairs(shrunk.plan.faults) do add("    %s", M.fault_line(fault)) end
    add "  },"
  end
  add(source.text and "}, function(...) -- a copy of the original file" or "}, function()")
  local offset <const> = #lines
  add("%s", source.text and source.text:gsub("\n$", "") or ("  dofile %s"):format(quoted(source.path)))
  add "end)\n"
  return table.concat(lines, "\n"), offset
end

return M
