-- Tests how raw HTTP requests become operations of the history. The requests go to simulated nodes.
local check = require "kvserver.check"
local effort = require "spec.support.effort"
local execution = require "kvserver.scenario.run.execution"
local histories = require "kvserver.scenario.history"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local locks = require "kvserver.scenario.program.locks"
local traffic = require "kvserver.scenario.history.traffic"
local types = require "kvserver.types"

local Program = {}
Program.__index = Program

-- Records the start of a request. Returns its entry, and a function that delivers it and returns the response.
function Program:begin(method, target, body, headers)
  local node <const> = self.node
  self.count = self.count + 1
  body = type(body) == "table" and json.encode(body) or body
  local entry <const> = self.recorder:begin {
    client = "app", node = node.id, number = self.count, method = method, target = target, headers = headers,
    body = body,
  }
  return entry, function()
    local response <const>, why = node.world:http(node.id, method, target,
      { headers = headers, body = body, timeout_ms = 1000, follow = false })
    return response or (why == "connect" and why or "closed")
  end
end

-- Sends a request. Returns its entry, the decoded body of the response, and the response.
function Program:send(...)
  local entry <const>, deliver <const> = self:begin(...)
  local response <const> = deliver()
  entry:finish(response)
  return entry, response.body and json.decode(response.body), response
end

-- Sends a request that takes effect, but records no response.
function Program:lose(...)
  local entry <const>, deliver <const> = self:begin(...)
  deliver()
  entry:finish("closed", "lose_response")
  return entry
end

local function with_program(f, options)
  local c <close> = kv.cluster(options or { nodes = 1 })
  local ok, why = c.world:run(function()
    c:start()
    local program <const> = setmetatable({ recorder = traffic.new(c), node = c:wait_leader(), count = 0 }, Program)
    assert.equal("ok", c:client():put("ready", "yes").outcome)
    f(program, c)
  end)
  if not ok then error(type(why) == "table" and why.failed or why, 0) end
end

-- Returns the lines that check.linearizable has printed.
local function check_all(c)
  assert.equal("yes", c:client():get("ready").value) -- without a read, the checks would be undecided
  local log <const>, lines <const> = execution.log, {}
  execution.log = function(text, ...) lines[#lines + 1] = text:format(...) end
  local ok <const>, why <const> = pcall(check.linearizable, c.history)
  execution.log = log
  if not ok then error(why, 0) end
  assert.matches("are linearizable", lines[#lines]) -- and not undecided
  check.exactly_once(c.history)
  check.no_acked_write_lost(c.history)
  for _, op in ipairs(c.history) do
    assert.is_string(json.encode(histories.fields(op)))
    assert.is_string(histories.sentence(op))
  end
  return lines
end

local function failure(f, history)
  local ok <const>, why <const> = pcall(f, history)
  assert.is_false(ok)
  return why.failed or error(why, 0)
end

local function outcome(entry)
  return entry.operations[1].outcome
end

describe("the requests of a program", function()
  it("does not judge a read of the past as a current read", function()
    with_program(function(program, c)
      local at <const> = select(3, program:send("PUT", "/kv/k", { value = "old" })).headers["x-raft-index"]
      program:send("PUT", "/kv/k", { value = "new" })
      assert.equal("old", select(2, program:send("GET", "/kv/k?at=" .. at)).value)
      program:send("GET", "/kv?at=" .. at)
      program:send("POST", "/kv/mget?at=" .. at, { keys = { "k" } })
      check_all(c)
    end)
  end)

  it("have the same operations in all spellings", function()
    with_program(function(p, c)
      for _, request in ipairs {
        { "/kv/a%2Fb", '{"value":"v","ttl_ms":null}' }, { "/kv/a/b", '\xef\xbb\xbf{"value_base64":"dg=="}' },
        { "/kv/a/b?raw", "v" }, { "/kv/a/b", "v", { ["content-type"] = "Application/Octet-Stream; x=y" } },
        { "/v1/kv/a%2Fb?flags=3", "v" },
      } do
        local op <const> = p:send("PUT", table.unpack(request)).operations[1]
        assert.same({ "put", "a/b", "v", "ok" }, { op.kind, op.key, op.value, op.outcome, op.expires })
      end
      for _, target in ipairs { "/kv/a/b", "/kv/a/b?raw=1", "/v1/kv/a/b", "/v1/kv/a/b?raw" } do
        assert.equal("200, saw v", p:send("GET", target).operations[1].response)
      end
      check_all(c)
    end)
  end)

  it("have the kind request if they concern no key", function()
    with_program(function(p, c)
      assert.equal("GET /status by app", histories.sentence(p:send("GET", "/status").operations[1]):match "^[^,]*")
      assert.equal("fail", outcome(p:send("PUT", "/kv/k", "{")))
      p:send("POST", "/txn", "{}")
      assert.equal(3, c.history:counts().request)
      assert.equal("fail", outcome(p:send("POST", "/kv/mdelete", '{"keys":["\xff"]}')))
      local cas <const> = { key = "ready", expected = "yes", value = "no" }
      assert.equal("fail", outcome(p:send("POST", "/kv/cas", cas, { ["if-none-match"] = "*" })))
      check_all(c)
    end)
  end)

  it("are one operation if they have the same seq and content", function()
    with_program(function(p, c)
      local first <const> = p:lose("PUT", "/kv/k", { value = "a", client_id = "x", seq = 1 })
      assert.equal("unknown", outcome(first))
      local op <const> = p:send("PUT", "/kv/k?raw", "a", { ["x-client-id"] = "x", ["x-seq"] = "1" }).operations[1]
      assert.equal(first.operations[1], op)
      local attempts <const> = histories.fields(op).attempts
      assert.same({ "ok", "lose_response", 1, 2 }, { op.outcome, attempts[1].fault, op.number, attempts[2].number })
      for _, seq in ipairs { (1 << 60) + 1, (1 << 60) + 2 } do
        assert.equal(seq, p:send("PUT", "/kv/k", { value = "a", client_id = "x", seq = seq }).operations[1].seq)
      end
      check_all(c)
    end)
  end)

  it("do not take the stored response of a different request for their result", function()
    with_program(function(p, c)
      local function put(how, value, seq)
        return p[how](p, "PUT", "/kv/k", { value = value, client_id = "x", seq = seq })
      end
      put("lose", "a", 1)
      assert.equal("fail", outcome(put("send", "b", 1)))
      put("lose", "c", 1)
      assert.equal("unknown", outcome(put("send", "c", 1)))
      local late <const>, deliver <const> = p:begin("PUT", "/kv/k", { value = "d", client_id = "x", seq = 2 })
      put("send", "e", 3)
      late:finish(deliver())
      assert.equal("fail", outcome(late))
      c:client { id = "x" }:put("k", "f")
      assert.equal("e", p:send("GET", "/kv/k").operations[1].saw)
      check_all(c)
    end)
  end)

  it("are one operation if the second one follows a redirect", function()
    with_program(function(p, c)
      local leader <const> = p.node
      p.node = c:others(leader)[1]
      local first <const> = p:send("PUT", "/kv/k?raw", "a")
      assert.equal("fail", outcome(first))
      p.node = leader
      assert.equal(first.operations, p:send("PUT", "/kv/k?raw", "a").operations)
      assert.equal("ok", outcome(first))
      assert.not_equal(first.operations, p:send("PUT", "/kv/k?raw", "a").operations)
    end, { nodes = 3 })
  end)

  it("get the outcome of an asynchronous write from /ops", function()
    with_program(function(p, c)
      local cas <const> = { key = "k", expected = "x", value = "a" }
      local entry <const>, body <const> = p:send("POST", "/kv/cas?mode=async", cas)
      assert.equal("unknown", outcome(entry))
      c.world:sleep(100)
      p:send("GET", "/ops/" .. body.op_id)
      assert.same({ "ok", false }, { outcome(entry), entry.operations[1].saw })
    end)
  end)

  it("are stale reads if that is the default of the nodes", function()
    with_program(function(p)
      assert.is_true(p:send("GET", "/kv/k").operations[1].stale)
      assert.is_nil(p:send("GET", "/kv/k?read=readindex").operations[1].stale)
    end, { nodes = 1, config = { read_policy = "stale" } })
  end)

  it("leave no token in the history", function()
    with_program(function(p, c)
      p:send("GET", "/v1/kv/k?token=SECRET&Token=SECRET", nil, { ["x-consul-token"] = "SECRET" })
      p:send("GET", "/v1/acl/info/SECRET")
      p:begin("POST", "/tokens", { id = "t" }):finish { status = 200, body = '{"ok":true,"secret":"SECRET"}' }
      for _, op in ipairs(c.history) do assert.not_matches("SECRET", json.encode(histories.fields(op))) end
    end)
  end)

  it("tell which leases they use and end", function()
    with_program(function(p)
      local lock <const>, body <const> = p:send("PUT", "/kv/l?raw&ttl=2s", "me", { ["if-none-match"] = "*" })
      assert.same({
        writes = true, stale = false, keys = { "l" }, overwrites = false, has_seq = false, waits = false,
        consul = false, lease = { path = "/kv/l", lasts_ms = 2000 },
      }, lock.meaning)
      assert.is_nil(p:send("PUT", "/kv/l?raw&ttl=2s", "you", { ["if-none-match"] = "*" }).meaning.lease)
      assert.same(lock.meaning.lease, p:send("POST", ("/leases/%d/renew"):format(body.lease)).meaning.lease)
      assert.equal("/kv/l", p:send("DELETE", "/kv/l").meaning.ends_lease)

      local grant <const>, granted <const> = p:send("POST", "/leases?ttl=3s")
      assert.same({ path = "/leases/" .. granted.lease, lasts_ms = 3000 }, grant.meaning.lease)
      assert.equal(grant.meaning.lease.path, p:send("DELETE", grant.meaning.lease.path).meaning.ends_lease)

      local id <const> = select(2, p:send("PUT", "/v1/session/create", { ttl = "10s", LockDelay = "1s" })).ID
      local session <const> = { path = "/v1/session/info/" .. id, lasts_ms = 21000, delay_ms = 1000 }
      assert.same(session, p:send("PUT", "/v1/kv/l?acquire=" .. id, "me").meaning.lease)
      assert.same(session, p:send("PUT", "/v1/session/renew/" .. id).meaning.lease)
      local destroy <const> = p:send("PUT", "/v1/session/destroy/" .. id).meaning
      assert.same({ session.path, 1000 }, { destroy.ends_lease, destroy.lock_delay_ms })
    end)
  end)
end)

describe("the checks of a program's history", function()
  it("pass when the end of a session deletes a value that a later write has stored", function()
    with_program(function(p, c)
      local id <const> = select(2, p:send("PUT", "/v1/session/create", { TTL = "10s", Behavior = "delete" })).ID
      p:send("PUT", "/v1/kv/k?acquire=" .. id, "a")
      c:client():put("k", "b")
      p:send("PUT", "/v1/session/destroy/" .. id)
      assert.equal("404, saw nothing", p:send("GET", "/v1/kv/k").operations[1].response)
      check_all(c)
    end)
  end)

  it("pass when a value is written twice, and when a cas replaces an empty value", function()
    with_program(function(p, c)
      for _, value in ipairs { "a", "b", "a", "" } do
        p:send("PUT", "/kv/k?raw", value)
        c.world:sleep(1)
        p:send("GET", "/kv/k")
        c.world:sleep(1)
      end
      assert.is_true(p:send("POST", "/kv/cas", { key = "k", expected = "", value = "c" }).operations[1].saw)
      check_all(c)
    end)
  end)

  it("pass when a response is incomplete", function()
    with_program(function(p, c)
      p:send("PUT", "/kv/k?raw", "value")
      for _, target in ipairs { "/kv/k", "/kv/k?raw", "/kv", "/v1/kv/k", "/v1/kv/k?raw", "/v1/kv/?recurse" } do
        local entry <const>, deliver <const> = p:begin("GET", target)
        local response <const> = deliver()
        response.body, response.is_partial = response.body:sub(1, 3), true
        entry:finish(response)
        assert.equal("200, no value", entry.operations[1].response)
      end
      check_all(c)
    end)
  end)

  it("leave out all keys if a node accepts a write that seems to be malformed", function()
    with_program(function(p, c)
      p:begin("PUT", "/kv/ready", "?"):finish(c.world:http(p.node.id, "PUT", "/kv/ready?raw", { body = "?" }))
      p:send("GET", "/kv/ready")
      local undecided <const> = stub(execution, "undecided")
      check.linearizable(c.history)
      undecided:revert()
      assert.stub(undecided).was_called(1)
      assert.equal("check: all keys are left out, because the effect of PUT /kv/ready is unknown",
        c.run.lines[#c.run.lines].text)
    end)
  end)

  it("pass when the retry of a transaction with a conditional delete has no results", function()
    with_program(function(p, c)
      local txn <const> = { ["if"] = { { key = "k", value = "a" } }, ["then"] = { { delete = "k" } } }
      p:send("PUT", "/kv/k?raw", "a")
      p:lose("POST", "/txn", txn, { ["idempotency-key"] = "i" })
      assert.equal("ok", outcome(p:send("POST", "/txn", txn, { ["idempotency-key"] = "i" })))
      check_all(c)
    end)
  end)

  for _, read in ipairs {
    { "GET", "/kv/k" }, { "GET", "/kv/k?raw" }, { "HEAD", "/kv/k" }, { "GET", "/kv?prefix=k" },
    { "POST", "/kv/mget", '{"keys":["k"]}' }, { "POST", "/txn", '{"then":[{"get":"k"}]}' }, { "GET", "/v1/kv/k" },
    { "GET", "/v1/kv/k?raw" }, { "GET", "/v1/kv/?recurse" }, { "PUT", "/v1/txn", '[{"KV":{"Verb":"get","Key":"k"}}]' },
    { "PUT", "/v1/txn", '[{"KV":{"Verb":"get-tree","Key":""}}]' },
  } do
    it("fail when a node repeats an old response to " .. table.concat(read, " "), function()
      with_program(function(p, c)
        p:send("PUT", "/kv/k?raw", "old")
        local old <const> = select(3, p:send(table.unpack(read)))
        p:send("PUT", "/v1/kv/k", "new")
        check.linearizable(c.history)
        c.world:sleep(1)
        p:begin(table.unpack(read)):finish(old)
        assert.matches("the value of k could only be new", failure(check.linearizable, c.history))
      end)
    end)
  end

  for _, write in ipairs {
    { "/kv/k?raw", "new", '{"ok":true}' }, { "/v1/kv/k", "new", "true" },
    { "/v1/txn", '[{"KV":{"Verb":"set","Key":"k","Value":"bmV3"}}]', '{"Results":[]}' },
  } do
    it("fail when a node acknowledges PUT " .. write[1] .. " without applying it", function()
      with_program(function(p, c)
        p:send("PUT", "/kv/k?raw", "old")
        c.world:sleep(1)
        p:begin("PUT", write[1], write[2]):finish { status = 200, headers = {}, body = write[3] }
        assert.matches("the final value of k is old", failure(check.no_acked_write_lost, c.history))
      end)
    end)
  end

  it("fail when a retry with the same seq is applied again", function()
    with_program(function(p, c)
      local function read()
        c.world:sleep(1)
        p:send("GET", "/kv/k")
      end
      p:lose("PUT", "/kv/k?raw", "a", { ["idempotency-key"] = "i" })
      read()
      p:send("PUT", "/kv/k?raw", "b")
      read()
      p:begin("PUT", "/kv/k?raw", "a", { ["idempotency-key"] = "i" }):finish(
        c.world:http(p.node.id, "PUT", "/kv/k?raw", { body = "a" }))
      read()
      assert.matches("a write took effect twice", failure(check.exactly_once, c.history))
    end)
  end)
end)

-- Returns a function that draws a request of any route. `seen` has ids and versions from earlier responses.
local function requests(random, seen)
  local function any(list) return list[random(#list)] end
  local function key() return "k" .. random(8) end
  local function value() return any { "", "a", "b", "\xff", "v" .. random(1000), "v" .. random(1000) } end
  local function item(verb)
    return { KV = { Verb = verb, Key = key(), Value = types.base64_encode(value()), Index = seen.version,
      Session = seen.session } }
  end
  local verbs <const> = {
    "set", "set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree", "get", "get-or-empty", "get-tree",
    "check-index", "check-session", "check-not-exists",
  }
  local function etag() return ('"%d"'):format(seen.version) end
  local function condition() return any { { ["if-match"] = etag() }, { ["if-none-match"] = "*" }, {}, {} } end
  local function branch() return { { get = key() }, any { { put = key(), value = value() }, { delete = key() } } } end
  local makers <const> = {
    function() return any { "GET", "HEAD" }, "/kv/" .. key() .. any { "", "?raw", "?read=stale" }, nil, condition() end,
    function() return "GET", "/kv?" .. any { "prefix=k", "limit=2&after=k2", "keys_only" } end,
    function() return "PUT", "/kv/" .. key() .. any { "", "?mode=async", "?ttl=500ms", "?lease=" .. seen.lease },
      { value = value() }, condition() end,
    function() return "PUT", "/kv/" .. key() .. "?raw&forward", value(), condition() end,
    function() return "DELETE", any { "/kv/" .. key(), "/kv/" .. key(), "/kv?prefix=k&limit=2" }, nil, condition() end,
    function() return "POST", "/kv/cas", { key = key(), expected = any { "", "a" }, value = value() } end,
    function() return "POST", "/kv/add", { key = "n" } end,
    function() return "POST", any { "/kv/mget", "/kv/mdelete" }, { keys = { key(), key() } } end,
    function() return "POST", "/kv/mput",
      { entries = { { key = key(), value = value() }, { key = key(), value = value(), ttl = "1s" } } } end,
    function() return "POST", "/txn",
      { ["if"] = { any { { key = key(), exists = true }, { key = key(), value = "a" } } },
        ["then"] = branch(), ["else"] = random(2) == 1 and branch() or nil } end,
    function() return "POST", any { "/leases?ttl=1s", ("/leases/%d/renew"):format(seen.lease) } end,
    function() return any { "GET", "DELETE" }, "/leases/" .. seen.lease end,
    function() return "GET", any { "/ops/" .. seen.op_id, "/ops/" .. seen.op_id, "/watch?key=k1&wait=9ms", "/no" } end,
    function() return any { "PUT", "POST" }, any { "/kv/k1", "/kv/%zz", "/txn", "/kv/mput", "/kv/cas", "/v1/txn" },
      any { "", "[1]", '{"value":1,"key":[],"then":[1],"entries":[{}],"seq":"x"}', '[{"KV":{"Verb":{}}}]' } end,
    function() return "GET", "/v1/kv/" .. any { key(), key() .. "?raw", "k?recurse", "?keys", "?keys&separator=k",
      key() .. "?stale", key() .. "?wait=9ms&index=" .. seen.version } end,
    function() return "PUT", "/v1/kv/" .. key() .. any { "", "?cas=0", "?cas=" .. seen.version,
      "?acquire=" .. seen.session, "?release=" .. seen.session }, value() end,
    function() return "DELETE", "/v1/kv/" .. key() .. any { "", "?recurse", "?cas=" .. seen.version } end,
    function() return "PUT", "/v1/txn", { item(any(verbs)), item(any(verbs)) } end,
    function() return "PUT", "/v1/session/create",
      { TTL = "10s", LockDelay = 0, Behavior = any { "delete", "release" } } end,
    function() return "PUT", "/v1/session/" .. any { "renew/", "destroy/" } .. seen.session end,
  }
  return function() return any(makers)() end
end

describe("a random mix of all routes", function()
  for seed = 1, 3 do
    it("passes all checks under faults, with seed " .. seed .. effort.long_if(seed > 1), function()
      with_program(function(p, c)
        local state = seed
        local function random(n)
          state = state * 6364136223846793005 + 1442695040888963407
          return (state >> 33) % n + 1
        end
        local seen <const> = { version = 1, lease = 1, op_id = "x", session = "x" }
        local draw <const>, late = requests(random, seen), nil
        local load <const> = c:load { clients = 1, keys = 8, think = "100ms", watchers = 1 }
        local nemesis <const> = c:nemesis {
          kill = { every = "3s", lasts = "1s" }, partition = { every = "3s", lasts = "1s" },
        }
        for i = 1, 500 do
          local method <const>, target <const>, body <const>, headers = draw()
          headers = headers or {}
          if random(2) == 1 then headers["x-client-id"], headers["x-seq"] = "x", tostring(i // 2) end
          local fault <const> = random(20)
          if fault == 1 then p:lose(method, target, body, headers) end
          if fault == 2 then
            if late then late[1]:finish(late[2]()) end
            late = { p:begin(method, target, body, headers) }
          end
          local entry <const>, reply, response <const> = p:send(method, target, body, headers)
          reply = type(reply) == "table" and reply or {}
          seen.version, seen.lease = entry.operations[1].modified or seen.version, reply.lease or seen.lease
          seen.op_id, seen.session = reply.op_id or seen.op_id, reply.ID or seen.session
          if (response.status or 500) >= 500 or response.status == 307 then p.node = c:nodes()[random(3)] end
          c.world:sleep(10)
        end
        nemesis:stop()
        c:calm()
        load:stop()
        assert.equal("check: counters are left out: n", check_all(c)[1])
        check.watches(c.history)
        for _, op in ipairs(c.history) do assert.is_nil(op.unchecked) end
        assert.is_true(c.history:counts().ok > 250)
      end, { nodes = 3, seed = seed })
    end)
  end
end)

describe("the history of etcd's services Lock and Election", function()
  local name <const> = types.base64_encode "job"
  local function call(program, path, message) return (select(2, program:send("POST", "/v3/" .. path, message))) end

  it("explains each value that a program reads, also after a lost response or without a lease", function()
    with_program(function(program, c)
      local lease <const> = call(program, "lease/grant", { TTL = 600 }).ID
      local key <const> = types.base64_encode(("job/%x"):format(lease))
      local function read() return (call(program, "kv/range", { key = key }).kvs or { { value = false } })[1].value end
      program:lose("POST", "/v3/lock/lock", { name = name, lease = lease })
      assert.is_nil(read())
      call(program, "lock/unlock", { key = key })
      assert.is_false(read())
      local leader <const> = call(program, "election/campaign", { name = name, lease = lease, value = "YQ" }).leader
      call(program, "election/resign", { leader = { key = key, rev = 1 } })
      assert.equal("YQ==", read())
      call(program, "election/proclaim", { leader = leader, value = "Yg" })
      assert.equal("Yg==", read())
      call(program, "election/resign", { leader = leader })
      call(program, "election/proclaim", { leader = leader, value = "Yw" })
      assert.is_false(read())
      call(program, "kv/range", { key = call(program, "lock/lock", { name = "eA" }).key })
      assert.matches("without a lease are left out: x/%x+$", check_all(c)[1])
    end)
  end)
end)

describe("the history of etcd's transactions", function()
  it("has the writes of the nested branches that have run", function()
    with_program(function(program, c)
      local function call(path, message) return (select(2, program:send("POST", "/v3/kv/" .. path, message))) end
      local function put(value) return { request_put = { key = "YQ", value = value } } end
      local is_empty <const> = { key = "YQ", range_end = "eg", version = 0 }
      call("put", { key = "Yg" })
      for _, value in ipairs { "Mg==", "Mw==" } do
        local inner <const> = { compare = { is_empty }, success = { put "MQ" }, failure = { put(value) } }
        call("txn", { success = { { request_txn = inner } } })
        assert.equal(value, call("range", { key = "YQ" }).kvs[1].value)
      end
      assert.matches("are linearizable, and 2 are left out$", check_all(c)[1])
    end)
  end)
end)

describe("a binary key in the history", function()
  it("is the same key in all APIs, and is covered by the prefixes and pages of its bytes", function()
    with_program(function(program, c)
      for i, key in ipairs { "p/a", "p/\xc3", "p/é", "p/\xff" } do
        program:send("POST", "/v3/kv/put", { key = types.base64_encode(key), value = types.base64_encode("v" .. i) })
      end
      assert.equal("v4", c.kv.get "p/\0%FF")
      assert.equal("p/a", c.kv.scan({ prefix = "p/", limit = 1 })[1].key)
      assert.equal(2, #c.kv.scan { prefix = "p/", after = "p/\0%C3" })
      program:send("POST", "/v3/kv/range", { key = "AA==", range_end = "AA==" })
      assert.equal(2, c.kv.delete({ prefix = "p/\0%C3" }).deleted)
      assert.is_nil(c.kv.get "p/é")
      check_all(c)
    end)
  end)
end)

describe("a lock with a binary name", function()
  local base64 <const> = types.base64_encode
  -- Each API has the request that takes the lock, one that reads it, the name of the lock, and its spelling.
  local APIS <const> = {
    native = {
      take = function(id) return "PUT", "/kv/l%00%25FF", { value = "", lease = id }, { ["if-none-match"] = "*" } end,
      read = { "GET", "/kv/l%00%25FF" }, name = "l\xff", key = "l\0%FF",
    },
    etcd = {
      take = function(lease) return "POST", "/v3/kv/put", { key = base64("l\xff/" .. lease), lease = lease } end,
      read = { "POST", "/v3/kv/range", { key = base64 "l\xff/", range_end = base64 "l\xff0" } }, name = "l\xff/",
      key = "l\0%FF%2F",
    },
  }

  for name, api in pairs(APIS) do
    it("has a holder, a waiter and updates in the API " .. name, function()
      with_program(function(program, c)
        local known <const>, holder <const>, waiter <const> = locks.new(c.world), {}, {}
        local function send(sender, ...)
          local request <const>, body <const> = program:send(...)
          request.sender = sender
          known:observe(request)
          return request, body
        end
        for _, sender in ipairs { holder, waiter } do
          send(sender, api.take(select(2, send(sender, "POST", "/leases", { ttl_ms = 60000 })).lease))
        end
        local poll <const> = send(waiter, table.unpack(api.read))
        local held <const> = known:roles(holder)
        assert.equal(api.name, (next(held)))
        assert.is_table((next((select(2, known:roles(waiter))))))
        assert.is_false(known:is_of_holder(poll, held))
        assert.same({ api.key }, poll.meaning.keys)

        assert.is_true(known:is_of_holder(send(holder, "GET", "/kv/n%00%25FF"), held))
        assert.same({ "n\0%FF" }, known:updates_of((send(holder, "POST", "/v3/kv/put", { key = base64 "n\xff" }))))
        send(holder, "DELETE", "/kv?prefix=l%00%25FF")
        assert.same({}, (known:holders()))
      end)
    end)
  end
end)

describe("the deletion of all keys", function()
  it("is recorded like that of a prefix", function()
    with_program(function(program)
      local op <const> = program:send("DELETE", "/kv?all=true").operations[1]
      assert.same({ "delete", "", true, "ok" }, { op.kind, op.key, op.is_prefix, op.outcome })
    end)
  end)
end)

describe("a listing with a range", function()
  -- The query, and the number of keys that the response covers.
  for _, case in ipairs {
    { "before=k3", 2 }, { "reverse&limit=2", 2 }, { "reverse=1&before=k5&after=k1", 3 },
    { "reverse=true&before=k4&limit=1", 1 }, { "reverse=false&before=&limit=2", 2 },
  } do
    it("is judged for exactly the keys that it covers: " .. case[1], function()
      with_program(function(program, c)
        for i = 1, 5 do program:send("PUT", "/kv/k" .. i, { value = "v" }) end
        local entry <const> = program:begin("GET", "/kv?prefix=k&" .. case[1])
        local op <const> = c.history[#c.history]
        local response <const> = program.node:http("GET", "/kv?prefix=k&" .. case[1])
        entry:finish(response)
        c:client():scan { prefix = "k", before = "k5", reverse = true, limit = 2 }
        assert.equal("get k* before k5 in reverse", histories.what(c.history[#c.history]))
        check_all(c)
        assert.equal(case[2], #op.entries)
        for i = 1, #op.entries do
          local lost <const> = table.remove(op.entries, i)
          assert.is_false(pcall(check_all, c), lost.key)
          table.insert(op.entries, i, lost)
        end
      end)
    end)
  end
end)
