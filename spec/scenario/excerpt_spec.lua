local outputs = require "kvserver.scenario.program.output"

local function excerpt_of(text)
  local output <const> = outputs.new({ note = function() end }, "app")
  output:add("stdout", text)
  return output:excerpt()
end

local TRAILER <const> = ("trailer\n"):rep(20)

describe("the excerpt of a program's output", function()
  it("has the last lines if it finds nothing better", function()
    assert.same({ lines = { "3", "4", "5", "6", "7", "8", "9", "panic: no stack" } },
      excerpt_of "1\n2\n3\n4\n5\r\n\n6\n7\n8\n9\n\27[31mpanic: no stack\27[0m")
  end)

  for runner, example in pairs {
    pytest = { first = "E   ConnectionError: closed",
      tests = { "a.py::test_saves", "a.py::test_p[x - y]", "a.py::test_f" }, text = [[
    def test_saves():
>       helper()
E   ConnectionError: closed
a.py:2: ConnectionError
=========================== short test summary info ============================
FAILED a.py::test_saves - ConnectionError: closed
FAILED a.py::test_p[x - y] - AssertionError: assert 'x - y' == 2
ERROR a.py::test_f - ValueError: fx
]] },
    ["node:test with TAP"] = { first = "    not ok 1 - inner", tests = { "inner", "suite # x" }, text = [[
not ok 1 - later # ToDo
# Subtest: suite \# x
    not ok 1 - inner
      ---
      error: '1 == 2'
      ...
    ok 2 - fine
not ok 2 - suite \# x
]] },
    ["node:test with the spec reporter"] = { first = "✖ saves (it) (1.86ms)", tests = { "saves (it)" }, text = [[
✔ fine (0.29ms)
]] .. "\27[31m✖ saves (it) \27[90m(1.86ms)\27[39m\n" .. [[
  Error: boom
✖ later (0.2ms) # not yet
✖ failing tests:
✖ saves (it) (1.86ms)
]] },
    ["go test"] = { first = "--- FAIL: TestSave (0.00s)", tests = { "TestSave", "TestSave/twice" }, text = [[
--- FAIL: TestSave (0.00s)
    --- FAIL: TestSave/twice (0.00s)
        a_test.go:9: got 2
FAIL
]] },
    ["go test -v"] = { first = "    a_test.go:9: got 2", tests = { "TestSave" }, text = [[
=== RUN   TestSaveOther
    a_test.go:4: fine
--- PASS: TestSaveOther (0.00s)
=== RUN   TestSave
    a_test.go:9: got 2
--- FAIL: TestSave (0.00s)
]] },
  } do
    it("names the failed tests of " .. runner, function()
      local found <const> = excerpt_of(example.text .. TRAILER)
      assert.same({ example.tests, example.first }, { found.tests, found.lines[1], found.crash })
    end)
  end

  it("begins at a panic of Go, also if the program has printed it itself, and leaves out the runtime", function()
    for _, message in ipairs { "panic: nil map", "runtime error: nil map" } do
      local found <const> = excerpt_of("log\n" .. message .. "\n\ngoroutine 1 [running]:\nruntime/debug.Stack()\n"
        .. "\truntime/debug/stack.go:26 +0x5e\nmain.save()\n\t/src/main.go:7 +0x1d\n" .. TRAILER)
      assert.equal(message, found.crash)
      assert.same({ message, "main.save()", "\t/src/main.go:7 +0x1d" }, { table.unpack(found.lines, 1, 3) })
    end
  end)

  it("finds the crashes of other runtimes, but takes an uncaught exception for an error", function()
    for _, line in ipairs {
      "thread 'main' panicked at src/main.rs:2:5:", "==7==ERROR: AddressSanitizer: heap-use-after-free",
      "FATAL ERROR: Reached heap limit Allocation failed - JavaScript heap out of memory",
      "Fatal Python error: Segmentation fault",
    } do
      assert.equal(line, excerpt_of("log\n" .. line .. "\n" .. TRAILER).crash)
    end
    assert.is_nil(excerpt_of "Traceback (most recent call last):\nConnectionError: closed\n".crash)
  end)
end)
