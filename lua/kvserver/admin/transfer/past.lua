--- Reads the changes that some log entries have made, and the later deletions, from the history of a node or from a
-- saved log. Unlike kvserver.client, it holds only one change in memory, although a response has all changes of a log
-- entry, which can have deleted a million keys.
--
--     local gap <const> = past.read(node, { first = 6, last = 8, now = 20, prefix = "config/" }, print)
local catalog = require "kvserver.admin.saved_log.catalog"
local errors = require "kvserver.errors"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local link = require "kvserver.admin.transfer.link"
local saved_changes = require "kvserver.admin.saved_log.changes"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

--- Returns "index 6", or "the indices 6 to 8".
-- @tparam integer first
-- @tparam integer last
-- @treturn string
function M.range_text(first, last)
  return first == last and ("index %d"):format(first) or ("the indices %d to %d"):format(first, last)
end

-- Notes that the changes of some indices are unknown. Raises an error if they include wanted entries.
local function add_gap(reading, first, last, place, advice)
  if first <= reading.last then
    errors.raise("compacted", ("%s lacks the changes at %s, so nothing was written; %s"):format(place,
      M.range_text(first, math.min(last, reading.last)), advice))
  end
  reading.gap = reading.gap or M.range_text(first, last)
end

local function with_value(record)
  if record.value_base64 then record.value = types.base64_decode(record.value_base64) end
  return record
end

-- The fields are read one by one, because two of the largest values would exceed the limit of the stream.
local function read_change(stream)
  local change <const> = {}
  for name in stream:fields() do change[name] = stream:value() end
  change.previous = change.previous and change.previous ~= json.null and with_value(change.previous) or nil
  return with_value(change)
end

-- Reads an object that has an `index`, and a list. Calls `on_item` with the index for each item, and returns the index.
local function read_object(stream, list_name, on_item)
  local index
  for name in stream:fields() do
    if name == list_name then
      for _ in stream:items() do on_item(index) end
    else
      local value <const> = stream:value()
      if name == "index" then index = math.tointeger(value) end
    end
  end
  return index
end

-- Reads the changes of a prefix after an index from the node, at least up to the index `stop`.
local function read_node(reading, node, prefix, after, stop, on_change)
  local file <close> = spool.open()
  while after < stop do
    local response <const> = link.download(node, ("/watch?wait=0ms&after=%d%s&prefix=%s"):format(after,
      after < reading.last and "&previous=true&whole=true" or "", httpclient.percent_encode(prefix)), file)
    local failure <const> = response.status ~= 200 and json.decode(response.body)
    if response.status == 200 then
      local stream <const> = json_stream.open(source.of(file:rewind(), "the response of the node"))
      after = read_object(stream, "events", function()
        read_object(stream, "changes", function(index) on_change(index, read_change(stream)) end)
      end)
    elseif type(failure) == "table" and failure.err_code == "compacted" and failure.first_index then
      local reached <const> = math.max(failure.first_index - 1, after + 1)
      add_gap(reading, after + 1, reached, "the node's history", "try another member, or read a saved log with --from")
      after = reached
    else
      error(link.failure(response))
    end
  end
end

-- Reads the changes from a saved log. Returns the index up to which it has them.
local function read_saved(reading, what, on_change)
  local path <const>, saved <const> = what.from, catalog.read(catalog.choose(what.from))
  if saved.cluster and saved.cluster ~= what.cluster then
    error(("%s is the saved log of the cluster %s, but the nodes belong to the cluster %s, so the indices do not "
      .. "match; use kvctl export --from, and import --keep-existing"):format(path, saved.cluster, what.cluster), 0)
  end
  local advice <const> = ("kvserver --inspect %s lists what it has. For recent entries, leave out --from"):format(path)
  local function on_gap(first, last) add_gap(reading, first, last, "the saved log", advice) end
  if saved.last_index < what.last then on_gap(math.max(saved.last_index + 1, what.first), what.last) end
  return saved_changes.list({
    from = path, prefix = what.prefix, since = { index = what.first }, whole_until = what.last, on_gap = on_gap,
  }, function(page)
    for _, change in ipairs(page) do on_change(change.index, change) end
  end)
end

--- Reads the changes of a prefix. The entries' changes of other keys follow, as far as they can belong to a move into
-- this prefix, and the token may read them. Raises an error if one of the entries is unknown.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam table what `first` and `last`, the indices of the entries; `now`, the index up to which later changes are
--   read; `prefix`; `readable`, the prefixes that the token may read; for a saved log, `from` and the `cluster`
-- @tparam function on_change gets the index; a change as in GET /watch?previous=true&whole=true, though a later one
--   can lack `previous`; and true if its key is outside the prefix. The changes of each key come in their order
-- @treturn ?string the first later indices whose changes are unknown, as text
function M.read(node, what, on_change)
  local reading <const>, has_put = { last = what.last }, false
  local function on_any(index, change)
    if spelling.has_prefix(change.key, what.prefix) then return on_change(index, change, false) end
    for _, prefix in ipairs(what.readable) do
      if spelling.has_prefix(change.key, prefix) then return on_change(index, change, true) end
    end
  end
  local after <const> = what.from and read_saved(reading, what, on_any) or what.first - 1
  read_node(reading, node, what.prefix, after, what.now, function(index, change)
    has_put = has_put or index <= what.last and change.op == "put"
    on_change(index, change, false)
  end)
  for _, prefix in ipairs(has_put and what.readable or {}) do
    if prefix ~= what.prefix then
      read_node(reading, node, prefix, after, what.last, function(index, change)
        if index > what.last or spelling.has_prefix(change.key, what.prefix) then return end
        on_change(index, change, true)
      end)
    end
  end
  return reading.gap
end

return M
