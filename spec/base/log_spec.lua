local directory = require "spec.support.directory"
local process = require "kvserver.process"
local strict_json = require "native.strict_json"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local PREAMBLE <const> = 'local log = require "kvserver.log"\n'

-- Runs `source` in a child process, which must succeed. `shell` is the shell command that starts this process.
-- The command can use $PROGRAM, $SCRIPT, and the temporary directory $DIR.
local function run(source, shell)
  local dir <close> = directory.new()
  dir:write("script.lua", PREAMBLE .. source)
  local result = process.run {
    args = { "/bin/bash", "--norc", "-c", shell or 'exec "$PROGRAM" $SCRIPT' },
    env = { PROGRAM = process.self(), SCRIPT = dir.path .. "/script.lua", DIR = dir.path },
    timeout_ms = 20000,
  }
  assert.equal(0, result.code, result.stderr)
  return result
end

local function lines(text)
  local list = {}
  for line in text:gmatch("([^\n]*)\n") do list[#list + 1] = line end
  return list
end

-- Runs `source`, which writes one line, and returns this line without its timestamp.
local function written(source)
  return (run(source).stderr:gsub("^ts=%d%d%d%d%-%d%d%-%d%dT%d%d:%d%d:%d%d%.%d%d%dZ ", ""))
end

describe("log", function()
  it("writes one logfmt line per event, with the time in UTC", function()
    local before = os.time()
    local line = run('log.write("info", "server", "ready", { port = 7000 })').stderr
    local date, rest = line:match("^ts=(%S+)%.%d%d%dZ (.*)$")
    assert.equal("level=info module=server event=ready port=7000\n", rest)
    local at = uv.gettimeofday() -- os.time uses a coarse clock, which lags
    -- timestamps sort chronologically when they are compared as text
    assert.is_true(date >= os.date("!%Y-%m-%dT%H:%M:%S", before) and date <= os.date("!%Y-%m-%dT%H:%M:%S", at))
  end)

  for value, expected in pairs {
    ["127.0.0.1:7000"] = "127.0.0.1:7000",
    [""] = '""',
    ["two words"] = '"two words"',
    ["a=b"] = '"a=b"',
    ['say "hi"'] = [["say \"hi\""]],
    ["back\\slash"] = [["back\\slash"]],
    ["a\nb\tc\rd"] = [["a\nb\tc\rd"]],
    ["\1\27\127"] = [["\u0001\u001b\u007f"]],
    ["\u{9b}2J\u{202e}\u{2028}\u{1F600}"] = '"\\u009b2J\\u202e\\u2028\u{1F600}"',
    ["über"] = '"über"',
    ["bad \xff\xfe bytes"] = '"bad \u{FFFD}\u{FFFD} bytes"',
  } do
    it(("quotes the value %q only if necessary"):format(value), function()
      assert.equal("level=warn module=m event=e v=" .. expected .. "\n",
        written(('log.write("warn", "m", "e", { v = %q })'):format(value)))
    end)
  end

  it("writes no character that kvctl escapes for a terminal, in logfmt, JSON and messages", function()
    local text <const> = run([[
      for first = 0, 0xff00, 0x100 do
        local piece = ""
        for point = math.max(first, 11), first < 0xd800 and first + 0xff or first > 0xdfff and first + 0xff or 0 do
          piece = piece .. utf8.char(point)
        end
        log.configure("info", first % 0x200 == 0 and "logfmt" or "json")
        log.write("info", "m", "e" .. first, { v = piece })
        log.say(piece)
      end]], '"$PROGRAM" $SCRIPT 2>$DIR/log; cat $DIR/log').stdout
    assert.equal(256, select(2, text:gsub('event"?[=:]', "")))
    assert.is_true(text == texts.terminal(text, true))
  end)

  it("omits events below its level, which is info by default", function()
    local text = run([[
      log.write("debug", "m", "one")
      log.write("info", "m", "two")
      log.configure("error", "logfmt")
      log.write("warn", "m", "three")
      log.write("error", "m", "four")
      log.configure("debug", "logfmt")
      log.write("debug", "m", "five")]]).stderr
    local events = {}
    for event in text:gmatch("event=(%w+)") do events[#events + 1] = event end
    assert.same({ "two", "four", "five" }, events)
  end)

  it("writes JSON if the format is set to json", function()
    local text = run([[
      log.configure("info", "json")
      log.write("info", "m", "e", { text = "a \"quoted\" \xff \1 text", number = math.maxinteger })]]).stderr
    local value = assert(strict_json.decode(text))
    assert.matches("^%d%d%d%d%-%d%d%-%d%dT%d%d:%d%d:%d%d%.%d%d%dZ$", value.ts)
    value.ts = nil
    assert.same({ level = "info", module = "m", event = "e", text = 'a "quoted" \u{FFFD} \1 text',
      number = math.maxinteger }, value)
  end)

  it("truncates long values at a character boundary, and omits fields that do not fit into a line", function()
    local source = [[
      log.configure("info", "json")
      log.write("info", "m", "e", { v = ("\u{20ac}"):rep(1000) })
      log.write("info", "m", "e", { a = ("a"):rep(2000), b = ("b"):rep(2000), c = ("\1"):rep(2000), d = "d" })]]
    local text = lines(run(source).stderr)
    assert.equal(("\u{20ac}"):rep(341), strict_json.decode(text[1]).v)
    assert.is_true(#text[2] < 4096)
    local value = assert(strict_json.decode(text[2]))
    assert.equal("d", value.d)
    assert.is_nil(value.c) -- `c` is omitted: with escapes it is 6 times as long and does not fit
    assert.equal(1024, #value.a)
  end)

  it("drops lines instead of blocking on a full pipe, and later logs how many it has dropped", function()
    -- File descriptor 3 keeps the pipe open. The pipe fills up until the child process empties it with dd.
    local result = run([[
      for i = 1, 3000 do log.write("info", "m", "e" .. i % 60, { i = i, padding = ("x"):rep(100) }) end
      os.execute("dd if=$DIR/pipe of=$DIR/first bs=1M iflag=nonblock status=none 2>/dev/null")
      log.write("info", "m", "after")
      log.write("info", "m", "then")]],
      'mkfifo $DIR/pipe; exec 3<>$DIR/pipe; "$PROGRAM" $SCRIPT 2>$DIR/pipe; code=$?;' ..
      "dd if=$DIR/pipe of=$DIR/rest bs=1M iflag=nonblock status=none 2>/dev/null; cat $DIR/first $DIR/rest; exit $code")
    local written_lines = lines(result.stdout)
    -- The last line does not report the dropped lines again; only the line before it reports them.
    assert.matches("event=then$", table.remove(written_lines))
    for i = 1, #written_lines - 1 do
      assert.equal(tostring(i), written_lines[i]:match(" i=(%d+)"), written_lines[i])
    end
    local through = #written_lines - 1
    assert.is_true(through >= 100 and through < 3000, "expected 100 to 2999 numbered lines, got " .. through)
    assert.matches("event=after dropped_lines=" .. 3000 - through .. "$", written_lines[#written_lines])
  end)

  it("starts a new line after a partial write to a file, and logs the number of dropped lines with the next event",
    function()
      local result = run([[
        for _ = 1, 20 do log.write("info", "m", "e", { padding = ("x"):rep(200) }) end
        assert(os.execute("prlimit --fsize=100000 --pid $PPID"))
        log.say("words")
        log.write("info", "m", "after")]],
        "trap '' XFSZ; (ulimit -S -f 1; exec \"$PROGRAM\" $SCRIPT) 2>>$DIR/log && cat $DIR/log")
      local written_lines <const> = lines(result.stdout)
      local torn <const> = #written_lines - 2
      assert.matches("^ts=%S+ level=info module=m event=e padding=x*$", written_lines[torn])
      assert.is_true(#written_lines[torn] < #written_lines[1])
      assert.equal("words", written_lines[torn + 1])
      assert.matches("^ts=%S+ level=info module=m event=after dropped_lines=" .. 21 - torn .. "$",
        written_lines[torn + 2])
    end)

  it("keeps the most recent lines in memory, even if writing to stderr fails", function()
    run([[
      for i = 1, 1500 do log.write("info", "m", "e" .. i % 50, { i = i }) end
      local lines = log.recent()
      assert(#lines == 1000, #lines)
      for i, line in ipairs(lines) do
        assert(line:match("^ts=%S+ level=info module=m event=e%d+ i=(%d+)") == tostring(500 + i), line)
      end]], 'exec "$PROGRAM" $SCRIPT 2>/dev/full')
  end)

  it("keeps at most 256 KiB of recent lines", function()
    run([[
      local line
      for i = 1, 900 do log.write("info", "m", "e" .. i % 10, { i = i, padding = ("x"):rep(1000) }) end
      local lines, bytes = log.recent(), 0
      for i, line in ipairs(lines) do
        bytes = bytes + #line + 1
        assert(line:match(" i=(%d+)") == tostring(900 - #lines + i), line)
        assert(#line:match("padding=(x+)") == 1000, line)
      end
      assert(bytes <= 1 << 18 and bytes > (1 << 18) - 2000, bytes)]])
  end)

  it("returns the newest lines in memory that match a pattern", function()
    run([[
      for i = 1, 20 do log.write("info", "m", "e", { i = i }) end
      local function numbers(...)
        local list = {}
        for _, line in ipairs(log.recent(...)) do list[#list + 1] = line:match(" i=(%d+)") end
        return table.concat(list, " ")
      end
      assert(numbers(3) == "18 19 20", numbers(3))
      assert(numbers(0) == "", numbers(0))
      assert(numbers(2, " i=1%d$") == "18 19", numbers(2, " i=1%d$"))
      assert(numbers(nil, "=7$") == "7")
      assert(numbers(5, "no such") == "")
      assert(not pcall(log.recent, -1))
      assert(not pcall(log.recent, 1, "[")) -- a malformed pattern
      assert(#log.recent() == 20)]])
  end)

  it("does not set O_NONBLOCK on a stderr that other processes share", function()
    run('log.write("info", "m", "e")', 'mkfifo $DIR/pipe; exec 3<>$DIR/pipe; "$PROGRAM" $SCRIPT 2>&3 || exit 1;' ..
      "flags=$(awk '/flags/ {print $2}' /proc/$$/fdinfo/3); exit $((flags & 04000))")
  end)

  it("writes messages of log.say without a timestamp, and truncates them to 4095 bytes", function()
    local text = run([[
      log.configure("error", "json")
      log.say("one\n\ntwo \27")
      log.say("three\n")
      log.say("")
      log.say(("x"):rep(5000))
      assert(#log.recent() == 5)]]).stderr
    assert.equal("one\n\ntwo \\u001b\nthree\n" .. ("x"):rep(4095) .. "\n", text)
  end)
end)

describe("an event that is logged very often", function()
  it("is suppressed after 100 lines; other events are not", function()
    local text = run([[
      for i = 1, 150 do
        log.write("info", "m", "storm", { i = i })
        if i % 10 == 0 then log.write("info", "m", "other") end
      end]]).stderr
    local _, storm = text:gsub("event=storm", "")
    local _, other = text:gsub("event=other", "")
    assert.same({ 100, 15 }, { storm, other })
    assert.matches("event=storm i=100\n", text)
  end)

  -- The log reports the number of suppressed lines after 10 s, or earlier if another event replaces this one in the
  -- table of rate limits. The second loop causes such a replacement.
  it("has the number of its suppressed lines reported in a separate line", function()
    local text = run([[
      for i = 1, 150 do log.write("warn", "m", "storm", { i = i }) end
      for i = 1, 3000 do log.write("error", "m", "e" .. i) end]]).stderr
    assert.matches("level=warn module=m event=storm suppressed_lines=50\n", text)
  end)

  it("has the number of its suppressed lines reported after 10 s, before the next event is logged", function()
    local text = run([[
      local probe = require "native.log"
      for _ = 1, 120 do probe.pass("warn", "m", "storm", 1) end -- the last argument is the monotonic time in ms
      probe.write("info", "m", "other")
      probe.write("info", "m", "other")]]).stderr
    local other <const> = "ts=%S+ level=info module=m event=other\n"
    assert.matches("^ts=%S+ level=warn module=m event=storm suppressed_lines=20\n" .. other .. other .. "$", text)
  end)

  it("is logged again after 10 s, and the number of its suppressed lines is reported only once", function()
    local probe = require "native.log"
    local MODULE <const>, WINDOW_MS <const> = "example", 10000
    for i = 1, 120 do assert.equal(i <= 100, probe.pass("warn", MODULE, "e", 1000)) end
    assert.is_false(probe.pass("warn", MODULE, "e", 1000 + WINDOW_MS - 1))
    assert.is_nil(probe.take(1000 + WINDOW_MS - 1))
    assert.same({ module = MODULE, event = "e", level = "warn", count = 21 }, probe.take(1000 + WINDOW_MS))
    assert.is_nil(probe.take(1000 + WINDOW_MS))
    assert.is_true(probe.pass("warn", MODULE, "e", 1000 + WINDOW_MS))
    for i = 2, 101 do assert.equal(i <= 100, probe.pass("info", MODULE, "e", 1001 + WINDOW_MS)) end
  end)

  it("is identified by module and event name", function()
    local probe = require "native.log"
    for _ = 1, 100 do probe.pass("info", "a", "e", 5) end
    assert.is_false(probe.pass("info", "a", "e", 5))
    assert.is_true(probe.pass("info", "b", "e", 5))
    assert.is_true(probe.pass("info", "a", "f", 5))
    -- These names are longer than the table of rate limits can store.
    assert.is_true(probe.pass("info", ("x"):rep(100), ("y"):rep(100), 5))
  end)
end)
