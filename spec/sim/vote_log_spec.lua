-- Tests that the log explains the votes of a node, and is not flooded by them (src/raft/node/vote_log.h).
-- spec/raft/core/golden_spec.lua shows the reasons that the core finds by itself.
local child = require "spec.support.child"
local etcd = require "spec.support.etcd"

local MINUTE_MS <const> = 60000
local LINE <const> = 'level=info module=raft event=vote_(%l+) candidate=(%S+) term=(%d+) kind=(%S+) reason=(%S+) '
  .. 'why="([^"]+)" omitted=(%d+)'

-- Returns the decisions in a log as texts, and the whole lines as tables.
local function decisions(log)
  local texts <const>, lines <const> = {}, {}
  for result, candidate, term, kind, reason, why, omitted in log:gmatch(LINE) do
    texts[#texts + 1] = ("%s %s %s: %s"):format(result, kind, candidate, reason)
    lines[#lines + 1] = { term = tonumber(term), why = why, omitted = tonumber(omitted) }
  end
  return texts, lines
end

describe("the log of a simulated node", function()
  -- Starts a cluster. Its method `since` returns the decisions that a node has logged after the first election.
  local function start(nodes)
    local c <const> = etcd.cluster { nodes = nodes }
    c:run(500)
    local sizes <const> = {}
    c.followers = {}
    for n = 1, nodes do
      sizes[n] = #c.world:log(n)
      if n ~= c.leader then c.followers[#c.followers + 1] = n end
    end
    function c.since(n) return decisions(c.world:log(n):sub(sizes[n] + 1)) end
    return c
  end

  local function cut_off(c, n)
    c.world:cut(c.leader, n)
    c.world:cut(n, c.leader)
  end

  it("has the pre-vote and the vote for a new leader", function()
    local c <close> = start(3)
    local a <const>, b <const> = table.unpack(c.followers)
    local term <const> = c.world:status(a).term
    c.world:kill(c.leader)
    c:run(3000)
    local winner <const> = c.world:status(a).role == "leader" and a or b
    local texts <const>, lines <const> = c.since(a + b - winner)
    local expected <const> = "granted %s n%d: granted"
    assert.same({ expected:format("pre_vote", winner), expected:format("vote", winner) }, texts)
    assert.same({ term + 1, term + 1 }, { lines[1].term, lines[2].term })
  end)

  it("says every five minutes why a follower that is cut off from the leader gets no pre-vote #long", function()
    local c <close> = start(3)
    local a <const>, b <const> = table.unpack(c.followers)
    local size <const> = #c.world:log(b)
    cut_off(c, a)
    c:run(60 * MINUTE_MS)
    local texts <const>, lines <const> = c.since(b)
    assert.equal(12, #texts)
    assert.equal(12, select(2, c.world:log(b):sub(size + 1):gsub("\n", "")))
    for i, line in ipairs(lines) do
      assert.equal(("refused pre_vote n%d: leader_alive"):format(a), texts[i])
      assert.matches("^the leader is still alive", line.why)
      assert.is_true(i == 1 and line.omitted == 0 or i > 1 and line.omitted >= 500, line.omitted)
    end
    assert.equal("leader", c.world:status(c.leader).role)
  end)

  it("has one line for each of two candidates that alternate #long", function()
    local c <close> = start(5)
    local a <const>, b <const>, voter <const> = table.unpack(c.followers)
    cut_off(c, a)
    cut_off(c, b)
    c:run(MINUTE_MS)
    local texts <const> = c.since(voter)
    table.sort(texts)
    local expected <const> = "refused pre_vote n%d: leader_alive"
    assert.same({ expected:format(a), expected:format(b) }, texts)
  end)
end)

describe("the log of a Raft node #long", function()
  -- Runs a script with three nodes in virtual time, of which n[1] leads. `ask` gives n[2] a pre-vote request of n[3],
  -- with other fields if it gets any. Returns the decisions after the first election.
  local function decisions_of(script)
    local result <const> = child.run_script([[
      local n <close> = require("spec.raft.node.nodes").new(3)
      n:elect(1)
      n:run(500)
      local cluster <const> = n[2]:members().cluster
      local function ask(fields)
        local request = { type = "vote", pre = true, from = 3, to = 2, term = 9, cluster = cluster, start = 3 << 32 }
        for name, value in pairs(fields or {}) do request[name] = value end
        n[2]:receive(request)
      end
      io.stderr:write "elected\n"
    ]] .. script)
    assert.equal(0, result.code, result.stderr)
    return decisions(result.stderr:match "elected\n(.*)")
  end

  for _, case in ipairs {
    { "failed", "n.storage[2]:fail(); n[1]:propose { op = 'put', key = 'k', value = 'v' }; n:settle(); ask()" },
    { "copy_check", "n.own[2] = { address = 9 }; n:restart(2); ask()" },
    { "other_directory", "ask { to = 102 }" },
    { "older_copy", "ask { start = 1 << 32 }" },
  } do
    it(("names the reason %s, although the core gets no request"):format(case[1]), function()
      assert.same({ "refused pre_vote n3: " .. case[1] }, (decisions_of(case[2])))
    end)
  end

  it("has each decision of a term once, even if the decisions alternate", function()
    local texts <const>, lines <const> = decisions_of [[
      for _ = 1, 10 do ask(); ask { pre = false }; ask { to = 102 } end
      ask { term = 10 }]]
    assert.same({
      "refused pre_vote n3: leader_alive", "refused vote n3: leader_alive", "refused pre_vote n3: other_directory",
      "refused pre_vote n3: leader_alive",
    }, texts)
    assert.same({ 10, 27 }, { lines[4].term, lines[4].omitted })
  end)

  it("limits the lines of a candidate whose term keeps growing, and counts the rest", function()
    local texts <const>, lines <const> = decisions_of [[
      for term = 11, 60 do ask { term = term } end
      n:advance(2, 5 * 60000)
      ask { term = 61 }]]
    assert.same({ 21, 61, 30 }, { #texts, lines[21].term, lines[21].omitted })
  end)

  it("names a stranger by its member number, and limits the lines of many strangers", function()
    local texts <const> = decisions_of "for _ = 1, 3 do for from = 256, 355 do ask { from = from } end end"
    assert.equal("refused pre_vote 0000000000000100: leader_alive", texts[1])
    assert.is_true(#texts <= 16 + 20, #texts)
  end)
end)
