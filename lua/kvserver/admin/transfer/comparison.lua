--- Compares the keys of an imported file with each other, and with the keys of the cluster.
--
--     local keys <close> = comparison.open()
--     keys:add_from_file("a", "1", nil, nil, 7, 1)
--     keys:add_from_cluster(node, to, "")
--     for key, change, position in keys:each(input) do print(change, key) end   --> added a
--
-- Each key of either side becomes a record with a hash of its content. Sorting brings the records of a key together.
-- All keys and prefixes of this module are real bytes, and not spellings.
local listing = require "kvserver.admin.transfer.listing"
local sorter = require "kvserver.admin.transfer.sorter"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local RECORD <const> = ">zBi8i8i8" -- the key, its origin, the line, the hash, and the position
local IN_FILE <const>, STORED <const>, EXPIRES <const> = 1, 2, 3
local PREFIXES_MAX <const> = 128 -- each costs a request; a token has at most 100 grants
local PREFIX_BYTES_MAX <const> = 1024 -- a prefix must fit into a URL

local Comparison = {}
Comparison.__index = Comparison

--- Begins a comparison.
-- @tparam[opt] boolean has_unique_keys true: the file must not repeat a key, even with the same value
-- @return the comparison, a `<close>` value
function M.open(has_unique_keys)
  return setmetatable({ records = sorter.open(), has_unique_keys = has_unique_keys }, Comparison)
end

function Comparison:__close()
  local _ <close> = self.records
end

-- A NUL ends the key of a record. These escapes keep the order of the keys.
local ESCAPED <const>, UNESCAPED <const> = { ["\0"] = "\1\1", ["\1"] = "\1\2" }, { ["\1\1"] = "\0", ["\1\2"] = "\1" }

local function pack(key, ...)
  return RECORD:pack(types.has_any(key, "\1") and key:gsub("[\0\1]", ESCAPED) or key, ...)
end

local function unescape(key, ...)
  return key:find("\1", 1, true) and key:gsub("\1.", UNESCAPED) or key, ...
end

-- A key with a TTL never equals a stored key, because the import starts its TTL again.
local function hash_of(value, flags, ttl_ms)
  local hash <const> = types.hash(value)
  return (flags or ttl_ms) and types.hash(("%d %s %s"):format(hash, flags, ttl_ms)) or hash
end

--- Adds a key of the file.
-- @tparam string key
-- @tparam string value
-- @tparam ?string flags
-- @tparam ?string ttl_ms
-- @tparam integer line
-- @tparam integer position any number, which `each` returns
function Comparison:add_from_file(key, value, flags, ttl_ms, line, position)
  self.records:add(pack(key, IN_FILE, line, hash_of(value, flags, ttl_ms), position))
end

--- Adds the keys that the cluster has below a prefix.
-- @param node the connection of a console
-- @param to a link to its cluster (kvserver.admin.transfer.link)
-- @tparam string prefix
function Comparison:add_from_cluster(node, to, prefix)
  local file <close> = spool.open()
  listing.download(node, spelling.of(prefix), file)
  local has_keys = false
  for key, value, flags in listing.entries(file) do
    has_keys = true
    self.records:add(pack(spelling.bytes(key), STORED, 0, hash_of(value, flags), 0))
  end
  if not has_keys then return end
  for key in listing.expiring_keys(to, spelling.of(prefix)) do
    self.records:add(pack(spelling.bytes(key), EXPIRES, 0, 0, 0))
  end
end

--- Walks through the keys of both sides in byte order. Raises an error if the file has a key twice with different
-- values, because it is unclear which one the user wants.
-- @param input the file, a source of kvserver.admin.transfer.source
-- @treturn function an iterator that returns a key, what an import does to it ("added", "changed", "unchanged" or
--   "removed"), and its first position in the file
function Comparison:each(input)
  local next_record <const> = self.records:each()
  local function next_fields()
    local record <const> = next_record()
    if record then return unescape(RECORD:unpack(record)) end
  end
  local following, origin, line, hash, position = next_fields()
  return function()
    if not following then return nil end
    local key <const>, first_line <const>, first_hash <const>, first_position <const> = following, line, hash, position
    local change = origin == IN_FILE and "added" or "removed"
    while true do
      following, origin, line, hash, position = next_fields()
      if following ~= key then return key, change, first_position end
      if origin == IN_FILE and self.has_unique_keys then
        input:fail(line, "another path in line %d also has the name %s; rename one of them", first_line,
          spelling.quote(spelling.of(key)))
      elseif origin == IN_FILE and hash ~= first_hash then
        input:fail(line, "the key %s already has another value in line %d; remove one of them",
          spelling.quote(spelling.of(key)), first_line)
      elseif origin ~= IN_FILE and change ~= "removed" then
        change = origin == STORED and hash == first_hash and "unchanged" or "changed" -- EXPIRES comes last
      end
    end
  end
end

--- Collects a few prefixes that cover the keys of a file, so that a small file is not compared with the whole cluster.
-- At first, each key is its own prefix. If there are too many, all become shorter.
-- @treturn function function(key, bytes_min) adds a key, whose prefix has at least this length
-- @treturn function returns the list of the prefixes
function M.covering_prefixes()
  local prefixes, count, bytes_max = {}, 0, PREFIX_BYTES_MAX -- prefix -> its least length
  local function put(key, bytes_min)
    local bytes <const> = math.max(bytes_max, bytes_min)
    local prefix <const> = key:sub(1, bytes)
    if not prefixes[prefix] then prefixes[prefix], count = bytes_min, count + 1 end
  end
  local function add(key, bytes_min)
    put(key, bytes_min)
    while count > PREFIXES_MAX do
      local longer <const>, longest = prefixes, 0
      for prefix in pairs(longer) do longest = math.max(longest, #prefix) end
      prefixes, count, bytes_max = {}, 0, math.min(bytes_max, longest) * 3 // 4
      for prefix, its_bytes_min in pairs(longer) do put(prefix, its_bytes_min) end
    end
  end
  return add, function()
    local list <const> = {}
    for _, prefix in ipairs(values.sorted_keys(prefixes)) do
      local last <const> = list[#list]
      if not last or prefix:sub(1, #last) ~= last then list[#list + 1] = prefix end
    end
    return list
  end
end

return M
