--- The switches of the small Raft in server/. Without a switch, it is a correct server with the API of servers.kv.
--
--     local on = switches.parse "pre_vote,no_status"
--     on.pre_vote, on.datagrams   --> true, false
local M = {}

--- The environment variable from which description.lua takes the switches.
M.VARIABLE = "KVSERVER_SPEC_RAFT"

--- Behaviour that Raft allows: name -> meaning.
M.HABITS = {
  own_port = "peers use another port than clients",
  short_connections = "each request to a peer has a connection of its own",
  no_timeouts = "a node never closes a connection because its peer is silent",
  one_way = "a reply is a message of its own, and does not use the connection of its request",
  datagrams = "peers talk only in datagrams",
  tells_address = "each message has the address on which its sender listens, and the peers use it",
  tells_address_late = "the same, but only from 2 s after the start",

  slow_elections = "each election but the first needs 5 to 6 s",
  restless = "the cluster holds an election about every 2 s",
  awkward_elections = "a request, an acknowledgement or the return of a peer can cause an election",
  pre_vote = "a node asks whether it can win before it increases its term",
  check_quorum = "a leader steps down if it does not hear a majority",
  no_first_entry = "a new leader appends no entry, and so refuses reads until the next write",
  late_commit = "followers learn the commit index 300 ms late",
  commit_with_entries = "followers learn the commit index only together with the next entry",

  only_leader_reads = "a follower redirects reads",
  forwards = "a follower forwards requests to the leader",
  forwards_directly = "the same, to the address on which the leader listens; the messages of Raft use the relays",
  stale_reads = "each node answers reads from its own state, and the description says so",
  no_deduplication = "the server ignores client_id and seq, and the description says so",

  no_status = "there is no /status",
  only_role = "the status has no term and no index",
  hanging_status = "a leader or a candidate does not answer /status while a peer is silent",
  state_roles = "roles are spelled like StateLeader, and the description passes them on",
  capital_roles = "roles are spelled like Leader, and the description passes them on",
  cli = "the description uses curl as the server's command-line client",
}

--- Behaviour that breaks a rule: name -> meaning.
M.BUGS = {
  acks_early = "a leader acknowledges a write as soon as its own log has it",
  replicates_late = "the same, and it sends the entry only 1 s later",
  votes_blindly = "a node votes without comparing logs",
  ignores_previous_term = "a follower does not compare the term of the previous entry",
  never_goes_back = "a leader repeats the same entries when a follower rejects them",
  elects_once = "a node that has known a leader starts no election",
  never_steps_down = "a leader ignores messages with a higher term",
  only_leader_remembers = "only the leader stores client_id and seq",
  follower_reads_locally = "a follower answers reads from its own state",
  unconfirmed_reads = "a leader answers reads without asking a majority",
  early_reads = "a new leader appends no entry, and answers reads before a commit in its term",
  snapshot_lacks_requests = "a snapshot has no client_id and seq",
  snapshot_lacks_keys = "a snapshot has no keys",
  snapshot_keeps_keys = "a follower adds the keys of a snapshot to its own, so deleted keys stay",
  acks_before_write = "a node writes its file 1 ms after it has answered",
}

--- Behaviour for the scenarios of power cuts, which is not in the table: name -> meaning.
M.DISKS = {
  power_cuts = "the description has `power_cuts`, and a node syncs each change before it goes on",
  follower_syncs_late = "a follower confirms an entry before its sync has ended",
  leader_syncs_late = "a leader counts its own entry before its sync has ended",
}

--- Reads a list of switches. An unknown name raises an error, here and in an access to the result.
-- @tparam string text names, separated by commas
-- @treturn table name -> boolean
function M.parse(text)
  local on <const> = {}
  for _, group in ipairs { M.HABITS, M.BUGS, M.DISKS } do
    for name in pairs(group) do on[name] = false end
  end
  setmetatable(on, { __index = function(_, name) error("there is no switch " .. name, 2) end })
  for name in text:gmatch "[^,]+" do
    assert(not on[name], "a switch is given twice")
    on[name] = true
  end
  return on
end

return M
