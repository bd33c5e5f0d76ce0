--- Tests the main requests of the HTTP API with one node, which runs in this process.
--
--     kvserver --script scenarios/smoke.lua
local assert = require "luassert"
local client = require "kvserver.client"
local server = require "kvserver.server"

local function step(text)
  print("  " .. text)
end

print "This test starts a node in this process, on a free port."
local node <close> = assert(server.start { id = "n1", listen = "127.0.0.1:0" })
local alice <close> = client.connect("http://127.0.0.1:" .. node:port(), { client_id = "alice" })
assert.is_true(alice:healthz().ok)

step "A client writes a key and reads its value."
assert.is_true(alice:put("greeting", "hello").ok)
assert.are.equal("hello", alice:get("greeting").value)

step "A read of a missing key returns 404 not_found."
local missing = assert(alice:get("farewell"))
assert.are.equal(404, missing.status)
assert.are.equal("not_found", missing.err_code)

step "A value with a NUL byte and invalid UTF-8 is returned unchanged."
local bytes <const> = "\0\1\255 raw"
assert.is_true(alice:put("blob", bytes).ok)
assert.are.equal(bytes, alice:get("blob").value)

step "A cas writes a key. A second cas with the same expected value fails, because the value has changed."
local bob <close> = client.connect("http://127.0.0.1:" .. node:port(), { client_id = "bob" })
assert.is_true(bob:cas("greeting", "hello", "good day").ok)
local refused = assert(bob:cas("greeting", "hello", "good night"))
assert.are.equal(409, refused.status)
assert.are.equal("cas_failed", refused.err_code)
assert.are.equal("good day", bob:get("greeting").value)

step "Several keys are written in one request, read in one request, and listed in byte order."
assert.is_true(alice:mput({ { key = "fruit/b", value = "2" }, { key = "fruit/a", value = "1" },
  { key = "fruit/c", value = "3" } }).ok)
assert.are.same({ ["fruit/a"] = "1", ["fruit/c"] = "3" }, alice:mget({ "fruit/a", "fruit/c", "fruit/x" }).values)
local page = assert(alice:scan({ prefix = "fruit/", limit = 2 }))
assert.are.equal(2, #page.entries)
assert.are.same({ "fruit/a", "1" }, { page.entries[1].key, page.entries[1].value })
assert.are.same({ "fruit/b", "2" }, { page.entries[2].key, page.entries[2].value })
assert.are.equal("fruit/b", page.next)
assert.are.equal("fruit/c", alice:scan({ prefix = "fruit/", after = page.next }).entries[1].key)

step "A delete is sent twice with the same seq. It is applied once, and both responses are equal."
local deleted = assert(bob:delete("fruit/a", { seq = 100 }))
assert.are.equal(1, deleted.deleted)
local again = assert(bob:delete("fruit/a", { seq = 100 }))
assert.are.equal(1, again.deleted)
assert.are.equal("same", again.replay)
assert.are.equal(2, alice:mdelete({ "fruit/a", "fruit/b", "fruit/c" }).deleted)

step "The status shows that two keys remain, that the node is leader, and that all committed entries are applied."
local status = assert(alice:status())
assert.are.equal("leader", status.role)
assert.are.equal(2, status.keys)
assert.are.equal(2, status.clients)
assert.are.equal(status.commit_index, status.last_applied)

print(("All checks passed, after %d log entries."):format(status.last_applied))
