-- Tests what kvctl says if a proxy, or another web server, answers with a page instead of the node.
local fake_server = require "spec.io.fake_server"
local kvctl = require "spec.support.kvctl"

local PAGE <const> = "<!DOCTYPE html>\n<html><head><TITLE>\n  Please sign in\n</TITLE></head><body></body></html>"
local COMMANDS <const> = { "get a", "get --prefix a", "export", "backup -", "consul locks", "import - --format env" }

-- Starts a server that answers with the page, except on the path `passed`.
local function proxy(status, passed)
  return fake_server.start(function(connection, input)
    local head, body = ("%d Any\r\nContent-Type: text/html; charset=utf-8"):format(status), PAGE
    if input:match ".*%u (/%S*) HTTP/1.1" == passed then head, body = "200 OK", '{"ok":true,"leader_id":"n1"}' end
    connection:write(("HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s"):format(head, #body, body))
  end)
end

local function expect_message(fake, status, line)
  local words <const> = {}
  for word in line:gmatch "%S+" do words[#words + 1] = word end
  local result <const> = kvctl.run({ endpoints = "127.0.0.1:" .. fake.port, timeout = "2s", stdin = "a=1" },
    table.unpack(words))
  local output <const> = result.stdout .. result.stderr
  local is_checked <const> = status == 200 and line == "backup -" -- the body is checked while it arrives
  assert.matches(is_checked and "no valid backup" or ("the status %d with the content type text/html"):format(status),
    output, 1, true)
  assert.not_matches("<html>", output)
  assert.not_equal(0, result.code)
end

describe("kvctl behind a proxy that sends a web page", function()
  it("names the status and the content type of the page in the table of health", function()
    local fake <close> = proxy(502)
    local result <const> = kvctl.run({ endpoints = "127.0.0.1:" .. fake.port }, "health")
    assert.equal(3, result.code)
    assert.matches("the status 502 with the content type text/html", result.stdout, 1, true)
  end)

  for _, status in ipairs { 200, 404 } do
    it(("names a page with the status %d in each way of sending requests #long"):format(status), function()
      local fake <close> = proxy(status, "/healthz")
      for _, line in ipairs(COMMANDS) do expect_message(fake, status, line) end
    end)
  end
end)

describe("kvctl behind a proxy that sends a page with the status 200 for each POST", function()
  local function import(header, timeout, ...)
    local fake <close> = fake_server.start(function(connection, input)
      local method <const>, path <const> = input:match ".*%f[%u](%u+) (/%S*) HTTP/1.1"
      local body <const> = method == "POST" and PAGE or path:find "^/kv%?" and '{"ok":true,"entries":[]}'
        or '{"ok":true,"leader_id":"n1","leases":0}'
      connection:write(("HTTP/1.1 200 OK\r\n%sContent-Length: %d\r\n\r\n%s")
        :format(method == "POST" and header or "", #body, body))
    end)
    return kvctl.run({ endpoints = "127.0.0.1:" .. fake.port, stdin = "a=1", timeout = timeout }, "import", "-", ...)
  end

  it("does not take it for a successful import, even without a content type", function()
    local result <const> = import ""
    assert.matches("status 200: ", result.stderr, 1, true)
    assert.not_equal(0, result.code)
  end)

  it("does not take it for a successful dry run #long", function()
    local result <const> = import("Content-Type: text/html\r\n", "2s", "--dry-run")
    assert.matches("the status 200 with the content type text/html", result.stderr, 1, true)
    assert.not_equal(0, result.code)
  end)
end)

describe("kvctl get --prefix at a node without `whole`", function()
  it("reads pages instead", function()
    local fake <close> = fake_server.start(function(connection, input)
      local head, body = "200 OK", '{"ok":true,"leader_id":"n1","entries":[{"key":"a","value":"1"}],"next":""}'
      if input:match(".*%u (/%S*) HTTP/1.1"):find "whole=" then
        head, body = "400 Bad Request", '{"ok":false,"err_code":"bad_request","err_msg":"whole: unknown parameter"}'
      end
      connection:write(("HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s"):format(head, #body, body))
    end)
    assert.equal("a = 1\n", kvctl.run({ endpoints = "127.0.0.1:" .. fake.port }, "get", "--prefix", "a").stdout)
  end)
end)

describe("kvctl behind a proxy that sends a plain 404 for the paths of listings", function()
  it("does not take it for a prefix without keys", function()
    local fake <close> = fake_server.start(function(connection, input)
      local head, body = "200 OK", '{"ok":true,"leader_id":"n1","leases":0}'
      if input:match(".*%u (/%S*) HTTP/1.1"):find "/kv" then head, body = "404 Not Found", "no such route" end
      connection:write(("HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s"):format(head, #body, body))
    end)
    for _, words in ipairs { { "export" }, { "get", "--prefix", "a" }, { "ls", "--folders" } } do
      local result <const> = kvctl.run({ endpoints = "127.0.0.1:" .. fake.port }, table.unpack(words))
      assert.matches("status 404: no such route", result.stderr, 1, true)
      assert.equal(1, result.code)
    end
  end)
end)
