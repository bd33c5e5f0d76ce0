-- Runs the quick rows of the table of behaviours in Python. `make test-recipes` runs the whole table.
local rows <const> = {}
for _, row in ipairs((require "spec.clients.behaviours")) do
  if row.is_quick then rows[#rows + 1] = row end
end
require("spec.support.client_programs").describe(rows, { "python" })
