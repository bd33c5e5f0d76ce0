--- A sample of each operation of the log (src/types/operations.c), for the specs that walk this table.
--
--     for row, sample in operations.each() do ... end
--
-- A sample has these fields:
--   command    the command as a table, without `op`. It succeeds on the state that M.PREPARATION makes.
--   request    the request line and the body with which a client causes the operation; LEASE and SESSION stand for ids.
--              Or `no_request`, which says why there is none.
--   kvctl      the verb of kvctl for the operation. Or `no_kvctl`, which says why there is none.
local etcd_txn = require "spec.support.etcd_txn"
local members = require "native.members"
local native = require "native.operations"
local types = require "native.types"

local M = {}

local LEASE <const>, SESSION <const> = 2, "11111111-2222-3333-4444-555555555555"
local MEMBER <const> = {
  id = "n1", host = "::1", port = 7001, number = 1, start = 0, version = 0, level = 1, role = "voter",
}
local ONLY_LEADERS <const> = "only leaders propose it"
local FOR_CONSUL <const> = "it serves the clients of Consul"
local FOR_ETCD <const> = "it serves the clients of etcd"

local function session(id)
  return { session = id, ttl_ms = 10000, delay_ms = 5000, deletes_keys = false, name = "s", node = "n1", ttl = "10s" }
end

local function with_op(name, command)
  local copy <const> = { op = name }
  for field, value in pairs(command) do copy[field] = value end
  return copy
end

--- The commands that make a state with the newest level, the key "k", a lease, and a session that holds a lock.
M.PREPARATION = {
  { op = "level", level = types.command_level },
  { op = "lease", ttl_ms = 60000 },
  { op = "put", key = "k", value = "5" },
  with_op("session_create", session(SESSION)),
  { op = "consul_txn", ops = { { verb = "lock", key = "lock", session = SESSION } } },
  { op = "time", elapsed_ms = 100 },
}

--- Maps the name of each operation to its sample.
M.SAMPLES = {
  put = { command = { key = "k", value = "v" }, request = { "PUT /kv/k", '{"value":"v"}' }, kvctl = "put" },
  delete = { command = { key = "k" }, request = { "DELETE /kv/k" }, kvctl = "del" },
  cas = {
    command = { key = "k", expected = "5", value = "v" },
    request = { "POST /kv/cas", '{"key":"k","expected":"5","value":"v"}' }, kvctl = "cas",
  },
  add = {
    command = { key = "k", by = 2, min = -9, max = 9, ttl_ms = 500 },
    request = { "POST /kv/add", '{"key":"k","by":2}' }, kvctl = "add",
  },
  mput = {
    command = { entries = { { key = "k", value = "v" }, { key = "l", value = "\xff" } } },
    request = { "POST /kv/mput", '{"entries":[{"key":"k","value":"v"}]}' }, kvctl = "import",
  },
  mput_leased = {
    command = { entries = { { key = "k", value = "v", lease = LEASE }, { key = "l", value = "" } } },
    request = { "POST /kv/mput", '{"entries":[{"key":"k","value":"v","lease":LEASE}]}' },
    no_kvctl = "its entries are a list of tables; the console has kv.mput",
  },
  mdelete = {
    command = { keys = { "k", "l" } }, request = { "POST /kv/mdelete", '{"keys":["k"]}' },
    no_kvctl = "del takes one key or a prefix; the console has kv.mdelete",
  },
  delete_prefix = { command = { prefix = "k", limit = 10 }, request = { "DELETE /kv?prefix=k" }, kvctl = "del" },
  txn = {
    command = { ["if"] = {}, ["then"] = { { put = "k", value = "v" }, { get = "l" } }, ["else"] = {} },
    request = { "POST /txn", '{"then":[{"put":"k","value":"v"}]}' },
    kvctl = "txn",
  },
  lease = { command = { ttl_ms = 500 }, request = { "POST /leases", '{"ttl_ms":60000}' }, kvctl = "lease grant" },
  renew = { command = { lease = LEASE }, request = { "POST /leases/LEASE/renew" }, kvctl = "lease renew" },
  release = { command = { lease = LEASE }, request = { "DELETE /leases/LEASE" }, kvctl = "lease release" },
  tokens = {
    command = { if_modified = 0, value = "" }, request = { "POST /tokens", '{"id":"t","admin":true}' },
    kvctl = "token create",
  },
  members = {
    command = { value = members.encode { cluster = 1, MEMBER } }, kvctl = "member add",
    no_request = "its requests need a second node; see spec/integration/members_spec.lua",
  },
  level = { command = { level = 2 }, no_request = ONLY_LEADERS, no_kvctl = ONLY_LEADERS },
  time = { command = { elapsed_ms = 100 }, no_request = ONLY_LEADERS, no_kvctl = ONLY_LEADERS },
  consul_txn = {
    command = { ops = { { verb = "set", key = "k", value = "v", flags = 7 } } }, request = { "PUT /v1/kv/k", "v" },
    no_kvctl = FOR_CONSUL,
  },
  session_create = {
    command = session "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa", request = { "PUT /v1/session/create", '{"TTL":"1h"}' },
    no_kvctl = FOR_CONSUL,
  },
  session_renew = {
    command = { session = SESSION }, request = { "PUT /v1/session/renew/SESSION" }, no_kvctl = FOR_CONSUL,
  },
  session_destroy = {
    command = { session = SESSION }, request = { "PUT /v1/session/destroy/SESSION" }, no_kvctl = FOR_CONSUL,
  },
  etcd_txn = {
    command = etcd_txn { { put = "k", value = "v" } }, request = { "POST /v3/kv/put", '{"key":"aw==","value":"dg=="}' },
    no_kvctl = FOR_ETCD,
  },
  unique_lease = {
    command = { ttl_ms = 10000 }, request = { "POST /v3/lease/grant", '{"TTL":10}' }, no_kvctl = FOR_ETCD,
  },
  chosen_lease = {
    command = { lease = 1 << 52, ttl_ms = 10000 },
    request = { "POST /v3/lease/grant", '{"TTL":10,"ID":4503599627370496}' }, no_kvctl = FOR_ETCD,
  },
  compact = { command = { mark = 3 }, request = { "POST /v3/kv/compaction", '{"revision":2}' }, no_kvctl = FOR_ETCD },
  forget = { command = { mark = 3 }, no_request = ONLY_LEADERS, no_kvctl = ONLY_LEADERS },
}

--- Iterates over the rows of the table, and their samples. Raises an error if a row has no sample.
-- @treturn function returns a row (see spec/native/operations.c) and its sample
function M.each()
  local at = 0
  return function()
    at = at + 1
    local row <const> = native.rows[at]
    if not row then return nil end
    return row, M.SAMPLES[row.name] or error("spec/support/operations.lua has no sample of the operation " .. row.name)
  end
end

--- Returns a new table with the sample command of an operation. It has a client_id if the operation can have one.
-- @tparam table row
-- @treturn table
function M.command(row)
  local command <const> = with_op(row.name, M.SAMPLES[row.name].command)
  command.client_id, command.seq = row.has_no_client and "" or "c", row.has_no_client and 0 or 1
  return command
end

return M
