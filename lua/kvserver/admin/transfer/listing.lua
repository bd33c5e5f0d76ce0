--- Reads all keys with a prefix, for an export, or for an import that compares its file with them.
--
--     local file <close> = spool.open()
--     local index <const> = listing.download(node, "config/", file)
--     for key, value, flags in listing.entries(file) do print(key, value, flags) end
--
-- The keys come from GET /v1/kv?recurse, because this is the only listing that shows any number of keys at one moment,
-- and that has Consul's flags. The response goes to a temporary file first, so a slow reader does not make the node
-- keep old values, and a retry after a failure can begin again.
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local link = require "kvserver.admin.transfer.link"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"

local M = {}

local PAGE_KEYS <const> = 10000

--- Downloads the keys with a prefix.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam string prefix
-- @param file a file of kvserver.admin.transfer.spool; its old content is removed
-- @treturn integer the log index of the last change of these keys
-- @treturn integer the log index of the moment
function M.download(node, prefix, file)
  local response <const> = link.download(node, "/v1/kv/" .. httpclient.percent_encode(prefix) .. "?recurse", file)
  local index <const> = math.tointeger(tonumber(response.headers["x-consul-index"]))
  if response.status == 404 and index then
    file:write "[]"
  elseif response.status ~= 200 then
    error(link.failure(response))
  end
  return index, math.tointeger(tonumber(response.headers["x-raft-index"]))
end

--- Like `download`, for the keys at a log index. They come from pages of GET /kv, which have no flags. A key
-- that ends with a Consul session has that session's TTL in the place of its id; see `past_session_ttls`.
-- @param node the connection of a console
-- @tparam string prefix
-- @param file an empty file of kvserver.admin.transfer.spool
-- @tparam integer at
-- @treturn boolean whether one of the keys had a TTL or a lease
function M.download_past(node, prefix, file, at)
  local after, has_leases, separator = nil, false, ""
  file:write "["
  repeat
    local page <const> = common.expect(node:http():scan {
      prefix = prefix, after = after, limit = PAGE_KEYS, at = at, holders = true,
    })
    local items <const> = {}
    for i, entry in ipairs(page.entries) do
      local is_deleted <const> = entry.session and entry.session.behavior == "delete"
      items[i] = ('%s{"LockIndex":0,"Key":%s,"Flags":0,"Value":"%s",%s"CreateIndex":%d,"ModifyIndex":%d}'):format(
        separator, json.encode(entry.key), types.base64_encode(entry.value),
        is_deleted and ('"Session":"%d",'):format(entry.session.ttl_ms) or "", entry.created, entry.modified)
      separator, has_leases = ",", has_leases or entry.lease ~= nil
    end
    file:write(table.concat(items))
    after = page.next
  until after == ""
  file:write "]"
  return has_leases
end

local function open_download(file, on_block)
  local input <const> = source.of(file:rewind(), "the response of the node")
  input.on_block = on_block
  return json_stream.open(input)
end

--- Adds the keys of a download to a comparison.
-- @param file the file of `download`
-- @param records the sorter of kvserver.transfer that has the records of the comparison
-- @treturn boolean whether there are keys
function M.add_stored(file, records)
  local has_keys = false
  for key, value, flags in open_download(file):entries(records) do
    has_keys = true
    transfer.add_stored(records, spelling.bytes(key), value, flags ~= "0" and flags or nil)
  end
  return has_keys
end

--- Reads a download from its beginning.
-- @param file the file of `download`
-- @tparam[opt] function on_block gets the share of the file that has been read
-- @tparam[opt] function session_ttl gets a key and the Consul session that holds it, and returns a TTL or nil
-- @treturn function an iterator that returns a key, its value, its flags as digits (nil if they are 0), the result
--   of `session_ttl`, its version as digits, and the session that holds it
function M.entries(file, on_block, session_ttl)
  local next_entry <const> = open_download(file, on_block):entries()
  return function()
    local key <const>, value, flags, _, modified, session = next_entry()
    local session_ms <const> = session and session_ttl and session_ttl(key, session)
    return key, value, flags ~= "0" and flags or nil, session_ms, modified, session
  end
end

local function get(to, path)
  local response <const> = to:send("GET", path)
  if response.status ~= 200 then error(link.failure(response)) end
  return response.body
end

--- Returns a recent log index at which the cluster had no lease.
-- @param to a link of kvserver.admin.transfer.link
-- @treturn ?integer nil if it has leases
function M.index_without_leases(to)
  local status <const> = json.decode(to:send("GET", "/status").body) or {}
  return status.leases == 0 and status.last_applied or nil
end

--- Raises the error for a key that ends with a Consul session that has no TTL.
-- @tparam string key
-- @tparam string remedy
function M.refuse_endless(key, remedy)
  error(("%s: the key ends with its Consul session, which has no TTL; %s"):format(spelling.quote(key), remedy), 0)
end

--- Returns a function that gets a key and the Consul session that holds it. It returns the TTL of the session if its
-- end deletes the key, and raises an error if that is unknown. The sessions are read at its first call.
-- @param to a link of kvserver.admin.transfer.link
-- @tparam string remedy the end of these errors
-- @treturn function
function M.session_ttls(to, remedy)
  local sessions
  return function(key, id)
    if not sessions then
      sessions = {}
      for _, session in ipairs(json.decode(get(to, "/v1/session/list"))) do sessions[session.ID] = session end
    end
    if not sessions[id] then
      error(("%s: the key may end with a Consul session that has just ended, or that the token may not see; try again, "
        .. "use a token that may write the key, or %s"):format(spelling.quote(key), remedy), 0)
    end
    if sessions[id].Behavior ~= "delete" then return nil end
    local ttl_ms <const> = types.duration_ms(sessions[id].TTL) or 0
    if ttl_ms == 0 then M.refuse_endless(key, remedy) end
    return ttl_ms
  end
end

--- Like `session_ttls`, for the file of `download_past`.
-- @tparam string remedy
-- @treturn function
function M.past_session_ttls(remedy)
  return function(key, ttl_digits)
    if ttl_digits == "0" then M.refuse_endless(key, remedy) end
    return math.tointeger(ttl_digits)
  end
end

--- Finds the keys with a prefix that have a TTL or a lease. Consul's listing does not show this.
-- @param to a link of kvserver.admin.transfer.link
-- @tparam string prefix
-- @tparam[opt] integer at a log index; the default is the present
-- @treturn function an iterator that returns a key, its lease, and the milliseconds that this lease has left now. Nodes
--   of 0.11.0 do not tell that time together with `at`
function M.expiring_keys(to, prefix, at)
  local has_none <const> = not at and M.index_without_leases(to)
  local path <const> = ("/kv?keys_only=true&read=readindex&limit=%d&prefix=%s%s&after="):format(PAGE_KEYS,
    httpclient.percent_encode(prefix), at and "&remaining=true&at=" .. at or "")
  local entries, position, after = {}, 0, not has_none and "" or nil
  return function()
    while entries[position + 1] or after do
      position = position + 1
      local entry <const> = entries[position]
      if not entry then
        local page <const> = get(to, path .. httpclient.percent_encode(after))
        -- To decode all pages would take as long as an export. In a JSON string, a quote has a backslash before it.
        local body <const> = json.decode(page:find(',"lease":', 1, true) and page
          or "{" .. page:sub(page:find('],"next":', 1, true) + 2))
        entries, position, after = body.entries or {}, 0, body.next ~= "" and body.next or nil
      elseif entry.lease then
        return entry.key, entry.lease, entry.expires_in_ms
      end
    end
  end
end

--- Lists the leases that the token may use. Reading the keys of a lease is not enough for that.
-- @param to a link of kvserver.admin.transfer.link
-- @treturn table lease -> its whole TTL in milliseconds
function M.whole_times(to)
  local times <const>, after = {}, nil
  repeat
    local page <const> = json.decode(get(to, "/leases" .. (after and "?after=" .. after or "")))
    for _, lease in ipairs(page.leases) do times[lease.lease] = lease.ttl_ms end
    after = page.next
  until after == ""
  return times
end

-- Returns lease -> the time that it has left, for the leases of the present keys with a prefix.
local function remaining_times(to, prefix)
  local times <const> = {}
  for _, lease, ms in M.expiring_keys(to, prefix) do times[lease] = ms end
  return times
end

--- Downloads the TTLs that the keys with a prefix had at a log index.
-- @param to a link of kvserver.admin.transfer.link
-- @tparam string prefix
-- @param file an empty file of kvserver.admin.transfer.spool
-- @tparam integer at
-- @tparam boolean is_past true: prefer the whole TTL of each lease; false: prefer the time that it has left
-- @treturn integer the number of keys whose lease has ended
function M.download_ttls(to, prefix, file, at, is_past)
  local wholes, remainders, ended = nil, nil, 0
  local function whole(lease)
    wholes = wholes or M.whole_times(to)
    return wholes[lease]
  end
  local function remaining(lease)
    remainders = remainders or remaining_times(to, prefix)
    return remainders[lease]
  end
  local ok <const>, why <const> = pcall(function()
    for key, lease, left_ms in M.expiring_keys(to, prefix, at) do
      local ms <const> = is_past and whole(lease) or left_ms or remaining(lease) or whole(lease) or 0
      if ms == 0 then ended = ended + 1 end
      file:write(("%d %d %s\n"):format(ms, lease, types.base64_encode(key)))
    end
  end)
  if ok then return ended end
  if is_past or errors.kind_of(why) ~= "compacted" then error(why, 0) end
  errors.raise("compacted", "the node's history was too short to find the keys that expire; try again, raise "
    .. "--watch-history-bytes, or pass --no-ttl")
end

--- Like `entries`, but the iterator also returns the TTL of each key that expires, in milliseconds; 0 if it is unknown.
-- Its last result is then the lease.
-- @param file the file of `download` or `download_past`
-- @param ttls the file of `download_ttls` for the same keys and index; an empty file means that no key expires
-- @tparam[opt] function on_block
-- @tparam[opt] function session_ttl
-- @treturn function
function M.entries_with_ttls(file, ttls, on_block, session_ttl)
  local next_entry <const> = M.entries(file, on_block, session_ttl)
  ttls:rewind()
  local function next_ttl()
    local line <const> = ttls:read "l"
    if not line then return nil end
    local ms <const>, lease <const>, key <const> = line:match "^(%d+) (%d+) (.*)$"
    return types.base64_decode(key), math.tointeger(ms), math.tointeger(lease)
  end
  local expiring, ttl_ms, lease = next_ttl()
  if not expiring then return next_entry end
  return function()
    local key <const>, value <const>, flags <const>, session_ms <const>, modified, session = next_entry()
    assert(key or not expiring, "the node has listed different keys at one index")
    if not key or key ~= expiring then return key, value, flags, session_ms, modified, session end
    local ms <const>, its_lease <const> = ttl_ms, lease
    expiring, ttl_ms, lease = next_ttl()
    return key, value, flags, ms, modified, session, its_lease
  end
end

return M
