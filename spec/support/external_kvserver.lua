--- Describes kvserver itself as another server, for `--server spec/support/external_kvserver.lua`.
-- KVSERVER_SPEC_PROGRAM names the program (default: this one), and KVSERVER_SPEC_STATUS=0 hides its status.
local process = require "kvserver.process"
local servers = require "kvserver.servers"

local description <const> = servers.kv {
  command = function(node)
    local peers <const> = { node.id .. "=" .. node.address }
    for _, peer in ipairs(node.peers) do peers[#peers + 1] = peer.id .. "=" .. peer.address end
    return {
      os.getenv "KVSERVER_SPEC_PROGRAM" or process.self(), "--id", node.id, "--listen", node.host .. ":" .. node.port,
      "--advertise", node.address, "--data", node.data, "--peers", table.concat(peers, ","), "--segment-bytes", 65536,
      node.snapshot_threshold and "--snapshot-threshold=" .. node.snapshot_threshold,
    }
  end,
}
if os.getenv "KVSERVER_SPEC_STATUS" == "0" then description.status = false end

return description
