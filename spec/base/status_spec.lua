local child = require "spec.support.child"
local probe = require "native.base"

describe("status_name", function()
  it("returns the name of every status", function()
    assert.same({
      "ok", "invalid", "too_large", "not_found", "not_leader", "no_leader", "no_quorum", "removed", "overloaded",
      "too_many", "timeout", "disk_full", "store_full", "foreign_guest", "attached_guest", "corrupt", "unsupported",
      "io", "closed",
    }, probe.status_names())
  end)
end)

describe("error_set", function()
  it("keeps a message of up to 1023 bytes unchanged", function()
    assert.equal(("x"):rep(1023), probe.error_text(("x"):rep(1023)))
  end)

  it("truncates a longer message, but never inside a UTF-8 character", function()
    assert.equal(("x"):rep(1023), probe.error_text(("x"):rep(1112)))
    for before = 1017, 1023 do
      local text = probe.error_text(("x"):rep(before) .. ("\u{1F600}"):rep(10))
      assert.is_truthy(utf8.len(text), ("invalid UTF-8, with %d bytes before the emojis"):format(before))
      assert.is_true(#text >= 1019)
    end
  end)
end)

describe("CHECK", function()
  it("does nothing if the condition is true", function()
    assert.has_no.errors(function() probe.check(true) end)
  end)

  it("prints file, line and condition, and aborts if the condition is false", function()
    local result <const> = child.run_script "require('native.base').check(false)"
    assert.matches("spec/native/base%.c:%d+: check failed: lua_toboolean%(L, 1%)\n", result.stderr)
    assert.equal(6, result.signal) -- SIGABRT
  end)
end)

describe("a failed allocation", function()
  it('says "out of memory", and aborts', function()
    local env <const> = { ASAN_OPTIONS = "allocator_may_return_null=1", TSAN_OPTIONS = "allocator_may_return_null=1" }
    for _, name in ipairs { "xmalloc", "xcalloc", "xrealloc", "memory_map" } do
      local result <const> = child.run({ "-" },
        ("package.cpath = %q require('native.base').exhaust %q"):format(package.cpath, name), env)
      assert.matches("kvserver: out of memory", result.stderr)
      assert.equal(6, result.signal)
    end
  end)
end)
