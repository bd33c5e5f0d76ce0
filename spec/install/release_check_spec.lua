-- Tests .ci/release-check with small steps in place of the real ones, and checks the real list.
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local uv = require "luv"

local STEPS <const> = [[
# a comment
exits   -                   echo "the cause"; exit 3
counts  -                   echo "1 passed, 2 failed"
lacks   sh,no-such-program  true
clones  git                 true
works   sh                  test -z "$ARGS$MAKEFLAGS" && printf 'PENDING a spec\n5 passed, 0 failed\n']]

local function release_check(...)
  local dir <close> = directory.new()
  assert(files.make_directory(dir.path .. "/.ci"))
  for _, name in ipairs { ".ci/release-check", ".ci/steps.sh" } do
    assert(uv.fs_copyfile(name, dir.path .. "/" .. name))
  end
  dir:write(".ci/release-steps", STEPS)
  return process.run {
    args = { dir.path .. "/.ci/release-check", ... }, timeout_ms = 60000,
    env = { ARGS = "works", MAKEFLAGS = "ARGS=works", GIT_DIR = dir.path },
  }
end

describe("make release-check", function()
  it("runs all steps although one fails, and ends with a summary", function()
    local ended <const> = release_check()
    assert.equal(1, ended.code)
    assert.matches("\nthe cause\n", ended.stdout)
    assert.equal([[
FAILED   exits        exit code 3
FAILED   counts       exit code 0, 1 passed, 2 failed
NOT RUN  lacks        needs the program no-such-program
NOT RUN  clones       needs a full git clone
passed   works        exit code 0, 5 passed, 0 failed, 1 pending

The logs are in build/release-check/. To run these steps again: make release-check ARGS="exits counts lacks clones"
5 of 5 steps: 1 passed, 2 failed, 2 could not run
]], (ended.stdout:match "\n\n(.*)":gsub(", %d+ s", "")))
  end)

  it("runs a step alone, and succeeds only if it has run and passed", function()
    for name, code in pairs { works = 0, exits = 1, counts = 1, lacks = 1 } do
      local ended <const> = release_check(name)
      assert.equal(code, ended.code, name)
      assert.matches("\n1 of 5 steps: ", ended.stdout)
    end
  end)

  it("refuses an unknown step before it runs any", function()
    local ended <const> = release_check("works", "wroks")
    assert.same({ 2, "" }, { ended.code, ended.stdout })
    assert.matches("wroks: expected one of: exits counts lacks clones works", ended.stderr, 1, true)
  end)

  it("lists its steps", function()
    assert.equal("exits\ncounts\nlacks\nclones\nworks\n", release_check("--list").stdout)
  end)

  it("has each test command of `make help` that .ci/run lacks, and no unknown command", function()
    local help <const> = directory.read_file("Makefile"):match "define HELP(.-)endef"
    local steps <const>, ci <const> = directory.read_file ".ci/release-steps", directory.read_file ".ci/run"
    local function has(text, target) return text:find(" " .. target:gsub("%-", "%%-") .. "[%s,]") end
    local PART_OF_ALL_CLIENTS <const> = { ["test-clients"] = true, ["test-go-client"] = true }
    for target in help:gmatch "make (test%-[%l-]+)" do
      assert(has(steps, target) or has(ci, target) or PART_OF_ALL_CLIENTS[target], target)
    end
    for target in steps:gmatch "  make ([%l-]+)" do assert(has(help, target), target) end
  end)
end)
