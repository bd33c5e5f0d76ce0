-- Walks the table of operations (src/types/operations.c), and compares each row with what its operation does.
-- spec/httpapi/operations_spec.lua continues with the routes and the tools.
local directory = require "spec.support.directory"
local kvsm = require "native.kvsm"
local native = require "native.operations"
local operations = require "spec.support.operations"
local raft = require "native.raft"
local raftrpc = require "native.raftrpc"
local rpc = require "spec.raft.transporthttp.rpc"
local types = require "native.types"

local INDEX <const> = #operations.PREPARATION + 2 -- the log index of a sample
local cluster <const> = rpc.cluster "n1"

-- Returns a state machine in which the samples succeed. `value` replaces the value of the key "k".
local function prepared(value)
  local sm <const> = kvsm.new()
  for index, command in ipairs(operations.PREPARATION) do assert.is_true(sm:apply(index, command).ok) end
  sm:apply(INDEX - 1, { op = "put", key = "k", value = value or sm:get "k" })
  return sm
end

-- Returns the body of a Raft message with this command in JSON, and its entries in the format of the log.
local function in_json(command)
  local entries <const> = raft.encode_entries { { term = 2, command = command } }
  return raftrpc.encode("json", cluster, rpc.messages.append, entries), entries
end

local function deadlines(sm)
  local found <const> = {}
  for _, name in ipairs { "deadline_ms", "until_ms" } do
    for time in sm:snapshot():gmatch(('"%s":(%%d+)'):format(name)) do found[time] = true end
  end
  return found
end

-- The file has one line for each form of a command in the released levels: the level, the result of command_leases_max,
-- the fingerprint, the bytes in the log, and the JSON between members. Its lines must never change. When a level is
-- released, add lines for its commands.
local RELEASED <const>, released_levels <const> = {}, {}
local newest_released = 0
for line in directory.read_file("spec/types/golden/commands.txt"):gmatch "[^\n]+" do
  local level, leases, hash, hex, text = line:match "^(%d+) (%d+) (%x+) (%x+) (.*)$"
  local form <const> = {
    level = tonumber(level), leases_max = tonumber(leases), fingerprint = tonumber(hash, 16), json = text,
    bytes = hex:gsub("..", function(digits) return string.char(tonumber(digits, 16)) end),
  }
  local name <const> = text:match '"op":"([%w_]+)"'
  RELEASED[#RELEASED + 1], released_levels[name] = form, math.min(released_levels[name] or form.level, form.level)
  newest_released = math.max(newest_released, form.level)
end

describe("a command of a released level", function()
  it("keeps its bytes, its JSON, its level, its fingerprint and its use of the time", function()
    for _, form in ipairs(RELEASED) do
      local command <const> = assert(types.decode_command(form.bytes))
      command.fingerprint = math.tointeger(form.json:match '"fingerprint":(%d+)') -- not part of the decoded table
      assert.same(form, {
        bytes = types.encode_command(command), json = in_json(command):match '"cmd":(.*)}%],"cluster"',
        level = native.level(form.bytes), leases_max = native.leases_max(form.bytes),
        fingerprint = native.fingerprint(form.bytes),
      })
    end
  end)
end)

for row in operations.each() do
  describe("the operation " .. row.name, function()
    local command <const> = operations.command(row)

    it("is the same after its encoding in the log, in Lua and in JSON", function()
      assert.same(command, types.decode_command(assert(types.encode_command(command))))
      local body <const>, entries <const> = in_json(command)
      assert.equal(entries, select(2, raftrpc.decode("json", cluster, "append", body)))
    end)

    it("needs a level that every program with this level understands", function()
      if released_levels[row.name] then
        assert.equal(released_levels[row.name], row.level)
      else
        assert(row.level > newest_released, "a new operation needs a new level")
      end
      local level <const> = native.level(types.encode_command(command))
      assert(level >= row.level and level <= types.command_level, "COMMAND_LEVEL must include the operation")
    end)

    it("needs the exact time if it sets a deadline", function()
      local sm <close> = prepared()
      local before <const> = deadlines(sm)
      assert.is_true(sm:apply(INDEX, command).ok)
      for time in pairs(deadlines(sm)) do
        assert(before[time] or native.leases_max(types.encode_command(command)) > 0, "OP_USES_TIME is missing")
      end
    end)

    if not row.has_no_client then
      it("has a fingerprint that depends on every byte of its operands", function()
        local bytes <const> = types.encode_command(command)
        for at = ("<BBI2i8c1"):packsize() + 1, #bytes do
          local other <const> = bytes:sub(1, at - 1) .. string.char(bytes:byte(at) ~ 1) .. bytes:sub(at + 1)
          assert(not types.decode_command(other) or native.fingerprint(other) ~= native.fingerprint(bytes),
            "command_hash ignores the byte " .. at)
        end
      end)
    end

    if not row.has_no_client and row.name ~= "members" then -- a configuration is always applied
      it("gives a retry the same result, also after a snapshot, and is not applied again", function()
        local sm <close> = prepared()
        local restored <close> = kvsm.new()
        local result <const> = sm:apply(INDEX, command)
        assert(restored:restore(sm:snapshot()))
        result.replay, result.results = "same", nil -- the results of a transaction are not stored
        assert.same(result, restored:apply(INDEX + 1, command))
        assert.equal(sm:stats().digest, restored:stats().digest)
      end)
    end

    if row.has_key then
      it("reports the version of the key that it has written", function()
        local sm <close> = prepared()
        local result <const> = sm:apply(INDEX, command)
        assert.equal(select(3, sm:get(command.key)), result.modified)
      end)

      it("needs the right to read, and waits for the outcome, if its result depends on the value of the key", function()
        local results <const> = {}
        for _, value in ipairs { "5", "6", "-100", "some text" } do
          local sm <close> = prepared(value)
          results[#results + 1] = sm:apply(INDEX, command)
        end
        local is_blind = true
        for _, result in ipairs(results) do is_blind = is_blind and pcall(assert.same, results[1], result) end
        assert(is_blind or row.rights == "read_write" or row.rights == "admin", "RIGHTS_READ_WRITE is missing")
        assert(is_blind or row.needs_outcome, "OP_NEEDS_OUTCOME is missing")
      end)
    end

    it("needs the right to write keys if it changes any", function()
      local sm <close> = prepared()
      local before <const> = sm:get "k"
      sm:apply(INDEX, command)
      assert(sm:get "k" == before or row.rights ~= "lease", "a token for any other key could change the key")
    end)
  end)
end
