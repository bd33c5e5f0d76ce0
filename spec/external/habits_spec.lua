-- A few short rows of the table in raft/rows.lua. habits_long.lua has more, and raft/run.lua runs all.
local judge = require "spec.external.raft.judge"

describe("the milestones, on a small Raft,", function()
  it("pass a server that spells its roles like StateLeader", function()
    assert.is_nil(judge.offence_of("state_roles in m2_elections", "a dead leader"))
  end)

  it("are undecided if the nodes tell each other the addresses on which they listen", function()
    assert.is_nil(judge.offence_of("tells_address in m3_log_repair", "unfinished ones"))
  end)

  it("name the rule of the majority if a leader acknowledges before the commit #long", function()
    assert.is_nil(judge.offence_of "acks_early with plain")
  end)

  it("name the rule of ReadIndex if a follower answers from its own state #long", function()
    assert.is_nil(judge.offence_of "follower_reads_locally with plain")
  end)
end)
