-- Tests kv.scan { all = true }, and the note about a listing that the default limit has cut.
local child = require "spec.support.child"
local client = require "kvserver.client"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local expect = require("spec.support.verdicts").expect
local kv = require "kvserver.scenario"
local process = require "kvserver.process"
local scan = require "kvserver.admin.commands.scan"
local task = require "kvserver.task"
local uv = require "luv"

local PATIENT <const> = { timeout_ms = 60000, retry_ms = 60000 }
local FILL <const> = 'local t = {} for i = 1, 150 do t[("a/%03d"):format(i)] = "v" end kv.mput(t) '

local function count(text, pattern) return select(2, text:gsub(pattern, "")) end

local function url_of(w) return "http://127.0.0.1:" .. w.node:port() end

describe("a listing of all keys", function()
  -- Lists in pages of two keys, and calls `between` after the first page.
  local function list(http, between, options)
    local pages = 0
    return scan.all(options or { prefix = "k" }, function(request)
      request.limit, pages = 2, pages + 1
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
    assert.same({ 100, 150, 156 },
      { c:run '#kv.scan "a/", #kv.scan { prefix = "a/", all = true }, #kv.scan { all = true }' })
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
end)

describe("the note about a cut listing", function()
  for code, is_noted in pairs {
    ['kv.scan "a/"'] = true,
    ['kv.scan "a/" kv.scan "b/"'] = true,
    ['kv.scan "a/" kv.scan { prefix = "a/", limit = 1 }'] = true,
    ['kv.scan "a/" kv.delete { prefix = "a/" } kv.scan "a/"'] = true,
    ['kv.scan { prefix = "a/", limit = 100 }'] = false,
    ['kv.scan { prefix = "a/", all = true }'] = false,
    ['local _, after = kv.scan "a/" kv.scan { prefix = "a/", after = after, limit = 1 }'] = false,
    ['repeat local l = kv.scan "a/" for _, e in ipairs(l) do kv.delete(e.key) end until #l == 0'] = false,
  } do
    it((is_noted and "follows " or "does not follow ") .. code, function()
      local result <const> = expect("pass", "listed", function(c)
        assert(load("local kv = ... " .. FILL .. code))(c.kv)
        kv.mark "listed"
      end, { nodes = 1 })
      assert.equal(is_noted, table.concat(result.warnings):find "all = true" ~= nil)
    end)
  end

  local BODY <const> = "local kv = c.kv " .. FILL .. '\nkv.scan "a/" kv.scan "a"\n'
  local SCENARIO <const> = 'require("kvserver.scenario").scenario("s", { nodes = 1 }, function(c) ' .. BODY .. "end)"
  local CLUSTER <const> = 'local c = require("kvserver.scenario").cluster { nodes = 1 } ' .. BODY

  for name, case in pairs {
    ["a quiet run"] = { SCENARIO, "--script", "my_spec.lua", "--quiet", "--strict" },
    ["a run of several seeds"] = { SCENARIO, "--script", "my_spec.lua", "--seeds", "1..3", "--strict" },
    ["a script with kv.cluster"] = { CLUSTER, "--script", "my_spec.lua" },
    ["a scenario under busted"] = { SCENARIO, arg[0], "--ignore-lua", "my_spec.lua" },
    ["a test with kv.cluster"] = { 'it("t", function() ' .. CLUSTER .. "end)", arg[0], "--ignore-lua", "my_spec.lua" },
  } do
    it("is on stderr once, with its line, in " .. name, function()
      local dir <close> = directory.new()
      dir:write("my_spec.lua", case[1])
      local done <const> = process.run {
        args = { uv.fs_realpath(process.self()), table.unpack(case, 2) }, cwd = dir.path, timeout_ms = 120000,
        env = { LUA_CPATH = ";;", TMPDIR = dir.path },
      }
      assert.same({ 0, 0, 1 }, { done.code, count(done.stdout, "all = true"), count(done.stderr, "all = true") })
      assert.matches("note: my_spec.lua:2: c.kv.scan: the list is cut after 100 keys", done.stderr, 1, true)
    end)
  end

  it("stays in the console after the keys were deleted", function()
    local w <close> = console.world()
    local done <const> = child.run {
      "--console", w.path, "--rw", "-e", FILL .. 'kv.scan "a/" kv.delete { prefix = "a/" } return #kv.scan "a/"',
    }
    assert.same({ 0, "0\n", 1 }, { done.code, done.stdout, count(done.stderr, "all = true") })
  end)

  it("is in the log once for each hook, but not for one that waits between its pages", function()
    local dir <close> = directory.new()
    dir:write("hooks.lua", ([[
      local task, calls = require "kvserver.task", 0
      %s
      every("10ms", function()
        kv.scan "a/"
        calls = calls + 1
      end)
      on("change", "go", function()
        local _, after = kv.scan "a"
        local goal = calls + 3
        repeat task.sleep(1) until calls >= goal
        kv.scan { prefix = "a", after = after }
      end)
      on("change", "go", function()
        local goal = calls + 6
        repeat task.sleep(1) until calls >= goal
        print "finished"
      end)
    ]]):format(FILL))
    local node <close> = child.node({ "--hooks", "hooks.lua", "--memory" }, { cwd = dir.path })
    local http <close> = client.connect("127.0.0.1:" .. node.port, PATIENT)
    local function wait_log(text)
      assert(task.wait_until(function() return node.stderr:find(text, 1, true) end, 60000), node.stderr)
    end
    wait_log "every 10ms: note: kv.scan: the list is cut after 100 keys; use all = true"
    http:put("go", "")
    wait_log "finished"
    assert.equal(1, count(node.stderr, "all = true"))
    assert.not_matches('prefix = \\"a\\",', node.stderr, 1, true)
  end)
end)
