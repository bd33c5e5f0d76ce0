--- The commands of a node as Lua functions, for statements and admin scripts.
--
--     local n2 <const> = commands.of(node, session)
--     print(n2.status().role, n2.kv.get "a")
--
-- The console gets the table of commands from the node (kvserver.admin.commands). By default, a command sends one
-- request to the admin socket. The commands in the table `own` are implemented in the console instead. Many of them use
-- the HTTP API, which reads and writes keys without using the Lua VM of the node.
local admin_commands = require "kvserver.admin.commands"
local client = require "kvserver.client"
local consul = require "kvserver.tools.console.consul"
local mistake = require "kvserver.base.mistake"
local progress = require "kvserver.base.progress"
local released = require "kvserver.base.released"
local render = require "kvserver.tools.console.render"
local signature = require "kvserver.base.signature"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

--- The error message with which a read-only console refuses a write command.
M.READ_ONLY = "this console is read-only: start it with --rw, or type \\rw, to allow writes"
local STATUS_TIMEOUT_MS <const> = 1000 -- timeout of a status request to a member
local SNAPSHOT_MS <const>, TRANSFER_MS <const>, POLL_MS <const> = 30000, 5000, 20
local COUNT_PAGE <const>, LOG_ENTRIES_MAX <const>, TAIL_LINES <const> = 1000, 1000, 20
-- Request options that make writes synchronous and reads linearizable, regardless of the node's defaults.
local SYNC <const>, LINEARIZABLE <const> = { mode = "sync" }, { read = "readindex" }

-- ---- helpers ----

local function expect(result, why, text)
  if result == nil then error(text and ("%s: %s"):format(why, text) or why, 0) end
  if type(result) == "table" and result.err_code then
    local version <const> = result.err_code == "condition_failed" and result.modified
    local state <const> = version and (version == 0 and "the key does not exist"
      or ("the key exists, and has the version %d"):format(version))
    error(("%s: %s"):format(result.err_code, state or result.err_msg or ""), 0)
  end
  return result
end

-- Returns the options of a request: the defaults, overridden by the options of the user.
local function merged(defaults, given)
  local all <const> = {}
  for _, options in ipairs { defaults, given or {} } do
    for name, value in pairs(options) do all[name] = value or all[name] end
  end
  return all
end

local function wait_status(node, what, timeout_ms, condition)
  local deadline_ms <const> = task.now_ms() + timeout_ms
  repeat
    local status <const> = expect(node:call "status")
    if condition(status) then return status end
    task.sleep(POLL_MS)
  until task.now_ms() >= deadline_ms
  error(("%s after %d s"):format(what, timeout_ms // 1000), 0)
end

-- The commands that the console runs itself. Each function receives the node and the checked arguments of the command.
-- It raises errors as strings.
local own <const> = {}

-- ---- help ----

local function help_of(row)
  local needs <const> = (row.writes and "\nNeeds a console with --rw." or "")
    .. (row.faults and "\nNeeds a node with --enable-faults." or "")
  return ("%s(%s)\n%s.\n%s%s\nReturns %s.\nExample: %s"):format(row.name, row.arguments, row.summary, row.help, needs,
    row.returns, row.example)
end

function own.help(node, name)
  local lines <const> = {}
  for _, row in ipairs(node.commands) do
    if name == nil then
      local use <const> = ("%s(%s)"):format(row.name, row.arguments)
      lines[#lines + 1] = ("%-34s%s"):format(#use < 34 and use or row.name .. "(...)", row.summary)
    elseif row.name == name or row.name:sub(1, #name + 1) == name .. "." then
      lines[#lines + 1] = help_of(row)
    end
  end
  if name == nil then
    lines[#lines + 1] = "\nhelp('kv.put') explains a command. apropos('snapshot') searches the commands. "
      .. "Any Lua code works, too."
  end
  if #lines > 0 then return table.concat(lines, name and "\n\n" or "\n") end
  local names <const> = {}
  for i, row in ipairs(node.commands) do names[i] = row.name end
  error(mistake.unknown("command", name, names), 0)
end

function own.apropos(node, word)
  local found <const> = {}
  for _, row in ipairs(node.commands) do
    local text <const> = (row.name .. " " .. row.summary .. " " .. row.help):lower()
    if text:find(word:lower(), 1, true) then
      found[#found + 1] = { command = row.name, summary = row.summary }
    end
  end
  return found
end

-- ---- keys and values, over HTTP ----

own["kv.get"] = function(node, key, options)
  local reply <const>, kind, text = node:http():get(key, merged(LINEARIZABLE, options))
  if reply and reply.err_code == "not_found" then return nil end
  return expect(reply, kind, text).value
end

own["kv.put"] = function(node, key, value, options)
  local reply <const> = expect(node:http():put(key, value, merged(SYNC, options)))
  return { index = reply.index, lease = reply.lease }
end

own["kv.mput"] = function(node, entries)
  return { index = expect(node:http():mput(entries, SYNC)).index }
end

own["kv.add"] = function(node, key, by, options)
  return math.tointeger(tonumber(expect(node:http():add(key, by, merged(SYNC, options))).value))
end

local function delete_prefix(node, prefix)
  local line <close> = progress.open()
  local deleted = 0
  while true do
    local reply <const> = expect(node:http():delete_prefix(prefix, SYNC))
    deleted = deleted + reply.deleted
    if not reply.more then return { deleted = deleted, index = reply.index } end
    line:show("deleted %d keys", deleted)
  end
end

own["kv.delete"] = function(node, key, options)
  if type(key) == "table" then
    if next(merged({}, options)) then error("a condition needs a single key, not a prefix", 0) end
    return delete_prefix(node, key.prefix)
  end
  local reply <const> = expect(node:http():delete(key, merged(SYNC, options)))
  return { deleted = reply.deleted, index = reply.index }
end

own["kv.cas"] = function(node, key, expected, value)
  local reply <const>, kind, text = node:http():cas(key, expected, value, SYNC)
  if reply and reply.err_code == "cas_failed" then return false end
  return expect(reply, kind, text).ok
end

own["kv.txn"] = function(node, conditions, operations, otherwise)
  local txn <const> = { ["if"] = conditions, ["then"] = operations, ["else"] = otherwise }
  local reply <const>, kind, text = node:http():txn(txn, SYNC)
  if reply and reply.err_code == "condition_failed" then return false end
  expect(reply, kind, text)
  return reply.succeeded, reply.results
end

own["kv.scan"] = function(node, what)
  what = type(what) == "string" and { prefix = what } or what
  local reply <const> = expect(node:http():scan(merged(LINEARIZABLE, what)))
  if reply.next == "" then return reply.entries end
  return reply.entries, reply.next
end

own["kv.count"] = function(node, prefix)
  if not prefix or prefix == "" then
    own["kv.get"](node, "-") -- a linearizable read of any key brings the node up to date
    return expect(node:call "status").keys
  end
  local count, after = 0, nil
  repeat
    local page <const> = expect(node:http():scan {
      prefix = prefix, after = after, limit = COUNT_PAGE, keys_only = true, read = LINEARIZABLE.read,
    })
    count, after = count + #page.entries, page.next
  until after == ""
  return count
end

-- Shows changes as they happen. On a terminal, each change is a line of text. Without a terminal, or if the user has
-- chosen a format, each change is shown as a record.
own["kv.watch"] = function(node, session, what)
  what = type(what) == "string" and { prefix = what } or what or {}
  local changes <close> = expect(node:http():watch {
    key = what.key, prefix = what.prefix or not what.key and "" or nil, after = what.after,
  })
  local deadline_ms <const> = task.now_ms() + (what.for_ and math.ceil(texts.ms(what.for_)) or math.huge)
  while true do
    local left_ms <const> = deadline_ms - task.now_ms()
    local event <const>, why = changes:next(left_ms < math.huge and ("%dms"):format(math.max(0, left_ms)) or nil)
    if why == "timeout" then return end
    if why == "compacted" then why = "some changes are no longer in the cluster's history; read the keys again" end
    if not event then error("the watch has ended: " .. why, 0) end
    for _, change in ipairs(event.changes) do
      change.index, change.created, change.modified = event.index, nil, nil
      if session.style.terminal and session.style.format == "auto" then
        session:print(("%d  %s %s%s"):format(change.index, change.op, change.key,
          change.value and " = " .. change.value or change.reason == "expired" and " (expired)" or ""))
      else
        session:show(change)
      end
    end
  end
end

own.export = require("kvserver.admin.transfer.export").run
own.import = require("kvserver.admin.transfer.import").run
own.backup = require("kvserver.admin.transfer.backup").run

own["lease.grant"] = function(node, ttl)
  local reply <const> = expect(node:http():grant_lease(math.ceil(texts.ms(ttl)), SYNC))
  return { lease = reply.lease, ttl_ms = reply.ttl_ms }
end

own["lease.get"] = function(node, lease)
  local reply <const>, kind, text = node:http():lease(lease, LINEARIZABLE)
  if reply and reply.err_code == "lease_not_found" then return nil end
  expect(reply, kind, text)
  return {
    lease = reply.lease, ttl_ms = reply.ttl_ms, expires_in_ms = reply.expires_in_ms, keys_count = reply.keys_count,
    keys = reply.keys,
  }
end

own["lease.renew"] = function(node, lease)
  local reply <const> = expect(node:http():renew_lease(lease, SYNC))
  return { lease = reply.lease, ttl_ms = reply.ttl_ms }
end

own["lease.release"] = function(node, lease)
  return { deleted = expect(node:http():release_lease(lease, SYNC)).deleted }
end

own["ops.get"] = function(node, id)
  local reply <const>, kind, text = node:http():operation(id)
  if reply and reply.err_code == "not_found" then return nil end
  expect(reply, kind, text)
  return { op_id = reply.op_id, ready = reply.ready, result = reply.result }
end

for name, command in pairs(consul) do own[name] = command end

-- ---- the node and its cluster ----

local ALL_COLUMNS <const> = {
  "id", "role", "term", "leader_id", "applied", "commit", "last", "trails_leader_by", "snapshot_index", "keys",
  "uptime_ms", "version", "response",
}

local function ask_member(node, member)
  local http <close> = client.connect(member.address, node.access)
  local now <const>, kind, text = http:status { timeout_ms = STATUS_TIMEOUT_MS, retry_ms = 0 }
  if not now then return { id = member.id, response = ("%s: %s"):format(kind, text) } end
  if now.err_code then return { id = member.id, response = ("%s: %s"):format(now.err_code, now.err_msg) } end
  return {
    id = member.id, role = now.role, term = now.term, leader_id = now.leader_hint and now.leader_hint.leader_id,
    applied = now.last_applied, commit = now.commit_index, last = now.last_index, snapshot_index = now.snapshot_index,
    keys = now.keys, uptime_ms = now.uptime_ms, version = now.version, response = "ok",
  }
end

function own.status(node, which)
  if not which then return expect(node:call "status") end
  local rows <const>, leader = {}, nil
  for i, member in ipairs(expect(node:call "raft.peers")) do rows[i] = task.spawn(ask_member, node, member) end
  for i, asked in ipairs(rows) do
    rows[i] = released.with_answer(asked:join())
    if rows[i].role == "leader" and (not leader or rows[i].term > leader.term) then leader = rows[i] end
  end
  for _, row in ipairs(rows) do
    row.trails_leader_by = leader and row.last and math.max(0, leader.last - row.last) or nil
  end
  return setmetatable(rows, { columns = ALL_COLUMNS })
end

-- Returns entries of the log. A response is limited to 256 KiB, so the function may need several requests.
own["raft.log"] = function(node, from, to)
  local entries <const> = expect(node:call("raft.log", from, to))
  while #entries > 0 and #entries < LOG_ENTRIES_MAX do
    local page <const> = expect(node:call("raft.log", entries[#entries].index + 1, to))
    if #page == 0 then break end
    table.move(page, 1, math.min(#page, LOG_ENTRIES_MAX - #entries), #entries + 1, entries)
  end
  return entries
end

own["raft.snapshot"] = function(node)
  local index <const> = expect(node:call "status").applied
  expect(node:call "raft.snapshot")
  return { snapshot_index = wait_status(node, "the snapshot is still not on disk", SNAPSHOT_MS, function(status)
    return status.snapshot_index >= index
  end).snapshot_index }
end

own["raft.transfer"] = function(node, id)
  expect(node:call("raft.transfer", id))
  local status <const> = wait_status(node, id .. " does not lead", TRANSFER_MS, function(status)
    return status.leader_id == id
  end)
  return { leader_id = id, term = status.term }
end

-- ---- members ----

-- Returns the list of members that would result from a change, and the number of voters in this list. The list is
-- sorted by id. Learners are counted too, because they will become voters.
local function preview(members, id, change)
  local after <const>, voters, found = {}, 0, false
  for _, member in ipairs(members) do
    if member.id == id then found = true end
    if member.id ~= id or change then
      local role <const> = member.id == id and change.role or member.role
      local address <const> = member.id == id and change.address or member.address
      after[#after + 1] = { id = member.id, address = address, role = role }
    end
  end
  if not found and change then
    after[#after + 1] = { id = id, address = change.address, role = change.role or "voter" }
  end
  table.sort(after, function(a, b) return a.id < b.id end)
  for _, member in ipairs(after) do
    if member.role ~= "reader" then voters = voters + 1 end
  end
  return after, voters
end

-- Calls `request` to change the cluster membership, and returns the new list of members. With `dry_run`, changes
-- nothing and returns the list that would result. `change` is nil if the member is to be removed.
local function change_members(node, id, change, dry_run, request)
  local members <const> = expect(node:http():cluster()).members
  if not dry_run then
    expect(request(node:http()))
    return expect(node:http():cluster()).members
  end
  local after <const>, voters = preview(members, id, change)
  local majority <const> = voters // 2 + 1
  for _, member in ipairs(after) do
    member.note = ("the cluster needs at least %d of %d voters to be running"):format(majority, voters)
  end
  return after
end

function own.cluster(node)
  return expect(node:http():cluster()).members
end

own["cluster.add"] = function(node, id, address, options)
  options = options or {}
  local member <const> = { id = id, address = address, role = options.role }
  return change_members(node, id, member, options.dry_run, function(http) return http:add_member(member) end)
end

own["cluster.set"] = function(node, id, options)
  options = options or {}
  local change <const> = { address = options.address, role = options.role }
  return change_members(node, id, change, options.dry_run, function(http) return http:update_member(id, change) end)
end

own["cluster.remove"] = function(node, id, options)
  return change_members(node, id, nil, options and options.dry_run, function(http) return http:remove_member(id) end)
end

-- ---- tokens ----

own["token.list"] = function(node)
  return expect(node:http():tokens()).tokens
end

local function secret_of(reply, kind, text)
  expect(reply, kind, text)
  return { id = reply.id, secret = reply.secret }
end

own["token.create"] = function(node, id, what)
  return secret_of(node:http():create_token(merged({ id = id }, what)))
end

own["token.reset"] = function(node, id)
  return secret_of(node:http():create_token { id = id, admin = true, remove_others = true })
end

own["token.rotate"] = function(node, id, what)
  return secret_of(node:http():rotate_token(id, what))
end

own["token.remove"] = function(node, id)
  expect(node:http():remove_token(id))
  return expect(node:http():tokens()).tokens
end

own["log.tail"] = function(node, what)
  what = what or {}
  return table.concat(admin_commands.tail(expect(node:call "log.tail"), what.grep, what.lines or TAIL_LINES), "\n")
end

-- ---- listings that can be cut ----

-- Each function receives the packed results of a command, and its arguments. It returns a name for the listing and, if
-- the listing is cut, a note for the user. The next page of a listing has the same name, and so replaces the note.
local cuts <const> = {}

cuts["kv.scan"] = function(results, what)
  local prefix <const> = type(what) == "table" and what.prefix or type(what) == "string" and what or ""
  local after <const> = results[2]
  return prefix, after and ("the list is cut after %d keys; raise limit, or continue with kv.scan { prefix = %s, "
    .. "after = %s }"):format(#results[1], render.lua_string(tostring(prefix)), render.lua_string(after))
end

cuts["lease.get"] = function(results, number)
  local lease <const> = results[1]
  return number, lease and lease.keys_count > #lease.keys
    and ("the list has only the first %d of %d keys"):format(#lease.keys, lease.keys_count)
end

cuts["raft.log"] = function(results, _, to)
  local last <const> = results[1][LOG_ENTRIES_MAX]
  return "", last and last.index ~= tonumber(to)
    and ("the list is cut after %d entries; continue with raft.log(%d)"):format(LOG_ENTRIES_MAX, last.index + 1)
end

function cuts.sessions(results, prefix)
  return prefix or "", #results[1] >= admin_commands.CLIENTS_MAX
    and ("the list is cut after %d clients; give a longer prefix"):format(admin_commands.CLIENTS_MAX)
end

-- ---- functions ----

local function reason(why)
  local text <const> = mistake.text_of(why) or tostring(why):gsub("^[^%s:]*lua/kvserver/[^%s:]+%.lua:%d+: ", "")
  return text:match "^bad argument #%d+ to '.-' %((.*)%)$" or text
end

local function in_order(result, columns)
  if type(result) ~= "table" or not columns or getmetatable(result) then return result end
  for _, record in ipairs(result) do setmetatable(record, { columns = columns }) end
  return setmetatable(result, { columns = columns })
end

-- Returns a function that runs a command. The function raises errors with the source position of its caller.
local function bind(node, session, row)
  local run <const> = own[row.name] or function(_, ...) return expect(node:call(row.name, ...)) end
  local known <const> = admin_commands.by_name[row.name] -- nil for a command of a newer node, which checks it
  local function act(...)
    local problem <const> = known and signature.problem(known.takes, ...)
    if problem then error(problem, 0) end
    if row.shows then return run(node, session, ...) end
    if not cuts[row.name] then return run(node, ...) end
    local results <const> = table.pack(run(node, ...))
    local name <const>, note <const> = cuts[row.name](results, ...)
    session.cuts[row.name .. " " .. name] = note and { note = row.name .. ": " .. note, results = results } or nil
    return table.unpack(results, 1, results.n)
  end
  local function finish(start_ns, ok, result, ...)
    session.waited_ms = session.waited_ms + (uv.hrtime() - start_ns) / 1e6
    if not ok then error(("%s: %s"):format(row.name, reason(result)), 3) end
    if row.prints then return session:print(result) end
    return in_order(result, row.columns), ...
  end
  return function(...)
    if row.writes and not session.rw then error(("%s: %s"):format(row.name, M.READ_ONLY), 2) end
    local results <const> = table.pack(finish(uv.hrtime(), pcall(act, ...)))
    return table.unpack(results, 1, results.n) -- a tail call of `finish` would give errors the wrong position
  end
end

--- Returns the commands of a node.
-- @param node the connection to the node (see kvserver.tools.console.node)
-- @tparam table session the session of the console. This module uses these fields:
--   - `rw`: true if commands that write are allowed
--   - `waited_ms`: each command adds its duration to this field
--   - `cuts`: a command adds { note =, results = } to this table if it returns an incomplete list
--   - `print`, `show`, `style`: for output
-- @treturn table name -> function. A command such as "raft.log" is the function `log` in the table `raft`
function M.of(node, session)
  local functions <const> = {}
  for _, row in ipairs(node.commands) do
    local command <const> = bind(node, session, row)
    local group <const>, name = row.name:match "^([%w_]+)%.([%w_]+)$"
    if group then
      local found <const> = functions[group]
      if type(found) ~= "table" then -- a group can also be a command, such as "config" with "config.set"
        functions[group] = setmetatable({}, { __call = found and function(_, ...) return found(...) end })
      end
      functions[group][name] = command
    else
      functions[row.name] = command
    end
  end
  functions.eval = released.eval(functions)
  return functions
end

return M
