-- Tests the admin command kv.undo on clusters in this process. interrupted_spec.lua adds faults.
local catalog = require "kvserver.admin.saved_log.catalog"
local follow = require "kvserver.admin.saved_log.follow"
local plan = require "kvserver.admin.transfer.plan"
local saved_log = require "spec.support.saved_log"
local sorter = require "kvserver.admin.transfer.sorter"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"
local world = require("spec.support.transfer_world").open

local PARTIAL <const> = { partial = true }

-- Saves the log while `act` runs. Returns the directory.
local function save(w, act)
  local path <const>, has_backup = w.dir.path .. "/saved", false
  local follower <const> = task.spawn(follow.run, w.node, path,
    { on_backup = function() has_backup = true end, on_deleted = function() end })
  wait_until(function() return has_backup end)
  act()
  local index <const> = w:last_index()
  local folder <const> = catalog.choose(path)
  wait_until(function() return (saved_log.last_index(folder) or 0) >= index end)
  follower:cancel()
  wait_until(function() return follower:status() == "cancelled" end)
  return path
end

describe("kv.undo", function()
  it("restores what a range has changed, and keeps the keys that have changed since", function()
    local w <close> = world()
    sorter.RUN_BYTES = 64
    w:run("kv.mput", { changed = "1", deleted = "\xff", empty = "", twice = "1", later = "1", ["\0%FF"] = "1" })
    w:run("kv.mput", { again = "1", rewritten = "1", same = "1" })
    local first <const> = w:run("kv.mput", { changed = "2", created = "2", twice = "2", later = "2", same = "2" }).index
    w:run("kv.mdelete", { "deleted", "empty", "again", "rewritten", "\0%FF" })
    local range <const> = ("%d..%d"):format(first, w:run("kv.put", "twice", "3").index)
    w:run("kv.mput", { later = "2", again = "4", rewritten = "4", same = "1", other = "4" })
    w:run("kv.delete", "again")
    local before <const> = w:keys()
    assert.same({ { change = "change", key = "twice" } }, w:run("kv.undo", range, { prefix = "t", dry_run = true }))
    assert.same(before, w:keys())
    local kept <const> = { "again", "later", "rewritten" }
    w:assert_fails('a key has changed since: "again", "later", "rewritten"; to undo', "kv.undo", range)
    w:assert_fails("prefix: empty", "kv.undo", range, { prefix = "", partial = true })
    assert.same({ keys = 10, added = 3, changed = 2, removed = 1, kept = kept }, w:run("kv.undo", range, PARTIAL))
    assert.same({
      changed = "1", deleted = "\xff", empty = "", twice = "1", ["\0%FF"] = "1", same = "1",
      later = "2", rewritten = "4", other = "4",
    }, w:keys())
    assert.same({ keys = 10, added = 0, changed = 0, removed = 0, kept = kept }, w:run("kv.undo", range, PARTIAL))
  end)

  it("keeps the only copy of a moved value, if its source is written again or outside the prefix", function()
    local w <close> = world()
    w:run("kv.mput", { ["a/1"] = "real", ["a/2"] = "other" })
    local first <const> = w:last_index() + 1
    for _, name in ipairs { "1", "2" } do w:run("kv.move", "a/" .. name, "b/" .. name) end
    w:assert_fails("only copy of a moved value", "kv.undo", first, { prefix = "b/" })
    w:run("kv.put", "a/1", "default")
    assert.same({ "a/1", "b/1" }, w:run("kv.undo", first .. ".." .. first + 1, PARTIAL).kept)
    assert.same({ ["a/1"] = "default", ["b/1"] = "real", ["a/2"] = "other" }, w:keys())
    w:run("kv.put", "a/1", "real")
    w:run("kv.undo", first, { prefix = "b/" })
    assert.same({ ["a/1"] = "real", ["a/2"] = "other" }, w:keys())
  end)
end)

describe("kv.undo #long", function()
  it("follows a value that does not come back through all moves of a range", function()
    for moves, kept in pairs {
      [{ "a b", "b new" }] = { a = "later", new = "A", c = "C" },
      [{ "a c" }] = { a = "later", b = "B", c = "A" },
      [{ "a new", "new c" }] = { a = "later", b = "B", c = "A" },
      [{ "a z", "z y", "y x", "x new" }] = { a = "later", c = "C", new = "A" },
      [{ "b new", "a b" }] = { a = "later", b = "A", c = "C", new = "B" },
    } do
      local w <close> = world()
      local first <const> = w:run("kv.mput", { a = "A", b = "B", c = "C" }).index + 1
      for _, move in ipairs(moves) do w:run("kv.move", move:match "%a+", move:match " (%a+)", { overwrite = true }) end
      local range <const> = first .. ".." .. w:last_index()
      w:run("kv.put", "a", "later")
      w:run("kv.undo", range, PARTIAL)
      kept.b = kept.b or "B"
      assert.same(kept, w:keys())
    end
  end)

  it("undoes a chain of moves, and is not hindered by the moves of others outside the prefix", function()
    local w <close> = world()
    local first <const> = w:run("kv.mput", { ["p/a"] = "1", x = "1" }).index + 1
    w:run("kv.move", "x", "y")
    w:run("kv.move", "p/a", "p/b")
    w:run("kv.move", "p/b", "p/c")
    w:run("kv.undo", first .. ".." .. w:last_index(), { prefix = "p/" })
    assert.same({ ["p/a"] = "1", y = "1" }, w:keys())
  end)

  it("with partial, reverts the overwritten keys of an entry whose deleted key is kept", function()
    local w <close> = world()
    w:import("a=1\nb=2\n", { prefix = "p/" })
    w:import("a=3\nc=4\n", { prefix = "p/", prune = true })
    local index <const> = w:last_index()
    w:run("kv.put", "p/b", "later")
    assert.same({ "p/b", "p/c" }, w:run("kv.undo", index, PARTIAL).kept)
    assert.same({ ["p/a"] = "1", ["p/b"] = "later", ["p/c"] = "4" }, w:keys())
  end)

  it("sees the source of a move in each prefix that the token may read", function()
    local w <close> = world { tokens = true }
    w:use_token("both", { a = "rw", b = "rw" })
    w:run("kv.put", "a", "1")
    w:run("kv.move", "a", "b")
    local index <const> = w:last_index()
    assert.matches("only copy", tostring(select(2, pcall(w.run, w, "kv.undo", index, { prefix = "b" }))))
    w:use_token("one", { b = "rw" })
    assert.equal(1, w:run("kv.undo", index, { prefix = "b" }).removed)
  end)

  it("does not take a write that has only changed the TTL for undone", function()
    local w <close> = world()
    w:run("kv.put", "a", "1", { ttl = "720h" })
    w:assert_fails("has or had a lease", "kv.undo", w:run("kv.put", "a", "1", { ttl = "1m" }).index)
  end)

  it("counts a key as done if the entries have given it its earlier lease again, or none again", function()
    local w <close> = world()
    w:run("kv.put", "leased", "1", { ttl = "1h" })
    w:run("kv.put", "permanent", "1")
    local first <const> = w:run("kv.put", "permanent", "2", { ttl = "1h" }).index
    w:run("kv.put", "permanent", "1")
    w:run("kv.move", "leased", "elsewhere")
    w:run("kv.move", "elsewhere", "leased")
    assert.same({}, w:run("kv.undo", first .. ".." .. w:last_index()).kept)
  end)

  it("keeps the keys that have or had a lease, or that a session holds", function()
    local w <close> = world()
    w:run("kv.mput", { gets_lease = "1", held = "0" })
    w:run("kv.put", "had_lease", "1", { ttl = "1h" })
    w:run("kv.put", "expires", "1", { ttl = "1s" })
    local first <const> = w:run("kv.put", "gets_lease", "2", { ttl = "1h" }).index
    w:run("kv.delete", "had_lease")
    w:hold("held?", {})
    task.sleep(3000)
    local before <const> = w:keys()
    local result <const> = w:run("kv.undo", first .. ".." .. w:last_index(), PARTIAL)
    assert.same({ "expires", "gets_lease", "had_lease", "held" }, result.kept)
    assert.same(before, w:keys())
  end)

  it("does not bring back a key that a session held when it was deleted", function()
    local w <close> = world()
    w:hold("a/deletes?", { Behavior = "delete", TTL = "60s" })
    w:run("kv.put", "a/plain", "1")
    w:hold("a/releases?", {})
    w:hold("b?", { Behavior = "delete" })
    local first <const> = w:run("kv.delete", "b").index
    w:run("kv.delete", { prefix = "a/" })
    assert.same({ "a/deletes", "a/releases", "b" }, w:run("kv.undo", first .. ".." .. w:last_index(), PARTIAL).kept)
    assert.same({ ["a/plain"] = "1" }, w:keys())
  end)

  it("does not overwrite a concurrent write, and then deletes nothing", function()
    for _, steps_max in ipairs { 128, 0 } do
      local w <close> = world()
      w:run("kv.mput", { ["1a"] = "1", ["1b"] = "2" })
      w:run("kv.move", "1", "2", { prefix = true })
      local index <const> = w:last_index()
      plan.ATOMIC_STEPS_MAX = steps_max
      w:before_write(function() w:run("kv.put", "1a", "new") end)
      assert.matches('changed a key meanwhile: "1a"', tostring(select(2, pcall(w.run, w, "kv.undo", index))))
      local restored <const> = steps_max == 0 and "2" or nil
      assert.same({ ["1a"] = "new", ["1b"] = restored, ["2a"] = "1", ["2b"] = "2" }, w:keys())
    end
  end)

  it("restores the flags of a key with a moved value, if that is also its earlier value", function()
    local w <close> = world()
    w:put_flagged("a", "1", 7)
    local first <const> = w:run("kv.put", "b", "1").index
    w:run("kv.move", "b", "a", { overwrite = true })
    local range <const> = first .. ".." .. w:last_index()
    w:run("kv.put", "b", "new")
    assert.same({ "b" }, w:run("kv.undo", range, PARTIAL).kept)
    assert.equal("7", w:flags "a")
  end)

  it("restores keys before it deletes others", function()
    local w <close> = world()
    w:run("kv.put", "z", "1")
    w:run("kv.move", "z", "a")
    local index <const> = w.node:http():get("a").modified
    spool.BLOCK_BYTES, plan.ATOMIC_STEPS_MAX = 16, 0
    w:intercept(function(_, send)
      assert.is_not_nil(next(w:keys()))
      return send()
    end)
    w:run("kv.undo", index)
    assert.same({ z = "1" }, w:keys())
  end)

  it("restores keys before it overwrites others, with or without flags", function()
    for _, flags in ipairs { 0, 7 } do
      local w <close> = world()
      w:run("kv.put", "z", "moved")
      w:put_flagged("a", "replaced", flags)
      local path <const> = save(w, function() w:run("kv.move", "z", "a", { overwrite = true }) end)
      spool.BLOCK_BYTES, plan.ATOMIC_STEPS_MAX = 16, 0
      w:intercept(function(_, send)
        local keys <const> = w:keys()
        assert.is_true(keys.a == "moved" or keys.z == "moved")
        return send()
      end)
      w:run("kv.undo", w.node:http():get("a").modified, { from = path })
      assert.same({ a = "replaced", z = "moved" }, w:keys())
      assert.equal(tostring(flags), w:flags "a")
    end
  end)

  it("overwrites the target of a move only after its overwritten source is back", function()
    for moves, after in pairs {
      [{ "b c", "a b" }] = { a = "A", b = "new", c = "B" },
      [{ "b t", "a b", "t a" }] = { a = "B", b = "new", c = "C" },
    } do
      local w <close> = world()
      local before <const> = { a = "A", b = "B", c = "C" }
      local function make_moves()
        local first <const> = w:run("kv.mput", before).index + 1
        for _, move in ipairs(moves) do w:run("kv.move", move:sub(1, 1), move:sub(3), { overwrite = true }) end
        return first .. ".." .. w:last_index()
      end
      plan.ATOMIC_STEPS_MAX = 0
      w:run("kv.undo", make_moves())
      assert.same(before, w:keys())
      local range <const> = make_moves()
      w:before_write(function() w:run("kv.put", "b", "new") end)
      assert.is_false((pcall(w.run, w, "kv.undo", range)))
      assert.same(after, w:keys())
    end
  end)

  it("undoes a swap of more keys than fit into one transaction", function()
    local w <close> = world()
    local before <const> = {}
    for i = 1, 65 do before["a/" .. i], before["b/" .. i] = "A" .. i, "B" .. i end
    w:run("kv.mput", before)
    w:put_flagged("a/1", "A1", 7)
    local first <const> = w:last_index() + 1
    for _, move in ipairs { "a/t/", "b/a/", "t/b/" } do
      w:run("kv.move", move:sub(1, 2), move:sub(3), { prefix = true })
    end
    w:run("kv.undo", first .. ".." .. w:last_index())
    assert.same(before, w:keys())
  end)

  it("deletes the target of a move only while its source still has the value, for good", function()
    local w <close> = world()
    local first <const> = w:run("kv.put", "a", "1").index
    w:run("kv.move", "a", "b")
    w:assert_fails("only copy", "kv.undo", first .. ".." .. first + 1, { prefix = "b" })
    w:run("kv.put", "a", "1", { ttl = "1h" })
    w:assert_fails("only copy", "kv.undo", first + 1, { prefix = "b" })
    assert.same({ "a", "b" }, w:run("kv.undo", first + 1, PARTIAL).kept)
    w:run("kv.put", "a", "1")
    w:before_write(function() w:run("kv.put", "a", "new") end)
    assert.matches('meanwhile: "a"', tostring(select(2, pcall(w.run, w, "kv.undo", first + 1))))
    assert.same({ a = "new", b = "1" }, w:keys())
  end)

  it("loses nothing if the move is repeated between its stages", function()
    local w <close> = world()
    w:run("kv.put", "a", "1")
    w:run("kv.move", "a", "b")
    local index <const>, is_repeated = w:last_index(), false
    plan.ATOMIC_STEPS_MAX = 0
    w:intercept(function(_, send, body)
      if not is_repeated and body and body:find '"delete":"b"' then
        is_repeated = true
        w:run("kv.move", "a", "b")
      end
      return send()
    end)
    assert.is_false((pcall(w.run, w, "kv.undo", index)))
    assert.same({ b = "1" }, w:keys())
  end)

  it("undoes thousands of keys, each with its own flags", function()
    local w <close> = world()
    local function set(value)
      local lines <const> = { "key,value,flags\n" }
      for i = 1, 2100 do lines[#lines + 1] = ("k%04d,%s,%d\n"):format(i, value, i) end
      w:import(table.concat(lines))
    end
    set "old"
    local before <const>, first <const> = w:export(), w:last_index() + 1
    set "new"
    assert.equal(2100, w:run("kv.undo", first .. ".." .. w:last_index()).changed)
    assert.is_true(before == w:export())
  end)

  it("asks a limited token for a prefix", function()
    local w <close> = world { tokens = true }
    w:use_token("limited", { a = "rw" })
    local index <const> = w:run("kv.put", "a", "1").index
    assert.matches("pass a --prefix", tostring(select(2, pcall(w.run, w, "kv.undo", index))), 1, true)
    assert.equal(1, w:run("kv.undo", index, { prefix = "a" }).removed)
  end)

  it("reads values that do not fit into one response", function()
    local w <close> = world()
    local old <const> = {}
    for _, key in ipairs { "a", "b", "c", "d" } do
      old[key] = key:rep(600000)
      w:run("kv.put", key, old[key])
    end
    local first <const> = w:last_index() + 1
    for key, value in pairs(old) do w:run("kv.put", key, value:upper()) end
    w:run("kv.undo", first .. ".." .. w:last_index())
    assert.same(old, w:keys())
  end)

  it("fails before it writes if the history lacks an entry, and for a wrong index", function()
    local w <close> = world { watch_history_bytes = 65536 }
    local first <const> = w:run("kv.put", "a", "1").index
    for i = 1, 100 do w:run("kv.put", "b" .. i, ("v"):rep(4000)) end
    local last <const> = w:last_index()
    w:assert_fails("the node's history lacks the changes at the indices " .. first, "kv.undo", first .. ".." .. last)
    w:assert_fails("has not reached index", "kv.undo", last .. ".." .. last + 100)
    w:assert_fails("no key with this prefix has changed", "kv.undo", last, { prefix = "c" })
    for _, wrong in ipairs { 0, "5..4", "5..", "", "99999999999999999999" } do
      w:assert_fails("expected a log index", "kv.undo", wrong)
    end
  end)

  it("gives a key its earlier flags", function()
    local w <close> = world()
    for _, key in ipairs { "deleted", "flags", "value" } do w:put_flagged(key, "1", 7) end
    local first <const> = w:run("kv.delete", "deleted").index
    w:put_flagged("flags", "1", 8)
    w:run("kv.put", "value", "2")
    w:run("kv.undo", first .. ".." .. w:last_index())
    assert.equal("key,value,flags\ndeleted,1,7\nflags,1,7\nvalue,1,7\n", w:export { format = "csv" })
  end)
end)

describe("a saved log #long", function()
  it("gives kv.undo the flags and the sessions, and the node adds the later deletions", function()
    local w <close> = world()
    local first, last
    local path <const> = save(w, function()
      w:put_flagged("deleted", "1", 7)
      w:put_flagged("same_value", "1", 8)
      w:run("kv.put", "again", "1")
      w:hold("held?", {})
      first = w:run("kv.mdelete", { "deleted", "held", "again" }).index
      last = w:run("kv.put", "same_value", "1").index
    end)
    w:run("kv.put", "again", "2")
    local beyond <const> = w:run("kv.delete", "again").index
    w:assert_fails("the saved log lacks the changes", "kv.undo", first .. ".." .. beyond, { from = path })
    w:assert_fails("the saved log lacks the changes", "kv.undo", "1.." .. last, { from = path })
    assert.same({ "again", "held" }, w:run("kv.undo", first .. ".." .. last, { from = path, partial = true }).kept)
    assert.same({ deleted = "1", same_value = "1" }, w:keys())
    assert.same({ "7", "8" }, { w:flags "deleted", w:flags "same_value" })
  end)

  it("shows kv.undo the source of a move outside the prefix", function()
    local w <close> = world()
    w:run("kv.put", "a", "1")
    local path <const> = save(w, function() w:run("kv.move", "a", "b") end)
    w:assert_fails("only copy", "kv.undo", w.node:http():get("b").modified, { from = path, prefix = "b" })
  end)

  it("serves kv.undo beyond the history of the node, which then warns of the unknown changes", function()
    local w <close> = world { watch_history_bytes = 65536 }
    local index
    local path <const> = save(w, function()
      w:run("kv.put", "a", "1")
      index = w:run("kv.delete", "a").index
    end)
    for i = 1, 100 do w:run("kv.put", "b" .. i, ("v"):rep(4000)) end
    assert.equal(1, w:run("kv.undo", index, { from = path }).added)
    assert.matches("are unknown; a key that was written and deleted again", w.warnings[#w.warnings])
  end)

  it("of another cluster is refused by kv.undo, and read by kv.get", function()
    local w <close> = world()
    local index
    local path <const> = save(w, function()
      index = w:run("kv.put", "a", "1").index
      w:run("kv.delete", "a")
    end)
    local other <close> = world()
    for i = 1, 10 do other:run("kv.put", "b", tostring(i)) end
    other:assert_fails("is the saved log of the cluster", "kv.undo", index + 1, { from = path })
    assert.equal("1", other:run("kv.get", "a", { from = path, at = index }))
    assert.is_nil(other:run("kv.get", "a", { from = path }))
    other:assert_fails("a time needs from", "kv.get", "a", { at = "1h ago" })
  end)
end)
