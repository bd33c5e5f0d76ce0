-- Runs the whole table of behaviours. It needs Node.js, and waits for real timeouts and TTLs.
require("spec.support.client_programs").describe(require "spec.clients.behaviours", { "python", "javascript", "lua" })
