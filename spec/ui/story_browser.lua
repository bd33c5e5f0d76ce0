-- Opens the reports of failed programs in a browser, and reads their stories, their lanes and their locks.
local browser = require "spec.support.browser"
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local process = require "kvserver.process"

local SCENARIO <const> = [[
local kv = require "kvserver.scenario"
kv.scenario("a program", { nodes = 3, timeout = "1h" }, function(c)
  local app = require "spec.support.scripted_programs".starter(c) "app"
  local NEW = { ["if-none-match"] = "*" }
%s
  app:fail(1)
end)
]]
local RUN_TIMEOUT_MS <const> = 120000

describe("the report of a program", function()
  local b, dir
  lazy_setup(function()
    b = browser.open()
    dir = directory.new()
  end)
  lazy_teardown(function()
    b:__close()
    dir:__close()
  end)
  after_each(function() assert.same({}, b:errors()) end)

  -- Runs kvserver with these arguments, and opens its report.
  local function open_run(...)
    local args <const> = { process.self(), ... }
    local place <const> = args[2] == "--test" and 3 or #args + 1
    table.insert(args, place, dir.path)
    table.insert(args, place, "--report")
    local result <const> = process.run { args = args, timeout_ms = RUN_TIMEOUT_MS }
    assert.equal(1, result.code, result.stdout .. result.stderr)
    b:go("file://" .. dir.path .. "/latest/report.html")
    b:find "body[data-ready]"
    local story <const> = b:run 'return ["violation", "locks"].map(id => document.getElementById(id).innerText).join()'
    for _, word in ipairs { "nothing", "undefined", "NaN", "null" } do assert.is_nil(story:find(word), story) end
  end

  local function open(body)
    local file <close> = child.file(SCENARIO:format(body))
    open_run("--script", file.path, "--seed", "1")
  end

  -- Returns the texts of the elements that match a CSS selector.
  local function texts(css)
    return b:run([[return [...document.querySelectorAll(arguments[0])]
      .map(element => element.innerText.replace(/\s+/g, " ").trim())]], css)
  end

  -- Asserts that the elements have exactly one text for each of the patterns.
  local function assert_texts(css, patterns)
    local found <const> = texts(css)
    assert.equal(#patterns, #found, table.concat(found, "\n"))
    for i, pattern in ipairs(patterns) do assert.matches(pattern, found[i]) end
  end

  it("says that a retry was refused because of its own first attempt, and counts the heartbeats", function()
    open [[
      app:send("GET", "/v1/kv/shop/initialize")
      app:lose("PUT", "/v1/kv/shop/initialize?cas=0", "")
      app:send("PUT", "/v1/kv/shop/initialize?cas=0", "")
      for second = 10, 19 do
        app:send("GET", "/v1/kv/shop/?recurse")
        app:send("PUT", "/v1/kv/alive", "yes")
        app:print(("12:00:%d waiting for <i>the leader</i>"):format(second))
        kv.sleep "1s"
      end]]
    assert.same({ "app created shop/initialize, but did not learn this. So its retry was refused." }, texts "#findings")
    assert_texts("#steps button > span", {
      "^app reads shop/initialize: the key does not exist request 1$",
      "^app tries to create shop/initialize. This request was applied and its response was lost request 2$",
      "^app tries to create shop/initialize: refused, because it exists. Its own request 2 has created it",
      "^app reads shop/%*: finds initialize %(10 times, until",
      "^app prints “waiting for <i>the leader</i>”, and 9 more lines like this$", "^app exits with 1$",
    })
    assert.same({ "Show 18 heartbeats" }, texts "#repeats")
  end)

  it("shows two holders of a lock of Consul's API, with the lock delay and the late write", function()
    open_run("--script", "spec/ui/failures/two_holders.lua", "--seed", "1")
    assert_texts("#findings",
      { "^worker 1 lost the lock “billing/lock” at 20.%d s, but still changed orders/17, after worker 2 had taken" })
    assert_texts("#locks tr", {
      "^billing/lock worker 1 0.%d+ s 20.%d+ s expired, then a lock delay of 5 s still wrote at 31.%d+ s$",
      "^billing/lock worker 2 27.%d+ s 33.%d+ s released$",
    })
    assert.same({ "billing.sh", "worker 1", "worker 2" }, texts ".diagram-clients.own")
    assert.is_nil(b:text():find "%x+%-%x%x%x%x%-%x%x%x%x%-")
  end)

  it("shows the queue of a lock of etcd's API as one lock, with one holder at a time", function()
    open [[
      local types = require "kvserver.types"
      local function call(path, body) return app:send("POST", "/v3/" .. path, body) end
      local ids = {}
      for i, name in ipairs { "first", "impatient", "second" } do
        ids[i] = call("lease/grant", { TTL = 60 }).ID
        local key = types.base64_encode(("job/%x"):format(ids[i]))
        call("kv/txn", { compare = { { key = key, target = "CREATE", create_revision = 0 } },
          success = { { request_put = { key = key, value = types.base64_encode(name), lease = ids[i] } } } })
      end
      for _, i in ipairs { 2, 1, 3 } do
        kv.sleep "2s"
        call("lease/revoke", { ID = ids[i] })
      end]]
    assert_texts("#locks tr", { "^job first 0.%d+ s 4.%d+ s released$", "^job second 4.%d+ s 6.%d+ s released$" })
  end)

  for api, holder in pairs { grpc = "lease %d+", consul = "session %x+" } do
    it("names the thread whose delayed write loses the update of the next holder, in the API " .. api, function()
      open_run("--test", "--fault", api == "grpc" and "pause:1::/etcdserverpb.KV/Put" or "pause:1:PUT:key=n", "--check",
        "false", "--", process.self(), "--script", "spec/support/contenders.lua", api, "unfenced", "30", "a", "b")
      local first <const>, second <const> = (texts "#findings"[1]):match(
        ("^(%s) lost the lock .* but still changed n, after (%s) had taken the lock"):format(holder, holder))
      assert.is_true(first ~= second, texts "#findings"[1])
      local story <const> = table.concat(texts "#steps button > span", "\n")
      assert.matches(("\n%s writes “1” to n: applied request .*\n%s writes “1” to n: applied. It no longer has the "
        .. "lock, and overwrites the write of %s"):format(second, first, second), story)
    end)
  end

  it("tells the watches and the filtered ranges of etcd's API in words", function()
    open_run("--test", "--fault", "none", "--", "sh", "-c", [[
      call() { curl -sN $KVSERVER_URL/v3/$1 -d "$2"; }
      call kv/put '{"key":"YQ=="}'
      call kv/range '{"key":"YQ==","range_end":"Yg==","max_create_revision":1}'
      call kv/range '{"key":"YQ==","min_mod_revision":1}'
      call watch '{"create_request":{"key":"YQ==","start_revision":"1"}}' | { read -r _; kill $$; }]])
    for _, text in ipairs {
      "reads a* created up to revision 1: finds no keys", "reads a changed since revision 1: finds 1 key",
      "watches a from revision 1: the stream begins",
    } do
      assert.matches(text, b:text(), 1, true)
    end
  end)

  it("draws heartbeats only on request", function()
    open_run("--script", "spec/ui/failures/two_holders.lua", "--seed", "1")
    local function picture()
      return b:run [[return new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame))
        .then(() => document.querySelector(".diagram-stage canvas").toDataURL())]]
    end
    local first <const> = picture()
    b:click "heartbeats"
    assert.is_true(first ~= picture())
    b:click "heartbeats"
    assert.is_true(first == picture())
  end)

  it("tells threads apart by the values of their locks, and counts a TTL from the last renewal", function()
    open [[
      local lease = app:send("PUT", "/kv/lock", { value = "<b>al</b>", ttl = "2s" }, NEW).lease
      kv.sleep "1s"
      app:send("POST", ("/leases/%d/renew"):format(lease))
      kv.sleep "3s"
      app:send("PUT", "/kv/lock", { value = "bob", ttl = "2s" }, NEW)
      app:send("PUT", "/kv/balance", { value = "10" })
      app:send("DELETE", "/kv/lock")
      app:send("PUT", "/kv/balance", { value = "10" })]]
    assert_texts("#locks tr", { "^lock <b>al</b> 0.%d+ s 3.%d+ s expired still wrote", "^lock bob .* released$" })
    assert_texts("#findings", { "^<b>al</b> lost the lock “lock” .* changed balance, after bob had taken the lock" })
  end)

  it("blames no holder that has stopped, or that has learned of its loss before the next holder came", function()
    open [[
      local dead, careful = app:child("dead", 1), app:child("careful", 2)
      dead:send("PUT", "/kv/lock", { value = "d", ttl = "1s" }, NEW)
      kv.sleep "2s"
      local lease = careful:send("PUT", "/kv/lock", { value = "c", ttl = "1s" }, NEW).lease
      kv.sleep "2s"
      careful:send("POST", ("/leases/%d/renew"):format(lease))
      careful:send("PUT", "/kv/log", { value = "gave up" })
      app:child("last", 3):send("PUT", "/kv/lock", { value = "l", ttl = "1s" }, NEW)]]
    assert_texts("#locks tr", { "^lock dead .* expired$", "^lock careful .* was not told until", "held to the end$" })
    assert.same({}, texts "#findings p")
  end)

  it("lets a lock outlast its TTL when another node leads", function()
    open [[
      app:send("PUT", "/kv/lock", { value = "a", ttl = "5s" }, NEW)
      kv.sleep "3s"
      c:leader():kill()
      kv.sleep "2200ms"
      assert.equal("a", app:send("GET", "/kv/lock").value)]]
    assert.matches("app exited with 1", b:text())
    assert_texts("#locks tr", { "held to the end$" })
  end)

  it("has a lane for each command of --test, and one for the many processes of a script", function()
    local add <const> = [[curl -sf "$KVSERVER_URL/kv/add" --json '{"key":"n","by":1}']]
    open_run("--test", "--fault", "lose_response:1", "--setup", "true", "--daemon", "sleep 600", "--check", "false",
      "--", "sh", "-c", ("for i in 1 2; do %s; done; true"):format(add))
    assert.same({ "setup", "sleep", "your program", "check" }, texts ".diagram-clients.own")
    assert_texts("#findings", { "^your program added to n twice" })
  end)

  it("shows the differences of --same-data as text, and does not recommend --until for --test", function()
    open_run("--test", "--fault", "lose_response:1", "--", "sh", "-c",
      [[until curl -sf "$KVSERVER_URL/kv/add" -d '{"key":"<i>n</i>"}'; do :; done]])
    assert.same({ "<i>n</i> is 2; without faults 1" }, texts "#why")
    assert_texts("#findings", { "^your program added to <i>n</i> twice" })
    b:click "This repeats request 1"
    assert_texts("#event-title", { "^Event %d+$" })
    assert.same({ "" }, texts "#until")
  end)

  it("names the request at which the program was killed", function()
    for kind, text in pairs { kill_program = "killed before", kill_program_before = "killed just before" } do
      open_run("--test", "--fault", kind .. ":1", "--kill", "--check", "false", "--", "sh", "-c",
        [[curl -sf "$KVSERVER_URL/kv/add" -d '{"key":"n"}']])
      assert.matches("This request [^\n]*" .. text, texts("#violation")[1])
    end
  end)

  it("has a lane for the retry of --test, with its requests and its exit", function()
    open_run("--test", "--fault", "lose_response:1", "--retry", "--", "sh", "-c",
      [[curl -sf -X PUT -H 'If-None-Match: *' -d 1 "$KVSERVER_URL/kv/job?raw" || exit 7]])
    assert.same({ "your program", "retry" }, texts ".diagram-clients.own")
    assert.matches("your program tries to create job.*\nretry tries to create job with “1”: refused.*\n"
      .. "retry exits with 7", table.concat(texts "#steps button > span", "\n"))
  end)

  it("keeps the story and the list of locks short with 10,000 requests", function()
    open [[
      app:lose("PUT", "/kv/count", { value = "0" })
      for i = 1, 3333 do
        app:send("PUT", "/kv/lock", { value = "me", ttl = "10s" }, NEW)
        app:send("PUT", "/kv/count", { value = tostring(i) })
        app:send("DELETE", "/kv/lock")
      end]]
    b:wait "10000 operations"
    assert.matches("This request was applied.* and 3327 more on the same keys", texts "#steps"[1])
    assert.equal(50, #texts "#locks tr")
    b:wait "These are 50 of 3333."
  end)
end)
