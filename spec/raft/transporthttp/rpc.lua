--- Sample messages of all types, and HTTP transports that send these messages.
--
--     local b <close> = rpc.serve("n2")                   -- node n2 of a cluster of three
--     local a <close> = rpc.serve("n1", { n2 = b:port() })
--     a:send(rpc.messages.append, rpc.entries)
--     local received = rpc.take(b)
local assert = require "luassert"
local raft = require "native.raft"
local raftrpc = require "native.raftrpc"
local task = require "kvserver.task"

local M = {}

M.TIMEOUT_MS = 10000

--- Returns the configuration of a cluster of n1, n2 and n3.
-- @tparam string self id of the node that uses the configuration
-- @tparam[opt] {[string]=integer} ports port of each node
function M.cluster(self, ports)
  local members = {}
  for i, id in ipairs { "n1", "n2", "n3" } do members[i] = { id = id, port = ports and ports[id] } end
  return raftrpc.cluster(members, self)
end

--- Starts a transport, by default on a free port.
-- @tparam string self id of the node that owns the transport
-- @tparam[opt] {[string]=integer} ports ports of the nodes that the transport sends to
-- @tparam[opt] table options options of raftrpc.transport
function M.serve(self, ports, options)
  return raftrpc.transport(M.cluster(self, ports), options or {})
end

--- Waits for the next event of a transport, and returns it.
function M.take(transport)
  return assert(task.wait_until(function() return transport:take() end, M.TIMEOUT_MS))
end

--- Encoded entries: a no-op and several kinds of commands. The first entry has the index 8.
M.entries = raft.encode_entries {
  { term = 2 },
  { term = 2, command = { op = "put", client_id = "c1", seq = 9223372036854775807, key = "k", value = "\0\xff\"\\" } },
  { term = 2, command = { op = "put", key = "ключ", value = "" } },
  { term = 3, command = { op = "delete", key = "k" } },
  { term = 3, command = { op = "cas", client_id = "c", seq = 1, key = "k", expected = "\xfe", value = "v" } },
  { term = 3, command = { op = "mput", entries = { { key = "a", value = "1" }, { key = "b", value = "\x80" } } } },
  { term = 5, command = { op = "mdelete", keys = { "a", "b" } } },
  { term = 5, command = { op = "txn", ["if"] = { { key = "a", value = "\xff" } }, ["then"] = { { get = "b" } } } },
  { term = 5, command = { op = "txn", ["then"] = { { put = "b", value = "1" }, { delete = "c" } }, ["else"] = {} } },
}

--- A snapshot piece that contains each byte value once.
M.piece = ""
for byte = 0, 255 do M.piece = M.piece .. string.char(byte) end

local BIG <const> = 9223372036854775807

--- One message of each type, from n1 to n2. Most fields have different values, so that a mix-up is detected.
M.messages = {
  append = { type = "append", from = 1, to = 2, term = 6, start = -1, prev_index = 7, prev_term = 1, commit_index = 4,
    round = -3, differs = true },
  append_reply = { type = "append_reply", from = 1, to = 2, term = BIG, start = 11, success = false, match_index = 12,
    received_index = 17, prev_index = 13, conflict_index = 14, conflict_term = 15, round = -16, disk_full = true,
    digest_index = 18, digest = -19 },
  vote = { type = "vote", from = 1, to = 2, term = BIG, start = 21, pre = true, transfer = false, last_index = BIG,
    last_term = 23, founders = -24 },
  vote_reply = { type = "vote_reply", from = 1, to = 2, term = 31, start = 32, pre = false, granted = true,
    vote_term = 33 },
  timeout_now = { type = "timeout_now", from = 1, to = 2, term = 41, start = 42 },
  read = { type = "read", from = 1, to = 2, term = 51, start = -52, id = -53 },
  read_reply = { type = "read_reply", from = 1, to = 2, term = 61, start = 62, id = -63, to_start = 64, ok = true,
    index = BIG },
  install = { type = "install", from = 1, to = 2, term = 75, start = -72, index = BIG, snapshot_term = 74,
    offset = BIG - 256, done = true },
  install_reply = { type = "install_reply", from = 1, to = 2, term = 81, start = 82, index = 83, snapshot_term = 84,
    offset = BIG, done = false },
  hello = { type = "hello", from = 1, to = 2, term = 91, start = 92, id = "n1", host = "10.0.0.1", port = 93,
    version = 0, level = 0, outdated_start = -94, removed_index = 0 },
  identity = { type = "identity", from = 1, to = 2, term = 95, start = 96, id = "n1", host = "fe80::1", port = 65535,
    version = BIG, level = 98, outdated_start = 97, removed_index = BIG },
}

--- Maps a message type to the payload (entries or a snapshot piece) of the sample message in M.messages.
M.payloads = { append = M.entries, install = M.piece }

--- The message types, in a fixed order.
M.types = {
  "append", "append_reply", "vote", "vote_reply", "timeout_now", "read", "read_reply", "install", "install_reply",
  "hello", "identity",
}

--- Checks that a message has the fields of `expected`.
function M.assert_message(expected, got)
  for name, value in pairs(expected) do assert.equal(value, got[name], name) end
end

local only_outgoing <const> = { after_sync = true, after_entries = true, cluster = true }

--- Fails if a decoded message has a field that is missing from the sample of the same type in M.messages. This way, a
-- new field cannot remain untested.
function M.assert_complete(got)
  for name in pairs(got) do
    assert.is_true(only_outgoing[name] or M.messages[got.type][name] ~= nil, name)
  end
end

return M
