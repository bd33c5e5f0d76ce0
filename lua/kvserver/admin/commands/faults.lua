--- The admin commands that inject faults into a node (see kvserver.admin.commands).
local bindings = require "kvserver.base.bindings"
local common = require "kvserver.admin.commands.common"
local signature = require "kvserver.base.signature"
local uv = require "luv"
local values = require "kvserver.base.values"

local optional <const>, required <const>, with <const> = signature.optional, signature.required, signature.options
local FOR <const> = common.FOR

local PEER <const> = required("peer", "string")
-- Default duration (`for_`) of a fault that a console injects. Faults from other programs have no default time limit.
local FAULT_MS <const> = 60000
local FAULT_COLUMNS <const> = { "fault", "for_ms" }
local ENDS <const> = "The option for_ sets how long the fault lasts (default: one minute). fault.heal() ends "
  .. "the fault earlier."
local NO_HTTP <const> = "a client on the network must not be able to break a node"

local function use_fault(context, name, for_ms, begin, undo)
  begin()
  for_ms = for_ms or context.connection.console and FAULT_MS or nil
  context:keep(name, for_ms, undo)
  return { fault = name, for_ms = for_ms }
end

return {
  {
    name = "fault.link", writes = true, faults = true, completes = "node",
    takes = { PEER, with(bindings.LINK_FAULTS, FOR) },
    summary = "Delays, drops, duplicates or reorders the messages from this node to another member",
    help = "drop, dup and reorder are probabilities from 0 to 1. " .. ENDS,
    returns = "a record with the fault and its duration",
    example = "fault.link('n2', { cut = true, for_ = '1s' })",
    columns = FAULT_COLUMNS,
    on_node = function(context, peer, how)
      local state <const>, for_ms = common.take_duration(how)
      local node <const> = context.node
      return use_fault(context, "fault.link " .. tostring(peer), for_ms, function() node:fault_link(peer, state) end,
        function() node:fault_link(peer) end)
    end,
    no_http = NO_HTTP,
  },
  {
    name = "fault.drop_next", writes = true, faults = true, completes = "node",
    takes = {
      PEER, optional("type", { choices = bindings.MESSAGE_TYPES }), optional("count", "count"),
      with(bindings.DROP_OPTIONS, FOR),
    },
    summary = "Drops the next messages from this node to another member",
    help = "type: append, vote_reply, install, ..., or any (default). count: the number of messages (default: 1). "
      .. "It replaces the count of an earlier call; with add = true, the counts add up. " .. ENDS,
    returns = "a record with the fault and its duration",
    example = "fault.drop_next('n2', 'append', 1, { for_ = '1s' })",
    columns = FAULT_COLUMNS,
    on_node = function(context, peer, kind, count, how)
      local options <const>, for_ms = common.take_duration(how)
      local node <const> = context.node
      return use_fault(context, ("fault.drop_next %s %s"):format(tostring(peer), tostring(kind or "any")), for_ms,
        function() node:fault_drop_next(peer, kind, count, options) end,
        function() node:fault_drop_next(peer, kind, 0) end)
    end,
    no_http = NO_HTTP,
  },
  {
    name = "fault.hold", writes = true, faults = true, completes = "node",
    takes = { PEER, with(FOR) },
    summary = "Holds back the messages from this node to another member",
    help = ENDS,
    returns = "a record with the fault and its duration",
    example = "fault.hold('n2', { for_ = '1s' })",
    columns = FAULT_COLUMNS,
    on_node = function(context, peer, how)
      local _, for_ms <const> = common.take_duration(how)
      local node <const> = context.node
      return use_fault(context, "fault.hold " .. tostring(peer), for_ms, function() node:fault_hold(peer) end,
        function() node:fault_release(peer) end)
    end,
    no_http = NO_HTTP,
  },
  {
    name = "fault.release", writes = true, faults = true, completes = "node",
    takes = { PEER },
    summary = "Delivers the messages that fault.hold held back",
    help = "",
    returns = "true",
    example = "fault.release('n2')",
    on_node = function(context, peer)
      context.node:fault_release(peer)
      return true
    end,
    no_http = NO_HTTP,
  },
  {
    name = "fault.disk", writes = true, faults = true,
    takes = { required("options", with(bindings.DISK_FAULTS, FOR).kind) },
    summary = "Makes the disk of this node full, slow or faulty",
    help = "slow_ms: the delay of each sync. fail_sync: the syncs fail, so the node exits. torn_next: a part of the "
      .. "last write survives fault.lose_power(). " .. ENDS,
    returns = "a record with the fault and its duration",
    example = "fault.disk { slow_ms = 1, for_ = '1s' }",
    columns = FAULT_COLUMNS,
    on_node = function(context, how)
      local state <const>, for_ms = common.take_duration(how)
      local node <const> = context.node
      return use_fault(context, "fault.disk", for_ms, function() node:fault_disk(state) end,
        function() node:fault_disk {} end)
    end,
    no_http = NO_HTTP,
  },
  {
    name = "fault.get", faults = true,
    takes = {},
    summary = "Shows the faults of this node, and how often each took effect",
    help = "",
    returns = "a record",
    example = "fault.get()",
    on_node = function(context) return context.node:faults() end,
    no_http = NO_HTTP,
  },
  {
    name = "fault.heal", writes = true, faults = true,
    takes = {},
    summary = "Ends all faults now",
    help = "",
    returns = "the number of faults that were active",
    example = "fault.heal()",
    on_node = function(context)
      local count = 0
      for _, name in ipairs(values.sorted_keys(context.temporary)) do
        if name:find "^fault%." and context:finish(name) then count = count + 1 end
      end
      return count
    end,
    no_http = NO_HTTP,
  },
  {
    name = "fault.lose_power", writes = true, faults = true,
    takes = {},
    summary = "Simulates a power cut of this node",
    help = "All changes that were not synced to disk are undone, and the process kills itself.",
    returns = "never",
    example = "fault.lose_power()",
    -- Undoes the writes that were not synced, and kills the process in the same step, so that no client gets a response
    -- that depends on an undone write.
    on_node = function(context)
      local ok <const>, _, why = context.node:fault_lose()
      if not ok then error(why, 0) end
      uv.kill(uv.os_getpid(), "sigkill")
    end,
    no_http = NO_HTTP,
  },
}
