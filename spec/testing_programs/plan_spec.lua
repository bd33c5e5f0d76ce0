-- Tests which faults `kvserver --test` chooses, and how it writes them.
local plan = require "kvserver.scenario.test.plan"
local specs = require "kvserver.scenario.test.spec"

local function trials_of(requests)
  for i, request in ipairs(requests) do
    request.method, request.target = request[1]:match "(%S+) (.*)"
    request.number, request.status, request.node = i, request.status or 200, request.node or "n1"
    request.writes, request.keys = request.method ~= "GET", request.keys or { request.target:match "/kv/([^?]*)" }
  end
  local list <const> = {}
  for i, trial in ipairs((plan.trials(requests))) do
    list[i] = specs.text(trial.fault)
    assert.same(trial.fault, specs.parse(list[i]))
    assert.is_nil(list[list[i]], list[i])
    list[list[i]] = i
  end
  return list
end

describe("the plan", function()
  it("begins with the lost response of a write, and tries the last turn of a loop before the second", function()
    local list <const> = trials_of { { "GET /kv/a" }, { "PUT /kv/job/1" }, { "PUT /kv/job/2" }, { "PUT /kv/job/3" } }
    assert.equal("lose_response:1:PUT:/kv/job/1", list[1])
    assert.is_true(list["lose_response:1:PUT:/kv/job/3"] < list["lose_response:1:PUT:/kv/job/2"])
    assert.is_true(list["lose_response:1:PUT:/kv/job/2"] < list["lose_request:1:GET:/kv/a"])
  end)

  it("tells transactions apart by the key that is used least, and still sees a loop in them", function()
    local requests <const> = {}
    for i, key in ipairs { "job/1", "job/2", "job/3", "keyring", "secret", "keyring" } do
      requests[i] = { "PUT /v1/txn", keys = { "lock", key } }
    end
    local lost <const> = {}
    for _, text in ipairs(trials_of(requests)) do lost[#lost + 1] = text:match "^lose_response:(.*)" end
    assert.same({
      "1:PUT:key=job/1", "1:PUT:key=keyring", "1:PUT:key=secret", "1:PUT:key=job/3", "2:PUT:key=keyring",
      "1:PUT:key=job/2",
    }, lost)
  end)

  it("loses a response of each write before any read gets a fault, but not of each renewal", function()
    local requests <const> = { { "GET /kv/a", lease_ms_after = 1000 }, { "GET /kv/b", waits = true } }
    for i = 1, 30 do
      table.insert(requests, { "POST /txn", keys = { "job/" .. i }, has_seq = true })
      table.insert(requests, { "POST /leases/7/renew" })
    end
    local list <const> = trials_of(requests)
    local first_read = 1
    while not list[first_read]:find ":GET:" do first_read = first_read + 1 end
    for i = 1, 30 do assert.is_true(list["lose_response:1:POST:key=job/" .. i] < first_read) end
    assert.is_true(list["lose_response:20:POST:/leases/*"] > first_read)
    assert.is_true(list["late:1:POST:key=job/1"] < list["lose_response:1:POST:key=job/20"])
  end)

  it("writes `*` for a random id, and counts all keys that the pattern matches", function()
    local id <const> = "5f0c9a7e-03b1-4c52-9d1e-7a6b8c2f4e10"
    local list <const> = trials_of {
      { "PUT /v1/kv/users/ann/name" }, { "PUT /v1/kv/users/" .. id .. "/name" }, { "PUT /v1/session/renew/" .. id },
      { "PUT /v1/txn", keys = { "token/h3a1f0c9a7e03b14c52", "a *" } }, { "PUT /v1/txn", keys = { "a *" } },
    }
    for _, text in ipairs {
      "503:1:PUT:/v1/kv/users/ann/name", "503:2:PUT:key=users/*/name", "503:1:PUT:/v1/session/renew/*",
      "503:1:PUT:key=token/*", "503:2:PUT:key=a%20%2A",
    } do
      assert.truthy(list[text], text)
    end
  end)

  it("writes `*` for the id of a lease or of a process, and names the call in etcd's API", function()
    local list <const> = trials_of {
      { "POST /v3/lease/grant", ids = { "26", "1a", "4711" } }, { "PUT /kv/jobs/worker-4711" }, { "PUT /kv/jobs/17" },
      { "POST /v3/kv/txn", keys = { "lock/1a" }, is_etcd = true }, { "PUT /kv/by/26/state" },
      { "POST /v3/kv/deleterange", keys = { "lock/1a" }, is_etcd = true },
      { "POST /v3/kv/txn", keys = { "other/000000001A" }, is_etcd = true },
    }
    for _, text in ipairs {
      "503:1:PUT:key=jobs/*", "503:1:PUT:/kv/jobs/17", "503:1:PUT:key=by/*/state", "503:1:POST:/v3/kv/txn?key=lock/*",
      "503:1:POST:/v3/kv/deleterange?key=lock/*", "503:1:POST:key=other/*",
    } do
      assert.truthy(list[text], text)
    end
  end)

  it("falls back to the rest of a key, and then to the method, for an id that it does not know", function()
    local trial <const> = plan.trials {
      { number = 1, method = "POST", target = "/leases", keys = {}, writes = true, has_seq = true },
      { number = 2, method = "POST", target = "/txn", keys = { "jobs/x7/state" }, writes = true },
    }[1]
    assert.same({ "lose_response:1:POST:key=jobs/*/state", "lose_response:2:POST" },
      { specs.text(trial.fallbacks[1]), specs.text(trial.fallbacks[2]) })
  end)

  it("begins with a pause before an update without fencing, and names the key that the contenders share", function()
    local requests <const> = { { "PUT /kv/lock", takes_lock = true } }
    for _, name in ipairs { "done/b", "done/a" } do
      local keys <const> = { name, "count" }
      table.insert(requests, { "POST /txn", keys = keys, updates = keys, overwrites = true, lease_ms = 1000 })
    end
    assert.equal("pause:1:POST:key=count", trials_of(requests)[1])
  end)

  it("does not count a redirect, and writes a path that is safe for c:fault", function()
    local list <const> = trials_of { { "PUT /kv/a%2Fb%20*", status = 307 }, { "PUT /kv/a%2Fb%20*" } }
    assert.truthy(list["503:1:PUT:/kv/a/b%20%2A"])
    assert.is_nil(list["503:2:PUT:/kv/a/b%20%2A"])
  end)

  it("leaves out a path that --fault does not take, or that is very long", function()
    local list <const> = trials_of {
      { "OPTIONS *" }, { "M-SEARCH /" }, { "PUT /kv/a" }, { "PUT /kv/" .. ("k"):rep(999) },
    }
    for _, text in ipairs { "503:1:OPTIONS", "503:1:M-SEARCH:/", "503:2:PUT" } do assert.truthy(list[text], text) end
  end)

  it("pauses only a program that has a lease which can end soon", function()
    local list <const> = trials_of {
      { "PUT /kv/a", lease_ms_after = 1000, takes_lock = true }, { "PUT /kv/b", lease_ms = 1000 },
      { "PUT /kv/c", lease_ms = 86400000 },
    }
    local pauses <const> = {}
    for _, text in ipairs(list) do pauses[#pauses + 1] = text:match "^pause.*" end
    assert.same({ "pause:1:PUT:/kv/b", "pause_after:1:PUT:/kv/a", "pause_overlap:1:PUT:/kv/a" }, pauses)
  end)

  it("fails the leader under those who wait, and cuts off the holder of a short lease at a few moments", function()
    local requests <const> = {
      { "PUT /kv/long", takes_lock = true, lease_ms_after = 61000 }, { "PUT /kv/lock", takes_lock = true },
      { "PUT /kv/lock", takes_lock = true }, { "GET /kv/lock", waits = true }, { "POST /leases/7/renew" },
      { "GET /watch", events = 0 }, { "POST /leases/7/renew" }, { "PUT /kv/a" },
    }
    for i = 2, #requests do requests[i].lease_ms, requests[i].lease_ms_after = i > 2 and 1000 or nil, 1000 end
    local chosen <const> = {}
    for _, text in ipairs(trials_of(requests)) do
      chosen[#chosen + 1] = text:match "^cut_off.*" or text:match "^fail_while_waiting.*"
    end
    table.sort(chosen)
    assert.same({
      "cut_off:1:GET:/kv/lock", "cut_off:1:POST:/leases/*", "cut_off:1:PUT:/kv/lock",
      "fail_while_waiting:1:GET:/kv/lock", "fail_while_waiting:1:GET:/watch",
    }, chosen)
  end)

  it("makes the node of a stale read lag, breaks a stream at each event, and lets a write be overtaken", function()
    local list <const> = trials_of {
      { "PUT /kv/a", overwrites = true }, { "GET /watch", waits = true, events = 2 }, { "PUT /kv/a" },
      { "GET /kv/a?read=stale", stale = true, node = "n3" },
    }
    for _, text in ipairs {
      "lag=n3:2:PUT:/kv/a", "lose_event=0:1:GET:/watch", "lose_event=1:1:GET:/watch", "late=3:1:PUT:/kv/a",
    } do
      assert.truthy(list[text], text)
    end
    assert.is_nil(list["lag=n3:1:PUT:/kv/a"])
  end)

  it("relates a write only to the next hundred requests", function()
    local requests <const> = {}
    for i = 1, 100 do requests[i] = { "PUT /kv/" .. i, overwrites = true } end
    table.move({ { "GET /kv/other" }, { "PUT /kv/1" }, { "PUT /kv/3" } }, 1, 3, 101, requests)
    local list <const> = trials_of(requests)
    assert.is_nil(list["late=102:1:PUT:/kv/1"])
    assert.truthy(list["late=101:1:PUT:/kv/3"])
  end)
end)

describe("the blind spots of a plan", function()
  local function spots_of(...)
    local requests <const> = { ... }
    for _, request in ipairs(requests) do request.keys, request.status = request.keys or {}, request.status or 200 end
    return table.concat(plan.blind_spots(requests), "\n")
  end

  it("include a program whose writes are all refused, but not one whose condition fails", function()
    assert.matches("refused or redirected every write", spots_of({}, { status = 400, keys = { "a" }, writes = true }))
    assert.equal("", spots_of({}, { status = 412, keys = { "a" }, writes = true }))
  end)

  it("do not count a refusal as service, but a missing key", function()
    assert.is_false(plan.is_any_served { { status = 404, keys = {} }, { status = 400, keys = { "a" } } })
    assert.is_false(plan.is_any_served { { status = 404, keys = { "a" }, is_refused = true } })
    assert.is_true(plan.is_any_served { { status = 404, keys = { "a" } } })
  end)

  it("include a lease that is too long for a pause", function()
    assert.matches("no pause was tried", spots_of { writes = true, lease_ms = 300001 })
    assert.equal("", spots_of { writes = true, lease_ms = 300000 })
  end)

  it("include an update without fencing that has no rival", function()
    local update <const> = { updates = { "n" }, overwrites = true }
    assert.matches("^n is updated only once", spots_of(update))
    assert.equal("", spots_of(update, update))
    assert.equal("", spots_of { updates = { "n" } })
  end)
end)

describe("a fault on the command line", function()
  it("can leave out the method and the path, and have colons in its path", function()
    assert.same({ kind = "503", count = 4 }, specs.parse "503:4")
    assert.same({ kind = "slow", lasts = "1s", count = 1, path = "/kv/a:b" }, specs.parse "slow=1s:1::/kv/a:b")
  end)

  it("can name a key instead of a path", function()
    assert.same({ kind = "503", count = 2, key = "/a:b/*" }, specs.parse "503:2::key=/a:b/*")
  end)

  it("can name a path and a key", function()
    assert.same({ kind = "503", count = 1, path = "/txn", key = "a?key=b" }, specs.parse "503:1::/txn?key=a?key=b")
  end)

  it("is refused with what was expected", function()
    for text, expected in pairs {
      ["lose_respons:1"] = "did you mean lose_response", ["503"] = "KIND:COUNT", ["503:0"] = "KIND:COUNT",
      ["503:1:PUT:kv"] = "KIND:COUNT", ["503=1:1"] = "503 without =", ["lag=n9:1"] = "n1, n2 or n3",
      ["late=soon:1"] = "a number after late=", ["late=0:1"] = "1 or more after late=",
      ["503:1:PUT:key="] = "key=count", ["503:1:PUT:/kv/a?raw"] = "key=count",
    } do
      assert.matches(expected, select(2, specs.parse(text)), 1, true)
    end
  end)
end)
