-- Tests with random keys and values that files come back as they went out, and that the work is linear in their size.
local effort = require "spec.support.effort"
local formats = require "kvserver.admin.transfer.formats"
local httpclient = require "kvserver.httpclient"
local import_files = require "spec.support.import_files"
local seeded = require "spec.support.seeded"
local sorter = require "kvserver.admin.transfer.sorter"
local task = require "kvserver.task"
local transfer_world = require "spec.support.transfer_world"

local FORMATS <const> = { "jsonl", "csv", "env", "sh", "consul" }
local PAUSE_MS <const>, CLOCK_STEP_MS <const> = 1000, 500 -- the clock of leases advances in steps
-- Pieces that mean something in one of the formats, or at the beginning of another kind of file.
local NAME_PIECES <const> = {
  "a", "B", "_", "1", "key", "value", "name", "sep", "export", "format", "kvs", "header", "OPTIND", "HTTP/", "/", "//",
  ".", "..", ",", ":", "-", "+", "@", "%", "%2F", "ü", "\u{feff}", "\u{a0}", "\u{2028}", "“",
}
local VARIABLE_PIECES <const> = { "a", "B", "_x", "key", "value", "name", "sep", "export", "format" }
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

-- Returns a sorted list of entries with different keys. Each list has its own kinds of keys, values and marks, so that
-- each format can express many of the lists.
local function entries_of(random, count)
  local key_pieces <const> = random.pick { VARIABLE_PIECES, VARIABLE_PIECES, NAME_PIECES, KEY_PIECES }
  local value_pieces <const> = random.pick { NAME_PIECES, KEY_PIECES, VALUE_PIECES }
  local has_flags <const>, has_ttls <const> = random.chance(25), random.chance(25)
  local entries <const>, seen <const> = {}, {}
  while #entries < count do
    local entry <const> = { text_of(random, key_pieces, 1), text_of(random, value_pieces, 0) }
    if value_pieces == VALUE_PIECES and random.chance(10) then entry[2] = random.bytes(random.int(1, 300)) end
    if has_flags and random.chance(40) then
      entry[3] = random.pick { "1", "42", "18446744073709551615" }
    elseif has_ttls and random.chance(60) then
      entry[4] = tostring(random.int(600000, 315360000000))
    end
    entries[#entries + 1], seen[entry[1]] = not seen[entry[1]] and entry or nil, true
  end
  table.sort(entries, function(a, b) return a[1] < b[1] end)
  return entries
end

-- The table "What a format cannot express" of reference/file-formats.md.
local function can_express(name, key, value, flags, ttl_ms)
  if name == "jsonl" or name == "csv" then return true end
  if name == "consul" then return not ttl_ms end
  if flags or ttl_ms or not key:find "^[%a_][%w_]*$" or value:find "\0" then return false end
  if key == "_" or key == "OPTIND" and value:find "%D" then return false end
  if name == "sh" then return true end
  if not utf8.len(value) or value:find "\r" or value:find "%${" or value:find "\\\\" or value:find "\\$" then
    return false
  end
  return not (value:find "'" and value:find '["$`\\]')
end

local function can_express_all(name, entries)
  for _, entry in ipairs(entries) do
    if not can_express(name, table.unpack(entry, 1, 4)) then return false end
  end
  return true
end

describe("random keys and values", function()
  for _, name in ipairs(FORMATS) do
    it(("come back from a file in the format %s, which is recognized"):format(name), seeded.run(function(random)
      local format <const>, rounds <const>, accepted = formats.by_name[name], effort.choose(400, 2000), 0
      for _ = 1, rounds do
        local entries <const> = entries_of(random, random.int(1, 3))
        for _, entry in ipairs(entries) do
          entry[3], entry[4] = format.has_flags and entry[3] or nil, format.has_ttl and entry[4] or nil
        end
        local ok <const>, text <const> = pcall(import_files.write, name, entries)
        assert.equal(can_express_all(name, entries), ok, text)
        if ok then
          accepted = accepted + 1
          assert.same({ entries, name == "sh" and "env" or name }, { table.unpack({ import_files.read(text) }, 1, 2) },
            text)
        end
      end
      assert.is_true(accepted > 0.3 * rounds)
    end))
  end

  -- Asserts that exactly these entries are stored below a prefix. Since `start_ms`, their TTLs have been running.
  local function assert_stored(w, prefix, entries, start_ms)
    local c <const> = w.node:http()
    assert.equal(#entries, #c:scan({ prefix = prefix }).entries)
    for _, entry in ipairs(entries) do
      local found <const> = c:get(prefix .. entry[1])
      local in_consul <const> = c:http("GET", "/v1/kv/" .. httpclient.percent_encode(prefix .. entry[1]))
      assert.same({ entry[2], entry[3] or "0", entry[4] ~= nil },
        { found.value, in_consul.body:match ',"Flags":(%d+),', found.lease ~= nil })
      local lost_ms <const> = entry[4] and tonumber(entry[4]) - found.expires_in_ms or PAUSE_MS
      assert.is_true(lost_ms >= PAUSE_MS - CLOCK_STEP_MS and lost_ms <= task.now_ms() - start_ms + CLOCK_STEP_MS,
        lost_ms)
    end
  end

  it("with flags and TTLs survive an export and an import, unless the format cannot express them #long",
    seeded.run(function(random)
      local w <close>, accepted <const> = transfer_world.open(), {}
      sorter.RUN_BYTES = 1000
      for round = 1, 60 do
        local entries <const> = entries_of(random, random.pick { 1, 2, 3, 20 })
        local from <const>, start_ms <const> = ("%s(%d)"):format(text_of(random, KEY_PIECES, 0), round), task.now_ms()
        w:import(import_files.write("jsonl", entries), { prefix = from })
        task.sleep(PAUSE_MS)
        for _, name in ipairs(FORMATS) do
          local ok <const>, text <const> = pcall(w.export, w, { prefix = from, strip_prefix = true, format = name })
          assert.equal(can_express_all(name, entries), ok, text)
          if ok then
            accepted[name] = true
            w:import("stale=1\n", { prefix = "to/", prune = true })
            assert.same({ "to/stale" }, w:import(text, { prefix = "to/", prune = true }).removed)
            assert_stored(w, "to/", entries, start_ms)
          end
        end
      end
      assert.same({ jsonl = true, csv = true, env = true, sh = true, consul = true }, accepted)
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
    for _, name in ipairs { "jsonl", "csv", "sh", "consul" } do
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
