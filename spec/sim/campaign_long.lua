-- Runs spec/suites/campaign.lua with enough seeds to see all kinds of faults. `make test-long` runs this file.
local process = require "kvserver.process"
local sanitizer = require "spec.support.sanitizer"

local TIMEOUT_MS <const> = sanitizer.name() and 1200000 or 300000 -- a seed takes five times as long with a sanitizer

local function campaign(...)
  return process.run {
    args = { process.self(), "--script", "spec/suites/campaign.lua", ... }, timeout_ms = TIMEOUT_MS,
  }
end

describe("the campaign of random faults", function()
  it("passes with forty seeds; together, the runs cover every kind of fault and load", function()
    local done <const> = campaign("--seeds", "1..40")
    assert.equal(0, done.code, done.stdout)
    assert.matches("\n40 seeds in", done.stdout)
    for _, name in ipairs {
      "crash", "crash_and_restart", "power_cut", "wipe", "pause", "isolate", "oneway_link", "oneway", "halves",
      "slow_disk", "fail_disk", "full_disk", "bit_rot", "clock_rate", "hunt", "transfer", "link_down", "storm",
      "late_link", "slow_leader", "relapse", "slow_disks", "paused_followers", "short_pause", "long_pause",
      "large_reads", "large_writes", "full_follower", "distant_follower", "wipe_and_start_alone", "move_a_member",
      "hang_the_disk_of_the_leader", "fill_the_disk_of_the_leader", "make_backups", "create_and_remove_a_token",
      "watch_by_long_poll", "watch_by_stream", "grant_leases_in_bulk", "lock_at_a_paused_leader", "use_the_api",
      "talk_over_raw_connections", "freeze_the_leader", "deafen_the_leader", "restore_a_backup",
      "damage_a_stopped_node", "damage_a_running_node", "trade", "import", "delete_all", "shift_value_sizes",
      "full_replay", "bare_replay",
      "many_sessions", "flood_of_read_transactions", "flood_of_write_transactions", "follower_falls_behind",
    } do
      assert.matches("%f[%w_]" .. name .. ": %d", done.stdout)
    end
    local reads <const>, writes <const> = done.stdout:match "read: (%d+)", done.stdout:match "write: (%d+)"
    assert.is_true(reads + writes >= 40 * 500)
    assert.is_true(tonumber(done.stdout:match "leaders: (%d+)") >= 40 * 3)
  end)
end)
