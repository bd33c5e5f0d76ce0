-- Checks that error codes, read policies, write modes and limits have the documented names and values.

local types = require "native.types"

local function names(of)
  local list = {}
  for name, number in pairs(of) do list[number] = name end
  return list
end

describe("native.types", function()
  it("has the documented error codes", function()
    assert.same({
      "bad_request", "cas_failed", "condition_failed", "foreign_site", "unauthorized", "forbidden", "not_found",
      "lease_not_found", "method_not_allowed", "not_leader", "not_owner", "no_leader", "not_ready", "request_timeout",
      "too_large", "too_many_requests", "overloaded", "timeout", "disk_full", "store_full", "change_in_progress",
      "unreachable",
      "id_used", "idempotency_key_reused", "seq_used", "foreign", "other_cluster",
      "would_lose_quorum", "no_quorum", "removed", "unsupported", "compacted", "out_of_range", "not_a_number",
      "internal",
    }, names(types.err_codes))
  end)

  it("has the documented read policies and write modes", function()
    assert.same({ [0] = "stale", "readindex" }, names(types.read_policies))
    assert.same({ [0] = "sync", "async" }, names(types.write_modes))
  end)

  it("has the documented limits", function()
    assert.equal(63, types.limits.node_id_bytes_max)
    assert.equal(256, types.limits.client_id_bytes_max)
    assert.equal(1000000, types.limits.dedupe_clients_max)
    assert.equal(10000, types.limits.scan_limit_max)
    assert.equal(100, types.limits.scan_limit_default)
  end)
end)
