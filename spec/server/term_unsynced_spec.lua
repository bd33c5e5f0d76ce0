-- Tests term_unsynced of GET /status.
local etcd = require "spec.support.etcd"

describe("term_unsynced", function()
  for source, held in pairs { ["from a candidate"] = "append", ["from a leader"] = "vote" } do
    it("is present until the disk has the term that a node has learned " .. source, function()
      local c <close> = etcd.cluster { nodes = 3, sync_us = 1000 }
      local heir <const> = 6 - c.leader - c.follower
      local function term_of(node)
        local status <const> = c:ask("GET /status", nil, { node = node }).json
        return { status.term, status.term_unsynced }
      end
      local term <const> = term_of(c.leader)[1]
      c.world:hang_disk(c.follower, true)
      c:put("a", "1")
      assert.same({ term }, term_of(c.follower))
      c.world:hold(heir, c.follower, held)
      c.world:transfer(c.leader, heir)
      c:run(200)
      assert.same({ { term + 1, true }, { term + 1 } }, { term_of(c.follower), term_of(heir) })
      c.world:hang_disk(c.follower, false)
      c:run(50)
      assert.same({ term + 1 }, term_of(c.follower))
    end)
  end
end)
