--- Implements the commands for backups. A backup has the format of a snapshot.
-- * `kvserver --inspect FILE` checks a backup.
-- * `kvserver --restore FILE|DIR --data NEW` creates the data directory of a new cluster, from a backup or from the
--   data directory of another node.
--
--     local report = assert(require("kvserver.backup").look("kv.backup"))
--     print(report.ok, report.index, report.keys)
local config = require "kvserver.config"
local datadir = require "kvserver.datadir"
local json = require "kvserver.json"
local log = require "kvserver.log"
local uv = require "luv"

local M = {}

local EXIT_FAILED <const> = 1
local EXIT_USAGE <const> = 2
local EXIT_REFUSED <const> = 4

-- The error codes for a backup or a data directory that cannot be used.
local REFUSED <const> = { invalid = true, corrupt = true, unsupported = true, not_found = true }

local function fail(message, code)
  log.say("kvserver: " .. message)
  os.exit(code, true)
end

--- Checks a backup.
-- @tparam string path
-- @treturn ?table the report, as --json prints it; nil if the file cannot be read
-- @treturn ?string the error message
function M.look(path)
  path = uv.fs_realpath(path) or path -- check_snapshot does not follow symbolic links to files
  local folder, name = path:match("^(.*/)([^/]+)$")
  local found, _, message = datadir.check_snapshot(folder or ".", name or path)
  if not found then return nil, ("%s: %s"):format(path, message) end
  local members
  if found.members then members = json.array(found.members) end
  return {
    backup = path, ok = not found.what, reason = found.what, bytes = found.bytes, index = found.index,
    keys = found.keys, clients = found.clients, digest = found.digest, keys_digest = found.keys_digest,
    cluster = found.cluster, members = members,
  }
end

local function report_text(report)
  local lines = {}
  local function add(format, ...) lines[#lines + 1] = format:format(...) end
  if report.ok then
    add("%s: a complete backup of %d bytes", report.backup, report.bytes)
    add("index %d, %d keys, %d clients", report.index, report.keys, report.clients)
    add("digest of the keys %s", report.keys_digest)
    add("cluster %s, with these members:", report.cluster)
    for _, member in ipairs(report.members) do add("  %s %s, %s", member.id, member.address, member.role) end
    add("verdict: kvserver --restore can use it")
  else
    add("%s: %d bytes", report.backup, report.bytes)
    add("problem: %s", report.reason)
    add("verdict: kvserver --restore cannot use it")
  end
  return table.concat(lines, "\n") .. "\n"
end

--- Prints the report on a backup. Ends the program with an error code if the backup is damaged or cannot be read.
-- @tparam table given the options: `inspect` (the file), `json`
function M.inspect(given)
  local report <const>, message = M.look(given.inspect)
  if not report then fail(message, EXIT_REFUSED) end
  io.stdout:write(given.json and json.encode(report) .. "\n" or report_text(report))
  if not report.ok then os.exit(EXIT_REFUSED, true) end
end

--- Writes the data directory of a new cluster, and prints how to start the nodes of this cluster.
-- @tparam table complete the configuration of the new node
-- @tparam string source a backup, or the data directory of a node whose cluster has lost its quorum
function M.restore(complete, source)
  if not complete.data then fail("--restore: expected --data, not --memory", EXIT_USAGE) end
  if complete.listen:find ":0$" then fail("--restore: expected a fixed port in --listen", EXIT_USAGE) end
  local report <const>, status, message = datadir.restore(config.of_node(complete), source)
  if not report then fail(message, REFUSED[status] and EXIT_REFUSED or EXIT_FAILED) end
  -- The printed commands repeat the options for security. Without them, the nodes would serve the data to everybody.
  local own, others = complete.advertise and " --advertise " .. complete.advertise or "", ""
  for _, key in ipairs { "tokens", "insecure", "tls_required", "tls_cert", "tls_key", "tls_ca" } do
    local flag <const>, value <const> = " --" .. key:gsub("_", "-"), complete[key]
    if value then
      own = own .. flag .. (value == true and "" or " " .. value)
      others = others .. flag .. (value == true and "" or " FILE")
    end
  end
  io.stdout:write(([[
restored %s to %s
index %d, %d keys, %d clients; the new cluster continues at index %d
digest of the keys %s

Start the node:
  kvserver --id %s --listen %s%s --data %s
Then start the others, each with an empty data directory:
  kvserver --id ID --listen HOST:PORT%s --data DIR --join %s
]]):format(source, complete.data, report.source_index, report.keys, report.clients, report.index, report.keys_digest,
    complete.id, complete.listen, own, complete.data, others, complete.advertise or complete.listen))
end

return M
