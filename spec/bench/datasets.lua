--- The data of interfaces.lua: sets of keys and values of several kinds, as files and in servers.
--
--     local entries = datasets.entries(datasets.KINDS[1], 1000)
--     datasets.write(path, datasets.FORMATS[1], entries)
local fill = require "spec.bench.fill"
local json = require "kvserver.json"
local types = require "kvserver.types"

local M = {}

--- The beginning of all keys. The number of the key follows, in 12 digits.
M.PREFIX = "key_"

local STEP <const> = 1000003 -- a prime; it mixes the order of the keys
local BATCH <const> = 100 -- etcd accepts 128 operations in a transaction
local TIMEOUT_MS <const> = 60000

local function scrambled_bytes(number, count)
  local words <const>, state = {}, number
  for i = 1, (count + 3) // 4 do
    state = state * 6364136223846793005 + 1442695040888963407
    words[i] = string.pack("<I4", state >> 32)
  end
  return table.concat(words):sub(1, count)
end

--- The kinds of data. `name` is that of the benchmark's part, `keys` the usual number of keys, `suffix` the end of each
-- key, and `value` a function of the key's number. `class` limits the formats that can express the data.
M.KINDS = {
  { name = "plain_data", label = "plain", class = "words", keys = 100000, suffix = "",
    value = function(number) return fill.value(number, 100) end },
  { name = "long_data", label = "long", class = "text", keys = 5000, suffix = ("/a-long-name"):rep(16),
    value = function(number) return ('{"id": %d, "text": "%s"}\n'):format(number, fill.value(number)):rep(8) end },
  { name = "non_ascii_data", label = "non-ASCII", class = "text", keys = 25000, suffix = "/größe/設定",
    value = function(number) return number .. (" Grüße, привет, 你好 🙂"):rep(3) end },
  { name = "binary_data", label = "binary", class = "bytes", keys = 25000, suffix = "/\1\t\27\127",
    value = function(number) return "\255" .. scrambled_bytes(number, 99) end },
}

--- Returns entries in a mixed order.
-- @tparam table kind an item of KINDS
-- @tparam integer count
-- @treturn {table,...} each has `key` and `value`
function M.entries(kind, count)
  local entries <const> = {}
  for i = 0, count - 1 do
    local number <const> = i * STEP % count
    entries[i + 1] = { key = ("%s%012d%s"):format(M.PREFIX, number, kind.suffix), value = kind.value(number) }
  end
  return entries
end

-- ---- files ----

local base64 <const> = types.base64_encode

local function native_entry(key, value)
  return json.encode { key = key, value = value }
end

local function etcd_entry(key, value)
  return ('{"key":"%s","value":"%s"}'):format(base64(key), base64(value))
end

local function json_member(key, value)
  return json.encode(key) .. ":" .. json.encode(value)
end

local function csv_row(key, value)
  local is_text <const> = utf8.len(value)
  return ('"%s","%s",%s'):format(key, is_text and value:gsub('"', '""') or "", is_text and "" or base64(value))
end

local ALL <const>, TEXT <const> = { words = true, text = true, bytes = true }, { words = true, text = true }

--- The formats of `kvctl import`. A file has the `head`, then each `entry` with the `separator` between them (default:
-- a line end), and the `tail`. `classes` is the set of the data that a format can express.
M.FORMATS = {
  { name = "jsonl", classes = ALL, entry = native_entry },
  { name = "csv", classes = ALL, head = "key,value,value_base64\n", entry = csv_row },
  { name = "json", classes = TEXT, head = "{", entry = json_member, separator = ",\n", tail = "}" },
  { name = "tree", classes = TEXT, head = "{", entry = json_member, separator = ",\n", tail = "}" },
  { name = "consul", classes = ALL, head = "[", separator = ",\n", tail = "]", entry = function(key, value)
    return ('{"key":%s,"flags":0,"value":"%s"}'):format(json.encode(key), base64(value))
  end },
  { name = "etcd", classes = ALL, head = '{"header":{"revision":1},"kvs":[', entry = etcd_entry, separator = ",",
    tail = "]}" },
  { name = "env", classes = { words = true }, entry = function(key, value) return key .. "=" .. value end },
  { name = "sh", classes = { words = true }, entry = function(key, value)
    return ("export %s='%s'"):format(key, value)
  end },
}

--- The format of `redis-cli --pipe`.
M.REDIS = { separator = "", tail = "", entry = function(key, value)
  return ("*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n"):format(#key, key, #value, value)
end }

local function text_of(format, entries, first, last)
  local texts <const> = {}
  for i = first, last do texts[#texts + 1] = format.entry(entries[i].key, entries[i].value) end
  return (format.head or "") .. table.concat(texts, format.separator or "\n") .. (format.tail or "\n")
end

--- Writes entries to a file.
-- @tparam string path
-- @tparam table format an item of FORMATS, or REDIS
-- @tparam {table,...} entries
function M.write(path, format, entries)
  local file <close> = assert(io.open(path, "w"))
  assert(file:write(text_of(format, entries, 1, #entries)))
end

-- ---- servers ----

-- The name of a server -> the request that writes a batch.
local REQUESTS <const> = {
  kvserver = { target = "/kv/mput", head = '{"entries":[', entry = native_entry, separator = ",", tail = "]}" },
  etcd = { target = "/v3/kv/txn", head = '{"success":[', separator = ",", tail = "]}",
    entry = function(key, value) return ('{"requestPut":%s}'):format(etcd_entry(key, value)) end },
}

--- Writes entries to kvserver or etcd. Both get the same batches, so their watches deliver the same history.
-- @param server a server of peers.lua
-- @tparam {table,...} entries their number is a multiple of 100
function M.store(server, entries)
  local connection <close>, request <const> = fill.connect(server.url), REQUESTS[server.name]
  for first = 1, #entries, BATCH do
    local response <const>, _, why <const> = connection:request {
      method = "POST", target = request.target, body = text_of(request, entries, first, first + BATCH - 1),
      timeout_ms = TIMEOUT_MS,
    }
    assert(response and response.status == 200, response and response.body or why)
  end
end

return M
