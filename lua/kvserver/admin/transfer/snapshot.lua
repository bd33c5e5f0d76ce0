--- The entries of one key, or of all keys with a prefix, as they were at one moment. Those of a prefix wait in
-- temporary files, and can be read several times.
--
--     local keys <close> = snapshot.take(node, to, "config/", true)
--     for key, entry in keys:entries() do print(key, entry.modified) end
local errors = require "kvserver.errors"
local listing = require "kvserver.admin.transfer.listing"
local lookup = require "kvserver.admin.transfer.lookup"
local spool = require "kvserver.admin.transfer.spool"

local M = {}

local Snapshot = {}
Snapshot.__index = Snapshot

local function download(self, node, to, prefix)
  self.file = spool.open()
  self.ttls = spool.open()
  -- A key can only get a lease by a change. If there is none after this index, the history is not needed.
  local without_leases <const> = listing.index_without_leases(to)
  local changed <const>, moment <const> = listing.download(node, prefix, self.file)
  if without_leases and changed <= without_leases then return end
  listing.download_ttls(to, prefix, self.ttls, moment, false)
end

--- Reads keys. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @param to a link to its cluster (kvserver.admin.transfer.link)
-- @tparam string name the spelling of a key or a prefix
-- @tparam ?boolean is_prefix
-- @return the snapshot, a `<close>` value
function M.take(node, to, name, is_prefix)
  if not is_prefix then return setmetatable({ key = name, entry = lookup.one(to, name) }, Snapshot) end
  local self <const> = setmetatable({}, Snapshot)
  local ok <const>, why <const> = pcall(download, self, node, to, name)
  if ok then return self end
  self:__close()
  if errors.kind_of(why) ~= "compacted" then error(why, 0) end
  errors.raise("compacted", "the node's history was too short to find the keys that expire, so nothing was written; "
    .. "try again, choose a longer prefix, or raise --watch-history-bytes")
end

--- Walks through the keys in byte order. An earlier iterator must not be used afterwards.
-- @treturn function an iterator that returns each key, and its entry as in kvserver.admin.transfer.lookup
function Snapshot:entries()
  if self.key then
    local rest = self.entry.value and self.key
    return function()
      local key <const> = rest
      rest = nil
      return key, self.entry
    end
  end
  local next_entry <const> = listing.entries_with_ttls(self.file, self.ttls)
  return function()
    local key <const>, value, flags, ttl_ms, modified, session, lease = next_entry()
    if not key then return nil end
    return key, {
      modified = math.tointeger(modified), value = value, flags = flags, session = session, lease = lease,
      ttl_ms = ttl_ms,
    }
  end
end

function Snapshot:__close()
  local _ <close> = self.file
  local _ <close> = self.ttls
end

return M
