--- Starts a cluster of processes whose leader is n1, and in which a stall of a few seconds causes no election. n1
-- creates the cluster alone, so it leads at once, despite the long election timeout. The other nodes join it.
--
--     local c <close> = steady_cluster { size = 3, data = home.path }   -- see kvserver.cluster
local cluster = require "kvserver.cluster"
local wait_until = require "spec.support.wait_until"

return function(spec)
  local c <const> = cluster.start {
    size = spec.size, founders = 1, data = spec.data, options = { "--election-ms", "6000-9000" },
  }
  for i = 2, #c.ids do
    c:restart(c.ids[i])
    local client <close> = c:client(c.ids[i])
    wait_until(function() return (client:readyz() or {}).ok end)
  end
  return c
end
