-- Uses a node with access tokens through nginx and Varnish, and from Chromium: src/manual/proxies.md. These specs need
-- further packages, so they are not part of `make test`. `make test-proxies` runs them.
local browser = require "spec.support.browser"
local child = require "spec.support.child"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local process = require "kvserver.process"
local proxies = require "spec.support.proxies"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local RAW <const> = "Accept: application/octet-stream"

local function assert_is_backup(text)
  local file <close> = child.file(text)
  local result <const> = child.run { "--inspect", file.path }
  assert.equal(0, result.code, result.stdout .. result.stderr)
end

local b
lazy_setup(function() b = browser.open() end)
lazy_teardown(function() b:__close() end)

-- Runs the body of an async JavaScript function in the page.
local function in_page(script, ...)
  return b:run(("return (async () => { %s })()"):format(script), ...)
end

-- Opens an EventSource in the page, and waits for its first event. The page records all events but `progress`.
local function open_stream(query)
  in_page([[
    window.seen = [];
    window.source = new EventSource("/watch?" + arguments[0]);
    source.addEventListener("change", event => seen.push(JSON.parse(event.data).changes[0].value));
    source.addEventListener("no_leader", () => seen.push("no_leader"));
    await new Promise(resolve => source.addEventListener("progress", resolve));]], query)
end

local function await_events(pattern)
  wait_until(function() return b:run "return seen.join(' ')":find(pattern) end)
end

for _, name in ipairs { "nginx", "varnish", "no proxy" } do
  describe(("through %s,"):format(name), function()
    local node, front, secret, token
    lazy_setup(function()
      local host <const> = cluster.own_host()
      node = http.node { tokens = true, host_names = host }
      front = name == "no proxy" and node or proxies.start(name, node.server:port(), host)
      local console <const> = { "X-Token: " .. node.server:console_secret() }
      secret = json.decode(node:ask("POST /tokens", '{"id":"ops","admin":true}', console).body).secret
      token = "X-Token: " .. secret
    end)
    lazy_teardown(function()
      if front and front ~= node then front:__close() end
      node:__close()
    end)

    local function put(key, value)
      local response <const> = node:ask(("PUT /kv/%s?raw"):format(key), value, { token })
      assert.equal(200, response.status)
      return response.headers["x-raft-index"]
    end

    it("a conditional write succeeds once, and reads see it in both forms", function()
      assert.equal(404, front:ask("GET /kv/a//b", nil, { token }).status)
      assert.equal(200, front:ask("PUT /kv/a//b?raw", "1", { token, "If-None-Match: *" }).status)
      local etag <const> = front:ask("GET /kv/a//b", nil, { token }).headers.etag
      assert.equal(304, front:ask("GET /kv/a//b", nil, { token, "If-None-Match: " .. etag }).status)
      assert.equal(200, front:ask("PUT /kv/a//b?raw", "2", { token, "If-Match: " .. etag }).status)
      assert.equal(412, front:ask("PUT /kv/a//b?raw", "3", { token, "If-Match: " .. etag }).status)
      assert.equal("2", json.decode(front:ask("GET /kv/a//b", nil, { token }).body).value)
      assert.equal("2", front:ask("GET /kv/a//b", nil, { token, RAW }).body)
      assert.equal("2", node:ask("GET /kv/a//b", nil, { token, RAW }).body)
      assert.equal(401, front:ask("GET /kv/a//b").status)
    end)

    it("a backup is complete and new, and a client without a token does not get it", function()
      for _, letter in ipairs { "x", "y" } do
        local value <const> = letter:rep(500000)
        put("large", value)
        local backup <const> = front:ask("GET /backup", nil, { token }).body
        assert_is_backup(backup)
        assert.is_truthy(backup:find(value, 1, true))
        assert.equal(401, front:ask("GET /backup").status)
      end
    end)

    it("a repeated watch returns a new change", function()
      local line <const> = "GET /watch?key=polled&wait=0ms&after=" .. put("polled", "1")
      assert.equal(0, #json.decode(front:ask(line, nil, { token }).body).events)
      put("polled", "2")
      assert.equal("2", json.decode(front:ask(line, nil, { token }).body).events[1].changes[1].value)
    end)

    it("the Python program of the manual gets each event at once, with all its characters", function()
      local code <const> = directory.read_file "scenarios/programs/event_stream.py"
        :gsub("http://127%.0%.0%.1:7000", front:url()):gsub("headers = {", ('%%0"X-Token": "%s", '):format(secret))
      local python <close> = process.spawn {
        args = { "python3", "-c", code }, env = { no_proxy = "*", PYTHONUTF8 = "1" }, stderr = "inherit",
      }
      python:wait_line("^{'index': %d+}\n", TIMEOUT_MS)
      put("config/a", "\u{c5}\u{2028}\u{85}\u{20ac}")
      assert.equal("\u{c5}\\u2028\\x85\u{20ac}", (python:wait_line("'value': '(.-)'", TIMEOUT_MS)))
    end)

    describe("Chromium", function()
      lazy_setup(function()
        b:go(front:url "/")
        b:fill("Secret of the token", secret)
        b:click "Sign in"
        b:wait "n1 leads"
      end)
      lazy_teardown(function()
        b:devtools("Network.clearBrowserCookies", {})
        b:go "about:blank"
      end)

      it("reads both forms of a key, and writes it conditionally", function()
        put("page", "1")
        assert.same({ "1", "1", "1", 200, 412, "2" }, in_page [[
          const value = async () => (await (await fetch("/kv/page")).json()).value;
          const before = await value();
          const raw = await fetch("/kv/page", { headers: { Accept: "application/octet-stream" } });
          const headers = { "If-Match": raw.headers.get("ETag"), "X-Requested-With": "spec" };
          const write = async body => (await fetch("/kv/page?raw", { method: "PUT", headers, body })).status;
          return [before, await raw.text(), await value(), await write("2"), await write("3"), await value()];]])
      end)

      it("fetches a backup", function()
        put("page", "for the backup")
        local backup <const> = in_page 'return (await fetch("/backup")).text();'
        assert_is_backup(backup)
        assert.matches("for the backup", backup)
      end)

      it("watches a key", function()
        open_stream "key=watched"
        put("watched", "1")
        put("watched", "2")
        await_events "^1 2$"
      end)
    end)
  end)
end

-- Sets the faults of all links of n2.
local function set_links(c, faults)
  for _, other in ipairs { "n1", "n3" } do
    c.servers[other]:fault_link("n2", faults)
    c.servers.n2:fault_link(other, faults)
  end
end

describe("the Python program of the manual", function()
  it("gets each change once across a time without a leader", function()
    local c <close> = nodes.cluster { real_time = true, enable_faults = true, fixed_leader = "n1" }
    c:wait_leader()
    local writer <const> = c:client("n1", { retry_ms = TIMEOUT_MS })
    local code <const> = directory.read_file "scenarios/programs/event_stream.py"
      :gsub("127%.0%.0%.1:7000", c.peers.n2)
    local python <close> = process.spawn {
      args = { "python3", "-c", code }, env = { no_proxy = "*" }, stderr = "inherit", timeout_ms = TIMEOUT_MS,
    }
    python:wait_line "{'index': %d+}\n"
    assert.is_true(writer:put("config/a", "1", { client_id = "c" }).ok)
    python:wait_line "'value': '1'"
    set_links(c, { cut = true })
    python:wait_line "'value': '1'.*no_leader.*no_leader" -- the second event is the response to a new connection
    assert.is_true(writer:put("config/a", "2", { client_id = "c" }).ok)
    set_links(c)
    python:wait_line "'value': '2'"
    assert.equal(2, select(2, python.stdout:gsub("'value'", "")))
  end)
end)

describe("an EventSource in Chromium", function()
  it("misses no change across a time without a leader", function()
    local c <close> = nodes.cluster { real_time = true, enable_faults = true, fixed_leader = "n1" }
    c:wait_leader()
    local writer <const> = c:client("n1", { retry_ms = TIMEOUT_MS })
    b:go(("http://%s/ui/"):format(c.peers.n2))
    open_stream "key=k"
    assert.is_true(writer:put("k", "1", { client_id = "c" }).ok)
    await_events "1"
    set_links(c, { cut = true })
    await_events "1 no_leader no_leader" -- the second event is the response to a new connection
    assert.is_true(writer:put("k", "2", { client_id = "c" }).ok)
    set_links(c)
    await_events "^[ no_leader]*1[ no_leader]+2"
  end)
end)
