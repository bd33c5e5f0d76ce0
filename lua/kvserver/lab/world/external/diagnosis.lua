--- Decides whether the end of a run in the world "external" can be blamed on the server, or credited to it.
--
-- A failure has a kind (kvserver.world.failure), and the world knows what it could not do or see. The table DOUBTS
-- combines the two. No verdict depends on the wording of a message.
local misfits = require "kvserver.world.external.misfits"
local texts = require "kvserver.base.texts"

local M = {}

local STALL_MS_MAX <const> = 2000
local LOST_MAX <const> = 10 -- on a busy machine, a sender that waits for a reply is sometimes gone, too
local LOSSY_STALLS_MAX <const> = 3
local ADVERTISE <const> = "nodes must use only the addresses of node.peers, and a node that tells others its own "
  .. "address must tell them `address`, not `host` and `port`"
local SYNC <const> = "before a server acknowledges a write, it must sync the file (fsync), and its folder if the file "
  .. "is new or renamed; a sync that fails with EINTR must be repeated"

-- ---- what the world could not do or see: each function returns this as a sentence, or nil ----

-- Another program may have the port, and answer in the place of a node. Then even the history proves nothing.
local function missing_relay(world)
  return world.relays.failure
end

local function trouble(world)
  return world.trouble or world.relays.trouble
end

local function bypass(world)
  local found <const> = world.relays.has_cut and world.bypass.found
  return found and ("%s past the relays, where no cut has an effect; %s"):format(found, ADVERTISE)
end

-- Without any sign of a link, the nodes may be separate stores. Then even their history proves nothing.
local function no_link(world)
  if not world.relays.has_cut or world.relays.is_used or world.bypass.found then return nil end
  return "no node has connected to an `address` in node.peers, so no link could be cut; check the field `command`"
end

local function lost_messages(world)
  if world.relays.lost_count == 0 then return nil end
  return ("a cut has stopped messages whose links may have been healthy (%d), because their senders had already closed "
    .. "their sockets; let a node wait for a reply, or keep its sockets, or use a less busy machine")
    :format(world.relays.lost_count)
end

-- While the relays stand still, even a sender that waits for a reply times out, and closes its socket. Such losses are
-- part of the stall, and a few short stalls excuse no missed time limit. Any other loss does, however rare it is: a
-- server may keep the sockets of its many heartbeats, and close those of its few votes.
local function losses_beyond_stalls(world)
  local relays <const> = world.relays
  local are_of_stalls <const> = relays.stall_losses.count == relays.lost_count
    and relays.stall_losses.stalls_count <= LOSSY_STALLS_MAX
  local are_exceptions <const> = 2 * relays.lost_count < relays.stopped_count
  if are_of_stalls and are_exceptions then return nil end
  return lost_messages(world)
end

local function many_lost_messages(world)
  return world.relays.lost_count > LOST_MAX and lost_messages(world) or nil
end

local function late_port(world)
  local id <const> = world.relays.late_node
  return id and ("%s has opened a port only after its relay had reset a connection to it. A real network would have "
    .. "refused this connection; let the node open its ports at its start, or let its peers retry a reset"):format(id)
end

local function closed_port(world)
  for _, id in ipairs(world.ids) do
    if (world.programs[id] or {}).is_starting then
      return id .. " has not opened its port since its start; it may be waiting for other nodes"
    end
  end
  return nil
end

local function hidden_status(world, failure)
  local id <const> = world.statuses:hidden_at(failure.at_ms)
  return id and id .. " serves, but has not answered the request for its status"
end

local function stall(world)
  local ms <const> = world.relays:longest_stall_ms()
  if ms <= STALL_MS_MAX then return nil end
  return ("kvserver itself stood still for %s, and with it the links between the nodes; the machine is too busy, or "
    .. "the scenario blocks"):format(texts.duration(ms))
end

local function lost_files(world)
  return world.disks.lost_track
end

local function interrupted_sync(world)
  return world.disks.interruption
end

local function idle_cut(world)
  return world.disks:idle_cut()
end

local function slow_copies(world)
  return world.disks:slow_copies()
end

local function no_retry()
  return "a write with an unknown outcome cannot be retried, because the server does not deduplicate"
end

-- A doubt, and the ends that it makes undecided: a pass, or a failure of some kind. The first one that fits is shown.
local DOUBTS <const> = {
  { missing_relay,      pass = true, late = true, asserted = true, cut_off = true, proven = true, unretried = true },
  { bypass,             pass = true, late = true, asserted = true, cut_off = true },
  { no_link,            pass = true, late = true, asserted = true, cut_off = true, proven = true, unretried = true },
  { lost_files,         pass = true, late = true, asserted = true, cut_off = true, proven = true, unretried = true },
  { interrupted_sync,                late = true, asserted = true,                 proven = true },
  { trouble,            pass = true, late = true, asserted = true, cut_off = true },
  { many_lost_messages, pass = true },
  { idle_cut,           pass = true },
  { closed_port,        pass = true },
  { slow_copies,                     late = true, asserted = true },
  { lost_messages,                                asserted = true },
  { losses_beyond_stalls,            late = true },
  { late_port,                       late = true, asserted = true },
  { hidden_status,                   late = true, asserted = true },
  { stall,                           late = true },
  { no_retry,                                                                                    unretried = true },
}

--- Returns why the end of a run is undecided, or nil.
-- @param world
-- @tparam[opt] table failure `kind`, and `at_ms` for the end of a wait; nil for a pass
-- @treturn ?string
function M.doubt(world, failure)
  for _, row in ipairs(DOUBTS) do
    local text <const> = row[failure and failure.kind or "pass"] and row[1](world, failure)
    if text then return text end
  end
  return nil
end

-- Returns what else a user should know about a failure, each on a line of its own.
local function remarks(world, kind)
  local lines <const>, has_restarted = { "" }, false
  local lacks_answer <const> = kind == "late" or kind == "unretried"
  for _, id in ipairs(world.ids) do
    has_restarted = has_restarted or world.starts[id] > 1
    local last_error <const> = lacks_answer and world.requests_of_server.errors[id]
    lines[#lines + 1] = last_error and ("the last error of %s: %s"):format(id, last_error) or nil
  end
  if world.ids[2] and not world.relays.is_used then
    lines[#lines + 1] = "no node has used an address of node.peers; check that the field `command` passes them on"
  end
  if world.bypass.found and not world.relays.has_cut then
    lines[#lines + 1] = ("%s past the relays; %s"):format(world.bypass.found, ADVERTISE)
  end
  lines[#lines + 1] = closed_port(world)
  local losses <const> = world.disks:losses()
  lines[#lines + 1] = losses
  lines[#lines + 1] = losses and kind == "proven" and SYNC or nil
  if has_restarted and not (losses or world.disks.lost_track) then
    lines[#lines + 1] = "a node was restarted; if the server keeps its data only in memory, set `memory = true` in its "
      .. "description"
  end
  local may_be_stale <const> = world.server.reads ~= "stale" and world.has_read and not losses
  if may_be_stale and (kind == "proven" or kind == "asserted") then
    lines[#lines + 1] = 'if the reads of the server are meant to be stale, set `reads = "stale"` in its description'
  end
  return table.concat(lines, "\n")
end

--- Revises the result of a run that has failed.
-- @param world
-- @tparam table result its fields verdict, why, rule and is_misfit can change (see kvserver.scenario.run.execution)
-- @tparam table failure see `doubt`
function M.review(world, result, failure)
  if world.relays.failure then
    local ending <const> = result.why == world.relays.failure and "" or "\nthe run ended with: " .. result.why
    result.verdict, result.why = "undecided", world.relays.failure .. texts.terminal(ending, true)
    return
  end
  local misfit <const> = world.misfit or misfits.at_start(world)
  if misfit then
    result.why, result.is_misfit, result.rule = misfit, true, nil
    return
  end
  result.why = texts.terminal(result.why, true) .. remarks(world, failure.kind)
  local doubt <const> = M.doubt(world, failure)
  if doubt then result.verdict, result.why = "undecided", ("%s\nthe run ended with: %s"):format(doubt, result.why) end
end

return M
