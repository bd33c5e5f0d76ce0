-- Tests `before` and `reverse` in kvctl and in the Lua client.
local client = require "kvserver.client"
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
