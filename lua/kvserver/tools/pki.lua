--- `kvserver --pki DIR n1=HOST n2=HOST,HOST ...`: creates the certificates of a cluster.
--
-- A certificate authority (CA) signs the certificates of the members. The CA's certificate and key are DIR/ca.pem and
-- DIR/ca.key. The command creates a CA only if DIR has none. So you can run it again to add a member, or to replace
-- certificates before they expire. Each member gets DIR/ID/cert.pem, DIR/ID/key.pem and the certificates of ca.pem.
--
-- An argument `client:NAME` creates DIR/clients/NAME/cert.pem and key.pem for the token NAME. Clients have a CA of
-- their own, DIR/client-ca.pem and DIR/client-ca.key, so that it can be replaced without touching the members.
local diagnostics = require "kvserver.base.diagnostics"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local options = require "kvserver.node.options"
local program = require "kvserver.program"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local tls = require "kvserver.tls"
local uv = require "luv"

local M = {}

local SECRET <const> = 384 -- rw-------
local PUBLIC <const> = 420 -- rw-r--r--
local ENOENT <const> = 2
local QUIET_WAIT_MS <const> = 5000
local MEMBER_SECONDS <const> = 825 * 86400 -- MEMBER_DAYS in src/tls/certificate.h

local function fail(why, code)
  diagnostics.error("kvserver: --pki: " .. why)
  os.exit(code or EXIT.FAILED, true)
end

local function write_file(path, text, mode)
  local temporary <const> = path .. ".new"
  uv.fs_unlink(temporary)
  local file, why = uv.fs_open(temporary, "wx", mode)
  local written, synced
  program.remove_at_end(temporary, file ~= nil)
  if file then
    written, why = uv.fs_write(file, text)
    if written == #text then synced, why = uv.fs_fsync(file) end
    uv.fs_close(file)
  end
  local done = synced
  if done then done, why = uv.fs_rename(temporary, path) end
  if not done then fail(("cannot write %s: %s"):format(path, why and files.reason(why) or "the disk is full")) end
  program.remove_at_end(temporary, false)
end

-- Returns nil if the file does not exist.
local function read_file(path)
  local file <close>, why, code = io.open(path, "rb")
  if code == ENOENT then return nil end
  if not file then fail("cannot read " .. why) end
  local text <const>, problem = file:read "a"
  return text or fail(("cannot read %s: %s"):format(path, problem))
end

local function make_directory(path)
  local made, why = files.make_directory(path)
  if not made then fail(("cannot create %s: %s"):format(path, why)) end
end

-- Waits for other runs in the directory, which would otherwise each create a CA. The lock is on a file, because the
-- caller may have locked the directory itself. The lock and the file end with this process. If the file cannot be
-- created or locked at all, the run continues without a lock.
local function lock_directory(directory)
  local path <const> = directory .. "/.kvserver-pki.lock"
  local function may_run()
    if (files.lstat(path) or { type = "file" }).type ~= "file" then fail(path .. ": expected a regular file") end
    local fd <const> = uv.fs_open(path, "a", SECRET)
    if not fd then return true end
    -- The previous run may have removed the file since it was opened.
    local inode <const> = files.check(path, uv.fs_fstat(fd)).ino
    if program.lock_file(fd) == false or inode ~= (files.lstat(path) or {}).ino then
      uv.fs_close(fd)
      return false
    end
    program.remove_at_end(path, true)
    return true
  end
  if task.wait_until(may_run, QUIET_WAIT_MS) then return end
  io.stderr:write(("kvserver: --pki: waiting for another process to unlock %s\n"):format(path))
  task.wait_until(may_run, math.huge)
end

-- Returns the CA in STEM.pem and STEM.key, and whether `create` has just made it. It has the texts `cert` and `key`.
-- The two files cannot appear at once. So the certificate waits in STEM.pem.pending until the key is written, and the
-- next run can complete the CA of a run that was killed.
local function authority_in(stem, create)
  local cert_path <const>, key_path <const> = stem .. ".pem", stem .. ".key"
  local pending_path <const> = cert_path .. ".pending"
  local authority = { cert = read_file(cert_path), key = read_file(key_path) }
  for _, path in ipairs { cert_path, key_path, pending_path } do
    local owner <const> = (files.stat(path) or {}).uid
    if owner and owner ~= uv.getuid() and owner ~= 0 then
      fail(("%s belongs to another user (uid %d), who could then make certificates; run the command as that "
        .. "user, or choose another directory"):format(path, owner))
    end
  end
  if authority.cert and authority.key then return authority, false end
  if authority.cert or authority.key then
    authority.cert = authority.key and read_file(pending_path)
    if not authority.cert or not tls.inspect_authority(authority) then
      fail(("expected both %s and %s to exist, or neither"):format(cert_path, key_path))
    end
  else
    authority = create()
    write_file(pending_path, authority.cert, PUBLIC)
    write_file(key_path, authority.key, SECRET)
  end
  local renamed <const>, why = uv.fs_rename(pending_path, cert_path)
  if not renamed then fail(("cannot write %s: %s"):format(cert_path, files.reason(why))) end
  return authority, true
end

-- Returns the certificate of the CA alone. Refuses a CA that is invalid or has expired, and warns if the CA expires
-- before the new certificates.
local function check_authority(stem, authority)
  local cert <const>, expires_at, why = tls.inspect_authority(authority)
  if not cert then
    fail(("%s.pem, %s.key: %s\nCorrect or restore both files, or choose another directory."):format(stem, stem, why),
      EXIT.USAGE)
  end
  local date <const> = os.date("!%Y-%m-%d %H:%M UTC", expires_at)
  if expires_at <= os.time() then
    fail(("%s.pem: the CA has expired on %s; renew it, or choose another directory for a new CA"):format(stem, date))
  elseif expires_at < os.time() + MEMBER_SECONDS then
    diagnostics.warn(("kvserver: --pki: warning: %s.pem expires on %s, and the new certificates stop working then")
      :format(stem, date))
  end
  return cert
end

-- Returns whether the ca.pem in a member's directory contains the certificate `cert`; nil if there is no such file.
-- While a CA is being replaced, the file contains two CAs.
local function trusts(own, cert)
  local text <const> = read_file(own .. "/ca.pem")
  if not text then return nil end
  local trusted <const>, _, why = tls.tidy(text)
  if not trusted then fail(("cannot use %s/ca.pem: %s"):format(own, why)) end
  return trusted:find(cert, 1, true) ~= nil
end

-- Returns {{id =, hosts = {HOST, ...}}, ...}. An id that is given twice gets the hosts of both arguments.
local function read_members(arguments)
  local members <const>, by_id <const> = {}, {}
  for _, argument in ipairs(arguments) do
    local id <const>, hosts <const> = argument:match "^([^=]+)=([^=]+)$"
    if not id or not options.by_key.id.parse(id) then
      fail(("expected ID=HOST or ID=HOST,HOST,... with spaces between the members, got %s"):format(argument),
        EXIT.USAGE)
    end
    if id == "." or id == ".." then fail(('expected an id other than "." and "..", got %s'):format(id), EXIT.USAGE) end
    if not by_id[id] then
      by_id[id] = { id = id, hosts = {} }
      members[#members + 1] = by_id[id]
    end
    for host in (hosts .. ","):gmatch "%s*(.-)%s*," do
      if host:find "^[^:]+:%d+$" or host:find "^%[.*%]:%d+$" then
        fail(("expected a host without a port, got %s"):format(argument), EXIT.USAGE)
      end
      table.insert(by_id[id].hosts, host:match "^%[(.*:.*)%]$" or host)
    end
  end
  return members
end

local function refuse_link(path)
  if (files.lstat(path) or {}).type == "link" then fail(path .. ": expected a directory, found a symbolic link") end
end

local function write_certificate(own, made)
  make_directory(own)
  write_file(own .. "/key.pem", made.key, SECRET)
  write_file(own .. "/cert.pem", made.cert, PUBLIC)
end

-- Writes no certificate of a member if any of them is refused.
local function issue_members(directory, members)
  local authority <const>, is_new = authority_in(directory .. "/ca", tls.authority)
  local cert <const> = check_authority(directory .. "/ca", authority)
  for _, member in ipairs(members) do
    local own <const>, hosts <const> = directory .. "/" .. member.id, table.concat(member.hosts, ",")
    refuse_link(own)
    member.trusts = not is_new and trusts(own, cert)
    if not is_new and member.trusts == false then
      fail(("%s/ca.pem has a different CA than %s/ca.pem. If you have replaced the CA, copy the new ca.pem and ca.key "
        .. "to %s; otherwise remove %s"):format(own, directory, directory, own))
    end
    local made <const>, _, why = tls.certificate(authority, member.id, hosts)
    member.made = made or fail(("%s=%s: %s"):format(member.id, hosts, why), EXIT.USAGE)
  end
  local trusted <const> = tls.tidy(authority.cert) -- ca.pem may also contain the key, which members must not get
  for _, member in ipairs(members) do
    local own <const> = directory .. "/" .. member.id
    write_certificate(own, member.made)
    if not member.trusts then write_file(own .. "/ca.pem", trusted, PUBLIC) end
    local word <const> = texts.shell_word(own)
    print(("%s: --tls-cert %s/cert.pem --tls-key %s/key.pem --tls-ca %s/ca.pem"):format(member.id, word, word, word))
  end
end

local function issue_clients(directory, names)
  local stem <const> = directory .. "/client-ca"
  local authority <const> = authority_in(stem, tls.client_authority)
  check_authority(stem, authority)
  refuse_link(directory .. "/clients")
  make_directory(directory .. "/clients")
  for _, name in ipairs(names) do
    local own <const> = directory .. "/clients/" .. name
    refuse_link(own)
    local made <const>, _, why = tls.certificate(authority, name)
    write_certificate(own, made or fail(("client:%s: %s"):format(name, why), EXIT.USAGE))
    print(("client:%s: %s/cert.pem and %s/key.pem, for nodes with --tls-client-ca %s"):format(name, own, own,
      texts.shell_word(stem .. ".pem")))
  end
end

--- Writes the certificates, and prints how to use them.
-- @tparam string directory
-- @tparam {string,...} arguments "ID=HOST", "ID=HOST,HOST,..." or "client:NAME"
function M.run(directory, arguments)
  if #arguments == 0 then fail("expected ID=HOST for each member, such as n1=10.0.0.1, or client:NAME", EXIT.USAGE) end
  local clients <const>, others <const> = {}, {}
  for _, argument in ipairs(arguments) do
    local name <const> = argument:match "^client:(.*)$"
    if name and (not options.by_key.id.parse(name) or name == "." or name == "..") then
      fail(("expected client:NAME with the name of a token, got %s"):format(argument), EXIT.USAGE)
    end
    table.insert(name and clients or others, name or argument)
  end
  local members <const> = read_members(others)
  local ok <const>, why <const> = pcall(function()
    make_directory(directory)
    lock_directory(directory)
    if #members > 0 then issue_members(directory, members) end
    if #clients > 0 then issue_clients(directory, clients) end
  end)
  if not ok then fail(tostring(why)) end
end

return M
