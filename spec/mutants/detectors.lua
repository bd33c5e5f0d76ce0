--- Finds out which check of the campaign (spec/suites/campaign.lua) reported a failure. A detector has a name and the
-- patterns of its messages. The first detector with a matching pattern is chosen.
--
--     require("spec.mutants.detectors").of("at 1.5 s: n2: election safety: ...") --> "election safety"

local M = {
  { name = "one cluster", "^one cluster:", "responds as the cluster" },
  { name = "refused write", "refused write:" },
  { name = "readiness", "^readiness:" },
  { name = "tokens", "^tokens:" },
  { name = "backup", "^backup:" },
  { name = "old state", "^old state:" },
  { name = "old revision", "^old revision:" },
  { name = "early progress", "^early progress:" },
  { name = "missing key", "^missing key:" },
  { name = "refused deletion", "^refused deletion:" },
  { name = "overrun", "^overrun:" },
  { name = "early refusal", "^early refusal:" },
  { name = "keeps writing", "^keeps writing:" },
  { name = "expiry", "^expiry:" },
  { name = "answers", "^answers:" },
  { name = "trade", "^trade:" },
  { name = "slow disks", "^slow disks:" },
  { name = "disk space", "^disk space:" },
  { name = "memory", "^memory:" },
  { name = "backlog", "^backlog:", ": backlog:" },
  { name = "work", ": work:" },
  { name = "framing", "^framing:" },
  { name = "two holders", "^two holders:" },
  { name = "session", "^session:" },
  { name = "ended watch", "^ended watch:" },
  { name = "header", "^header:" },
  { name = "own revision", "^own revision:" },
  { name = "fencing", "^fencing:" },
  { name = "late start", "^late start:" },
  { name = "lock delay", "^lock delay:" },
  { name = "missed change", "^missed change:" },
  { name = "repeated change", "^repeated change:" },
  { name = "busy loop", "^busy loop:" },
  { name = "index", "^index:" },
  { name = "rights", "^rights:" },
  { name = "election safety", "election safety" },
  { name = "votes", "votes twice", "node's vote in term" },
  { name = "terms", "message has term", "the node's term decreases" },
  { name = "append-only", "leader append%-only", "truncates its log" },
  { name = "log matching", "log matching", "the term decreases" },
  { name = "commitment", "by counting", "voters have the entry on disk" },
  { name = "completeness", "leader completeness" },
  { name = "state machine safety", "state machine safety" },
  { name = "members", ": members:" },
  { name = "agreement", "different states at the end" },
  { name = "progress", "commit index goes", "match index for" },
  { name = "exactly once", "exactly once", "result of an older request" },
  { name = "acknowledgement", "acknowledges entries" },
  { name = "acknowledged write", "acknowledges a write", "^acknowledged write:" },
  { name = "stale read", "stale read" },
  { name = "watch", ": watch:", "^watch:" },
  { name = "leases", ": leases:" },
  { name = "linearizability", "not linearizable" },
  { name = "failover", "^failover:" },
  { name = "leadership", "^leadership:" },
  { name = "needless election", "needless election" },
  { name = "traffic", "traffic:" },
  { name = "calm", "calm:" },
  { name = "liveness", "liveness:", "not every node is ready", "has not joined" },
  { name = "log end", "last index is" },
  { name = "disk", "although its disk has no fault" },
  { name = "storage failed", "storage failed" },
  { name = "snapshots", "snapshots:", "acknowledges a snapshot" },
  { name = "damage", "damage" },
  { name = "applied", "applies index" },
  { name = "bounds", "bounds:" },
  { name = "open requests", "without a reply" },
  { name = "assertion", "check failed" },
}

--- Returns the detector that reported a failure.
-- @tparam string why the message that the campaign printed
-- @treturn string the name of the detector, or "unknown"
function M.of(why)
  for _, detector in ipairs(M) do
    for _, pattern in ipairs(detector) do
      if why:find(pattern) then return detector.name end
    end
  end
  return "unknown"
end

return M
