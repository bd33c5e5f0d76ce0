-- Tests certificates as companies issue them, and their files as people have them.
local certificates = require "spec.support.certificates"
local child = require "spec.support.child"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local server = require "kvserver.server"
local task = require "kvserver.task"
local tls = require "kvserver.tls"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"

local DAY <const> = 86400
local NOW <const> = os.time()

describe("a company's certificates", function()
  local pki
  lazy_setup(function()
    pki = certificates.new {}
    pki:make("root", { extensions = certificates.AUTHORITY, ends = NOW + 100 * DAY })
    pki:make("kv", { extensions = certificates.AUTHORITY, issuer = "root", ends = NOW + 200 * DAY })
    pki:make("n1", { issuer = "kv" })
    pki:make("n2", { issuer = "kv" })
    pki:make("web", { issuer = "root" })
    pki:make("public", { issuer = "root", subject = "kv.example.com",
      extensions = "subjectAltName=DNS:kv.example.com,IP:127.0.0.1\nextendedKeyUsage=serverAuth" })
  end)
  lazy_teardown(function() pki:__close() end)

  local function start(cert, key, ca, id)
    return server.start {
      id = id or "n1", listen = "127.0.0.1:0", tls_required = true, tls_cert = pki:path(cert), tls_key = pki:path(key),
      tls_ca = pki:path(ca),
    }
  end

  local function connect(node, ca, id)
    return client.connect("https://127.0.0.1:" .. node:port(),
      { ca = pki:path(ca), cert = id and pki:path(id .. ".pem"), key = id and pki:path(id .. ".key") })
  end

  -- Returns the status of the first Raft message of a new node.
  local function say_hello(node, ca, id)
    local c <close> = connect(node, ca, id)
    return assert(c:http("POST", "/raft/hello", {
      body = ('{"id":"%s","host":"127.0.0.1","port":%d,"from":12345}'):format(id, closed_port.PORT),
      headers = { ["Content-Type"] = "application/json" },
    })).status
  end

  it("give member rights below the trusted intermediate CA, but not below the rest of its root", function()
    pki:join("chain.pem", "n1.pem", "kv.pem", "root.pem")
    local node <close> = assert(start("chain.pem", "n1.key", "kv.pem"))
    assert.is_true(node:is_certified())
    assert.same({ 200, 403 }, { say_hello(node, "kv.pem", "n2"), say_hello(node, "kv.pem", "web") })
  end)

  it("give no member rights to other customers of a public CA", function()
    for _, id in ipairs { "n1", "kv.example.com" } do
      local node <close> = assert(start("public.pem", "public.key", "root.pem", id))
      assert.equal(403, say_hello(node, "root.pem", "web"), id)
    end
  end)

  it("let the console of a node with a public certificate create a token", function()
    local node <close> = child.node {
      "--memory", "--admin-socket", pki:path "admin.sock", "--tokens", "--tls-cert", pki:path "public.pem",
      "--tls-key", pki:path "public.key", "--tls-ca", pki:path "ca.pem",
    }
    local result <const> = child.run {
      "--console", pki:path "admin.sock", "--rw", "-e", "token.create('ops', { admin = true }).id",
    }
    assert.equal("ops\n", result.stdout, result.stderr .. node.port)
  end)

  it("have the first expiry of their chain in the metric", function()
    pki:join("chain.pem", "n1.pem", "kv.pem")
    pki:join("all.pem", "root.pem", "kv.pem")
    pki:join("unrelated.pem", "public.pem", "kv.pem")
    for ca, days in pairs { ["unrelated.pem"] = 200, ["root.pem"] = 100, ["all.pem"] = 100 } do
      local node <close> = assert(start("chain.pem", "n1.key", ca))
      local c <close> = connect(node, "root.pem")
      local seconds <const> = c:http("GET", "/metrics").body:match "\nkvserver_tls_certificate_expires_seconds (%d+)"
      assert.equal(NOW + days * DAY, tonumber(seconds), ca)
    end
  end)

  it("have their validity dates in an error about the time #long", function()
    local OLD <const> = "valid from 2020-09-13T12:26:40Z to 2023-11-14T22:13:20Z)"
    pki:join("own.pem", "public.pem", "public.key")
    local running <close> = assert(start("own.pem", "own.pem", "ca.pem"))
    local function refusal(begins, ends)
      pki:make("untimely", { issuer = "root", begins = begins, ends = ends })
      pki:join("own.pem", "untimely.pem", "untimely.key")
      return (select(3, running:reload_tls()))
    end
    assert.matches("has expired (" .. OLD, refusal(1600000000, 1700000000), 1, true)
    assert.matches(os.date("!(valid from %FT%TZ to ", NOW + DAY), refusal(NOW + DAY), 1, true)
    pki:make("old-ca", { extensions = certificates.AUTHORITY, begins = 1600000000, ends = 1700000000 })
    pki:make("orphan", { issuer = "old-ca", subject = "n1" })
    local node <close> = assert(start("orphan.pem", "orphan.key", "old-ca.pem"))
    local c <close> = connect(node, "old-ca.pem")
    assert.matches("certificate has expired (its CA is " .. OLD, select(3, c:http("GET", "/livez")), 1, true)
  end)

  it("are not replaced by one that is not yet valid, even if they are unfit for members", function()
    pki:make("future", { issuer = "root", begins = NOW + DAY })
    pki:join("own.pem", "public.pem", "public.key")
    local node <close> = assert(start("own.pem", "own.pem", "ca.pem"))
    pki:join("own.pem", "future.pem", "future.key")
    assert.matches("not yet valid", select(3, node:reload_tls()))
    local c <close> = connect(node, "root.pem")
    assert.equal(200, assert(c:http("GET", "/livez")).status)
  end)

  for name, change in pairs {
    ["byte order marks"] = function(text) return "\xef\xbb\xbf" .. text end,
    ["CRLF"] = function(text) return (text:gsub("\n", "\r\n")) end,
    ["no last newline"] = function(text) return text:sub(1, -2) end,
    ["indentation and empty lines"] = function(text) return (text:gsub("[^\n]+", "  %0 \n")) end,
    ["text around the blocks"] = function(text) return "Bag Attributes\n    a: b\n" .. text:sub(1, -2) .. "end\n" end,
  } do
    it("work in one file with the key, in the wrong order, with " .. name, function()
      local function write(target, ...)
        local parts <const> = {}
        for i, source in ipairs { ... } do parts[i] = change(pki.directory:read(source)) end
        pki.directory:write(target, table.concat(parts))
      end
      write("own.pem", "root.pem", "kv.pem", "n1.key", "n1.pem")
      write("trusted.pem", "ca.pem", "root.pem")
      local node <close> = assert(start("own.pem", "own.pem", "trusted.pem"))
      assert.is_true(node:is_certified())
      local c <close> = connect(node, "trusted.pem")
      assert.equal(200, assert(c:http("GET", "/livez")).status)
    end)
  end

  it("are not trusted if they are commented out", function()
    local kept <const> = pki.directory:read "kv.pem"
    assert.equal(kept, tls.tidy("# " .. pki.directory:read "root.pem" .. kept))
  end)

  for _, case in ipairs {
    { "cert", "x509 -in n1.pem -outform DER", "not a PEM file" },
    { "key", "pkey -in n1.key -outform DER", "not a PEM file" },
    { "ca", "crl2pkcs7 -nocrl -certfile kv.pem", "expected a certificate, found BEGIN PKCS7" },
    { "key", "pkey -in n1.key -aes128 -passout pass:secret", "encrypted with a password" },
  } do
    it(("are refused with their name if they come from openssl %s"):format(case[2]), function()
      local files <const> = { cert = pki:path "n1.pem", key = pki:path "n1.key", ca = pki:path "kv.pem" }
      pki:openssl(case[2] .. " -out other")
      files[case[1]] = pki:path "other"
      local why <const> = select(3, tls.trust(files))
      assert.matches(case[3], why, 1, true)
      assert.matches(pki:path "other", why, 1, true)
    end)
  end

  it("get a message that names the cause if the file is in UTF-16, cut off, empty or a key", function()
    local text <const> = pki.directory:read "kv.pem"
    for content, expected in pairs {
      ["\xff\xfe" .. text:gsub(".", "%0\0")] = "not UTF-8 text", [text:gsub(".", "%0\0")] = "not UTF-8 text",
      [text .. text:sub(1, 200)] = "incomplete or damaged", [""] = "not a PEM file", ["<html>"] = "not a PEM file",
      [pki.directory:read "kv.key"] = "expected a certificate, found BEGIN PRIVATE KEY",
    } do
      assert.matches(expected, select(3, tls.tidy(content)), 1, true)
    end
  end)
end)

describe("kvserver.node.certificates", function()
  it("retries a failed reload without a change of the files, and logs the failure once", function()
    local time <close> = virtual_time.start()
    local log <const> = require "kvserver.log"
    local new_signal <const>, new_fs_poll <const>, write <const> = uv.new_signal, uv.new_fs_poll, log.write
    finally(function() uv.new_signal, uv.new_fs_poll, log.write = new_signal, new_fs_poll, write end)
    local events <const>, read <const>, on_change = {}, task.event(), nil
    function uv.new_signal() return { start = function(_, _, callback) on_change = callback end } end
    function uv.new_fs_poll() return { start = function() end } end
    function log.write(_, _, event)
      events[#events + 1] = event
      if event ~= "certificates_read" then return end
      read:set()
      task.event():wait() -- ends the work of the watcher
    end
    local valid_ns <const> = uv.hrtime() + 60e9
    local function reload_tls()
      if uv.hrtime() >= valid_ns then return true end
      return nil, "invalid", "not yet valid"
    end
    require("kvserver.node.certificates").watch({ reload_tls = reload_tls }, { tls_cert = "cert.pem" })
    on_change()
    assert.is_true(read:wait(70000))
    assert.same({ "certificates_not_read", "certificates_read" }, events)
    time:close()
  end)
end)
