-- Tests what busted reports if a task of the event loop fails.
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local process = require "kvserver.process"
local uv = require "luv"

local HEAD <const> = [[local task = require "kvserver.task"
local function fail() error "broken" end
]]

-- Runs a spec. Returns the exit code, and from its JUnit report each test's name and result, and the other errors.
local function run(source, output)
  local dir <close> = directory.new()
  dir:write("a_spec.lua", HEAD .. source)
  local ended <const> = process.run {
    args = { uv.fs_realpath(process.self()), arg[0], "--ignore-lua", "-o", output or "junit", "a_spec.lua" },
    cwd = dir.path, timeout_ms = 60000, env = { LUA_CPATH = ";;", TMPDIR = dir.path },
  }
  local tests <const> = {}
  local rest <const> = ended.stdout:gsub("<testcase([^>]*)/>", "<testcase%1></testcase>")
    :gsub("<testcase([^>]*)>(.-)</testcase>", function(attributes, body)
      tests[#tests + 1] = attributes:match " name='(.-)'" .. ": " .. (body:match "<(%a+)" or "success")
      return ""
    end)
  for _ in rest:gmatch "<error>" do tests[#tests + 1] = "error" end
  return { ended.code, table.concat(tests, ", ") }, ended.stdout
end

describe("under busted, a failed task that nobody joins", function()
  it("makes its test an error, and no other test", function()
    local result <const>, report <const> = run [[
      it("a", function() task.spawn(fail) task.sleep(1) end)
      it("b", function() task.sleep(1) end)
      it("c", function() task.spawn(fail) end)]]
    assert.same({ 1, "a: error, b: success, c: error" }, result)
    assert.matches("nobody has joined has failed: a_spec.lua:2: broken", report, 1, true)
    assert.matches("\n0 successes / 0 failures / 1 error ", select(2, run('it("a", function() task.spawn(fail) end)',
      "plainTerminal")))
  end)

  it("does so beside a simulated cluster, which still serves the task #long", function()
    local result <const>, report <const> = run [[
      local kv = require "kvserver.scenario"
      for _, expected in ipairs { "2", "1" } do
        it("expects " .. expected, function()
          local c <close> = kv.cluster { nodes = 1 }
          c:start()
          task.spawn(function() c.kv.put("a", "1") assert.equal(expected, c.kv.get "a") end)
          kv.sleep "2s"
        end)
      end]]
    assert.same({ 1, "expects 2: error, expects 1: success" }, result)
    assert.matches("Expected objects to be equal", report, 1, true)
  end)

  it("does so if the spec keeps its handle #long", function()
    assert.same({ 1, "a: error, b: failure, c: success" }, (run [[
      local kept = {}
      it("a", function() kept[1] = task.spawn(fail) end)
      it("b", function() assert.is_nil(kept[1]) end)
      it("c", function() assert.equal("failed", kept[1]:status()) end)]]))
  end)

  it("is an error of the block if it fails outside a test, also in JSON #long", function()
    local source <const> = [[
      setup(function() task.spawn(fail) task.sleep(1) end)
      teardown(function() task.spawn(fail) end)
      it("a", function() end)]]
    assert.same({ 1, "a: success, error, error" }, (run(source)))
    assert.equal(2, #json.decode((select(2, run(source, "json")))).errors)
  end)

  it("does not count again in a test that has failed #long", function()
    assert.matches("\n0 successes / 1 failure / 0 errors", select(2, run([[
      it("a", function() task.spawn(fail) task.sleep(1) assert.is_true(false) end)]], "plainTerminal")))
  end)

  it("is reported before the next test if its handle is gone #long", function()
    assert.matches("^%*b\n", select(2, run([[
      it("a", function() local _ = task.spawn(fail) task.sleep(1) end)
      it("b", function() print "b" end)]], "plainTerminal")))
  end)
end)

describe("under busted, a task that would fail", function()
  it("is no error if the test, a hook or a later test joins it #long", function()
    assert.same({ 0, "a: success, b: success, c: success, d: success" }, (run [[
      local of_hook, of_later
      after_each(function() if of_hook then assert.has_error(function() of_hook:join() end, "broken") end end)
      it("a", function() local own = task.spawn(fail) task.sleep(1) assert.is_false(pcall(own.join, own)) end)
      it("b", function() of_later = task.spawn(fail) end)
      it("c", function() of_hook = task.spawn(fail) end)
      it("d", function() assert.has_error(function() of_later:join() end, "broken") end)]]))
  end)

  it("does not begin if after_each cancels it first #long", function()
    assert.same({ 0, "a: success, b: success" }, (run [[
      local handle
      before_each(function() handle = task.spawn(fail) end)
      after_each(function() handle:cancel() end)
      it("a", function() end)
      it("b", function() end)]]))
  end)
end)
