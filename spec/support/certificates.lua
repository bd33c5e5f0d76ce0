--- Certificates for specs, in a temporary directory.
--
--     local pki <close> = require("spec.support.certificates").new { "n1", "n2" }
--     server.start(pki:options("n1", { tls_required = true }))
local directory = require "spec.support.directory"
local tls = require "kvserver.tls"

local M = {}

local Pki = {}
Pki.__index = Pki

function Pki:__close()
  self.directory:__close()
end

local function write(path, text)
  local file <close> = assert(io.open(path, "wb"))
  assert(file:write(text))
end

--- Makes a certificate for a member. Replaces the files of an earlier certificate.
-- @tparam string id the id of the member
-- @tparam[opt] table authority the certificate authority that signs the certificate (default: the one that `new` made)
function Pki:issue(id, authority)
  local made <const> = assert(tls.certificate(authority or self.authority, id, self.host))
  write(self:path(id .. ".pem"), made.cert)
  write(self:path(id .. ".key"), made.key)
end

--- Returns the path of the file `name`: "ca.pem", or a member's "ID.pem" or "ID.key".
function Pki:path(name)
  return self.directory.path .. "/" .. name
end

--- Replaces the content of ca.pem with the certificates of these certificate authorities.
function Pki:trust(...)
  local texts <const> = {}
  for i, authority in ipairs { ... } do texts[i] = authority.cert end
  write(self:path "ca.pem", table.concat(texts))
end

--- Returns the options of a node that uses TLS.
-- @tparam string id the id of the node
-- @tparam[opt] table more further options
-- @treturn table the options
function Pki:options(id, more)
  local options <const> = {
    id = id, tls_cert = self:path(id .. ".pem"), tls_key = self:path(id .. ".key"), tls_ca = self:path "ca.pem",
  }
  for name, value in pairs(more or {}) do options[name] = value end
  return options
end

--- Makes a certificate authority, and a certificate for each of the given members.
-- @tparam {string,...} ids the ids of the members
-- @tparam[opt="127.0.0.1"] string host the host name or address of the members
function M.new(ids, host)
  local self <const> = setmetatable({
    directory = directory.new(), authority = tls.authority(), host = host or "127.0.0.1",
  }, Pki)
  self:trust(self.authority)
  for _, id in ipairs(ids) do self:issue(id) end
  return self
end

return M
