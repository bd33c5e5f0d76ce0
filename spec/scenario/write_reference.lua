--- Writes src/manual/reference/lua-modules.md and the generated parts of src/manual/scenarios.md and
-- src/manual/configuration.md, for `make reference`.
local modules_page = require "spec.lua.modules_page"
local options_table = require "spec.lua.options_table"
local reference = require "spec.scenario.reference"

local function rewrite(path, fill_in)
  local input <close> = assert(io.open(path))
  local document <const> = fill_in(input:read "a")
  local output <close> = assert(io.open(path, "w"))
  assert(output:write(document))
end

rewrite("src/manual/scenarios.md", reference.fill_in)
rewrite("src/manual/configuration.md", options_table.fill_in)
rewrite("src/manual/reference/lua-modules.md", modules_page.text)
