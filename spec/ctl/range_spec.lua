-- Tests `before` and `reverse` in kvctl and in the Lua client.
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local http = require "spec.support.http"
local kvctl = require "spec.support.kvctl"
local listing = require "kvserver.admin.commands.listing"

describe("kvctl with --before and --reverse", function()
  local function expect(entries, outputs)
    local node <close> = http.node()
    local c <close> = client.connect(node:url(), { timeout_ms = 60000 })
    assert.is_true(c:mput(entries).ok)
    for line, output in pairs(outputs) do
      local words <const> = {}
      for word in line:gmatch "%S+" do words[#words + 1] = word end
      local result <const> = kvctl.run({ endpoints = node:url() }, table.unpack(words))
      assert.equal(output, result.code == 0 and result.stdout or result.code, line)
    end
  end

  it("lists keys, folders and values", function()
    expect({ ["p/a"] = "1", ["p/b/c"] = "2", ["p/b/d"] = "3", ["p/\0%FE"] = "4" }, {
      ["ls p/ --reverse --folders --before p/\xff%FE"] = "p/b/\np/a\n",
      ["get --prefix p/ --before p/b/d"] = "p/a = 1\np/b/c = 2\n",
      ["get p/a --reverse"] = 2,
    })
  end)

  it("reads later pages at the index of the first one", function()
    local node <close> = http.node()
    local c <close> = client.connect(node:url(), { timeout_ms = 60000 })
    c:mput { a = "old", b = "old" }
    local small_pages <const>, output = {}, ""
    function small_pages.scan(_, request)
      request.limit = 1
      return c:scan(request)
    end
    listing.values({
      node = { http = function() return small_pages end },
      write = function(_, text)
        output = output .. text
        assert.is_true(c:put("a", "new").ok)
      end,
    }, { reverse = true })
    assert.equal("b = old\na = old\n", output)
  end)

  it("reads all pages #long", function()
    local entries <const>, keys <const> = {}, {}
    for i = 30002, 20000, -1 do entries[tostring(i)], keys[#keys + 1] = "v", i end
    expect(entries, {
      ["ls --reverse"] = table.concat(keys, "\n") .. "\n",
      ["get --prefix= --reverse --before 30002"] = table.concat(keys, " = v\n", 2) .. " = v\n",
    })
  end)
end)

describe("the client of an older node", function()
  local function error_of(options, headers, entries)
    local response <const> = { status = 200, headers = headers, body = ('{"ok":true,"entries":[%s]}'):format(entries) }
    local connection <const> = { request = function() return response end }
    return client.connect(closed_port.ADDRESS, { open = function() return connection end }):scan(options).err_code
  end

  it("reports an error instead of a list that ignores the bound or the order", function()
    local ignoring <const> = { ["x-cluster"] = "1", ["x-ignored"] = "before, reverse" }
    for _, options in ipairs { { reverse = true }, { before = "b" } } do
      assert.equal("unsupported", error_of(options, ignoring, '{"key":"a"}'))
      assert.equal("unsupported", error_of(options, {}, '{"key":"a"}'))
      assert.equal("unsupported", error_of(options, { ["x-cluster"] = "1" }, '{"key":"a"},{"key":"b"}'))
    end
    assert.is_nil(error_of({ before = "", reverse = false }, ignoring, '{"key":"a"}'))
  end)
end)
