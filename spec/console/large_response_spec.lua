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

  it("shows the log around an entry that is too large for a response #long", function()
    local w <close> = console.world { max_body_bytes = 32 << 20 }
    local c <close> = console.attach(w.path, { rw = true })
    c.node:http().timeout_ms = 60000
    local entries <const> = c:run [[
      local batch = {}
      for i = 1, 12 do batch["k" .. i] = ("v"):rep(1000000) end
      kv.mput(batch)
      kv.put("after", batch.k1)
      return raft.log()]]
    local large <const>, last <const> = entries[#entries - 1], entries[#entries]
    assert.same({ "entries" }, { large.omitted, large.entries })
    assert.same({ 1000000 }, { #last.value, last.omitted })
  end)
end)
