--- Writes the pages in src/manual/reference and the texts of faults, for `make reference`.
for _, name in ipairs { "fault_texts", "lua_modules", "options", "scenario_verbs" } do
  local page <const> = require("spec.manual.reference." .. name)
  local text <const> = page.text() -- before the file is emptied, because this can fail
  local file <close> = assert(io.open(page.PATH, "w"))
  assert(file:write(text))
end
