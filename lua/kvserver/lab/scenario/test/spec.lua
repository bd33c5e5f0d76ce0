--- The value of `kvserver --test --fault`: KIND[=OPTION]:COUNT[:METHOD[:PATH]], such as lose_response:2:PUT:/kv/count.
-- Instead of PATH, key=KEY names a key, and PATH?key=KEY names both. The parts are those of c:fault. OPTION is the one
-- option that the kind takes.
local kinds = require "kvserver.scenario.program.fault_kinds"
local mistake = require "kvserver.base.mistake"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

--- Stands for a run without a fault.
M.NONE = "none"

local FORM <const> = "KIND:COUNT[:METHOD[:PATH]], such as lose_response:1:PUT:/kv/count or 503:1:PUT:key=count"
local COUNT_MAX <const> = 1000000000

local function count_of(text, min)
  local count <const> = text:find "^%d+$" and math.tointeger(tonumber(text))
  return count and count >= min and count <= COUNT_MAX and count or nil
end

local OPTIONS <const> = {
  after = { "a number", function(text) return count_of(text, 0) end },
  lasts = { "a duration", function(text) return types.duration_ms(text) and text end },
  node = { "n1, n2 or n3", function(text) return text:match "^n[123]$" end },
}

--- Reads a fault.
-- @tparam string text
-- @treturn ?table the fields for c:fault, with the id of a node instead of the node, and no fields for M.NONE; or nil
-- and what was expected
function M.parse(text)
  if text == M.NONE then return {} end
  local name <const>, option <const>, rest <const> = text:match "^([^=:]*)=?([^:]*)(.*)$"
  local kind <const>, names <const> = kinds[name], values.sorted_keys(kinds)
  if not kind then
    return nil, ("a kind from %s%s"):format(table.concat(names, ", "), mistake.suggestion(name, names))
  end
  local count <const>, method <const>, path <const> = rest:match "^:([^:]*):?([^:]*):?(.*)$"
  local fault <const> = {
    kind = name, count = count and count_of(count, 1), method = method ~= "" and method or nil,
    key = path and path:match "^key=(.+)$",
  }
  fault.path = not fault.key and path ~= "" and path or nil
  if fault.path and path:find "^[^?]*%?key=." then fault.path, fault.key = path:match "^([^?]*)%?key=(.+)$" end
  if not fault.count or not method:find "^[%a_-]*$" or fault.path and not fault.path:find "^/[^?]*$" then
    return nil, FORM
  end
  if option == "" then return fault end
  if not kind.takes then return nil, ("%s without ="):format(name) end
  fault[kind.takes] = OPTIONS[kind.takes][2](option)
  if name == "late" and fault.after == 0 then return nil, "1 or more after late=" end
  if not fault[kind.takes] then return nil, ("%s after %s="):format(OPTIONS[kind.takes][1], name) end
  return fault
end

--- Writes a fault.
-- @tparam table fault as M.parse returns it
-- @treturn string
function M.text(fault)
  if not fault.kind then return M.NONE end
  local option <const> = fault[kinds[fault.kind].takes or ""]
  local place <const> = fault.key and (fault.path and fault.path .. "?" or "") .. "key=" .. fault.key or fault.path
  return ("%s%s:%d%s%s"):format(fault.kind, option and "=" .. option or "", fault.count,
    (fault.method or place) and ":" .. (fault.method or "") or "", place and ":" .. place or "")
end

return M
