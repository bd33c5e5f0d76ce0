--- The admin commands kv.copy and kv.move.
--
--     copy.run(node, "move", "old/", "new/", { prefix = true }, print)   --> { added = 2, removed = 2, ... }
--
-- Both read their sources and targets, and check all of them before they write. Each key is then one step of a plan,
-- on the condition that the target is as it was read. A move deletes the source in the same step, on the same
-- condition. So a key is never missing from both places, and no write of another client is lost.
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local job = require "kvserver.admin.transfer.job"
local listing = require "kvserver.admin.transfer.listing"
local plan = require "kvserver.admin.transfer.plan"
local snapshot = require "kvserver.admin.transfer.snapshot"
local spelling = require "kvserver.base.spelling"
local types = require "kvserver.types"

local M = {}

local TTL_MS_MIN <const> = 500 -- as in the HTTP API
local ATOMIC_KEYS_MAX <const> = plan.CONSUL_OPERATIONS_MAX // 2 -- a move needs two operations
local ATOMIC_BYTES_MAX <const> = 16 << 20 -- limits the memory; by default, a node accepts only half of this
local MISSING <const> = { modified = 0 }
local PERMANENT <const> = "export it with --no-ttl, and import that file, for a permanent copy"

-- ---- reading ----

-- Returns an iterator over the sources, which gives the key, the entry, and the key and the entry of the target.
-- With `session_ttl`, a source that ends with its Consul session has the `ttl_ms` of this session.
local function pairs_of(sources, targets, from, to, session_ttl)
  local next_source <const>, next_target <const> = sources:entries(), targets:entries()
  local target_key, target = next_target()
  return function()
    local key <const>, source <const> = next_source()
    if not key then return nil end
    if session_ttl and source.session and not source.lease then source.ttl_ms = session_ttl(key, source.session) end
    local wanted <const> = to .. spelling.bytes(key):sub(#from + 1)
    while target_key and spelling.bytes(target_key) < wanted do target_key, target = next_target() end
    local name <const> = spelling.of(wanted)
    return key, source, name, name == target_key and target or MISSING
  end
end

-- Decides whether one transaction can do the whole job. Returns the number of its keys; nil if it needs batches.
local function choose_atomic(work, each_pair)
  local count, bytes, has_flags, needs_native = 0, 0, false, false
  for key, source, target_key in each_pair do
    count, bytes = count + 1, bytes + #source.value
    if count > ATOMIC_KEYS_MAX or bytes > ATOMIC_BYTES_MAX then return nil end
    has_flags = has_flags or source.flags ~= nil
    local is_binary <const> = spelling.bytes(key) ~= key or spelling.bytes(target_key) ~= target_key
    needs_native = needs_native or is_binary or source.ttl_ms ~= nil
  end
  if has_flags and needs_native then return nil end
  work:make_atomic(has_flags)
  return count
end

-- ---- the step for one key ----

local function has_same_marks(source, target)
  return source.flags == target.flags and (source.ttl_ms == nil) == (target.lease == nil)
end

local function add_copy(work, key, source, target_key, target, how)
  if target.value == source.value and (not how.overwrites or has_same_marks(source, target)) then return end
  local write <const> = { key = target_key, modified = target.modified, value = source.value, flags = source.flags }
  if not source.ttl_ms then return work:step { write } end
  if source.flags and not source.lease then
    error(("%s: the key has Consul's flags and expires with its session, but a copy cannot have both; %s"):format(
      spelling.quote(key), PERMANENT), 0)
  end
  write.ttl_ms = math.max(source.ttl_ms, TTL_MS_MIN)
  work:step { { key = key, modified = source.modified }, write } -- a key that has expired must not come back
end

local function add_move(work, key, source, target_key, target, how)
  local held <const> = source.session and key or target.session and target_key
  if held then
    error(spelling.quote(held) .. ": a Consul session holds this key, so nothing was moved; release its lock first", 0)
  end
  -- The deletion comes first. It would end the key's own lease, but the target takes its place in that lease.
  local deletion <const> = { key = key, modified = source.modified, deletes = true }
  local write <const> = { key = target_key, modified = target.modified }
  -- A target with the same value is left alone, unless the lease or the flags of the source would be lost with it, or
  -- the value would expire with the target.
  local loses_flags <const> = source.flags ~= target.flags and (source.flags or how.overwrites)
  if target.value ~= source.value or source.lease or target.lease or loses_flags then
    write.value, write.flags, write.lease = source.value, source.flags, source.lease
  end
  if how.has_room and work:uses_consul(write.flags) then
    return work:step { { key = key, modified = source.modified }, deletion, write }
  end
  work:step { deletion, write }
end

-- ---- the command ----

local function bytes_of(name, text)
  local bytes <const>, why <const> = types.unspell_key(text)
  return bytes or error(("%s: %s"):format(name, why), 0)
end

--- Checks the two names of a copy or a move.
-- @tparam string from the spelling of a key or a prefix
-- @tparam string to
-- @tparam ?boolean is_prefix
-- @treturn ?string what is wrong
function M.check_names(from, to, is_prefix)
  if from == "" or to == "" then
    return ("expected two %s that are not empty"):format(is_prefix and "prefixes" or "keys")
  elseif from == to then
    return "the source and the target are the same"
  elseif is_prefix and (spelling.has_prefix(from, to) or spelling.has_prefix(to, from)) then
    return ("the prefixes %s and %s overlap, so a key could be both a source and a target; go by way of a third prefix")
      :format(spelling.quote(from), spelling.quote(to))
  end
  return nil
end

local function refuse_targets(first, count)
  errors.raise("condition_failed", ("%s, so nothing was written; to replace %s, pass --overwrite (in Lua: "
    .. "overwrite = true)"):format(count == 1 and first .. " already has another value"
    or ("%s and %d more targets already have other values"):format(first, count - 1), count == 1 and "it" or "them"))
end

-- Returns whether the node's history shows that the entry which has written a target has also deleted its source.
local function was_moved(node, key, target)
  local news <const> = node:http():changes { key = key, after = target.modified - 1, wait_ms = 0 }
  local event <const> = news and news.ok and news.events[1]
  return event and event.index == target.modified and event.changes[1].op == "delete"
end

-- Returns whether the node's history shows a change below a prefix. If it is empty now, its keys were removed.
local function had_keys(node, prefix)
  local probe <const> = common.merged(common.LINEARIZABLE, { prefix = prefix, limit = 1, keys_only = true })
  local after, last <const> = 0, common.expect(node:http():scan(probe)).index
  while after < last do
    local news <const> = common.read_kept(node:http(), { prefix = prefix }, after, last)
    if news.events[1] then return true end
    after = news.index
  end
  return false
end

-- After a move whose last response was lost, only the targets are left. Its repetition must not fail.
local function check_no_source(node, name, from, is_prefix, targets)
  local quoted <const> = spelling.quote(from)
  local text <const> = is_prefix and "no key begins with " .. quoted or ("the key %s does not exist"):format(quoted)
  local key <const>, target <const> = targets:entries()()
  if name == "move" and key then
    local is_repeated
    if is_prefix then is_repeated = had_keys(node, from) else is_repeated = was_moved(node, from, target) end
    if is_repeated then return arguments.warn(text .. ", so nothing is left to move") end
  end
  local is_folder <const> = not is_prefix and from:sub(-1) == "/"
  errors.raise("not_found", text .. (is_folder and "; for a prefix, pass --prefix (in Lua: prefix = true)" or ""))
end

--- Copies or moves keys. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam string name "copy" or "move"
-- @tparam string from the spelling of a key or a prefix
-- @tparam string to
-- @tparam table options `prefix`, `overwrite`, `dry_run`
-- @tparam function on_changes see `finish` in kvserver.admin.transfer.job
-- @treturn table the result of that method, and `keys`, the number of the sources
function M.run(node, name, from, to, options, on_changes)
  local from_bytes <const>, to_bytes <const> = bytes_of("from", from), bytes_of("to", to)
  local problem <const> = M.check_names(from, to, options.prefix)
  if problem then error(problem, 0) end
  local work <close> = job.open(node, name)
  local sources <close> = snapshot.take(node, work.to, from, options.prefix)
  local targets <close> = snapshot.take(node, work.to, to, options.prefix)
  local session_ttl <const> = name == "copy" and listing.session_ttls(work.to, PERMANENT)
  local atomic_keys <const> = choose_atomic(work, pairs_of(sources, targets, from_bytes, to_bytes, session_ttl))
  if atomic_keys == 0 then check_no_source(node, name, from, options.prefix, targets) end
  -- Consul's API needs a third operation to notice a deleted source. It is left out if the job would not fit otherwise.
  local has_room <const> = 3 * (atomic_keys or 0) <= plan.CONSUL_OPERATIONS_MAX
  local how <const> = { overwrites = options.overwrite, has_room = has_room }
  local add <const>, count, taken, first_taken = name == "move" and add_move or add_copy, 0, 0, nil
  for key, source, target_key, target in pairs_of(sources, targets, from_bytes, to_bytes, session_ttl) do
    count = count + 1
    if target.value and target.value ~= source.value and not options.overwrite then
      taken, first_taken = taken + 1, first_taken or target_key
    elseif taken == 0 then
      add(work, key, source, target_key, target, how)
    end
    work.line:show("checked %d keys", count)
  end
  if first_taken then refuse_targets(spelling.quote(first_taken), taken) end
  local result <const> = work:finish(options.dry_run, on_changes)
  result.keys = count
  return result
end

return M
