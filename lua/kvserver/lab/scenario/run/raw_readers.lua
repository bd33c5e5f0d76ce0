--- Shows `next`, `rawget`, `setmetatable` and the JSON encoders all fields of a failed result. These functions ignore
-- or replace metatables, so they would miss the fields that kvserver.scenario.verbs.results hides.
--
--     raw_readers.install()
--     print(cjson.encode(client:get "missing"))   --> {"ok":false,"err_code":"not_found",...}
local cjson = require "cjson"
local json = require "kvserver.json"
local results = require "kvserver.scenario.verbs.results"
local safe_cjson = require "cjson.safe"

local M = {}

local next <const> = next

local function wrap_encoder(module)
  local encode <const>, new <const> = module.encode, module.new
  function module.encode(...)
    results.reveal_all((...))
    return encode(...)
  end
  if new then
    function module.new() return wrap_encoder(new()) end
  end
  return module
end

--- Replaces the functions. In a simulation, those of kvserver.scenario.run.sandbox do the same.
function M.install()
  for _, module in ipairs { cjson, safe_cjson, json } do wrap_encoder(module) end
  for name, original in next, { rawget = rawget, setmetatable = setmetatable } do
    _G[name] = function(...)
      results.reveal((...))
      local ok <const>, result <const> = pcall(original, ...)
      if not ok then error(result:gsub("'%?'", "'" .. name .. "'", 1), 2) end
      return result
    end
  end
  function _G.next(walked, key)
    if type(walked) ~= "table" then
      error(("bad argument #1 to 'next' (table expected, got %s)"):format(type(walked)), 2)
    end
    if key == nil then results.reveal(walked) end
    return next(walked, key)
  end
end

return M
