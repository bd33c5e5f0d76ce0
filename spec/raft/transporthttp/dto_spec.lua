local effort = require "spec.support.effort"
local json = require "kvserver.json"
local raft = require "native.raft"
local raftrpc = require "native.raftrpc"
local rpc = require "spec.raft.transporthttp.rpc"
local seeded = require "spec.support.seeded"
local strict_json = require "native.strict_json"
local types = require "native.types"

local cluster <const> = rpc.cluster "n1"
local SESSION <const> = "01234567-89ab-cdef-0123-456789abcdef"

-- Returns a random value for a field that can have any value, such as a round.
local function any_number(random)
  return random.pick { 0, 1, -1, math.mininteger, random.int(0) }
end

-- Returns a random value for a field that must not be negative, such as a term.
local function natural_number(random)
  return random.pick { 0, 1, math.maxinteger, random.int(0) & math.maxinteger }
end

local ANY_NUMBER <const> = { round = true, id = true, to_start = true, founders = true, outdated_start = true }

-- Returns a message of this type with random fields.
local function random_message(random, kind)
  local message = { type = kind, from = random.int(3), to = random.int(3), term = natural_number(random),
    start = any_number(random) }
  local names = {}
  for name in pairs(rpc.messages[kind]) do names[#names + 1] = name end
  table.sort(names) -- with a fixed order, a seed always yields the same message
  for _, name in ipairs(names) do
    local sample = rpc.messages[kind][name]
    if message[name] == nil then
      if name == "port" or type(sample) == "string" then
        message[name] = sample
      elseif math.type(sample) then
        message[name] = (ANY_NUMBER[name] and any_number or natural_number)(random)
      else
        message[name] = random.chance(50)
      end
    end
  end
  if kind == "append" then
    message.prev_index, message.prev_term, message.term = random.int(0, 9), 0, math.maxinteger
  elseif kind == "append_reply" and message.success then
    message.conflict_index, message.conflict_term = 0, 0
  elseif kind == "install" then
    message.index, message.snapshot_term = random.int(99), random.int(99)
    message.term, message.offset = message.snapshot_term + random.int(0, 9), random.int(0, 1 << 60)
  end
  return message
end

local function random_lease_command(random)
  local function lease() return random.int(1, math.maxinteger) end
  return random.pick {
    { op = "time", elapsed_ms = random.int(0, 1000) },
    { op = "lease", ttl_ms = 500 + random.int(999), client_id = "c", seq = 3 },
    { op = "renew", lease = lease() },
    { op = "add", key = "k", by = -random.int(999), max = 5, ttl_ms = random.pick { 0, 500 } },
    { op = "txn", ["then"] = { { add = "k", by = 2, ttl_ms = 500 } } },
    { op = "release", lease = lease() },
    { op = "delete_prefix", prefix = random.pick { "", "a/\u{e9}" }, limit = random.int(10000) },
    { op = "put", key = "k", value = "\xff", lease = lease(), if_exists = random.chance(50) },
    { op = "put", key = "k", value = "v", ttl_ms = 500, if_modified = random.int(9) },
    { op = "consul_txn", ops = { { verb = "cas", key = "k", value = "\xff", flags = -1, index = 7 } } },
    { op = "session_create", session = SESSION, ttl_ms = 10000, delay_ms = 1, deletes_keys = true, name = "a",
      node = "n1", ttl = "10s" },
    { op = random.pick { "session_renew", "session_destroy" }, session = SESSION },
    { op = "mput_leased", entries = {
      { key = "a", value = "\xff", ttl_ms = 500 }, { key = "b", value = "", lease = lease() },
      { key = "c", value = "" },
    } },
    { op = "txn", ["then"] = {
      { put = "a", value = "\xff", ttl_ms = 500 }, { put = "b", value = "", lease = lease() },
    } },
  }
end

local function random_command(random)
  if random.chance(30) then return random_lease_command(random) end
  local op = random.pick { "put", "delete", "cas", "mput", "mdelete" }
  local key = function() return random.pick { "k", "ключ", "\"\\\n", "\u{10FFFF}" } .. random.int(99) end
  local bytes = function() return random.bytes(random.int(0, 40)) end
  local command = { op = op, client_id = random.pick { "", "c", "\u{e9}" }, seq = natural_number(random) }
  if op == "mput" then
    command.entries = {}
    for i = 1, random.int(4) do command.entries[i] = { key = key(), value = bytes() } end
  elseif op == "mdelete" then
    command.keys = {}
    for i = 1, random.int(4) do command.keys[i] = key() end
  else
    command.key, command.value, command.expected = key(), bytes(), bytes()
    local condition <const> = op ~= "cas" and random.int(4)
    if condition == 1 then command.if_exists = true end
    if condition == 2 then command.if_modified = natural_number(random) end
  end
  return command
end

local function random_entries(random)
  local entries, term = {}, random.int(3)
  for i = 1, random.int(0, 6) do
    term = term + random.int(0, 1)
    entries[i] = { term = term, command = random.chance(80) and random_command(random) or nil }
  end
  return raft.encode_entries(entries)
end

local function random_payload(random, message)
  if message.type == "append" then return random_entries(random) end
  if message.type == "install" then return random.bytes(random.int(message.done and 0 or 1, 300)) end
  return nil
end

local function round_trip(format, message, entries)
  local body = raftrpc.encode(format, cluster, message, entries)
  local got, got_entries = raftrpc.decode(format, cluster, message.type, body)
  assert.is_table(got, got_entries)
  rpc.assert_complete(got)
  rpc.assert_message(message, got)
  assert.equal(entries or "", got_entries)
end

local function refuses(format, type, body)
  local message, text = raftrpc.decode(format, cluster, type, body)
  assert.is_nil(message)
  return text
end

for _, format in ipairs { "json", "binary" } do
  describe(("the %s format of Raft messages"):format(format), function()
    for _, type in ipairs(rpc.types) do
      it(("preserves every field of %s"):format(type), function()
        round_trip(format, rpc.messages[type], rpc.payloads[type])
      end)
    end

    it("preserves random messages and entries", seeded.run(function(random)
      for _ = 1, effort.choose(25, 100) do
        for _, type in ipairs(rpc.types) do
          local message = random_message(random, type)
          round_trip(format, message, random_payload(random, message))
        end
      end
    end))

    it("preserves the commands for levels, tokens and compaction", function()
      round_trip(format, rpc.messages.append, raft.encode_entries {
        { term = 2, command = { op = "level", level = 3 } },
        { term = 2, command = { op = "tokens", if_modified = 0, value = "" } },
        { term = 2, command = { op = "tokens", if_modified = 9, value = "", client_id = "c", seq = 1 } },
        { term = 2, command = { op = "compact", mark = 1 << 60 } },
      })
    end)

    it("accepts an entry with the index 2^63-1, and refuses a later one", function()
      local message <const> = { type = "append", from = 1, to = 2, term = 1, prev_index = math.maxinteger - 1 }
      round_trip(format, message, raft.encode_entries { { term = 1 } })
      local body <const> = raftrpc.encode(format, cluster, message, raft.encode_entries { { term = 1 }, { term = 1 } })
      assert.matches("index: ", refuses(format, "append", body))
    end)

    it("refuses entries whose terms decrease or exceed the sender's term", function()
      local message = rpc.messages.append
      local falling = raft.encode_entries { { term = 3 }, { term = 2 } }
      local body = raftrpc.encode(format, cluster, message, falling)
      assert.matches("^entries%[1%]%.term: ", refuses(format, "append", body))
      local high = raft.encode_entries { { term = 7 } }
      assert.matches("^term: ", refuses(format, "append", raftrpc.encode(format, cluster, message, high)))
    end)

    it("refuses a snapshot piece with an impossible index, term, offset or size", function()
      local function refusal(fields, piece)
        local message = { type = "install", from = 1, to = 2, term = 5, index = 9, snapshot_term = 4, done = false }
        for name, value in pairs(fields) do message[name] = value end
        return refuses(format, "install", raftrpc.encode(format, cluster, message, piece or "piece"))
      end
      assert.equal("last_included_index: must not be 0", refusal { index = 0 })
      assert.equal("last_included_term: must not be 0", refusal { snapshot_term = 0 })
      assert.equal("term: must not be lower than last_included_term", refusal { snapshot_term = 6 })
      assert.equal("offset: offset + length of data must be at most 2^63-1", refusal { offset = math.maxinteger - 4 })
      assert.equal("data: must not be empty, except in the last piece", refusal({}, ""))
      assert.equal("data: must have at most 4194304 bytes", refusal({}, ("x"):rep(4194305)))
      assert.matches("^last_included_index: ", refusal { index = -1 })
      assert.matches("^offset: ", refusal { offset = -1 })
    end)

    it("accepts the largest possible snapshot piece, and an empty last piece", function()
      round_trip(format, rpc.messages.install, "")
      local message = { type = "install", from = 1, to = 2, term = 5, index = 9, snapshot_term = 5, offset = 1 << 40 }
      round_trip(format, message, ("\0\xff"):rep(1 << 21))
    end)

    it("refuses a `hello` message with an address to which clients could not be redirected", function()
      for name, value in pairs { port = 0, host = "" } do
        local message <const> = setmetatable({ [name] = value }, { __index = rpc.messages.hello })
        assert.is_nil((raftrpc.decode(format, cluster, "hello", raftrpc.encode(format, cluster, message))))
      end
      for _, host in ipairs { "a b", "a\r\nX: y", "a/b", "user@host", "[::1" } do
        local message <const> = setmetatable({ host = host }, { __index = rpc.messages.hello })
        assert.equal("id, host, port: expected a node id, a host name or address, and a port from 1 to 65535",
          refuses(format, "hello", raftrpc.encode(format, cluster, message)))
      end
    end)
  end)
end

describe("the binary format of Raft messages", function()
  it("refuses a message that is truncated or has a flipped bit", function()
    for _, type in ipairs(rpc.types) do
      local message = rpc.messages[type]
      local body = raftrpc.encode("binary", cluster, message, rpc.payloads[type])
      for length = 0, #body - 1 do refuses("binary", type, body:sub(1, length)) end
      refuses("binary", type, body .. "\0")
      for at = 1, #body do
        for bit = 0, 7 do
          local flipped = string.char(body:byte(at) ~ 1 << bit)
          refuses("binary", type, body:sub(1, at - 1) .. flipped .. body:sub(at + 1))
        end
      end
    end
  end)

  it("refuses a message with a correct checksum that is too short, too long or of another version", function()
    local function with_checksum(rest) return ("<i8"):pack(tonumber(types.hash_hex(rest):sub(17), 16)) .. rest end
    for _, type in ipairs(rpc.types) do
      local body <const> = raftrpc.encode("binary", cluster, rpc.messages[type], rpc.payloads[type])
      assert.equal(body, with_checksum(body:sub(9)))
      for last = 8, #body - 1 do refuses("binary", type, with_checksum(body:sub(9, last))) end
      refuses("binary", type, with_checksum(body:sub(9) .. "\0"))
      assert.matches("^body: the version must be", refuses("binary", type, with_checksum("\255" .. body:sub(10))))
    end
  end)

  it("refuses a message that arrives on the route of a different message type", function()
    local body = raftrpc.encode("binary", cluster, rpc.messages.vote)
    assert.equal("body: the message type does not belong to this path", refuses("binary", "read", body))
  end)

  it("refuses random bytes", seeded.run(function(random)
    for _ = 1, 1000 do refuses("binary", "append", random.bytes(random.int(0, 200))) end
  end))

  it("keeps newer flags in the byte of `differs`, so that older versions can decode a message without them", function()
    for flags = 0, 7 do
      local message <const> = { type = "append", from = 1, to = 2, term = 1 }
      message.differs, message.blocked, message.crowded = flags & 1 > 0, flags & 2 > 0, flags & 4 > 0
      local body <const> = raftrpc.encode("binary", cluster, message)
      assert.same({ 87, flags }, { #body, body:byte(-5) })
      local decoded <const> = raftrpc.decode("binary", cluster, "append", body)
      assert.same({ message.differs, message.blocked, message.crowded },
        { decoded.differs, decoded.blocked or false, decoded.crowded or false })
    end
  end)

  it("carries the limits of a member in a successful reply of the released size", function()
    local body <const> = raftrpc.encode("binary", cluster, { type = "append_reply", from = 2, to = 1, term = 1,
      success = true, quota = 0x23456789abc, memory = 1 << 50, disk = 0x3edcba98765 })
    local decoded <const> = raftrpc.decode("binary", cluster, "append_reply", body)
    assert.same({ 116, 0x23456789abc, (1 << 42) - 1, 0x3edcba98765, 0, 0 },
      { #body, decoded.quota, decoded.memory, decoded.disk, decoded.conflict_index, decoded.conflict_term })
  end)

  it("keeps newer flags in the byte of `disk_full`, so that older versions can decode a reply without them", function()
    local names <const> = { "disk_full", "unfit", "misses_leader", "could_replace" }
    for flags = 0, 15 do
      local message <const> = { type = "append_reply", from = 2, to = 1, term = 1, success = true }
      for i, name in ipairs(names) do message[name] = flags >> i - 1 & 1 > 0 end
      local body <const> = raftrpc.encode("binary", cluster, message)
      assert.same({ 116, flags }, { #body, body:byte(-17) })
      local decoded <const> = raftrpc.decode("binary", cluster, "append_reply", body)
      for _, name in ipairs(names) do assert.equal(message[name], decoded[name] or false, name) end
    end
  end)

  it("contains a snapshot piece unchanged", function()
    local body = raftrpc.encode("binary", cluster, rpc.messages.install, rpc.piece)
    assert.equal(("<s4"):pack(rpc.piece), body:sub(-#rpc.piece - 4))
  end)

  it("contains entries in the format of the log", function()
    local body = raftrpc.encode("binary", cluster, rpc.messages.append, rpc.entries)
    assert.equal(rpc.entries, body:sub(-#rpc.entries))
  end)
end)

describe("the JSON format of Raft messages", function()
  local function append(fields, entries)
    local dto = { term = 3, leader_id = "n1", prev_log_index = 4, prev_log_term = 1, leader_commit = 2,
      entries = entries and json.array(entries) }
    for name, value in pairs(fields or {}) do dto[name] = value ~= "absent" and value or nil end
    return json.encode(dto)
  end

  local function entry(fields)
    local command = { op = "put", key = "k", value = "v" }
    for name, value in pairs(fields or {}) do command[name] = value ~= "absent" and value or nil end
    return { index = 5, term = 2, cmd = command }
  end

  it("uses the documented field names", function()
    local dto = strict_json.decode(raftrpc.encode("json", rpc.cluster("n1", { n1 = 7001 }), rpc.messages.append,
      rpc.entries))
    assert.same({ 6, "n1", 7, 1, 4 },
      { dto.term, dto.leader_id, dto.prev_log_index, dto.prev_log_term, dto.leader_commit })
    assert.same({ index = 8, term = 2, cmd = json.null }, dto.entries[1])
    assert.same({ index = 9, term = 2,
      cmd = { client_id = "c1", seq = math.maxinteger, op = "put", key = "k", value_base64 = "AP8iXA==" } },
      dto.entries[2])
    assert.same({ "a", "b" }, { table.unpack(dto.entries[7].cmd.keys) })
    assert.matches("^%x%x%x%x%x%x%x%x%x%x%x%x%x%x%x%x$", dto.cluster)
    local vote = strict_json.decode(raftrpc.encode("json", cluster, rpc.messages.vote))
    assert.equal("n1", vote.candidate_id)
    assert.same({ true, 23 }, { vote.pre_vote, vote.last_log_term })
  end)

  it("accepts messages without the optional fields", function()
    local message = assert(raftrpc.decode("json", cluster, "append", append()))
    assert.same({ 3, 0, 0 }, { message.term, message.start, message.round })
    assert(raftrpc.decode("json", cluster, "vote",
      '{"term":1,"candidate_id":"n2","last_log_index":0,"last_log_term":0}'))
    assert(raftrpc.decode("json", cluster, "read", '{"node_id":"n2","id":18446744073709551615}'))
    assert(raftrpc.decode("json", cluster, "timeout_now", '{"term":1,"leader_id":"n2"}'))
  end)

  it("ignores unknown fields, including nested ones", function()
    local message = assert(raftrpc.decode("json", cluster, "vote",
      '{"x":{"term":[9,{"y":null}]},"term":1,"entries":[7],"candidate_id":"n2","last_log_index":0,"last_log_term":0}'))
    assert.equal(1, message.term)
  end)

  it("refuses a command with two lists, or with a value that its operation cannot decode", function()
    local lists <const> = entry { op = "mdelete", keys = { "a" }, entries = { { key = "b", value = "" } } }
    assert.matches("mutually exclusive", refuses("json", "append", append({}, { lists })))
    for _, op in ipairs { "members", "tokens", "txn", "add", "consul_txn", "etcd_txn", "session_create" } do
      local command <const> = entry { op = op, if_modified = op == "tokens" and 0 or nil }
      assert.matches("^entries%[0%]%.cmd%.", refuses("json", "append", append({}, { command })))
    end
  end)

  it("refuses a host that is too long or contains a zero byte", function()
    for _, host in ipairs { ("h"):rep(256), "h\\u0000h" } do
      local body <const> = raftrpc.encode("json", cluster, rpc.messages.hello):gsub("10%.0%.0%.1", host)
      assert.matches("^host: expected a host name or address of at most", refuses("json", "hello", body))
    end
  end)

  it("treats null as an empty list of entries", function()
    local body = '{"term":3,"leader_id":"n1","prev_log_index":4,"prev_log_term":1,"leader_commit":2,"entries":null}'
    assert(raftrpc.decode("json", cluster, "append", body))
  end)

  it("contains a snapshot piece in base64, with the documented field names", function()
    local body = strict_json.decode(raftrpc.encode("json", cluster, rpc.messages.install, "a\0\xff\n"))
    assert.same({ 75, "n1", math.maxinteger, 74, "YQD/Cg==", true },
      { body.term, body.leader_id, body.last_included_index, body.last_included_term, body.data, body.done })
    local reply = strict_json.decode(raftrpc.encode("json", cluster, rpc.messages.install_reply))
    assert.same({ 81, 83, 84, math.maxinteger, false },
      { reply.term, reply.last_included_index, reply.last_included_term, reply.offset, reply.done })
  end)

  it("accepts a snapshot piece without the optional fields, and treats a missing offset as 0", function()
    local message, piece = raftrpc.decode("json", cluster, "install",
      '{"term":3,"leader_id":"n1","last_included_index":9,"last_included_term":2,"data":"aGk=","done":true}')
    assert.same({ 3, 9, 2, 0, true },
      { message.term, message.index, message.snapshot_term, message.offset, message.done })
    assert.equal("hi", piece)
  end)

  local pieces_refused <const> = {
    { "data: missing, expected a string", "data", nil },
    { "data: expected a base64 string, got null", "data", "null" },
    { "data: expected a base64 string, got a number", "data", "5" },
    { "data: expected a base64 string, got an array", "data", "[1]" },
    { "data: expected base64 (RFC 4648, padded)", "data", '"aGk"' },
    { "data: expected base64 (RFC 4648, padded)", "data", '"aGk=="' },
    { "data: expected base64 (RFC 4648, padded)", "data", '"aGl="' },
    { "data: expected base64 (RFC 4648, padded)", "data", '"aG k="' },
    { "data: expected base64 (RFC 4648, padded)", "data", '"aGk=\\n"' },
    { "data: expected base64 (RFC 4648, padded)", "data", '"a-_="' },
    { "data: expected base64 (RFC 4648, padded)", "data", '"\\u00e4\\u00e4"' },
    { "last_included_index: missing, expected a number", "last_included_index", nil },
    { "last_included_term: missing, expected a number", "last_included_term", nil },
    { "done: missing, expected a boolean", "done", nil },
    { "done: expected a boolean, got a number", "done", "1" },
    { "offset: expected an integer from 0 to 9223372036854775807", "offset", "-1" },
    { "offset: expected a number, got a string", "offset", '"0"' },
    { "leader_id: missing, expected a string", "leader_id", nil },
  }
  for _, case in ipairs(pieces_refused) do
    it(("refuses a snapshot piece if %s is %s"):format(case[2], case[3] or "missing"), function()
      local fields = { term = "3", leader_id = '"n1"', last_included_index = "9", last_included_term = "2",
        offset = "0", data = '"aGk="', done = "true" }
      fields[case[2]] = case[3]
      local parts = {}
      for name, value in pairs(fields) do parts[#parts + 1] = ('"%s":%s'):format(name, value) end
      assert.equal(case[1], refuses("json", "install", "{" .. table.concat(parts, ",") .. "}"))
    end)
  end

  local refused <const> = {
    { "term: missing, expected a number", { term = "absent" } },
    { "leader_id: missing, expected a string", { leader_id = "absent" } },
    { "leader_commit: missing, expected a number", { leader_commit = "absent" } },
    { "term: expected a number, got a string", { term = "3" } },
    { "term: expected an integer from 0 to 9223372036854775807", { term = -1 } },
    { "term: expected an integer from 0 to 9223372036854775807", { term = 1.5 } },
    { "leader_id: expected a string, got a number", { leader_id = 1 } },
    { "leader_id: expected a node id", { leader_id = "" } },
    { "leader_id: expected a node id", { leader_id = "n 1" } },
    { "leader_id: expected a node id", { leader_id = ("n"):rep(64) } },
    { "cluster: expected 16 hex digits in lower case", { cluster = "0123456789ABCDEF" } },
    { "to: expected a number, got a string", { to = "n2" } },
    { "round: expected a number, got an object", { round = { x = 1 } } },
    { "entries: expected an array, got a string", { entries = "[]" } },
    { "entries[0]: expected an object, got a number", {}, { 5 } },
    { "entries[0].index: missing, expected a number", {}, { { term = 2, cmd = json.null } } },
    { "entries[0].term: missing, expected a number", {}, { { index = 5, cmd = json.null } } },
    { "entries[0].cmd: missing, expected an object", {}, { { index = 5, term = 2 } } },
    { "entries[0].cmd: expected an object, got a string", {}, { { index = 5, term = 2, cmd = "put" } } },
    { "entries[0].index: must be prev_log_index + 1", { prev_log_index = 5 }, { entry() } },
    { "entries[1].index: must be the previous entry's index + 1", {}, { entry(), entry() } },
    { "entries[0].cmd.op: missing, expected a string", {}, { entry { op = "absent" } } },
    { "entries[0].cmd.op: expected the name of an operation, such as put, delete or mput", {},
      { entry { op = "PUT" } } },
    { "entries[0].cmd.key: missing, expected a string", {}, { entry { key = "absent" } } },
    { "entries[0].cmd.key: must not be empty", {}, { entry { key = "" } } },
    { "entries[0].cmd.value: missing, expected a string (or value_base64)", {}, { entry { value = "absent" } } },
    { "entries[0].cmd.expected: missing, expected a string (or expected_base64)", {}, { entry { op = "cas" } } },
    { "entries[0].cmd.entries: missing, expected an array", {}, { entry { op = "mput" } } },
    { "entries[0].cmd.keys: missing, expected an array", {}, { entry { op = "mdelete" } } },
    { "entries[0].cmd.keys[0]: expected a string, got a number", {}, { entry { op = "mdelete", keys = { 1 } } } },
    { "entries[0].cmd.entries[0].key: missing, expected a string", {},
      { entry { op = "mput", entries = { { value = "" } } } } },
    { "entries[0].cmd.entries[0].value: missing, expected a string (or value_base64)", {},
      { entry { op = "mput", entries = { { key = "k" } } } } },
    { "entries[0].cmd.keys: must not be empty", {},
      { entry { op = "mdelete", keys = json.array {} } } },
    { "entries[0].cmd.value_base64: expected base64 (RFC 4648, padded)", {},
      { entry { value = "absent", value_base64 = "AA" } } },
    { "entries[0].cmd.value_base64: value and value_base64 are mutually exclusive", {},
      { entry { value_base64 = "AA==" } } },
    { "entries[0].cmd.seq: expected an integer from 0 to 9223372036854775807", {}, { entry { seq = -1 } } },
  }
  for _, case in ipairs(refused) do
    it(("refuses an invalid AppendEntries with the message '%s'"):format(case[1]), function()
      assert.equal(case[1], refuses("json", "append", append(case[2], case[3])))
    end)
  end

  it("refuses a body that is not a single JSON object", function()
    assert.equal("body: expected an object, got an array", refuses("json", "vote", "[]"))
    assert.equal("body: expected an object, got a number", refuses("json", "vote", "1"))
    local vote <const> = '{"term":1,"candidate_id":"n1","last_log_index":0,"last_log_term":0}'
    for _, text in ipairs { "", "{", vote .. "x", '{"term":1,"term":1}', "{\"a\":\"\xff\"}", '{"a":"\\ud800"}' } do
      assert.matches("^line %d+, column %d+: ", refuses("json", "vote", text))
    end
  end)

  it("refuses a truncated message", function()
    local body = raftrpc.encode("json", cluster, rpc.messages.append, rpc.entries)
    for length = 0, #body - 1 do refuses("json", "append", body:sub(1, length)) end
  end)
end)
