--- The admin command `import`: sets the keys of a file in one of the formats of kvserver.admin.transfer.formats.
--
--     import.run(node, "keys.csv", { prefix = "config/" })   --> { keys = 2, format = "csv" }
--
-- An import has three phases. A dry run leaves out only the last one, so it fails where the real run would:
--
-- 1. It reads the whole file, and converts the keys to the items of requests, in temporary files. It checks the syntax,
--    the rights of the token and the limits of the node. So a bad file changes nothing.
-- 2. It looks for duplicates. With `dry_run`, `prune` or `keep_existing`, it compares the keys with those of the
--    cluster. Only the names of the keys that differ stay in memory.
-- 3. It sends the items as a plan (kvserver.admin.transfer.plan). Other clients can see its batches one by one. Each
--    key has only one value, so an interrupted import can be repeated. Keys are removed last.
local arguments = require "kvserver.base.arguments"
local comparison = require "kvserver.admin.transfer.comparison"
local errors = require "kvserver.errors"
local formats = require "kvserver.admin.transfer.formats"
local json = require "kvserver.json"
local json_formats = require "kvserver.admin.transfer.json_formats"
local link = require "kvserver.admin.transfer.link"
local plan = require "kvserver.admin.transfer.plan"
local progress = require "kvserver.base.progress"
local rights = require "kvserver.admin.transfer.rights"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local TTL_MS_MIN <const>, TTL_MS_MAX <const> = 500, 315360000000 -- as in the HTTP API
local KEY_BYTES_MAX <const> = 65535 -- no node accepts more
local TOO_LARGE <const> = 413
local LARGE_BYTES <const> = 4 << 20 -- the garbage from copies of a larger value would dominate the memory

-- ---- phase 1 ----

-- Returns a key as an item: the line of its step in a plan. With `is_conditional`, it writes only a missing key.
local function item_of(input, line, key, value, flags, ttl_ms, is_conditional)
  local ending = "}"
  local condition <const> = is_conditional and '{"key":' .. types.json_string(key) .. ',"modified":0}' or ""
  if ttl_ms then
    local ms <const> = ttl_ms:find "^%d+$" and tonumber(ttl_ms) or 0
    if ms < TTL_MS_MIN or ms > TTL_MS_MAX then
      input:fail(line, "ttl_ms: expected an integer from %d to %d, got %s", TTL_MS_MIN, TTL_MS_MAX,
        values.quote(ttl_ms))
    end
    if flags then input:fail(line, "a key cannot have both flags and ttl_ms") end
    ending = (',"ttl_ms":%d}'):format(ms)
  elseif flags then
    return ('%s\t{"KV":{"Verb":%s,"Key":%s,"Flags":%s,"Value":"%s"}}\n'):format(condition,
      is_conditional and '"cas","Index":0' or '"set"', types.json_string(key), flags, types.base64_encode(value))
  end
  local fields <const> = json_formats.key_and_value(key, value, true)
  if not is_conditional then return "{" .. fields .. ending .. ",\n" end
  return condition .. '\t{"put"' .. fields:sub(#'"key"' + 1) .. ending .. "\n"
end

-- Returns the function that takes each key of the file. `name` is the spelling of `key`.
local function collector(job, input)
  local largest <const>, prefix <const>, previous = job.largest, job.prefix, ""
  return function(line, name, value, flags, ttl_ms)
    if name == "" then input:fail(line, "the key is empty") end
    if #value > largest.value.bytes then input:check_size(line, #value) end
    if input.ignores_ttl then ttl_ms = nil end
    local key, why = types.unspell_key(name)
    if not key then input:fail(line, "the key %s: %s", values.quote(name), why) end
    job.repeats_prefix = job.repeats_prefix and key:sub(1, #prefix) == prefix
    key = prefix .. key
    name = spelling.of(key)
    if #key > KEY_BYTES_MAX then
      input:fail(line, "%s: expected a key of up to %d bytes", spelling.quote(name), KEY_BYTES_MAX)
    elseif not job.may_write(key) then
      input:fail(line, "forbidden: the token may not write the key %s", spelling.quote(name))
    elseif job.keeps and not job.may_read(key) then
      input:fail(line, "forbidden: the token may not read the key %s, so it cannot check whether the key exists",
        spelling.quote(name))
    elseif name ~= key then
      if flags then input:fail(line, "%s: a binary key cannot have flags", spelling.quote(name)) end
      job.first_binary = job.first_binary or job.count + 1
    end
    if #value > LARGE_BYTES then collectgarbage() end
    local item <const> = item_of(input, line, name, value, flags, ttl_ms, job.keeps)
    job.items:write(item)
    job.count, job.has_flags = job.count + 1, job.has_flags or flags ~= nil
    job.keys:add_from_file(key, value, flags, ttl_ms, line, job.count)
    local grant <const> = job.cover and job.may_read(key)
    if grant then job.cover(key, #grant) end
    job.is_sorted, previous = job.is_sorted and previous < key, key
    if #key > largest.key.bytes then largest.key = { bytes = #key, line = line, key = name, value = "" } end
    if #value > largest.value.bytes then largest.value = { bytes = #value, line = line, key = name, value = value } end
    if #item > largest.item.bytes then largest.item = { bytes = #item, line = line, key = name, value = value } end
  end
end

-- Lets the node check the largest key, value and item against its limits. The second entry of each request is invalid,
-- so the request never reaches the log.
local function check_limits(job, input, to)
  for _, name in ipairs { "key", "value", "item" } do
    local entry <const> = job.largest[name]
    if entry.bytes > LARGE_BYTES then collectgarbage() end
    local is_item <const> = name == "value" and entry.value == job.largest.item.value -- it is sent only once
    local body <const> = entry.line and not is_item
      and ('{"entries":[{%s},0]}'):format(json_formats.key_and_value(entry.key, entry.value, true))
    local envelope <const> = job.keeps and '{"if":[],"then":[]}' or '{"entries":[]}'
    local padding <const> = name == "item" and body and entry.bytes + #envelope - #body or 0
    local response <const> = body and to:send("POST", "/kv/mput", { body = body .. (" "):rep(padding) })
    if response and response.status == TOO_LARGE then
      input:fail(entry.line, "%s: %s", spelling.quote(entry.key),
        link.failure(response).message:gsub("entries%[0%]%.", ""))
    end
  end
end

-- ---- phase 2 ----

-- Returns the number of different keys in the file.
local function count_keys(job, input)
  if job.is_sorted then return job.count end
  local count = 0
  for _ in job.keys:each(input) do count = count + 1 end
  return count
end

-- Adds `keys`, `added`, `changed` and `removed` to the result. Returns the set of the positions of the items to send.
local function find_changes(job, input, prunes, result)
  local needed <const>, unreadable = {}, 0
  result.keys, result.added, result.changed, result.removed = 0, json.array {}, json.array {}, json.array {}
  for key, found, position in job.keys:each(input) do
    local change = found
    if change == "added" and not job.may_read(key) then change, unreadable = "changed", unreadable + 1 end
    if change ~= "removed" then result.keys = result.keys + 1 end
    if change == "added" or change == "changed" and not job.keeps then
      table.insert(result[change], spelling.of(key))
      needed[position] = prunes or job.keeps
    elseif change == "removed" and prunes then
      if not job.may_write(key) then
        errors.raise("forbidden", "the token may not remove the key " .. spelling.quote(spelling.of(key)))
      end
      table.insert(result.removed, spelling.of(key))
    end
  end
  if unreadable > 0 then
    arguments.warn(("the token may not read %d of the keys, so they count as changed"):format(unreadable))
  end
  return needed
end

-- Returns a key that is to be removed from a folder, if the prefix ends inside a name, as "app" does.
local function key_in_other_folder(prefix, removed)
  if not prefix:find "[%w\x80-\xff]$" then return nil end
  for _, key in ipairs(removed) do
    if spelling.bytes(key):find("/", #prefix + 1, true) then return key end
  end
end

-- Refuses to remove keys if the file is probably not the one that the user means.
local function check_removal(job, input, result)
  local prefix <const> = spelling.quote(spelling.of(job.prefix))
  local stray <const> = #result.added == result.keys and key_in_other_folder(job.prefix, result.removed)
  if result.keys == 0 then
    error(("%s: the file has no keys, so pruning would remove all keys below %s; if you want that, delete the prefix")
      :format(input.name, prefix), 0)
  elseif job.repeats_prefix and #result.added == result.keys then
    error(("%s: the keys already begin with %s, so pruning would replace all keys by keys such as %s; export the file "
      .. "without the prefix"):format(input.name, prefix, spelling.quote(result.added[1])), 0)
  elseif stray then
    error(("the prefix %s does not end with /, so pruning would replace keys such as %s by keys such as %s; add the /")
      :format(prefix, spelling.quote(stray), spelling.quote(result.added[1])), 0)
  end
end

-- ---- phase 3 ----

-- Writes all items, or only those at the positions that are `needed`, and then the removals.
local function write(job, to, needed, removed)
  local steps <close> = plan.open(to)
  -- A cluster with old data refuses binary keys or flags while a missing member keeps its command level low. Then the
  -- import must fail before it writes other keys.
  local kind <const> = job.keeps and "native" or "put"
  local first_binary <const>, flagged <const> = steps:lane(kind), steps:lane "consul"
  local others <const>, removals <const> = steps:lane(kind), steps:lane "delete"
  job.items:rewind()
  for position = 1, job.count do
    local item <const> = job.items:read "L"
    if not needed or needed[position] then
      local is_flagged <const> = job.has_flags and item:find('\t{"KV"', 1, true)
      local lane <const> = position == job.first_binary and first_binary or is_flagged and flagged or others
      lane:add(item)
    end
  end
  for _, key in ipairs(removed) do removals:add(types.json_string(key) .. ",\n") end
  steps:send { name = "import", on_conflict = function(key) job.existing[key] = true end }
end

--- Imports a file. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @tparam string path a file or a pipe; "-" is standard input
-- @tparam[opt] table options `prefix`, `format`, `dry_run`, `prune`, `keep_existing`, `no_ttl`
-- @treturn table `keys` (the number of different keys in the file) and `format`. With `dry_run`, `prune` or
--   `keep_existing`, also the lists of keys `added`, `changed` and `removed`
function M.run(node, path, options)
  options = options or {}
  local prunes <const>, prefix <const>, why <const> = options.prune or nil, types.unspell_key(options.prefix or "")
  if not prefix then error("prefix: " .. why, 0) end
  if prunes and prefix == "" then error("prune: expected a prefix that is not empty", 0) end
  if prunes and options.keep_existing then error("expected either prune or keep_existing", 0) end
  local input <close> = source.open(path)
  input.ignores_ttl, input.prunes = options.no_ttl, prunes
  local result <const> = { format = formats.recognize(input, options.format) }
  local to <close> = link.open(node)
  local line <close> = progress.open()
  local items <close> = spool.open()
  local format <const> = formats.by_name[result.format]
  local keys <close> = comparison.open(format.has_unique_keys)
  local job <const> = {
    prefix = prefix, items = items, keys = keys, count = 0, has_flags = false, is_sorted = true, repeats_prefix = true,
    largest = { key = { bytes = 0 }, value = { bytes = 0 }, item = { bytes = 0 } },
    keeps = options.keep_existing or nil, existing = {},
  }
  job.may_write, job.may_read = rights.of(node)
  local covering
  if (options.dry_run or job.keeps) and not prunes then job.cover, covering = comparison.covering_prefixes() end
  function input.on_block(share) line:show("checked %.0f%%, %d keys", 100 * share, job.count) end
  format.read(input, collector(job, input))
  if prunes and input.open_line and job.count > 0 then
    input:fail(input.open_line, "the last line has no end, so the file may be cut, and pruning would remove the keys "
      .. "that it has lost; if it is complete, add a line end")
  end
  check_limits(job, input, to)

  local needed
  if prunes or options.dry_run or job.keeps then
    for _, compared in ipairs(prunes and { prefix } or covering()) do keys:add_from_cluster(node, to, compared) end
    needed = find_changes(job, input, prunes, result)
    if result.removed[1] then check_removal(job, input, result) end
  else
    result.keys = count_keys(job, input)
  end
  if result.keys == 0 then arguments.warn(input.name .. ": the file has no keys") end
  line:erase()
  if not options.dry_run then write(job, to, needed, result.removed or {}) end
  if next(job.existing) then
    local added <const> = json.array {}
    for _, key in ipairs(result.added) do added[#added + 1] = not job.existing[key] and key or nil end
    result.added = added
  end
  return result
end

return M
