-- Tests spec/lint/io_errors.lua.
local lint = require "spec.support.lint"

local function check(line)
  return lint.run("spec/lint/io_errors.lua", {
    ["kvserver/admin/transfer/a.lua"] = line .. "\n", ["kvserver/admin/saved_log/b.lua"] = "",
  })
end

describe("the check for dropped I/O errors", function()
  it("refuses a call whose error is lost", function()
    local output <const>, code <const> = check "if not uv.fs_stat(path) then return end"
    assert.matches("^kvserver/admin/transfer/a.lua:1: the call drops I/O errors", output)
    assert.equal(1, code)
  end)

  it("accepts a call whose error is kept", function()
    assert.same({ "", 0 }, { check "local about, why = uv.fs_stat(path)" })
  end)
end)
