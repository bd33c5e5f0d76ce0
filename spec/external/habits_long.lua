-- Further rows of the table in raft/rows.lua; raft/run.lua runs all. These rows stay true if a busy machine causes an
-- election. So none of them needs a time limit to expire, or a fault to hit a short moment.
local judge = require "spec.external.raft.judge"
local task = require "kvserver.task"

local AT_A_TIME <const> = 4

-- The name of a row, and perhaps a pattern for the scenarios of its file that run.
local ROWS <const> = {
  { "replicates_late first" },
  { "plain in m4_reads", "is cut off" },
  { "datagrams in m3_log_repair", "is not elected" },
  { "pre_vote in m5_snapshots" },
  { "only_leader_reads in m3_log_repair", "unfinished ones" },
  { "no_status in m2_elections", "a dead leader" },
  { "cli in m0_single_node", "stores and deletes" },
  { "only_leader_remembers with plain" },
  { "unconfirmed_reads with plain" },
  { "snapshot_lacks_keys with plain" },
  { "snapshot_lacks_requests with plain" },
  { "acks_early with forwards" },
}

describe("the milestones, on a small Raft,", function()
  local offences <const> = {}

  setup(function() -- the rows mostly wait, so they run in parallel
    local queue <const>, workers <const> = { table.unpack(ROWS) }, {}
    for i = 1, AT_A_TIME do
      workers[i] = task.spawn(function()
        for row in function() return table.remove(queue, 1) end do
          offences[row] = judge.offence_of(table.unpack(row)) or false
        end
      end)
    end
    for _, worker in ipairs(workers) do worker:join() end
  end)

  for _, row in ipairs(ROWS) do
    it("give true verdicts in the row " .. row[1], function() assert.is_false(offences[row]) end)
  end
end)
