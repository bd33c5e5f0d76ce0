-- Walks the table of stored replies (src/kvsm/replies.c). The texts and the digest in this file are stored data, and
-- must never change for a released level.
local kvsm = require "native.kvsm"
local native = require "native.operations"
local samples = require("spec.support.operations").SAMPLES
local types = require "native.types"

local PREPARATION <const> = {
  { op = "level", level = 6 }, { op = "put", key = "k", value = "5" }, { op = "put", key = "k2", value = "text" },
}
local IS_FALSE <const> = { { key = "k", exists = true }, { key = "k", value = "6" } }
local MEMBERS <const> = { op = "members", value = samples.members.command.value }

-- The name of a reply -> cases. A case is the text in a snapshot, and the commands of one request that lead to it.
local CASES <const> = {
  ok = { { '{"ok":true}', { op = "put", key = "k", value = "v" } } },
  deleted = { { '{"ok":true,"deleted":2}', { op = "mdelete", keys = { "k", "k2", "k3" } } } },
  cas_failed = { { '{"ok":false,"err_code":"cas_failed"}', { op = "cas", key = "k", expected = "", value = "" } } },
  condition_failed = {
    { '{"ok":false,"err_code":"condition_failed","modified":2}', { op = "delete", key = "k", if_modified = 1 } },
  },
  txn_then = { { '{"ok":true,"succeeded":true}', { op = "txn", ["then"] = { { delete = "k" } } } } },
  txn_else = { { '{"ok":true,"succeeded":false}', { op = "txn", ["if"] = IS_FALSE, ["else"] = {} } } },
  txn_failed = {
    { '{"ok":false,"err_code":"condition_failed","condition":1,"modified":2}', { op = "txn", ["if"] = IS_FALSE } },
  },
  prefix_more = { { '{"ok":true,"deleted":1,"more":true}', { op = "delete_prefix", prefix = "k", limit = 1 } } },
  prefix_last = { { '{"ok":true,"deleted":2,"more":false}', { op = "delete_prefix", prefix = "k", limit = 9 } } },
  taken_back = { { '{"ok":false,"err_code":"timeout"}', MEMBERS, MEMBERS } },
  lease = { { '{"ok":true,"lease":4,"ttl_ms":700}', { op = "lease", ttl_ms = 700 } } },
  leased_put = { { '{"ok":true,"lease":4,"expires_in_ms":900}', { op = "put", key = "k", value = "", ttl_ms = 900 } } },
  sum = {
    { '{"ok":true,"value":-2}', { op = "add", key = "k", by = -7 } },
    { '{"ok":true,"value":-9223372036854775808}', { op = "add", key = "new", by = math.mininteger } },
  },
  out_of_range = {
    { '{"ok":false,"err_code":"out_of_range"}', { op = "add", key = "k", max = 5 } },
    { '{"ok":false,"err_code":"out_of_range","operation":0}', { op = "txn", ["then"] = { { add = "k", max = 5 } } } },
  },
  not_a_number = {
    { '{"ok":false,"err_code":"not_a_number"}', { op = "add", key = "k2" } },
    { '{"ok":false,"err_code":"not_a_number","operation":1}',
      { op = "txn", ["then"] = { { get = "k" }, { add = "k2" } } } },
  },
}

local function of_client(command, client_id)
  local copy <const> = { client_id = client_id, seq = 1, fingerprint = 7 }
  for name, value in pairs(command) do copy[name] = value end
  return copy
end

-- Returns a state machine that has applied a case, the result of the case's last command, and the next log index.
local function after(case)
  local sm <const> = kvsm.new()
  local result
  for index, command in ipairs(PREPARATION) do sm:apply(index, command) end
  for at = 2, #case do result = sm:apply(#PREPARATION + at - 1, of_client(case[at], "c")) end
  return sm, result, #PREPARATION + #case
end

for _, name in ipairs(native.replies) do
  describe("the stored reply " .. name, function()
    it("has its text in a snapshot, and is the result of a retry after a restore", function()
      for _, case in ipairs(CASES[name] or error("the table CASES has no row for " .. name)) do
        local sm <close>, result, index <const> = after(case)
        local restored <close> = kvsm.new()
        assert.equal(case[1], sm:snapshot():match '"reply":(%b{})')
        assert(restored:restore(sm:snapshot()))
        assert.equal(sm:snapshot(), restored:snapshot())
        if name == "taken_back" then -- the client can use this seq again
          assert.is_nil(restored:apply(index, of_client({ op = "delete", key = "k" }, "c")).replay)
        else
          result.replay, result.results = "same", nil -- the results of a transaction are not stored
          assert.same(result, restored:apply(index, of_client(case[#case], "c")))
        end
      end
    end)
  end)
end

describe("the stored replies of level 6", function()
  it("keep their records, which are part of the digest", function()
    local sum = ("0"):rep(32)
    for at = 1, 15 do
      for _, case in ipairs(CASES[native.replies[at]]) do
        local sm <close> = after(case)
        sum = types.hash_add(sum, sm:stats().digest)
      end
    end
    assert.equal("1001abae4577a1bd433d65f34819f221", sum)
  end)
end)

describe("a failure without a stored reply", function()
  it("leaves its seq unused", function()
    local sm <close>, result <const>, index <const> = after { "", { op = "renew", lease = 4 } }
    assert.equal("lease_not_found", result.err_code)
    assert.is_nil(sm:last_seen "c")
    assert.is_nil(sm:apply(index, of_client({ op = "renew", lease = 4 }, "c")).replay)
  end)
end)
