--- Writes the definitions for editors into an existing folder: `kvserver write_definitions.lua FOLDER`.
local folder <const> = assert(arg[1], "expected a folder")

for name, text in pairs(require("spec.manual.reference.definitions").files()) do
  local file <close> = assert(io.open(folder .. "/" .. name, "w"))
  assert(file:write(text))
  assert(file:flush())
end
