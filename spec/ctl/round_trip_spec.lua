-- Tests with random keys and values that files come back as they went out, and that the work is linear in their size.
local effort = require "spec.support.effort"
local import_files = require "spec.support.import_files"
local seeded = require "spec.support.seeded"
local sorter = require "kvserver.admin.transfer.sorter"
local task = require "kvserver.task"
local transfer_world = require "spec.support.transfer_world"

local FORMATS <const> = { "jsonl", "csv", "env", "consul" }
-- Pieces that mean something in one of the formats, or at the beginning of another kind of file.
local NAME_PIECES <const> = {
  "a", "B", "_", "1", "key", "value", "name", "sep", "export", "format", "kvs", "header", "OPTIND", "HTTP/", "/", "//",
  ".", "..", ",", ":", "-", "+", "@", "%", "%2F", "ü", "\u{feff}", "\u{a0}", "\u{2028}", "“",
}
local KEY_PIECES <const> = {
  " ", "\t", "\n", "\r", "\r\n", "\v", "\f", "\1", "\127", "=", "#", "?", ";", "|", "'", '"', "`", "```", "\\", "\\n",
  "$", "${a}", "$'", "!", "{", "}", "[", "]", "<a", "&", "-5", "id,name,value", "\nkey,value\n", '{"key":"a"}', "MQ==",
  "kvserver-snapshot", table.unpack(NAME_PIECES),
}
local VALUE_PIECES <const> = { "\0", "\xff", "\xfb\xef\xbe", table.unpack(KEY_PIECES) }

local function text_of(random, pieces, count_min)
  local parts <const> = {}
  for i = 1, random.int(count_min, 4) do parts[i] = random.pick(pieces) end
  return table.concat(parts)
end

-- Returns a sorted list of entries with different keys. In half of the lists, .env can write nearly all keys.
local function entries_of(random, count)
  local key_pieces <const> = random.pick { NAME_PIECES, KEY_PIECES }
  local value_pieces <const> = random.pick { NAME_PIECES, KEY_PIECES, VALUE_PIECES }
  local entries <const>, seen <const> = {}, {}
  while #entries < count do
    local key <const> = text_of(random, key_pieces, 1)
    local value <const> = random.chance(3) and random.bytes(random.int(1, 300)) or text_of(random, value_pieces, 0)
    entries[#entries + 1], seen[key] = not seen[key] and { key, value } or nil, true
  end
  table.sort(entries, function(a, b) return a[1] < b[1] end)
  return entries
end

-- Asserts that an error is the refusal of .env, and names a key that it refuses on its own.
local function assert_names_key(name, entries, why)
  assert.equal("env", name, why)
  for _, entry in ipairs(entries) do
    local ok <const>, refusal <const> = pcall(import_files.write, name, { entry })
    if not ok then
      assert.matches(entry[1]:match "^[%w_]*", refusal, 1, true)
      return assert.equal(refusal, why)
    end
  end
  error("no key is refused: " .. why)
end

describe("random keys and values", function()
  for _, name in ipairs(FORMATS) do
    it(("come back from a file in the format %s, which is recognized"):format(name), seeded.run(function(random)
      local rounds <const>, accepted = effort.choose(400, 2000), 0
      for _ = 1, rounds do
        local entries <const> = entries_of(random, random.int(1, 3))
        local ok <const>, text <const> = pcall(import_files.write, name, entries)
        if ok then
          accepted = accepted + 1
          assert.same({ entries, name }, { table.unpack({ import_files.read(text) }, 1, 2) }, text)
        else
          assert_names_key(name, entries, text)
        end
      end
      assert.is_true(accepted > 0.4 * rounds)
    end))
  end

  it("survive an export from a cluster and an import in each format #long", seeded.run(function(random)
    local w <close> = transfer_world.open()
    sorter.RUN_BYTES = 1000
    for round = 1, 12 do
      local entries <const> = entries_of(random, 20)
      local from <const> = ("%s(%d)"):format(text_of(random, KEY_PIECES, 0), round)
      local stored <const> = {}
      for _, entry in ipairs(entries) do stored[from .. entry[1]] = entry[2] end
      assert.is_true(w.node:http():mput(stored).ok)
      for _, name in ipairs(FORMATS) do
        local ok <const>, text <const> = pcall(w.export, w, { prefix = from, strip_prefix = true, format = name })
        if ok then
          w:import("stale=1\n", { prefix = "to/", prune = true })
          local result <const> = w:import(text, { prefix = "to/", prune = true })
          assert.same({ name, #entries, { "to/stale" } }, { result.format, #result.added, result.removed })
          for _, entry in ipairs(entries) do assert.equal(entry[2], w.node:http():get("to/" .. entry[1]).value) end
        else
          assert_names_key(name, entries, text)
        end
      end
    end
  end))
end)

describe("the sorter", function()
  it("merges any number of runs in byte order", seeded.run(function(random)
    local run_bytes <const> = sorter.RUN_BYTES
    finally(function() sorter.RUN_BYTES = run_bytes end)
    for _, case in ipairs { { 0, 1 }, { 1, 1 }, { 50, 1 }, { 500, 1000 }, { 3000, 100000 } } do
      sorter.RUN_BYTES = case[2]
      local sorted <close> = sorter.open()
      local expected <const>, found <const> = {}, {}
      for i = 1, case[1] do
        expected[i] = random.bytes(random.int(0, random.pick { 2, 60 }), { "\0", "a", "\xff" })
        sorted:add(expected[i])
      end
      table.sort(expected)
      for text in sorted:each() do found[#found + 1] = text end
      assert.same(expected, found)
    end
  end))
end)

describe("the work of the readers and writers", function()
  -- Returns the number of Lua instructions, and the bytes that were allocated.
  local function cost_of(work)
    local thousands, thread <const> = 0, coroutine.create(work)
    debug.sethook(thread, function() thousands = thousands + 1 end, "", 1000)
    collectgarbage()
    collectgarbage "stop"
    local before <const> = collectgarbage "count"
    local ok <const>, why <const> = coroutine.resume(thread)
    local kilobytes <const> = collectgarbage "count" - before
    collectgarbage "restart"
    assert(ok and coroutine.status(thread) == "dead", why)
    return thousands, kilobytes
  end

  it("is linear in the size of a value, and in the number of keys #long", function()
    local yield <const> = task.yield
    finally(function() task.yield = yield end)
    function task.yield() end
    for _, name in ipairs(FORMATS) do
      for _, piece in ipairs { "'$", '"', "\n", "\r\n", "\\", "\1", "\xff", " ", ",", "#", false } do
        local function round_trip(count)
          local entries <const> = { { "a", (piece or ""):rep(count) } }
          for i = 2, piece and 0 or count do entries[i] = { "a" .. i, "1" } end
          return function() import_files.read((import_files.write(name, entries))) end
        end
        local steps <const>, kilobytes <const> = cost_of(round_trip(1000))
        local more_steps <const>, more_kilobytes <const> = cost_of(round_trip(8000))
        assert(more_steps <= 12 * (steps + 1) and more_kilobytes <= 20 * kilobytes, ("%s: %q"):format(name, piece))
      end
    end
  end)
end)
