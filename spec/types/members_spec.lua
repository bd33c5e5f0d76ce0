-- Tests the encoding of a cluster's configuration, and the addresses and start numbers of its members.

local members = require "native.members"
local types = require "native.types"

local CLUSTER <const> = 0x1122334455667788

-- Encodes a configuration with string.pack, in the format that types/members.h documents.
local function pack(configuration)
  local parts = { ("<i8B"):pack(configuration.cluster, configuration.count or #configuration) }
  for _, member in ipairs(configuration) do
    local role <const> = ({ voter = 1, learner = 2, reader = 3 })[member.role] or member.role
    parts[#parts + 1] = ("<i8i8i8i8Bs1s1I2"):pack(member.number, member.start, member.version, member.level,
      role, member.id, member.host, member.port)
  end
  return table.concat(parts)
end

-- Returns a member with default values. `fields` overrides the defaults.
local function member(id, fields)
  local one = { id = id, host = "127.0.0.1", port = 7000, number = id:byte(-1), start = 0, version = 0, level = 1,
    role = "voter" }
  for name, value in pairs(fields or {}) do one[name] = value end
  return one
end

local function many(count)
  local list = { cluster = CLUSTER }
  for i = 1, count do list[i] = member(("n%02d"):format(i), { number = i }) end
  return list
end

local configurations <const> = {
  ["one voter"] = { cluster = 1, member "n1" },
  ["every role"] = {
    cluster = CLUSTER,
    member("a", { host = "::1", port = 65535, number = -1, start = -1 }),
    member("b", { host = "db.example.org", port = 1, role = "learner" }),
    member("c", { role = "reader", start = 1 << 32 | 7, version = 1 << 32 | 2 << 16 | 3, level = 9 }),
  },
  ["the longest id and host"] = { cluster = -1, member(("i"):rep(63), { host = ("h"):rep(255) }) },
  ["16 members"] = many(16),
}

describe("a configuration", function()
  for name, configuration in pairs(configurations) do
    it("is encoded as documented, and decoded to the same members: " .. name, function()
      local bytes <const> = members.encode(configuration)
      assert.equal(pack(configuration), bytes)
      assert.same(configuration, members.decode(bytes))
    end)

    it("is refused if it is truncated or followed by more bytes: " .. name, function()
      local bytes <const> = pack(configuration)
      for len = 0, #bytes - 1 do assert.is_nil(members.decode(bytes:sub(1, len)), "first " .. len) end
      assert.is_nil(members.decode(bytes .. "\0"))
      assert.is_nil(members.decode(bytes .. bytes))
    end)
  end

  local refused <const> = {
    ["cluster 0"] = { cluster = 0, member "a" },
    ["no member"] = { cluster = 1 },
    ["17 members"] = many(17),
    ["fewer members than its count"] = { cluster = 1, count = 2, member "a" },
    ["no voter"] = { cluster = 1, member("a", { role = "learner" }), member("b", { role = "reader" }) },
    ["role 0"] = { cluster = 1, member "a", member("b", { role = 0 }) },
    ["role 4"] = { cluster = 1, member "a", member("b", { role = 4 }) },
    ["number 0"] = { cluster = 1, member("a", { number = 0 }) },
    ["a number twice"] = { cluster = 1, member "a", member "b", member("c", { number = ("a"):byte() }) },
    ["an id twice"] = { cluster = 1, member "a", member("a", { number = 9 }) },
    ["unsorted ids"] = { cluster = 1, member "b", member "a" },
    ["an empty id"] = { cluster = 1, member("x", { id = "" }) },
    ["an id of 64 bytes"] = { cluster = 1, member(("i"):rep(64)) },
    ["an id with a space"] = { cluster = 1, member "a b" },
    ["an id with NUL"] = { cluster = 1, member "a\0b" },
    ["an empty host"] = { cluster = 1, member("a", { host = "" }) },
    ["a host with NUL"] = { cluster = 1, member("a", { host = "h\0" }) },
    ["a host with a space"] = { cluster = 1, member("a", { host = "a b" }) },
    ["a host that is not ASCII"] = { cluster = 1, member("a", { host = "h\xff" }) },
    ["port 0"] = { cluster = 1, member("a", { port = 0 }) },
  }
  for name, configuration in pairs(refused) do
    it("is refused with " .. name, function() assert.is_nil(members.decode(pack(configuration))) end)
  end

  it("keeps its members sorted by id, without duplicate ids", function()
    local bytes <const> = members.encode { cluster = 1, member "c", member "a", member "b",
      member("c", { number = 5 }), member("a", { role = "reader" }) }
    assert.same({ cluster = 1, member("a", { role = "reader" }), member "b", member("c", { number = 5 }) },
      members.decode(bytes))
  end)

  it("has at most 16 members, and still accepts changes to existing members when it is full", function()
    local full <const> = many(16)
    full[17] = member("n03", { number = 99 })
    assert.equal("n03", members.find(members.encode(full), 99))
    full[17] = member "new"
    assert.has_error(function() members.encode(full) end, "expected at most 16 members")
  end)

  it("finds a member by its number, until the member is removed", function()
    local bytes <const> = pack { cluster = 1, member("a", { number = 1 }), member("b", { number = 2 }) }
    assert.equal("b", members.find(bytes, 2))
    assert.is_nil(members.find(bytes, 3))
    assert.equal(pack { cluster = 1, member("b", { number = 2 }) }, members.remove(bytes, "a"))
    assert.equal(bytes, members.remove(bytes, "c"))
  end)
end)

describe("an address", function()
  local valid <const> = {
    ["127.0.0.1:7000"] = { "127.0.0.1", 7000 },
    ["localhost:1"] = { "localhost", 1 },
    ["[::1]:65535"] = { "::1", 65535 },
    ["[fe80::1%eth0]:80"] = { "fe80::1%eth0", 80 },
    [("h"):rep(255) .. ":7000"] = { ("h"):rep(255), 7000 },
  }
  for text, parts in pairs(valid) do
    it("is parsed, and formatted as the same text: " .. text:sub(1, 30), function()
      assert.same(parts, { members.parse(text) })
      assert.equal(text, members.format(table.unpack(parts)))
    end)
  end

  it("is refused if it is not HOST:PORT", function()
    for _, text in ipairs {
      "", ":", "host", "host:", ":7000", "host:0", "host:65536", "host:99999999999", "host:+1", "host:-1", "host: 1",
      "host:1 ", "host:1a", "::1:7000", "[::1]", "[]:7000", "[::1:7000", "::1]:7000", "a b:1", "http://host:1",
      "u@host:1", "h\xff:1", "h\x7f:1", "h\1:1",
      "host\0:1", "host:1\0", ("h"):rep(256) .. ":7000",
    } do
      assert.is_nil(members.parse(text), text)
    end
  end)
end)

describe("the start number of a node", function()
  it("indicates an older copy of the disk if its count is lower, or if only the random bits differ", function()
    local known <const> = members.start(5, 700)
    assert.is_false(members.start_is_older(known, known))
    assert.is_true(members.start_is_older(members.start(4, 900), known))
    assert.is_true(members.start_is_older(members.start(5, 699), known))
    assert.is_true(members.start_is_older(members.start(5, 701), known))
    assert.is_false(members.start_is_older(members.start(6, 0), known))
    assert.is_false(members.start_is_older(members.start(1, 0), 0))
    assert.is_true(members.start_is_older(members.start(1, 0), members.start(0xffffffff, 0)))
  end)
end)

-- The commands `members` and `level` come only from nodes, never from clients.

local function head(op, client_id)
  return ("<BBI2i8"):pack(1, op, #(client_id or ""), 0) .. (client_id or "")
end

describe("the command `members`", function()
  it("contains an encoded configuration", function()
    local bytes <const> = pack(configurations["every role"])
    local command <const> = members.command(bytes)
    assert.equal(head(6) .. ("<s4"):pack(bytes), command)
    assert.same({ op = "members", client_id = "", seq = 0, value = bytes }, types.decode_command(command))
    assert.equal(command, types.encode_command { op = "members", value = bytes })
  end)

  it("is refused without a valid configuration", function()
    assert.is_nil(types.decode_command(members.command "x"))
    assert.has_error(function() types.encode_command { op = "members", value = "x" } end,
      "value: expected an encoded configuration")
  end)

  it("can have a client id, unlike the command `level`", function()
    local command <const> = { op = "members", client_id = "c", seq = 1, value = pack(configurations["one voter"]) }
    assert.is_true(types.validate_command(command))
    command.op, command.level = "level", 1
    assert.same({ nil, "client_id: must be empty for this operation" }, { types.validate_command(command) })
  end)
end)

describe("the command `level`", function()
  it("contains a level that this version understands", function()
    local command <const> = members.level_command(1)
    assert.equal(head(7) .. ("<I4"):pack(1), command)
    assert.same({ op = "level", client_id = "", seq = 0, level = 1 }, types.decode_command(command))
    assert.equal(command, types.encode_command { op = "level", level = 1 })
    assert.is_nil(members.explain(command))
    assert.is_nil(members.explain(members.level_command(0)))
    assert.is_nil(types.decode_command(members.level_command(0)))
  end)
end)

describe("a command of a newer version", function()
  it("is distinguished from malformed bytes, with a message that names both levels", function()
    local level <const> = require("native.types").command_level
    assert.equal(("the cluster uses commands of level %d, but this version supports at most level %d; " ..
      "install a newer version"):format(level + 1, level), members.explain(members.level_command(level + 1)))
    assert.equal(("the log has the unknown operation 99, but this version supports at most level %d; " ..
      "install a newer version"):format(level), members.explain(head(99, "client") .. "operands"))
    assert.matches("unknown operation 255", members.explain(head(255)))
    for _, bytes in ipairs { "", head(99):sub(1, -2), head(0), "\2" .. head(99):sub(2), head(7) .. "\3\0\0",
      members.level_command(level + 1) .. "\0" } do
      assert.is_nil(members.explain(bytes))
    end
  end)
end)
