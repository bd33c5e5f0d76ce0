-- Tests the admin commands `import` and `export` on clusters in this process, in virtual time.
local link = require "kvserver.admin.transfer.link"
local plan = require "kvserver.admin.transfer.plan"
local sorter = require "kvserver.admin.transfer.sorter"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local world = require("spec.support.transfer_world").open

local function lines(count, prefix)
  local list <const> = {}
  for i = 1, count do list[i] = ('{"key":"%s%05d","value":"%d"}\n'):format(prefix or "k", i, i) end
  return table.concat(list)
end

describe("the TTL in an export", function()
  it("is the remaining time, and at an index the whole TTL, also for a token that only reads", function()
    local w <close> = world { tokens = true }
    w:use_token("writer", { a = "rw" })
    w:import "key,value,ttl_ms\na,1,600000\n"
    local index <const> = w:last_index()
    w:use_token("reader", { a = "r" })
    task.sleep(500)
    assert.matches('"ttl_ms":599%d%d%d}', w:export { prefix = "a" })
    assert.matches('"ttl_ms":600000}', w:export { prefix = "a", at = index })
    assert.same({}, w.warnings)
  end)

  it("is that of an earlier lease, whether the key was written again, deleted, or has expired", function()
    local w <close> = world()
    w:import "key,value,ttl_ms\ndeleted,1,600000\nexpired,1,1000\nrenewed,1,700000\n"
    local index <const> = w:last_index()
    w:run("kv.put", "renewed", "2", { ttl = "1h" })
    w:run("kv.delete", "deleted")
    task.sleep(3000)
    assert.equal("key,value,ttl_ms\ndeleted,1,600000\nexpired,1,1000\nrenewed,1,700000\n",
      w:export { at = index, format = "csv" })
  end)

  it("is that of a session that deletes the key", function()
    local w <close> = world { tokens = true }
    w:use_token("writer", { k = "rw" })
    w:import "k=1\n"
    w:hold("k1?", { TTL = "1m30s", Behavior = "delete" })
    w:hold("k2?", { TTL = "60s" })
    assert.equal("key,value,ttl_ms\nk,1,\nk1,1,90000\nk2,1,\n", w:export { prefix = "k", format = "csv" })
    w:hold("k3?flags=7&", { TTL = "60s", Behavior = "delete" })
    assert.error_matches(function() w:export { prefix = "k3" } end, "pass %-%-no%-flags or %-%-no%-ttl")
    w:hold("k4?", { Behavior = "delete" })
    assert.error_matches(function() w:export { prefix = "k4" } end, "which has no TTL; pass %-%-no%-ttl")
    assert.same({ "k4=1\n", {} }, { w:export { prefix = "k4", format = "env", no_ttl = true }, w.warnings })
    w:use_token("reader", { k = "r" })
    assert.matches('"ttl_ms":90000}', w:export { prefix = "k1" })
  end)

  it("is that of the session that held the key at an earlier index #long", function()
    local w <close> = world()
    local deletes <const> = { TTL = "24h", Behavior = "delete" }
    for _, key in ipairs { "k/deleted", "k/overwritten", "k/unchanged" } do w:hold(key .. "?", deletes) end
    w:hold("k/released?", { TTL = "60s" })
    w:hold("endless?", { Behavior = "delete" })
    local at <const> = w:run("kv.put", "k/locked_later", "1").index
    w:hold("k/locked_later?", deletes)
    w:run("kv.put", "k/overwritten", "2")
    w:run("kv.mdelete", { "k/deleted", "k/released", "endless" })
    assert.equal("key,value,ttl_ms\nk/deleted,1,86400000\nk/locked_later,1,\nk/overwritten,1,86400000\nk/released,1,\n"
      .. "k/unchanged,1,86400000\n", w:export { prefix = "k/", format = "csv", at = at })
    assert.error_matches(function() w:export { prefix = "e", at = at } end, "which has no TTL; pass %-%-no%-ttl")
    assert.equal("endless=1\n", w:export { prefix = "e", at = at, format = "env", no_ttl = true })
  end)
end)

describe("an import that keeps existing keys", function()
  it("needs few requests if another client creates most of them meanwhile", function()
    for _, ending in ipairs { "}", ',"flags":7}' } do
      local w <close> = world()
      w:before_write(function()
        w:import((lines(20):gsub("}", ending):gsub('"value":"1"', '"value_base64":"/w=="')))
      end)
      local text <const>, before <const> = (lines(20) .. lines(1, "y") .. '{"key":"z","value":""}'), w:last_index()
      assert.same({ "y00001", "z" }, w:import(text:gsub("}", ending), { keep_existing = true }).added)
      assert.is_true(w:last_index() - before < 6)
    end
  end)

  it("counts the keys with flags that it has written if the response is lost", function()
    local w <close> = world()
    local http_client <const> = getmetatable(w.node:http()).__index
    local http <const>, is_lost = http_client.http, false
    finally(function() http_client.http = http end)
    function http_client:http(method, path, request)
      local response <const>, kind, text = http(self, method, path, request)
      if is_lost or path ~= "/v1/txn" or response.status ~= 200 then return response, kind, text end
      is_lost = true
      return nil, "timeout", "no response"
    end
    assert.same({ "a", "b" }, w:import("key,value,flags\na,1,7\nb,,7\n", { keep_existing = true }).added)
    assert.is_true(is_lost)
  end)
end)

describe("import and export", function()
  it("give back an export of Consul byte for byte, also through JSON Lines", function()
    local w <close> = world()
    local items <const> = {}
    for i = 1, 70 do -- more keys with flags than fit into one transaction
      items[i] = ('\t{\n\t\t"key": "/a\\u0026%02d",\n\t\t"flags": %s,\n\t\t"value": "%s"\n\t}'):format(i,
        i == 1 and "0" or "18446744073709551615", i % 2 == 0 and "/wA=" or "")
    end
    local text <const> = "[\n" .. table.concat(items, ",\n") .. "\n]\n"
    assert.same({ keys = 70, format = "consul" }, w:import(text))
    assert.equal(text, w:export { format = "consul" })
    w:import(w:export(), { prefix = "copy" })
    assert.equal(text, w:export { format = "consul", prefix = "copy", strip_prefix = true })
    assert.equal("[]\n", w:export { format = "consul", prefix = "none" })
    assert.same({}, w.warnings)
  end)

  it("keep flags and TTLs, or fail unless the user gives them up", function()
    local w <close> = world()
    w:import "key,value,flags,ttl_ms\na,1,7,\nb,2,,600000\nc,3,,900\n"
    assert.equal(600000, w.node:http():lease(w.node:http():get("b").lease).ttl_ms)
    task.sleep(500)
    assert.matches("^key,value,flags,ttl_ms\na,1,7,\nb,2,,599%d%d%d\nc,3,,500\n$", w:export { format = "csv" })
    assert.equal('{"key":"b","value":"2","ttl_ms":600000}\n',
      w:export { prefix = "b", at = w:last_index(), no_flags = true })
    assert.error_matches(function() w:export { format = "consul" } end, '^"b": the key expires.* %-%-no%-ttl')
    assert.error_matches(function() w:export { format = "env", no_ttl = true } end, '^"a": .* %-%-no%-flags')
    assert.equal("a=1\nb=2\nc=3\n", w:export { format = "env", no_ttl = true, no_flags = true })
    w:import(w:export { prefix = "b" }, { no_ttl = true })
    assert.same({ '{"key":"b","value":"2"}\n', {} }, { w:export { prefix = "b" }, w.warnings })
  end)

  it("leave out the empty key that marks the stripped folder", function()
    local w <close> = world()
    w:import '{"app/":"","app/A":"1","db/":"x"}'
    assert.equal("A=1\n", w:export { prefix = "app/", strip_prefix = true, format = "env" })
    assert.error_matches(function() w:export { prefix = "db/", strip_prefix = true } end, "this key has a value")
    assert.error_matches(function() w:export { prefix = "ap", strip_prefix = true, format = "env" } end,
      "digit first; rename the key")
  end)

  it("survive the crash of the leader between two batches", function()
    local w <close> = world()
    spool.BLOCK_BYTES = 1000
    local text <const>, batches = lines(300), 0
    function link.open(...)
      local to <const> = w.open(...)
      local send <const> = to.send
      function to.send(_, method, path, request)
        batches = batches + (path == "/kv/mput?mode=sync" and 1 or 0)
        if batches == 3 and w.cluster.servers[w.leader] then w.cluster:crash(w.leader) end
        return send(to, method, path, request)
      end
      return to
    end
    assert.equal(300, w:import(text).keys)
    assert.is_nil(w.cluster.servers[w.leader])
    assert.equal(text, w:export())
  end)
end)

describe("a put", function()
  it("fits a large value of control characters into the body that the smallest node takes #long", function()
    local w <close> = world { max_body_bytes = 2 << 20 }
    local value <const>, c <const> = ("\0"):rep(1 << 20), w.node:http()
    assert.is_nil(c:put("k", value).err_msg)
    assert.is_true(c:cas("other", "", value).ok)
    assert.is_true(c:get("k").value == value and c:get("other").value == value)
  end)
end)

describe("an import", function()
  it("writes nothing if the last line is bad, too large for the node, or contradicts an earlier one", function()
    local w <close> = world { max_value_bytes = 100, max_key_bytes = 50 }
    spool.BLOCK_BYTES, sorter.RUN_BYTES = 500, 500
    local good <const> = lines(50)
    w:assert_refused(good .. '{"key":"z"', "line 51: invalid JSON")
    w:assert_refused(good .. '{"key":"","value":"1"}', "line 51: the key is empty")
    w:assert_refused(good .. '{"key":"a\\u0000","value":"1"}', "must not contain NUL")
    w:assert_refused(good .. '{"key":"z","value":"1","ttl_ms":1}', "line 51: ttl_ms: expected an integer from 500")
    w:assert_refused(good .. ('{"key":"z","value":"%s"}'):format(("v"):rep(101)), 'line 51: "z": too_large')
    w:assert_refused(good .. ('{"key":"%s","value":""}'):format(("k"):rep(51)), "--max-key-bytes")
    w:assert_refused(good .. '{"key":"k00007","value":"x"}',
      'line 51: the key "k00007" already has another value in line 7')
    assert.equal(50, w:import(good .. good, { dry_run = true }).keys)
    assert.equal("", w:export())
  end)

  it("refuses keys with leases in any format, unless they may become permanent", function()
    local w <close> = world()
    for text, format in pairs {
      ['{"key":"a","value":"1","lease":7}'] = "jsonl", ["key,value,expires_in_ms\na,1,900\n"] = "csv",
      ['{"kvs":[{"key":"YQ==","value":"MQ==","lease":7}]}'] = "etcd",
      ['[{"Key":"a","Flags":0,"Value":"MQ==","Session":"s"}]'] = "consul",
    } do
      w:assert_refused(text, "pass --no-ttl", { format = format })
      assert.equal(1, w:import(text, { no_ttl = true }).keys)
    end
  end)

  it("refuses two paths of a tree with one name, even if their values are equal", function()
    local w <close> = world()
    w:assert_refused('{"a":{"b":1},\n"a/b":1}', 'line 2: another path in line 1 also has the name "a/b"',
      { format = "tree" })
  end)

  it("that keeps existing keys writes only missing ones, also if another client creates them meanwhile", function()
    local w <close> = world()
    w:import "a=old\n"
    local text <const> = "key,value,flags,ttl_ms\na,1,,\nb,2,,\nc,3,,600000\nd,4,7,\ne,5,7,\nf,6,,\nf,6,,\n"
    assert.same({ "b", "c", "d", "e", "f" }, w:import(text, { keep_existing = true, dry_run = true }).added)
    w:assert_refused(text, "expected either prune or keep_existing",
      { keep_existing = true, prune = true, prefix = "p" })
    w:before_write(function() w:run("kv.mput", { b = "other", d = "other" }) end)
    assert.same({ keys = 6, format = "csv", added = { "c", "e", "f" }, changed = {}, removed = {} },
      w:import(text, { keep_existing = true }))
    assert.matches("^key,value,flags,ttl_ms\na,old,,\nb,other,,\nc,3,,%d+\nd,other,,\ne,5,7,\nf,6,,\n$",
      w:export { format = "csv" })
  end)

  it("writes nothing if the token may not write one of the keys", function()
    local w <close> = world { tokens = true }
    w:use_token("app", { ["app/"] = "rw", z = "r" })
    w:assert_refused(lines(3, "app/") .. lines(1, "z"), 'line 4: forbidden: the token may not write the key "z00001"')
    w:import(lines(3, "app/"))
    assert.equal(lines(3, "app/"), w:export { prefix = "app/" })
    local binary <const> = '{"key":"app/\\u0000%FF","value":"1"}'
    assert.same({ "app/\0%FF" }, w:import(lines(3, "app/") .. binary, { keep_existing = true }).added)
    w:use_token("writer", { ["app/"] = "w" })
    w:assert_refused(binary, "cannot check whether the key exists", { keep_existing = true })
  end)

  it("makes its requests smaller for a node with a low limit", function()
    local w <close> = world { max_body_bytes = 4096, max_value_bytes = 1024, max_key_bytes = 100 }
    w:import(lines(500))
    assert.equal(lines(500), w:export())
    local escaped <const> = ('{"key":"z","value":"%s"}\n'):format(("\\u0001"):rep(1024))
    w:import(escaped)
    assert.equal(escaped, w:export { prefix = "z" })
  end)

  it("names the refusal of the leader, whichever node has got the last attempt #long", function()
    local w <close> = world { max_data_bytes = 1000 }
    for retry_ms = 200, 300, 10 do
      w.node.access.retry_ms = retry_ms
      assert.matches("^store_full: ", tostring(select(2, pcall(w.import, w, lines(100)))))
    end
  end)

  it("needs few requests to separate a large key from many small ones", function()
    local w <close> = world { max_body_bytes = 16384, max_value_bytes = 12000, max_key_bytes = 100 }
    local requests <const> = w:record_requests()
    w:import(lines(400) .. ('{"key":"z","value":"%s"}\n'):format(("v"):rep(12000)))
    assert.is_true(#requests < 20, #requests)
  end)
end)

describe("an import that prunes", function()
  it("writes each changed key with flags, even if reading takes longer than a time slice", function()
    local function csv(changed)
      local list <const> = { "key,value,flags\n" }
      for i = 1, 200 do list[i + 1] = ("%03d,%s,7\n"):format(i, i % 7 == 0 and changed or "same") end
      return table.concat(list)
    end
    local w <close> = world()
    w:import(csv "old", { prefix = "p/" })
    local sample <close> = spool.open()
    local Spool <const>, rewind <const> = getmetatable(sample), sample.rewind
    local _ <close> = setmetatable({}, { __close = function() Spool.rewind = rewind end })
    function Spool:rewind()
      local stream <const> = rewind(self)
      return { seek = function(_, ...) return stream:seek(...) end, read = function(_, format)
        local text <const> = stream:read(format)
        for _ = 1, 30000 do end
        return text
      end }
    end
    assert.equal(28, #w:import(csv "new", { prefix = "p/", prune = true }).changed)
    assert.same({}, w:import(csv "new", { prefix = "p/", dry_run = true }).changed)
  end)
end)

describe("a dry run", function()
  it("lists the keys that would be added, changed and removed, and writes nothing", function()
    local w <close> = world()
    w:import("key,value,flags,ttl_ms\nsame,1,,\nvalue,1,,\nflags,1,7,\nsame_flags,1,7,\nleased,1,,600000\nttl,1,,\n"
      .. "old,1,,\n", { prefix = "p/" })
    local last <const> = w:last_index()
    local text <const> = "key,value,flags,ttl_ms\nvalue,2,,\nsame,1,,\nnew,1,,\nflags,1,,\nsame_flags,1,7,\n"
      .. "leased,1,,\nttl,1,,600000\nnew,1,,\n"
    local expected <const> = {
      keys = 7, format = "csv", added = { "p/new" }, changed = { "p/flags", "p/leased", "p/ttl", "p/value" },
      removed = {},
    }
    assert.same(expected, w:import(text, { prefix = "p/", dry_run = true }))
    expected.removed = { "p/old" }
    assert.same(expected, w:import(text, { prefix = "p/", dry_run = true, prune = true }))
    assert.equal(last, w:last_index())
    assert.same(expected, w:import(text, { prefix = "p/", prune = true }))
    assert.same({ "p/ttl" }, w:import(text, { prefix = "p/", dry_run = true }).changed)
  end)

  it("reads only the parts of the cluster that the file is about, with a limited number of requests", function()
    local w <close> = world()
    w:import(lines(1, "other") .. lines(1, "größe/"))
    local requests <const> = w:record_requests()
    assert.equal(600, #w:import(lines(600, "größe/") .. lines(1, "z"), { dry_run = true }).added)
    assert.is_true(#requests < 20, #requests)
    assert.is_nil(table.concat(requests, " "):find "prefix=[o&]")
  end)

  it("needs no more rights than the import", function()
    local w <close> = world { tokens = true }
    w:use_token("app", { ["a/"] = "rw", ["b/"] = "rw", ["c/"] = "w" })
    w:import "a/1=x\nc/1=x\n"
    assert.same({ keys = 3, format = "env", added = { "b/1" }, changed = { "c/1" }, removed = {} },
      w:import("a/1=x\nb/1=x\nc/1=x\n", { dry_run = true }))
    assert.same({ "the token may not read 1 of the keys, so they count as changed" }, w.warnings)
  end)
end)

describe("pruning", function()
  local PRUNE <const> = { prefix = "p/", prune = true }

  it("makes the keys below the prefix equal to the file, and writes only the differences", function()
    local w <close> = world { max_body_bytes = 4096, max_value_bytes = 1024, max_key_bytes = 100 }
    sorter.RUN_BYTES = 5000
    w:import(lines(1, "p") .. lines(600, "p/k") .. lines(1, "q"))
    local version <const> = w.node:http():get("p/k00001").modified
    local text <const> = lines(2, "a") .. lines(50)
    assert.equal(550, #w:import(text, PRUNE).removed)
    assert.equal(lines(2, "p/a") .. lines(50, "p/k") .. lines(1, "p") .. lines(1, "q"), w:export())
    assert.equal(version, w.node:http():get("p/k00001").modified)
    local last <const> = w:last_index()
    assert.same({ keys = 52, format = "jsonl", added = {}, changed = {}, removed = {} }, w:import(text, PRUNE))
    assert.same({ last, {} }, { w:last_index(), w.warnings })
  end)

  it("is one log entry for 64 new and 64 removed keys, also with flags", function()
    for _, ending in ipairs { "}", ',"flags":7}' } do
      local w <close> = world()
      w:import(lines(64, "old"), PRUNE)
      local last <const> = w:last_index()
      w:import(lines(64, "new"):gsub("}", ending), PRUNE)
      assert.same({ last + 1, (lines(64, "p/new"):gsub("}", ending)) }, { w:last_index(), w:export() })
    end
  end)

  it("loses no concurrent write, and removes nothing after a conflict", function()
    for steps_max, b in pairs { [128] = "1", [0] = "2" } do
      for _, key in ipairs { "p/a", "p/new" } do
        local w <close> = world()
        w:import("a=1\nb=1\nold=1\n", PRUNE)
        plan.ATOMIC_STEPS_MAX = steps_max
        w:before_write(function() w:run("kv.put", key, "other") end)
        local _, why <const> = pcall(w.import, w, "a=2\nb=2\nnew=2\n", PRUNE)
        assert.matches(('changed a key meanwhile: "%s"'):format(key), tostring(why))
        assert.same({ [key] = "other", ["p/b"] = b, ["p/old"] = "1" }, w:run("kv.mget", { key, "p/b", "p/old" }))
      end
    end
  end)

  it("does not remove a key that is written meanwhile, and accepts one that is deleted meanwhile", function()
    local w <close> = world()
    w:import("a=1\nold=1\n", PRUNE)
    w:before_write(function() w:run("kv.put", "p/old", "other") end)
    assert.matches("nothing was written", tostring(select(2, pcall(w.import, w, "a=2\n", PRUNE))))
    assert.same({ ["p/a"] = "1", ["p/old"] = "other" }, w:keys())
    w:before_write(function() w:run("kv.delete", "p/old") end)
    w:import("a=2\n", PRUNE)
    assert.same({ ["p/a"] = "2" }, w:keys())
  end)

  it("writes nothing if a removal would end the lease of a key outside the prefix", function()
    local w <close> = world()
    local lease <const> = w:run("kv.put", "p/owner", "1", { ttl = "1h" }).lease
    for _, key in ipairs { "p/a", "p/z", "outside" } do w:run("kv.put", key, "1", { lease = lease }) end
    w:assert_refused("a=1\n", 'delete a key outside the prefix: "outside"', PRUNE)
    w:run("kv.put", "outside", "1")
    plan.ATOMIC_STEPS_MAX, spool.BLOCK_BYTES = 0, 1
    assert.same({ "p/owner", "p/z" }, w:import("a=1\n", PRUNE).removed)
    assert.same({ outside = "1", ["p/a"] = "1" }, w:keys())
  end)

  it("finds a key outside the prefix behind a whole page of the lease's keys #long", function()
    local w <close> = world()
    local lease <const>, guests <const> = w:run("kv.put", "p/owner", "1", { ttl = "1h" }).lease, {}
    for i = 1, 10001 do guests[i] = { key = i <= 10000 and "p/" .. i or "z", value = "", lease = lease } end
    w:run("kv.mput", guests)
    w:assert_refused("a=1\n", 'outside the prefix: "z"', PRUNE)
  end)

  it("reports no removal by another client as its own if it writes nothing", function()
    local w <close> = world()
    w:import("a=1\nold=1\n", PRUNE)
    w:before_write(function()
      w:run("kv.delete", "p/old")
      w:run("kv.put", "p/a", "other")
    end)
    assert.matches("nothing was written", tostring(select(2, pcall(w.import, w, "a=2\n", PRUNE))))
  end)

  it("shows the old and new values with diff", function()
    local w <close> = world()
    w:import("a=1\nold=2\nsame=3\n", PRUNE)
    local options <const> = { prefix = "p/", prune = true, dry_run = true, diff = true }
    assert.same({
      { change = "change", key = "p/a", value = "4", previous = "1" }, { change = "add", key = "p/new", value = "5" },
      { change = "remove", key = "p/old", previous = "2" },
    }, w:import("a=4\nnew=5\nsame=3\n", options).diff)
    assert.error_matches(function() w:import("a=4\n", { diff = true }) end, "needs %-%-dry%-run")
  end)

  it("refuses a missing prefix, an empty or cut file, and an export that still has the prefix", function()
    local w <close> = world()
    w:import("a=1\nb=2\n", PRUNE)
    w:assert_refused("a=1\n", "prune: expected a prefix", { prune = true })
    w:assert_refused("a=1\n", "prune: expected a prefix", { prune = true, prefix = "" })
    for _, text in ipairs { "", "# nothing\n", "key,value\n", "[]" } do
      w:assert_refused(text, 'the file has no keys, so pruning would remove all keys below "p/"', PRUNE)
    end
    w:assert_refused('{"key":"a","value":"1"}\n{"key":"b","val', "line 2: invalid JSON", PRUNE)
    w:assert_refused('{"code":16,"message":"no token"}', "an error response",
      { prefix = "p/", prune = true, format = "json" })
    w:assert_refused(w:export(), 'the keys already begin with "p/"', PRUNE)
    w:assert_refused("a=1\nb=", "line 2: the last line has no end", { prefix = "p/", prune = true, format = "env" })
    assert.same({ "p/b" }, w:import('{"a":"1"}', PRUNE).removed)
  end)

  it("refuses a prefix whose / was forgotten, but accepts other prefixes without a /", function()
    local w <close> = world()
    w:import "app/A=1\napple/B=1\nAPP_A=1\nn1=1\n"
    w:assert_refused("A=1\n", 'replace keys such as "app/A" by keys such as "appA"', { prefix = "app", prune = true })
    assert.same({ "APP_A" }, w:import("B=1\n", { prefix = "APP_", prune = true }).removed)
    assert.same({ "n1" }, w:import("2=1\n", { prefix = "n", prune = true }).removed)
    assert.same({ "apple/B" }, w:import("/A=1\n", { prefix = "app", prune = true }).removed)
  end)

  it("writes nothing if the token may not list the prefix, or remove one of its keys", function()
    local w <close> = world { tokens = true }
    w:use_token("writer", { ["p/"] = "w" })
    w:import "p/a=1\np/b=1\n"
    w:assert_refused("a=2\n", "forbidden", PRUNE)
    w:use_token("app", { ["p/"] = "r", ["p/a"] = "rw" })
    w:assert_refused("a=2\n", 'forbidden: the token may not remove the key "p/b"', PRUNE)
  end)
end)

describe("at a node without `whole`", function()
  it("the commands write nothing and name the upgrade, except for a plain import", function()
    local w <close> = world()
    local index <const> = w:run("kv.put", "a/1", "1").index
    w:intercept(function(path, send)
      local response <const> = send((path:gsub("whole=", "wholy=")))
      response.body = response.body:gsub("wholy", "whole")
      return response
    end)
    w:assert_refused("1=2\n", "upgrade the cluster", { prefix = "a/", prune = true })
    w:assert_fails("upgrade the cluster", "export", w.dir.path .. "/out")
    w:assert_fails("upgrade the cluster", "kv.copy", "a/", "b/", { prefix = true })
    w:assert_fails("upgrade the cluster", "kv.move", "a/1", "b")
    w:assert_fails("upgrade the cluster", "kv.undo", index)
    assert.equal(1, w:import("b=1\n").keys)
  end)
end)

describe("an export", function()
  it("shows one moment while a client writes #long", function()
    local w <close> = world()
    w:import(lines(10001)) -- more than one page of a listing
    local c <const>, writes = w.cluster:client(w.leader), 0
    c:mput { a = "0", z = "0" }
    local writer <const> = task.spawn(function()
      while writes >= 0 do
        writes = writes + 1
        c:mput { a = tostring(writes), z = tostring(writes) }
      end
    end)
    local text <const> = w:export { format = "env" }
    writer:cancel()
    assert.equal(assert(text:match "^a=(%d+)\n"), text:match "\nz=(%d+)\n$")
  end)

  it("leaves the old file if a key does not fit the format", function()
    local w <close> = world()
    w:import '{"a":"1","b c":"2"}'
    w.dir:write("out", "old")
    assert.error_matches(function() w:export { format = "env" } end, '"b c": .* name of a variable')
    assert.same({ "old", { "in", "out" } }, { w.dir:read "out", w.dir:names() })
  end)
end)
