--- Makes the certificates of a cluster with TLS.
--
--     local made <close> = certificates.make(host)
--     local nodes <close> = peers.kvserver { host = host, access = made.access,
--       options = function(id) return { made.options(id) } end }
local files = require "kvserver.base.files"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"

local M = {}

--- Creates certificates for three members.
-- @tparam string host the address of all members
-- @return a `<close>` value with these fields:
--   * `directory` has a directory for each member.
--   * `options(id, ...)` returns the TLS options of a member, and its further arguments.
--   * `access` holds the TLS options of a client. This client has all rights, because it uses the certificate of n1.
function M.make(host)
  local directory <const> = files.make_temporary "bench"
  peers.execute(process.self(), "--pki", directory, "n1=" .. host, "n2=" .. host, "n3=" .. host)
  local function options(id, ...)
    local own <const> = directory .. "/" .. id
    return "--tls-cert", own .. "/cert.pem", "--tls-key", own .. "/key.pem", "--tls-ca", own .. "/ca.pem", ...
  end
  return setmetatable({
    directory = directory, options = options,
    access = { ca = directory .. "/ca.pem", cert = directory .. "/n1/cert.pem", key = directory .. "/n1/key.pem" },
  }, { __close = function() files.remove_tree(directory) end })
end

return M
