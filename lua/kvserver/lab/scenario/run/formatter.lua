--- Makes luassert print the objects of a scenario by their names. Each of them refers to the cluster, so a failed
-- comparison of two nodes would otherwise print the whole world twice.
--
--     Passed in:
--     (node) n2
--
-- The objects are recognized by their fields, because busted loads their classes again for each file.
local luassert = require "luassert"
local results = require "kvserver.scenario.verbs.results"
local state = require "luassert.state"

local M = {}

local OWN_FOLDER <const> = debug.getinfo(1, "S").source:match "^(.*kvserver/)lab/scenario/"
local MARK <const> = "kvserver.formatter" -- the parameter of luassert that says that the formatter is installed

local function ids_of(world)
  return ("%s in %s, seed %d"):format(table.concat(world.ids, ", "), world.name, world.seed)
end

-- An object has a class of kvserver, and the two fields of its row.
local KINDS <const> = {
  { kind = "node", "cluster", "disk", name = function(node) return node.id end },
  { kind = "cluster", "world", "by_id", name = function(cluster) return ids_of(cluster.world) end },
  { kind = "world", "tasks", "ids", name = ids_of },
  { kind = "client", "cluster", "sender", name = function(client) return client.name end },
  { kind = "worker", "cluster", "group", name = tostring },
  { kind = "load", "cluster", "workers", name = function(load)
    return ("%d clients, %d operations"):format(#load.workers, load.operations)
  end },
  { kind = "history", "cluster", "client_ids", name = function(history) return #history .. " operations" end },
}

local function has_own_class(value)
  for _, method in next, debug.getmetatable(value) or {} do
    if type(method) == "function" and debug.getinfo(method, "S").source:find(OWN_FOLDER, 1, true) == 1 then
      return true
    end
  end
  return false
end

-- Returns the kind and the name of an object; nil for other values.
local function identify(value)
  if type(value) ~= "table" or not has_own_class(value) then return nil end
  for _, row in ipairs(KINDS) do
    if type(rawget(value, row[1])) == "table" and type(rawget(value, row[2])) == "table" then
      return row.kind, row.name(value)
    end
  end
  return nil
end

-- Returns a table in which text replaces the objects, and the attempts of operations; nil if it has none of them.
local function shorten(value, levels)
  local changes <const> = {}
  results.reveal(value)
  for key, item in next, value do
    local kind <const>, name <const> = identify(item)
    if kind then
      changes[key] = ("(%s) %s"):format(kind, name)
    elseif key == "attempts" and type(item) == "table" and rawget(value, "outcome") then
      changes[key] = ("(list) of %d"):format(#item)
    elseif type(item) == "table" and levels > 1 then
      changes[key] = shorten(item, levels - 1)
    end
  end
  if not next(changes) then return nil end
  for key, item in next, value do changes[key] = changes[key] or item end
  return changes
end

local function format(value, how)
  local kind <const>, name <const> = identify(value)
  if kind then return ("(%s) %s"):format(kind, name) end
  local short <const> = type(value) == "table" and shorten(value, luassert:get_parameter "TableFormatLevel")
  for _, key in ipairs(how and how.crumbs or {}) do
    if key == "attempts" then how = nil end -- the mark of the difference would point at two equal texts
  end
  return short and state.format_argument(short, nil, how):gsub("^%(table: %w+%)", "(table)") or nil
end

--- Adds the formatter to luassert, once.
function M.install()
  if luassert:get_parameter(MARK) then return end
  luassert:set_parameter(MARK, true)
  luassert:add_formatter(format)
end

return M
