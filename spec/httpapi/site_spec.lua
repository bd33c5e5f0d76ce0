-- Tests the protection against web pages of other sites. If such a page makes a browser send a request, the node
-- refuses it with 403. The only exception is a link to the web page. A row is
--   { title, expected status, {request headers}, Host, request line, HTTP version }
-- where {port} stands for the node's port.
local certificates = require "spec.support.certificates"
local http = require "spec.support.http"
local server = require "kvserver.server"

local NAMES <const> = "kv.example.com,www.example.org,[2001:db8::1]"
local POST <const> = "POST /kv/mput"
local BODY <const> = '{"entries":[{"key":"a","value":"1"}]}'

local function origin(value) return { "Origin: " .. value } end
local function fetch(site, mode) return { "Sec-Fetch-Site: " .. site, mode and "Sec-Fetch-Mode: " .. mode } end

local rows = {
  { "a request without Origin and Sec-Fetch-Site, as curl sends it", 200, {}, "127.0.0.1:{port}" },
  { "a page of this node", 200, origin "http://127.0.0.1:{port}", "127.0.0.1:{port}" },
  { "a page of this node, opened as localhost", 200, origin "http://LocalHost:{port}", "localhost:{port}" },
  { "another site", 403, origin "https://other.example", "127.0.0.1:{port}" },
  { "a page at another port of this machine", 403, origin "http://127.0.0.1:8080", "127.0.0.1:{port}" },
  { "a page without a port in its origin", 403, origin "http://127.0.0.1", "127.0.0.1:{port}" },
  { "a page with the origin null", 403, origin "null", "127.0.0.1:{port}" },
  { "a browser extension", 403, origin "moz-extension://127.0.0.1:{port}x", "127.0.0.1:{port}" },
  { "an empty origin", 403, origin "", "127.0.0.1:{port}" },
  { "an origin without a host", 403, origin "http://", "" },
  { "an origin that only begins with the node's address", 403, origin "http://127.0.0.1:{port}.example",
    "127.0.0.1:{port}" },
  { "two Origin headers, of which one is allowed", 403, { "Origin: http://kv", "Origin: http://x" }, "kv" },
  { "an origin without a port, and a Host with the default port", 200, origin "http://kv", "kv:80" },
  { "an origin with https, and a Host with the default port of https", 200, origin "https://kv", "kv:443" },
  { "an origin with https, and a Host with the default port of http", 403, origin "https://kv", "kv:80" },
  { "an origin in --host-names, as behind a proxy", 200, origin "https://kv.example.com:8443", "127.0.0.1:{port}" },
  { "the second name in --host-names, in upper case", 200, origin "https://WWW.example.org", "127.0.0.1:{port}" },
  { "an address in --host-names", 200, origin "http://[2001:db8::1]:8080", "127.0.0.1:{port}" },
  { "a subdomain of a name in --host-names", 403, origin "https://x.kv.example.com", "127.0.0.1:{port}" },
  { "the parent domain of a name in --host-names", 403, origin "https://example.com", "127.0.0.1:{port}" },

  { "Sec-Fetch-Site: cross-site", 403, fetch "cross-site", "127.0.0.1:{port}" },
  { "Sec-Fetch-Site: same-origin", 200, fetch "same-origin", "127.0.0.1:{port}" },
  { "Sec-Fetch-Site: none, as for a typed address", 200, fetch "none", "127.0.0.1:{port}", "GET /healthz" },
  { "a read from another site", 403, fetch "cross-site", "127.0.0.1:{port}", "GET /kv/a" },
  { "a link to a key", 403, fetch("cross-site", "navigate"), "127.0.0.1:{port}", "GET /kv/a" },
  { "a link to the UI is allowed", 200, fetch("cross-site", "navigate"), "127.0.0.1:{port}", "GET /ui/" },
  { "a link to / is allowed", 307, fetch("cross-site", "navigate"), "127.0.0.1:{port}", "GET /" },
  { "a link to /ui is allowed", 307, fetch("cross-site", "navigate"), "127.0.0.1:{port}", "GET /ui" },
  { "an image from the UI", 403, fetch("cross-site", "no-cors"), "127.0.0.1:{port}", "GET /ui/a.png" },
  { "a form that is sent to the UI", 403, fetch("cross-site", "navigate"), "127.0.0.1:{port}", "POST /ui/" },

  { "a name that resolves to this node by DNS rebinding", 403, {}, "rebound.example:{port}" },
  { "DNS rebinding, with an Origin", 403, origin "http://rebound.example:{port}", "rebound.example:{port}" },
  { "a name in --host-names", 200, {}, "KV.example.com.:{port}" },
  { "a name without a dot", 200, {}, "kv1:{port}" },
  { "a name whose only dot is at its end", 200, {}, "localhost.:{port}" },
  { "an abbreviated IPv4 address", 200, {}, "127.1:{port}" },
  { "an IPv6 address", 200, {}, "[::1]:{port}" },
  { "an IPv6 address with an embedded IPv4 address", 200, {}, "[::ffff:127.0.0.1]" },
  { "a name that begins with an address", 403, {}, "127.0.0.1.example" },
  { "a Host of dots only", 403, {}, ".." },
  { "an empty Host", 200, {}, "" },
  { "an empty Host with an Origin", 403, origin "http://x", "" },
  { "no Host in HTTP/1.0", 200, {}, nil, "GET /healthz", "HTTP/1.0" },
  { "no Host in HTTP/1.0, with an Origin", 403, origin "http://127.0.0.1:{port}", nil, "GET /healthz", "HTTP/1.0" },
  { "an unknown host in an absolute target", 403, {}, "127.0.0.1", "GET http://rebound.example/healthz" },
  { "an absolute target has precedence over Host", 200, {}, "rebound.example", "GET http://127.0.0.1:{port}/healthz" },

  { "GET /metrics from another site", 403, origin "https://other.example", "127.0.0.1", "GET /metrics" },
  { "GET /metrics by DNS rebinding", 403, {}, "rebound.example", "GET /metrics" },
  { "a path without a route, from another site", 403, origin "https://other.example", "127.0.0.1", "GET /nope" },
  { "a Raft message from another site", 403, origin "https://other.example", "127.0.0.1", "POST /raft/request_vote" },
  { "a Raft message by DNS rebinding", 403, {}, "rebound.example", "POST /raft/request_vote" },
}

describe("protection against other web sites:", function()
  local node
  setup(function() node = http.node { host_names = NAMES } end)
  teardown(function() node:__close() end)

  for _, row in ipairs(rows) do
    local title, status, headers, host, line, version = table.unpack(row, 1, 6)
    it(("%s -> %d"):format(title, status), function()
      local lines = { (line or POST) .. " " .. (version or "HTTP/1.1"), host and "Host: " .. host }
      table.move(headers, 1, #headers, #lines + 1, lines)
      local body = (line or POST):find "^POST" and BODY or ""
      if body ~= "" then lines[#lines + 1] = "Content-Length: " .. #body end
      local connection <close> = node:connect()
      connection:send((table.concat(lines, "\r\n"):gsub("{port}", node.server:port())) .. "\r\n\r\n" .. body)
      local response = connection:receive()
      assert.equal(status, response.status)
      assert.equal(status == 403, response.body:find('"err_code":"foreign_site"', 1, true) ~= nil)
    end)
  end

  it("a name in --peers is accepted as Host", function()
    local other <close> = http.node { id = "n1", peers = { n1 = "kv1.example.net:0" } }
    for host, status in pairs { ["kv1.example.net"] = 200, ["kv2.example.net"] = 403, ["kv.example.com"] = 403 } do
      local connection <close> = other:connect()
      connection:send(("GET /healthz HTTP/1.1\r\nHost: %s\r\n\r\n"):format(host))
      assert.equal(status, connection:receive().status, host)
    end
  end)

  it("a request with an unknown Host has no effect, and the error message names --host-names", function()
    local other <close> = http.node()
    local connection <close> = other:connect()
    connection:send "DELETE /kv/x HTTP/1.1\r\nHost: a.example\r\n\r\nGET /kv/x HTTP/1.1\r\nHost: kv\r\n\r\n"
    assert.equal(http.error_body("foreign_site",
      "Host: a.example is not a known name of this node; if clients use this name, add it to --host-names"),
      connection:receive().body)
    assert.equal("2", (connection:receive().headers["x-raft-index"])) -- the connection stays open
  end)
end)

describe("a node with a certificate", function()
  it("knows the DNS names of its current certificate, but neither wildcards nor the common name", function()
    local pki <close> = certificates.new {}
    local function issue(names) pki:make("ca", { subject = "cn.test", extensions = "subjectAltName=" .. names }) end
    issue "DNS:kv.site.test,DNS:*.any.test"
    local node <close> = assert(server.start(pki:options("ca", { listen = "127.0.0.1:0" })))
    local function check(statuses)
      local connection <close> = http.connect(node:port())
      for name, status in pairs(statuses) do
        connection:send(("GET /healthz HTTP/1.1\r\nHost: %s\r\n\r\n"):format(name))
        assert.equal(status, connection:receive().status, name)
      end
    end
    check {
      ["kv.site.test"] = 200, ["KV.site.test.:7000"] = 200, [".site.test"] = 403, ["x.kv.site.test"] = 403,
      ["x.any.test"] = 403, ["*.any.test"] = 403, ["new.test"] = 403,
    }
    issue "DNS:new.test"
    assert(node:reload_tls())
    check { ["new.test"] = 200, ["kv.site.test"] = 403 }
    issue "IP:127.0.0.1"
    assert(node:reload_tls())
    check { ["cn.test"] = 403 }
  end)
end)
