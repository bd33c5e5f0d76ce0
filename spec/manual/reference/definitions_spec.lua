-- `make test-editor` tries these files with lua-language-server.
local definitions = require "spec.manual.reference.definitions"
local directory = require "spec.support.directory"

describe("lua/definitions", function()
  it("matches the output of `make reference`", function()
    for path, text in pairs(definitions.files()) do
      assert(load(text, "=" .. path))
      assert(directory.read_file(path) == text, path .. " is not up to date: run make reference")
    end
  end)
end)
