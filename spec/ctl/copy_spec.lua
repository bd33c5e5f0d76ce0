-- Tests the admin commands kv.copy and kv.move on clusters in this process. interrupted_spec.lua adds faults.
local commands = require "kvserver.admin.commands"
local plan = require "kvserver.admin.transfer.plan"
local report = require "kvserver.admin.commands.report"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"
local world = require("spec.support.transfer_world").open

local PREFIX <const>, OVERWRITE <const> = { prefix = true }, { prefix = true, overwrite = true }
local PRUNE <const> = { prefix = true, prune = true }
local FLAGS_MAX <const> = "18446744073709551615"

local function versions(w, prefix)
  local seen <const>, count = {}, 0
  for _, entry in ipairs(w:run("kv.scan", prefix)) do
    if not seen[entry.modified] then seen[entry.modified], count = true, count + 1 end
  end
  return count
end

-- A job with all of these keys is one transaction only if they are at most 64.
local function fill(w, count, value)
  plan.ATOMIC_STEPS_MAX = 64
  for i = 1, count do w:run("kv.put", ("a/%03d"):format(i), value or tostring(i)) end
end

describe("kv.copy and kv.move", function()
  it("take one key or a prefix, with any bytes, and a dry run only lists the changes", function()
    local w <close> = world()
    local before <const> = { ["a/"] = "", ['a/"\t\n'] = "\xff\0", ["a/\0%FF"] = "ü", ab = "other" }
    w:run("kv.mput", before)
    assert.same({ { change = "remove", key = "ab" }, { change = "add", key = "abc" } },
      w:run("kv.move", "ab", "abc", { dry_run = true }))
    assert.same(before, w:keys())
    assert.same({ keys = 3, added = 3, changed = 0, removed = 0, kept = {} }, w:run("kv.copy", "a/", "b/", PREFIX))
    assert.same({ keys = 3, added = 3, changed = 0, removed = 3, kept = {} }, w:run("kv.move", "a/", "\0%FE", PREFIX))
    assert.same({
      ab = "other", ["b/"] = "", ['b/"\t\n'] = "\xff\0", ["b/\0%FF"] = "ü",
      ["\0%FE"] = "", ["\0%FE%22%09%0A"] = "\xff\0", ["\0%FE%FF"] = "ü",
    }, w:keys())
  end)

  it("refuse names that would come out garbled, but change a separator", function()
    local w <close> = world()
    w:run("kv.mput", { app = "0", ["app/a"] = "1", ["user:1"] = "2", ["webb/x"] = "3" })
    w:assert_fails("only one of the prefixes", "kv.move", "app/", "süd", PREFIX)
    w:assert_fails("only one of the prefixes", "kv.copy", "app", "web/", PREFIX)
    w:assert_fails("give the whole name", "kv.move", "app/a", "web/")
    w:assert_fails('both "app/a" and "webb/x"', "kv.copy", "app", "web", { prefix = true, prune = true })
    w:run("kv.move", "user:", "user/", PREFIX)
    w:run("kv.copy", "app", "web", PREFIX)
    w:run("kv.put", "apple", "4")
    w:assert_fails('both "app/a" and "apple"', "kv.move", "app", "site", PREFIX)
    assert.same({ web = "0", ["web/a"] = "1", ["user/1"] = "2" }, w:run("kv.mget", { "web", "web/a", "user/1" }))
  end)

  it("promote a prefix in one entry with prune, after a preview of the values, and undo reverts it", function()
    local w <close> = world()
    local before <const> = {
      ["s/a"] = "new", ["s/b"] = "1", ["s/c"] = "2", ["p/a"] = "old", ["p/b"] = "1", ["p/d"] = "3",
    }
    local last <const> = w:run("kv.mput", before).index
    local preview <const> = w:run("kv.copy", "s/", "p/", { prefix = true, prune = true, dry_run = true, diff = true })
    assert.equal("would change p/a = new (was old)\nwould add p/c = 2\nwould remove p/d (was 3)\n",
      report.diff_lines(preview))
    w:assert_fails("no key begins with", "kv.copy", "typo/", "p/", PRUNE)
    w:assert_fails("needs --prefix", "kv.copy", "s/a", "p/a", { prune = true })
    assert.same({ keys = 3, added = 1, changed = 1, removed = 1, kept = {} }, w:run("kv.copy", "s/", "p/", PRUNE))
    assert.same({ last + 1, "a=new\nb=1\nc=2\n" },
      { w:last_index(), w:export { prefix = "p/", strip_prefix = true, format = "env" } })
    w:run("kv.undo", last + 1)
    assert.same(before, w:keys())
  end)

  it("count as reads only in a dry run", function()
    for name, words in pairs { ["kv.copy"] = { "a", "b" }, ["kv.move"] = { "a", "b" }, ["kv.undo"] = { 6 } } do
      for options, only_reads in pairs { [{ dry_run = true }] = true, [{ dry_run = false }] = false, [{}] = false } do
        local list <const> = { table.unpack(words) }
        list[#list + 1] = options
        assert.equal(only_reads, commands.by_name[name].only_reads(table.unpack(list)))
      end
    end
  end)

  it("print a key on one line, without its control characters", function()
    assert.equal("would add a\\x1b[2J\\nb\n", report.lines({ "added", "a\27[2J\nb" }, true))
  end)
end)

describe("kv.copy and kv.move #long", function()
  it("write nothing if a target has another value, and only a copy leaves one alone that has the value", function()
    for _, name in ipairs { "kv.copy", "kv.move" } do
      local w <close> = world()
      local index <const> = w:run("kv.mput", { a1 = "1", a2 = "2", a3 = "3", b2 = "2", b3 = "x", b4 = "4" }).index
      w:assert_fails('a target already has another value: "b3"; to', name, "a", "b", PREFIX)
      local result <const> = w:run(name, "a", "b", OVERWRITE)
      assert.same({ 1, name == "kv.copy" and 1 or 2 }, { result.added, result.changed })
      assert.same({ b1 = "1", b2 = "2", b3 = "3", b4 = "4" }, w:run("kv.mget", { "b1", "b2", "b3", "b4" }))
      assert.equal(name == "kv.copy", index == w.node:http():get("b2").modified)
    end
  end)

  it("name all keys that are in the way in the console", function()
    local w <close> = world()
    fill(w, 30)
    w:run("kv.copy", "a/", "b/", PREFIX)
    fill(w, 30, "new")
    w:assert_fails('"b/029", "b/030"; to replace', "kv.copy", "a/", "b/", PREFIX)
  end)

  it("refuse overlapping, empty and missing names, and a key that would be too long", function()
    local w <close> = world { max_key_bytes = 8 }
    fill(w, 70)
    w:run("kv.put", "a/zzzzzz", "1")
    w:assert_fails("overlap", "kv.move", "a/", "a/b/", PREFIX)
    w:assert_fails("overlap", "kv.copy", "a/", "a", PREFIX)
    w:assert_fails("not empty", "kv.move", "a/", "", PREFIX)
    w:assert_fails("are the same", "kv.move", "a/001", "a/001", { overwrite = true })
    w:assert_fails("does not exist", "kv.move", "a/", "a/001", { overwrite = true })
    w:assert_fails("no key begins with", "kv.move", "x/", "y/", PREFIX)
    w:assert_fails("no key begins with", "kv.copy", "x/", "a/", PREFIX)
    spool.BLOCK_BYTES = 100
    w:assert_fails("--max-key-bytes", "kv.move", "a/", "bb/", PREFIX)
    w:assert_fails("no key begins with", "kv.move", "x/", "a/", PREFIX)
    w:run("kv.put", "x/1", "1")
    for keys = 1, 0, -1 do assert.equal(keys, w:run("kv.move", "x/", "a/", PREFIX).keys) end -- and its repetition
    w:assert_fails("pass --prefix", "kv.copy", "a/", "b/")
    w:run("kv.move", "a/001", "b")
    assert.equal(0, w:run("kv.move", "a/001", "b").keys)
    w:assert_fails("does not exist", "kv.move", "a/001", "a/002")
  end)

  it("check the rights for all keys before they write", function()
    local w <close> = world { tokens = true }
    w:use_token("writer", { [""] = "rw" })
    fill(w, 70)
    w:use_token("limited", { [""] = "r", ["a/0"] = "rw", ["b/00"] = "rw", c = "rw" })
    spool.BLOCK_BYTES = 100
    w:assert_fails('may not write the key "b/010"', "kv.move", "a/", "b/", PREFIX)
    assert.equal(70, w:run("kv.move", "a/", "c/", PREFIX).removed)
    w:use_token("copier", { c = "r", d = "rw" })
    assert.equal(70, w:run("kv.copy", "c/", "d/", PREFIX).added)
  end)

  it("refuse a lease that the token may not use before they write, and so does kv.edit", function()
    local w <close> = world { tokens = true }
    w:use_token("writer", { [""] = "rw" })
    fill(w, 70)
    w:run("kv.put", "foreign", "1", { lease = w:run("kv.put", "a/z", "1", { ttl = "1h" }).lease })
    w:use_token("limited", { [""] = "r", a = "rw", b = "rw" })
    spool.BLOCK_BYTES = 100
    w:assert_fails("may not write all keys of the lease", "kv.move", "a/", "b/", PREFIX)
    assert(uv.os_setenv("VISUAL", "false"))
    local _ <close> = setmetatable({}, { __close = function() uv.os_unsetenv "VISUAL" end })
    w:assert_fails("may not write all keys of the lease", "kv.edit", "a/z")
    w:run("kv.put", "a/own", "1", { ttl = "1h" })
    assert.equal(1, w:run("kv.move", "a/own", "b/own").removed)
  end)

  it("compare binary keys in the order of their bytes, also beside flags", function()
    local w <close> = world()
    w:run("kv.mput", { ["a/z"] = "1", ["a/\0%FF"] = "2", ["b/y"] = "3", ["b/\0%FE"] = "4", ["b/\0%FF"] = "2" })
    w:put_flagged("a/f", "5", 7)
    assert.equal(2, w:run("kv.copy", "a/", "b/", PREFIX).added)
    assert.equal(3, w:run("kv.move", "a/", "c/", PREFIX).added)
  end)

  it("give a target with the same value the flags of its source, but replace its own only with overwrite", function()
    for _, name in ipairs { "kv.copy", "kv.move" } do
      local w <close> = world()
      w:run("kv.mput", { a = "1", d = "1" })
      w:put_flagged("b", "1", 7)
      w:put_flagged("c", "1", 8)
      w:assert_fails("with other flags", name, "a", "b")
      w:run(name, "a", "b", { overwrite = true })
      w:run(name, "c", "d")
      assert.same({ "0", "8" }, { w:flags "b", w:flags "d" })
    end
  end)

  it("try again after a conflict with a key that is as before again, but not for ever", function()
    local w <close>, conflicts = world(), math.huge
    fill(w, 2)
    w:intercept(function(_, send, body)
      if not (body and body:find '^{"if"') or conflicts == 0 then return send() end
      conflicts = conflicts - 1
      w:run("kv.put", "b/001", "brief")
      local response <const> = send()
      w:run("kv.delete", "b/001")
      return response
    end)
    w:assert_fails("keeps creating and deleting", "kv.move", "a/", "b/", PREFIX)
    conflicts = 2
    assert.equal(2, w:run("kv.move", "a/", "b/", PREFIX).removed)
  end)

  it("do not take the write of another client for their own after a lost response", function()
    for _, other in ipairs { { "2", 7 }, { "1", 8 } } do
      local w <close> = world()
      w:put_flagged("a", "1", 7)
      w:intercept(function(_, send, body)
        if not (body and body:find '"cas"') then return send() end
        w:put_flagged("b", other[1], other[2])
        return send(), true
      end)
      assert.matches('has changed a key meanwhile: "b"', tostring(select(2, pcall(w.run, w, "kv.copy", "a", "b"))))
    end
  end)

  it("do not say that nothing was written if a lost response leaves that open", function()
    local w <close> = world()
    w:put_flagged("a", "1", 7)
    w:intercept(function(path, send)
      if path ~= "/v1/txn" then return send() end
      send()
      w:run("kv.put", "b", "other")
      return send(), true
    end)
    assert.matches("1 of 1 keys may not be done", tostring(select(2, pcall(w.run, w, "kv.move", "a", "b"))))
  end)

  it("write 64 keys at one index, or 42 with flags", function()
    for _, has_flags in ipairs { false, true } do
      local w <close> = world()
      spool.BLOCK_BYTES = 100
      fill(w, has_flags and 42 or 64)
      if has_flags then w:put_flagged("a/042", "v", FLAGS_MAX) end
      w:run("kv.copy", "a/", "b/", PREFIX)
      w:run("kv.move", "a/", "c/", PREFIX)
      assert.same({ 0, 1, 1 }, { versions(w, "a/"), versions(w, "b/"), versions(w, "c/") })
      local flags <const> = has_flags and FLAGS_MAX or "0"
      assert.same({ flags, flags, "0" }, { w:flags "b/042", w:flags "c/042", w:flags "c/001" })
    end
  end)

  it("split a small job whose values do not fit into one request", function()
    local w <close> = world { max_value_bytes = 4096, max_body_bytes = 16384 }
    fill(w, 10, ("v"):rep(4000))
    assert.equal(10, w:run("kv.move", "a/", "b/", PREFIX).removed)
  end)

  it("keep the flags of a value that a transaction of Consul's API cannot read", function()
    local w <close> = world { max_value_bytes = 10 << 20, max_body_bytes = 20 << 20 }
    w:put_flagged("a", ("v"):rep(9 << 20), 7)
    w:run("kv.move", "a", "b")
    assert.equal("7", w:flags "b")
  end)

  it("refuse to move a key onto another key of the lease that ends with it", function()
    local w <close> = world()
    w:run("kv.put", "guest", "2", { lease = w:run("kv.put", "owner", "1", { ttl = "1h" }).lease })
    for _, dry_run in ipairs { true, false } do
      w:assert_fails('ends with its source: "guest"', "kv.move", "owner", "guest",
        { overwrite = true, dry_run = dry_run })
    end
  end)

  it("keep flags beside leases", function()
    local w <close> = world()
    w:put_flagged("a/flags", "1", 7)
    local lease <const> = w:run("kv.put", "a/ttl", "2", { ttl = "1h" }).lease
    w:run("kv.move", "a/", "b/", PREFIX)
    assert.same({ "7", lease }, { w:flags "b/flags", w.node:http():get("b/ttl").lease })
    w:assert_fails("binary key cannot have", "kv.move", "b/flags", "\0%FF")
  end)

  it("stop a small job at a concurrent change, and go on with the other keys of a large one", function()
    local changes <const> = {
      function(w) w:run("kv.put", "a/002", "new") end,
      function(w) w:run("kv.delete", "a/002") end,
      function(w) w:run("kv.put", "b/002", "new") end,
    }
    for _, count in ipairs { 3, 50, 70 } do
      for _, has_flags in ipairs { false, true } do
        for _, change in ipairs(changes) do
          local w <close> = world()
          fill(w, count)
          if has_flags then w:put_flagged("a/002", "2", 7) end
          local changed
          w:before_write(function()
            change(w)
            changed = w:run("kv.mget", { "a/002", "b/002" })
          end)
          local _, why <const> = pcall(w.run, w, "kv.move", "a/", "b/", PREFIX)
          local is_atomic <const> = count <= (has_flags and 42 or 64)
          assert.matches(is_atomic and "nothing was written" or "1 of " .. count .. " keys are not", tostring(why))
          assert.same(changed, w:run("kv.mget", { "a/002", "b/002" }))
          assert.equal(is_atomic, w:run("kv.get", "a/003") ~= nil)
        end
      end
    end
  end)

  it("recognize their own write after a lost response, with and without flags", function()
    for _, flags in ipairs { 0, 7 } do
      local w <close> = world()
      w:put_flagged("a", "1", flags)
      w:intercept(function(_, send, body)
        if not (body and (body:find '"cas"' or body:find '^{"if"')) then return send() end
        send()
        return send(), true
      end)
      assert.same({ keys = 1, added = 1, changed = 0, removed = 1, kept = {} }, w:run("kv.move", "a", "b"))
    end
  end)
end)

describe("kv.copy #long", function()
  it("takes a target with the value as done only if both keys expire, or neither", function()
    local w <close> = world()
    w:run("kv.put", "permanent", "1")
    for _, key in ipairs { "a", "b" } do w:run("kv.put", key, "1", { ttl = "1h" }) end
    w:hold("held?", { TTL = "60s", Behavior = "delete" })
    assert.equal(0, w:run("kv.copy", "a", "b").changed)
    w:assert_fails("only one of the two keys expires", "kv.copy", "permanent", "b")
    w:assert_fails("only one of the two keys expires", "kv.copy", "b", "permanent")
    w:assert_fails("a Consul session holds", "kv.copy", "permanent", "held", { overwrite = true })
    w:run("kv.copy", "permanent", "b", { overwrite = true })
    assert.is_nil(w.node:http():get("b").lease)
  end)

  it("writes nothing if a source is written or created meanwhile", function()
    for _, key in ipairs { "s/a", "s/b" } do
      local w <close> = world()
      w:run("kv.mput", { ["s/a"] = "1", ["p/b"] = "2" })
      w:before_write(function() w:run("kv.put", key, "other") end)
      assert.matches("nothing was written", tostring(select(2, pcall(w.run, w, "kv.copy", "s/", "p/", PRUNE))))
      assert.same({ ["p/b"] = "2" }, w:run("kv.mget", { "p/a", "p/b" }))
    end
  end)

  it("prunes no key together with the owner of its lease", function()
    local w <close> = world()
    w:run("kv.put", "s/guest", "1", { ttl = "1h" })
    local lease <const> = w:run("kv.put", "p/owner", "1", { ttl = "1h" }).lease
    for _, key in ipairs { "p/guest", "outside" } do w:run("kv.put", key, "1", { lease = lease }) end
    w:assert_fails('outside the prefix: "outside"', "kv.copy", "s/", "p/", PRUNE)
    w:run("kv.delete", "outside")
    w:run("kv.copy", "s/", "p/", PRUNE)
    assert.same({ ["s/guest"] = "1", ["p/guest"] = "1" }, w:keys())
  end)

  it("gives a copy the remaining time on a lease of its own", function()
    local w <close> = world()
    local lease <const> = w:run("kv.put", "a/1", "1", { ttl = "10s" }).lease
    task.sleep(4000)
    w:run("kv.copy", "a/", "b/", PREFIX)
    w:run("kv.copy", "a/1", "c")
    for _, key in ipairs { "b/1", "c" } do
      local copy <const> = w.node:http():get(key)
      assert.are_not.equal(lease, copy.lease)
      assert.near(6000, copy.expires_in_ms, 1000)
    end
  end)

  it("gives a copy the TTL of a session that deletes the source, or fails", function()
    local w <close> = world()
    w:hold("a/deleted?", { TTL = "60s", Behavior = "delete" })
    w:hold("a/released?flags=7&", { TTL = "60s" })
    w:run("kv.copy", "a/", "b/", PREFIX)
    w:run("kv.copy", "a/deleted", "c")
    for _, key in ipairs { "b/deleted", "c" } do assert.near(60000, w.node:http():get(key).expires_in_ms or 0, 5000) end
    assert.same({ "7" }, { w:flags "b/released", w.node:http():get("b/released").lease })
    assert.equal(0, w:run("kv.copy", "a/", "b/", OVERWRITE).changed)
    w:hold("flags?flags=7&", { TTL = "60s", Behavior = "delete" })
    w:assert_fails("a copy cannot have both", "kv.copy", "flags", "d")
    w:hold("endless?", { Behavior = "delete" })
    w:assert_fails("which has no TTL", "kv.copy", "endless", "d")
  end)

  it("does not bring back a key that has expired meanwhile", function()
    local w <close> = world()
    w:run("kv.put", "a", "1", { ttl = "1s" })
    wait_until(function() return w.node:http():get("a").expires_in_ms < 500 end) -- less than the shortest TTL
    w:before_write(function() task.sleep(3000) end)
    assert.matches('expired .*: "a"', tostring(select(2, pcall(w.run, w, "kv.copy", "a", "b"))))
    assert.same({}, w:keys())
  end)
end)

describe("kv.move #long", function()
  it("keeps a lease with all its keys, and the moved key still ends it", function()
    for _, count in ipairs { 1, 70 } do
      local w <close> = world()
      spool.BLOCK_BYTES = 100
      fill(w, count)
      local lease <const> = w:run("kv.put", "a/own", "1", { ttl = "1h" }).lease
      for _, key in ipairs { "a/guest", "a/z", "elsewhere" } do w:run("kv.put", key, "2", { lease = lease }) end
      w:run("kv.put", "b/own", "1")
      w:run("kv.move", "a/", "b/", PREFIX)
      assert.same({ "b/guest", "b/own", "b/z", "elsewhere" }, w.node:http():lease(lease).keys)
      w:run("kv.delete", "b/own")
      assert.is_nil(w:run("kv.get", "elsewhere"))
    end
  end)

  it("can be repeated if the node retains only its last batches, but fails for a source that never was", function()
    local w <close> = world { watch_history_bytes = 65536 }
    spool.BLOCK_BYTES = 10000
    fill(w, 200, ("v"):rep(1000))
    for _, keys in ipairs { 200, 0 } do assert.equal(keys, w:run("kv.move", "a/", "b/", PREFIX).keys) end
    w:assert_fails("no key begins with", "kv.move", "a/typo/", "b/", PREFIX)
    w:run("kv.put", "a/other", "1")
    w:run("kv.move", "a/", "c/", PREFIX)
    w:assert_fails("no key begins with", "kv.move", "a/", "b/", PREFIX)
    w:run("kv.put", "b/other", "later")
    w:assert_fails("no key begins with", "kv.move", "a/", "b/", PREFIX)
  end)

  it("does not leave a permanent value only in a target that expires", function()
    local w <close> = world()
    w:run("kv.put", "a", "1")
    w:run("kv.put", "b", "1", { ttl = "1h" })
    w:run("kv.move", "a", "b")
    assert.is_nil(w.node:http():get("b").lease)
  end)

  it("fails before it writes if a session holds a source or a target", function()
    local w <close> = world()
    fill(w, 70)
    w:hold("a/lock?", {})
    w:assert_fails('session holds a key: "a/lock"', "kv.move", "a/", "b/", PREFIX)
    w:assert_fails('session holds a key: "a/lock"', "kv.move", "a/lock", "b")
    w:assert_fails('session holds a key: "a/lock"', "kv.move", "a/001", "a/lock", { overwrite = true })
  end)
end)
