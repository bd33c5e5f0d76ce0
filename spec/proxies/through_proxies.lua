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

-- Runs the JavaScript example of the manual that contains `part`, and returns when the node has accepted its stream.
-- The page records the values of the changes that the example logs, and the word no_leader for each outage.
local function run_example(part, secret)
  local example
  for code in directory.read_file("src/manual/proxies.md"):gmatch "```js\n(.-)```" do
    if code:find(part, 1, true) then example = code end
  end
  in_page([[
    const secret = arguments[0];
    window.seen = [];
    let onprogress;
    const console = { log(first, second) {
      if (first === "progress") onprogress();
      else if (first === "no_leader" || first === "the cluster is unavailable") seen.push("no_leader");
      else seen.push((second?.changes ?? first)[0].value);
    } };
    const progress = new Promise(resolve => onprogress = resolve);]] .. example .. [[
    if (typeof source === "object") source.addEventListener("progress", onprogress);
    await progress;]], secret or "")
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
        b:click "Sign out"
        b:wait "Secret of the token"
        b:go "about:blank"
      end)

      it("reads both forms of a key, and writes it conditionally", function()
        put("page", "1")
        assert.same({ "1", "1", "1", 200, 412, "2" }, in_page([[
          const token = { "X-Token": arguments[0] };
          const value = async () => (await (await fetch("/kv/page", { headers: token })).json()).value;
          const before = await value();
          const raw = await fetch("/kv/page", { headers: { ...token, Accept: "application/octet-stream" } });
          const headers = { ...token, "If-Match": raw.headers.get("ETag") };
          const write = async body => (await fetch("/kv/page?raw", { method: "PUT", headers, body })).status;
          return [before, await raw.text(), await value(), await write("2"), await write("3"), await value()];]],
          secret))
      end)

      it("downloads a backup", function()
        put("page", "for the backup")
        b:click "Cluster"
        b:click "Download a backup"
        local backup <const> = b:download "Download"
        assert_is_backup(backup)
        assert.matches("for the backup", backup)
      end)

      it("shows a new key in the list", function()
        b:click "Data"
        b:wait "Keys ● Live"
        put("arrival", "1")
        b:wait "arrival"
      end)

      it("watches keys with the manual's example for fetch, also if an event has several chunks", function()
        run_example("fetch(", secret)
        put("config/a", "1")
        put("config/a", ("\u{20ac}"):rep(300000))
        put("config/a", "2")
        await_events " 2$"
        assert.is_true(b:run 'return seen.join() === `1,${"€".repeat(300000)},2`')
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

describe("the manual's example in Chromium", function()
  for name, part in pairs { EventSource = "new EventSource", fetch = "fetch(" } do
    it(("with %s gets each change once across a time without a leader"):format(name), function()
      local c <close> = nodes.cluster { real_time = true, enable_faults = true, fixed_leader = "n1" }
      c:wait_leader()
      local writer <const> = c:client("n1", { retry_ms = TIMEOUT_MS })
      b:go(("http://%s/ui/"):format(c.peers.n2))
      run_example(part)
      assert.is_true(writer:put("config/a", "1", { client_id = "c" }).ok)
      await_events "1"
      set_links(c, { cut = true })
      await_events "1 no_leader no_leader" -- the second event is the response to a new connection
      assert.is_true(writer:put("config/a", "2", { client_id = "c" }).ok)
      set_links(c)
      await_events "^[ no_leader]*1[ no_leader]+2"
    end)
  end
end)
