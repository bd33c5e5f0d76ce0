-- Tests the preview of a deletion, and that kvctl and the console delete all keys only if they are told to.
local console = require "spec.support.console"
local http = require "spec.support.http"
local kvctl = require "spec.support.kvctl"

describe("the preview of a deletion", function()
  it("also lists the keys that end with the lease of a deleted key", function()
    local node <close> = http.node()
    local function preview(...) return kvctl.run({ endpoints = node:url() }, "del", "--dry-run", ...).stdout end
    local lease <const> = node:ask("PUT /kv/s/owner?ttl=1h", '{"value":"1"}').body:match '"lease":(%d+)'
    for _, key in ipairs { "order", "s/guest" } do
      node:ask(("PUT /kv/%s?lease=%s"):format(key, lease), '{"value":""}')
    end
    assert.equal("s/guest\ns/owner\norder\n", preview("--prefix", "s/"))
    assert.equal("s/owner\norder\ns/guest\n", preview "s/owner")
    assert.equal("s/guest\n", preview "s/guest")
  end)
end)

describe("the deletion of an empty prefix", function()
  it("needs --all in kvctl", function()
    local node <close> = http.node()
    local function del(...) return kvctl.run({ endpoints = node:url() }, "del", ...) end
    for _, key in ipairs { "a", "b", "c" } do node:put(key, "1") end
    for _, words in ipairs { { "--prefix", "" }, { "--prefix", "", "--dry-run" }, { "a", "--all" } } do
      local refused <const> = del(table.unpack(words))
      assert.equal(2, refused.code)
      assert.matches("--all", refused.stderr, 1, true)
    end
    assert.equal("a\nb\nc\n", del("--all", "--dry-run").stdout)
    assert.equal("1\n", del("--prefix", "a", "--all").stdout)
    assert.equal("2\n", del("--prefix", "", "--all").stdout)
    node:put("d", "1")
    assert.equal("1\n", del("--all").stdout)
  end)

  it("needs all = true in the console", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    c:run 'kv.mput { a = "1", b = "2" }'
    for _, selection in ipairs { '{ prefix = "" }', "{}", '{ prefix = "", all = false }', "{ dry_run = true }" } do
      assert.error_matches(function() c:run("kv.delete " .. selection) end, "add all = true")
    end
    assert.same({ "a", "b" }, c:run "kv.delete { all = true, dry_run = true }")
    assert.equal(2, c:run("kv.delete { all = true }").deleted)
  end)
end)
