--- Implements `kvserver --inspect DATA [--json] [--records]`, which shows the content of a data directory, a backup or
-- a saved log, and whether it is intact.
--
--     require("kvserver.tools.inspect").run { inspect = "kvdata", json = true }
local backup = require "kvserver.node.backup"
local diagnostics = require "kvserver.base.diagnostics"
local directory = require "kvserver.tools.inspect.directory"
local directory_text = require "kvserver.tools.inspect.text"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local json = require "kvserver.json"

local M = {}

local function json_text(report, records)
  return ('%s,"records":[%s]}\n'):format(json.encode(report):sub(1, -2), table.concat(records, ","))
end

-- Unlike io.stdout:write, `print` remembers why it has failed, for the message at the end of the program.
local function show_text(text)
  print(text:sub(1, -2))
end

local function inspect_backup(given)
  local report <const>, message = backup.look(given.inspect)
  if not report then
    diagnostics.error("kvserver: " .. message)
    os.exit(EXIT.REFUSED, true)
  end
  show_text(given.json and json.encode(report) .. "\n" or backup.text(report))
  if not report.ok then os.exit(EXIT.REFUSED, true) end
end

local function inspect_saved_log(given)
  local saved_report <const> = require "kvserver.admin.saved_log.report"
  local report <const> = saved_report.look(given.inspect)
  show_text(given.json and json.encode(report) .. "\n" or saved_report.text(report))
  if not report.ok then os.exit(EXIT.REFUSED, true) end
end

local function inspect(given)
  local about <const> = given.inspect ~= "-" and files.stat(given.inspect)
  if given.inspect == "-" or about and about.type ~= "directory" then return inspect_backup(given) end
  if require("kvserver.admin.saved_log.catalog").folders(given.inspect)[1] then return inspect_saved_log(given) end
  -- Converts each record to text during the scan, because keeping the records as tables needs far more memory.
  local show <const> = given.json and function(record) return json.encode(record) end or directory_text.record
  local report <const>, records = directory.look(given.inspect, { records = given.records, show = show })
  if not report then
    diagnostics.error("kvserver: " .. records)
    os.exit(EXIT.REFUSED, true)
  end
  show_text(given.json and json_text(report, records) or directory_text.report(report, records))
  if not report.ok then os.exit(EXIT.REFUSED, true) end
end

--- Prints the report. Ends the program with an error code if there is a problem, or an I/O error.
-- @tparam table given the options: `inspect` (a data directory, a backup or a saved log), `json`, `records`
function M.run(given)
  local ok <const>, why <const> = pcall(inspect, given)
  if ok then return end
  diagnostics.error("kvserver: " .. tostring(why))
  os.exit(EXIT.FAILED, true)
end

return M
