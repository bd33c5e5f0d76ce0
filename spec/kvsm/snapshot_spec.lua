local effort = require "spec.support.effort"
local kvsm = require "native.kvsm"
local members = require "native.members"
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"

local LEVEL <const> = require("native.types").command_level

-- Creates a state machine with keys, clients and members. Its snapshot contains all kinds of values and escapes.
local function sample()
  local sm = kvsm.new()
  sm:apply(1, { op = "put", client_id = "web-1", seq = 4, key = "b/ä", value = "tab\t, \"quote\", \\, \1, \127, ö/é" })
  sm:apply(2, { op = "put", key = "a", value = "" })
  sm:apply(3, { op = "put", key = "raw", value = "\255\0\254" })
  sm:apply(4, { op = "mdelete", client_id = "web-2", seq = 9223372036854775807, keys = { "a", "x" } })
  sm:apply(5, { op = "cas", client_id = "\n", seq = 1, key = "n", expected = "other", value = "v" })
  sm:apply(6, { op = "mput",
    entries = { { key = "\1", value = "\b\t\n\f\r\0\31" }, { key = "raw", value = "\255\0\254" } } })
  sm:apply(7, { op = "members", value = members.encode { cluster = 0xabc,
    { id = "n1", host = "::1", port = 7001, number = 1, start = 1 << 32 | 15, version = 5, level = 1, role = "voter" },
    { id = "n2", host = "db\"2", port = 65535, number = -1, start = 0, version = 0, level = 0, role = "learner" },
    { id = "n3", host = "h", port = 1, number = 0x7f, start = -2, version = 0, level = 2, role = "reader" } } })
  sm:apply_noop(8)
  return sm
end

-- Returns an encoded list of tokens (types/tokens.h) that contains one admin token with this id.
local function token_list(id)
  return string.pack("s1 I8 B B c32 I8 I2", id, 1, 1, 1, ("h"):rep(32), 0, 0)
end

-- The expected snapshot of `sample`, written by hand from the description of the format.
local GOLDEN <const> = [=[
{"format":"kvserver-snapshot","version":2,"last_index":8,"level":1,"cluster":"0000000000000abc",@MEMBERS@}
{"key":"\u0001","value":"\b\t\n\f\r\u0000\u001f","created":6,"modified":6}
{"key":"b/ä","value":"tab\t, \"quote\", \\, \u0001, ]=] .. "\127" .. [=[, ö/é","created":1,"modified":1}
{"key":"raw","value_base64":"/wD+","created":3,"modified":6}
{"client_id":"\n","last_seq":1,"last_index":5,"reply":{"ok":false,"err_code":"cas_failed"}}
{"client_id":"web-1","last_seq":4,"last_index":1,"reply":{"ok":true}}
{"client_id":"web-2","last_seq":9223372036854775807,"last_index":4,"reply":{"ok":true,"deleted":1}}
{"keys":3,"clients":3,"last_index":8,"digest":"@DIGEST@"}
]=]
local GOLDEN_MEMBERS <const> = '"members_index":7,"members":[' .. table.concat({
  [[{"id":"n1","host":"::1","port":7001,"number":"0000000000000001","start":"000000010000000f","version":5,"level":1,]]
    .. [["role":"voter"}]],
  [[{"id":"n2","host":"db\"2","port":65535,"number":"ffffffffffffffff","start":"0000000000000000",]]
    .. [["version":0,"level":0,"role":"learner"}]],
  [[{"id":"n3","host":"h","port":1,"number":"000000000000007f","start":"fffffffffffffffe","version":0,"level":2,]]
    .. [["role":"reader"}]],
}, ",") .. "]"

local function lines_of(text)
  local lines = {}
  for line in text:gmatch("[^\n]*\n") do lines[#lines + 1] = line end
  return lines
end

describe("snapshot", function()
  it("has exactly the documented text", function()
    local sm <close> = sample()
    local text = sm:snapshot()
    assert.equal((GOLDEN:gsub("@(%u+)@", { DIGEST = sm:stats().digest, MEMBERS = GOLDEN_MEMBERS })), text)
  end)

  it("contains the list of access tokens, even after the last token was removed", function()
    local sm <close> = kvsm.new()
    local other <close> = kvsm.new()
    local digests <const> = {}
    for index, list in ipairs { token_list "a", token_list "b", "" } do
      local result <const> = sm:apply(index, { op = "tokens", if_modified = index - 1, value = list })
      assert.is_true(result.ok)
      assert(other:restore(sm:snapshot()))
      assert.equal(sm:snapshot(), other:snapshot())
      assert.matches('\n{"tokens_index":' .. index .. ',"tokens":"', sm:snapshot(), 1, true)
      digests[sm:stats().digest] = true
    end
    local count = 0
    for _ in pairs(digests) do count = count + 1 end
    assert.equal(3, count)
  end)

  it("keeps the last request separately for each token if several tokens use the same client_id", function()
    local sm <close> = kvsm.new()
    local other <close> = kvsm.new()
    local tokens <const> = { 0, 255, 256 }
    local function delete(token)
      return { op = "delete", key = "k", client_id = ("c"):rep(256), seq = 1, token = token }
    end
    for index, token in ipairs(tokens) do assert.is_nil(sm:apply(index, delete(token)).replay) end
    assert.matches('c","token":255,"last_seq":1,', sm:snapshot(), 1, true)
    assert(other:restore(sm:snapshot()))
    for index, token in ipairs(tokens) do assert.equal("same", other:apply(#tokens + index, delete(token)).replay) end
  end)

  it("has only a header and a trailer if the state machine is empty", function()
    local sm <close> = kvsm.new()
    assert.equal('{"format":"kvserver-snapshot","version":2,"last_index":0,"level":1,"cluster":"0000000000000000",' ..
      '"members_index":0,"members":[]}\n' ..
      '{"keys":0,"clients":0,"last_index":0,"digest":"' .. sm:stats().digest .. '"}\n', sm:snapshot())
  end)

  it("gives the same state and the same snapshot after a restore [TestKVSM_SnapshotRestore_RoundTrip]", function()
    local sm <close> = sample()
    local other <close> = kvsm.new()
    assert.is_true(other:restore(sm:snapshot()))
    assert.same(sm:stats(), other:stats())
    assert.equal(sm:snapshot(), other:snapshot())
    assert.same({ "\255\0\254", 3, 6 }, { other:get("raw") })
    assert.same({ sm:members() }, { other:members() })
  end)

  it("contains the dedupe table, so a retry after a restore gets the same reply [TestKVSM_M5_SnapshotIncludesDedupe]",
    function()
      local sm <close> = sample()
      local other <close> = kvsm.new()
      assert(other:restore(sm:snapshot()))
      local retry = { op = "mdelete", client_id = "web-2", seq = 9223372036854775807, keys = { "b/ä" } }
      assert.same({ ok = true, deleted = 1, replay = "same" }, other:apply(9, retry))
      assert.equal(4, other:last_seen("web-1"))
      assert.equal(1, other:last_seen("\n"))
      assert.is_string(other:get("b/ä"))
    end)

  it("contains the result that a retry of a write returns: the new version, or the failed condition", function()
    local sm <close> = kvsm.new()
    local other <close> = kvsm.new()
    local put <const> = { op = "put", client_id = "a", seq = 1, key = "k", value = "v" }
    local create <const> = { op = "put", client_id = "b", seq = 1, key = "k", value = "v", if_modified = 0 }
    sm:apply(3, put)
    sm:apply(5, create)
    assert.matches('"reply":{"ok":false,"err_code":"condition_failed","modified":3}}\n', sm:snapshot(), 1, true)
    assert(other:restore(sm:snapshot()))
    assert.same({ ok = true, modified = 3, replay = "same" }, other:apply(6, put))
    local failed <const> = other:apply(7, create)
    assert.same({ "condition_failed", 3, "same" }, { failed.err_code, failed.modified, failed.replay })
    local _, why = other:restore((sm:snapshot():gsub('"modified":3}}', '"modified":6}}')))
    assert.matches("reply: expected the result of a write", why)
  end)

  it("replaces the whole old state when it is restored [TestKVSM_M5_RestoreResetsStateCorrectly]", function()
    local sm <close> = sample()
    local other <close> = kvsm.new()
    other:apply(90, { op = "put", client_id = "stranger", seq = 3, key = "stale", value = "x" })
    assert(other:restore(sm:snapshot()))
    assert.is_nil(other:get("stale"))
    assert.is_nil(other:last_seen("stranger"))
    assert.equal(8, other:stats().last_applied)
    assert.same(sm:stats(), other:stats())
    other:apply(9, { op = "put", key = "fresh", value = "y" })
    assert.equal("y", other:get("fresh"))
  end)

  it("can be restored in pieces of any size", function()
    local sm <close> = sample()
    local text = sm:snapshot()
    for _, piece_bytes in ipairs { 1, 2, 3, 7, 64, 255, #text - 1, #text } do
      local other <close> = kvsm.new()
      assert.is_true(other:restore(text, piece_bytes))
      assert.equal(text, other:snapshot())
    end
  end)

  it("can contain long keys and values that span several pieces", function()
    local sm <close> = kvsm.new()
    local values = { ("x"):rep(262144), ("\1"):rep(300000), ("\255"):rep(1048576), ("ä"):rep(400000) }
    for index, value in ipairs(values) do
      sm:apply(index, { op = "put", key = tostring(index) .. ("k"):rep(65000), value = value })
    end
    local text = sm:snapshot()
    for _, piece_bytes in ipairs { 1000, 262144, #text } do
      local other <close> = kvsm.new()
      assert.is_true(other:restore(text, piece_bytes))
      assert.equal(sm:stats().digest, other:stats().digest)
      assert.equal(text, other:snapshot())
    end
  end)

  it("is not changed by later writes", function()
    local sm <close> = sample()
    local text = sm:snapshot()
    local view <close> = sm:snapshot_view()
    sm:apply(9, { op = "put", client_id = "web-1", seq = 5, key = "b/ä", value = "changed" })
    sm:apply(10, { op = "mdelete", keys = { "raw", "\1" } })
    sm:apply(11, { op = "members", value = members.encode { cluster = 0xabc,
      { id = "n1", host = "::1", port = 7001, number = 1, start = 0, version = 0, level = 1, role = "voter" } } })
    assert.equal(8, view:index())
    assert.equal(text, view:write())
    assert.equal(text, view:write())
    assert.not_equal(text, sm:snapshot())
  end)

  it("remains valid after its state machine is restored from another snapshot or closed", function()
    local sm <close> = sample()
    local text = sm:snapshot()
    local view = sm:snapshot_view()
    local empty <close> = kvsm.new()
    assert(sm:restore(empty:snapshot()))
    while sm:reclaim(10) do end
    assert.equal(text, view:write())
    sm:close()
    assert.equal(text, view:write())
    view:release()
    assert.has_error(function() view:write() end, "the view is released")
  end)

  it("allows the memory of the old state to be freed in several steps after a restore", function()
    local sm <close> = kvsm.new()
    for index = 1, 1000 do sm:apply(index, { op = "put", key = "k" .. index, value = "v" }) end
    local empty <close> = kvsm.new()
    assert(sm:restore(empty:snapshot()))
    local calls = 1
    while sm:reclaim(10) do calls = calls + 1 end
    assert.is_true(calls >= 100 and calls <= 103, "calls: " .. calls)
    assert.equal(0, sm:stats().keys)
  end)

  describe("that has leased keys, which are in several maps,", function()
    local KEYS <const>, STEPS <const> = 90, 100 -- no map alone uses up the steps of a call

    local function put_leased_keys(sm)
      for i = 1, KEYS do assert(sm:apply(i, { op = "put", key = "k" .. i, value = "v", ttl_ms = 60000 }).ok) end
    end

    local function count_calls(sm)
      local calls = 1
      while sm:reclaim(STEPS) do calls = calls + 1 end
      return calls
    end

    it("frees its old state with one limit for all maps", function()
      local sm <close> = kvsm.new()
      local empty <close> = kvsm.new()
      put_leased_keys(sm)
      assert(sm:restore(empty:snapshot()))
      assert.is_true(count_calls(sm) >= 4 * KEYS // STEPS)
    end)

    it("frees what a snapshot has kept with one limit for all maps", function()
      local sm <close> = kvsm.new()
      put_leased_keys(sm)
      local view <const> = sm:snapshot_view()
      assert.equal(KEYS, sm:apply(KEYS + 1, { op = "delete_prefix", prefix = "k", limit = KEYS }).deleted)
      view:release()
      assert.is_true(count_calls(sm) > 2 * KEYS // STEPS)
    end)
  end)

  describe("of two state machines that have applied the same commands", function()
    -- Sometimes takes a new view of the state machine. Sometimes checks and releases one of the views in `held`. The
    -- snapshot of that view must match the model as it was when the view was taken.
    local function touch_views(random, sm, model, held)
      if random.chance(40) then held[#held + 1] = { view = sm:snapshot_view(), model = model:copy() } end
      if #held == 0 or random.chance(50) then return end
      local one = table.remove(held, random.int(#held))
      local reader <close> = kvsm.new { clients_max = state_machine.CLIENTS_MAX }
      assert(reader:restore(one.view:write(), random.int(1, 5000)))
      state_machine.assert_agrees(one.model, reader)
      one.view:release()
    end

    it("is byte-identical, even if the machines are restored at different times #long", seeded.run(function(random)
      local options <const> = { clients_max = state_machine.CLIENTS_MAX }
      local a, b = kvsm.new(options), kvsm.new(options)
      local model, held = state_machine.new_model(), {}
      for index = 1, 4000 do
        local command = state_machine.random_command(random, model.entries)
        local expected = model:apply(index, command)
        assert.same(expected, a:apply(index, command))
        assert.same(expected, b:apply(index, command))
        if random.chance(2) then
          local fresh = kvsm.new(options)
          assert(fresh:restore(b:snapshot(), random.int(1, 3000)))
          b = fresh
        end
        if random.chance(2) then assert(a:restore(a:snapshot())) end
        if random.chance(3) then touch_views(random, a, model, held) end
        a:reclaim(random.int(0, 20))
        if index % 400 == 0 then
          assert.equal(a:snapshot(), b:snapshot())
          assert.equal(a:stats().digest, b:stats().digest)
          state_machine.assert_agrees(model, a)
        end
      end
      for _, one in ipairs(held) do one.view:release() end
      while a:reclaim(100) do end
      state_machine.assert_agrees(model, a)
    end))
  end)
end)

describe("restore", function()
  -- Asserts that restoring `text` fails, that the message names a line, and that the state machine is unchanged.
  local function assert_refused(text, line, piece_bytes, what)
    local sm <close> = kvsm.new()
    sm:apply(1, { op = "put", client_id = "c", seq = 1, key = "old", value = "state" })
    local before = sm:snapshot()
    local ok, message = sm:restore(text, piece_bytes)
    assert.is_nil(ok, what)
    local named = math.tointeger(message:match("^line (%d+): %S"))
    assert(named, "the message names no line: " .. message)
    if line then assert.equal(line, named, what) end
    assert.equal(before, sm:snapshot())
    return message
  end

  it("refuses a snapshot if any bit is flipped", function()
    local sm <close> = sample()
    local text = sm:snapshot()
    for at = 1, #text do
      for _, mask in ipairs(effort.choose({ 1 << at % 8 }, { 1, 2, 4, 8, 16, 32, 64, 128 })) do
        local byte = string.char(text:byte(at) ~ mask)
        assert_refused(text:sub(1, at - 1) .. byte .. text:sub(at + 1), nil, 100, ("byte %d ~ %d"):format(at, mask))
      end
    end
  end)

  it("refuses a truncated snapshot, and names the line where the text ends", function()
    local sm <close> = sample()
    local text = sm:snapshot()
    for len = 0, #text - 1, effort.choose(5, 1) do
      local _, newlines = text:sub(1, len):gsub("\n", "")
      assert_refused(text:sub(1, len), newlines + 1, nil, "first " .. len)
    end
  end)

  it("refuses a snapshot if a line is missing or duplicated, or if two lines are swapped", function()
    local sm <close> = sample()
    local lines = lines_of(sm:snapshot())
    for at = 1, #lines do
      local without = table.move(lines, 1, #lines, 1, {})
      table.remove(without, at)
      assert_refused(table.concat(without), nil, nil, "without " .. at)
      local doubled = table.move(lines, 1, #lines, 1, {})
      table.insert(doubled, at, lines[at])
      assert_refused(table.concat(doubled), at + 1, nil, "doubled " .. at)
      if at < #lines then
        local exchanged = table.move(lines, 1, #lines, 1, {})
        exchanged[at], exchanged[at + 1] = exchanged[at + 1], exchanged[at]
        assert_refused(table.concat(exchanged), nil, nil, "exchanged " .. at)
      end
    end
  end)

  -- A row is { title, text in the sample's snapshot, replacement text, line of the error, part of the message }. A
  -- lenient parser would accept many of the replacements.
  local MEMBERS_FAULT <const> =
    "members: expected a cluster, an index, and 1 to 16 valid members, sorted by id, with at least one voter"
  local cases <const> = {
    { "a space after a colon", '{"key":"raw"', '{"key": "raw"', 4, "key: expected a string" },
    { "CR LF", '"modified":1}', '"modified":1}\r', 3, "expected the end of the line after the last field" },
    { "an escape in upper case", [[\u001f]], [[\u001F]], 2, "value: expected a string" },
    { "an escape that has a shorter form", [[\b\t]], [[\u0008\t]], 2, "value: expected a string" },
    { "an escape that is not needed", "ö/é", [[ö\/é]], 3, "value: expected a string" },
    { "an escaped letter", "raw", [[r\u0061w]], 4, "key: expected a string" },
    { "an unescaped control character", [[\t, ]], "\t, ", 3, "value: expected a string" },
    { "a UTF-8 text in base64", "/wD+", "YWJj", 4, "value_base64: expected the base64 form" },
    { "base64 without padding", "/wD+", "/wA", 4, "value_base64: expected the base64 form" },
    { "base64 whose unused bits are not 0", "/wD+", "/+H=", 4, "value_base64: expected the base64 form" },
    { "bytes that are not UTF-8", "ö/é", "\255", 3, "value: expected a string" },
    { "an encoded surrogate", "ö/é", "\xED\xA0\x80", 3, "value: expected a string" },
    { "NUL in a key", '"key":"raw"', '"key":"\\u0000"', 4, "key: must not contain NUL" },
    { "an empty key", '"key":"raw"', '"key":""', 4, "key: must not be empty" },
    { "a leading zero in a number", '"last_seq":4', '"last_seq":04', 6, "last_seq" },
    { "a plus sign before a number", '"last_seq":4', '"last_seq":+4', 6, "last_seq" },
    { "a fraction in a number", '"last_seq":4', '"last_seq":4.0', 6, "last_index" },
    { "the seq 0", '"last_seq":4', '"last_seq":0', 6, "last_seq" },
    { "a seq beyond 2^63-1", "9223372036854775807", "9223372036854775808", 7, "last_seq" },
    { "a number of 1000 digits", "9223372036854775807", ("9"):rep(1000), 7, "last_seq" },
    { "a client's index that is higher than the header's index", '"last_index":1', '"last_index":9', 6, "last_index" },
    { "two clients with equal indices", '"last_index":1', '"last_index":5', 6,
      "last_index: another client has the same" },
    { "a failed reply without an error code", [["ok":false,"err_code":"cas_failed"]], [["ok":false]], 5, "reply" },
    { "an unknown error code in a reply", "cas_failed", "no_leader", 5, "reply" },
    { "an empty client_id", '"client_id":"web-1"', '"client_id":""', 6, "client_id: expected 1 to 256 bytes" },
    { "a client_id of 257 bytes", "web-2", ("x"):rep(257), 7, "client_id: expected 1 to 256 bytes" },
    { "an unknown format name", "kvserver-snapshot", "kvserver_snapshot", 1, "not the header" },
    { "another version", '"version":2', '"version":1', 1, "version: expected 2" },
    { "the level 0", '"level":1', '"level":0', 1, "level: expected a positive number" },
    { "a leading zero in the level", '"level":1', '"level":01', 1, "level: expected a positive number" },
    { "a level of a newer version", '"level":1', '"level":99', 1,
      ("level 99: this version supports at most level %d; install a newer version"):format(LEVEL) },
    { "a cluster id in upper case", "abc", "ABC", 1, MEMBERS_FAULT },
    { "a short cluster id", "0000000000000abc", "abc", 1, MEMBERS_FAULT },
    { "members without a cluster", "0000000000000abc", "0000000000000000", 1, MEMBERS_FAULT },
    { "members without an index", '"members_index":7', '"members_index":0', 1, MEMBERS_FAULT },
    { "members that were written after the last index", '"members_index":7', '"members_index":9', 1, MEMBERS_FAULT },
    { "a space between two members", "},{", "}, {", 1, MEMBERS_FAULT },
    { "a comma after the last member", "}]", "},]", 1, MEMBERS_FAULT },
    { "members in another order", '"id":"n1"', '"id":"n4"', 1, MEMBERS_FAULT },
    { "the id of a member twice", '"id":"n2"', '"id":"n1"', 1, MEMBERS_FAULT },
    { "the number of a member twice", "ffffffffffffffff", "0000000000000001", 1, MEMBERS_FAULT },
    { "a member whose number is 0", "000000000000007f", "0000000000000000", 1, MEMBERS_FAULT },
    { "no voter", '"voter"', '"learner"', 1, MEMBERS_FAULT },
    { "an unknown role", '"learner"', '"boss"', 1, MEMBERS_FAULT },
    { "port 0", '"port":1,', '"port":0,', 1, MEMBERS_FAULT },
    { "port 65536", "65535", "65536", 1, MEMBERS_FAULT },
    { "an invalid id", '"n3"', '"n 3"', 1, MEMBERS_FAULT },
    { "an id of 64 bytes", '"n3"', '"' .. ("n"):rep(64) .. '"', 1, MEMBERS_FAULT },
    { "NUL in a host", '"h"', [["h\u0000x"]], 1, MEMBERS_FAULT },
    { "text after the members", "]}", "]} ", 1, "expected the end of the line after the last field" },
    { "a key without versions", ',"created":6,"modified":6', "", 2, "created: expected a number" },
    { "a key that was created at index 0", '"created":6', '"created":0', 2, "created: expected a number" },
    { "a key that was written before it was created", '"modified":6', '"modified":5', 2, "modified: expected" },
    { "a key that was written after the last index", '"modified":6', '"modified":9', 2, "modified: expected a number" },
    { "versions in another order", '"created":6,"modified":6', '"modified":6,"created":6', 2, "created: expected" },
    { "tokens that are not base64", "]}", ']}\n{"tokens_index":1,"tokens":"?"}', 2, "tokens: expected the base64" },
    { "a malformed list of tokens", "]}", ']}\n{"tokens_index":1,"tokens":"AAAA"}', 2, "tokens: expected the base64" },
    { "a short fingerprint", '{"ok":true}', '{"ok":true},"fingerprint":"1f"', 6, "fingerprint: expected 16 hex" },
    { "a fingerprint of 0", '{"ok":true}', '{"ok":true},"fingerprint":"0000000000000000"', 6, "fingerprint: expected" },
    { "a wrong number of keys", '"keys":3', '"keys":4', 8, "keys: expected the number of keys" },
    { "a wrong number of clients", '"clients":3', '"clients":2', 8, "clients: expected the number of clients" },
    { "a wrong index in the trailer", '"last_index":8,', '"last_index":6,', 8, "last_index: differs from the header" },
    { "a key after the clients", '{"keys"', '{"key":"z","value":""}\n{"keys"', 8, "key: expected all keys before" },
    { "an empty line", '{"keys"', '\n{"keys"', 8, "keys" },
  }
  for _, case in ipairs(cases) do
    local name, from, to, line, message = table.unpack(case)
    it(("refuses a snapshot with %s"):format(name), function()
      local sm <close> = sample()
      local text = sm:snapshot()
      local first, last = text:find(from, 1, true)
      if name:find("trailer") then
        first, last = text:find(from, text:find('{"keys"', 1, true), true)
      end
      local got = assert_refused(text:sub(1, first - 1) .. to .. text:sub(last + 1), line, 11)
      assert(got:find(message, 1, true), got)
    end)
  end

  it("refuses a snapshot with a changed value, because the digest differs", function()
    local sm <close> = sample()
    local text = sm:snapshot():gsub("/wD%+", "/wD/")
    assert.equal("line 8: digest: does not match the content of the snapshot", assert_refused(text, 8))
  end)

  it("refuses a snapshot with changed versions or members, because the digest differs", function()
    local sm <close> = sample()
    for from, to in pairs {
      ['"created":3'] = '"created":4', ['"modified":1}'] = '"modified":2}', ["abc"] = "abd", ["7001"] = "7002",
      ["0000000f"] = "0000000e", ['"reader"'] = '"learner"', ["::1"] = "::2", ['"id":"n1"'] = '"id":"n0"',
      ['"members_index":7'] = '"members_index":6',
    } do
      local text, count = sm:snapshot():gsub(from, to, 1)
      assert.equal(1, count)
      assert.equal("line 8: digest: does not match the content of the snapshot", assert_refused(text, 8))
    end
  end)

  it("refuses bytes after the last line", function()
    local sm <close> = sample()
    for _, tail in ipairs { "\n", " ", "{", sm:snapshot() } do
      assert.equal("line 9: unexpected text after the last line", assert_refused(sm:snapshot() .. tail, 9))
    end
  end)

  it("refuses a snapshot with random damage", seeded.run(function(random)
    local sm <close> = sample()
    local text = sm:snapshot()
    for _ = 1, 500 do
      local first = random.int(#text)
      local last = math.min(#text, first + random.int(0, 40))
      local junk = random.bytes(random.int(0, 40), { '"', "\\", "{", "}", "\n", "u", "0", "a", "\255", "," })
      local damaged = text:sub(1, first - 1) .. junk .. text:sub(last + 1)
      if damaged ~= text then assert_refused(damaged, nil, random.int(1, 200)) end
    end
  end))
end)
