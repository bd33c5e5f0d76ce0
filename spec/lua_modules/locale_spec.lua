-- Tests the numbers that kvserver reads and writes after a script has set a locale with a decimal comma.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local render = require "kvserver.tools.session.render"
local uv = require "luv"

-- Returns a file LC_NUMERIC of glibc. Few machines have such a locale, or the sources to compile one.
local function numeric_category()
  local MAGIC <const> = 0x20031114
  local items <const> = { ",", "", "", ("=I4"):pack((","):byte()), "", "ANSI_X3.4-1968" }
  local head, body = ("=I4I4"):pack(MAGIC, #items), ""
  for _, item in ipairs(items) do
    head, body = head .. ("=I4"):pack(8 + 4 * #items + #body), body .. ("c16"):pack(item)
  end
  return head .. body
end

describe("a locale with a decimal comma", function()
  setup(function()
    local dir <close> = directory.new()
    assert(uv.fs_mkdir(dir.path .. "/comma", tonumber("700", 8)))
    dir:write("comma/LC_NUMERIC", numeric_category())
    assert(uv.os_setenv("LOCPATH", dir.path) and os.setlocale("comma", "numeric") and uv.os_unsetenv "LOCPATH")
  end)

  teardown(function() os.setlocale("C", "numeric") end)

  it("applies to the script's own numbers", function()
    assert.equal("1,5", tostring(1.5))
  end)

  it("does not change JSON", function()
    assert.equal('[1.5,0.33333333333333331,{"0.5":1.5e+300}]', json.encode { 1.5, 1 / 3, { [0.5] = 1.5e300 } })
    assert.same({ 1.5, 2 }, json.decode "[1.5,2]")
    assert.same({ 1.5, "\xff" }, json.decode '[1.5,"\xff"]') -- only lua-cjson accepts this text
  end)

  it("does not change the output of the console", function()
    for _, format in ipairs { "auto", "json", "lua", "table", "yaml", "csv", "markdown", "raw" } do
      assert.matches("1%.5", (render.text({ { n = 1.5 } }, { format = format })), nil, nil, format)
    end
  end)

  it("does not change a key that is given as a number", function()
    local node <close> = http.node()
    local c <close> = client.connect(node:url())
    c:put(1.5, "v")
    assert.equal("1.5", c:scan({ prefix = 1.5 }).entries[1].key)
  end)
end)
