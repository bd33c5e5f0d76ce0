--- Tests that the page of a live cluster says what a write will do, and what it has done.
local browser = require "spec.support.browser"
local client = require "kvserver.client"
local http = require "spec.support.http"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local wait_until = require "spec.support.wait_until"

local HTML <const> = "<img src=x>"
local HOUR_MS <const> = 3600000

describe("the data view", function()
  local b, node, c
  lazy_setup(function() b = browser.open() end)
  lazy_teardown(function() b:__close() end)
  before_each(function()
    node = http.node()
    c = client.connect(node:url())
  end)
  after_each(function()
    b:go "about:blank"
    c:close()
    node:__close()
  end)

  local function open(key) b:go(node:url("/ui/#key=" .. key)) end
  local function edit(text)
    b:click "Edit"
    b:fill("New value", text)
  end
  local function shows(text) return b:text():find(text, 1, true) ~= nil end
  -- Writes a key with the parameters in `query`, and returns its lease.
  local function put(key, value, query)
    local response <const> = node:ask(("PUT /kv/%s?raw&%s"):format(key, query), value)
    assert.equal(200, response.status)
    return json.decode(response.body).lease or c:get(key).lease
  end
  local function ttl_ms(key) return json.decode(node:ask("GET /leases/" .. c:get(key).lease).body).ttl_ms end

  describe("after a write without a response", function()
    -- Lets the next write reach the node, and loses its response when the spec calls lose(). The page's next attempt
    -- is its last one, because its clock then jumps. That attempt gets the status `refusal`, or the node's response.
    -- With `failure`, the first attempt gets this status instead of no response.
    local function intercept(refusal, failure)
      b:run([[const working = fetch, now = Date.now, [refusal, failure] = arguments;
        let attempts = 0;
        fetch = async (url, options) => {
          if (options.method === "GET") return working(url, options);
          if (++attempts === 1) {
            await working(url, { ...options, signal: null });
            await new Promise(resume => window.lose = resume);
            if (failure) return new Response("", { status: failure });
            throw new TypeError();
          }
          fetch = working;
          Date.now = () => now() + 60000;
          if (!refusal) return working(url, options);
          return new Response('{"err_msg":"it is refused; nothing was done"}', { status: refusal });
        };
        window.restoreClock = () => Date.now = now]], refusal or 0, failure or 0)
    end
    local function lose_response(meanwhile)
      wait_until(function() return b:run "return 'lose' in window" end)
      if meanwhile then meanwhile() end
      b:run "lose()"
      b:wait "The outcome is unknown"
      assert.is_false(shows "nothing was done")
    end

    it("says that the outcome is unknown while the majority is gone, and then that the value was saved", function()
      local cluster <close> = nodes.cluster { real_time = true, enable_faults = true }
      local function isolate(faults)
        for _, other in ipairs { "n2", "n3" } do
          cluster.servers[other]:fault_link("n1", faults)
          cluster.servers.n1:fault_link(other, faults)
        end
      end
      local writer <const> = cluster:client("n1", { retry_ms = 60000, client_id = "c" })
      assert(writer:put("k", "old").ok)
      b:go(("http://%s/ui/#key=k"):format(cluster.peers.n1))
      edit "mine"
      intercept()
      b:click "Save"
      wait_until(function() return writer:get("k").value == "mine" end)
      lose_response(function()
        isolate { cut = true }
        wait_until(function() return cluster.servers.n1:status().not_ready end)
      end)
      b:wait "This value may be outdated"
      assert.is_false(shows "nothing was done")
      b:run "restoreClock()"
      isolate()
      b:wait "Your value was saved after all."
      assert.is_false(shows "Somebody else")
      b:fill("New value", "more")
      b:click "Save"
      b:wait "Saved."
      assert.equal("more", writer:get("k").value)
    end)

    it("says that text which was typed after the save is not saved", function()
      node:put("k", "old")
      open "k"
      edit "mine"
      b:run 'Object.defineProperty(document, "hidden", { value: true, configurable: true })' -- stops the polling
      intercept(503)
      b:click "Save"
      lose_response()
      b:fill("New value", "more")
      b:run 'delete document.hidden; document.dispatchEvent(new Event("visibilitychange"))'
      b:wait "Your earlier text was saved after all. Your changes since then are not saved."
      assert.equal("mine", c:get("k").value)
    end)

    it("does not take its own value for a conflict, even before it has read the key again", function()
      node:put("k", "old")
      open "k"
      edit "mine"
      b:run 'Object.defineProperty(document, "hidden", { value: true })' -- stops the polling
      intercept(503)
      b:click "Save"
      lose_response()
      b:fill("New value", "more")
      b:click "Save"
      b:wait "Saved."
      assert.equal("more", c:get("k").value)
    end)

    for _, status in ipairs { 500, 502, 504 } do
      it("says that the outcome is unknown after the status " .. status, function()
        node:put("k", "old")
        open "k"
        b:click "Delete"
        intercept(503, status)
        b:click "Delete"
        lose_response()
      end)
    end

    it("repeats the creation of a key as the same write", function()
      b:go(node:url "/ui/#data")
      b:click "New key"
      b:fill("Key", "k")
      b:fill("Value", "mine")
      intercept(503)
      b:click "Create"
      lose_response()
      b:click "Create"
      b:wait "4 bytes"
    end)

    it("does not take a later creation of the same key for a repetition", function()
      local function create()
        b:click "New key"
        b:fill("Key", "k")
        b:fill("Value", "mine")
        b:click "Create"
      end
      b:go(node:url "/ui/#data")
      intercept(503)
      create()
      lose_response()
      b:click "Cancel"
      b:answer(true)
      assert(c:delete("k").ok)
      create()
      b:wait_gone "If the key exists already"
      assert.equal("mine", c:get("k").value)
    end)

    it("repeats a deletion as the same write, also if it is refused for another reason", function()
      node:put("k", "old")
      open "k"
      b:click "Delete"
      intercept(429)
      b:click "Delete"
      lose_response()
      b:wait "The last attempt failed: it is refused"
      node:put("k", "new")
      b:click "Delete"
      b:wait_gone "Delete this key"
      assert.equal("new", c:get("k").value)
    end)

    it("says the same about an action on the cluster", function()
      b:go(node:url "/ui/")
      b:click "Take a snapshot"
      intercept()
      b:click "Take a snapshot"
      lose_response()
    end)
  end)

  describe("says which expiry a saved key will have", function()
    local function edit_leased()
      local lease <const> = put("k", "old", "ttl=1h")
      open "k"
      edit "mine"
      b:wait "The key keeps its TTL of 1 h, which saving does not restart."
      return lease
    end
    local function choose(text)
      b:click "Save"
      b:click(text)
      b:wait "Saved."
      assert.equal("mine", c:get("k").value)
    end

    it("if nothing else has changed", function()
      local lease <const> = edit_leased()
      b:click "Save"
      b:wait "Saved."
      assert.equal(lease, c:get("k").lease)
    end)

    it("if the key has expired, and is created with its TTL", function()
      node:ask("DELETE /leases/" .. edit_leased())
      b:wait "This key has just been deleted"
      assert.is_false(shows "expires in" or shows "keeps its TTL")
      choose "Create it again, with a new TTL of 1 h"
      assert.equal(HOUR_MS, ttl_ms "k")
    end)

    it("if the key has expired, and is created without a TTL", function()
      node:ask("DELETE /leases/" .. edit_leased())
      choose "Create it again, without a TTL"
      assert.is_nil(c:get("k").lease)
    end)

    it("if another client has removed the TTL", function()
      edit_leased()
      node:put("k", "theirs")
      b:wait_gone "expires in"
      b:click "Save"
      b:wait "Their value is version"
      b:wait "Save my value anyway, without a TTL"
      choose "Save my value anyway, with a new TTL of 1 h"
      assert.equal(HOUR_MS, ttl_ms "k")
    end)

    for choice, keeps in pairs { ["keeping their TTL"] = true, ["without a TTL"] = false } do
      it("if another client has added a TTL: " .. choice, function()
        node:put("k", "old")
        open "k"
        edit "mine"
        b:wait "The key has no TTL."
        local lease <const> = put("k", "theirs", "ttl=1h")
        b:wait "expires in"
        choose("Save my value anyway, " .. choice)
        assert.equal(keeps and lease or nil, c:get("k").lease)
      end)
    end
  end)

  describe("before a deletion", function()
    it("names the keys that will be deleted with the key, also those that arrive later", function()
      local lease <const> = put("k", "1", "ttl=1h")
      assert(c:put(HTML, "2", { lease = lease }).ok)
      open "k"
      b:click "Delete"
      b:wait("This also deletes 1 other key on its lease: " .. HTML)
      put("late", "3", "lease=" .. lease)
      b:click "Delete"
      b:wait(("This also deletes 2 other keys on its lease: %s late"):format(HTML))
      b:wait "Read it, and confirm again."
      assert.equal("3", c:get("late").value)
      b:click "Delete"
      b:wait "This key does not exist."
      assert.equal("not_found", c:get("late").err_code)
    end)

    it("notices a change of the key, and neither deletes it nor reports success", function()
      node:put("k", "old")
      open "k"
      b:click "Delete"
      node:put("k", "theirs")
      b:click "Delete"
      b:wait "Somebody else has just changed this key, so it was not deleted."
      assert.equal("theirs", c:get("k").value)
    end)

    it("names some of many keys, and does not claim that a key owns a shared lease", function()
      local lease <const> = json.decode(node:ask("POST /leases", '{"ttl":"1h"}').body).lease
      for i = 10, 40 do put("k" .. i, "", "lease=" .. lease) end
      open "k40"
      b:click "Delete"
      b:wait "If this key was written with a TTL, this also deletes 30 other keys on its lease: k10 k11"
      b:wait "k29 and 10 more"
    end)
  end)

  describe("has a link to a whole old value", function()
    it("after its deletion, and can download it and put it back", function()
      local value <const> = '{\r\n "html": "' .. HTML .. '",\n "long": "' .. ("x"):rep(400) .. '"\n}'
      node:put("a/k", value)
      open "a/k"
      b:click "Delete"
      b:click "Delete"
      b:click "Show the value that you last saw"
      b:wait "Earlier value"
      b:wait " · version "
      assert.equal(value, b:run "return document.querySelector('pre').textContent")
      assert.equal(value, b:download "Download")
      b:click "Put back"
      b:wait "The key does not exist now, and is created again. It will have no TTL."
      b:click "Put back"
      b:wait "a/k ● Live"
      assert.equal(value, c:get("a/k").value)
    end)

    it("in the recent changes, also for a binary value, and overwrites no concurrent change", function()
      node:put("k", "\xff\0\1")
      node:ask("PUT /v1/kv/k?flags=7", "two\nlines")
      open "k"
      b:click "Recent changes"
      b:wait "before ff 00 01"
      assert.equal("two\nlines", b:run "return document.querySelectorAll('.changes code')[1].innerText")
      b:click "Whole value before version"
      b:wait "000000 ff 00 01"
      assert.equal("\xff\0\1", b:download "Download")
      b:click "Put back"
      b:wait "This replaces the current value"
      b:wait "This resets the flags"
      local lease <const> = put("k", "theirs", "ttl=1h")
      b:click "Put back"
      b:wait "The key has just changed, so nothing was written."
      b:wait "It keeps its current TTL"
      assert.equal("theirs", c:get("k").value)
      b:click "Put back"
      b:wait "k ● Live"
      assert.same({ "\xff\0\1", lease }, { c:get("k").value, c:get("k").lease })
    end)

    it("that had a TTL, and asks for a new one", function()
      node:ask("DELETE /leases/" .. put("k", "old", "ttl=1h"))
      open "k"
      b:click "Recent changes"
      b:click "Whole value before version"
      b:click "Put back"
      b:wait "This value had a TTL."
      b:fill("New TTL", "2h")
      b:click "Put back"
      b:wait "expires in"
      assert.equal(2 * HOUR_MS, ttl_ms "k")
    end)

    it("and says so if the history has lost it", function()
      local small <close> = http.node { watch_history_bytes = 4096 }
      local index <const> = small:put("k", "old")
      for i = 1, 20 do small:put("k", i .. ("x"):rep(900)) end
      b:go(small:url("/ui/#key=k&at=" .. index))
      b:wait "The history of this node does not have this value."
    end)

    it("and asks before it leaves an edit for it", function()
      node:put("k", "old")
      open "k"
      edit "my work"
      b:click "Recent changes"
      b:click "Whole value after version"
      b:answer(false)
      assert.same({ "my work", "#key=k" }, b:run "return [document.querySelector('textarea').value, location.hash]")
    end)
  end)

  describe("keeps mixed line ends", function()
    local MIXED <const> = "a\r\nb\n\rb\r\nc\rd\r\n"
    for name, case in pairs {
      ["of an untouched value"] = { saved = MIXED },
      ["of the untouched lines"] = { typed = "new\na\nb\n\nb\nc\nD\n", saved = "new\r\na\r\nb\n\rb\r\nc\rD\r\n" },
      ["without joining two of them"] = { value = "a\n\nc\r", typed = "c\n\n", saved = "c\r\r" },
    } do
      it(name, function()
        node:put("k", case.value or MIXED)
        open "k"
        b:click "Edit"
        if case.typed then b:fill("New value", case.typed) end
        b:click "Save"
        b:wait "Saved."
        assert.equal(case.saved, c:get("k").value)
      end)
    end
  end)
end)
