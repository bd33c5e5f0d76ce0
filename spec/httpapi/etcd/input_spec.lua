-- Tests which input etcd's API accepts, and that a refused call changes nothing.
local etcd = require "spec.support.etcd"

local PUT <const> = { request_put = { key = "a", value = "new" } }

local function repeated(item, count)
  local list <const> = {}
  for i = 1, count do list[i] = item end
  return list
end

describe("etcd's API", function()
  local c
  before_each(function()
    c = etcd.cluster { nodes = 3, options = { max_key_bytes = 100, max_value_bytes = 1000, max_body_bytes = 20000 } }
    c:put("a", "old")
  end)
  after_each(function() c:__close() end)

  -- Each case has a path, a message, and a part of the error's text.
  local function assert_refused(status, code, cases)
    local position <const> = { c.world:position(c.leader) }
    for _, case in ipairs(cases) do
      for _, node in ipairs { c.leader, c.follower } do
        local text <const>, response <const> = c:try(case[1], case[2], { node = node })
        assert.matches(case[3], text, 1, true)
        assert.same({ status, code }, { response.status, response.json.code }, text)
      end
    end
    assert.same(position, { c.world:position(c.leader) })
    assert.equal("a=old", c:list())
  end

  it("refuses what it does not support, and names the alternative", function()
    assert_refused(501, 12, {
      { "auth/enable", {}, "--tokens" }, { "auth/user/add", {}, "kvctl token" }, { "auth/role/add", {}, "kvctl token" },
      { "cluster/member/add", {}, "kvctl member" }, { "cluster/member/remove", {}, "kvctl member" },
      { "maintenance/hash", {}, "state_digest" },
      { "maintenance/alarm", { action = "ACTIVATE" }, "no alarms" },
      { "lease/grant", { TTL = 5, ID = 7 }, "send 0" },
      { "kv/txn", { success = { PUT, { request_range = { key = "a", revision = 1 } } } }, "the range by itself" },
    })
  end)

  it("refuses invalid requests with etcd's texts", function()
    local no_key <const> = "etcdserver: key is not provided"
    assert_refused(400, 3, {
      { "kv/put", "", no_key }, { "kv/range", "null", no_key }, { "kv/deleterange", { range_end = "\0" }, no_key },
      { "kv/txn", { compare = { {} }, success = { PUT } }, no_key },
      { "kv/txn", { success = { PUT, {} } }, "etcdserver: key not found" },
      { "kv/put", { key = "a", value = "1", ignore_value = true }, "etcdserver: value is provided" },
      { "kv/put", { key = "a", lease = 1, ignore_lease = true }, "etcdserver: lease is provided" },
      { "kv/range", '{"key":"YQ==","sort_target":9}', "etcdserver: invalid sort option" },
    })
  end)

  it("refuses malformed JSON, wrong types and misspelled fields", function()
    assert_refused(400, 3, {
      { "kv/put", '{"key":"YQ=="', "the text ends" }, { "kv/put", "[]", "expected a JSON object" },
      { "kv/put", '{"key":"YQ==","value":"a b!"}', "value: expected a Base64 string" },
      { "kv/put", '{"key":"YQ==","lease":1.5}', "lease: expected a 64-bit integer" },
      { "kv/put", '{"key":"YQ==","lease":"9223372036854775808"}', "lease: expected a 64-bit integer" },
      { "kv/put", { key = "a", prev_kv = "true" }, "prev_kv: expected true or false" },
      { "kv/put", { key = "a", prev_kv = true, prevKv = false }, "two spellings" },
      { "kv/put", { key = "a", valu = "" }, "did you mean value?" }, { "kv/put", { key = "a", ttl = 5 }, "ttl: " },
      { "kv/txn", { success = PUT }, "success: expected a list" },
      { "kv/txn", '{"compare":[{"key":"YQ==","target":-1}]}', "unknown target" },
      { "kv/txn", { success = { { request_put = { key = "a" }, request_range = { key = "a" } } } }, "exactly one" },
      { "kv/txn", ('{"success":[{"request_txn":'):rep(50) .. "{}" .. ("}]}"):rep(50), "nested" },
      { "watch", '{"create_request":{}}{"create_request":5}', "create_request: expected an object" },
    })
  end)

  it("refuses a condition that it would not check", function()
    assert_refused(400, 3, {
      { "kv/put", { key = "a", cas = 1 }, "cas: " },
      { "kv/put", { key = "a", compare = { { key = "a", version = 9 } } }, "compare: " },
      { "kv/deleterange", { key = "a", if_match = 1 }, "if_match: " },
      { "kv/txn", { compares = { { key = "a" } }, success = { PUT } }, "did you mean compare?" },
      { "kv/put", { key = "a", version = 0 }, "version: " },
      { "kv/deleterange", { key = "a", mod_revision = 1 }, "mod_revision: " },
      { "kv/deleterange", { key = "a", max_mod_revision = 1 }, "max_mod_revision: " },
      { "kv/deleterange", { key = "a", count_only = true }, "count_only: " },
      { "kv/range", { key = "a", revison = 1 }, "did you mean revision?" },
      { "kv/put?prevExist=false", { key = "a" }, "prevExist" },
    })
  end)

  it("takes requests up to its limits, and refuses larger ones", function()
    local large <const>, many <const> = "etcdserver: request is too large", "etcdserver: too many operations in txn"
    local read <const> = { request_range = { key = "a" } }
    assert_refused(400, 3, {
      { "kv/put", { key = ("k"):rep(101) }, large }, { "kv/put", { key = "a", value = ("v"):rep(1001) }, large },
      { "kv/put", '{"key":"YQ=="}' .. (" "):rep(20000), large },
      { "kv/txn", { compare = repeated({ key = "a" }, 129) }, many },
      { "kv/txn", { success = { PUT }, failure = repeated(read, 129) }, many },
    })
    c:put(("k"):rep(100), ("v"):rep(1000))
    local most <const> = { compare = repeated({ key = "a" }, 128), success = { PUT }, failure = repeated(read, 128) }
    assert.equal(128, #c:call("kv/txn", most).responses)
  end)

  it("takes standard and URL-safe Base64, with and without padding", function()
    for text, bytes in pairs {
      YQ = "a", YWI = "ab", ["-_8"] = "\xFB\xFF", ["-_8="] = "\xFB\xFF", ["+/8"] = "\xFB\xFF", ["YWJj\\nZA"] = "abcd",
    } do
      c:call("kv/put", ('{"key":"YQ","value":"%s"}'):format(text))
      assert.equal(bytes, c:get("a").value)
    end
    for _, text in ipairs { "Y", "YWJjZ", "YQ=", "YQ===", "Y=Q", "=" } do
      assert.equal("3 key: expected a Base64 string", c:try("kv/put", ('{"key":"%s"}'):format(text)), text)
    end
  end)

  it("takes each notation of an integer, with and without quotes, and never rounds", function()
    for _, form in ipairs { '{"ID":%s}', '{"ID":"%s"}' } do
      for text, number in pairs {
        ["1e3"] = 1000, ["1.5E+3"] = 1500, ["1500.00"] = 1500, ["15000e-1"] = 1500, ["0.0015e6"] = 1500, ["-0"] = 0,
        ["0e99999999999999999999"] = 0, ["9.223372036854775807e18"] = math.maxinteger,
        ["-9223372036854775808"] = math.mininteger,
      } do
        assert.equal(number, c:call("lease/timetolive", form:format(text)).ID or 0, text)
      end
      for text in ("1e-1 1.05e1 1e19 1e99999999999999999999 -9223372036854775809 1e 1. .1 01 - 1x"):gmatch "%S+" do
        assert.matches("^3 ", (c:try("lease/timetolive", form:format(text))))
      end
    end
    assert.matches("unsigned", (c:try("maintenance/alarm", '{"memberID":-1}')))
    assert.equal("ok", c:try("maintenance/alarm", '{"memberID":18446744073709551615,"action":2.0,"alarm":null}'))
  end)

  it("takes older paths, both spellings of a field and null, and lists unknown fields", function()
    for _, start in ipairs { "v3", "v3beta", "v3alpha" } do
      local response <const> = c:ask(("POST /%s/kv/put"):format(start),
        '{"key":"YQ==","value":"b2xk","prevKv":true,"lease":null,"retry":{"a":[1]}}', { node = c.follower })
      assert.same({ "b2xk", "retry" }, { response.json.prev_kv.value, response.headers["x-ignored"] })
    end
    assert.same({ 405, 404 }, { c:ask("GET /v3/kv/range").status, c:ask("POST /v3/kv/get").status })
  end)
end)
