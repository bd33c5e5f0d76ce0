-- Runs OpenTofu over TLS and with a token. The resource terraform_data is built in, so OpenTofu downloads nothing.
local clients = require "spec.support.clients"
local findings = require "spec.support.findings"
local task = require "kvserver.task"
local uv = require "luv"

-- A run stays in the provisioner until the file `continue` exists, or until its directory is removed.
local MAIN <const> = [[
resource "terraform_data" "step" {
  input = file("input")
  provisioner "local-exec" {
    command = "touch applying; while [ -e applying ] && [ ! -e continue ]; do sleep 0.1; done"
  }
}
output "digest" { value = sha1(terraform_data.step.output) }
]]
local APPLY <const> = { "tofu", "apply", "-auto-approve", "-no-color" }
local PLAN <const> = { "tofu", "plan", "-detailed-exitcode", "-no-color" } -- exits with 0 only if nothing is to do

local function project(input)
  local site <const> = clients.site { secure = "tofu/network" }
  site:export_variables()
  site.home:write("backend.tf", site:configuration "OpenTofu")
  site.home:write("main.tf", MAIN)
  site.home:write("input", input)
  return site
end

local function begin_apply(site)
  site:run { "tofu", "init", "-no-color" }
  local run <const> = site:spawn(APPLY)
  site:await("the provisioner", function() return uv.fs_stat(site.home.path .. "/applying") end)
  return run
end

local function assert_state_has_input(site)
  assert.equal(site:run({ "sha1sum", "input" }):match "%x+", site:run { "tofu", "output", "-raw", "digest" })
  assert.matches("No changes", site:run(PLAN))
end

describe("OpenTofu", function()
  it("refuses a second run while the first has the lock, also after the leader was killed", function()
    local site <close> = project "hello"
    local first <const> = begin_apply(site)
    site:kill_leader()
    local second <const> = site:try(APPLY)
    assert.equal(1, second.code)
    assert.matches("Error acquiring the state lock.*Operation: OperationTypeApply", second.stderr)
    site.home:write("continue", "")
    local result <const> = assert(first:wait())
    assert.equal(0, result.code, result.stderr)
    assert_state_has_input(site)
  end)

  it("removes the lock of a killed run with force-unlock", function()
    local site <close> = project "hello"
    begin_apply(site):destroy()
    local id <const> = site:try(PLAN).stderr:match "ID: +([%x-]+)"
    assert.equal(site:entry("tofu/network/.lock").Session, id)
    site:run { "tofu", "force-unlock", "-force", id }
    assert.is_nil((site:entry "tofu/network/.lock" or {}).Session)
    site.home:write("continue", "")
    site:await("the end of the lock delay", function()
      task.sleep(2000)
      return site:try(APPLY).code == 0
    end)
    assert_state_has_input(site)
  end)

  it("splits a state that is larger than a value", function()
    local site <close> = project(("0123456789"):rep(70000))
    site.home:write("continue", "")
    site:run { "tofu", "init", "-no-color" }
    site:run(APPLY)
    assert.matches('"chunks"', site.client:get("tofu/network").value)
    assert_state_has_input(site)
  end)
end)

describe("kvserver --test finds that OpenTofu", function()
  it("panics after a failed write, in a group of its own", function()
    local found <close> = findings.show("findings.md", "OpenTofu")
    assert.equal(1, select(2, found.output:gsub("\ngroup [^\n]*panic", "")), found.output)
  end)
end)
