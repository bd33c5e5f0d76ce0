--- Reads the present entries of any number of single keys, with all that a conditional change must preserve.
--
--     for key, entry in lookup.each(to, { "a", "b" }) do print(key, entry.modified, entry.value) end
--
-- An entry has these fields:
--
--     modified        the version; 0 if the key does not exist, and then the entry has no other field
--     value
--     lease, ttl_ms   the lease, and the time that it has left; nil for a permanent key
--     flags           Consul's flags, as digits; nil if they are 0
--     session         the Consul session that holds the key, or nil
--
-- No API has all of these, so `flags` and `session` come from a second request. If the key is written between the two
-- requests, `modified` is already outdated, and a change on this condition fails.
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local jsonreader = require "kvserver.jsonreader"
local link = require "kvserver.admin.transfer.link"
local spelling = require "kvserver.base.spelling"
local types = require "kvserver.types"

local M = {}

local KEYS_MAX <const> = 1000 -- per request
local KEY_BYTES_MAX <const> = 1 << 16 -- of all keys of a request together
local LARGE_BYTES <const> = 1 << 20
local CONSUL_OPERATIONS_MAX <const> = 128

local function body_of(response)
  if response.status ~= 200 then error(link.failure(response)) end
  return response.body
end

-- Reads keys from the position `first` on. Returns the entries of at least one of them, because a response leaves out
-- the values beyond 1 MiB.
local function read_values(to, keys, first, count_max)
  local reads <const>, bytes = {}, 0
  for i = first, math.min(#keys, first + count_max - 1) do
    reads[#reads + 1], bytes = '{"get":' .. types.json_string(keys[i]) .. "}", bytes + #keys[i]
    if bytes >= KEY_BYTES_MAX then break end
  end
  local request <const> = { body = '{"then":[' .. table.concat(reads, ",") .. "]}" }
  local body <const> = json.decode(body_of(to:send("POST", "/txn?mode=sync", request)))
  if type(body) ~= "table" or #(body.results or {}) ~= #reads then
    errors.raise("bad_response", "expected a result for each key")
  end
  local entries <const> = {}
  for i, result in ipairs(body.results) do
    if result.omitted then break end
    local ttl_ms <const> = result.lease and (result.expires_in_ms or 0) -- a result leaves out a time of 0
    entries[i] = { modified = result.modified, lease = result.lease, ttl_ms = ttl_ms }
    if result.modified > 0 then entries[i].value = result.value or types.base64_decode(result.value_base64) end
  end
  return entries
end

-- Adds `flags` and `session` to the entries of the keys from the position `first` on.
local function add_marks(to, keys, first, entries)
  local reads <const>, wanted <const> = {}, {}
  for i, entry in ipairs(entries) do
    local key <const> = keys[first + i - 1]
    if entry.value and spelling.bytes(key) == key then -- Consul's API cannot write a binary key
      -- A transaction cannot return the largest values. A check leaves the value out, but fails after a write.
      local verb <const> = #entry.value > LARGE_BYTES and '"check-index","Index":' .. entry.modified or '"get-or-empty"'
      reads[#reads + 1] = '{"KV":{"Verb":' .. verb .. ',"Key":' .. types.json_string(key) .. "}}"
      wanted[#wanted + 1] = entry
    end
  end
  for at = 1, #reads, CONSUL_OPERATIONS_MAX do
    local some <const> = table.concat(reads, ",", at, math.min(#reads, at + CONSUL_OPERATIONS_MAX - 1))
    local body <const> = jsonreader.read(body_of(to:send("PUT", "/v1/txn", { body = "[" .. some .. "]" })), 1)
    if type(body) ~= "table" or not body.Results then errors.raise("bad_response", "expected a result for each key") end
    for i, result in ipairs(body.Results) do
      local entry <const> = wanted[at + i - 1]
      entry.flags, entry.session = result.KV.Flags ~= "0" and result.KV.Flags or nil, result.KV.Session
    end
  end
end

--- Reads keys. Each is read at its own moment.
-- @param to a link of kvserver.admin.transfer.link
-- @tparam {string,...} keys their spellings
-- @treturn function an iterator that returns each key, its entry, and its position in `keys`
function M.each(to, keys)
  local entries, first, at = {}, 1, 0
  return function()
    at = at + 1
    if at > #keys then return nil end
    if at == first + #entries then
      -- The previous response shows how many values fit into one.
      first, entries = at, read_values(to, keys, at, entries[1] and math.min(2 * #entries, KEYS_MAX) or KEYS_MAX)
      add_marks(to, keys, first, entries)
    end
    return keys[at], entries[at - first + 1], at
  end
end

--- Reads one key.
-- @param to a link of kvserver.admin.transfer.link
-- @tparam string key its spelling
-- @treturn table its entry
function M.one(to, key)
  return (select(2, M.each(to, { key })()))
end

return M
