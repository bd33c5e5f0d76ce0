--- Compares the keys of an imported file with each other, and with the keys of the cluster.
--
--     local keys <close> = comparison.open()
--     local add <const> = transfer.collector(input, keys.records.core, options)
--     add(7, "a", "1")
--     keys:add_from_cluster(node, "")
--     for key, change, position in keys:each(input) do print(change, key) end   --> added a
--
-- Each key of either side becomes a record with a hash of its content. Sorting brings the records of a key together.
-- The keys and prefixes that this module takes are real bytes, and not spellings.
local entries = require "kvserver.admin.transfer.entries"
local sorter = require "kvserver.admin.transfer.sorter"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local transfer = require "kvserver.transfer"
local values = require "kvserver.base.values"

local M = {}

local PREFIXES_MAX <const> = 128 -- each costs a request; a token has at most 100 grants
local PREFIX_BYTES_MAX <const> = 1024 -- a prefix must fit into a URL

local Comparison = {}
Comparison.__index = Comparison

--- Begins a comparison.
-- @tparam[opt] boolean has_unique_keys true: the file must not repeat a key, even with the same value
-- @return the comparison, a `<close>` value. Its sorter `records` takes the keys of the file from a collector.
--   `owners` gets the details of the cluster's keys whose deletion would remove other keys
function M.open(has_unique_keys)
  return setmetatable({ records = sorter.open(), owners = {}, has_unique_keys = has_unique_keys }, Comparison)
end

function Comparison:__close()
  local _ <close> = self.records
end

--- Adds the keys that the cluster has below a prefix.
-- @param node the connection of a console
-- @tparam string prefix
function Comparison:add_from_cluster(node, prefix)
  local file <close> = spool.open()
  entries.download(node, { prefix = spelling.of(prefix) }, file)
  local records <const> = self.records.core
  for key, value, modified, details in entries.each(file, nil, records) do
    transfer.add_stored(records, spelling.bytes(key), value, modified, details.flags, details.lease)
    if details.lease_role == "owner" then self.owners[key] = { lease = details.lease, lease_role = "owner" } end
  end
end

local function repetition_checker(self, input)
  return function(key, line, first_line, is_same)
    if self.has_unique_keys then
      input:fail(line, "another path in line %d also has the name %s; rename one of them", first_line,
        spelling.quote(key))
    elseif not is_same then
      input:fail(line, "the key %s already has another value in line %d; remove one of them", spelling.quote(key),
        first_line)
    end
  end
end

--- Walks through the keys of both sides in byte order. Raises an error if the file has a key twice with different
-- values, because it is unclear which one the user wants.
-- @param input the file, a source of kvserver.admin.transfer.source
-- @treturn function an iterator that returns the spelling of a key, what an import does to it ("added", "changed",
--   "unchanged" or "removed"), its first position in the file, and its version in the cluster
function Comparison:each(input)
  return transfer.changes(self.records.core, repetition_checker(self, input))
end

--- Like `each`, but only counts the keys.
-- @param input the file
-- @treturn integer
function Comparison:count(input)
  local total = 0
  for count in transfer.counts(self.records.core, repetition_checker(self, input)) do
    total = total + count
    input:pause()
  end
  return total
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
