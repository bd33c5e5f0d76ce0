-- Runs the examples of src/manual/scripts.md and src/manual/configuration.md.
local child = require "spec.support.child"
local config_file = require "kvserver.node.config_file"
local examples = require "spec.support.examples"

describe("src/manual/scripts.md", function()
  it("has a working example script", function()
    local example = examples.open("src/manual/scripts.md").text:match "\n```lua\n(.-)```"
    local result = child.run_script(example)
    assert.equal("", result.stderr)
    assert.equal("1\tmissing\n", result.stdout)
    assert.equal(0, result.code)
  end)
end)

describe("src/manual/configuration.md", function()
  it("begins with the file that src/manual/deploying.md writes on n2", function()
    local example = examples.open("src/manual/configuration.md").text:match "\n```lua\n(.-)```"
    local step = examples.open("src/manual/deploying.md"):blocks("Bootstrap")[1]
    local dir <close> = require("spec.support.directory").new()
    local stubs = 'apt-get() { :; }; ssh() { cat >"$1"; }\n'
    require("kvserver.process").run { args = { "bash", "-ec", stubs .. step .. "configure" }, cwd = dir.path }
    assert.same(config_file.run(dir:read "root@n2.example.com"), config_file.run(example))
    local file <close> = child.file(example)
    local result = child.run { "--config", file.path, "--print-config" }
    assert.equal(0, result.code, result.stderr)
  end)

  it("has a valid shared file, and quotes the actual error message for a misspelled option", function()
    local section = examples.open("src/manual/configuration.md"):section "One file for all nodes"
    local example = section:match "\n```lua\n(.-)```"
    local file <close> = child.file(example)
    assert.same({
      peers = { n1 = "10.0.0.1:7000", n2 = "10.0.0.2:7000", n3 = "10.0.0.3:7000" }, max_value_bytes = 4194304,
      tls_cert = "cert.pem", tls_key = "key.pem", tls_ca = "ca.pem", tls_required = true, tokens = true,
      data = "kvdata-n2", log_level = "debug",
    }, config_file.load(file.path, { id = "n2" }))
    local mistaken <close> = child.file((example:gsub('log_level = "debug"', 'log_levl = "debug"')))
    local _, why = config_file.load(mistaken.path, { id = "n1" })
    assert.matches("`cluster.lua" .. why:sub(#mistaken.path + 1) .. "`", section, 1, true)
  end)
end)
