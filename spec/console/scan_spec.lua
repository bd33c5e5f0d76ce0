-- Tests kv.scan, which lists all keys of one state.
local client = require "kvserver.client"
local console = require "spec.support.console"
local expect = require("spec.support.verdicts").expect
local process = require "kvserver.process"
local queue = require "kvserver.admin.transfer.queue"
local scan = require "kvserver.admin.commands.scan"
local terminal = require "spec.support.terminal"

local PATIENT <const> = { timeout_ms = 60000, retry_ms = 60000 }
local FILL <const> = 'local t = {} for i = 1, 150 do t[("a/%03d"):format(i)] = "v" end kv.mput(t) '

local function url_of(w) return "http://127.0.0.1:" .. w.node:port() end

describe("a listing of all keys", function()
  -- Lists in pages of two keys, and calls `between` after the first page.
  local function list(http, between, options)
    local pages = 0
    return scan.all(options or { prefix = "k", needs_expiry = true }, function(request)
      request.limit, pages = math.min(request.limit, 2), pages + 1
      if pages == 2 then between() end
      return http:scan(request)
    end)
  end

  local function values_of(listing)
    local texts <const> = {}
    for i, entry in ipairs(listing.entries) do texts[i] = entry.key .. "=" .. entry.value end
    return table.concat(texts, " ")
  end

  it("shows one moment although keys change between its pages", function()
    local w <close> = console.world()
    local http <close> = client.connect(url_of(w), PATIENT)
    local at <const> = http:mput({ k1 = "1", k2 = "2", k3 = "3", k4 = "4", k5 = "5", l = "6" }).index
    assert.equal("k1=1 k2=2 k3=3 k4=4 k5=5", values_of(list(http, function()
      http:mput { k1 = "new", k3 = "new", k31 = "new" }
      http:delete "k5"
    end)))
    assert.equal("k2=2 k3=3 k4=4 k5=5", values_of(list(http, os.time, { prefix = "k", after = "k1", at = at })))
  end)

  it("shows each page at its own moment with `snapshot = false`", function()
    local w <close> = console.world()
    local http <close> = client.connect(url_of(w), PATIENT)
    http:mput { k1 = "1", k2 = "2", k3 = "3" }
    local function change() http:mput { k1 = "new", k3 = "new" } end
    assert.equal("k1=1 k2=2 k3=new", values_of(list(http, change, { snapshot = false })))
  end)

  it("counts the keys of all pages for `limit`", function()
    local w <close> = console.world()
    local http <close> = client.connect(url_of(w), PATIENT)
    http:mput { k1 = "1", k2 = "2", k3 = "3", k4 = "4" }
    local listing <const> = list(http, function() http:put("k3", "new") end, { limit = 3 })
    assert.same({ "k1=1 k2=2 k3=3", "k3" }, { values_of(listing), listing.next })
    assert.equal("", list(http, os.time, { limit = 4 }).next)
  end)

  it("descends between its bounds with `reverse`", function()
    local w <close> = console.world()
    local http <close> = client.connect(url_of(w), PATIENT)
    http:mput { k1 = "1", k2 = "2", k3 = "3", k4 = "4", k5 = "5" }
    local options <const> = { after = "k1", before = "k5", reverse = true }
    assert.equal("k4=4 k3=3 k2=2", values_of(list(http, function() http:delete "k2" end, options)))
    assert.matches('kv.scan { prefix = "", after = "k1", before = "k3", reverse = true }',
      select(2, scan.cut({ {}, "k3" }, options)), 1, true)
  end)

  it("has the remaining time of the keys on every page", function()
    local w <close> = console.world()
    local http <close> = client.connect(url_of(w), PATIENT)
    for i = 1, 5 do http:put("k" .. i, "v", { ttl = i ~= 3 and "1h" or nil }) end
    local entries <const> = list(http, function() http:delete "k5" end).entries
    for _, i in ipairs { 1, 2, 4 } do assert.is_true(entries[i].expires_in_ms > 3000000) end
    assert.same({ [5] = 0 }, { [3] = entries[3].expires_in_ms, [5] = entries[5].expires_in_ms })
  end)

  it("keeps binary keys and values when it reads ahead", function()
    local entries <const> = { { key = "k\0%FF", value = "\xff", modified = math.maxinteger } }
    local pages <const> = { { entries = {}, next = "k" }, { entries = entries, next = "" } }
    local held <close> = queue.new()
    local next_page <const> = scan.read_ahead(function() return table.remove(pages, 1) end, held)
    assert.same({}, pages)
    assert.same({ { entries = {}, next = "k" }, { entries = entries, next = "" } },
      { next_page(), next_page(), next_page() })
  end)

  it("fails if the history no longer has its first moment", function()
    local w <close> = console.world { watch_history_bytes = 65536 }
    local http <close> = client.connect(url_of(w), PATIENT)
    http:mput { k1 = "1", k2 = "2", k3 = "3" }
    local listing <const>, why = list(http, function() http:put("k3", ("x"):rep(100000)) end)
    assert.is_nil(listing)
    assert.matches("cannot be listed at one log index", why.message)
  end)

  it("is a function of the console, also beyond the size of one response", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    c:run(FILL .. 'for i = 1, 6 do kv.put("b/" .. i, ("x"):rep(900000)) end')
    assert.same({ 150, 150, 156 },
      { c:run '#kv.scan "a/", #kv.scan { prefix = "a/", all = true }, #kv.scan()' })
    assert.equal(5, c:run '#kv.scan { prefix = "b/", limit = 5 }')
    assert.matches("kv.scan: limit: expected 1 or more", c:fail "kv.scan { limit = 0 }")
    assert.equal(1, c:run 'select("#", kv.scan { prefix = "b/", all = true, min_index = 1, read = "stale" })')
    assert.matches("kv.scan: compacted: at", c:fail "kv.scan { all = true, at = 1000000 }")
    assert.matches("kv.scan: all and limit: expected only one of them", c:fail "kv.scan { all = true, limit = 5 }")
  end)
end)

describe("kv.scan", function()
  it("reads linearizably, even if the nodes prefer stale reads", function()
    expect("pass", nil, function(c)
      c.kv.put("a", "1")
      for _, node in ipairs(c:others(c:node(1))) do node:kill() end
      assert.error_matches(function() c.kv.scan { all = true } end, "gave up")
    end, { nodes = 3, config = { read_policy = "stale" } })
  end)

  it("gives a scenario all keys", function()
    expect("pass", nil, function(c)
      assert(load("local kv = ... " .. FILL))(c.kv)
      assert.equal(150, #c.kv.scan "a/")
    end, { nodes = 1 })
  end)

  it("calls `each` with the entries of a list, and returns their number", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    c:run 'kv.put("a\\0%FF", "\\xff") kv.put("b_base64", "", { ttl = "1h" }) kv.put("c", "3") seen = {}'
    assert.same({ 2, "b_base64" }, { c:run "kv.scan { limit = 2, each = function(e) seen[#seen + 1] = e end }" })
    local listed <const>, seen <const> = c:run "kv.scan { limit = 2 }", c:run "seen"
    assert.is_true(seen[2].expires_in_ms > 0)
    listed[2].expires_in_ms = seen[2].expires_in_ms
    assert.same(listed, seen)
    assert.matches("mine", c:fail 'kv.scan { each = function() error "mine" end }')
  end)

  it("lets `each` write more than the history holds #long", function()
    local w <close> = console.world { watch_history_bytes = 65536 }
    local c <close> = w:console { rw = true }
    c:run 'for i = 10, 24 do kv.put("k" .. i, ("x"):rep(900000)) end'
    assert.equal(15, c:run "kv.scan { each = function(e) kv.put(e.key, e.value:upper()) end }")
    assert.equal(("X"):rep(900000), c:run 'kv.get "k24"')
  end)

  it("shows 100 keys at the prompt, and with `all` gives the pager every key #long", function()
    local w <close> = console.world()
    local t <close> = terminal.start({ process.self(), "--console", w.path, "--rw" },
      { HOME = w.dir.path, PAGER = "grep -c k/ | sed s/^/paged:/" })
    t:expect "leader# "
    t:press "t = {} for i = 1, 5000 do t['k/' .. i] = 'v' end kv.mput(t)\r"
    t:expect "leader# "
    t:press "kv.scan 'k/'\r"
    t:expect "paged:100\n(the first 100 of 5000 keys;"
    t:press "kv.scan { limit = 200 }\r"
    t:expect "paged:200\n"
    t:press "kv.scan 'k/'\r"
    t:expect "paged:100\n"
    t:press "show(_)\r"
    t:expect "paged:5000\n"
    t:press "kv.scan { all = true }\r"
    t:expect "paged:5000\n"
  end)
end)

describe("the queue of a listing", function()
  it("returns its texts in order, also those that do not fit into memory", function()
    local held <close>, got <const> = queue.new(), {}
    local texts <const> = { "a", "", ("b"):rep(8 << 20), "", "c" }
    for _, text in ipairs(texts) do held:push(text) end
    for text in held:texts() do got[#got + 1] = text end
    assert.is_true(table.concat(texts, ",") == table.concat(got, ","))
    assert.same({ "a", "" }, held.in_memory)
  end)
end)

describe("lease.list and lease.get", function()
  it("return all leases and all keys", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    c:run [[shared, t = lease.grant("1h").lease, {}
      for i = 1, 1001 do
        t[#t + 1] = { key = "a" .. i, value = "", lease = shared }
        t[#t + 1] = { key = "b" .. i, value = "", ttl_ms = 3600000 }
      end
      kv.mput(t)]]
    assert.same({ 1002, 1001, 1001 },
      { c:run "#lease.list(), #lease.list { after = shared }, #lease.get(shared).keys" })
  end)
end)
