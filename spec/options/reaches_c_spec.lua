-- Tests that each option of a node changes what C reads (src/script/bindings/node/lua_node_config.c). Without its line
-- there, an option would be accepted and have no effect.
local native = require "native.config"
local options = require "kvserver.node.options"
local values = require "kvserver.base.values"

-- These options are valid together with each other one.
local BASE <const> = {
  seed = 1, listen = "127.0.0.1:7001", advertise = "127.0.0.1:7001", tls_cert = "a", tls_key = "a", tls_ca = "a",
}

-- A value for each option whose row does not suggest one.
local VALUES <const> = {
  id = "other", listen = "127.0.0.2:7001", advertise = "127.0.0.2:7001", join = "127.0.0.2:7001", host_names = "other",
  peers = { n1 = "127.0.0.1:7001", n2 = "127.0.0.2:7001" }, datacenter = "other", election_ms = "400-700",
  fixed_leader = "n1", data = "other", tls_cert = "b", tls_key = "b", tls_ca = "b", tls_client_ca = "b", seed = 2,
  max_data_bytes = 1 << 30, max_memory_bytes = 1 << 30, command_level = 1,
}
local NEEDS <const> = { tls_client_ca = "tokens", command_level = "enable_faults", bootstrap = "enable_faults" }

local function other_value(key, row)
  if VALUES[key] then return VALUES[key] end
  if row.choices then return row.choices[row.choices[1] == row.default and 2 or 1] end
  if math.type(row.default) then return row.default - 1 end
  assert(not row.argument, key .. ": expected a value in VALUES")
  return true
end

describe("an option of a node", function()
  for _, key in ipairs(values.sorted_keys(options.of_node)) do
    it("reaches C: " .. key, function()
      local given <const> = {}
      for name, value in pairs(BASE) do given[name] = value end
      if NEEDS[key] then given[NEEDS[key]] = true end
      if key == "bootstrap" then given.join = VALUES.join end
      local before <const> = native.read(given)
      assert.is_true(before == native.read(given))
      given[key] = other_value(key, options.of_node[key])
      assert.is_true(before ~= native.read(given), "lua_node_config_read does not read " .. key)
    end)
  end
end)
