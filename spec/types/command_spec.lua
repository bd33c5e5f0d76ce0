-- Tests the binary encoding of the state machine's commands, and the validation rules that do not depend on options.

local seeded = require "spec.support.seeded"
local types = require "native.types"
local virtual_time = require "spec.support.virtual_time"

local limits <const> = types.limits

local NEW <const> = math.mininteger -- LEASE_NEW
local OPS <const> = { put = 1, delete = 2, cas = 3, mput = 4, mdelete = 5, txn = 9 }

local function pack_txn(command)
  local parts = {}
  local function add(part, type, index, key, value)
    parts[#parts + 1] = ("<BBi8s4s4"):pack(part, type, index or 0, key, value or "")
  end
  for _, condition in ipairs(command["if"]) do
    local type <const> = condition.exists and 1 or condition.modified and 2 or condition.created and 3 or 4
    add(0, type, condition.modified or condition.created, condition.key, condition.value)
  end
  for part, name in ipairs { "then", "else" } do
    for _, operation in ipairs(command[name] or {}) do
      local type <const> = operation.put and 0 or operation.delete and 1 or 2
      add(part, type, 0, operation.put or operation.delete or operation.get, operation.value)
    end
  end
  return ("<BI4"):pack(command["else"] and 1 or 0, #parts) .. table.concat(parts)
end

-- Maps commands to their encodings without the version byte. Contains delete_prefix and the commands that use leases.
local leases <const> = {
  [{ op = "time", client_id = "", seq = 0, elapsed_ms = 1000 }] = ("<BI2i8 I4"):pack(10, 0, 0, 1000),
  [{ op = "lease", client_id = "c", seq = 7, ttl_ms = 500 }] = ("<BI2i8 c1 i8"):pack(11, 1, 7, "c", 500),
  [{ op = "renew", client_id = "", seq = 0, lease = 9 }] = ("<BI2i8 i8"):pack(12, 0, 0, 9),
  [{ op = "delete_prefix", client_id = "", seq = 0, prefix = "a/", limit = 9 }] =
    ("<BI2i8 I4s4"):pack(16, 0, 0, 9, "a/"),
  [{ op = "release", client_id = "", seq = 0, lease = 9 }] = ("<BI2i8 i8"):pack(13, 0, 0, 9),
  [{ op = "mput_leased", client_id = "", seq = 0,
    entries = {
      { key = "a", value = "1", ttl_ms = 500 }, { key = "b", value = "", lease = 9 }, { key = "c", value = "" },
    },
  }] = ("<BI2i8 i8I4 i8s4s4 i8s4s4 i8s4s4"):pack(18, 0, 0, 0, 3, NEW + 500, "a", "1", 9, "b", "", 0, "c", ""),
  [{ op = "txn", client_id = "", seq = 0, ["if"] = {},
    ["then"] = { { put = "a", value = "1", ttl_ms = 500 }, { put = "b", value = "", lease = 9 } },
  }] = ("<BI2i8 BI4 BBi8s4s4 BBi8s4s4"):pack(9, 0, 0, 2, 2, 1, 0, NEW + 500, "a", "1", 1, 0, 9, "b", ""),
  [{ op = "put", client_id = "", seq = 0, key = "k", value = "v", ttl_ms = 500 }] =
    ("<BI2i8 Bi8i8i8 s4s4"):pack(15, 0, 0, 0, 0, 0, 500, "k", "v"),
  [{ op = "put", client_id = "", seq = 0, key = "k", value = "v", lease = 9, if_modified = 3 }] =
    ("<BI2i8 Bi8i8i8 s4s4"):pack(15, 0, 0, 2, 3, 9, 0, "k", "v"),
  [{ op = "put", client_id = "", seq = 0, key = "k", value = "v", lease = 9, if_exists = true }] =
    ("<BI2i8 Bi8i8i8 s4s4"):pack(15, 0, 0, 1, 0, 9, 0, "k", "v"),
}

-- Encodes a command with string.pack, in the format that types/command.h documents.
local function pack(command, version)
  local has_condition <const> = command.if_exists or command.if_modified
  local parts = { ("<BB"):pack(version or 1, has_condition and 8 or OPS[command.op]) }
  local client_id = command.client_id or ""
  parts[2] = ("<I2i8"):pack(#client_id, command.seq or 0) .. client_id
  if has_condition then
    parts[3] = ("<Bi8B"):pack(command.if_exists and 1 or 2, command.if_modified or 0, OPS[command.op])
  end
  local function operand(bytes) parts[#parts + 1] = ("<s4"):pack(bytes) end
  if command.op == "mput" or command.op == "mdelete" then
    local items = command.entries or command.keys
    parts[#parts + 1] = ("<I4"):pack(#items)
    for _, item in ipairs(items) do
      operand(item.key or item)
      if command.op == "mput" then operand(item.value) end
    end
  elseif command.op == "txn" then
    parts[#parts + 1] = pack_txn(command)
  else
    operand(command.key)
    if command.op == "cas" then operand(command.expected) end
    if command.op ~= "delete" then operand(command.value) end
  end
  return table.concat(parts)
end

local commands <const> = {
  ["a put"] = { op = "put", client_id = "c1", seq = 1, key = "k", value = "v" },
  ["a put of a value that is not UTF-8"] = { op = "put", client_id = "", seq = 0, key = "k/é", value = "\0\xff\n" },
  ["a put of an empty value"] = { op = "put", client_id = "c", seq = math.maxinteger, key = "k", value = "" },
  ["a delete"] = { op = "delete", client_id = "c1", seq = 258, key = "key" },
  ["a put of a missing key"] = { op = "put", client_id = "c1", seq = 1, key = "k", value = "v", if_modified = 0 },
  ["a put of an existing key"] = { op = "put", client_id = "", seq = 0, key = "k", value = "", if_exists = true },
  ["a delete of one version"] = { op = "delete", client_id = "c1", seq = 2, key = "k", if_modified = math.maxinteger },
  ["a cas"] = { op = "cas", client_id = "c1", seq = 3, key = "k", expected = "old", value = "new" },
  ["a cas with empty values"] = { op = "cas", client_id = "", seq = 0, key = "k", expected = "", value = "" },
  ["an mput"] = {
    op = "mput", client_id = "c1", seq = 4, entries = { { key = "a", value = "1" }, { key = "b", value = "" } },
  },
  ["an mdelete"] = { op = "mdelete", client_id = "c1", seq = 5, keys = { "a", "b", "a" } },
  ["a transaction"] = {
    op = "txn", client_id = "c1", seq = 6,
    ["if"] = {
      { key = "a", exists = true }, { key = "a", modified = 17 }, { key = "b", modified = 0 },
      { key = "c", created = math.maxinteger }, { key = "d", value = "\xff" }, { key = "e", value = "" },
    },
    ["then"] = { { put = "a", value = "1" }, { get = "b" }, { delete = "b" }, { put = "c", value = "" } },
    ["else"] = { { get = "a" } },
  },
  ["a transaction with an empty else"] = {
    op = "txn", client_id = "", seq = 0, ["if"] = { { key = "a", exists = true } }, ["then"] = {}, ["else"] = {},
  },
  ["a transaction without conditions"] = {
    op = "txn", client_id = "", seq = 0, ["if"] = {}, ["then"] = { { put = "a", value = "1" } },
  },
  ["a client id at its limit"] = {
    op = "put", client_id = ("c"):rep(limits.client_id_bytes_max), seq = 1, key = "k", value = "v",
  },
  ["a key at its limit"] = { op = "delete", client_id = "", seq = 0, key = ("k"):rep(limits.key_bytes_cap) },
}

describe("a command", function()
  for name, command in pairs(commands) do
    it("is encoded as documented: " .. name, function()
      assert.equal(pack(command), types.encode_command(command))
    end)

    it("is decoded to the same command: " .. name, function()
      assert.same(command, types.decode_command(types.encode_command(command)))
    end)
  end

  it("that uses leases is encoded as documented, and decoded to the same command", function()
    for command, expected in pairs(leases) do
      local bytes <const> = types.encode_command(command)
      assert.equal("\1" .. expected, bytes, command.op)
      assert.same(command, types.decode_command(bytes))
      for len = 0, #bytes - 1 do assert.is_nil((types.decode_command(bytes:sub(1, len)))) end
      assert.is_nil((types.decode_command(bytes .. "\0")))
    end
  end)

  it("with a token is encoded as documented, and decoded to the same command", function()
    local command <const> = { op = "renew", client_id = "c", seq = 7, token = 5, is_admin = true, lease = 9 }
    local function encoding(token, is_admin) return ("<BBI2i8 c1 i8B i8"):pack(2, 12, 1, 7, "c", token, is_admin, 9) end
    assert.equal(encoding(5, 1), types.encode_command(command))
    assert.same(command, types.decode_command(encoding(5, 1)))
    for _, bytes in ipairs { encoding(0, 0), encoding(-1, 0), encoding(5, 2) } do
      assert.is_nil((types.decode_command(bytes)))
    end
  end)

  it("has a head of version 3 if it has a fingerprint", function()
    local function encoding(token, flags, hash)
      return ("<BBI2i8 c1 i8Bi8 i8"):pack(3, 12, 1, 1, "c", token, flags, hash, 9)
    end
    local command <const> = { op = "renew", client_id = "c", seq = 1, lease = 9, fingerprint = 7 }
    assert.equal(encoding(0, 0, 7), types.encode_command(command))
    command.token, command.is_admin, command.is_idempotency_key = 5, true, true
    assert.equal(encoding(5, 3, 7), types.encode_command(command))
    for _, bytes in ipairs { encoding(0, 1, 7), encoding(5, 4, 7), encoding(5, 0, 0), encoding(5, 0, -1) } do
      assert.is_nil((types.decode_command(bytes)))
    end
  end)

  it("needs no client id and no seq", function()
    local bytes = types.encode_command { op = "delete", key = "k" }
    assert.same({ op = "delete", client_id = "", seq = 0, key = "k" }, types.decode_command(bytes))
  end)
end)

describe("decode_command", function()
  local function refuses(bytes, what)
    local command, message = types.decode_command(bytes)
    if command ~= nil or message ~= "expected an encoded command" then error("not refused: " .. what, 2) end
  end

  it("refuses truncated commands and trailing bytes", function()
    for name, command in pairs(commands) do
      local bytes = types.encode_command(command)
      for len = 0, math.min(#bytes - 1, 400) do
        refuses(bytes:sub(1, len), ("%s, truncated to %d bytes"):format(name, len))
      end
      for _, tail in ipairs { "\0", "x", ("\0"):rep(4), ("\0"):rep(8), bytes } do
        refuses(bytes .. tail, ("%s, followed by %d more bytes"):format(name, #tail))
      end
    end
  end)

  it("refuses other versions and unknown operations", function()
    local bytes = types.encode_command(commands["a put"])
    for byte = 0, 255 do
      if byte ~= 1 then refuses(string.char(byte) .. bytes:sub(2), "version " .. byte) end
      local op <const> = byte & 127 -- without the flag for binary keys
      if op < 1 or op > 5 then refuses(bytes:sub(1, 1) .. string.char(byte) .. bytes:sub(3), "op " .. byte) end
    end
  end)

  it("refuses counts and lengths that do not match the input", function()
    local put = ("<BBI2i8"):pack(1, 1, 0, 0)
    refuses(put .. ("<I4"):pack(0xffffffff) .. "k", "a key of 4 GiB")
    refuses(put .. ("<s4I4"):pack("k", 0xffffffff), "a value of 4 GiB")
    refuses(("<BBI2i8"):pack(1, 1, 0xffff, 0) .. ("<s4s4"):pack("k", "v"), "a client id that is missing")
    local mdelete = ("<BBI2i8"):pack(1, 5, 0, 0)
    refuses(mdelete .. ("<I4s4"):pack(2, "a"), "a count of 2 before one key")
    refuses(mdelete .. ("<I4s4s4"):pack(1, "a", "b"), "a count of 1 before two keys")
    refuses(mdelete .. ("<I4"):pack(0xffffffff), "a count of 2^32-1 without keys")
    refuses(("<BBI2i8"):pack(1, 4, 0, 0) .. ("<I4s4"):pack(1, "a"), "an entry without its value")
  end)

  it("refuses unknown conditions, and conditions on operations other than put and delete", function()
    local function conditional(type, modified, op)
      return ("<BBI2i8"):pack(1, 8, 0, 0) .. ("<Bi8B"):pack(type, modified, op) .. ("<s4s4s4"):pack("k", "", "")
    end
    for type = 0, 3 do refuses(conditional(type, 0, 3), "a cas with the condition " .. type) end
    for op = 0, 255 do
      if op ~= 1 and op ~= 2 then refuses(conditional(2, 0, op), "the operation " .. op) end
    end
    local function delete(type, modified) return conditional(type, modified, 2):sub(1, -9) end
    assert.is_table(types.decode_command(delete(1, 0)))
    refuses(delete(1, 5), "an existing key with a version")
    refuses(delete(0, 0), "the condition 0")
    refuses(delete(3, 0), "the condition 3")
  end)

  it("refuses a transaction with unknown parts, conditions or operations", function()
    local function txn(part, type, index, value)
      local flags <const> = part > 0 and index ~= 0 and 3 or 1
      return ("<BBI2i8BI4"):pack(1, 9, 0, 0, flags, 1) .. ("<BBi8s4s4"):pack(part, type, index, "k", value)
    end
    local valid <const> = { [0] = { [1] = true, [2] = true, [3] = true, [4] = true }, { [0] = true, true, true } }
    valid[2] = valid[1]
    for part = 0, 255 do
      for type = 0, 6 do
        local is_valid <const> = (valid[part] or {})[type] or false
        assert.equal(is_valid, types.decode_command(txn(part, type, 0, "")) ~= nil)
        local takes_value <const> = part == 0 and type == 4 or part > 0 and type == 0
        assert.equal(is_valid and takes_value, types.decode_command(txn(part, type, 0, "v")) ~= nil)
        local takes_index <const> = part == 0 and (type == 2 or type == 3) or part > 0 and part < 3 and type == 0
        assert.equal(is_valid and takes_index, types.decode_command(txn(part, type, 1, "")) ~= nil)
      end
    end
    refuses(txn(0, 2, -1, ""), "an index above 2^63-1")
    local function gets(has_else, ...)
      local items <const> = {}
      for at, part in ipairs { ... } do items[at] = ("<BBi8s4s4"):pack(part, part == 0 and 1 or 2, 0, "k", "") end
      return ("<BBI2i8BI4"):pack(1, 9, 0, 0, has_else, #items) .. table.concat(items)
    end
    assert.is_table(types.decode_command(gets(1, 0, 0, 1, 1, 2)))
    assert.is_table(types.decode_command(gets(0, 0, 1)))
    refuses(gets(1, 1, 0), "a condition after an operation")
    refuses(gets(1, 2, 1), "`else` before `then`")
    refuses(gets(0, 1, 2), "an operation of a missing `else`")
    refuses(gets(2, 1), "the flag of leases, without a lease")
    refuses(gets(4, 1), "an unknown flag")
  end)

  it("refuses bytes with a flipped bit, unless they are the exact encoding of a valid command", seeded.run(function()
    local all <const> = {}
    for name, command in pairs(commands) do all[name] = command end
    for command in pairs(leases) do all[command.op .. " with a lease"] = command end
    for name, command in pairs(all) do
      local bytes = types.encode_command(command)
      local bits = math.min(#bytes, 64) * 8
      for _ = 1, 500 do
        local at, bit = math.random(bits // 8), math.random(0, 7)
        local flipped = bytes:sub(1, at - 1) .. string.char(bytes:byte(at) ~ (1 << bit)) .. bytes:sub(at + 1)
        local read = types.decode_command(flipped)
        if read and types.validate_command(read) and types.encode_command(read) ~= flipped then
          error(("%s, byte %d, bit %d: the decoder accepts another encoding"):format(name, at, bit))
        end
      end
    end
  end))

  it("returns a random command unchanged after encoding and decoding", seeded.run(function()
    local function text(from) return ("k"):rep(math.random(from, 30)) .. math.random(1000) end
    for _ = 1, 2000 do
      local command = { op = ({ "put", "delete", "cas", "mput", "mdelete" })[math.random(5)],
        client_id = ("c"):rep(math.random(0, 20)), seq = math.random(0) & math.maxinteger }
      if command.op == "mput" then
        command.entries = {}
        for i = 1, math.random(20) do command.entries[i] = { key = text(0), value = text(0) } end
      elseif command.op == "mdelete" then
        command.keys = {}
        for i = 1, math.random(20) do command.keys[i] = text(0) end
      else
        command.key = text(0)
        if command.op ~= "delete" then command.value = text(0) end
        if command.op == "cas" then command.expected = text(0) end
        local condition <const> = command.op ~= "cas" and math.random(3)
        if condition == 1 then command.if_exists = true end
        if condition == 2 then command.if_modified = math.random(0) & math.maxinteger end
      end
      local bytes = assert(types.encode_command(command))
      assert.equal(pack(command), bytes)
      assert.equal(bytes, types.encode_command(types.decode_command(bytes)))
    end
  end))
end)

describe("validate_command", function()
  local function batch(count)
    local keys = {}
    for i = 1, count do keys[i] = "k" end
    return keys
  end

  local function gets(count)
    local list <const> = {}
    for i = 1, count do list[i] = { get = "k" } end
    return list
  end

  local refused <const> = {
    { { op = "put", key = "", value = "v" }, "key: must not be empty" },
    { { op = "put", key = ("k"):rep(limits.key_bytes_cap + 1), value = "v" }, "key: longer than 65535 bytes" },
    { { op = "put", key = "k\xff", value = "v" }, "key: not valid UTF-8" },
    { { op = "put", key = "k\0", value = "v" }, "key: must not contain NUL" },
    { { op = "put", key = "\0\xff", value = "v" }, "key: must not contain NUL" },
    { { op = "delete", key = "" }, "key: must not be empty" },
    { { op = "cas", key = "", expected = "", value = "" }, "key: must not be empty" },
    { { op = "put", key = "k", value = ("v"):rep(limits.value_bytes_cap + 1) }, "value: longer than 16777215 bytes" },
    { { op = "cas", key = "k", value = "", expected = ("v"):rep(limits.value_bytes_cap + 1) },
      "expected: longer than 16777215 bytes" },
    { { op = "delete", key = "k", client_id = ("c"):rep(257) }, "client_id: longer than 256 bytes" },
    { { op = "delete", key = "k", client_id = "\xc3" }, "client_id: not valid UTF-8" },
    { { op = "delete", key = "k", seq = -1 }, "seq: more than 9223372036854775807" },
    { { op = "delete", key = "k", if_modified = -1 }, "if_modified: more than 9223372036854775807" },
    { { op = "put", key = "k", value = "", lease = 3, ttl_ms = 500 },
      "lease: lease and ttl_ms are mutually exclusive" },
    { { op = "put", key = ("k"):rep(65528), value = "", lease = 3 },
      "key: a key with a lease is longer than 65527 bytes" },
    { { op = "mput_leased", entries = { { key = ("k"):rep(65528), value = "", lease = 3 } } },
      "entries: a key with a lease is longer than 65527 bytes" },
    { { op = "mput_leased", entries = { { key = "k", value = "", ttl_ms = 499 } } },
      "entries: a ttl_ms is not in the range from 500 to 315360000000 (10 years)" },
    { { op = "txn", ["then"] = { { put = "k", value = "", ttl_ms = 315360000001 } } },
      "txn: a ttl_ms is not in the range from 500 to 315360000000 (10 years)" },
    { { op = "txn", ["then"] = { { put = ("k"):rep(65528), value = "", ttl_ms = 500 } } },
      "txn: a key with a lease is longer than 65527 bytes" },
    { { op = "lease", ttl_ms = 499 }, "ttl_ms: expected 500 to 315360000000 (10 years)" },
    { { op = "time", elapsed_ms = 1001 }, "elapsed_ms: more than 1000" },
    { { op = "mput", entries = {} }, "entries: must not be empty" },
    { { op = "mdelete", keys = {} }, "keys: must not be empty" },
    { { op = "mput", entries = { { key = "a", value = "" }, { key = "", value = "" } } },
      "entries: a key must not be empty" },
    { { op = "mput", entries = { { key = "a\0", value = "" } } }, "entries: a key must not contain NUL" },
    { { op = "mput", entries = { { key = "\x80", value = "" } } }, "entries: a key is not valid UTF-8" },
    { { op = "mput", entries = { { key = "a", value = ("v"):rep(limits.value_bytes_cap + 1) } } },
      "entries: a value is longer than 16777215 bytes" },
    { { op = "mdelete", keys = { "a", "" } }, "keys: a key must not be empty" },
    { { op = "delete_prefix", prefix = "a", limit = 0 }, "limit: expected an integer from 1 to 10000" },
    { { op = "delete_prefix", prefix = "a", limit = 10001 }, "limit: expected an integer from 1 to 10000" },
    { { op = "delete_prefix", prefix = "a\0", limit = 1 },
      "prefix: expected at most 65535 bytes of UTF-8 without NUL" },
    { { op = "mdelete", keys = { "a\0b" } }, "keys: a key must not contain NUL" },
    { { op = "mdelete", keys = { "\xed\xa0\x80" } }, "keys: a key is not valid UTF-8" },
    { { op = "mdelete", keys = { ("k"):rep(65536) } }, "keys: a key is longer than 65535 bytes" },
    { { op = "mdelete", keys = batch(limits.batch_items_max + 1) }, "keys: more than 100000" },
    { { op = "txn" }, "txn: expected at least one condition or operation" },
    { { op = "txn", ["then"] = { { get = "" } } }, "txn: a key must not be empty" },
    { { op = "txn", ["then"] = { { put = "a", value = ("v"):rep(limits.value_bytes_cap + 1) } } },
      "txn: a value is longer than 16777215 bytes" },
    { { op = "txn", ["then"] = gets(limits.batch_items_max + 1) }, "then: more than 100000" },
    { { op = "txn", ["then"] = {}, ["else"] = gets(limits.batch_items_max + 1) }, "else: more than 100000" },
  }
  for _, case in ipairs(refused) do
    it(("refuses %s with the message %q"):format(case[1].op, case[2]), function()
      assert.same({ nil, case[2] }, { types.validate_command(case[1]) })
      assert.same({ nil, case[2] }, { types.encode_command(case[1]) })
    end)
  end

  it("limits the advance of the cluster time under a virtual clock, too", function()
    local _ <close> = virtual_time.start()
    assert.same({ nil, "elapsed_ms: more than 1000" }, { types.validate_command { op = "time", elapsed_ms = 1001 } })
  end)

  it("accepts commands at the limits", function()
    assert.is_true(types.validate_command { op = "mdelete", keys = batch(limits.batch_items_max) })
    assert.is_true(types.validate_command { op = "put", key = "k", value = ("v"):rep(limits.value_bytes_cap) })
    for name, command in pairs(commands) do assert.is_true(types.validate_command(command), name) end
  end)

  it("has the same rules for keys as validate_key", function()
    assert.is_true(types.validate_key("k"))
    assert.is_true(types.validate_key(("k"):rep(limits.key_bytes_cap)))
    assert.same({ nil, "key: must not be empty" }, { types.validate_key("") })
    assert.same({ nil, "key: must not contain NUL" }, { types.validate_key("\0") })
    assert.same({ nil, "key: not valid UTF-8" }, { types.validate_key("\xff") })
    assert.same({ nil, "key: longer than 65535 bytes" }, { types.validate_key(("k"):rep(65536)) })
  end)
end)

describe("a table that is not a command", function()
  for message, command in pairs {
    ["op: expected a string, got nil"] = {},
    ['op: expected the name of a command such as put, got "get"'] = { op = "get" },
    ["key: expected a string, got nil"] = { op = "delete" },
    ["key: expected a string, got number"] = { op = "delete", key = 1 },
    ["value: expected a string, got boolean"] = { op = "put", key = "k", value = true },
    ["expected: expected a string, got nil"] = { op = "cas", key = "k", value = "" },
    ["client_id: expected a string, got table"] = { op = "delete", key = "k", client_id = {} },
    ["client_id: expected at most 65535 bytes"] = { op = "delete", key = "k", client_id = ("c"):rep(65536) },
    ["seq: expected an integer, got float"] = { op = "delete", key = "k", seq = 1.5 },
    ["seq: expected an integer, got string"] = { op = "delete", key = "k", seq = "1" },
    ["entries: expected a table, got nil"] = { op = "mput" },
    ["entries[2]: expected a table, got string"] = { op = "mput", entries = { { key = "", value = "" }, "x" } },
    ["entries[1].key: expected a string, got nil"] = { op = "mput", entries = { {} } },
    ["entries[1].value: expected a string, got float"] = { op = "mput", entries = { { key = "k", value = 0.5 } } },
    ["keys: expected a table, got string"] = { op = "mdelete", keys = "k" },
    ["keys[3]: expected a string, got boolean"] = { op = "mdelete", keys = { "a", "b", false } },
  } do
    it("is an error: " .. message, function()
      assert.has_error(function() types.validate_command(command) end, message)
    end)
  end

  it("causes no memory leak when its last element is invalid", function() -- a build with SAN=address finds leaks
    local keys = {}
    for i = 1, 1000 do keys[i] = ("k"):rep(1000) end
    keys[1001] = false
    for _ = 1, 50 do assert.has_error(function() types.validate_command { op = "mdelete", keys = keys } end) end
    collectgarbage()
  end)
end)
