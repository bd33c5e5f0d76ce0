--- The admin command `import`: sets the keys of a file in one of the formats of kvserver.admin.transfer.formats.
--
--     import.run(node, "keys.csv", { prefix = "config/" })   --> { keys = 2, format = "csv" }
--
-- An import has three phases:
--
-- 1. It reads the whole file, converts the keys to the steps of a plan (kvserver.admin.transfer.plan), and checks the
--    syntax and the rights of the token. So a bad file changes nothing.
-- 2. It looks for duplicates. With `dry_run`, `prune` or `keep_existing`, it compares the keys with those of the
--    cluster, and the version of each key becomes the condition of its step. Only the names of the keys that differ
--    stay in memory.
-- 3. It finishes the plan. Each key has only one value, so an interrupted import can be repeated.
local arguments = require "kvserver.base.arguments"
local comparison = require "kvserver.admin.transfer.comparison"
local errors = require "kvserver.errors"
local formats = require "kvserver.admin.transfer.formats"
local json = require "kvserver.json"
local plan = require "kvserver.admin.transfer.plan"
local queue = require "kvserver.admin.transfer.queue"
local sender = require "kvserver.admin.transfer.sender"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"

local M = {}

-- ---- phase 1 ----

-- Returns the function that checks the rights for each key, and notes it for the comparison; nil if neither is needed.
local function key_checker(job, input)
  if job.work.may_write(job.prefix) and not job.cover then return nil end
  return function(line, key, name)
    if not job.work.may_write(key) then
      input:fail(line, "forbidden: the token may not write the key %s", spelling.quote(name))
    end
    local grant <const> = job.cover and job.work.may_read(key)
    if grant then
      job.cover(key, #grant)
    elseif job.keeps then
      input:fail(line, "forbidden: the token may not read the key %s, so it cannot check whether the key exists",
        spelling.quote(name))
    end
  end
end

-- A cluster with old data refuses binary keys or flags while a missing member keeps its command level low. Then the
-- import must fail before it writes other keys, so the first binary key goes first. Keys with flags come next anyway.
local function add_items(job, items, count, has_flags, is_first_binary)
  job.work:add(is_first_binary and "first" or "writes", items, count, has_flags and count or nil)
end

-- Reads the file, and passes its items to `on_items`, with the arguments of add_items. Sets the fields `count`,
-- `is_sorted` and `repeats_prefix` of the job.
local function read_items(job, input, format, on_items)
  local add <const>, count <const>, finish <const> = transfer.collector(input, job.keys.records.core, {
    prefix = job.prefix, ignores_ttl = input.ignores_ttl, block_bytes = spool.BLOCK_BYTES,
    block_items = sender.STEPS_MAX, on_items = on_items, on_key = key_checker(job, input),
    on_largest = function(part, bytes, line, key, value, flags, ttl_ms)
      local modified <const> = job.keeps and 0 or job.prunes and math.maxinteger or nil
      local put <const> = { key = key, modified = modified, value = value, flags = flags, ttl_ms = ttl_ms }
      job.work:note_size(part, bytes, put, nil, ("%s: line %d: "):format(input.name, line))
    end,
  })
  function input.on_block(share) job.work.line:show("checked %.0f%%, %d keys", 100 * share, count()) end
  format.read(input, add)
  job.count, job.is_sorted, job.repeats_prefix = count(), finish()
end

-- ---- phase 2 ----

-- Adds `keys`, `added`, `changed` and `removed` to the result, and the removals to the plan. Returns the conditions of
-- the items to send.
local function find_changes(job, input, result)
  local work <const>, needed <const>, unreadable = job.work, transfer.conditions(), 0
  result.keys, result.added, result.changed, result.removed = 0, json.array {}, json.array {}, json.array {}
  local reads_all <const> = work.may_read(job.prefix)
  for key, found, position, modified in job.keys:each(input) do
    local change = found
    if change == "added" and not reads_all and not work.may_read(spelling.bytes(key)) then
      change, unreadable = "changed", unreadable + 1
    end
    if change ~= "removed" then result.keys = result.keys + 1 end
    if change == "added" or change == "changed" and not job.keeps then
      local list <const> = result[change]
      list[#list + 1] = key
      needed:add(position, modified)
    elseif change == "removed" and job.prunes then
      if not work.may_write(spelling.bytes(key)) then
        errors.raise("forbidden", "the token may not remove the key " .. spelling.quote(key))
      end
      table.insert(result.removed, key)
      work:add("deletions", transfer.step { { key = key, modified = modified, deletes = true } }, 1)
      if job.keys.owners[key] then work:confine(spelling.of(job.prefix), key, job.keys.owners[key]) end
    end
  end
  if unreadable > 0 then
    arguments.warn(("the token may not read %d of the keys, so they count as changed"):format(unreadable))
  end
  return needed
end

-- Returns a key that is to be removed from a folder, if the prefix ends inside a name, as "app" does.
local function key_in_other_folder(prefix, removed)
  if not spelling.ends_inside_name(prefix) then return nil end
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

-- While the keys are compared, the items wait in a queue. Each text of the queue is a block behind this header.
local HEADER <const> = "<I4BB" -- the number of the items, and 1 each for `has_flags` and `is_first_binary`

local function add_needed(job, waiting, needed)
  local position = 1
  for block in waiting:texts() do
    local count <const>, has_flags <const>, is_first <const>, start <const> = HEADER:unpack(block)
    local items <const>, needed_count <const> = needed:select(block:sub(start), position)
    if needed_count > 0 then add_items(job, items, needed_count, has_flags == 1, is_first == 1) end
    position = position + count
  end
end

-- ---- the command ----

--- Imports a file. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam string path a file or a pipe; "-" is standard input
-- @tparam[opt] table options `prefix`, `format`, `dry_run`, `diff`, `prune`, `keep_existing`, `no_ttl`
-- @tparam[opt] function on_diff with `diff`, this is `on_changes` of kvserver.admin.transfer.plan
-- @treturn table `keys` (the number of different keys in the file) and `format`. With `dry_run`, `prune` or
--   `keep_existing`, also the lists of keys `added`, `changed` and `removed`
function M.run(node, path, options, on_diff)
  options = options or {}
  local prunes <const>, prefix <const>, why <const> = options.prune or nil, types.unspell_key(options.prefix or "")
  if not prefix then error("prefix: " .. why, 0) end
  if prunes and prefix == "" then error("prune: expected a prefix that is not empty", 0) end
  if prunes and options.keep_existing then error("expected either prune or keep_existing", 0) end
  local input <close> = source.open(path)
  input.ignores_ttl, input.prunes = options.no_ttl, prunes
  local result <const> = { format = formats.recognize(input, options.format) }
  local work <close> = plan.open(node, "import")
  local waiting <close> = queue.new()
  local format <const> = formats.by_name[result.format]
  local keys <close> = comparison.open(format.has_unique_keys)
  local job <const> = { work = work, prefix = prefix, keys = keys, prunes = prunes, keeps = options.keep_existing }
  local covering
  if (options.dry_run or job.keeps) and not prunes then job.cover, covering = comparison.covering_prefixes() end
  local compares <const> = prunes or options.dry_run or job.keeps
  read_items(job, input, format, function(items, count, has_flags, is_first_binary)
    if not compares then
      add_items(job, items, count, has_flags, is_first_binary)
    elseif options.diff or not options.dry_run then
      waiting:push(HEADER:pack(count, has_flags and 1 or 0, is_first_binary and 1 or 0) .. items)
    end
  end)
  if prunes and input.open_line and job.count > 0 then
    input:fail(input.open_line, "the last line has no end, so the file may be cut, and pruning would remove the keys "
      .. "that it has lost; if it is complete, add a line end")
  end

  if compares then
    for _, compared in ipairs(prunes and { prefix } or covering()) do keys:add_from_cluster(node, compared) end
    local needed <const> = find_changes(job, input, result)
    if result.removed[1] then check_removal(job, input, result) end
    add_needed(job, waiting, needed)
  else
    result.keys = job.is_sorted and job.count or keys:count(input)
  end
  if result.keys == 0 then arguments.warn(input.name .. ": the file has no keys") end

  local existing <const> = {}
  work:finish {
    dry_run = options.dry_run, diff = options.diff, on_changes = options.diff and on_diff or nil,
    on_existing = job.keeps and function(key) existing[key] = true end,
  }
  if next(existing) then
    local added <const> = json.array {}
    for _, key in ipairs(result.added) do added[#added + 1] = not existing[key] and key or nil end
    result.added = added
  end
  return result
end

return M
