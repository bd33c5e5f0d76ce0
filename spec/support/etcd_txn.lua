--- Makes the command for the writes of etcd's API (src/types/etcd.h) from a list of items.
--
--     sm:apply(7, etcd_txn {
--       { compare = "k", version = 2, is = ">" },                 -- or created, modified, value, lease
--       { put = "k", value = "v", lease = 3 },                    -- or keeps_value, keeps_lease
--       { delete = "a", before = "b" }, { read = true },
--       { put = "k", value = "w", otherwise = true },
--     })
local TARGETS <const> = { version = 0, created = 1, modified = 2, value = 3, lease = 4 }
local RELATIONS <const> = { ["="] = 0, [">"] = 1, ["<"] = 2, ["~="] = 3 }

local function varint(number)
  return number >> 7 == 0 and string.char(number) or string.char(number & 127 | 128) .. varint(number >> 7)
end

local function encode(item)
  local part, kind = item.otherwise and 2 or 1, item.put and 5 or item.delete and 6 or 7
  local flags, number = (item.keeps_value and 1 or 0) | (item.keeps_lease and 2 or 0), item.lease or 0
  for name, target in pairs(TARGETS) do
    if item.compare and item[name] then
      part, kind, flags, number = 0, target, RELATIONS[item.is or "="], name == "value" and 0 or item[name]
    end
  end
  local key <const>, operand <const> = item.compare or item.put or item.delete or "", item.value or item.before or ""
  return string.char(part, kind, flags) .. varint(number) .. varint(#key) .. key .. varint(#operand) .. operand
end

return function(items)
  local encoded <const> = {}
  for at, item in ipairs(items) do encoded[at] = encode(item) end
  return { op = "etcd_txn", value = table.concat(encoded) }
end
