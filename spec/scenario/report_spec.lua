local child = require "spec.support.child"
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local uv = require "luv"

local SCENARIO <const> = [[
local kv = require "kvserver.scenario"
kv.scenario("a report (example)", { nodes = 3 }, function(c)
  kv.sometimes("a thing", function() return true end)
  c:client():put("k", "\255")
  c:client():mput { { key = "a", value = "1" }, { key = "b", value = "2" } }
  FAILS
end)
]]

local function run(fails, ...)
  local file <close> = child.file((SCENARIO:gsub("FAILS", fails and 'error { failed = "on purpose" }' or "")))
  return child.run { "--script", file.path, "--seed", "5", "--quiet", ... }, file.path
end

local function lines_of(dir, name)
  local list = {}
  for line in dir:read(name):gmatch "[^\n]+" do list[#list + 1] = json.decode(line) end
  return list
end

describe("--report in sim", function()
  it("saves the verdict and the command that repeats the run", function()
    local dir <close> = directory.new()
    local _, path = run(true, "--report", dir.path)
    local verdict = lines_of(dir, "a-report-example-sim-5/verdict.json")[1]
    assert.same({ "a report (example)", "sim", 5, "fail", "on purpose", 3, { ["a thing"] = true } },
      { verdict.name, verdict.world, verdict.seed, verdict.verdict, verdict.why, verdict.operations, verdict.happened })
    assert.is_true(verdict.ms > 0)
    assert.equal(("kvserver --script %s --world sim --seed 5"):format(path), verdict.replay)
  end)

  it("saves the printed output in account.txt, and the logs of the nodes", function()
    local dir <close> = directory.new()
    local file <close> = child.file((SCENARIO:gsub("FAILS", "")))
    local result = child.run { "--script", file.path, "--seed", "5", "--report", dir.path }
    local account <const> = dir:read "latest/account.txt"
    assert.matches("leads in term 1", account)
    assert.truthy(result.stdout:find(account, 1, true))
    assert.matches("leader", dir:read "latest/n3.log")
  end)

  it("saves a line per operation, with binary values in base64", function()
    local dir <close> = directory.new()
    run(false, "--report", dir.path)
    local history = lines_of(dir, "latest/history.jsonl")
    assert.equal(3, #history)
    local put, a, b = table.unpack(history)
    assert.same({ 1, "c1", "put", "k", "/w==", "ok", 1 },
      { put.id, put.client, put.kind, put.key, put.value_base64, put.outcome, put.seq })
    assert.is_nil(put.value)
    assert.equal("ok", put.attempts[#put.attempts].response)
    assert.equal(put.node, put.attempts[#put.attempts].node)
    assert.is_true(put.called <= put.returned)
    assert.same({ "1", "2", 1, 1 }, { a.value, b.value, a.batch, b.batch })
  end)

  it("saves a recording of the run, with the event numbers that --until expects", function()
    local dir <close> = directory.new()
    run(false, "--report", dir.path)
    local trace, last, kinds = lines_of(dir, "latest/trace.jsonl"), 0, {}
    for _, record in ipairs(trace) do
      assert.is_true(record.event >= last)
      last, kinds[record.kind] = record.event, record
    end
    for _, kind in ipairs { "node", "send", "receive", "entry", "operation", "mark" } do
      assert.truthy(kinds[kind], kind)
    end
    local last_run <const> = kinds.run
    assert.same({ "a report (example)", "sim", 5, "pass", { "n1", "n2", "n3" } },
      { last_run.name, last_run.world, last_run.seed, last_run.verdict, last_run.nodes })
  end)

  it("escapes bytes that are not UTF-8 in failure messages and in marks", function()
    local dir <close> = directory.new()
    local file <close> = child.file [[
      local kv = require "kvserver.scenario"
      kv.scenario("bytes", { nodes = 1 }, function()
        kv.mark "a \255 mark"
        error { failed = "held \255" }
      end)
    ]]
    local junit <const> = dir.path .. "/junit.xml"
    local result = child.run { "--script", file.path, "--seed", "1", "--report", dir.path, "--junit", junit }
    assert.equal("", result.stderr)
    assert.equal("held \\xff", lines_of(dir, "latest/verdict.json")[1].why)
    assert.matches("a \\xff mark\n", dir:read "latest/account.txt")
    assert.matches('<failure message="held \\xff">held \\xff\nat ', dir:read "junit.xml")
    assert.matches("\n  seed 1: held \\xff\n", child.run({ "--script", file.path, "--seeds", "1..2" }).stdout)
  end)

  it("writes only characters that XML allows into a JUnit file", function()
    local dir <close> = directory.new()
    require("kvserver.scenario.run.report").junit(dir.path .. "/junit.xml", { file = "\1" }, {
      { name = "key \xff\xed\xa0\x80", world = "sim", verdict = "fail", why = "<\u{ffff}\u{fffe}\u{fffd}\0>" },
    })
    local xml <const> = dir:read "junit.xml"
    assert.matches([[classname="\x01" name="key \xff\xed\xa0\x80 (sim)"]], xml, 1, true)
    assert.matches('message="&lt;\\u{ffff}\\u{fffe}\u{fffd}\\0&gt;"', xml, 1, true)
  end)

  it("links to the newest report, and replaces an older report of the same run", function()
    local dir <close> = directory.new()
    run(true, "--report", dir.path)
    dir:write("a-report-example-sim-5/old-file", "")
    run(false, "--report", dir.path)
    assert.is_nil(uv.fs_stat(dir.path .. "/a-report-example-sim-5/old-file"))
    assert.equal("a-report-example-sim-5", uv.fs_readlink(dir.path .. "/latest"))
    assert.equal("pass", lines_of(dir, "latest/verdict.json")[1].verdict)
  end)

  it("is not needed for a failed run: by default, the report is saved in a temporary directory", function()
    local path <const> = run(true).stdout:match "\n  report: (%S+)/report%.html\n"
    local dir <close> = setmetatable({ path = path }, getmetatable(directory.new()))
    assert.equal("fail", lines_of(dir, "verdict.json")[1].verdict)
    assert.is_true(#dir:read "report.html" > 10000)
  end)

  it("writes a page that needs no other files", function()
    local dir <close> = directory.new()
    run(false, "--report", dir.path)
    local page <const> = dir:read "latest/report.html"
    assert.is_nil(page:find "%ssrc=")
    assert.is_nil(page:find "%shref=")
    assert.is_nil(page:find "\n%s*import ")
    assert.is_nil(page:find "\n%s*export ")
    assert.matches('id="recording">H4s[%w+/=]+</script>', page) -- gzip in base64
  end)

  it("is off by default: nothing is saved if the run passes", function()
    assert.is_nil(run(false).stdout:find "report: ")
  end)
end)

describe("a world of real nodes", function()
  it("saves data directories and logs of a failed run, and prints their path", function()
    local result = run(true, "--world", "child")
    local path <const> = result.stdout:match "\n  report: (%S+)/report%.html\n"
    local dir <close> = setmetatable({ path = path }, getmetatable(directory.new()))
    for _, name in ipairs { "n1.log", "n1/FORMAT", "verdict.json", "history.jsonl" } do
      assert.is_true(#dir:read(name) > 0, name)
    end
    local kinds = {}
    for _, record in ipairs(lines_of(dir, "trace.jsonl")) do kinds[record.kind] = true end
    assert.same({ run = true, node = true, mark = true, operation = true, violation = true }, kinds)
  end)

  it("saves the files of a passed run only with --report #long", function()
    assert.is_nil(run(false, "--world", "inproc").stdout:find "report: ")
    local dir <close> = directory.new()
    run(false, "--world", "inproc", "--report", dir.path)
    assert.is_true(#dir:read "latest/n2/FORMAT" > 0)
  end)
end)
