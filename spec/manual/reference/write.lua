--- Writes the pages in src/manual/reference, the texts of faults and lua/definitions, for `make reference`.
for _, name in ipairs { "fault_texts", "lua_modules", "options", "scenario_verbs" } do
  local page <const> = require("spec.manual.reference." .. name)
  local text <const> = page.text() -- before the file is emptied, because this can fail
  local file <close> = assert(io.open(page.PATH, "w"))
  assert(file:write(text))
end
for path, text in pairs(require("spec.manual.reference.definitions").files()) do
  local file <close> = assert(io.open(path, "w"))
  assert(file:write(text))
end
