--- Implements `kvserver --restore FILE|DIR --data NEW`, which creates the data directory of a new cluster, from a
-- backup, a saved log or the data directory of another node. It also converts a directory of format 1.
local config = require "kvserver.node.config"
local datadir = require "kvserver.datadir"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local log = require "kvserver.log"
local options = require "kvserver.node.options"
local shell_word = require("kvserver.base.texts").shell_word
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local CLOCK_TOLERANCE_SECONDS <const> = 60 -- a backup can come from a machine whose clock is slightly ahead

-- The error codes for a backup or a data directory that cannot be used.
local REFUSED <const> = { invalid = true, corrupt = true, unsupported = true, not_found = true }

local function fail(message, code)
  log.say("kvserver: " .. message, "error")
  os.exit(code, true)
end

-- ---- command lines for the user ----

-- Options that a printed command line sets itself, or must not have.
local NOT_REPEATED <const> = {
  id = true, listen = true, advertise = true, peers = true, join = true, bootstrap = true, data = true,
}
-- Options whose values make sense for only one node. The command lines of the other nodes omit them.
local OF_ONE_NODE <const> = { admin_socket = true, seed = true }
local SECURITY <const> = { "tokens", "insecure", "tls_required", "tls_cert", "tls_key", "tls_ca", "tls_client_ca" }

-- Returns the options that differ from their defaults, as flags. A printed command repeats them, also those from a
-- configuration file, and does not name this file, because the file may have `peers` or `join`. `omitted` is the key of
-- a further option to leave out.
local function repeated_flags(complete, is_for_others, omitted)
  local flags, seen = {}, {}
  local function add(row)
    local value <const> = complete[row.key]
    local default <const> = row.key == "admin_socket" and complete.data .. "/admin.sock" or row.default
    if seen[row] or row.flag_only or NOT_REPEATED[row.key] or row.key == omitted or value == nil then return end
    if config.may_shrink(complete, row) or value == default and not row.gives_way then return end
    if is_for_others and OF_ONE_NODE[row.key] then return end
    local text <const> = is_for_others and row.argument == "FILE" and "FILE" or shell_word(value)
    seen[row], flags[#flags + 1] = true, " " .. row.flag .. (row.argument and " " .. text or "")
  end
  for _, key in ipairs(SECURITY) do add(options.by_key[key]) end
  for _, row in ipairs(options.rows) do add(row) end
  return table.concat(flags)
end

-- Returns the options that name the node and its addresses. `address` is the address for the other members.
local function node_flags(id, listen, address)
  return ("--id %s --listen %s%s"):format(id, shell_word(listen),
    address ~= listen and " --advertise " .. shell_word(address) or "")
end

-- Returns the address of this node for the other members. It may be a wildcard address.
local function address_of(complete)
  return complete.advertise or complete.peers and complete.peers[complete.id] or complete.listen
end

-- Returns the sorted ids of the other nodes in --peers.
local function other_peers(complete)
  local ids <const> = {}
  for _, id in ipairs(values.sorted_keys(complete.peers or {})) do
    if id ~= complete.id then ids[#ids + 1] = id end
  end
  return ids
end

local function copy_with(complete, changes)
  local copy <const> = {}
  for key, value in pairs(complete) do copy[key] = value end
  for key, value in pairs(changes) do copy[key] = value or nil end
  return copy
end

-- ---- restoring ----

local function warn(format, ...)
  log.say("kvserver: warning: " .. format:format(...), "warn")
end

-- Returns the commands that start the other nodes, which must join the restored node at `address`.
local function join_commands(complete, address)
  local flags <const>, lines = repeated_flags(complete, true), {}
  for i, id in ipairs(other_peers(complete)) do
    lines[i] = ("  kvserver --id %s --listen %s%s --data %s --join %s\n"):format(id,
      shell_word(complete.peers[id]), flags, shell_word(complete.data:gsub("/+$", "") .. "-" .. id), address)
  end
  if #lines > 0 then return table.concat(lines) end
  return ("  kvserver --id ID --listen HOST:PORT%s --data DIR --join %s\n"):format(flags, address)
end

-- Returns the addresses of the other nodes, as the value of --join; nil if the options name no other node.
local function other_addresses(complete)
  if config.must_stay_alone(complete) then return nil end
  if complete.join then return complete.join end
  local list <const> = {}
  for i, id in ipairs(other_peers(complete)) do list[i] = complete.peers[id] end
  return table.concat(list, ",")
end

-- Returns the command that starts the restored node. Without `join`, the node adds no members.
local function start_command(complete, address, join)
  return ("  kvserver %s%s --data %s%s\n"):format(node_flags(complete.id, complete.listen, address),
    repeated_flags(complete), shell_word(complete.data), join and " --join " .. shell_word(join) or "")
end

local function next_steps(complete)
  local address, others <const> = address_of(complete), other_addresses(complete)
  local is_reachable <const> = not options.is_wildcard(address)
  local text = "Start the node:\n"
  if is_reachable and others then
    text = text .. start_command(complete, address, others)
  else
    text = text .. start_command(complete, is_reachable and address or complete.listen)
    if complete.fixed_leader then return text end
    if not is_reachable then address = "THIS_HOST:" .. address:match "%d+$" end
    text = text .. "If other nodes must join, start it with this command instead, and fill in the addresses:\n"
      .. start_command(complete, address, others or "HOST:PORT")
  end
  text = text .. "Then start the others, each with an empty data directory (keep the old ones):\n"
    .. join_commands(complete, shell_word(address))
  if not complete.tokens or complete.tls_cert then return text end
  return text .. "The others need the secret of an admin token in the environment variable KVSERVER_TOKEN.\n"
end

local function check_restore_options(complete)
  if not complete.data then fail("--restore: expected --data, not --memory", EXIT.USAGE) end
  if complete.listen:find ":0$" then fail("--restore: expected a fixed port in --listen", EXIT.USAGE) end
  if complete.fixed_leader and other_peers(complete)[1] then
    fail("--restore: the other nodes in --peers could never join a cluster with a fixed leader; remove --fixed-leader",
      EXIT.USAGE)
  end
end

-- The index of the new cluster comes from the clock, so a slow clock can put it below that of an earlier restore.
local function check_clock(source)
  local about <const> = source ~= "-" and uv.fs_stat(source) -- the restore itself reports an I/O error
  if not about or about.mtime.sec <= os.time() + CLOCK_TOLERANCE_SECONDS then return end
  fail(("%s is newer than the clock of this machine (%s), so indices and fencing tokens could go back; correct the "
    .. "clock. If it is right, run touch %s, or pass --trust-clock"):format(source, os.date "!%Y-%m-%d %H:%M UTC",
    shell_word(source)), EXIT.REFUSED)
end

-- The files of root's restore go to the owner of the directory or of its parent, if the system allows that.
local function warn_about_owner(data)
  if uv.getuid() ~= 0 then return end
  local uid <const>, parent_uid <const> = files.stat(data).uid, files.stat(data .. "/..").uid
  if uid ~= 0 then
    print(("The directory belongs to the user %d. Run the node as this owner."):format(uid))
  elseif parent_uid ~= 0 then
    warn("%s belongs to root, unlike its parent; give it to the user of the node with chown -R", data)
  end
end

local function warn_about_others(complete)
  if config.must_stay_alone(complete) then return end
  local others <const> = complete.join or table.concat(other_peers(complete), ", ")
  warn("the other nodes in %s (%s) are not members of the new cluster. Do not restore them, because each restore "
    .. "makes a separate cluster. Without services, start all nodes with the printed commands",
    complete.join and "--join" or "--peers", others)
  if complete.config and complete.join then
    log.say(("kvserver: if a service runs %s with this id, address and data directory, start the service instead, and "
      .. "then those of the other nodes"):format(complete.config))
  elseif not complete.join then
    local commands <const> = {}
    for i, id in ipairs(other_peers(complete)) do
      commands[i] = ("kvctl member add %s %s"):format(id, shell_word(complete.peers[id]))
    end
    log.say("kvserver: with services, keep --peers: start this node, wait until it is ready, start the others "
      .. "with empty data directories (keep the old ones), and add them: " .. table.concat(commands, "; "))
  end
end

-- Returns a temporary file with a backup of one state of a saved log.
local function replay_to_file(source, at)
  local file <const> = require("kvserver.admin.transfer.spool").open()
  local state <close> = require("kvserver.admin.saved_log.state").open(source, at)
  state:write(file)
  return file
end

-- Returns the temporary backup for a saved log; nil if the source is to be read as it is.
local function replay(complete, source, at)
  local is_saved_log <const> = source ~= "-" and require("kvserver.admin.saved_log.catalog").folders(source)[1]
  if not at and not is_saved_log then return nil end
  if files.lstat(complete.data .. "/FORMAT") then return nil end -- the target is refused, so a replay would be wasted
  return replay_to_file(source, at)
end

--- Writes the data directory of a new cluster, and prints how to start the nodes of this cluster.
-- @tparam table complete the configuration of the new node
-- @tparam table given the options `restore` (the source), `at`, `revisions` and `trust_clock`
function M.restore(complete, given)
  local source <const> = given.restore
  check_restore_options(complete)
  if not given.trust_clock then check_clock(source) end
  -- No node can connect to a wildcard address. The stored address changes when the node starts with --advertise.
  local address = address_of(complete)
  if options.is_wildcard(address) then
    address = (address:find "^%[" and "[::1]:" or "127.0.0.1:") .. address:match "%d+$"
  end
  local node <const> = config.of_node(copy_with(complete, { advertise = address, peers = false, join = false }))
  local ok <const>, result <const> = pcall(replay, complete, source, given.at)
  if not ok then fail(tostring(result), files.is_io_error(result) and EXIT.FAILED or EXIT.REFUSED) end
  local replayed <close> = result
  local path <const> = replayed and "/dev/fd/" .. replayed.fd or source
  local report <const>, status, message = datadir.restore(node, path, nil, given.revisions, source,
    not given.trust_clock)
  if not report then fail(message, REFUSED[status] and EXIT.REFUSED or EXIT.FAILED) end
  print(([[
restored %s to %s
index %d, %d keys, %d clients; the new cluster continues at index %d
digest of the keys %s

]]):format(source, complete.data, report.source_index, report.keys, report.clients, report.index, report.keys_digest)
    .. next_steps(complete):sub(1, -2))
  -- The directory is complete by now, so an I/O error is only a warning.
  local is_checked <const>, why <const> = pcall(warn_about_owner, complete.data)
  if not is_checked then warn("cannot check the owner: %s", why) end
  warn_about_others(complete)
end

-- ---- directories of format 1 ----

-- Returns the command that converts the data directory of this node.
local function conversion_command(complete, target)
  local others <const> = other_peers(complete)
  local listen <const> = complete.listen:find ":0$" and options.by_key.listen.default or complete.listen
  local flags = node_flags(complete.id, listen, complete.advertise or listen)
  if complete.peers and listen == complete.listen then
    local peers <const> = {}
    for i, id in ipairs(values.sorted_keys(complete.peers)) do peers[i] = id .. "=" .. complete.peers[id] end
    flags = flags .. " --peers " .. shell_word(table.concat(peers, ","))
  end
  local repeated <const> = repeated_flags(complete, false, others[1] and "fixed_leader")
  return ("kvserver --restore %s --data %s %s%s"):format(shell_word(complete.data), shell_word(target), flags, repeated)
end

--- Ends the program if the data directory has format 1, and prints the command that converts the directory. Changes
-- nothing in the directory, so the older version can still use it.
-- @tparam table complete the configuration of the node
function M.refuse_format_1(complete)
  if not complete.data then return end
  local ok <const>, format <const> = pcall(require("kvserver.tools.inspect.directory").read_format, complete.data)
  if not ok then return end -- the node reports the I/O error when it opens the directory
  if not format or format.format ~= 1 then return end
  local stem = complete.data:gsub("/+$", "")
  if stem:find "^%.*$" or stem:find "/%.%.?$" then stem = assert(uv.fs_realpath(complete.data)) end
  local target, count = stem .. "-new", 1
  while uv.fs_lstat(target .. "/FORMAT") do
    count = count + 1
    target = stem .. "-new" .. count
  end
  local done <const> = count == 1 and ""
    or (" If %s-new is its converted copy, start the node with that directory instead."):format(stem)
  local how <const> = #format.peers == 1 and "Convert it"
    or "Stop all members. Convert only the directory with the highest last term, and among those the highest last "
    .. "entry (--inspect shows both); the other members then join the new cluster. Convert it"
  fail(("%s: the directory has format 1, which an older version wrote.%s %s with this command: %s"):format(
    complete.data, done, how, conversion_command(complete, target)), EXIT.REFUSED)
end

return M
