-- Tests kv.delete with dry_run.
local console = require "spec.support.console"

describe("kv.delete with dry_run", function()
  it("returns the keys of all pages without --rw, and deletes nothing #long", function()
    local w <close> = console.world()
    local writer <close> = w:console { rw = true }
    local reader <close> = w:console()
    writer:run [[
      for page = 0, 10 do
        local entries = {}
        for i = 1, 1000 do entries[("a/%05d"):format(1000 * page + i)] = "v" end
        kv.mput(entries)
      end
      kv.put("b", "v")]]
    reader:run [[
      local keys = kv.delete { prefix = "a/", dry_run = true }
      assert(#keys == 11000 and keys[1] == "a/00001" and keys[11000] == "a/11000")
      assert(#kv.delete { prefix = "none/", dry_run = true } == 0)]]
    writer:run 'kv.delete { prefix = "a/", dry_run = true }; assert(kv.count() == 11001)'
    for _, call in ipairs { '{ prefix = "a/" }', '{ prefix = "a/", dry_run = false }' } do
      assert.matches("read%-only", reader:fail("kv.delete " .. call))
    end
    for _, call in ipairs {
      '{ prefix = "a/", dry_run = "yes" }', '({ prefix = "a/" }, { dry_run = true })', '("b", { dry_run = true })',
    } do
      assert.matches("dry_run", writer:fail("kv.delete " .. call))
      assert.matches("dry_run", reader:fail("kv.delete " .. call))
    end
    reader:run "assert(kv.count() == 11001)"
  end)
end)
