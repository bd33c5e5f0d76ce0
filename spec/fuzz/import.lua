-- The checks of fuzz_import.c. For every input:
--
-- - Each reader, and the recognition of the format, accepts the input or refuses it with a message about the file.
-- - The result does not depend on where the blocks of the file end.
-- - What a reader has accepted, and the input itself as keys and values, comes back from an export in each format.
--   The format is recognized. Only env and sh may refuse a key.
-- - The keys that an import accepts become valid items with the same content, and come out of its comparison in order.
-- - The input as a listing of a node is read or refused, but never crashes.

-- The fuzzer has no event loop, and the readers need one only to let other tasks run.
package.loaded["kvserver.task"], package.loaded.luv = { yield = function() end }, {}

local listings = require "kvserver.admin.transfer.entries"
local formats = require "kvserver.admin.transfer.formats"
local import_files = require "spec.support.import_files"
local jsonreader = require "kvserver.jsonreader"
local spool = require "kvserver.admin.transfer.spool"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"

local BLOCK_BYTES <const> = spool.BLOCK_BYTES
local READ <const>, WRITTEN <const> = { "jsonl", "json", "tree", "consul", "etcd", "csv", "env" },
  { "jsonl", "consul", "csv", "env", "sh" }

-- Returns the entries and the format; nil if the file is refused.
local function read(text, name, block_bytes)
  spool.BLOCK_BYTES = block_bytes or BLOCK_BYTES
  local ok <const>, entries <const>, found <const> = pcall(import_files.read, text, name)
  if ok then return entries, found end
  assert(entries:find "^file: line %d+: ", entries)
  return nil
end

local function check_same(expected, actual, has_flags, what)
  assert(actual and #actual == #expected, what)
  for i, entry in ipairs(expected) do
    assert(actual[i][1] == entry[1] and actual[i][2] == entry[2] and (not has_flags or actual[i][3] == entry[3]), what)
  end
end

local function check_exports(entries)
  local valid <const> = {}
  for _, entry in ipairs(entries) do
    local key <const> = types.unspell_key(entry[1]) or entry[1]
    assert(types.unspell_key(types.spell_key(key)) == key, "a spelling changes its key")
    if key ~= "" then valid[#valid + 1] = { types.spell_key(key), entry[2], entry[3] } end
  end
  for _, name in ipairs(valid[1] and WRITTEN or {}) do
    local ok <const>, text <const> = pcall(import_files.write, name, valid)
    if ok then
      local again <const>, found <const> = read(text)
      check_same(valid, found == (name == "sh" and "env" or name) and again,
        formats.by_name[name].has_flags, "an export changes: " .. text)
    else
      assert((name == "env" or name == "sh") and text:find "%-%-format jsonl$", text)
    end
  end
end

local function small_sorter()
  local file = ""
  return transfer.sorter(100, function(run) file = file .. run end,
    function(offset, bytes) return file:sub(offset + 1, offset + bytes) end)
end

local function check_items(entries)
  local records <const>, blocks <const>, accepted <const>, unseen <const> = small_sorter(), {}, {}, {}
  local add <const>, _, finish <const> = transfer.collector(import_files.source "", records, {
    prefix = "", block_bytes = 100, block_items = 3, on_largest = function() end,
    on_items = function(items, _, has_flags) blocks[#blocks + 1] = select(2, transfer.request(items, has_flags)) end,
  })
  for line, entry in ipairs(entries) do
    local ok <const>, why <const> = pcall(add, line, table.unpack(entry, 1, 4))
    assert(ok or why:find "^file: line %d+: ", why)
    if ok then accepted[#accepted + 1], unseen[entry[1]] = entry, true end
  end
  finish()
  local written <const> = {}
  for _, text in ipairs(blocks) do
    local body <const> = assert(jsonreader.read(text))
    for _, item in ipairs(body.entries or body) do
      local kv <const> = item.KV or { Key = item.key, Value = item.value_base64 }
      written[#written + 1] = { kv.Key, item.value or types.base64_decode(kv.Value), kv.Flags }
    end
  end
  check_same(accepted, written, true, "an item differs from its key")
  local previous = ""
  for name in transfer.changes(records, function() end) do
    local key <const> = types.unspell_key(name)
    assert(unseen[name] and previous < key, "the comparison has a wrong key")
    previous, unseen[name] = key, nil
  end
  assert(not next(unseen), "the comparison has lost a key")
end

local function read_listing(data, records)
  local stream <const> = import_files.source('{"entries":[{"key":"a","value":""},' .. data).stream
  for _ in listings.each({ rewind = function() return stream end }, nil, records) do end
end

return function(data)
  pcall(read_listing, data, #data % 2 == 0 and small_sorter() or nil)
  read(data, READ[#data % #READ + 1])
  local entries <const>, name <const> = read(data)
  if entries then
    -- The checks for a CR alone and for a NUL need the first line in the first block.
    local first_bytes <const> = math.max(data:find("\n", 1, true) or #data, 3)
    check_same(entries, read(data, name, first_bytes), true, "the size of the blocks changes the keys")
  else
    local pairs_of_data <const> = {}
    for key, value in data:gmatch "([^\1]*)\1([^\1]*)\1?" do pairs_of_data[#pairs_of_data + 1] = { key, value } end
    check_items(pairs_of_data)
    return check_exports(pairs_of_data)
  end
  check_items(entries)
  check_exports(entries)
end
