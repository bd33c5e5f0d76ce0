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
local link = require "kvserver.admin.transfer.link"
local plan = require "kvserver.admin.transfer.plan"
local progress = require "kvserver.base.progress"
local queue = require "kvserver.admin.transfer.queue"
local rights = require "kvserver.admin.transfer.rights"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"

local M = {}

local TOO_LARGE <const> = 413

-- ---- phase 1 ----

-- Returns the function that checks the rights for each key, and notes it for the comparison; nil if neither is needed.
local function key_checker(job, input)
  if job.may_write(job.prefix) and not job.cover then return nil end
  return function(line, key, name)
    if not job.may_write(key) then
      input:fail(line, "forbidden: the token may not write the key %s", spelling.quote(name))
    end
    local grant <const> = job.cover and job.may_read(key)
    if grant then
      job.cover(key, #grant)
    elseif job.keeps then
      input:fail(line, "forbidden: the token may not read the key %s, so it cannot check whether the key exists",
        spelling.quote(name))
    end
  end
end

-- Reads the file, and passes its items to on_items(kind, items, count). Sets the fields `count`, `is_sorted`,
-- `repeats_prefix` and `largest` of the job.
local function read_items(job, input, format, progress_line, on_items)
  job.largest = { key = { bytes = 0 }, value = { bytes = 0 }, item = { bytes = 0 } }
  local add <const>, count <const>, finish <const> = transfer.collector(input, job.keys.records.core, {
    prefix = job.prefix, is_conditional = job.keeps, ignores_ttl = input.ignores_ttl,
    block_bytes = spool.BLOCK_BYTES, block_items = plan.BATCH_STEPS_MAX,
    on_items = on_items, on_key = key_checker(job, input),
    on_largest = function(part, bytes, line, key, value)
      job.largest[part] = { bytes = bytes, line = line, key = key, value = part == "key" and "" or value }
    end,
  })
  function input.on_block(share) progress_line:show("checked %.0f%%, %d keys", 100 * share, count()) end
  format.read(input, add)
  job.count, job.is_sorted, job.repeats_prefix = count(), finish()
end

-- Lets the node check the largest key, value and item against its limits. The second entry of each request is invalid,
-- so the request never reaches the log.
local function check_limits(job, input, to)
  for _, name in ipairs { "key", "value", "item" } do
    local entry <const> = job.largest[name]
    if entry.bytes > transfer.LARGE_BYTES then collectgarbage() end
    local is_item <const> = name == "value" and entry.value == job.largest.item.value -- it is sent only once
    local body <const> = entry.line and not is_item
      and ('{"entries":[{%s},0]}'):format(transfer.key_and_value(entry.key, entry.value))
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

-- Adds `keys`, `added`, `changed` and `removed` to the result. Returns the set of the positions of the items to send.
local function find_changes(job, input, prunes, result)
  local needed <const>, unreadable = transfer.positions(), 0
  result.keys, result.added, result.changed, result.removed = 0, json.array {}, json.array {}, json.array {}
  local reads_all <const> = job.may_read(job.prefix)
  for key, found, position in job.keys:each(input) do
    local change = found
    if change == "added" and not reads_all and not job.may_read(spelling.bytes(key)) then
      change, unreadable = "changed", unreadable + 1
    end
    if change ~= "removed" then result.keys = result.keys + 1 end
    if change == "added" or change == "changed" and not job.keeps then
      local list <const> = result[change]
      list[#list + 1] = key
      needed:add(position)
    elseif change == "removed" and prunes then
      if not job.may_write(spelling.bytes(key)) then
        errors.raise("forbidden", "the token may not remove the key " .. spelling.quote(key))
      end
      table.insert(result.removed, key)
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

-- Returns the lanes for each kind of items, and for the removals. A cluster with old data refuses binary keys or flags
-- while a missing member keeps its command level low. Then the import must fail before it writes other keys.
local function open_lanes(steps, keeps)
  local kind <const>, lanes <const> = keeps and "native" or "put", {}
  lanes.first_binary = steps:lane(kind)
  lanes.flagged = steps:lane "consul"
  lanes.other = steps:lane(kind)
  lanes.removals = steps:lane "delete"
  return lanes
end

-- While the keys are compared, the items wait in a queue. Each text of the queue is a block behind this header.
local HEADER <const> = "<s1I4" -- the kind of the items, and their number

local function add_needed(lanes, waiting, needed)
  local position = 1
  for block in waiting:texts() do
    local kind <const>, count <const>, start <const> = HEADER:unpack(block)
    local items <const>, needed_count <const> = needed:select(block:sub(start), position)
    if needed_count > 0 then lanes[kind]:add(items, needed_count) end
    position = position + count
  end
end

--- Imports a file. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.session.node)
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
  local steps <close> = plan.open(to)
  local waiting <close> = queue.new()
  local format <const> = formats.by_name[result.format]
  local keys <close> = comparison.open(format.has_unique_keys)
  local job <const> = { prefix = prefix, keys = keys, keeps = options.keep_existing or nil, existing = {} }
  job.may_write, job.may_read = rights.of(node)
  local covering
  if (options.dry_run or job.keeps) and not prunes then job.cover, covering = comparison.covering_prefixes() end
  local compares <const>, lanes <const> = prunes or options.dry_run or job.keeps, open_lanes(steps, job.keeps)
  read_items(job, input, format, line, function(kind, items, count)
    if not compares then
      lanes[kind]:add(items, count)
    elseif not options.dry_run then
      waiting:push(HEADER:pack(kind, count) .. items)
    end
  end)
  if prunes and input.open_line and job.count > 0 then
    input:fail(input.open_line, "the last line has no end, so the file may be cut, and pruning would remove the keys "
      .. "that it has lost; if it is complete, add a line end")
  end
  check_limits(job, input, to)

  if compares then
    for _, compared in ipairs(prunes and { prefix } or covering()) do keys:add_from_cluster(node, to, compared) end
    local needed <const> = find_changes(job, input, prunes, result)
    if result.removed[1] then check_removal(job, input, result) end
    add_needed(lanes, waiting, needed)
  else
    result.keys = job.is_sorted and job.count or keys:count(input)
  end
  if result.keys == 0 then arguments.warn(input.name .. ": the file has no keys") end
  line:erase()
  if options.dry_run then return result end

  for _, key in ipairs(result.removed or {}) do lanes.removals:add(types.json_string(key) .. ",\n") end
  steps:send { name = "import", on_conflict = function(key) job.existing[key] = true end }
  if next(job.existing) then
    local added <const> = json.array {}
    for _, key in ipairs(result.added) do added[#added + 1] = not job.existing[key] and key or nil end
    result.added = added
  end
  return result
end

return M
