--- The admin commands kv.copy and kv.move.
--
--     copy.run(node, "move", "old/", "new/", { prefix = true }, print)   --> { added = 2, removed = 2, ... }
--
-- Both read their sources and targets. Each key is then one step of a plan, on the condition that its source and its
-- target are as they were read. A move deletes the source in the same step. So a key is never missing from both places,
-- and no write of another client is lost.
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local entries = require "kvserver.admin.transfer.entries"
local errors = require "kvserver.errors"
local plan = require "kvserver.admin.transfer.plan"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

local MISSING <const> = { modified = 0 }
local PERMANENT <const> = "export it with --no-ttl, and import that file, for a permanent copy"
local OVERWRITE <const> = "to replace it, pass --overwrite (in Lua: overwrite = true)"
local OTHER_VALUE <const> = { "a target already has another value", OVERWRITE }
local OTHER_FLAGS <const> = { "a target has the value with other flags", OVERWRITE }
local OTHER_LIFE <const> = { "a target has the value, but only one of the two keys expires", OVERWRITE }
local HELD <const> = { "a Consul session holds a key", "release its lock first" }
local OWN_GUEST <const> = { "a target has the lease that ends with its source", "delete the target first" }

-- ---- reading ----

-- Returns an iterator over a download, which gives the bytes of each key behind the prefix, and its entry.
local function names_of(file, prefix)
  local next_entry <const> = entries.each(file)
  return function()
    local key <const>, value <const>, modified <const>, details <const> = next_entry()
    if not key then return nil end
    local entry <const> = details or {}
    entry.value, entry.modified = value, modified
    return spelling.bytes(key):sub(#prefix + 1), entry
  end
end

-- Merges two such iterators. The result gives each name, its source and its target; one of them can be MISSING.
local function pairs_of(next_source, next_target)
  local source_name, source = next_source()
  local target_name, target = next_target()
  return function()
    local name = source_name
    if not name or target_name and target_name < name then name = target_name end
    if not name then return nil end
    local its_source, its_target = MISSING, MISSING
    if source_name == name then its_source, source_name, source = source, next_source() end
    if target_name == name then its_target, target_name, target = target, next_target() end
    return name, its_source, its_target
  end
end

-- ---- the step for one key ----

local function ends_with_session(entry)
  return entry.session ~= nil and entry.session.behavior == "delete"
end

-- Returns the reason why only --overwrite may replace a target; nil if nothing would be lost.
local function loss_in(target, source)
  if not target.value then return nil end
  if target.value ~= source.value then return OTHER_VALUE end
  return target.flags and target.flags ~= source.flags and OTHER_FLAGS or nil
end

local function add_copy(work, key, source, target_key, target, options)
  local ttl_ms <const> = entries.ttl_of(key, source, PERMANENT)
  if ttl_ms and source.flags then
    error(("%s: the key has Consul's flags and expires with its session, but a copy cannot have both; %s"):format(
      spelling.quote(key), PERMANENT), 0)
  end
  if not ttl_ms and ends_with_session(target) then return work:keep(target_key, HELD) end -- a write keeps the holder
  local has_same_life <const> = (ttl_ms ~= nil) == (target.lease ~= nil or ends_with_session(target))
  local loss = loss_in(target, source)
  if target.value and not has_same_life then loss = loss or OTHER_LIFE end
  if loss and not (options.overwrite or options.prune) then return work:keep(target_key, loss) end
  local can_be_pruned <const> = options.prune and target.lease_role == "guest" -- together with the owner of its lease
  if target.value and not loss and target.flags == source.flags and not can_be_pruned then return end
  work:step {
    { key = key, modified = source.modified },
    { key = target_key, modified = target.modified, value = source.value, flags = source.flags, ttl_ms = ttl_ms },
  }
end

local function add_move(work, key, source, target_key, target, options)
  if source.session then return work:keep(key, HELD) end
  if target.session then return work:keep(target_key, HELD) end
  local loss <const> = loss_in(target, source)
  if loss and not options.overwrite then return work:keep(target_key, loss) end
  -- The target would remain a guest of the lease, so the node refuses to delete the source.
  if source.lease_role == "owner" and target.lease == source.lease then return work:keep(target_key, OWN_GUEST) end
  -- The deletion comes first. It would end the key's own lease, but the target takes its place in that lease. A target
  -- with the same value is written, too, so that a concurrent undo notices that it has become the only copy.
  work:step {
    { key = key, modified = source.modified, deletes = true },
    { key = target_key, modified = target.modified, value = source.value, flags = source.flags, lease = source.lease },
  }
end

-- ---- the command ----

local function bytes_of(name, text)
  local bytes <const>, why <const> = types.unspell_key(text)
  return bytes or error(("%s: %s"):format(name, why), 0)
end

local function lacks_slash(bytes, other)
  return other:sub(-1) == "/" and spelling.ends_inside_name(bytes)
end

--- Checks the two names and the options of a copy or a move.
-- @tparam string from the spelling of a key or a prefix
-- @tparam string to
-- @tparam table options `prefix`, `prune`
-- @treturn ?string what is wrong
function M.check_names(from, to, options)
  local from_bytes <const>, to_bytes <const> = spelling.bytes(from), spelling.bytes(to)
  local names <const> = ("%s and %s"):format(spelling.quote(from), spelling.quote(to))
  if from == "" or to == "" then
    return ("expected two %s that are not empty"):format(options.prefix and "prefixes" or "keys")
  elseif from == to then
    return "the source and the target are the same"
  elseif not options.prefix then
    if options.prune then return "--prune needs --prefix (in Lua: prefix = true)" end
    if not to_bytes:find "/$" or from_bytes:find "/$" then return nil end
    return ("the target %s ends with /, but the source does not; give the whole name of the new key"):format(
      spelling.quote(to))
  elseif spelling.has_prefix(from, to) or spelling.has_prefix(to, from) then
    return ("the prefixes %s overlap, so a key could be both a source and a target; go by way of a third prefix")
      :format(names)
  elseif lacks_slash(from_bytes, to_bytes) or lacks_slash(to_bytes, from_bytes) then
    return ("only one of the prefixes %s ends with /, which would garble the names; add the / to the other one")
      :format(names)
  end
  return nil
end

-- Returns a function that gets a prefix and the rest of each key. It raises an error once it has seen both a key of the
-- folder with that name, and a key whose name only begins like it.
local function folder_checker()
  local in_folder, other = nil, nil
  return function(prefix, name)
    if name == "" or not spelling.ends_inside_name(prefix) then return end
    if name:find "^/" then in_folder = in_folder or prefix .. name else other = other or prefix .. name end
    if not (in_folder and other) then return end
    error(("a prefix ends inside a name, so the command would take both %s and %s; end the prefixes with /"):format(
      spelling.quote(spelling.of(in_folder)), spelling.quote(spelling.of(other))), 0)
  end
end

-- Returns whether the last change of the sources in the node's history can be the last batch of this move: it has
-- deleted a key, and written its target.
local function was_moved(node, from, to, is_prefix, last)
  local after, event = 0, nil
  while after < last do
    local news <const> = common.read_kept(node:http(), { [is_prefix and "prefix" or "key"] = from }, after, last)
    after, event = news.index, news.events[#news.events] or event
  end
  local keys <const>, is_moved = {}, false
  for i, change in ipairs(event and event.changes or {}) do
    keys[i] = spelling.of(spelling.bytes(to) .. spelling.bytes(change.key):sub(#spelling.bytes(from) + 1))
  end
  entries.lookup(node, keys, function(_, _, modified) is_moved = is_moved or modified == event.index end)
  return is_moved
end

-- After a move whose last response was lost, only the targets are left. Its repetition must not fail.
local function check_no_source(node, name, from, to, is_prefix, index)
  local quoted <const> = spelling.quote(from)
  local text <const> = is_prefix and "no key begins with " .. quoted or ("the key %s does not exist"):format(quoted)
  if name == "move" and was_moved(node, from, to, is_prefix, index) then
    return arguments.warn(text .. ", so nothing is left to move")
  end
  local is_folder <const> = not is_prefix and from:sub(-1) == "/"
  errors.raise("not_found", text .. (is_folder and "; for a prefix, pass --prefix (in Lua: prefix = true)" or ""))
end

--- Copies or moves keys. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam string name "copy" or "move"
-- @tparam string from the spelling of a key or a prefix
-- @tparam string to
-- @tparam table options `prefix`, `overwrite`, `dry_run`, `diff`; for a copy, `prune`
-- @tparam function on_changes see `finish` in kvserver.admin.transfer.plan
-- @treturn table the result of that method, and `keys`, the number of the sources
function M.run(node, name, from, to, options, on_changes)
  local from_bytes <const>, to_bytes <const> = bytes_of("from", from), bytes_of("to", to)
  local problem <const> = M.check_names(from, to, options)
  if problem then error(problem, 0) end
  local work <close> = plan.open(node, name)
  local sources <close> = spool.open()
  local targets <close> = spool.open()
  local index <const> = entries.download(node, options.prefix and { prefix = from } or { keys = { from } }, sources)
  entries.download(node, options.prefix and { prefix = to } or { keys = { to } }, targets)
  if not entries.each(sources)() then check_no_source(node, name, from, to, options.prefix, index) end
  local add <const>, check_folder <const>, count = name == "move" and add_move or add_copy, folder_checker(), 0
  for rest, source, target in pairs_of(names_of(sources, from_bytes), names_of(targets, to_bytes)) do
    local key <const>, target_key <const> = spelling.of(from_bytes .. rest), spelling.of(to_bytes .. rest)
    if source.value then
      count = count + 1
      check_folder(from_bytes, rest)
      add(work, key, source, target_key, target, options)
    elseif options.prune then
      check_folder(to_bytes, rest)
      work:step { { key = key, modified = 0 }, { key = target_key, modified = target.modified, deletes = true } }
      work:confine(to, target_key, target)
    end
    work.line:show("checked %d keys", count)
  end
  local result <const> = work:finish { dry_run = options.dry_run, diff = options.diff, on_changes = on_changes }
  result.keys = count
  return result
end

return M
