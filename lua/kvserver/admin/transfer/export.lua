--- The admin command `export`: writes keys and values in one of the formats of kvserver.admin.transfer.formats.
--
--     export.run(node, "keys.csv", { prefix = "config/", format = "csv" })
--     --> { keys = 2, format = "csv", index = 17 }
--
-- The keys come from GET /v1/kv?recurse, because this is the only listing that shows any number of keys at one moment,
-- and that has Consul's flags. The response goes to a temporary file first, so a slow reader of the export does not
-- make the node keep old values, and a retry after a failure can begin again. Nothing is written before all keys are
-- converted.
local arguments = require "kvserver.base.arguments"
local formats = require "kvserver.admin.transfer.formats"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local link = require "kvserver.admin.transfer.link"
local progress = require "kvserver.base.progress"
local source = require "kvserver.admin.transfer.source"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

local PAGE_KEYS <const> = 10000

-- Downloads the keys as a JSON array. Returns the log index of their moment.
local function download(node, prefix, file)
  local response <const> = link.download(node, "/v1/kv/" .. httpclient.percent_encode(prefix) .. "?recurse", file)
  local index <const> = math.tointeger(tonumber(response.headers["x-consul-index"]))
  if response.status == 404 and not index then error("the node is too old for an export; upgrade it first", 0) end
  if response.status == 404 then
    file:write "[]"
  elseif response.status ~= 200 then
    error(link.error_text(response), 0)
  end
  return index
end

-- Converts the download. Returns the numbers of keys and of keys with flags; nil if the format refuses a key.
local function convert(input, format, skipped_bytes, out)
  local stream <const>, text_of <const>, count, flagged = json_stream.open(input), format.entry, 0, 0
  out:write(format.first or "")
  for _ in stream:items() do
    local entry <const>, texts <const>, first <const> = stream:value(), {}, count
    local key, flags = entry.Key, entry.Flags
    local value = entry.Value ~= json.null and types.base64_decode(entry.Value) or ""
    repeat
      if skipped_bytes > 0 then
        if #key == skipped_bytes then error(key .. ": this key would be empty without the prefix", 0) end
        key = key:sub(skipped_bytes + 1)
      end
      if flags == "0" then flags = nil else flagged = flagged + 1 end
      count = count + 1
      local text <const> = text_of(key, value, flags, count)
      if not text then return nil end
      texts[count - first] = text
      key, value, flags = stream:usual_entry()
    until not key
    out:write(table.concat(texts))
  end
  out:write(format.last and format.last(count) or "")
  return count, flagged
end

-- Returns whether a key with the prefix expires. Searches the text of the responses, because decoding them would take
-- as long as the export. In a JSON string, a quote always has a backslash before it.
local function has_expiring_keys(node, prefix)
  local to <close> = link.open(node)
  if (json.decode(to:send("GET", "/status").body) or {}).leases == 0 then return false end
  local after = ""
  repeat
    local page <const> = to:send("GET", ("/kv?keys_only=true&limit=%d&prefix=%s&after=%s"):format(PAGE_KEYS,
      httpclient.percent_encode(prefix), httpclient.percent_encode(after)))
    if page.status ~= 200 then error(link.error_text(page), 0) end
    if page.body:find(',"lease":', 1, true) then return true end
    after = json.decode("{" .. page.body:sub(page.body:find('],"next":', 1, true) + 2)).next
  until after == ""
  return false
end

--- Writes an export. Raises an error if it fails; then the file is unchanged.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @tparam string path a file, or "-" for standard output
-- @tparam[opt] table options `prefix`, `strip_prefix`, `format`
-- @treturn table `keys`, `format`, `index`
function M.run(node, path, options)
  options = options or {}
  local prefix <const>, name <const> = options.prefix or "", options.format or "jsonl"
  local out <close> = spool.destination(path)
  out:hide()
  local file <close> = spool.open()
  local index <const> = download(node, prefix, file)
  local format = formats.by_name[name]
  local count, flagged
  do
    local line <close> = progress.open()
    local input <const> = source.of(file:rewind(), "the response of the node")
    function input.on_block(share) line:show("converted %.0f%%", 100 * share) end
    while true do
      count, flagged = convert(input, format, options.strip_prefix and #prefix or 0, out)
      if count then break end
      format = format.fallback
      out:clear()
    end
  end
  if flagged > 0 and not format.has_flags then
    arguments.warn(("the format %s has no flags, so %d keys lose theirs; jsonl and consul keep them"):format(name,
      flagged))
  end
  if count > 0 and has_expiring_keys(node, prefix) then
    arguments.warn "some of the keys have a TTL or a lease; an import makes them permanent, but a backup keeps both"
  end
  out:publish()
  return { keys = count, format = name, index = index }
end

return M
