--- Checks a backup, and describes its content. A backup has the format of a snapshot.
--
--     local report = assert(require("kvserver.node.backup").look("kv.backup"))
--     print(report.ok, report.index, report.keys)
local datadir = require "kvserver.datadir"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local uv = require "luv"

local M = {}

--- Checks a backup, which can be compressed with gzip. Raises an I/O error.
-- @tparam string path a file or a pipe; "-" is standard input
-- @treturn ?table the report, as --json prints it; nil if the file is missing, or of a newer version
-- @treturn ?string the error message
function M.look(path)
  local found, status, message = datadir.check_backup(path)
  if status == "io" then error(("%s: %s"):format(path, message), 0) end
  if not found then return nil, ("%s: %s"):format(path, message) end
  local about <const> = path ~= "-" and files.stat(path)
  if about and about.type == "file" then path = uv.fs_realpath(path) or path end -- only for the report
  local members
  if found.members then members = json.array(found.members) end
  return {
    backup = path, ok = not found.what, reason = found.what, bytes = found.bytes, index = found.index,
    keys = found.keys, clients = found.clients, digest = found.digest, keys_digest = found.keys_digest,
    cluster = found.cluster, members = members,
  }
end

--- Returns a report as the text that `kvserver --inspect FILE` prints.
-- @tparam table report the result of M.look
-- @treturn string
function M.text(report)
  local lines = {}
  local function add(format, ...) lines[#lines + 1] = format:format(...) end
  if report.ok then
    add("%s: a complete backup of %d bytes", report.backup, report.bytes)
    add("index %d, %d keys, %d clients", report.index, report.keys, report.clients)
    add("digest of the keys %s", report.keys_digest)
    if #report.members > 0 then add("cluster %s, with these members:", report.cluster) end
    for _, member in ipairs(report.members) do add("  %s %s, %s", member.id, member.address, member.role) end
    add("verdict: kvserver --restore can use it")
  else
    add("%s: %d bytes", report.backup, report.bytes)
    add("problem: %s", report.reason)
    add("verdict: kvserver --restore cannot use it")
  end
  return table.concat(lines, "\n") .. "\n"
end

return M
