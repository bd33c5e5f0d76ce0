--- Reads whole entries: the keys with their values, and with all that a copy or a conditional change must preserve.
--
--     local file <close> = spool.open()
--     local index <const> = entries.download(node, { prefix = "config/" }, file)
--     for key, value, modified, details in entries.each(file) do print(key, value, modified, details) end
--
-- A response shows one state, and needs no history. It goes to a temporary file first, so a slow reader does not make
-- the node keep old values, and a retry after a failure can begin again.
--
-- Most entries have no `details`. Otherwise this table has the further fields of GET /kv?whole=true: `flags` (digits),
-- `lease`, `lease_role`, `ttl_ms`, `expires_in_ms`, `session` and `details_unknown`.
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local link = require "kvserver.admin.transfer.link"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

local TTL_MS_MIN <const> = 500 -- as in the HTTP API
local KEY_BYTES_MAX <const> = 1 << 16 -- of all keys of a request together
local PAGE_KEYS <const> = 10000
local MISSING <const> = { modified = 0, hash = 0 }

--- Downloads entries. Raises a failure of the kind "unsupported" if the node is too old.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam table what `keys`, a list of spellings; or `prefix`, and optionally `at`, `read`, `limit` and `keys_only`
-- @param file a file of kvserver.admin.transfer.spool; its old content is removed
-- @treturn integer the log index of the state
function M.download(node, what, file)
  local path, request = "/kv?whole=true", nil
  if what.keys then path, request = "/kv/mget?whole=true", { body = json.encode { keys = what.keys } } end
  local parameters <const> = common.merged(common.LINEARIZABLE, what)
  for _, name in ipairs { "prefix", "at", "read", "limit", "keys_only" } do
    local value <const> = parameters[name]
    if value then path = ("%s&%s=%s"):format(path, name, httpclient.percent_encode(tostring(value))) end
  end
  local response <const> = link.download(node, path, file, request)
  if response.status ~= 200 then error(link.failure(response)) end
  return math.tointeger(response.headers["x-raft-index"])
end

--- Reads a download from its beginning, in the byte order of the keys.
-- @param file the file of `download`
-- @tparam[opt] function on_block gets the share of the file that has been read
-- @param[opt] records a sorter of kvserver.transfer. Most entries then go there as by transfer.add_stored, and the
--   iterator returns only the others
-- @treturn function an iterator that returns a key, its value, its version, its details or nil, and `created`
function M.each(file, on_block, records)
  local input <const> = source.of(file:rewind(), "the response of the node")
  input.on_block = on_block
  local stream <const> = json_stream.open(input)
  for name in stream:fields() do
    if name == "entries" then break end
    stream:value()
  end
  local next_item <const>, next_usual <const>, has_ended = stream:items(), stream:usual_entries(records), false
  return function()
    if has_ended then return nil end
    local key <const>, value, modified, created = next_usual()
    if key then return key, value, modified, nil, created end
    has_ended = not next_item()
    if has_ended then return nil end
    local entry <const> = stream:value()
    for _, name in ipairs { "created", "modified", "lease", "ttl_ms", "expires_in_ms" } do
      entry[name] = math.tointeger(entry[name])
    end
    return entry.key, entry.value or types.base64_decode(entry.value_base64 or ""), entry.modified, entry, entry.created
  end
end

--- Reads any number of single keys, in several requests.
-- @param node the connection of a console
-- @tparam {string,...} keys their spellings
-- @tparam function visit gets the results of `each` for each key that exists. Its `details` are never nil
function M.lookup(node, keys, visit)
  local file <close>, some, bytes = spool.open(), {}, 0
  for i, wanted in ipairs(keys) do
    some[#some + 1], bytes = wanted, bytes + #wanted
    if bytes >= KEY_BYTES_MAX or #some == PAGE_KEYS or i == #keys then
      M.download(node, { keys = some }, file)
      for key, value, modified, details in M.each(file) do visit(key, value, modified, details or {}) end
      some, bytes = {}, 0
    end
  end
end

--- Reads single keys, but keeps only a hash of each value.
-- @param node the connection of a console
-- @tparam {string,...} keys
-- @treturn table each of the keys -> `modified` and `hash` (both 0 if it is missing), `flags`, `lease`, `session`
function M.summaries(node, keys)
  local found <const> = {}
  M.lookup(node, keys, function(key, value, modified, details)
    found[key] = { modified = modified, hash = types.hash(value), flags = details.flags, lease = details.lease,
      session = details.session }
  end)
  return setmetatable(found, { __index = function() return MISSING end })
end

--- Returns the TTL for a copy of a key: the time that its lease has left; for a past state, the whole TTL of this
-- lease; or the TTL of a Consul session whose end deletes the key. Raises an error if such a session has none.
-- @tparam string key
-- @tparam table details
-- @tparam string remedy the end of that error
-- @treturn ?integer milliseconds; nil for a permanent key
function M.ttl_of(key, details, remedy)
  if details.lease then return math.max(details.expires_in_ms or details.ttl_ms, TTL_MS_MIN) end
  if not details.session or details.session.behavior ~= "delete" then return nil end
  local ms <const> = math.tointeger(details.session.ttl_ms)
  if ms > 0 then return math.max(ms, TTL_MS_MIN) end
  error(("%s: the key ends with its Consul session, which has no TTL; %s"):format(spelling.quote(key), remedy), 0)
end

--- Lists the keys that the deletion of a key with the `lease_role` "owner" removes, including that key.
-- @param node the connection of a console
-- @tparam string key
-- @tparam integer lease its lease
-- @tparam function visit gets each key
function M.each_of_lease(node, key, lease, visit)
  local after = nil
  repeat
    local page <const>, why <const> = common.checked(node:http():lease(lease,
      common.merged(common.LINEARIZABLE, { after = after, limit = PAGE_KEYS })))
    if errors.kind_of(why) == "lease_not_found" then return end
    if errors.kind_of(why) == "forbidden" then
      errors.raise("forbidden", ("deleting %s also deletes the other keys of its lease, which the token may not read "
        .. "or write"):format(spelling.quote(key)))
    end
    for _, other in ipairs((page or error(why, 0)).keys) do visit(other) end
    after = page.next
  until after == ""
end

return M
