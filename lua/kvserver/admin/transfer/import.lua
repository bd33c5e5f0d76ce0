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
-- 3. It sends the items in batches. Other clients can see the batches one by one. Each key has only one value, so the
--    order of the batches does not matter, and an interrupted import can be repeated. Keys are removed last.
local arguments = require "kvserver.base.arguments"
local comparison = require "kvserver.admin.transfer.comparison"
local errors = require "kvserver.errors"
local formats = require "kvserver.admin.transfer.formats"
local json = require "kvserver.json"
local json_formats = require "kvserver.admin.transfer.json_formats"
local link = require "kvserver.admin.transfer.link"
local progress = require "kvserver.base.progress"
local rights = require "kvserver.admin.transfer.rights"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local types = require "kvserver.types"
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local TTL_MS_MIN <const>, TTL_MS_MAX <const> = 500, 315360000000 -- as in the HTTP API
local KEY_BYTES_MAX <const> = 65535 -- no node accepts more
local CONFLICT <const>, TOO_LARGE <const> = 409, 413
local LARGE_BYTES <const> = 4 << 20 -- the garbage from copies of a larger value would dominate the memory
local BATCH_ITEMS_MAX <const> = 10000 -- a larger command would delay the writes of other clients
local TXN_ITEMS_MAX <const> = 64 -- the limit of PUT /v1/txn
local TXN_TASKS <const> = 16 -- transactions are small, so several must share each write to the disk

-- ---- phase 1 ----

-- Returns a key as an item of a request. An item is one line. With `is_conditional`, it writes only a missing key; a
-- native item then has a condition of a transaction, a tab, and the operation.
local function item_of(input, line, key, value, flags, ttl_ms, is_conditional)
  local ending = "}\n"
  if ttl_ms then
    local ms <const> = ttl_ms:find "^%d+$" and tonumber(ttl_ms) or 0
    if ms < TTL_MS_MIN or ms > TTL_MS_MAX then
      input:fail(line, "ttl_ms: expected an integer from %d to %d, got %s", TTL_MS_MIN, TTL_MS_MAX,
        values.quote(ttl_ms))
    end
    if flags then input:fail(line, "a key cannot have both flags and ttl_ms") end
    ending = (',"ttl_ms":%d}\n'):format(ms)
  elseif flags then
    return ('{"KV":{"Verb":%s,"Key":%s,"Flags":%s,"Value":"%s"}}\n'):format(
      is_conditional and '"cas","Index":0' or '"set"', types.json_string(key), flags, types.base64_encode(value))
  end
  local fields <const> = json_formats.key_and_value(key, value, true)
  if not is_conditional then return "{" .. fields .. ending end
  return '{"key":' .. types.json_string(key) .. ',"exists":false}\t{"put"' .. fields:sub(#'"key"' + 1) .. ending
end

-- Returns the function that takes each key of the file. `name` is the spelling of `key`.
local function collector(plan, input)
  local largest <const>, prefix <const>, previous = plan.largest, plan.prefix, ""
  return function(line, name, value, flags, ttl_ms)
    if name == "" then input:fail(line, "the key is empty") end
    if #value > largest.value.bytes then input:check_size(line, #value) end
    if input.ignores_ttl then ttl_ms = nil end
    local key, why = types.unspell_key(name)
    if not key then input:fail(line, "the key %s: %s", values.quote(name), why) end
    plan.repeats_prefix = plan.repeats_prefix and key:sub(1, #prefix) == prefix
    key = prefix .. key
    name = spelling.of(key)
    if #key > KEY_BYTES_MAX then
      input:fail(line, "%s: expected a key of up to %d bytes", spelling.quote(name), KEY_BYTES_MAX)
    elseif not plan.may_write(key) then
      input:fail(line, "forbidden: the token may not write the key %s", spelling.quote(name))
    elseif plan.keeps and not plan.may_read(key) then
      input:fail(line, "forbidden: the token may not read the key %s, so it cannot check whether the key exists",
        spelling.quote(name))
    elseif name ~= key then
      if flags then input:fail(line, "%s: a binary key cannot have flags", spelling.quote(name)) end
      plan.first_binary = plan.first_binary or plan.count + 1
    end
    if #value > LARGE_BYTES then collectgarbage() end
    local item <const> = item_of(input, line, name, value, flags, ttl_ms, plan.keeps)
    plan.items:write(item)
    plan.count, plan.has_flags = plan.count + 1, plan.has_flags or flags ~= nil
    plan.keys:add_from_file(key, value, flags, ttl_ms, line, plan.count)
    local grant <const> = plan.cover and plan.may_read(key)
    if grant then plan.cover(key, #grant) end
    plan.is_sorted, previous = plan.is_sorted and previous < key, key
    if #key > largest.key.bytes then largest.key = { bytes = #key, line = line, key = name, value = "" } end
    if #value > largest.value.bytes then largest.value = { bytes = #value, line = line, key = name, value = value } end
    if #item > largest.item.bytes then largest.item = { bytes = #item, line = line, key = name, value = value } end
  end
end

-- Lets the node check the largest key, value and item against its limits. The second entry of each request is invalid,
-- so the request never reaches the log.
local function check_limits(plan, input, to)
  for _, name in ipairs { "key", "value", "item" } do
    local entry <const> = plan.largest[name]
    if entry.bytes > LARGE_BYTES then collectgarbage() end
    local is_item <const> = name == "value" and entry.value == plan.largest.item.value -- it is sent only once
    local body <const> = entry.line and not is_item
      and ('{"entries":[{%s},0]}'):format(json_formats.key_and_value(entry.key, entry.value, true))
    local envelope <const> = plan.keeps and '{"if":[],"then":[]}' or '{"entries":[]}'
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
local function count_keys(plan, input)
  if plan.is_sorted then return plan.count end
  local count = 0
  for _ in plan.keys:each(input) do count = count + 1 end
  return count
end

-- Adds `keys`, `added`, `changed` and `removed` to the result. Returns the set of the positions of the items to send.
local function find_changes(plan, input, prunes, result)
  local needed <const>, unreadable = {}, 0
  result.keys, result.added, result.changed, result.removed = 0, json.array {}, json.array {}, json.array {}
  for key, found, position in plan.keys:each(input) do
    local change = found
    if change == "added" and not plan.may_read(key) then change, unreadable = "changed", unreadable + 1 end
    if change ~= "removed" then result.keys = result.keys + 1 end
    if change == "added" or change == "changed" and not plan.keeps then
      table.insert(result[change], spelling.of(key))
      needed[position] = prunes or plan.keeps
    elseif change == "removed" and prunes then
      if not plan.may_write(key) then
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
local function check_removal(plan, input, result)
  local prefix <const> = spelling.quote(spelling.of(plan.prefix))
  local stray <const> = #result.added == result.keys and key_in_other_folder(plan.prefix, result.removed)
  if result.keys == 0 then
    error(("%s: the file has no keys, so pruning would remove all keys below %s; if you want that, delete the prefix")
      :format(input.name, prefix), 0)
  elseif plan.repeats_prefix and #result.added == result.keys then
    error(("%s: the keys already begin with %s, so pruning would replace all keys by keys such as %s; export the file "
      .. "without the prefix"):format(input.name, prefix, spelling.quote(result.added[1])), 0)
  elseif stray then
    error(("the prefix %s does not end with /, so pruning would replace keys such as %s by keys such as %s; add the /")
      :format(prefix, spelling.quote(stray), spelling.quote(result.added[1])), 0)
  end
end

-- ---- phase 3 ----

-- Returns whether a conditional request was refused because one of its keys exists.
local function has_existing_key(response)
  if response.status ~= CONFLICT then return false end
  local body <const> = json.decode(response.body)
  if type(body) ~= "table" then return false end
  local consul_error <const> = type(body.Errors) == "table" and body.Errors[1]
  return body.err_code == "condition_failed" or consul_error and consul_error.What:find "index is stale" ~= nil
end

-- Each of the next two functions reads the keys of conditional items. It returns position -> whether the key has the
-- content of its item, for the keys that exist; nothing if the node refuses, because the values are too large.

local function find_native(to, items)
  local keys <const>, found <const> = {}, {}
  for i, item in ipairs(items) do keys[i] = json.decode(item:match "^[^\t]*").key end
  local response <const> = to:send("POST", "/kv/mget", { body = json.encode { keys = keys } })
  local body <const> = response.status == 200 and json.decode(response.body) or {}
  for i, key in ipairs(keys) do
    -- The content does not matter: the cluster recognizes a retry of these items, so another client has written it.
    if (body.values or {})[key] or (body.values_base64 or {})[key] then found[i] = false end
  end
  return found
end

local function find_flagged(to, items)
  local wanted <const>, reads <const>, found <const> = {}, {}, {}
  for i, item in ipairs(items) do
    wanted[i] = json.decode(item).KV
    reads[i] = { KV = { Verb = "get-or-empty", Key = wanted[i].Key } }
  end
  local response <const> = to:send("PUT", "/v1/txn", { body = json.encode(reads) })
  local body <const> = response.status == 200 and json.decode(response.body) or {}
  for i, result in ipairs(body.Results or {}) do
    local stored <const> = result.KV
    if stored.ModifyIndex > 0 then
      local value <const> = stored.Value == json.null and "" or stored.Value
      found[i] = stored.Flags == wanted[i].Flags and value == wanted[i].Value
    end
  end
  return found
end

-- Sends items in one request. If some of their keys exist by now, adds them to the set `plan.existing`, and sends the
-- others. If the request, or the search for these keys, is too large for the node, sends each half.
local function send_batch(plan, to, items, send, find)
  local response <const>, is_in_doubt <const> = send(items)
  if response.status == 200 and response.body:find "^{" then return end -- a proxy can send 200 with a page
  local exists <const> = plan.keeps and has_existing_key(response)
  if not exists and (response.status ~= TOO_LARGE or #items == 1) then error(link.failure(response)) end
  local found <const>, rest <const> = exists and find(to, items) or {}, {}
  for i, item in ipairs(items) do
    if found[i] == nil and #items > 1 then
      rest[#rest + 1] = item
    elseif not (found[i] and is_in_doubt) then -- otherwise the attempt whose response was lost has written the key
      local fields <const> = json.decode(item:match "^[^\t]*")
      plan.existing[fields.key or fields.KV.Key] = true
    end
  end
  local size <const> = #rest < #items and #rest or (#rest + 1) // 2
  for first = 1, #rest, math.max(size, 1) do
    send_batch(plan, to, table.move(rest, first, math.min(first + size - 1, #rest), 1, {}), send, find)
  end
end

-- Takes the next items from an iterator. Returns nil if there are none.
local function next_batch(next_item, items_max)
  local items <const>, bytes = {}, 0
  while #items < items_max and bytes < spool.BLOCK_BYTES do
    local item <const> = next_item()
    if not item then break end
    items[#items + 1], bytes = item, bytes + #item
  end
  return items[1] and items
end

local function kind_of(plan, item, position)
  if position == plan.first_binary then return "first binary" end
  return item:find '^{"KV"' and "flagged" or "other"
end

-- Returns an iterator over the items of one kind. `needed` is the set of their positions, or nil.
local function items_of(plan, kind, needed)
  plan.items:rewind()
  local position = 0
  local function next_line() return plan.items:read "l" end
  return function()
    for item in next_line do
      position = position + 1
      if (not needed or needed[position]) and kind_of(plan, item, position) == kind then return item end
    end
  end
end

local function removals_of(keys)
  local at = 0
  return function()
    at = at + 1
    return keys[at] and types.json_string(keys[at])
  end
end

-- Each of the next three functions returns the path and the body of the request for some items.

local function put_request(items)
  return "/kv/mput", '{"entries":[' .. table.concat(items, ",") .. "]}"
end

local function create_request(items)
  local conditions <const>, operations <const> = {}, {}
  for i, item in ipairs(items) do conditions[i], operations[i] = item:match "^([^\t]*)\t(.*)" end
  return "/txn", '{"if":[' .. table.concat(conditions, ",") .. '],"then":[' .. table.concat(operations, ",") .. "]}"
end

local function delete_request(items)
  return "/kv/mdelete", '{"keys":[' .. table.concat(items, ",") .. "]}"
end

-- With a client id, the cluster applies a retried batch only once, so a late copy cannot overwrite a newer value.
local function send_native(plan, to, request_of, next_item, on_sent)
  local id <const>, seq = ("import-%016x"):format(string.unpack("I8", uv.random(8))), 0
  local function send(...)
    local path <const>, body <const> = request_of(...)
    seq = seq + 1
    return to:send("POST", path .. "?mode=sync", { body = body, headers = { ["X-Client-Id"] = id, ["X-Seq"] = seq } })
  end
  for items in function() return next_batch(next_item, BATCH_ITEMS_MAX) end do
    send_batch(plan, to, items, send, find_native)
    on_sent(#items)
  end
end

-- Only Consul's API can set flags.
local function send_flagged(plan, to, next_item, on_sent)
  local workers <const>, failure = {}, nil
  local function send(items)
    return to:send("PUT", "/v1/txn", { body = "[" .. table.concat(items, ",") .. "]" })
  end
  local function work()
    while not failure do
      -- The workers share the iterator, which can skip many items. In a coroutine, it is not preempted.
      local items <const> = coroutine.wrap(next_batch)(next_item, TXN_ITEMS_MAX)
      if not items then return end
      local ok <const>, why = pcall(send_batch, plan, to, items, send, find_flagged)
      if ok then on_sent(#items) else failure = failure or why end
    end
  end
  for i = 1, TXN_TASKS do workers[i] = task.spawn(work) end
  local _ <close> = setmetatable({}, { __close = function()
    for _, worker in ipairs(workers) do worker:cancel() end
  end })
  for _, worker in ipairs(workers) do worker:join() end
  if failure then error(failure, 0) end
end

-- Sends all items, or only those that are `needed`, and then the removals.
local function write(plan, to, line, needed, result)
  local total <const>, sent = needed and #result.added + #result.changed + #result.removed or plan.count, 0
  local function on_sent(count)
    sent = sent + count
    line:show("wrote %d of %d keys", sent, total)
  end
  local ok <const>, why = pcall(function()
    -- A cluster with old data refuses binary keys or flags while a missing member keeps its command level low. Then the
    -- import must fail before it writes other keys.
    local request_of <const> = plan.keeps and create_request or put_request
    if plan.first_binary then send_native(plan, to, request_of, items_of(plan, "first binary", needed), on_sent) end
    if plan.has_flags then send_flagged(plan, to, items_of(plan, "flagged", needed), on_sent) end
    send_native(plan, to, request_of, items_of(plan, "other", needed), on_sent)
    send_native(plan, to, delete_request, removals_of(result.removed or {}), on_sent)
  end)
  if ok then return end
  error(errors.failure(errors.kind_of(why),
    ("%s; at least %d of %d keys are written, and the import can be repeated"):format(why, sent, total)))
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
  local plan <const> = {
    prefix = prefix, items = items, keys = keys, count = 0, has_flags = false, is_sorted = true, repeats_prefix = true,
    largest = { key = { bytes = 0 }, value = { bytes = 0 }, item = { bytes = 0 } },
    keeps = options.keep_existing or nil, existing = {},
  }
  plan.may_write, plan.may_read = rights.of(node)
  local covering
  if (options.dry_run or plan.keeps) and not prunes then plan.cover, covering = comparison.covering_prefixes() end
  function input.on_block(share) line:show("checked %.0f%%, %d keys", 100 * share, plan.count) end
  format.read(input, collector(plan, input))
  if prunes and input.open_line and plan.count > 0 then
    input:fail(input.open_line, "the last line has no end, so the file may be cut, and pruning would remove the keys "
      .. "that it has lost; if it is complete, add a line end")
  end
  check_limits(plan, input, to)

  local needed
  if prunes or options.dry_run or plan.keeps then
    for _, compared in ipairs(prunes and { prefix } or covering()) do keys:add_from_cluster(node, to, compared) end
    needed = find_changes(plan, input, prunes, result)
    if result.removed[1] then check_removal(plan, input, result) end
  else
    result.keys = count_keys(plan, input)
  end
  if result.keys == 0 then arguments.warn(input.name .. ": the file has no keys") end
  if not options.dry_run then write(plan, to, line, needed, result) end
  if next(plan.existing) then
    local added <const> = json.array {}
    for _, key in ipairs(result.added) do added[#added + 1] = not plan.existing[key] and key or nil end
    result.added = added
  end
  return result
end

return M
