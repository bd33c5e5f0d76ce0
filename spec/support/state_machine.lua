--- Compares the state machine with a model in plain Lua, and generates random commands for both.

local assert = require "luassert"
local kvsm = require "native.kvsm"

local M = {}

--- Creates a real state machine.
-- @tparam[opt] table options options for the state machine (see native.kvsm)
-- @return the state machine
-- @return a function that applies a command at the next index and returns its result
function M.open(options)
  local sm <const> = kvsm.new(options)
  return sm, function(command) return sm:apply(sm:stats().last_applied + 1, command) end
end

--- The maximum number of clients in the dedupe table of the model. It is small, so that clients are often evicted.
M.CLIENTS_MAX = 20

local CAS_FAILED <const> = "the current value differs from the expected value"
local CONDITION_FAILED <const> =
  "the condition is false; `modified` is the current version of the key (0: the key does not exist)"

local TXN_FAILED <const> = "a condition is false; `condition` is its position in `if`, and `modified` is " ..
  "the current version of its key (0: the key does not exist)"

local Model = {}
Model.__index = Model

--- Returns an empty model. Each entry is {value =, created =, modified =, lease =, is_guest =}. `leases` maps the
-- number of a lease to {deadline =, ttl_ms =, ends_with_keys =}, and `now` is the cluster time.
function M.new_model()
  return setmetatable({ entries = {}, clients = {}, last_applied = 0, leases = {}, now = 0, level = 1 }, Model)
end

local function delete(entries, key)
  local was = entries[key] ~= nil
  entries[key] = nil
  return was and 1 or 0
end

-- Returns whether a lease has a key that is not a guest.
local function has_own_key(model, id)
  for _, entry in pairs(model.entries) do if entry.lease == id and not entry.is_guest then return true end end
  return false
end

local function put(model, index, key, value, lease)
  local old <const> = model.entries[key] or { created = index }
  local entry <const> = { value = value, created = old.created, modified = index, lease = lease }
  if old.lease == lease then
    entry.is_guest = old.is_guest
  elseif lease and model.level >= 4 then
    entry.is_guest = model.leases[lease].ends_with_keys and has_own_key(model, lease)
  end
  model.entries[key] = entry
  if not old.lease or old.is_guest or has_own_key(model, old.lease) then return end
  for _, guest in pairs(model.entries) do -- guests survive if the key of their lease is overwritten
    if guest.lease == old.lease then model.leases[old.lease].ends_with_keys = nil end
  end
end

local LEASE_FURTHER <const>, LEASE_STEP <const> = 1 << 52, 1 << 17
local LEASE_NOT_FOUND <const> = {
  ok = false, err_code = "lease_not_found", err_msg = "lease: does not exist; it may have expired or been released",
}

-- Returns whether all leases that `writes` refer to exist.
local function have_leases(model, writes)
  for _, write in ipairs(writes) do if write.lease and not model.leases[write.lease] then return false end end
  return true
end

-- Returns the lease of a write. If the write has a TTL, grants a new lease first. `granted.count` is the number of
-- leases that the command has granted so far.
local function lease_of(model, index, write, granted)
  if not write.ttl_ms then return write.lease end
  granted.count = granted.count + 1
  local id <const> = granted.count == 1 and index or LEASE_FURTHER + index * LEASE_STEP + granted.count
  model.leases[id] = { deadline = model.now + write.ttl_ms, ttl_ms = write.ttl_ms, ends_with_keys = true }
  return id
end

-- Adds the lease of a key to a result.
local function with_lease(model, result, key)
  local entry <const> = model.entries[key]
  result.lease = entry and entry.lease
  result.expires_in_ms = result.lease and math.max(0, model.leases[result.lease].deadline - model.now)
  if result.expires_in_ms == 0 then result.expires_in_ms = nil end
  return result
end

-- Ends a lease and deletes its keys. Returns the number of deleted keys.
local function end_lease(model, id)
  local count = 0
  for key, entry in pairs(model.entries) do
    if entry.lease == id then
      model.entries[key] = nil
      count = count + 1
    end
  end
  model.leases[id] = nil
  return count
end

-- Ends the leases that have lost all keys except their guests.
local function end_empty_leases(model)
  for id, lease in pairs(model.leases) do
    if lease.ends_with_keys and not has_own_key(model, id) then end_lease(model, id) end
  end
end

-- Evaluates a condition of a transaction. Returns the result, and the `modified` index of the condition's key.
local function is_true(entries, condition)
  local entry <const> = entries[condition.key]
  local modified <const>, created <const> = entry and entry.modified or 0, entry and entry.created or 0
  if condition.exists ~= nil then return condition.exists == (entry ~= nil), modified end
  if condition.modified then return condition.modified == modified, modified end
  if condition.created then return condition.created == created, modified end
  return entry ~= nil and entry.value == condition.value, modified
end

local function operate(model, operation, index, granted)
  local entries <const> = model.entries
  if operation.put then
    put(model, index, operation.put, operation.value, lease_of(model, index, operation, granted))
    return with_lease(model, { modified = index }, operation.put)
  end
  if operation.delete then return { deleted = delete(entries, operation.delete) } end
  local entry <const> = entries[operation.get] or { modified = 0 }
  return with_lease(model, { value = entry.value, modified = entry.modified }, operation.get)
end

local execute <const> = {
  txn = function(entries, command, index, model)
    local branch, results = command["then"], {}
    for at, condition in ipairs(command["if"] or {}) do
      local holds <const>, modified <const> = is_true(entries, condition)
      if not holds and not command["else"] then
        return {
          ok = false, err_code = "condition_failed", err_msg = TXN_FAILED, condition = at - 1, modified = modified,
        }
      end
      if not holds then branch = command["else"] break end
    end
    if not have_leases(model, branch or {}) then return LEASE_NOT_FOUND end
    local granted <const> = { count = 0 }
    for at, operation in ipairs(branch or {}) do results[at] = operate(model, operation, index, granted) end
    return { ok = true, succeeded = branch ~= command["else"], modified = index, results = results }
  end,
  put = function(_, command, index, model)
    put(model, index, command.key, command.value, lease_of(model, index, command, { count = 0 }))
    return with_lease(model, { ok = true, modified = index }, command.key)
  end,
  delete = function(entries, command)
    return { ok = true, deleted = delete(entries, command.key) }
  end,
  cas = function(entries, command, index, model)
    local current <const> = entries[command.key]
    if (current and current.value or "") ~= command.expected then
      return { ok = false, err_code = "cas_failed", err_msg = CAS_FAILED }
    end
    put(model, index, command.key, command.value)
    return { ok = true, modified = index }
  end,
  mput = function(_, command, index, model)
    for _, entry in ipairs(command.entries) do put(model, index, entry.key, entry.value) end
    return { ok = true }
  end,
  mdelete = function(entries, command)
    local deleted = 0
    for _, key in ipairs(command.keys) do deleted = deleted + delete(entries, key) end
    return { ok = true, deleted = deleted }
  end,
}

-- Returns the keys with this prefix, in byte order.
local function keys_of(entries, prefix)
  local keys <const> = {}
  for key in pairs(entries) do if key:sub(1, #prefix) == prefix then keys[#keys + 1] = key end end
  table.sort(keys)
  return keys
end

function execute.delete_prefix(entries, command)
  local keys <const> = keys_of(entries, command.prefix)
  local deleted <const> = math.min(#keys, command.limit)
  for at = 1, deleted do entries[keys[at]] = nil end
  return { ok = true, deleted = deleted, more = #keys > deleted }
end

function execute.mput_leased(_, command, index, model)
  local granted <const> = { count = 0 }
  if not have_leases(model, command.entries) then return LEASE_NOT_FOUND end
  for _, entry in ipairs(command.entries) do
    put(model, index, entry.key, entry.value, lease_of(model, index, entry, granted))
  end
  return { ok = true }
end

function execute.lease(_, command, index, model)
  model.leases[index] = { deadline = model.now + command.ttl_ms, ttl_ms = command.ttl_ms }
  return { ok = true, lease = index, ttl_ms = command.ttl_ms }
end

function execute.renew(_, command, _, model)
  local lease <const> = model.leases[command.lease]
  if not lease then return LEASE_NOT_FOUND end
  lease.deadline = model.now + lease.ttl_ms
  return { ok = true, lease = command.lease, ttl_ms = lease.ttl_ms }
end

function execute.release(_, command, _, model)
  if not model.leases[command.lease] then return LEASE_NOT_FOUND end
  return { ok = true, deleted = end_lease(model, command.lease) }
end

function execute.level(_, command, _, model)
  model.level = math.max(model.level, command.level)
  return { ok = true }
end

function execute.time(_, command, _, model)
  model.now = model.now + command.elapsed_ms
  for id, lease in pairs(model.leases) do if lease.deadline < model.now then end_lease(model, id) end end
  return { ok = true }
end

local function forget_oldest(clients)
  local count, oldest = 0, nil
  for id, record in pairs(clients) do
    count = count + 1
    if not oldest or record.index < clients[oldest].index then oldest = id end
  end
  if count > M.CLIENTS_MAX then clients[oldest] = nil end
end

-- Returns the error of a command whose condition is false, or nil if the condition is true or missing.
local function check_condition(entries, command)
  local modified <const> = entries[command.key] and entries[command.key].modified or 0
  if command.if_exists and modified > 0 or command.if_modified == modified then return nil end
  if not command.if_exists and not command.if_modified then return nil end
  return { ok = false, err_code = "condition_failed", err_msg = CONDITION_FAILED, modified = modified }
end

--- Applies a command to the model. The parameters and the result are the same as for sm:apply.
function Model:apply(index, command)
  self.last_applied = index
  local once = command.client_id and command.client_id ~= "" and command.seq and command.seq ~= 0
  local record = once and self.clients[command.client_id]
  if record and record.seq >= command.seq then
    local result = {}
    for field, value in pairs(record.result) do result[field] = value end
    result.replay = record.seq == command.seq and "same" or "older"
    -- A real client reuses a seq only to retry the same command, but here the second command can differ from the first.
    -- The replayed result of a transaction always contains `modified`. Any other result contains this field only if the
    -- first command wrote a key and the second command is a put or a cas.
    local is_write <const> = (command.op == "put" or command.op == "cas") and not result.deleted and not result.ttl_ms
    if result.succeeded ~= nil then
      result.modified, result.results = record.index, nil
      return result
    end
    if result.ok then result.modified = result.replay == "same" and is_write and record.index or nil end
    return result
  end
  local result = command.op == "put" and not have_leases(self, { command }) and LEASE_NOT_FOUND
    or check_condition(self.entries, command) or execute[command.op](self.entries, command, index, self)
  end_empty_leases(self)
  if once and result ~= LEASE_NOT_FOUND then
    self.clients[command.client_id] = { seq = command.seq, index = index, result = result }
    forget_oldest(self.clients)
  end
  return result
end

function Model:copy()
  local copy = M.new_model()
  copy.last_applied = self.last_applied
  for key, value in pairs(self.entries) do copy.entries[key] = value end
  for id, record in pairs(self.clients) do copy.clients[id] = record end
  return copy
end

--- Applies recorded changes to the entries of an earlier state, and returns the new entries.
-- @param entries the entries of a model
-- @param records a result of sm:changes
function M.follow(entries, records)
  local new <const> = {}
  for key, entry in pairs(entries) do new[key] = entry end
  for _, record in ipairs(records) do
    for _, change in ipairs(record) do
      new[change.key] = change.value
        and { value = change.value, created = change.created, modified = record.index } or nil
    end
  end
  return new
end

--- Asserts that the state machine and the model have the same entries, versions and clients.
function M.assert_agrees(model, sm)
  local entries, keys_count, clients_count = {}, 0, 0
  for _, entry in ipairs((sm:scan { limit = math.maxinteger })) do
    local value <const>, created <const>, modified <const> = sm:get(entry.key)
    assert.same({ entry.value, entry.created, entry.modified }, { value, created, modified })
    entries[entry.key] = { value = value, created = created, modified = modified }
  end
  assert.same(model.entries, entries)
  for _ in pairs(model.entries) do keys_count = keys_count + 1 end
  for id, record in pairs(model.clients) do
    assert.equal(record.seq, sm:last_seen(id))
    clients_count = clients_count + 1
  end
  local stats = sm:stats()
  assert.same({ model.last_applied, keys_count, clients_count }, { stats.last_applied, stats.keys, stats.clients })
end

local function random_key(random)
  return random.pick { "k", "key-", "ä", "\1\n\"" } .. random.int(250)
end

local function random_value(random)
  return random.chance(50) and tostring(random.int(3)) or random.bytes(random.int(0, 40))
end

-- Adds a condition to some commands. About half of the version conditions use the key's current version.
local function with_condition(random, command, entries)
  if random.chance(10) then
    command.if_exists = true
  elseif random.chance(20) then
    local entry <const> = entries[command.key]
    command.if_modified = random.chance(50) and (entry and entry.modified or 0) or random.int(0, 100)
  end
  return command
end

local function random_condition(random, entries)
  local key <const> = random_key(random)
  local entry <const> = entries[key] or { modified = 0, created = 0, value = "" }
  return random.pick {
    { key = key, exists = random.chance(30) },
    { key = key, modified = random.chance(80) and entry.modified or random.int(100) },
    { key = key, created = random.chance(80) and entry.created or random.int(100) },
    { key = key, value = random.chance(80) and entry.value or random_value(random) },
  }
end

local function random_operations(random)
  local list, key = {}, nil
  for at = 1, random.int(0, 6) do
    key = key and random.chance(30) and key or random_key(random)
    list[at] = random.pick { { put = key, value = random_value(random) }, { delete = key }, { get = key } }
  end
  return list
end

local make <const> = {
  txn = function(random, entries)
    local conditions <const> = { random_condition(random, entries) }
    for at = 2, random.int(3) do conditions[at] = random_condition(random, entries) end
    return {
      ["if"] = conditions, ["then"] = random_operations(random),
      ["else"] = random.chance(60) and random_operations(random) or nil,
    }
  end,
  put = function(random, entries)
    return with_condition(random, { key = random_key(random), value = random_value(random) }, entries)
  end,
  delete = function(random, entries) return with_condition(random, { key = random_key(random) }, entries) end,
  cas = function(random)
    return { key = random_key(random), expected = random.pick { "", "1", "2" }, value = random_value(random) }
  end,
  mput = function(random)
    local entries = {}
    for at = 1, random.int(5) do entries[at] = { key = random_key(random), value = random_value(random) } end
    return { entries = entries }
  end,
  delete_prefix = function(random)
    return { prefix = random.pick { random_key(random), "k1", "key-2", "ä", "x", "" }, limit = random.int(1, 20) }
  end,
  mdelete = function(random)
    local keys = {}
    for at = 1, random.int(8) do keys[at] = random_key(random) end
    return { keys = keys }
  end,
}

--- Returns a valid random command. Clients often send the same seq again.
-- @param random the generator of spec.support.seeded
-- @param entries the entries of the model; they are used to generate conditions that are true
function M.random_command(random, entries)
  local op = random.pick { "put", "put", "delete", "cas", "mput", "mdelete", "delete_prefix", "txn", "txn" }
  local command = make[op](random, entries)
  command.op = op
  if random.chance(60) then
    command.client_id = random.pick { "c", "\0", "client \"x\"", "ö" } .. random.int(12)
    command.seq = random.chance(90) and random.int(30) or random.int(0, math.maxinteger)
  end
  return command
end

return M
