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
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local link = require "kvserver.admin.transfer.link"
local source = require "kvserver.admin.transfer.source"
local types = require "kvserver.types"

local M = {}

local PAGE_KEYS <const> = 10000

--- Downloads the keys with a prefix.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @tparam string prefix
-- @param file a file of kvserver.admin.transfer.spool; its old content is removed
-- @treturn integer the log index of the moment
function M.download(node, prefix, file)
  local response <const> = link.download(node, "/v1/kv/" .. httpclient.percent_encode(prefix) .. "?recurse", file)
  local index <const> = math.tointeger(tonumber(response.headers["x-consul-index"]))
  if response.status == 404 and index then
    file:write "[]"
  elseif response.status ~= 200 then
    error(link.failure(response))
  end
  return index
end

--- Like `download`, for the keys at a log index. They come from pages of GET /kv, and have no flags.
-- @param node the connection of a console
-- @tparam string prefix
-- @param file an empty file of kvserver.admin.transfer.spool
-- @tparam integer at
-- @treturn boolean whether one of the keys had a TTL or a lease
function M.download_past(node, prefix, file, at)
  local after, has_leases, separator = nil, false, ""
  file:write "["
  repeat
    local page <const> = common.expect(node:http():scan { prefix = prefix, after = after, limit = PAGE_KEYS, at = at })
    local items <const> = {}
    for i, entry in ipairs(page.entries) do
      items[i] = ('%s{"LockIndex":0,"Key":%s,"Flags":0,"Value":"%s","CreateIndex":%d,"ModifyIndex":%d}'):format(
        separator, json.encode(entry.key), types.base64_encode(entry.value), entry.created, entry.modified)
      separator, has_leases = ",", has_leases or entry.lease ~= nil
    end
    file:write(table.concat(items))
    after = page.next
  until after == ""
  file:write "]"
  return has_leases
end

--- Reads a download from its beginning.
-- @param file the file of `download`
-- @tparam[opt] function on_block gets the share of the file that has been read
-- @treturn function an iterator that returns a key, its value, and its flags as digits (nil if they are 0)
function M.entries(file, on_block)
  local input <const> = source.of(file:rewind(), "the response of the node")
  input.on_block = on_block
  local next_entry <const> = json_stream.open(input):entries()
  return function()
    local key <const>, value, flags = next_entry()
    return key, value, flags ~= "0" and flags or nil
  end
end

--- Finds the keys with a prefix that have a TTL or a lease. Consul's listing does not show this.
-- @param to a link of kvserver.admin.transfer.link
-- @tparam string prefix
-- @treturn function an iterator that returns the keys
function M.expiring_keys(to, prefix)
  local after = (json.decode(to:send("GET", "/status").body) or {}).leases ~= 0 and "" or nil
  local entries, at = {}, 0
  return function()
    while entries[at + 1] or after do
      at = at + 1
      if not entries[at] then
        local page <const> = to:send("GET", ("/kv?keys_only=true&read=readindex&limit=%d&prefix=%s&after=%s"):format(
          PAGE_KEYS, httpclient.percent_encode(prefix), httpclient.percent_encode(after)))
        if page.status ~= 200 then error(link.failure(page)) end
        -- To decode all pages would take as long as an export. In a JSON string, a quote has a backslash before it.
        local body <const> = json.decode(page.body:find(',"lease":', 1, true) and page.body
          or "{" .. page.body:sub(page.body:find('],"next":', 1, true) + 2))
        entries, at, after = body.entries or {}, 0, body.next ~= "" and body.next or nil
      elseif entries[at].lease then
        return entries[at].key
      end
    end
  end
end

return M
