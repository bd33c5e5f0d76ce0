--- The admin command `export`: writes keys and values in one of the formats of kvserver.admin.transfer.formats.
--
--     export.run(node, "keys.csv", { prefix = "config/", format = "csv" })
--     --> { keys = 2, format = "csv", index = 17 }
--
-- Nothing is written before all keys are converted.
local arguments = require "kvserver.base.arguments"
local endpoints = require "kvserver.admin.endpoints"
local entries = require "kvserver.admin.transfer.entries"
local errors = require "kvserver.errors"
local formats = require "kvserver.admin.transfer.formats"
local progress = require "kvserver.base.progress"
local saved_state = require "kvserver.admin.saved_log.state"
local space = require "kvserver.admin.transfer.space"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local PERMANENT <const> = "pass --no-ttl to export it as a permanent key"

-- Returns the flags and the TTL that the export gives a key.
local function marks_of(key, details, options)
  if details.details_unknown and not (options.no_flags and options.no_ttl) then
    errors.raise("compacted", ("%s: an older version has recorded this entry without its TTL and its flags; read a "
      .. "saved log with --from, or pass --no-ttl and --no-flags"):format(spelling.quote(key)))
  end
  local flags <const> = not options.no_flags and details.flags or nil
  return flags, not options.no_ttl and entries.ttl_of(key, details, PERMANENT) or nil
end

-- Converts the keys. `each_entry` gets a function for the progress, and returns an iterator like `each` of
-- kvserver.admin.transfer.entries. Returns `count` and `warnings` (text -> the `first` key and the `count` of keys); or
-- nil and the format in which the conversion must start again.
local function convert(each_entry, format, options, out)
  local line <close> = progress.open()
  local skipped_bytes <const> = options.strip_prefix and #spelling.bytes(options.prefix or "") or 0
  local text_of <const>, warnings <const>, count, parts, bytes = format.entry, {}, 0, {}, 0
  out:write(format.first or "")
  local function on_block(share) line:show("converted %.0f%%", 100 * share) end
  for stored_key, value, _, details in each_entry(on_block) do
    local key <const> = skipped_bytes > 0 and spelling.of(spelling.bytes(stored_key):sub(skipped_bytes + 1))
      or stored_key
    local flags, ttl_ms = nil, nil
    if details then flags, ttl_ms = marks_of(stored_key, details, options) end
    if key == "" then
      -- Without a value, the key only marks a folder, as in Consul.
      if value ~= "" then
        error(texts.terminal(spelling.to_word(stored_key)) .. ": this key has a value, but would be empty without the "
          .. "prefix; choose a shorter or longer prefix, or keep it", 0)
      end
    elseif ttl_ms and not format.has_ttl then
      error(("%s: the key expires, but the format %s has no TTLs; use --format jsonl or csv, or pass --no-ttl"):format(
        spelling.quote(stored_key), options.format), 0)
    elseif flags and not format.has_flags then
      error(("%s: the key has Consul's flags, but the format %s has none; use --format jsonl, csv or consul, or pass "
        .. "--no-flags"):format(spelling.quote(stored_key), options.format), 0)
    elseif flags and ttl_ms then
      error(("%s: the key has Consul's flags and expires with its session, but an import cannot set both; pass "
        .. "--no-flags or --no-ttl"):format(spelling.quote(stored_key)), 0)
    else
      count = count + 1
      local text <const>, more <const> = text_of(key, value, flags, ttl_ms, count, options.strip_prefix)
      if not text then return nil, more end
      if more then
        warnings[more] = warnings[more] or { first = key, count = 0 }
        warnings[more].count = warnings[more].count + 1
      end
      parts[#parts + 1], bytes = text, bytes + #text
      if bytes >= spool.BLOCK_BYTES then
        out:write(table.concat(parts))
        parts, bytes = {}, 0
      end
    end
  end
  out:write(table.concat(parts), format.last and format.last(count) or "")
  return { count = count, warnings = warnings }
end

-- Writes the keys in the chosen format. Returns their number.
local function write_keys(each_entry, out, options)
  local done, wider = convert(each_entry, formats.by_name[options.format or "jsonl"], options, out)
  while not done do
    out:clear()
    done, wider = convert(each_entry, wider, options, out)
  end
  for _, text in ipairs(values.sorted_keys(done.warnings)) do
    local keys <const> = done.warnings[text]
    arguments.warn(texts.terminal(("%s%s: %s"):format(spelling.quote(keys.first),
      keys.count > 1 and (" and %d more"):format(keys.count - 1) or "", text)))
  end
  return done.count
end

--- Writes an export. Raises an error if it fails; then the file is unchanged.
-- @param connection the connection of a console (see kvserver.tools.session.node)
-- @tparam string path a file, or "-" for standard output
-- @tparam[opt] table options `prefix`, `strip_prefix`, `format`, `at`, `from`, `no_ttl`, `no_flags`
-- @treturn table `keys`, `format`, `index`
function M.run(connection, path, options)
  options = options or {}
  local prefix <const>, node <close> = options.prefix or "", not options.from and endpoints.of_one_cluster(connection)
  local room <const> = space.new(node or nil)
  local out <close> = spool.destination(path)
  local state <close> = options.from and saved_state.open(options.from, options.at)
  local file <close> = node and spool.open()
  room:guard(out)
  if file then room:guard(file) end
  local index <const> = state and state.index or entries.download(node, { prefix = prefix, at = options.at }, file)
  local count <const> = write_keys(function(on_block)
    return state and state:entries(prefix) or entries.each(file, on_block)
  end, out, options)
  out:publish(room)
  return { keys = count, format = options.format or "jsonl", index = index }
end

return M
