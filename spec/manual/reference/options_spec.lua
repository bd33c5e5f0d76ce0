-- Checks that the reference of the options is up to date.
local directory = require "spec.support.directory"
local page = require "spec.manual.reference.options"

describe(page.PATH, function()
  it("matches the output of `make reference`", function()
    assert(directory.read_file(page.PATH) == page.text(), page.PATH .. " is not up to date: run make reference")
  end)
end)
