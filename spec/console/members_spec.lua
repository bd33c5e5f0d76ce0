-- Tests the console commands that change the members.
local console = require "spec.support.console"

describe("the command cluster.remove", function()
  it("asks again after no_leader, which a leader that is to be removed responds while it hands over", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    c.node.access.timeout_ms = 60000
    local methods <const> = getmetatable(c.node:http()).__index
    local http <const>, removals = methods.http, 0
    finally(function() methods.http = http end)
    function methods.http(self, method, ...)
      removals = removals + (method == "DELETE" and 1 or 0)
      if method ~= "DELETE" or removals > 1 then return http(self, method, ...) end
      return { status = 503, headers = {}, body = '{"ok":false,"err_code":"no_leader","err_msg":"try again"}' }
    end
    assert.matches("not_found", c:fail "cluster.remove 'n9'")
  end)

  it("waits for a refusal that takes the leader's whole request timeout", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    local methods <const> = getmetatable(c.node:http()).__index
    c.node.access.timeout_ms = nil
    local http <const> = methods.http
    finally(function() methods.http = http end)
    function methods.http(self, method, path, options)
      if method ~= "DELETE" then return http(self, method, path, options) end
      assert.is_true(options.timeout_ms > 5000)
      return { status = 404, headers = {}, body = '{"ok":false,"err_code":"not_found","err_msg":"no such member"}' }
    end
    assert.matches("not_found", c:fail "cluster.remove 'n9'")
  end)
end)
