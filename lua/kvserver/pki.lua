--- `kvserver --pki DIR n1=HOST n2=HOST ...`: creates the certificates of a cluster.
--
-- A certificate authority (CA) signs the certificates of the members. The CA's certificate and key are DIR/ca.pem and
-- DIR/ca.key. The command creates a CA only if DIR has none. So you can run it again to add a member, or to replace
-- certificates before they expire. Each member gets DIR/ID/cert.pem, DIR/ID/key.pem and a copy of ca.pem.
local files = require "kvserver.files"
local options = require "kvserver.options"
local tls = require "kvserver.tls"
local uv = require "luv"

local M = {}

local SECRET <const> = 384 -- rw-------
local PUBLIC <const> = 420 -- rw-r--r--
local EXIT_FAILED <const> = 1
local EXIT_USAGE <const> = 2

local function fail(why, code)
  io.stderr:write("kvserver: --pki: ", why, "\n")
  os.exit(code or EXIT_FAILED, true)
end

local function write_file(path, text, mode)
  local temporary <const> = path .. ".new"
  uv.fs_unlink(temporary)
  local file, why = uv.fs_open(temporary, "wx", mode)
  local written, synced
  if file then
    written, why = uv.fs_write(file, text)
    if written == #text then synced, why = uv.fs_fsync(file) end
    uv.fs_close(file)
  end
  local done = synced
  if done then done, why = uv.fs_rename(temporary, path) end
  if not done then fail(("cannot write %s: %s"):format(path, why or "the disk is full")) end
end

local function read_file(path)
  local file <close> = io.open(path, "rb")
  return file and file:read("a")
end

local function make_directory(path)
  local made, why = files.make_directory(path)
  if not made then fail(("cannot create %s: %s"):format(path, why)) end
end

-- Returns the CA in the directory, and whether it was just created. The CA is a table with `cert` and `key`.
local function authority_in(directory)
  local cert_path <const>, key_path <const> = directory .. "/ca.pem", directory .. "/ca.key"
  local authority = { cert = read_file(cert_path), key = read_file(key_path) }
  for _, path in ipairs { cert_path, key_path } do
    local owner <const> = (uv.fs_stat(path) or {}).uid
    if owner and owner ~= uv.getuid() and owner ~= 0 then
      fail(("%s belongs to another user (uid %d), who could then make member certificates; run the command as that "
        .. "user, or choose another directory"):format(path, owner))
    end
  end
  if authority.cert and authority.key then return authority, false end
  if authority.cert or authority.key then
    fail(("expected both %s and %s to exist, or neither"):format(cert_path, key_path))
  end
  authority = tls.authority()
  write_file(key_path, authority.key, SECRET)
  write_file(cert_path, authority.cert, PUBLIC)
  return authority, true
end

-- Returns whether the ca.pem in a member's directory contains this CA; nil if there is no such file. While a CA is
-- being replaced, the file contains two CAs.
local function trusts(own, authority)
  local trusted <const> = read_file(own .. "/ca.pem")
  return trusted and trusted:find(authority.cert, 1, true) ~= nil
end

--- Writes the certificates, and prints how to use them.
-- @tparam string directory
-- @tparam {string,...} members "ID=HOST"
function M.run(directory, members)
  if #members == 0 then fail("expected ID=HOST for each member, such as n1=10.0.0.1", EXIT_USAGE) end
  for _, member in ipairs(members) do
    local id <const>, host <const> = member:match "^([^=]+)=([^=]+)$"
    if not id or not options.by_key.id.parse(id) then fail(("expected ID=HOST, got %s"):format(member), EXIT_USAGE) end
    if id == "." or id == ".." then fail(('expected an id other than "." and "..", got %s'):format(id), EXIT_USAGE) end
    if host:find "^[^:]+:%d+$" or host:find "^%[.*%]:%d+$" then
      fail(("expected a host without a port, got %s"):format(member), EXIT_USAGE)
    end
  end
  make_directory(directory)
  local authority <const>, is_new = authority_in(directory)
  for _, member in ipairs(members) do
    local own <const> = directory .. "/" .. member:match "^[^=]+"
    if (uv.fs_lstat(own) or {}).type == "link" then fail(own .. ": expected a directory, found a symbolic link") end
    if not is_new and trusts(own, authority) == false then
      fail(("%s/ca.pem has a different CA than %s/ca.pem. If you have replaced the CA, copy the new ca.pem and ca.key "
        .. "to %s; otherwise remove %s"):format(own, directory, directory, own))
    end
  end
  for _, member in ipairs(members) do
    local id <const>, host <const> = member:match "^([^=]+)=(.+)$"
    local made <const>, status, why = tls.certificate(authority, id, host:match "^%[(.*:.*)%]$" or host)
    if status == "corrupt" then
      fail(("%s/ca.pem, %s/ca.key: %s; restore both files, or choose another directory"):format(directory, directory,
        why), EXIT_USAGE)
    end
    if not made then fail(("%s: %s"):format(member, why), EXIT_USAGE) end
    local own <const> = directory .. "/" .. id
    make_directory(own)
    write_file(own .. "/key.pem", made.key, SECRET)
    write_file(own .. "/cert.pem", made.cert, PUBLIC)
    if not trusts(own, authority) then write_file(own .. "/ca.pem", authority.cert, PUBLIC) end
    print(("%s: --tls-cert %s/cert.pem --tls-key %s/key.pem --tls-ca %s/ca.pem"):format(id, own, own, own))
  end
end

return M
