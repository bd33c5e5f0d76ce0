--- Translates the commands of kvctl, etcdctl and redis-cli to statements of the console. The console does not run the
-- translation, but shows it as a hint: it has one language, and a guess must not write or delete keys.
--
--     phrases.translate "SET greeting 'hello, world'"   --> the row kv.put, 'kv.put("greeting", "hello, world")'
local admin_commands = require "kvserver.admin.commands"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"
local verbs = require "kvserver.tools.ctl.verbs"

local M = {}

local PROGRAMS <const> = { kvctl = true, etcdctl = true, ["redis-cli"] = true, consul = true, kv = true }

-- The next functions convert the words after a command to its arguments. They return nil if they cannot.

local function as_list(words)
  return words[1] and { words }
end

local function as_pairs(words)
  local entries <const> = {}
  for i = 1, #words, 2 do entries[words[i]] = words[i + 1] end
  return #words > 0 and #words % 2 == 0 and { entries } or nil
end

local function as_prefix(words) -- of the patterns of Redis, only PREFIX* has an equivalent
  local prefix <const> = (words[1] or ""):match "^([^*?[]*)%*?$"
  return prefix and not words[2] and { prefix ~= "" and prefix or nil } or nil
end

local function with_prefix(words)
  return not words[2] and { words[1] } or nil
end

local function without_cursor(words) -- `scan 0` begins a scan of Redis
  return as_prefix(words[1] == "0" and { table.unpack(words, words[2] and 3 or 2) } or words)
end

local function negated(words)
  local by <const> = math.tointeger(tonumber(words[2] or "1"))
  return words[1] and by and not words[3] and { words[1], -by } or nil
end

local function with_ttl(words)
  return #words == 3 and { words[1], words[3], { ttl = words[2] .. "s" } } or nil
end

local function if_missing(words)
  return #words == 2 and { words[1], words[2], { if_none_match = "*" } } or nil
end

local function with_seconds(words)
  return #words == 1 and { (words[1]:gsub("^%d+$", "%0s")) } or nil
end

local function always(...)
  local arguments <const> = { ... }
  return function() return arguments end
end

local function unknown() end

-- An admin command, the phrases that mean it, and the function for their arguments. The names of the admin commands and
-- of kvctl's verbs need a row only if their words are not simply the arguments.
local ROWS <const> = {
  { "kv.get", "exists, read, fetch" },
  { "kv.put", "write, insert, update" },
  { "kv.put", "setex", with_ttl },
  { "kv.put", "setnx", if_missing },
  { "kv.put", "expire", unknown },
  { "kv.delete", "remove, unlink" },
  { "kv.delete", "flushall, flushdb", always { all = true } },
  { "kv.mget", "mget", as_list },
  { "kv.mput", "mput, mset", as_pairs },
  { "kv.mdelete", "mdelete, mdel", as_list },
  { "kv.add", "incr, incrby, increment" },
  { "kv.add", "decr, decrby, decrement", negated },
  { "kv.scan", "keys, range", as_prefix },
  { "kv.scan", "ls, list", with_prefix },
  { "kv.scan", "scan", without_cursor },
  { "kv.count", "dbsize" },
  { "kv.txn", "multi, txn", unknown },
  { "kv.watch", "subscribe, psubscribe, monitor", as_prefix },
  { "backup", "snapshot save" },
  { "lease.grant", "lease grant", with_seconds },
  { "lease.get", "lease timetolive" },
  { "lease.list", "ttl, pttl", always() },
  { "lease.renew", "lease keep-alive" },
  { "lease.release", "lease revoke" },
  { "status", "info, role, stats, version, leader, endpoint status", always() },
  { "health", "endpoint health", always() },
  { "who", "client list" },
  { "cluster", "members, member list, cluster nodes, cluster info" },
  { "cluster.set", "member promote, member update", unknown },
  { "cluster.remove", "member remove" },
  { "raft.peers", "peers" },
  { "raft.snapshot", "snapshot, save, bgsave" },
  { "raft.transfer", "move-leader" },
  { "config", "config get", always() },
  { "node.stop", "shutdown" },
}

local MEANINGS <const> = {} -- phrase -> { row =, convert = }
for name, verb in pairs(verbs.by_name) do MEANINGS[name] = verb.row and { row = verb.row } end
for name, row in pairs(admin_commands.by_name) do MEANINGS[name:gsub("^kv%.", ""):gsub("%.", " ")] = { row = row } end
for _, row in ipairs(ROWS) do
  for phrase in row[2]:gmatch "[^, ][^,]*" do
    MEANINGS[phrase] = { row = assert(admin_commands.by_name[row[1]], row[1]), convert = row[3] }
  end
end

-- Splits a line as a shell does, but without escapes. The dots in the first word separate words, too.
local function words_of(line)
  local first <const>, at = line:match "^%s*([%a_][%w_.:-]*)()"
  if not first then return {} end
  local words <const> = {}
  for word in first:gmatch "[^.:]+" do words[#words + 1] = word end
  while line:find("%S", at) do
    local _, word, after = line:match("^%s*([\"'])(.-)%1()", at)
    if not word then word, after = line:match("^%s*(%S+)()", at) end
    words[#words + 1], at = word, after
  end
  return words
end

-- Returns the meaning of the first words, and the other words.
local function meaning_of(words)
  for count = math.min(2, #words), 1, -1 do
    local meaning <const> = MEANINGS[table.concat(words, " ", 1, count):lower()]
    if meaning then return meaning, { table.unpack(words, count + 1) } end
  end
  if PROGRAMS[words[1]] then return meaning_of { table.unpack(words, 2) } end
end

local function literal(value)
  if type(value) ~= "table" then return type(value) == "string" and texts.lua_string(value) or tostring(value) end
  local items <const> = {}
  for key, item in pairs(value) do
    local is_name <const> = type(key) == "string" and key:find "^[%a_][%w_]*$" and load("local " .. key)
    items[#items + 1] = (#value > 0 and "" or (is_name and key or "[" .. literal(key) .. "]") .. " = ") .. literal(item)
  end
  if #value == 0 then table.sort(items) end
  return ("{ %s }"):format(table.concat(items, ", "))
end

-- Returns the row and the arguments for the words after a command. Of all flags, only --prefix is understood.
local function arguments_of(meaning, words)
  local row <const>, plain <const>, has_prefix = meaning.row, {}, false
  for _, word in ipairs(words) do
    if word ~= "--prefix" and word:find "^%-%-?%a" then return row end
    if word == "--prefix" then has_prefix = true else plain[#plain + 1] = word end
  end
  if has_prefix and #plain ~= 1 then return row end
  if has_prefix and row.name == "kv.get" then return admin_commands.by_name["kv.scan"], with_prefix(plain) end
  if has_prefix and row.name == "kv.delete" then return row, { { prefix = plain[1] } } end
  if meaning.convert then return row, meaning.convert(plain) end
  for i, word in ipairs(plain) do
    if row.takes[i] and signature.problem({ row.takes[i] }, word) then plain[i] = tonumber(word) or word end
  end
  return row, plain
end

--- Returns the command that a name of a function stands for.
-- @tparam string name such as "kv.set" or "member.list"
-- @treturn ?table the row of kvserver.admin.commands
function M.command(name)
  local meaning <const>, words = meaning_of(words_of(name))
  return meaning and not words[1] and meaning.row or nil
end

--- Returns the name that a node has for a command: `name` itself if it is a command or a group, or else its meaning.
-- @tparam table rows the commands of the node
-- @param name
-- @return the name; unchanged if it has no meaning
function M.own_name(rows, name)
  if type(name) ~= "string" then return name end
  for _, row in ipairs(rows) do
    if row.name == name or row.name:match "^[^.]+" == name then return name end
  end
  return (M.command(name) or { name = name }).name
end

--- Translates a line.
-- @tparam string line
-- @treturn ?table the row of kvserver.admin.commands; nil if the line does not begin with a known command
-- @treturn ?string the statement; nil if the further words do not fit the command
function M.translate(line)
  local meaning <const>, words = meaning_of(words_of(line))
  if not meaning then return nil end
  local row <const>, arguments = arguments_of(meaning, words)
  if not arguments or signature.problem(row.takes, table.unpack(arguments)) then return row end
  local literals <const> = {}
  for i, argument in ipairs(arguments) do literals[i] = literal(argument) end
  return row, ("%s(%s)"):format(row.name, table.concat(literals, ", "))
end

return M
