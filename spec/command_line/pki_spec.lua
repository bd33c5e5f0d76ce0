-- Tests `kvserver --pki`, which creates the certificates of a cluster.
local certificates = require "spec.support.certificates"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local server = require "kvserver.server"
local surroundings = require "spec.support.surroundings"
local uv = require "luv"

local TIMEOUT_MS <const> = 30000

local function run(...)
  return process.run { args = { process.self(), "--pki", ... }, timeout_ms = TIMEOUT_MS }
end

-- Starts a node with the certificate of the member `id` and the CA certificate, both from the directory `path`.
local function start(path, id)
  local own <const> = path .. "/" .. id
  return server.start {
    listen = "127.0.0.1:0", tls_cert = own .. "/cert.pem", tls_key = own .. "/key.pem", tls_ca = path .. "/ca.pem",
  }
end

describe("kvserver --pki", function()
  it("creates certificates for members, and reuses the CA for members that are added later", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/certs"
    assert.equal(0, run(path, "n1=127.0.0.1").code)
    local authority <const> = dir:read "certs/ca.pem"
    assert.equal(0, run(path, "n2=kv2.example.com").code)
    assert.equal(authority, dir:read "certs/ca.pem")
    for _, id in ipairs { "n1", "n2" } do
      local node <close> = assert(start(path, id))
      assert.is_true(node:port() > 0)
    end
  end)

  it("creates one CA for members and one for clients if several runs start at once #long", function()
    local around <close>, runs <const> = surroundings.new {}, {}
    local dir <const> = around.dir
    around:slow_disk(10)
    for i = 1, 3 do
      runs[i] = process.spawn {
        args = { process.self(), "--pki", dir.path, "n" .. i .. "=127.0.0.1", "client:c" .. i }, env = around.env,
      }
    end
    for _, one in ipairs(runs) do assert.equal(0, one:wait(TIMEOUT_MS).code, one.stderr) end
    for i = 1, #runs do
      assert.equal(dir:read "ca.pem", dir:read("n" .. i .. "/ca.pem"))
      assert.equal(0, process.run({ args = {
        "openssl", "verify", "-CAfile", dir.path .. "/client-ca.pem", dir.path .. "/clients/c" .. i .. "/cert.pem",
      } }).code)
    end
  end)

  it("runs while its caller locks the directory, and leaves no lock file", function()
    local dir <close> = directory.new()
    local result <const> = process.run {
      args = { "flock", "--no-fork", dir.path, process.self(), "--pki", dir.path, "n1=127.0.0.1" },
      timeout_ms = TIMEOUT_MS,
    }
    assert.equal(0, result.code, result.stderr)
    assert.equal("ca.key\nca.pem\nn1\n", process.run({ args = { "ls", "-A", dir.path } }).stdout)
  end)

  it("succeeds after a run that was killed before any of its renames #long", function()
    for renames = 0, 10 do
      local dir <close> = directory.new()
      local killed <const> = process.run { args = { process.self(), "--script", "-" }, stdin = ([[
        local uv, left = require "luv", %d
        local rename = uv.fs_rename
        function uv.fs_rename(...)
          if left == 0 then uv.kill(uv.os_getpid(), "sigkill") end
          left = left - 1
          return rename(...)
        end
        require("kvserver.tools.pki").run(%q, { "n1=127.0.0.1", "client:app" })
      ]]):format(renames, dir.path) }
      assert.equal(9, killed.signal, killed.stderr)
      local result <const> = run(dir.path, "n1=127.0.0.1", "client:app")
      assert.equal(0, result.code, result.stderr)
      assert.equal(dir:read "ca.pem", dir:read "n1/ca.pem")
    end
  end)

  it("does not replace the key of a CA whose certificate is missing", function()
    local dir <close> = directory.new()
    dir:write("ca.key", "key")
    dir:write("ca.pem.pending", "certificate for another key")
    assert.matches("to exist, or neither", run(dir.path, "n1=127.0.0.1").stderr)
    assert.equal("key", dir:read "ca.key")
  end)

  it("does not bring back a CA that the members no longer trust", function()
    local old <close>, new <const> = directory.new(), directory.new()
    finally(function() new:remove() end)
    for _, dir in ipairs { old, new } do assert.equal(0, run(dir.path, "n1=127.0.0.1").code) end
    old:write("n1/ca.pem", new:read "ca.pem")
    local result <const> = run(old.path, "n1=127.0.0.1")
    assert.equal(1, result.code)
    assert.matches("n1/ca.pem has a different CA", result.stderr, 1, true)
    assert.equal(new:read "ca.pem", old:read "n1/ca.pem")
    local both <const> = old:read "ca.pem" .. new:read "ca.pem" -- the first step of replacing the CA
    old:write("n1/ca.pem", both)
    assert.equal(0, run(old.path, "n1=127.0.0.1").code)
    assert.equal(both, old:read "n1/ca.pem")
  end)

  it("does not write through a link in place of the directory of a member", function()
    local dir <close>, elsewhere <const> = directory.new(), directory.new()
    finally(function() elsewhere:remove() end)
    assert(uv.fs_symlink(elsewhere.path, dir.path .. "/n1"))
    assert.matches("found a symbolic link", run(dir.path, "n1=127.0.0.1").stderr, 1, true)
    assert.is_nil(uv.fs_stat(elsewhere.path .. "/key.pem"))
  end)

  it("does not use the CA of another user", function()
    if uv.getuid() ~= 0 then return end -- only root can give a file to another user
    local dir <close> = directory.new()
    assert.equal(0, run(dir.path, "n1=127.0.0.1").code)
    assert(uv.fs_chown(dir.path .. "/ca.key", 65534, 65534))
    assert.matches("ca.key belongs to another user", run(dir.path, "n2=127.0.0.1").stderr, 1, true)
    assert.is_nil(uv.fs_stat(dir.path .. "/n2"))
  end)

  it("lets only the owner read the private keys", function()
    local dir <close> = directory.new()
    assert.equal(0, run(dir.path, "n1=127.0.0.1").code)
    for _, name in ipairs { "ca.key", "n1/key.pem" } do
      assert.equal(384, uv.fs_stat(dir.path .. "/" .. name).mode & 511) -- rw-------
    end
  end)

  it("accepts an IPv6 address with or without brackets, but not with a port", function()
    local dir <close> = directory.new()
    assert.equal(0, run(dir.path, "n1=[::1]", "n2=::1").code)
    assert.matches("expected a host without a port", run(dir.path, "n1=[::1]:7000").stderr)
  end)

  it("puts all names of a member into its certificate, and writes none if a name is invalid", function()
    local pki <close> = certificates.new {}
    assert.equal(0, run(pki:path "certs", "n1=kv1.example.com,[2001:db8::1]", "n1=*.kv.example.com").code)
    assert.matches("DNS:kv1.example.com, IP Address:2001:DB8:0:0:0:0:0:1, DNS:*.kv.example.com, DNS:localhost",
      pki:openssl "x509 -in certs/n1/cert.pem -noout -ext subjectAltName", 1, true)
    assert.matches("expected a host name or address, got b/c", run(pki:path "certs", "n2=a", "n3=a,b/c").stderr)
    assert.is_nil(uv.fs_stat(pki:path "certs/n2"))
  end)

  it("signs with an intermediate Ed25519 CA that has no key id, and gives members its chain but not its key", function()
    local pki <close> = certificates.new {}
    pki:make("root", { extensions = certificates.AUTHORITY })
    pki:make("ca", { issuer = "root", extensions = certificates.AUTHORITY .. "\nsubjectKeyIdentifier=none" })
    pki:join("ca.pem", "root.pem", "ca.key", "ca.pem")
    pki.directory:write("ca.pem", "\xef\xbb\xbf" .. pki.directory:read("ca.pem"):gsub("\n", "\r\n"))
    for _ = 1, 2 do assert.equal("", run(pki:path "", "n1=127.0.0.1").stderr) end
    assert.matches(": OK", pki:openssl "verify -CAfile root.pem -untrusted n1/cert.pem n1/cert.pem")
    assert.not_matches("PRIVATE", pki.directory:read "n1/ca.pem")
  end)

  it("signs with a CA whose key id is empty", function()
    local pki <close> = certificates.new {}
    pki:make("ca", { extensions = certificates.AUTHORITY .. "\nsubjectKeyIdentifier=hash" })
    -- openssl writes no such certificate. So this sets the length of the subjectKeyIdentifier to 0.
    local der <const>, count = pki:openssl("x509 -in ca.pem -outform DER"):gsub("(\x55\x1d\x0e\4\x16\4)\x14", "%1\0")
    assert.equal(1, count)
    pki.directory:write("ca.der", der)
    pki:openssl "x509 -inform DER -in ca.der -out ca.pem"
    local result <const> = run(pki:path "", "n1=127.0.0.1")
    assert.equal("", result.stderr)
    assert.matches(": OK", pki:openssl "verify -partial_chain -CAfile ca.pem n1/cert.pem")
  end)

  for name, case in pairs {
    ["refuses an expired CA"] = { 1, "the CA has expired on", { begins = 1e9, ends = 1e9 + 1 } },
    ["warns of a CA that expires first"] = { 0, "ca.pem expires on", { ends = os.time() + 86400 } },
    ["refuses a name that the CA may not sign"] = { 2, "this CA may not sign",
      { extensions = certificates.AUTHORITY .. "\nnameConstraints=permitted;DNS:example.org" } },
    ["says how to decrypt the key of the CA"] = { 2, "encrypted with a password; decrypt it with: openssl pkey", {},
      "genpkey -algorithm ed25519 -aes128 -pass pass:secret -out ca.key" },
  } do
    it(name, function()
      local pki <close> = certificates.new {}
      case[3].extensions = case[3].extensions or certificates.AUTHORITY
      pki:make("ca", case[3])
      if case[4] then pki:openssl(case[4]) end
      local result <const> = run(pki:path "", "n1=kv.example.com")
      assert.matches(case[2], result.stderr, 1, true)
      assert.equal(case[1], result.code)
    end)
  end

  it("refuses the ids '.' and '..', because each member needs its own directory", function()
    local dir <close> = directory.new()
    for _, id in ipairs { ".", ".." } do assert.equal(2, run(dir.path .. "/certs", id .. "=127.0.0.1").code) end
    assert.is_nil(uv.fs_stat(dir.path .. "/certs"))
  end)

  it("refuses a member without a host", function()
    local dir <close> = directory.new()
    local result <const> = run(dir.path, "n1")
    assert.equal(2, result.code)
    assert.matches("expected ID=HOST", result.stderr)
  end)
end)
