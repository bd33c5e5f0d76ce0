--- Certificates for specs, in a temporary directory.
--
--     local pki <close> = require("spec.support.certificates").new { "n1", "n2" }
--     server.start(pki:options("n1", { tls_required = true }))
local directory = require "spec.support.directory"
local process = require "kvserver.process"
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

--- Runs openssl in the directory of the certificates.
-- @tparam string arguments words for the shell
-- @treturn string the output
function Pki:openssl(arguments)
  local result <const> = process.run { args = { "sh", "-c", 'cd "$0" && exec openssl ' .. arguments, self:path "" } }
  assert(result.code == 0, result.stderr)
  return result.stdout
end

--- The extensions of a certificate authority, and of a member.
M.AUTHORITY = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign"
M.MEMBER = "subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth"

--- Makes NAME.pem and NAME.key with openssl, as a company would. The key has the type Ed25519.
-- @tparam string name
-- @tparam table options `subject` (the common name; default: `name`), `extensions` (default: MEMBER), `issuer` (the
-- name of an earlier certificate; default: self-signed), `begins` and `ends` (seconds since 1970; default: yesterday,
-- and in 1000 days)
function Pki:make(name, options)
  local function date(seconds) return os.date("!%Y%m%d%H%M%SZ", seconds) end
  write(self:path "index", "")
  write(self:path "openssl.cnf", "[ca]\ndefault_ca=d\n[d]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n"
    .. "serial=serial\ndefault_md=default\npolicy=p\n[p]\ncommonName=optional\n[e]\n"
    .. (options.extensions or M.MEMBER) .. "\n")
  self:openssl(("req -new -newkey ed25519 -noenc -keyout %s.key -subj /CN=%s -out request"):format(name,
    options.subject or name))
  self:openssl(("ca -batch -notext -config openssl.cnf -extensions e -in request -out %s.pem -startdate %s -enddate %s "
    .. "-keyfile %s.key %s"):format(name, date(options.begins or os.time() - 86400),
    date(options.ends or os.time() + 1000 * 86400), options.issuer or name,
    options.issuer and ("-cert %s.pem"):format(options.issuer) or "-selfsign"))
end

--- Writes the contents of the files `...` to the file `name`, and returns its path.
function Pki:join(name, ...)
  local texts <const> = {}
  for i, source in ipairs { ... } do texts[i] = self.directory:read(source) end
  write(self:path(name), table.concat(texts))
  return self:path(name)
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
