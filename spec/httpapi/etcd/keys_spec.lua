-- Tests Range, Put, DeleteRange, Txn and Compact of etcd's API.
local etcd = require "spec.support.etcd"

local prefix <const>, shown <const> = etcd.prefix, etcd.shown
local COMPACTED <const> = "11 etcdserver: mvcc: required revision has been compacted"
local FUTURE <const> = "11 etcdserver: mvcc: required revision is a future revision"

local function put(key, value) return { request_put = { key = key, value = value } } end
local function revision(c) return c:call("kv/range", { key = "none" }).header.revision end

describe("the revision in a header", function()
  it("is positive in an empty store, and less than that of the first write", function()
    local c <close> = etcd.cluster()
    local empty <const> = revision(c)
    assert.is_true(empty >= 1 and empty < c:put("a", "1"))
    assert.equal("", c:list { key = "a", revision = empty })
  end)

  it("is the log index of the last change of a key, whatever else the log gets", function()
    local c <close> = etcd.cluster()
    local written <const>, response <const> = c:call("kv/put", { key = "a" })
    local index <const> = math.tointeger(response.headers["x-raft-index"])
    assert.same({ index, index, index, index, index, index }, {
      written.header.revision, c:call("lease/grant", { TTL = 60 }).header.revision,
      c:call("kv/deleterange", { key = "none" }).header.revision,
      c:call("kv/txn", { compare = { { key = "a", version = 9 } }, success = { put "b" } }).header.revision,
      c:call("kv/compaction", { revision = index }).header.revision, revision(c),
    })
    assert.is_true(c:put "b" > index + 4)
  end)

  it("is that of the write itself, also if many writes are applied together", function()
    local c <close>, outcomes <const> = etcd.cluster { nodes = 3 }, {}
    for i = 1, 18 do outcomes[i] = c:begin("kv/put", { key = "k" .. i, prev_kv = i > 9 }, { node = i % 3 + 1 }) end
    for i, outcome in ipairs(outcomes) do
      assert.equal(tonumber(c:await(outcome).json.header.revision), c:get("k" .. i).create_revision)
    end
  end)
end)

describe("a range", function()
  local c, at
  before_each(function()
    c = etcd.cluster { options = { watch_history_bytes = 65536 } }
    at = { c:put("kb", "0"), c:put("kc", "1"), c:put("ka", "2"), c:put("kb", "3"), c:put("é", "4") }
  end)
  after_each(function() c:__close() end)

  it("of one key has the same response as with a limit, which takes the general path", function()
    c:call("kv/put", { key = "leased", value = "v", lease = c:call("lease/grant", { TTL = 60 }).ID })
    c:put("empty", "")
    c:put("large", ("v"):rep(70000))
    for _, key in ipairs { "kb", "é", "leased", "empty", "large", "missing" } do
      local general <const>, of_general <const> = c:call("kv/range", { key = key, limit = 1 })
      local short <const>, of_short <const> = c:call("kv/range", { key = key })
      assert.same({ general, of_general.headers["x-raft-index"] }, { short, of_short.headers["x-raft-index"] })
    end
  end)

  it("counts the whole interval, whatever its limit and filters", function()
    for _, case in ipairs {
      { { limit = 2 }, "ka=2 kb=3", true }, { { limit = 3 }, "ka=2 kb=3 kc=1" }, { { count_only = true }, "" },
      { { keys_only = true, limit = -1 }, "ka= kb= kc=" }, { { min_mod_revision = at[3] }, "ka=2 kb=3" },
      { { max_mod_revision = at[2], limit = 1 }, "kc=1" }, { { min_create_revision = at[2] }, "ka=2 kc=1" },
      { { max_create_revision = at[2], limit = 1 }, "kb=3", true },
    } do
      local got <const> = c:call("kv/range", prefix("k", case[1]))
      assert.same({ 3, case[2], case[3] }, { got.count, shown(got.kvs), got.more })
    end
  end)

  it("has bounds of any bytes, and no end if its end is one NUL", function()
    assert.equal("kb=3", c:list { key = "ka\0", range_end = "kb\0" })
    assert.equal("kc=1 é=4", c:list { key = "kc", range_end = "\0" })
    assert.equal("é=4", c:list { key = "\xC3", range_end = "\xFF" })
    assert.same({ "", "" }, { c:list { key = "kc", range_end = "ka" }, c:list { key = "ka\0" } })
    assert.equal(2, c:call("kv/deleterange", { key = "ka\0", range_end = "\xC3" }).deleted)
    assert.equal("ka=2 é=4", c:list())
  end)

  it("is sorted before its limit is applied", function()
    for target, expected in pairs {
      KEY = { "ka=2 kb=3", "kc=1 kb=3" }, CREATE = { "kb=3 kc=1", "ka=2 kc=1" }, MOD = { "kc=1 ka=2", "kb=3 ka=2" },
      VALUE = { "kc=1 ka=2", "kb=3 ka=2" }, VERSION = { "ka=2 kc=1", "kb=3 ka=2" },
    } do
      for i, order in ipairs { "ASCEND", "DESCEND" } do
        assert.equal(expected[i], c:list(prefix("k", { sort_target = target, sort_order = order, limit = 2 })), target)
      end
    end
  end)

  it("at an old revision has the entries and the count of that time, and the current header", function()
    local before <const> = c:call("kv/range", prefix "k").kvs
    c:call("kv/deleterange", { key = "ka", range_end = "kc" })
    c:fill("k", 3)
    local last <const> = c:put("kb", "again")
    assert.same(before, c:call("kv/range", prefix("k", { revision = at[4] })).kvs)
    local page <const> = c:call("kv/range", prefix("k", { revision = at[2], limit = 1 }))
    assert.same({ "kb=0", 2, true, last }, { shown(page.kvs), page.count, page.more, page.header.revision })
    assert.equal(FUTURE, c:try("kv/range", { key = "ka", revision = last + 1 }))
  end)

  it("fails as compacted when the history has lost its revision, and names the option", function()
    for _ = 1, 20 do c:put("ka", ("x"):rep(8000)) end
    local text <const>, response <const> = c:try("kv/range", prefix("k", { revision = at[4] }))
    assert.equal(COMPACTED, text)
    assert.matches("--watch-history-bytes", response.headers["x-cause"], 1, true)
  end)

  it("fails before the mark of a compaction, which only moves forward and frees nothing", function()
    c:call("kv/compaction", { revision = at[4] })
    assert.equal(COMPACTED, c:try("kv/range", { key = "kb", revision = at[3] }))
    assert.equal("kb=3", c:list { key = "kb", revision = at[4] })
    for _, old in ipairs { -1, 0, at[3], at[4] } do
      assert.equal(COMPACTED, c:try("kv/compaction", { revision = old }))
    end
    assert.equal(FUTURE, c:try("kv/compaction", { revision = at[5] + 1 }))
    assert.equal("200 0", c:said("GET /kv/kb?raw&at=" .. at[3]))
  end)
end)

describe("a put", function()
  it("keeps the value or the lease of an existing key on request, and returns the previous entry", function()
    local c <close> = etcd.cluster()
    local lease <const> = c:call("lease/grant", { TTL = 60 }).ID
    assert.equal("3 etcdserver: key not found", c:try("kv/put", { key = "a", ignore_value = true }))
    assert.is_nil(c:call("kv/put", { key = "a", value = "1", lease = lease, prev_kv = true }).prev_kv)
    assert.same(c:get "a", c:call("kv/put", { key = "a", value = "2", ignore_lease = true, prev_kv = true }).prev_kv)
    assert.equal(lease, c:get("a").lease)
    c:call("kv/put", { key = "a", ignore_value = true })
    assert.same({ "2" }, { c:get("a").value, c:get("a").lease })
  end)
end)

describe("a transaction", function()
  it("compares each target with each operator, whether it writes or not", function()
    local c <close> = etcd.cluster()
    c:put "a"
    c:call("kv/put", { key = "a", value = "5", lease = c:call("lease/grant", { TTL = 60 }).ID })
    local entry <const> = c:get "a"
    for target, field in pairs {
      VERSION = "version", CREATE = "create_revision", MOD = "mod_revision", LEASE = "lease", VALUE = "value",
    } do
      for more = -1, 1 do
        local holds <const> = { EQUAL = more == 0, NOT_EQUAL = more ~= 0, LESS = more > 0, GREATER = more < 0 }
        for result, expected in pairs(holds) do
          local function succeeds(key, operand, success)
            local compare <const> = { key = key, target = target, result = result, [field] = tostring(operand) }
            return c:call("kv/txn", { compare = { compare }, success = success }).succeeded == true
          end
          local of_missing <const> = expected and target ~= "VALUE" -- the numbers of a missing key are 0
          assert.same({ expected, expected, of_missing, of_missing }, {
            succeeds("a", entry[field] + more), succeeds("a", entry[field] + more, { put "b" }),
            succeeds("none", more), succeeds("none", more, { put "b" }),
          }, target .. " " .. result)
        end
      end
    end
  end)

  for branch, version in pairs { success = 1, failure = 2 } do
    it(("shows each read of its branch `%s` the earlier writes, and not the later ones"):format(branch), function()
      local c <close> = etcd.cluster()
      local old <const> = c:put("kb", "1")
      local read <const> = { request_range = prefix("k", { sort_target = "CREATE" }) }
      local got <const> = c:call("kv/txn", { compare = { { key = "kb", version = version } },
        [branch] = { read, put("ka", "2"), read, { request_delete_range = { key = "kb", prev_kv = true } }, read } })
      local new <const>, responses <const> = got.header.revision, got.responses
      for i, expected in pairs { [1] = { "kb=1", old }, [3] = { "kb=1 ka=2", new }, [5] = { "ka=2", new } } do
        assert.same(expected, { shown(responses[i].response_range.kvs), responses[i].response_range.header.revision })
      end
      assert.equal("kb=1", shown(responses[4].response_delete_range.prev_kvs))
      assert.same({ c:get "ka" }, responses[5].response_range.kvs)
    end)
  end

  it("may write a key once in each branch, but not twice in one", function()
    local c <close>, delete <const> = etcd.cluster(), { request_delete_range = { key = "a", range_end = "\0" } }
    for _, ops in ipairs { { put "b", put "b" }, { put "b", delete }, { delete, put "b" } } do
      assert.equal("3 etcdserver: duplicate key given in txn request", c:try("kv/txn", { failure = ops }))
    end
    assert.equal("ok", c:try("kv/txn", { success = { put "b" }, failure = { delete, delete } }))
  end)

  it("writes nothing if a lease of its chosen branch is missing", function()
    local c <close>, ops <const> = etcd.cluster(), { put "a", { request_put = { key = "b", lease = 999 } } }
    assert.equal("5 etcdserver: requested lease not found", c:try("kv/txn", { success = ops }))
    assert.equal("ok", c:try("kv/txn", { failure = ops }))
    assert.equal("", c:list())
  end)
end)

describe("the three APIs", function()
  it("read and watch each other's writes, and count them all in `version`", function()
    local c <close> = etcd.cluster()
    local watch <const>, created <const> = c:watch { key = "a", prev_kv = true }, c:put("a", "\0\xFF")
    assert.same({ "200 \0\xFF", "200 \0\xFF" }, { c:said "GET /kv/a?raw", c:said "GET /v1/kv/a?raw" })
    c:ask("PUT /kv/a?raw", "2")
    c:ask("PUT /v1/kv/a", "3")
    c:ask("POST /kv/add", '{"key":"a"}')
    local index <const> = math.tointeger(c:entry("a").ModifyIndex)
    assert.same({ key = "a", value = "4", version = 4, create_revision = created, mod_revision = index }, c:get "a")
    local blocked <const> = c:send("GET /v1/kv/a?index=" .. index)
    local native <const> = c:send("GET /watch?prefix=a&wait=1m&after=" .. index)
    assert.equal("a=\0\xFF a=2(\0\xFF) a=3(2) a=4(3)", watch:events())
    c:call("kv/deleterange", { key = "a" })
    assert.equal("-a(4)", watch:events())
    assert.equal(404, blocked().status)
    assert.matches('"delete"', native().body)
    c:ask("PUT /v1/kv/a", "5")
    assert.equal(1, c:get("a").version)
  end)
end)
