-- Tests that histories, messages and broken invariants name the worker that has sent a request.
local authors = require "kvserver.scenario.history.authors"
local histories = require "kvserver.scenario.history"
local kv = require "kvserver.scenario"
local verdict = require "kvserver.scenario.run.verdict"
local verdicts = require "spec.support.verdicts"

describe("a request of a worker", function()
  it("has the worker's name beside its client id, unless the client has a name", function()
    verdicts.expect("pass", "", function(c)
      c.kv.put("k", "scenario")
      c:worker("shop", function()
        c.kv.put("k", "c.kv")
        kv.spawn(function() assert(c:client():put("k", "task").ok) end):join()
        assert(c:client { id = "alice" }:put("k", "named").ok)
      end):join()
      c.kv.put("k", "scenario again")
      local names <const> = {}
      for i, op in ipairs(c.history) do
        local fields <const> = histories.fields(op)
        names[i] = ("%s %s %d"):format(fields.worker, fields.client, fields.seq)
      end
      assert.same({ "nil c1 1", "shop c1 2", "shop c2 1", "nil alice 1", "nil c1 3" }, names)
      assert.matches("^put k = c.kv by shop, ", histories.sentence(c.history[2]))
      assert.matches(" shop put k = c.kv", histories.draw(c.history, { c.history[2] }))
    end)
  end)

  it("has no name if it belongs to a load", function()
    verdicts.expect("pass", "", function(c)
      c:worker("shop", function()
        local load <const> = c:load { clients = 1 }
        kv.sleep "50ms"
        load:stop()
      end):join()
      for _, op in ipairs(c.history) do assert.is_nil(op.worker) end
    end)
  end)

  it("is named and numbered after the worker in the line of a fault", function()
    verdicts.expect("pass", "shop: request 1, PUT /kv/order", function(c)
      c.kv.put("k", "v")
      c:fault { kind = "lose_response", key = "order" }
      c:worker("shop", function() c.kv.put("order", "1") end):join()
    end)
  end)
end)

describe("an error in a worker", function()
  it("names the worker", function()
    local result <const> = verdicts.expect("fail", "wrong", function(c)
      c:worker("shop", function() kv.spawn(function() error "wrong" end):join() end):join()
    end)
    assert.matches("\nin the worker shop$", verdict.text(result))
    assert.is_nil(verdicts.expect("fail", "wrong", function() error "wrong" end).worker)
  end)
end)

describe("a broken invariant", function()
  local function expect(text, write)
    verdicts.expect("fail", text, function(c)
      c:invariant("no key", "k", function(keys) return next(keys) == nil end)
      c:worker("other", function() c.kv.put("unrelated", "v") end)
      c:worker("shop", function() write(c) end):join()
    end)
  end

  it("names the worker", function()
    expect('put k = "v", by shop\n', function(c) c.kv.put("k", "v") end)
    expect('put k = "v", by shop\n', function(c) assert(c:connect { retry_ms = 1000 }:put("k", "v").ok) end)
  end)

  it("names the worker that uses a client, whichever one has created it", function()
    expect('put k = "v", by shop\n', function(c)
      local client <const> = c:worker("creator", function() return c:connect { retry_ms = 1000 } end):join()
      assert(client:put("k", "v").ok)
    end)
    expect('put k = "v", by shop\n', function(c) assert(c:client { id = "alice" }:put("k", "v").ok) end)
  end)

  it("names the worker whose response is lost", function()
    expect('put k = "v", probably by shop\n', function(c)
      c:fault { kind = "lose_response", key = "k" }
      c.kv.put("k", "v")
    end)
  end)
end)

describe("the authors of a change without a response", function()
  local function authors_of(change, history)
    local found <const> = {}
    history.omitted_keys, history.omitted_prefixes = { unrecorded = true }, { ["a/unrecorded/"] = true }
    for i, op in ipairs((authors.of(history, { index = 9, changes = { change } }))) do found[i] = op.id end
    return found
  end

  it("are the writes that fit it, and that may have had this index", function()
    assert.same({ 1, 8 }, authors_of({ op = "put", key = "k", value = "v" }, {
      { id = 1, kind = "put", key = "k", value = "v", called = 1 },
      { id = 2, kind = "put", key = "k", value = "v", called = 1, returned = 2 },
      { id = 3, kind = "put", key = "k", value = "v", called = 3, returned = 4, log_index = 8 },
      { id = 4, kind = "put", key = "k", value = "other", called = 5 },
      { id = 5, kind = "put", key = "k", value = "v", called = 5, outcome = "fail" },
      { id = 6, kind = "cas", key = "k", value = "v", called = 5, saw = false, log_index = 9 },
      { id = 7, kind = "get", key = "k", called = 5, log_index = 9 },
      { id = 8, kind = "add", key = "k", called = 5 },
      { id = 9, kind = "delete", key = "k", called = 5 },
    }))
  end)

  it("are unknown if a client without a record has written the key", function()
    local history <const> = { { id = 1, kind = "delete", key = "", is_prefix = true, called = 1 } }
    assert.same({}, authors_of({ op = "delete", key = "unrecorded" }, history))
    assert.same({}, authors_of({ op = "delete", key = "a/unrecorded/b" }, history))
  end)

  it("include the deletion of a prefix, but not if the key's lease has ended", function()
    local history <const> = { { id = 1, kind = "delete", key = "a/", is_prefix = true, called = 1 } }
    assert.same({ 1 }, authors_of({ op = "delete", key = "a/b", reason = "deleted" }, history))
    assert.same({}, authors_of({ op = "delete", key = "b", reason = "deleted" }, history))
    assert.same({}, authors_of({ op = "delete", key = "a/b", reason = "expired" }, history))
  end)
end)
