-- In the simulator, a client's next call has the same time as its last response.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local verdicts = require "spec.support.verdicts"

describe("the checks of a client that makes one call after the other", function()
  for name, why in pairs {
    linearizable = "the value of x could only be 2", exactly_once = "the value of x was 1, then 2, and then 1 again",
    no_acked_write_lost = "the final value of x is 1",
  } do
    it(("check.%s fails if a late copy of the first write replaces the second one"):format(name), function()
      for verdict, id in pairs { fail = false, pass = "a" } do
        verdicts.expect(verdict, not id and why or nil, function(c)
          local client <const> = c:client { id = id }
          c:fault { kind = "late", key = "x", after = 2 }
          assert.is_true(client:put("x", "1").ok)
          assert.is_true(client:put("x", "2").ok)
          assert.equal(id and "2" or "1", client:get("x").value)
          check[name](c.history)
        end)
      end
    end)
  end

  for _, name in ipairs { "linearizable", "no_acked_write_lost" } do
    -- `remove` ends the key's lease; `world:http` does so without a record in the history.
    local function expect(verdict, remove)
      verdicts.expect(verdict, nil, function(c)
        local client <const> = c:client()
        assert.is_true(client:put("kept", "1").ok)
        remove(c, client, client:put("x", "1", { ttl = "10s" }).lease)
        assert.equal("not_found", client:get("x").err_code)
        check[name](c.history)
      end)
    end

    it(("check.%s fails if a key is gone long before the end of its TTL"):format(name), function()
      expect("fail", function(c, _, lease) c.world:http(c:leader().id, "DELETE", "/leases/" .. lease, {}) end)
    end)

    it(("check.%s passes if the lease was released, or has expired by a fast clock"):format(name), function()
      expect("pass", function(_, client, lease) assert.is_true(client:release_lease(lease).ok) end)
      expect("pass", function(c, _, lease) assert.equal(200, c:leader():http("DELETE", "/leases/" .. lease).status) end)
      expect("pass", function(c)
        for _, node in ipairs(c.list) do node.clock:drift(1000000) end
        kv.sleep "6s"
      end)
    end)
  end

  it("check.linearizable lets a key end with the first of several releases", function()
    verdicts.expect("pass", "2 operations are linearizable", function(c)
      local client <const> = c:client()
      assert.is_true(client:release_lease(client:put("x", "1", { ttl = "10s" }).lease).ok)
      assert.equal("not_found", client:get("x").err_code)
      assert.is_true(client:release_lease(client:grant_lease(10000).lease).ok)
      check.linearizable(c.history)
    end, { nodes = 1 })
  end)
end)
