--- Describes kvserver as another server whose power can be cut, with small segments and frequent snapshots. This judge
-- of its durability shares no code with the node.
--
--     kvserver --script scenarios/power_cut_all.lua --server spec/external/power/kvserver.lua
local description <const> = dofile "spec/support/external_kvserver.lua"
local command <const> = description.command

description.power_cuts, description.start_within = true, "60s"

function description.command(node)
  node.snapshot_threshold = 20
  return command(node)
end

return description
