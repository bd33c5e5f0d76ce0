--- The admin command `import`: sets the keys of a file in one of the formats of kvserver.admin.transfer.formats.
--
--     import.run(node, "keys.csv", { prefix = "config/" })   --> { keys = 2, format = "csv" }
--
-- An import has two phases, and neither keeps the keys in memory:
--
-- 1. It reads the whole file, and converts the keys to the items of requests, in temporary files. It checks the syntax,
--    the duplicates, the rights of the token and the limits of the node. So a bad file changes nothing.
-- 2. It sends these items in batches. Other clients can see the batches one by one. Each key occurs only once, so the
--    order of the batches does not matter, and an interrupted import can be repeated.
local arguments = require "kvserver.base.arguments"
local formats = require "kvserver.admin.transfer.formats"
local json = require "kvserver.json"
local json_formats = require "kvserver.admin.transfer.json_formats"
local link = require "kvserver.admin.transfer.link"
local progress = require "kvserver.base.progress"
local source = require "kvserver.admin.transfer.source"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local types = require "kvserver.types"
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local TTL_MS_MIN <const>, TTL_MS_MAX <const> = 500, 315360000000 -- as in the HTTP API
local KEY_BYTES_MAX <const> = 65535 -- no node accepts more
local NOT_FOUND <const>, TOO_LARGE <const> = 404, 413
local TXN_ITEMS_MAX <const> = 64 -- the limit of PUT /v1/txn
local TXN_TASKS <const> = 16 -- transactions are small, so several must share each write to the disk
local SEEN_BYTES_MAX <const> = 24 << 20 -- memory for finding duplicates; more keys need more passes
local SEEN_KEY_BYTES <const> = 64 -- memory for one key in this search, without its text
local FINGERPRINT <const> = "<s2i8i8" -- the key, a hash of all that is written to it, and the line

-- ---- phase 1 ----

-- Returns the prefixes that the token may write; nil if it may write all keys.
local function writable_prefixes(to)
  local response <const> = to:send("GET", "/session")
  if response.status ~= 200 then error(link.error_text(response), 0) end
  local token <const>, prefixes <const> = (json.decode(response.body) or {}).token, {}
  if not token or token.admin or token.id == "" then return nil end
  for prefix, rights in pairs(token.grants) do prefixes[#prefixes + 1] = rights:find "w" and prefix or nil end
  return prefixes
end

local function has_any_prefix(key, prefixes)
  for _, prefix in ipairs(prefixes) do
    if key:sub(1, #prefix) == prefix then return true end
  end
  return false
end

-- Returns the function that takes each key of the file. Each item is one line of a temporary file, and ends in a comma.
local function collector(plan, input, prefix, writable)
  local largest <const>, previous = plan.largest, ""
  return function(line, key, value, flags, ttl_ms)
    if key == "" then input:fail(line, "the key is empty") end
    key = prefix .. key
    if key:find("\0", 1, true) or not types.utf8_valid(key) or #key > KEY_BYTES_MAX then
      input:fail(line, "%s: expected a key of up to %d bytes in UTF-8, without NUL", values.quote(key), KEY_BYTES_MAX)
    elseif writable and not has_any_prefix(key, writable) then
      input:fail(line, "forbidden: the token may not write the key %s", values.quote(key))
    end
    local item
    if ttl_ms then
      local ms <const> = ttl_ms:find "^%d+$" and tonumber(ttl_ms) or 0
      if ms < TTL_MS_MIN or ms > TTL_MS_MAX then
        input:fail(line, "ttl_ms: expected an integer from %d to %d, got %s", TTL_MS_MIN, TTL_MS_MAX,
          values.quote(ttl_ms))
      end
      if flags then input:fail(line, "a key cannot have both flags and ttl_ms") end
      item = ('{%s,"ttl_ms":%d},\n'):format(json_formats.key_and_value(key, value), ms)
    elseif flags then
      item = ('{"KV":{"Verb":"set","Key":%s,"Flags":%s,"Value":"%s"}},\n'):format(types.json_string(key), flags,
        types.base64_encode(value))
      plan.flagged_count = plan.flagged_count + 1
    else
      item = "{" .. json_formats.key_and_value(key, value) .. "},\n"
    end
    (flags and plan.flagged or plan.plain):write(item)
    plan.fingerprints:write(FINGERPRINT:pack(key, types.hash(item), line))
    plan.count, plan.key_bytes = plan.count + 1, plan.key_bytes + #key
    plan.is_sorted, previous = plan.is_sorted and previous < key, key
    if #key > largest.key.bytes then largest.key = { bytes = #key, line = line, key = key, value = "" } end
    if #value > largest.value.bytes then largest.value = { bytes = #value, line = line, key = key, value = value } end
    if #item > largest.item.bytes then largest.item = { bytes = #item, line = line, key = key, value = value } end
  end
end

local function each_fingerprint(file, visit)
  local rest = ""
  for block in file:rewind():lines(spool.BLOCK_BYTES) do
    local text <const>, at = rest .. block, 1
    while at < #text and at + ("<I2"):unpack(text, at) + 17 <= #text do -- 2 + 8 + 8 bytes surround the key
      local key <const>, hash, line, following = FINGERPRINT:unpack(text, at)
      visit(key, hash, line)
      at = following
    end
    rest = text:sub(at)
    task.yield()
  end
end

-- Refuses a key that occurs twice with different values, because it is unclear which one the user wants. Each pass
-- looks at a share of the keys, which fits into memory. Returns the number of keys that occur again with equal values.
local function check_duplicates(plan, input, line)
  local passes <const>, repeats = (plan.key_bytes + plan.count * SEEN_KEY_BYTES) // SEEN_BYTES_MAX + 1, 0
  for pass = 0, passes - 1 do
    line:show("looking for duplicates, pass %d of %d", pass + 1, passes)
    collectgarbage()
    local seen <const> = {}
    each_fingerprint(plan.fingerprints, function(key, hash, second)
      if passes > 1 and types.hash(key) % passes ~= pass then return end
      if seen[key] == hash then repeats = repeats + 1 end
      if (seen[key] or hash) == hash then
        seen[key] = hash
        return
      end
      each_fingerprint(plan.fingerprints, function(other, _, first)
        if other ~= key then return end
        input:fail(second, "the key %s already has another value in line %d; remove one of them", values.quote(key),
          first)
      end)
    end)
  end
  return repeats
end

-- Lets the node check the largest key, value and item against its limits. The second entry of each request is invalid,
-- so the request never reaches the log.
local function check_limits(plan, input, to)
  for _, name in ipairs { "key", "value", "item" } do
    local entry <const> = plan.largest[name]
    local body <const> = entry.line
      and ('{"entries":[{%s},0]}'):format(json_formats.key_and_value(entry.key, entry.value))
    local padding <const> = name == "item" and body and entry.bytes + #'{"entries":[]}' - #body or 0
    local response <const> = body and to:send("POST", "/kv/mput", { body = body .. (" "):rep(padding) })
    if response and response.status == TOO_LARGE then
      input:fail(entry.line, "%s: %s", values.quote(entry.key), link.error_text(response):gsub("entries%[0%]%.", ""))
    end
  end
end

-- ---- phase 2 ----

-- Sends items in one request. If the request is too large for the node, sends each half.
local function send_batch(items, send)
  local response <const> = send(items:sub(1, -#",\n" - 1))
  if response.status == 200 then return end
  local middle = items:find("\n", #items // 2, true)
  if middle == #items then middle = items:find("\n", 1, true) end
  if response.status ~= TOO_LARGE or middle == #items then error(link.error_text(response), 0) end
  send_batch(items:sub(1, middle), send)
  send_batch(items:sub(middle + 1), send)
end

local function count_lines(text)
  local count, at = 0, text:find("\n", 1, true)
  while at do count, at = count + 1, text:find("\n", at + 1, true) end
  return count
end

-- With a client id, the cluster applies a retried batch only once, so a late copy cannot overwrite a newer value.
local function send_plain(file, to, on_sent)
  local stream <const>, seq = file:rewind(), 0
  local id <const> = ("import-%016x"):format(string.unpack("I8", uv.random(8)))
  for block in stream:lines(spool.BLOCK_BYTES) do
    local items <const> = block:sub(-1) == "\n" and block or block .. stream:read "L"
    send_batch(items, function(text)
      seq = seq + 1
      return to:send("POST", "/kv/mput?mode=sync",
        { body = '{"entries":[' .. text .. "]}", headers = { ["X-Client-Id"] = id, ["X-Seq"] = seq } })
    end)
    on_sent(count_lines(items))
  end
end

-- Only Consul's API can set flags.
local function send_flagged(file, to, on_sent)
  local stream <const>, workers <const>, failure = file:rewind(), {}, nil
  local function work()
    while not failure do
      local items <const>, bytes = {}, 0
      while #items < TXN_ITEMS_MAX and bytes < spool.BLOCK_BYTES do
        local item <const> = stream:read "L"
        if not item then break end
        items[#items + 1], bytes = item, bytes + #item
      end
      if #items == 0 then return end
      local ok <const>, why = pcall(send_batch, table.concat(items), function(text)
        local response <const> = to:send("PUT", "/v1/txn", { body = "[" .. text .. "]" })
        return response.status == NOT_FOUND and error("the node is too old for flags; upgrade it first", 0) or response
      end)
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

--- Imports a file. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @tparam string path a file or a pipe; "-" is standard input
-- @tparam[opt] table options `prefix`, `format`, `dry_run`
-- @treturn table `keys` (the number of different keys), `format`
function M.run(node, path, options)
  options = options or {}
  local input <close> = source.open(path)
  local name <const> = options.format or formats.recognize(input)
  local to <close> = link.open(node)
  local line <close> = progress.open()
  local plain <close> = spool.open()
  local flagged <close> = spool.open()
  local fingerprints <close> = spool.open()
  local plan <const> = {
    plain = plain, flagged = flagged, fingerprints = fingerprints, count = 0, flagged_count = 0, key_bytes = 0,
    is_sorted = true, largest = { key = { bytes = 0 }, value = { bytes = 0 }, item = { bytes = 0 } },
  }
  function input.on_block(share) line:show("checked %.0f%%, %d keys", 100 * share, plan.count) end
  formats.by_name[name].read(input, collector(plan, input, options.prefix or "", writable_prefixes(to)))
  if plan.count == 0 then arguments.warn(input.name .. ": the file has no keys") end
  local repeats <const> = plan.is_sorted and 0 or check_duplicates(plan, input, line)
  check_limits(plan, input, to)
  local result <const> = { keys = plan.count - repeats, format = name }
  if options.dry_run then return result end

  local sent = 0
  local function on_sent(count)
    sent = sent + count
    line:show("wrote %d of %d keys", sent, plan.count)
  end
  local ok <const>, why = pcall(function()
    -- A cluster that is being upgraded refuses flags. Then the import must fail before it has written other keys.
    if plan.flagged_count > 0 then send_flagged(flagged, to, on_sent) end
    send_plain(plain, to, on_sent)
  end)
  if not ok then
    error(("%s; at least %d of %d keys are written, and the import can be repeated"):format(why, sent, plan.count), 0)
  end
  return result
end

return M
