-- Tests nested and large transactions, and compares on intervals. spec/clients/etcd/compare.py compares them with etcd.
local etcd = require "spec.support.etcd"
local etcd_txn = require "spec.support.etcd_txn"
local types = require "native.types"

local DUPLICATE <const> = "3 etcdserver: duplicate key given in txn request"
local TOO_MANY <const> = "3 etcdserver: too many operations in txn request"

local function put(key, value) return { request_put = { key = key, value = value } } end
local function get(key) return { request_range = key:find "/$" and etcd.prefix(key) or { key = key } } end
local function delete(key) return { request_delete_range = key:find "/$" and etcd.prefix(key) or { key = key } } end
local function exists(key) return { key = key, result = "GREATER", version = 0 } end

local function nested(compare, success, failure)
  return { request_txn = { compare = compare and { compare }, success = success, failure = failure } }
end

local function each(count, make)
  local list <const> = {}
  for i = 1, count do list[i] = make(("k/%06d"):format(i)) end
  return list
end

-- Returns a response as text: "yes(put no(a=1 -2))".
local function shown(txn)
  local words <const> = {}
  for i, op in ipairs(txn.responses or {}) do
    words[i] = op.response_txn and shown(op.response_txn) or op.response_range and etcd.shown(op.response_range.kvs)
      or op.response_put and "put" or "-" .. (op.response_delete_range.deleted or 0)
  end
  return ("%s(%s)"):format(txn.succeeded and "yes" or "no", table.concat(words, " "))
end

describe("a transaction of etcd's API", function()
  local c, at
  local function run(...) return shown(c:call("kv/txn", { success = { ... } }, at)) end
  local function try(...) return (c:try("kv/txn", { success = { ... } }, at)) end
  before_each(function()
    c = etcd.cluster { nodes = 3, part_items = 8, step_bytes = 1024 }
    at = { node = c.follower }
  end)
  after_each(function() c:__close() end)

  it("decides all nested ones by the state before it, and shows their reads the earlier writes", function()
    c:fill("d/", 2)
    local watch <const> = c:watch { key = "a", range_end = "z" }
    assert.equal("yes(put no(a=1 yes(-2 ) put) no() b=2)", run(put("a", "1"),
      nested(exists "a", { put("b", "1"), delete "x" },
        { get "a", nested(exists "d/000001", { delete "d/", get "d/" }, { put "c" }), put("b", "2") }),
      nested(exists "b", { put "e" }), get "b"))
    assert.equal("a=1 -d/000001 -d/000002 b=2", watch:events())
    assert.equal("yes(yes(no(b=2)) a=1)", run(nested(exists "a", { nested(exists "c", nil, { get "b" }) }), get "a"))
  end)

  it("changes nothing if a chosen nested put is impossible, and ignores the others", function()
    local bad <const> = { request_put = { key = "b", lease = 999 } }
    assert.equal("5 etcdserver: requested lease not found", try(put "a", nested(exists "a", nil, { bad })))
    assert.equal("", c:list())
    assert.equal("yes(put no())", run(put "a", nested(exists "a", { bad })))
  end)

  it("may write a key twice only in different branches of one transaction", function()
    assert.equal("ok", try(nested(nil, { put "d/a", nested(nil, { put "b" }) }, { delete "d/", put "b" })))
    assert.equal("ok", try(delete "d/", nested(nil, { delete "d/a", put "d0" })))
    for _, first in ipairs { put "d/a", delete "d/a", delete "d/" } do
      local inner <const> = nested(nil, nil, { nested(nil, { put "d/a" }) })
      assert.equal(DUPLICATE, try(first, inner))
      assert.equal(DUPLICATE, try(inner, nested(nil, { first })))
    end
  end)

  it("compares each key of an interval, or a missing key if there is none", function()
    c:fill("k/", 50)
    c:put("k/000050", "w")
    for _, row in ipairs {
      { true, "k/", { result = "GREATER", version = 0 } }, { false, "k/", { version = 1 } },
      { false, "k/", { target = "VALUE", value = "v" } }, { true, "k/00004", { target = "VALUE", value = "v" } },
      { true, "none/", { target = "MOD", mod_revision = 0 } }, { false, "none/", { target = "VALUE", value = "" } },
    } do
      for _, op in ipairs { get "a", put "a" } do
        local txn <const> = c:call("kv/txn", { compare = { etcd.prefix(row[2], row[3]) }, success = { op } }, at)
        assert.equal(row[1], txn.succeeded or false)
      end
    end
  end)

  it("counts nested operations as etcd does", function()
    assert.equal("ok", try(put "a", nested(nil, each(126, put))))
    assert.equal(TOO_MANY, try(put "a", nested(nil, each(127, put))))
  end)
end)

describe("the limits of a transaction", function()
  it("allow 10,000 operations with --max-txn-ops, in parts that no reader sees", function()
    local c <close> = etcd.cluster { options = { max_txn_ops = 10000 }, key_ns = 2000, turn_work_ms = 20 }
    local outcome <const> = c:begin("kv/txn", {
      compare = each(10000, function(key) return { key = key, version = 0 } end), success = each(10000, put),
    })
    local counts <const> = {}
    repeat
      counts[c:call("kv/range", etcd.prefix("k/", { count_only = true, serializable = true })).count or 0] = true
    until outcome()
    assert.equal(10000, #outcome().json.responses)
    counts[0], counts[10000] = nil, nil
    assert.same({}, counts)
    assert.equal(TOO_MANY, c:try("kv/txn", { success = each(10001, put) }))
  end)

  it("count the list of its answers in the memory for reads #long", function()
    local c <close> = etcd.cluster { options = { max_txn_ops = 10000, max_memory_bytes = 24 << 20 } }
    local function try(width, ...)
      local inner <const> = nested(nil, each(width, function() return nested() end))
      return (c:try("kv/txn", { success = { nested(nil, each(width, function() return inner end)), ... } }))
    end
    assert.equal("8 etcdserver: too many requests", try(160))
    assert.equal("14 etcdserver: request timed out", try(160, put("a", "1"), get "a"))
    assert.equal("ok", try(160, put("b", "2")))
    assert.equal("a=1 b=2", c:list())
    for _ = 1, 5 do assert.equal("ok", try(100)) end
  end)

  it("refuse a write that compares more than a million keys", function()
    local c <close> = etcd.cluster()
    c:fill("k/", 8200)
    local compares <const> = each(128, function() return etcd.prefix("k/", { version = 1 }) end)
    assert.matches("^3 compare: .*1048576 keys", (c:try("kv/txn", { compare = compares, success = { put "a" } })))
    compares[128] = nil
    assert.is_true(c:call("kv/txn", { compare = compares, success = { put "a" } }).succeeded)
  end)

  it("allow 16 levels in gRPC, and 9 in JSON", function()
    local c <close>, op, message = etcd.cluster(), get "a", "\18\5\10\3\10\1a"
    c:put "a"
    for level = 1, 17 do
      op, message = nested(nil, { op }), "\18" .. ("s1"):pack("\34" .. ("s1"):pack(message))
      assert.matches(level <= 9 and "^ok" or "^3 .*nested deeper", (c:try("kv/txn", { success = { op } })))
      local response <const> = c:ask("POST /etcdserverpb.KV/Txn", (">xs4"):pack(message),
        { headers = { ["Content-Type"] = "application/grpc" } })
      assert.equal(level <= 16 and 200 or 400, response.status)
    end
  end)

  it("include the rights for each branch and each compared interval", function()
    local c <close> = etcd.cluster { options = { tokens = true } }
    c.token = c:ask("POST /tokens", '{"id":"admin","admin":true}').json.secret
    local at <const> = { token = c:ask("POST /tokens", '{"id":"app","grants":{"app/":"rw"}}').json.secret }
    local function try(op) return (c:try("kv/txn", { success = { put "app/a", op } }, at)) end
    assert.equal("ok", try(nested(etcd.prefix "app/", { get "app/" })))
    for _, op in ipairs {
      nested(nil, nil, { put "b" }), nested(nil, nil, { nested(nil, { get "b" }) }), nested(exists "b"),
      nested { key = "app/", range_end = "b" },
    } do
      assert.equal("7 etcdserver: permission denied", try(op))
    end
  end)

  it("let no deletion in a branch that does not run make room in a full store", function()
    local c <close> = etcd.cluster { options = { max_data_bytes = 1 << 20 } }
    local value <const> = ("v"):rep(300000)
    for i = 1, 3 do c:put("k/" .. i, value) end
    local function try(compare)
      return (c:try("kv/txn", { success = { nested(compare, { delete "k/" }), put("new", value) } }))
    end
    for _, compare in ipairs { exists "none", etcd.prefix("k/", { version = 0 }) } do
      assert.matches("^8 .*space exceeded", try(compare))
    end
    assert.equal("ok", try(exists "k/1"))
  end)

  it("keep new kinds of writes from a cluster with older members", function()
    local c <close> = etcd.cluster { command_level = 7 }
    assert.matches("^12 .*upgrade", (c:try("kv/txn", { success = { nested(nil, { put "a" }) } })))
    assert.equal("ok", c:try("kv/txn", { success = { nested(etcd.prefix "a", { get "a" }) } }))
    assert.equal("ok", c:try("kv/txn", { compare = { { key = "a", range_end = "" } }, success = each(128, put) }))
  end)
end)

describe("the tree of items in a command", function()
  local function marker(kind, skipped) return ("<BBBBBBI4"):pack(1, kind, 0, 0, 0, 4, #skipped) .. skipped end
  local function tree(first, second) return marker(8, first .. marker(9, second):sub(1, 10)) .. second end
  local function decodes(items) return types.decode_command(("<BBI2i8s4"):pack(1, 24, 0, 0, items)) end

  it("is refused unless its markers nest", function()
    local write <const>, compare <const> = etcd_txn { { put = "a" } }.value, "\0\0\4\0\1a\0\1b"
    assert(decodes(tree(compare .. tree(write, ""), tree("", write))))
    for _, items in ipairs {
      compare, write .. tree("", ""), tree("", "") .. write, tree("", "") .. tree("", ""), tree(write .. compare, ""),
      tree("", compare), marker(8, write), tree(write, write):sub(1, -#write - 1), tree(marker(9, ""), ""),
      tree(marker(8, ""), ""), tree(tree("", write):sub(1, 20), write), tree("", "\2" .. write:sub(2)),
    } do
      assert.is_nil((decodes(items)))
    end
  end)
end)
