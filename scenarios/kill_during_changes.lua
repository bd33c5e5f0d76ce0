-- Members join and leave while clients read and write. Soon after each of these changes begins, all nodes are killed
-- together and started again. The scenario would fail if the cluster did not recover, if a change stayed incomplete,
-- or if an acknowledged write was lost.
--
--     kvserver --script scenarios/kill_during_changes.lua [CHANGES] [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local CHANGES <const> = tonumber(arg[1]) and tonumber(table.remove(arg, 1)) or 6
local MEMBERS_MIN <const>, MEMBERS_MAX <const> = 3, 5

kv.scenario("a cluster recovers if all nodes are killed during membership changes", {
  nodes = MEMBERS_MAX, founders = MEMBERS_MIN, timeout = "900s",
}, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader()
  local load = c:load { clients = 4, keys = 16, mix = { put = 5, get = 3, cas = 2 }, think = "5ms", retry = "same_seq" }
  local count = MEMBERS_MIN
  for _ = 1, CHANGES do
    local members <const> = assert(c:members())
    local must_join <const> = count == MEMBERS_MIN or count < MEMBERS_MAX and math.random(2) == 1
    local node
    repeat node = c:node(math.random(MEMBERS_MAX)) until must_join == (members[node.id] == nil)
    local change <const> = kv.spawn(must_join and node.join or node.leave, node)
    count = count + (must_join and 1 or -1)
    kv.sleep(("%dms"):format(math.random(0, 400)))
    local killed = {}
    for _, each in ipairs(c:nodes()) do
      if each:state() == "up" then
        each:kill()
        killed[#killed + 1] = each
      end
    end
    for _, each in ipairs(killed) do each:start() end
    change:join()
    c:wait_leader()
  end
  load:stop()
  check.no_acked_write_lost(load.history)
  check.linearizable(load.history)
  check.exactly_once(load.history)
end)
