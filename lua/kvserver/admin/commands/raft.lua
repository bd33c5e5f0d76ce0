--- The admin commands that show and steer the consensus at a node (see kvserver.admin.commands).
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local public = require "kvserver.admin.commands.public"
local signature = require "kvserver.base.signature"
local spelling = require "kvserver.base.spelling"
local task = require "kvserver.task"
local values = require "kvserver.base.values"

local checked <const>, expect <const> = common.checked, common.expect
local optional <const> = signature.optional
local ID <const> = common.ID

local LAST_ENTRIES <const> = 20
local ENTRY_BYTES_MAX <const> = 8 << 20 -- JSON can need six times as much, and kvserver.admin_client accepts 64 MiB
local FIELD_BYTES <const> = 8 -- for the name and the punctuation of a field
local SHORT_BYTES_MAX <const> = 4096
local SNAPSHOT_MS <const>, TRANSFER_MS <const>, POLL_MS <const> = 30000, 5000, 20

local NO_SNAPSHOT <const> = {
  overloaded = "another snapshot is being taken, or a large command is being applied; try again",
  invalid = "the newest snapshot covers all applied entries", io = "the node has failed, or is stopping",
}
local NO_TRANSFER <const> = {
  not_found = "expected the id of a voter", invalid = "this node is already the leader",
  overloaded = "this member cannot serve as the leader now; its /readyz or the leader's log names the cause; "
    .. "wait, or choose another one",
}

-- Formats all 64 bits of an integer as a decimal number. Returns nil for nil.
local function unsigned(number)
  if not number or number >= 0 then return number and tostring(number) end
  local tens <const> = (number >> 1) // 5
  return ("%d%d"):format(tens, number - tens * 10)
end

-- Waits until the status of the node meets a condition. The --timeout of kvctl replaces `timeout_ms`.
local function wait_status(node, what, timeout_ms, condition)
  timeout_ms = node.timeout_ms or timeout_ms
  local deadline_ms <const>, pause_ms = task.now_ms() + timeout_ms, 0
  repeat
    local status <const> = expect(node:call "status")
    if condition(status) then return status end
    pause_ms = math.min(pause_ms + 1, POLL_MS)
    task.sleep(pause_ms)
  until task.now_ms() >= deadline_ms
  error(errors.failure("timeout", ("%s after %g s"):format(what, timeout_ms / 1000)))
end

local KEY_FIELDS <const> = { key = true, prefix = true, put = true, delete = true, get = true, add = true }

-- Replaces the bytes of each key in a decoded command with its spelling. The strings of a list are keys, too.
local function spell_keys(command)
  for name, value in pairs(command) do
    if type(value) == "table" then
      spell_keys(value)
    elseif KEY_FIELDS[name] or math.type(name) then
      command[name] = spelling.of(value)
    end
  end
end

local function bytes_of(value)
  if type(value) == "string" then return FIELD_BYTES + #value end
  local bytes = FIELD_BYTES
  for _, field in pairs(type(value) == "table" and value or {}) do bytes = bytes + bytes_of(field) end
  return bytes
end

-- Removes the long fields of an entry that is too large for a response, and names them in the field `omitted`.
local function shorten(entry)
  if bytes_of(entry) <= ENTRY_BYTES_MAX then return end
  local names <const> = {}
  for _, name in ipairs(values.sorted_keys(entry)) do
    if bytes_of(entry[name]) > SHORT_BYTES_MAX then names[#names + 1], entry[name] = name, nil end
  end
  entry.omitted = table.concat(names, ",")
end

local PEER_COLUMNS_OVER_HTTP <const> = {
  "id", "address", "role", "match_index", "next_index", "inflight", "last_contact_ms", "trails_leader_by", "number",
  "reachable", "version", "round_trip_ms",
}

return {
  {
    name = "raft.peers",
    takes = {},
    summary = "Lists the members of the cluster, and how much of the leader's log each has",
    help = "Only the leader knows the progress of the members. At other nodes, match_index and the following columns "
      .. "are empty. round_trip_ms is the recent time from a heartbeat to its reply; a slow disk does not raise it.",
    returns = "a list of records",
    example = "raft.peers()",
    columns = {
      "id", "address", "role", "match_index", "next_index", "inflight", "last_contact_ms", "trails_leader_by",
      "round_trip_ms",
    },
    on_node = function(context)
      local now <const>, known = context.node:status(), {}
      for _, peer in ipairs(context.node:raft().peers) do known[peer.id] = peer end
      local rows <const> = json.array {}
      for i, member in ipairs(context:members()) do
        local id <const> = member.id
        local row <const> = known[id] or {}
        row.id, row.address = id, id == context.config.id and context:address() or member.address
        row.role = id == context.config.id and now.role or id == now.leader_id and "leader" or nil
        if row.match_index then row.trails_leader_by = math.max(0, now.last_index - row.match_index) end
        rows[i] = row
      end
      return rows
    end,
    over_http = function(node)
      local cluster <const>, why = public.cluster(node)
      if not cluster then return nil, why end
      for _, member in ipairs(cluster.members) do
        member.role = member.id == cluster.leader_id and "leader" or nil
        for name, value in pairs(member) do member[name] = value ~= json.null and value or nil end
      end
      return setmetatable(cluster.members, { columns = PEER_COLUMNS_OVER_HTTP })
    end,
    no_kvctl = "kvctl member ls shows the members and their progress",
  },
  {
    name = "raft.log",
    takes = { optional("from", "index"), optional("to", "index") },
    summary = "Shows entries of this node's log",
    help = "Without from, the command shows the last 20 entries. The node removes old entries from its log after a "
      .. "snapshot. An entry of more than 8 MiB lacks its long fields; omitted names them.",
    returns = "a list of records",
    example = "raft.log(1, 10)",
    columns = {
      "index", "term", "op", "key", "value", "expected", "entries", "keys", "cluster", "members", "client_id", "seq",
      "omitted",
    },
    on_node = function(context, from, to)
      local last <const> = context.node:status().last_index
      local entries <const>, why = context.node:raft_log(from or math.max(1, (to or last) - LAST_ENTRIES + 1), to)
      if not entries then error(why, 0) end
      for _, entry in ipairs(entries) do
        shorten(entry)
        if entry.binary_keys then spell_keys(entry) end
        entry.seq = unsigned(entry.seq)
        for _, op in ipairs(entry.ops or {}) do op.flags, op.index = unsigned(op.flags), unsigned(op.index) end
      end
      return json.array(entries)
    end,
    -- Returns entries of the log. A response is limited to 256 KiB, so the function may need several requests.
    in_console = function(node, from, to)
      local entries <const> = expect(node:call("raft.log", from, to))
      to = entries[1] and (to or expect(node:call "status").last) -- the log of a busy node has no end
      while to and entries[#entries].index < tonumber(to) do
        local page <const> = expect(node:call("raft.log", entries[#entries].index + 1, to))
        if #page == 0 then break end
        table.move(page, 1, #page, #entries + 1, entries)
      end
      return entries
    end,
    no_http = "no route reads the log",
  },
  {
    name = "raft.timers",
    takes = {},
    summary = "Shows the timing of heartbeats and elections",
    help = "leader_silent_ms: time since the last message of the leader. campaign_in_ms: time until this node starts "
      .. "an election if the leader stays silent. Both are 0 at the leader.",
    returns = "a record",
    example = "raft.timers()",
    columns = { "heartbeat_ms", "election_ms", "leader_silent_ms", "campaign_in_ms" },
    on_node = function(context)
      local now <const> = context.node:raft()
      return {
        heartbeat_ms = context.config.heartbeat_ms, election_ms = context.config.election_ms,
        leader_silent_ms = now.leader_silent_ms, campaign_in_ms = now.campaign_in_ms,
      }
    end,
    no_http = "no route shows the timers",
  },
  {
    name = "raft.votes",
    takes = {},
    summary = "Shows the votes that this node has cast and received in the current term",
    help = "granted: the members that voted for this node. needed: the number of votes required to win an election.",
    returns = "a record",
    example = "raft.votes()",
    columns = { "term", "role", "voted_for", "granted", "needed" },
    on_node = function(context)
      local now <const>, votes, voters = context.node:status(), context.node:raft(), 0
      for _, member in ipairs(context:members()) do
        if (member.role or "voter") == "voter" then voters = voters + 1 end
      end
      return {
        term = now.term, role = now.role, voted_for = votes.voted_for, granted = json.array(votes.granted),
        needed = voters // 2 + 1,
      }
    end,
    no_http = "no route shows the votes",
  },
  {
    name = "raft.snapshot", writes = true,
    takes = {},
    summary = "Takes a snapshot of this node's state now",
    help = "The console waits until the snapshot is on disk.",
    returns = "a record with the last index that the snapshot covers",
    example = "raft.snapshot()",
    columns = { "snapshot_index" },
    on_node = function(context)
      local begun <const>, why = context.node:snapshot()
      return begun or error(NO_SNAPSHOT[why] or why, 0)
    end,
    over_http = function(node)
      return checked(node:http():create_snapshot())
    end,
    in_console = function(node)
      local index <const> = expect(node:call "status").applied
      expect(node:call "raft.snapshot")
      return { snapshot_index = wait_status(node, "the snapshot is still not on disk", SNAPSHOT_MS, function(status)
        return status.snapshot_index >= index
      end).snapshot_index }
    end,
    kvctl = { summary = "Takes a snapshot at the first node that responds", help = "" },
  },
  {
    name = "raft.transfer", writes = true, completes = "node",
    takes = { ID },
    summary = "Transfers the leadership to another member",
    help = "The command works only at the leader. The console waits up to five seconds for the other member to become "
      .. "the leader.",
    returns = "a record with the new leader and its term",
    example = "raft.transfer('n2')",
    columns = { "leader_id", "term" },
    on_node = function(context, id)
      local begun <const>, why = context.node:transfer(id)
      if begun then return true end
      local leader <const> = context.node:status().leader_id
      NO_TRANSFER.not_leader = "this node is not the leader" .. (leader ~= "" and "; the leader is " .. leader or "")
      error(NO_TRANSFER[why] or why, 0)
    end,
    over_http = function(node, id)
      return checked(node:http():transfer_leadership(id))
    end,
    in_console = function(node, id)
      expect(node:call("raft.transfer", id))
      local status <const> = wait_status(node, id .. " does not lead", TRANSFER_MS, function(status)
        return status.leader_id == id
      end)
      return { leader_id = id, term = status.term }
    end,
    kvctl = { help = "The command waits until the other member is the leader." },
  },
}
