--- The admin command `export`: writes keys and values in one of the formats of kvserver.admin.transfer.formats.
--
--     export.run(node, "keys.csv", { prefix = "config/", format = "csv" })
--     --> { keys = 2, format = "csv", index = 17 }
--
-- Nothing is written before all keys are converted.
local arguments = require "kvserver.base.arguments"
local endpoints = require "kvserver.admin.endpoints"
local formats = require "kvserver.admin.transfer.formats"
local link = require "kvserver.admin.transfer.link"
local listing = require "kvserver.admin.transfer.listing"
local progress = require "kvserver.base.progress"
local saved_state = require "kvserver.admin.saved_log.state"
local space = require "kvserver.admin.transfer.space"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local EXPIRING <const> = "some of the keys have a TTL or a lease; an import makes them permanent, but a backup "
  .. "keeps both"

-- Converts the keys. `entries` gets a function for the progress, and returns an iterator like that of listing.entries.
-- Returns `count`, `flagged` (the number of keys with flags) and `warnings` (text -> the `first` key and the `count` of
-- keys); nil if the format refuses a key.
local function convert(entries, format, skipped_bytes, out)
  local line <close> = progress.open()
  local text_of <const>, warnings <const>, count, flagged, parts, bytes = format.entry, {}, 0, 0, {}, 0
  out:write(format.first or "")
  local function on_block(share) line:show("converted %.0f%%", 100 * share) end
  for stored_key, value, flags in entries(on_block) do
    local key <const> = skipped_bytes > 0 and spelling.of(spelling.bytes(stored_key):sub(skipped_bytes + 1))
      or stored_key
    if key == "" then
      error(texts.terminal(spelling.to_word(stored_key)) .. ": this key would be empty without the prefix", 0)
    end
    count, flagged = count + 1, flags and flagged + 1 or flagged
    local text <const>, warning <const> = text_of(key, value, flags, count)
    if not text then return nil end
    if warning then
      warnings[warning] = warnings[warning] or { first = key, count = 0 }
      warnings[warning].count = warnings[warning].count + 1
    end
    parts[#parts + 1], bytes = text, bytes + #text
    if bytes >= spool.BLOCK_BYTES then
      out:write(table.concat(parts))
      parts, bytes = {}, 0
    end
  end
  out:write(table.concat(parts), format.last and format.last(count) or "")
  return { count = count, flagged = flagged, warnings = warnings }
end

-- Writes the keys in the chosen format, and warns of what it cannot express. Returns the number of keys.
local function write_keys(entries, out, options)
  local name <const> = options.format or "jsonl"
  local format <const> = formats.by_name[name]
  local skipped_bytes <const> = options.strip_prefix and #spelling.bytes(options.prefix or "") or 0
  local done = convert(entries, format, skipped_bytes, out)
  if not done then
    out:clear()
    done = convert(entries, format.fallback, skipped_bytes, out)
  end

  for _, text in ipairs(values.sorted_keys(done.warnings)) do
    local keys <const> = done.warnings[text]
    arguments.warn(texts.terminal(("%s%s: %s"):format(spelling.quote(keys.first),
      keys.count > 1 and (" and %d more"):format(keys.count - 1) or "", text)))
  end
  if done.flagged > 0 and not format.has_flags then
    arguments.warn(("the format %s has no flags, so %d keys lose theirs; jsonl and consul keep them"):format(name,
      done.flagged))
  end
  return done.count
end

local function export_cluster(connection, path, options)
  local prefix <const> = options.prefix or ""
  local node <close> = endpoints.of_one_cluster(connection)
  local room <const> = space.new(node)
  local out <close> = spool.destination(path)
  local file <close> = spool.open()
  room:guard(out)
  room:guard(file)
  local had_leases <const> = options.at and listing.download_past(node, prefix, file, options.at)
  local index <const> = options.at or listing.download(node, prefix, file)
  local count <const> = write_keys(function(on_block) return listing.entries(file, on_block) end, out, options)
  if options.at and count > 0 then
    arguments.warn "an export with --at omits Consul's flags, because the history does not store them"
  end
  local to <close> = link.open(node)
  if had_leases or not options.at and count > 0 and listing.expiring_keys(to, prefix)() then
    arguments.warn(EXPIRING)
  end
  out:publish(room)
  return count, index
end

local function export_saved(path, options)
  local room <const> = space.new()
  local out <close> = spool.destination(path)
  local state <close> = saved_state.open(options.from, options.at)
  room:guard(out)
  local count <const> = write_keys(function() return state:entries(options.prefix or "") end, out, options)
  if state.has_leases then arguments.warn(EXPIRING) end
  out:publish(room)
  return count, state.index
end

--- Writes an export. Raises an error if it fails; then the file is unchanged.
-- @param connection the connection of a console (see kvserver.tools.console.node)
-- @tparam string path a file, or "-" for standard output
-- @tparam[opt] table options `prefix`, `strip_prefix`, `format`, `at`, `from`
-- @treturn table `keys`, `format`, `index`
function M.run(connection, path, options)
  options = options or {}
  local count, index
  if options.from then
    count, index = export_saved(path, options)
  else
    count, index = export_cluster(connection, path, options)
  end
  return { keys = count, format = options.format or "jsonl", index = index }
end

return M
