-- Tests commands whose response is larger than the default limit of kvserver.client, which is 64 MiB.
local console = require "spec.support.console"

describe("a console", function()
  for _, way in ipairs { "the admin socket", "HTTP" } do
    it(("reads 70 MB of values with one request, through %s #long"):format(way), function()
      local w <close> = console.world()
      local c <close> = console.attach(way == "HTTP" and "127.0.0.1:" .. w.node:port() or w.path, { rw = true })
      c.node:http().timeout_ms = 60000
      assert.equal(1000000, c:run [[
        local keys = {}
        for i = 1, 70 do
          keys[i] = "k" .. i
          kv.put(keys[i], ("v"):rep(1000000))
        end
        return #kv.mget(keys).k70]])
    end)
  end
end)
