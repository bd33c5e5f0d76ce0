--- A cluster of Raft cores in virtual time. The spec decides when messages arrive and when disk writes complete.
--
--   local cluster = require "spec.support.raft_cluster"
--   local c = cluster.new { nodes = 3 }
--   c:elect(1)                       -- node 1 times out and becomes leader; all messages are delivered
--   c:propose(1, 2)                  -- two entries, sent at once
--   c:deliver()                      -- delivers messages until none is in flight
--   c:deliver { to = 2, type = "append" }  -- delivers only the messages with these fields
--   c:drop { to = 3 }                -- drops the messages in flight to node 3
--   c:isolate(3)  c:heal()           -- cuts and restores links; messages that are sent over a cut link are lost
--   c:slow_disk(2)  c:sync(2)        -- from now on, each disk write of node 2 waits for a call of sync
--   c:crash(2)  c:restart(2)         -- a node restarts with its durable state
--   c.trace                          -- the events so far, as lines of text
--
-- In the example above, nodes 1 to 3 are voters from the start. With the option `founders`, the listed nodes must first
-- found the cluster. The members of such a cluster can change:
--
--   local c = cluster.new { nodes = 4, founders = { 1, 2, 3 } }
--   c:elect(1)                       -- node 1 founds a cluster with 2 and 3; node 4 waits to be added
--   c:change(1, { [4] = "learner" }) -- an entry that changes the configuration; `false` removes a member
--   local new = c:lose(2)            -- node 2 loses its disk; it continues as disk `new`, with an empty log
--   c:meet(1, new)                   -- disk 1 learns that node 2 now has the disk `new`
--   c:settle(5000)                   -- runs without faults; leaders replace lost disks, and make learners voters
--
-- A node is identified by the number of its current disk. The first disks of the nodes have the numbers 1, 2, ...
--
-- Messages are delivered in the order in which they were sent, unless a filter selects others. After each step, the
-- cluster checks the invariants:
-- - Each disk votes for at most one candidate per term, and each term has at most one leader.
-- - A leader never truncates its log, and has all entries that were committed in earlier terms.
-- - The commit index never decreases, and each committed index has one term.
-- - An entry that a leader commits is on the disks of a majority of the voters in its configuration.
-- - From one committed configuration to the next, at most one disk becomes a voter or stops being a voter.
-- - There is only one cluster, unless `clusters` allows more.
-- A violation raises an error.

local raft = require "native.raft"

local M = {}

local Cluster = {}
Cluster.__index = Cluster

local NO_RANDOM <const> = 0

-- ---- text ----

local describe = {
  append = function(m)
    local entries = ("entries %s"):format(table.concat(m.terms, " "))
    if #m.terms == 0 then entries = m.after_entries and "probe" or "heartbeat" end
    return ("after %d/%d, %s, commit %d, round %d"):format(m.prev_index, m.prev_term, entries, m.commit_index, m.round)
  end,
  append_reply = function(m)
    if m.success then return ("ok, match %d, round %d"):format(m.match_index, m.round) end
    return ("refused %d, conflict at %d of term %d, round %d"):format(m.prev_index, m.conflict_index, m.conflict_term,
      m.round)
  end,
  vote = function(m)
    if (m.founders or 0) ~= 0 then return "to found a cluster" end
    return ("%slog ends at %d/%d"):format(m.transfer and "by transfer, " or "", m.last_index, m.last_term)
  end,
  vote_reply = function(m) return ("%s for term %d"):format(m.granted and "granted" or "refused", m.vote_term) end,
  timeout_now = function() return "campaign at once" end,
  install = function(m) return ("snapshot up to %d/%d"):format(m.index, m.snapshot_term) end,
  install_reply = function(m) return ("snapshot up to %d%s"):format(m.index, m.done and " installed" or "") end,
}

local function name_of(message)
  return (message.pre and "pre_" or "") .. message.type
end

local function text_of(message)
  return ("n%d -> n%d %s term %d: %s"):format(message.from, message.to, name_of(message), message.term,
    describe[message.type](message))
end

function Cluster:note(format, ...)
  self.trace[#self.trace + 1] = format:format(...)
end

--- Returns the whole trace as one text; each line ends with a newline.
function Cluster:text()
  return table.concat(self.trace, "\n") .. "\n"
end

-- ---- configurations ----
--
-- The logs of the cores contain only the terms of the entries. So the configurations are stored in a separate table.
-- This table is indexed first by cluster number, and then by the index and term of the configuration's entry:
--
--   self.configurations[cluster]["INDEX/TERM"] = { index =, list = { { number =, role = }, ... } }

local function entry_key(index, term) return index .. "/" .. term end

local function set_configuration(self, node, index, term, list)
  local of_cluster = self.configurations[node.cluster] or {}
  self.configurations[node.cluster] = of_cluster
  of_cluster[entry_key(index, term)] = { index = index, list = list }
end

-- Returns the disks of all founders. Returns an empty list if any founder is unknown to this node, or already belongs
-- to a cluster.
local function known_founders(node)
  local list = {}
  for position, id in ipairs(node.founders) do
    local seen = id == node.id and { number = node.number } or node.seen[id]
    if not seen or seen.cluster then return {} end
    list[position] = { number = seen.number, role = "voter" }
  end
  return list
end

local function hash_of(founders)
  local hash = 0
  for _, id in ipairs(founders) do hash = hash | 1 << id end
  return hash
end

-- Returns the latest configuration in the log. If the log has none, returns the snapshot's configuration. Before the
-- cluster is founded, the configuration consists of the founders. `log` has the terms of the entries after node.base.
local function members_of(self, node, log)
  local of_cluster = self.configurations[node.cluster]
  local members = { cluster = node.cluster, founded = true, index = node.first.index, list = node.first.list,
    fixed_leader = self.options.fixed_leader }
  if self.founders and node.base == 0 and #log < 2 then
    members.founded, members.founders, members.list = false, hash_of(node.founders), known_founders(node)
    return members
  end
  for offset = #log, 1, -1 do
    local found = of_cluster and of_cluster[entry_key(node.base + offset, log[offset])]
    if found then
      members.index, members.list = found.index, found.list
      break
    end
  end
  return members
end

local function text_of_members(members)
  local parts = {}
  for position, member in ipairs(members.list) do
    parts[position] = (member.role == "voter" and "n%d" or "n%d (" .. member.role .. ")"):format(member.number)
  end
  return table.concat(parts, " ")
end

-- ---- nodes ----

-- Adds the last received snapshot of a node to a durable state, and returns the result. The snapshot replaces the
-- entries that it covers, or the whole log if the log does not match the snapshot.
local function add_snapshot(node, durable)
  local file = node.snapshot
  if not file or file.index <= durable.base then return durable end
  local count = file.index - durable.base
  local holds = durable.cluster == file.cluster and durable.log[count] == file.snapshot_term
  local log = holds and table.move(durable.log, count + 1, #durable.log, 1, {}) or {}
  local state = durable.hard_state
  if state.term < file.snapshot_term then state = { term = file.snapshot_term } end
  return { hard_state = state, log = log, cluster = file.cluster, base = file.index, base_term = file.snapshot_term,
    first = file.first }
end

local function start_core(self, number)
  local node = self.nodes[number]
  local durable = node.durable
  self.starts = self.starts + 1
  node.cluster, node.base, node.first = durable.cluster, durable.base, durable.first
  node.members = members_of(self, node, durable.log)
  local options = { self = number, now = self.now, random = self.starts * 2 + 1, start = self.starts << 32,
    members = node.members, log_base = durable.base, log_base_term = durable.base_term,
    snapshot_index = self.founders and durable.base or self.options.snapshot_index }
  for key, value in pairs(self.options) do
    if options[key] == nil then options[key] = value end
  end
  options.hard_state = durable.hard_state
  options.log = durable.log
  node.core = raft.core(options)
  node.start = options.start
  node.up = true
  node.pending = {} -- incomplete disk writes, oldest first: { number, durable, last index }
  node.held = {} -- messages that wait for the disk
  node.commit = durable.base
  node.synced = 0
  node.deadline = node.core:step({ type = "flush" }).deadline
  node.last_state = node.core:state()
end

-- Adds a disk for a node, and returns the number of this disk. `id` is the number of the node's first disk.
local function add_disk(self, id, founders, log, hard_state)
  local number = #self.nodes + 1
  local node = { number = number, id = id, founders = founders, seen = {} }
  node.durable = { log = log, hard_state = hard_state, base = self.options.log_base or 0,
    base_term = self.options.log_base_term or 0, cluster = self.founders and 0 or 1, first = self.first }
  self.nodes[number] = node
  self.disks[id] = number
  return number
end

--- Creates a cluster.
-- @param options the options of raft.core, and these additional fields:
--   - `nodes`: the number of nodes (default: 3)
--   - `logs`: for each node, the terms of its log entries
--   - `hard_states`: for each node, {term =, voted_for =}
--   - `founders`: the numbers of the nodes that are the founders of the cluster
--   - `clusters`: how many separate clusters the nodes may found (default: 1); exceeding this limit is an error
-- @return the cluster; all nodes are running, and the time is 0
function M.new(options)
  local self = setmetatable({ now = 0, starts = 0, nodes = {}, disks = {}, network = {}, cuts = {}, trace = {},
    leaders = {}, committed = {}, newest = {}, votes = {}, configurations = {}, clusters = {}, options = {} }, Cluster)
  for key, value in pairs(options or {}) do self.options[key] = value end
  local logs, hard_states = self.options.logs or {}, self.options.hard_states or {}
  local count = self.options.nodes or 3
  self.founders = self.options.founders
  self.clusters_max = self.options.clusters or 1
  for _, key in ipairs { "logs", "hard_states", "nodes", "founders", "clusters" } do self.options[key] = nil end
  self.first = { index = 0, list = {} }
  for number = 1, self.founders and 0 or count do self.first.list[number] = { number = number, role = "voter" } end
  local is_founder = {}
  for _, id in ipairs(self.founders or {}) do is_founder[id] = true end
  for number = 1, count do
    local log = logs[number] or {}
    add_disk(self, number, is_founder[number] and self.founders or {}, log,
      hard_states[number] or { term = log[#log] or 0 })
  end
  for _, node in ipairs(self.nodes) do
    for id in pairs(is_founder) do node.seen[id] = { number = id } end
  end
  for number = 1, count do start_core(self, number) end
  return self
end

function Cluster:state(number) return self.nodes[number].core:state() end

--- Returns the terms of a node's log entries.
function Cluster:log(number) return self.nodes[number].core:log() end

-- ---- invariants ----

-- Checks that no term has two leaders, and that a new leader has the newest committed entry. Founders are not checked
-- before their log has a second entry, because their cluster does not exist until then.
local function check_leader(self, number, before, after)
  if after.role ~= "leader" or not after.founded then return end
  local key = after.cluster .. "/" .. after.term
  local other = self.leaders[key]
  if other and other ~= number then
    error(("two leaders of term %d: n%d and n%d"):format(after.term, other, number), 0)
  end
  self.leaders[key] = number
  if before.role == "leader" and before.founded then return end
  if not self.newest[after.cluster] and #self.clusters >= self.clusters_max then
    error(("n%d founds another cluster, expected at most %d"):format(number, self.clusters_max), 0)
  end
  local newest = self.newest[after.cluster]
  local node = self.nodes[number]
  if not newest or after.term <= newest.leader_term or newest.index <= node.base then return end
  if node.core:term_at(newest.index) ~= newest.term then
    error(("leader n%d lacks the committed entry at index %d of term %d"):format(number, newest.index, newest.term), 0)
  end
end

-- Returns whether the entry is on a disk. For a lost disk, checks the state just before the loss.
local function is_durable(self, number, cluster, index, term)
  local disk = self.nodes[number].durable
  return disk.cluster == cluster and (index <= disk.base or disk.log[index - disk.base] == term)
end

local function check_holders(self, number, state)
  local node = self.nodes[number]
  local voters, holders, index = 0, 0, state.commit_index
  for _, member in ipairs(node.members.list) do
    if member.role == "voter" then
      voters = voters + 1
      local holds = is_durable(self, member.number, node.cluster, index, node.core:term_at(index))
      holders = holders + (holds and 1 or 0)
    end
  end
  if holders * 2 <= voters then
    error(("leader n%d commits index %d, which only %d of %d voters have on disk"):format(number, index, holders,
      voters), 0)
  end
end

local function voters_of(list)
  local voters = {}
  for _, member in ipairs(list) do voters[member.number] = member.role == "voter" or nil end
  return voters
end

local function check_change(self, cluster, index, term)
  local found = (self.configurations[cluster] or {})[entry_key(index, term)]
  if not found then return end
  local before, after, differences = self.newest[cluster].members, voters_of(found.list), 0
  for number in pairs(before or after) do differences = differences + (after[number] and 0 or 1) end
  for number in pairs(after) do differences = differences + ((before or after)[number] and 0 or 1) end
  if differences > 1 then
    error(("the entry at index %d changes the votes of %d disks, expected at most 1"):format(index, differences), 0)
  end
  self.newest[cluster].members, self.newest[cluster].members_index = after, index
end

local function check_commit(self, number, output, state)
  local node = self.nodes[number]
  if output.commit_index == 0 then return end
  if math.ult(output.commit_index, node.commit) then error(("n%d: its commit index decreases"):format(number), 0) end
  if output.commit_index == node.commit then return end
  if not self.newest[node.cluster] then
    self.newest[node.cluster] = { leader_term = 0 }
    self.clusters[#self.clusters + 1] = node.cluster
    if #self.clusters > self.clusters_max then
      error(("n%d commits an entry of cluster %d, expected at most %d clusters"):format(number, #self.clusters,
        self.clusters_max), 0)
    end
  end
  local committed = self.committed[node.cluster] or {}
  self.committed[node.cluster] = committed
  local newest = self.newest[node.cluster]
  if node.base > node.commit then node.commit = node.base - 1 end -- the snapshot covers the earlier entries
  for offset = 1, output.commit_index - node.commit do -- uses offsets, because an index can exceed a Lua integer
    local index = node.commit + offset
    local term = node.core:term_at(index)
    if committed[index] == nil then
      committed[index] = term
      check_change(self, node.cluster, index, term)
      newest.index, newest.term = index, term
    end
    if committed[index] ~= term then
      error(("n%d commits an entry of term %s at index %d, but the committed entry there has term %d"):format(
        number, tostring(term), index, committed[index]), 0)
    end
  end
  node.commit = output.commit_index
  if state.role ~= "leader" then return end
  newest.leader_term = math.max(newest.leader_term, state.term)
  check_holders(self, number, state)
end

-- Checks that a disk votes for one candidate per term. Called when the message with the vote is sent.
local function check_vote(self, message)
  local candidate = message.type == "vote" and message.from or message.granted and message.to
  if message.pre or not candidate then return end
  local key = message.from .. "/" .. message.term
  if (self.votes[key] or candidate) ~= candidate then
    error(("n%d votes for n%d and n%d in term %d"):format(message.from, self.votes[key], candidate, message.term), 0)
  end
  self.votes[key] = candidate
end

local function check_append_only(number, before, after, output)
  local leads = before.role == "leader" and after.role == "leader" and before.term == after.term
  if leads and output.truncate_from then error(("leader n%d truncated its log"):format(number), 0) end
end

-- ---- effects of a step ----

local function note_state(self, number, before, after)
  if before.role ~= after.role or before.term ~= after.term then
    self:note("  n%d is %s of term %d", number, after.role, after.term)
  end
  if before.commit_index ~= after.commit_index then self:note("  n%d commit %d", number, after.commit_index) end
  if before.confirmed_round ~= after.confirmed_round and after.confirmed_round > before.confirmed_round then
    self:note("  n%d round %d is confirmed", number, after.confirmed_round)
  end
end

local function note_disk(self, number, output)
  if output.sync == 0 then return end
  local parts = {}
  if output.truncate_from then parts[#parts + 1] = ("truncate from %d"):format(output.truncate_from) end
  if output.append then
    local first, last = output.append.index, output.append.index + output.append.count - 1
    parts[#parts + 1] = ("append %d..%d"):format(first, last)
  end
  if output.hard_state then
    local state = output.hard_state
    local vote = state.voted_for and "n" .. state.voted_for or "nobody"
    parts[#parts + 1] = ("term %d, vote %s"):format(state.term, vote)
  end
  self:note("  n%d disk write %d: %s", number, output.sync, table.concat(parts, "; "))
end

local function cut_key(from, to) return from .. ">" .. to end

local function post(self, message)
  check_vote(self, message)
  local note = message.after_sync > 0 and (" (after disk write %d)"):format(message.after_sync) or ""
  if self.cuts[cut_key(message.from, message.to)] then
    self:note("  %s%s, lost", text_of(message), note)
    return
  end
  self:note("  %s%s", text_of(message), note)
  self.network[#self.network + 1] = message
end

local function send(self, number, message)
  local node = self.nodes[number]
  if message.after_sync > node.synced then
    node.held[#node.held + 1] = message
    self:note("  %s, waits for disk write %d", text_of(message), message.after_sync)
  else
    post(self, message)
  end
end

-- Passes the current configuration to the core of a node. The owner of a core must report every configuration change.
local function update_members(self, node, random)
  if not self.founders and not next(self.configurations) then return end
  local old, new = node.members, members_of(self, node, node.core:log())
  if old.cluster == new.cluster and old.founded == new.founded and old.index == new.index and
    text_of_members(old) == text_of_members(new) then
    return
  end
  node.members = new
  local output = node.core:step { type = "members", members = new, now = self.now, random = random }
  if output.sync > 0 or #output.messages > 0 then
    error("expected the core to write and send nothing when it gets a configuration", 0)
  end
  node.deadline = output.deadline
  if text_of_members(old) ~= text_of_members(new) then
    self:note("  n%d members: %s", node.number, text_of_members(new))
  end
end

-- Updates a node's cluster number and the table of configurations after a change of the node's log.
local function log_changed(self, node, event, output)
  local append = output.append
  if output.truncate_from == 1 then node.cluster = 0 end
  if output.install == "reset" then
    node.base, node.cluster = event.index, event.cluster
    node.first = event.first
  end
  if append and append.source == "founding" then
    self.foundings = (self.foundings or 0) + 1
    node.cluster = self.foundings
    set_configuration(self, node, 1, append.term, node.members.list)
  elseif append and append.index == 1 and append.source == "received" then
    node.cluster = event.message.cluster
  elseif append and event.type == "change" then
    set_configuration(self, node, append.index, append.term, event.members.list)
  end
end

local complete_oldest

local function step(self, number, event, text)
  local node = self.nodes[number]
  if not node.up then error(("n%d is down"):format(number), 3) end
  self:note("%s", text)
  event.now = self.now
  event.random = event.random or (self.random and self.random(number)) or NO_RANDOM
  local before = node.last_state
  local output = node.core:step(event)
  node.deadline = output.deadline
  if output.truncate_from or output.append or output.install then
    log_changed(self, node, event, output)
    update_members(self, node, event.random)
  end
  local after = node.core:state()
  node.last_state = after
  if output.vote == "granted" then
    self:note("  n%d grants the request", number)
  elseif output.vote then
    self:note("  n%d refuses the request: %s", number, output.vote)
  end
  note_state(self, number, before, after)
  note_disk(self, number, output)
  if output.sync > 0 then
    local durable = { hard_state = { term = after.term, voted_for = after.voted_for }, log = node.core:log(),
      cluster = node.cluster, base = node.base, first = node.first,
      base_term = node.base > 0 and node.core:term_at(node.base) or 0 }
    node.pending[#node.pending + 1] = { number = output.sync, durable = durable, last = after.last_index }
  end
  for _, message in ipairs(output.messages) do send(self, number, message) end
  check_leader(self, number, before, after)
  check_commit(self, number, output, after)
  check_append_only(number, before, after, output)
  while not node.slow and #node.pending > 0 do complete_oldest(self, number) end
  return output
end

complete_oldest = function(self, number)
  local node = self.nodes[number]
  local work = table.remove(node.pending, 1)
  node.synced = work.number
  node.durable = add_snapshot(node, work.durable)
  step(self, number, { type = "synced", sync = work.number, index = work.last },
    ("n%d disk write %d is done"):format(number, work.number))
  local waiting = node.held
  node.held = {}
  for _, message in ipairs(waiting) do
    if message.after_sync <= node.synced then
      message.after_sync = 0
      post(self, message)
    else
      node.held[#node.held + 1] = message
    end
  end
end

-- ---- events ----

--- Passes an event { type =, ... } to the core of a node. Returns the output.
function Cluster:step(number, event)
  return step(self, number, event, ("n%d %s"):format(number, event.type))
end

--- Ends a turn of a node. At the end of its turn, a leader sends AppendEntries.
function Cluster:flush(number)
  local lines = #self.trace
  local output = step(self, number, { type = "flush" }, ("n%d ends its turn"):format(number))
  if #self.trace == lines + 1 then self.trace[#self.trace] = nil end -- omits a turn in which the node sent nothing
  return output
end

--- Advances the clock to the deadline of a node, or by `ms`, and passes the timeout event to the node. Also ends the
-- turn of a leader.
function Cluster:timeout(number, ms)
  self.now = math.max(self.now, ms and self.now + ms or self.nodes[number].deadline)
  local output = step(self, number, { type = "timeout" }, ("n%d times out at %d"):format(number, self.now))
  if self.nodes[number].core:state().role == "leader" then self:flush(number) end
  return output
end

function Cluster:advance(ms) self.now = self.now + ms end

--- Proposes `count` entries and ends the turn. Returns the output of the proposal.
function Cluster:propose(number, count)
  count = count or 1
  local output = step(self, number, { type = "propose", count = count },
    ("n%d proposes %d entries"):format(number, count))
  self:flush(number)
  return output
end

--- Begins a read and ends the turn. Returns the output of the read.
function Cluster:read(number)
  local output = step(self, number, { type = "read" }, ("n%d begins a read"):format(number))
  self:flush(number)
  return output
end

--- Transfers leadership and ends the turn.
function Cluster:transfer(number, to)
  local text = ("n%d transfers its leadership to n%d"):format(number, to)
  local output = step(self, number, { type = "transfer", peer = to }, text)
  self:flush(number)
  return output
end

-- ---- members and disks ----

--- Appends an entry that changes the configuration, and ends the turn. `changes` maps a disk number to its new role;
-- `false` removes the member. Returns whether the core accepted the change.
function Cluster:change(number, changes)
  local list, parts = {}, {}
  for _, member in ipairs(self.nodes[number].members.list) do
    if changes[member.number] == nil then list[#list + 1] = member end
  end
  for other, role in pairs(changes) do
    if role then list[#list + 1] = { number = other, role = role } end
    parts[#parts + 1] = ("n%d %s"):format(other, role or "removed")
  end
  table.sort(list, function(a, b) return a.number < b.number end)
  table.sort(parts)
  local members <const> = { cluster = self.nodes[number].cluster, list = list }
  local output = step(self, number, { type = "change", members = members },
    ("n%d changes members: %s"):format(number, table.concat(parts, ", ")))
  self:flush(number)
  return output.accepted
end

--- Replaces the disk of a node with an empty one. The other nodes do not know the new disk yet. `founders` replaces the
-- node's list of founders. Returns the number of the new disk.
function Cluster:lose(number, founders)
  local old = self.nodes[number]
  old.up, old.lost = false, true
  local new = add_disk(self, old.id, founders or old.founders, {}, { term = 0 })
  self:note("the disk of n%d is lost; the node continues with an empty disk, as n%d", number, new)
  start_core(self, new)
  for _, current in pairs(self.disks) do self:meet(new, current) end
  return new
end

--- Returns whether the cluster can tolerate the loss of a node's disk now. The loss is tolerable if a majority of the
-- voters keep their disks, both in the newest committed configuration and in all later ones. Before the cluster is
-- founded, the founders count as its voters. `id` is the number of the node's first disk.
function Cluster:tolerates_loss(id)
  local function keeps_majority(list)
    local voters, lost = 0, 0
    for _, member in ipairs(list) do
      if member.role == "voter" then
        local node = self.nodes[member.number]
        voters = voters + 1
        if node.lost or node.id == id then lost = lost + 1 end
      end
    end
    return lost * 2 < voters
  end
  local cluster = self.clusters[1]
  if not cluster then return (#self.nodes - #self.disks + 1) * 2 < #self.founders end
  for _, configuration in pairs(self.configurations[cluster]) do
    local is_old <const> = configuration.index < self.newest[cluster].members_index
    if not is_old and not keeps_majority(configuration.list) then return false end
  end
  return true
end

--- Informs the node with disk `number` that another node now uses the disk `other`. The informed node also learns
-- which cluster `other` belongs to.
function Cluster:meet(number, other)
  local node, from = self.nodes[number], self.nodes[other]
  node.seen[from.id] = { number = other, cluster = from.members.founded and from.cluster or nil }
  if node.up and not node.members.founded then
    update_members(self, node, self.random and self.random(number) or NO_RANDOM)
    node.last_state = node.core:state()
  end
end

--- Makes a leader change the configuration if necessary. Returns whether the leader made one of these changes:
-- - It takes back a change that it cannot commit.
-- - It replaces a member whose node uses a new disk.
-- - It promotes an up-to-date learner to voter.
function Cluster:maintain(number)
  local node = self.nodes[number]
  local state = node.core:state()
  if state.role ~= "leader" or not state.founded then return false end
  if state.take_back then
    for other in pairs(state.peers) do state.take_back[other] = state.take_back[other] or false end
    return self:change(number, state.take_back)
  end
  for _, member in ipairs(node.members.list) do
    local seen, peer = node.seen[self.nodes[member.number].id], state.peers[member.number]
    if member.number ~= number and seen and seen.number ~= member.number then
      if not seen.cluster or seen.cluster == node.cluster then
        local role = member.role == "voter" and "learner" or member.role
        return self:change(number, { [member.number] = false, [seen.number] = role })
      end
    elseif member.number ~= number and member.role == "learner" and self.nodes[member.number].up and
      peer.match_index >= state.commit_index then
      return self:change(number, { [member.number] = "voter" })
    end
  end
  return false
end

--- Removes all committed entries from a node's log, as a snapshot does.
function Cluster:compact(number)
  self:fast_disk(number)
  local node = self.nodes[number]
  local index <const> = node.core:state().commit_index
  if index <= node.base then return end
  local members = node.members
  if members.index > index then
    local log = node.core:log()
    members = members_of(self, node, table.move(log, 1, index - node.base, 1, {}))
  end
  node.core:truncate_prefix(index)
  node.base, node.first = index, { index = members.index, list = members.list }
  node.durable.base, node.durable.first, node.durable.log = index, node.first, node.core:log()
  node.durable.base_term = node.core:term_at(index)
  self:note("n%d takes a snapshot up to %d", number, index)
end

--- Makes a leader send its snapshot to all members that need a snapshot.
function Cluster:send_snapshots(number)
  local node = self.nodes[number]
  local state = node.core:state()
  if state.role ~= "leader" then return end
  for peer, progress in pairs(state.peers) do
    if progress.state == "snapshot" then
      post(self, { type = "install", from = number, to = peer, term = state.term, cluster = node.cluster,
        start = node.start, after_sync = 0, index = node.base, snapshot_term = node.core:term_at(node.base), offset = 0,
        done = true, first = node.first })
    end
  end
end

-- Stores a received snapshot, passes it to the core and replies to the leader, as the owner of a core does.
local function install_snapshot(self, message)
  local number = message.to
  local node = self.nodes[number]
  if message.index > node.base then node.snapshot = message end
  node.durable = add_snapshot(node, node.durable)
  step(self, number, { type = "snapshot", index = message.index, term = message.snapshot_term,
    cluster = message.cluster, first = message.first }, ("n%d has a snapshot up to %d"):format(number, message.index))
  local state = self:state(number)
  send(self, number, { type = "install_reply", from = number, to = message.from, term = state.term,
    cluster = state.founded and state.cluster or 0, start = node.start,
    after_sync = node.slow and state.synced + #node.pending or 0, index = message.index,
    snapshot_term = message.snapshot_term, offset = 0, done = state.commit_index >= message.index })
end

-- ---- messages ----

local function matches(message, filter)
  for key, value in pairs(filter or {}) do
    if message[key] ~= value then return false end
  end
  return true
end

local function find(self, filter)
  for position, message in ipairs(self.network) do
    if matches(message, filter) then return position end
  end
  return nil
end

local absent <const> = {
  append = { prev_index = 0, prev_term = 0, commit_index = 0, round = 0, terms = {} },
  append_reply = { success = false, match_index = 0, received_index = 0, prev_index = 0, conflict_index = 0,
    conflict_term = 0, round = 0 },
  vote = { last_index = 0, last_term = 0 },
  vote_reply = { vote_term = 0 },
  timeout_now = {},
  install = { offset = 0 },
  install_reply = { offset = 0 },
}

--- Delivers a message that the spec has created, or delivers an earlier message again. Fields that the message lacks
-- get the default values in `absent`. Returns the output of the core.
function Cluster:give(message)
  for field, value in pairs(absent[message.type]) do
    if message[field] == nil then message[field] = value end
  end
  message.cluster = message.cluster or 1
  message.start = message.start or self.nodes[message.from].start
  local number = message.to
  local output = step(self, number, { type = "message", message = message }, text_of(message) .. " arrives")
  if output.install == "take" then install_snapshot(self, message) end
  if self.nodes[number].core:state().role == "leader" then self:flush(number) end
  return output
end

--- Delivers the first message in flight that has these fields. If `filter` is a number, delivers the message at this
-- index of c.network. Returns the message, or nil if there is none.
function Cluster:deliver_one(filter)
  local position = math.type(filter) and filter or find(self, filter)
  if not position then return nil end
  local message = table.remove(self.network, position)
  if self.nodes[message.to].up then
    self:give(message)
  else
    self:note("%s, lost: the receiver is down", text_of(message))
  end
  return message
end

--- Makes a node the leader, but does not deliver the messages that it sends as leader. Returns the node's state.
function Cluster:take_office(number)
  self:advance(1000)
  self:timeout(number, 0)
  self:deliver { type = "vote" }
  self:deliver { type = "vote_reply" }
  self:deliver { type = "vote" }
  self:deliver { type = "vote_reply" }
  return self:state(number)
end

--- Makes a node campaign. Only `voters` get its vote requests. Returns the node's role after the election.
function Cluster:campaign(number, voters)
  self:advance(1000)
  self:timeout(number, 0)
  for _, pre in ipairs { true, false } do
    for _, voter in ipairs(voters) do self:deliver { type = "vote", from = number, to = voter, pre = pre } end
    self:drop { type = "vote", from = number }
    self:deliver { type = "vote_reply", to = number, pre = pre }
  end
  return self:state(number).role
end

--- Delivers AppendEntries and their replies between the leader `number` and the node `to`, until none is in flight.
function Cluster:replicate(number, to)
  repeat
    local sent = self:deliver { type = "append", from = number, to = to }
    local answered = self:deliver { type = "append_reply", from = to, to = number }
  until sent + answered == 0
end

--- Delivers messages with these fields until none is in flight, including messages that are sent during the call.
-- Returns the number of delivered messages.
function Cluster:deliver(filter)
  local count = 0
  while self:deliver_one(filter) do
    count = count + 1
    if count > 10000 then error("the nodes still send messages after 10000 deliveries", 2) end
  end
  return count
end

--- Removes the messages with these fields from the network and returns them. `give` can deliver them later.
function Cluster:take(filter)
  local taken = {}
  local position = find(self, filter)
  while position do
    taken[#taken + 1] = table.remove(self.network, position)
    position = find(self, filter)
  end
  return taken
end

--- Drops the messages in flight that have these fields. Returns the number of dropped messages.
function Cluster:drop(filter)
  local lost = self:take(filter)
  for _, message in ipairs(lost) do self:note("%s, lost", text_of(message)) end
  return #lost
end

--- Cuts the link in one direction. Messages that are sent from now on are lost.
function Cluster:cut(from, to) self.cuts[cut_key(from, to)] = true end

--- Cuts all links of a node, in both directions.
function Cluster:isolate(number)
  for other = 1, #self.nodes do
    self:cut(number, other)
    self:cut(other, number)
  end
end

--- Drops all messages until the leader `number` steps down.
function Cluster:lose_contact(number)
  for _ = 1, 1000 do
    if self:state(number).role ~= "leader" then return end
    self:timeout(number)
    self:drop()
  end
  error(("n%d does not step down"):format(number), 2)
end

function Cluster:heal() self.cuts = {} end

--- From now on, each disk write of the node waits for a call of `sync`.
function Cluster:slow_disk(number) self.nodes[number].slow = true end

--- Completes all disk writes of a node. From now on, its disk writes complete at once.
function Cluster:fast_disk(number)
  self.nodes[number].slow = false
  while #self.nodes[number].pending > 0 do complete_oldest(self, number) end
end

--- Completes the oldest disk write of a node; raises an error if there is none.
function Cluster:sync(number)
  if #self.nodes[number].pending == 0 then error(("n%d has no incomplete disk write"):format(number), 2) end
  complete_oldest(self, number)
end

--- Stops a node. Its incomplete disk writes are lost, and so are the messages that wait for these writes.
function Cluster:crash(number)
  self:note("n%d crashes", number)
  self.nodes[number].up = false
end

function Cluster:restart(number)
  self:note("n%d starts", number)
  start_core(self, number)
end

--- Makes a node the leader of a new term: only this node times out, and all messages are delivered, including the first
-- heartbeat. A node with a lower term than the others needs a second timeout. Returns the term.
function Cluster:elect(number)
  for _ = 1, 2 do
    self:advance(1000)
    self:timeout(number, 0)
    self:deliver()
    if self:state(number).role == "leader" then
      self:heartbeat(number)
      return self:state(number).term
    end
  end
  error(("n%d is %s, not leader\n%s"):format(number, self:state(number).role, self:text()), 2)
end

--- Makes the leader send its next heartbeat, and delivers all messages, so that all nodes learn the commit index.
function Cluster:heartbeat(number)
  self:timeout(number)
  self:deliver()
end

-- Passes a timeout to the node with the next deadline, and delivers all messages. If the deadline is after `stop`, does
-- nothing and returns false.
local function run_next(self, stop)
  local next_node
  for number, node in ipairs(self.nodes) do
    local first = not next_node or math.ult(node.deadline, self.nodes[next_node].deadline)
    if node.up and first then next_node = number end
  end
  if not math.ult(self.nodes[next_node].deadline, stop + 1) then return false end
  self:timeout(next_node)
  self:deliver()
  return true
end

--- Runs for `ms` without faults: nodes time out at their deadlines, and messages are delivered at once.
function Cluster:run(ms)
  local stop = self.now + ms
  while run_next(self, stop) do end
  self.now = stop
end

--- Like `run`, but the nodes also learn each other's current disks, and leaders send snapshots and maintain the
-- configuration.
function Cluster:settle(ms)
  local stop = self.now + ms
  self.random = self.random or function(number) return number * 60 end
  repeat
    for number, node in ipairs(self.nodes) do
      for _, current in pairs(node.up and self.disks or {}) do self:meet(number, current) end
      if node.up then
        self:send_snapshots(number)
        self:maintain(number)
      end
    end
    self:deliver()
  until not run_next(self, stop)
  self.now = stop
end

return M
