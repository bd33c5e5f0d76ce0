-- Tests options of kvctl that occur more than once.
local ctl = require "kvserver.tools.ctl"

describe("a repeated option of kvctl", function()
  it("is a usage error if its values differ", function()
    assert.equal('--prefix: expected only one value, got "a/" and "b/"',
      (select(2, ctl.read { "export", "--prefix", "a/", "--prefix=b/" })))
    assert.is_nil((ctl.read { "--timeout", "1s", "get", "a", "--timeout", "2s" }))
    assert.is_nil((ctl.read { "watch", "a", "--now", "--now=false" }))
  end)

  it("is accepted with the same value, and if it takes a list", function()
    assert.equal(1, ctl.read { "get", "a", "--timeout", "1s", "--timeout", "1000ms" }.given.timeout_s)
    assert.equal("a:1,b:2", ctl.read { "get", "a", "--endpoints", "a:1", "--endpoints", "b:2" }.given.endpoints)
    assert.equal(2, #ctl.read { "token", "create", "t", "--grant", "a=r", "--grant", "b=r" }.given.grants)
  end)
end)
