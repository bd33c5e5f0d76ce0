--- Draws keys of any bytes, and spells them by the rule of the manual, without the code of the program.
--
--     local keys <const> = binary_keys.draw(random, 40)
--     binary_keys.spell "p/\xff"   --> "p/\0%FF"
local M = {}

local LONGEST <const> = 4096 -- the default of --max-key-bytes
local PIECES <const> = {
  "\0", "\1", "\xff", "\xfe", "\x80", "%", "%FF", "\xc3", "é", "\xf0\x9f\x98", "😀", "\xed\xa0\x80", "/", "p/", "a", '"',
  "\\", ",", "=", " ", "plain text",
}
-- Keys at the ends of the order, and keys that a wrong conversion would confuse.
local EDGES <const> = {
  "\0", "\0\0", "\xfe", "\xff", "\xff\0", ("\xff"):rep(LONGEST), "p/", "p/\xff", "p/%FF", "p/\0%FF", "p/\xff%FF",
  "p/d/\xff/1", "p/\xff/1", "p/\xc3", "p/é",
}

local function escape(byte)
  return ("%%%02X"):format(byte:byte())
end

--- Returns the spelling of a key.
-- @tparam string key
-- @treturn string
function M.spell(key)
  local before_nul <const> = key:match "^[^\0]*"
  local first <const> = select(2, utf8.len(before_nul)) or #before_nul + 1
  if first > #key then return key end
  return key:sub(1, first - 1) .. "\0" .. key:sub(first):gsub(".", escape)
end

--- Returns the spelling of a key, encoded for a URL.
-- @tparam string key
-- @treturn string
function M.in_url(key)
  return (M.spell(key):gsub("%W", escape))
end

--- Returns different keys in byte order.
-- @tparam table random of spec.support.seeded
-- @tparam integer count
-- @treturn {string,...}
function M.draw(random, count)
  local keys <const>, seen <const> = {}, {}
  while #keys < count do
    local key <const> = EDGES[#keys + 1] or random.bytes(random.int(1, 5), PIECES)
    if not seen[key] then keys[#keys + 1], seen[key] = key, true end
  end
  table.sort(keys)
  return keys
end

--- Returns the spellings of the keys that have a prefix.
-- @tparam {string,...} keys
-- @tparam[opt=""] string prefix
-- @tparam[opt] boolean as_folders true: each name ends at the next / after the prefix, and occurs once
-- @treturn {string,...}
function M.listed(keys, prefix, as_folders)
  local names <const>, start <const> = {}, prefix or ""
  for _, key in ipairs(keys) do
    local name <const> = M.spell(key:sub(1, as_folders and key:find("/", #start + 1, true) or -1))
    if key:sub(1, #start) == start and name ~= names[#names] then names[#names + 1] = name end
  end
  return names
end

--- Returns one field of each record.
-- @tparam ?{table,...} records
-- @tparam[opt="key"] string field
-- @treturn table
function M.column(records, field)
  local list <const> = {}
  for i, record in ipairs(records or {}) do list[i] = record[field or "key"] end
  return list
end

return M
