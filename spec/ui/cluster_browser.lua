--- Uses the page of a live cluster as an operator would, and compares the page with the responses of the nodes.
local browser = require "spec.support.browser"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local server = require "kvserver.server"
local wait_until = require "spec.support.wait_until"

local HTML <const> = "<img src=x onerror=\"document.title='hacked'\">"

describe("the page of a cluster", function()
  local b
  lazy_setup(function() b = browser.open() end)
  lazy_teardown(function() b:__close() end)
  before_each(function() b:show {} end)

  it("shows how full the store is", function()
    local node <close> = http.node { max_data_bytes = 16 << 20 }
    b:go(node:url "/ui/")
    b:wait "% full"
    for i = 1, 40 do node:ask("PUT /v1/kv/junk/" .. i, ("x"):rep(500000)) end
    b:wait "The store is full"
    b:wait "is set by its quota, --max-data-bytes. Writes that add data are refused."
    node:ask "DELETE /kv?prefix=junk/"
    b:wait_gone "Find the cause"
  end)

  it("shows that the disk of its node is slow", function()
    local dir <close> = directory.new()
    local node <close> = assert(server.start { listen = "127.0.0.1:0", data = dir.path, enable_faults = true })
    local writer <close> = client.connect { port = node:port() }
    b:go(("http://127.0.0.1:%d/ui/"):format(node:port()))
    node:fault_disk { slow_ms = 150 }
    assert.is_true(writer:put("a", "1").ok)
    b:wait "The disk of n1 is slow"
    b:wait "Its slowest syncs take"
  end)

  it("fits a phone, even with a long id and a long summary", function()
    local id <const> = "kvserver_production_frankfurt_zone_b_0"
    local node <close> = http.node { id = id }
    for _, width in ipairs { 390, 320 } do
      b:show { width = width }
      b:go(node:url("/ui/?" .. width))
      b:wait(id .. " leads in term")
      b:find "#charts svg"
      assert.equal(width, b:run "return document.documentElement.scrollWidth")
    end
  end)

  it("says which option a single node needs before it gets a member", function()
    local node <close> = http.node()
    b:go(node:url "/ui/")
    b:click "Add a member"
    b:fill("Address", "127.0.0.1:7002")
    b:wait "If n1 runs without --join or --peers, first restart it with --join 127.0.0.1:7002."
  end)

  it("counts the requests of etcd's API in its charts", function()
    local node <close> = http.node()
    b:go(node:url "/ui/")
    for path, shown in pairs { range = "[1-9][%d.,]*/s reads", put = "Response time%s+%d" } do
      b:wait "no requests"
      wait_until(function()
        node:ask("POST /v3/kv/" .. path, '{"key":"YQ=="}')
        return b:text():find(shown)
      end)
    end
  end)

  describe("with three members", function()
    local c
    before_each(function() c = nodes.cluster() end)
    after_each(function() c:__close() end)

    it("shows a new leader after the old one was killed", function()
      local old <const>, others <const> = c:wait_leader()
      b:go(("http://%s/ui/"):format(c.peers[others[1]]))
      b:wait(old .. " leads in term")
      b:wait "All members answer. The cluster survives the loss of 1 voter."
      c:crash(old)
      b:wait(old .. " does not answer " .. c:wait_leader() .. " leads in term")
      b:wait "If a running voter fails, the cluster accepts no writes."
    end)

    it("reports that there is no leader, and says what to do", function()
      local leader <const>, others <const> = c:wait_leader()
      b:go(("http://%s/ui/"):format(c.peers[others[1]]))
      b:wait(leader .. " leads")
      c:crash(leader)
      c:crash(others[2])
      b:wait "No leader"
      b:wait "check that at least 2 of the 3 voters are running"
    end)

    it("shows the other members as unknown when its own node has failed", function()
      local leader <const>, others <const> = c:wait_leader()
      b:go(("http://%s/ui/"):format(c.peers[others[1]]))
      b:wait "All members answer."
      b:run [[window.blamed = new Set();
        new MutationObserver(() => document.querySelectorAll("#members li:has(.bad)")
          .forEach(row => blamed.add(row.ariaLabel))).observe(members, { subtree: true, childList: true })]]
      c:crash(others[1])
      b:wait(others[1] .. " does not answer")
      for _, id in ipairs { leader, others[2] } do b:wait(c.peers[id] .. " Voter Unknown") end
      assert.same({ others[1] }, b:run "return [...blamed]")
      assert.not_matches("The store is", b:text())
    end)

    it("saves and deletes a key at a follower", function()
      local leader <const>, others <const> = c:wait_leader()
      assert.equal(200, c:ask(leader, "PUT /kv/k?raw", "old").status)
      b:go(("http://%s/ui/#key=k"):format(c.peers[others[1]]))
      b:click "Edit"
      b:fill("New value", "mine")
      b:click "Save"
      b:wait "Saved."
      assert.equal("mine", c:ask(leader, "GET /kv/k?raw").body)
      b:click "Delete"
      b:click "Delete"
      b:wait "This key does not exist."
    end)

    it("makes another member the leader", function()
      local leader <const>, others <const> = c:wait_leader()
      b:go(("http://%s/ui/"):format(c.peers[leader]))
      b:click("Make leader: " .. others[1])
      b:wait "No data is lost."
      b:click(("Make %s the leader"):format(others[1]))
      b:wait(others[1] .. " leads in term")
      assert.equal(others[1], (c:wait_leader()))
    end)

    it("adds a member, and removes it", function()
      local leader <const>, others <const> = c:wait_leader()
      local address <const> = c.host .. ":7004"
      c.peers.n4 = address
      c.servers.n4 = assert(server.start { id = "n4", listen = address, join = closed_port.ADDRESS })
      b:go(("http://%s/ui/"):format(c.peers[others[1]]))
      b:click "Add a member"
      b:wait(("kvserver --id n4 \\ --listen %s \\ --data kvdata-n4 \\ --join"):format(address))
      b:click "Add this node"
      b:wait_gone "Add this node"
      b:wait(address)
      wait_until(function() return c:client("n4"):readyz().ok end)
      b:click "Remove n4"
      b:wait "3 voters remain. The cluster then survives the loss of 1 voter."
      b:click "Remove n4"
      b:wait_gone(address)
      assert.equal(3, #c:client(leader):cluster().members)
    end)

    it("removes the leader after transferring leadership", function()
      local leader <const> = c:wait_leader()
      b:go(("http://%s/ui/"):format(c.peers[leader]))
      b:click("Remove " .. leader)
      b:click("Remove " .. leader)
      b:wait_gone("Remove " .. leader)
      c:crash(leader)
      assert.equal(2, #c:client((c:wait_leader())):cluster().members)
    end)

    it("replaces a member only after the new member has become a voter", function()
      local leader <const>, others <const> = c:wait_leader()
      c.servers.n4 = assert(server.start { id = "n4", listen = c.host .. ":7004", join = closed_port.ADDRESS })
      b:go(("http://%s/ui/"):format(c.peers[leader]))
      b:click("Replace " .. others[1])
      b:click("Replace " .. others[1])
      b:wait_gone(c.peers[others[1]])
      local roles <const> = {}
      for _, member in ipairs(c:client(leader):cluster().members) do roles[member.id] = member.role end
      assert.same({ [leader] = "voter", [others[2]] = "voter", n4 = "voter" }, roles)
    end)

    it("keeps a member if its replacement was cancelled", function()
      local leader <const>, others <const> = c:wait_leader()
      b:go(("http://%s/ui/"):format(c.peers[leader]))
      b:click("Replace " .. others[1])
      b:click("Replace " .. others[1])
      b:wait "Waits until n4 runs"
      b:click "Cancel"
      c.servers.n4 = assert(server.start { id = "n4", listen = c.host .. ":7004", join = closed_port.ADDRESS })
      b:click "Add a member"
      b:click "Add this node"
      b:wait(c.host .. ":7004 Follower")
      -- Waits until the page has polled /status six more times. If the cancelled replacement were still running,
      -- it would see the new voter in this time, and remove the old member.
      b:run "performance.clearResourceTimings()"
      wait_until(function() return b:run 'return performance.getEntriesByName(origin + "/status").length' >= 6 end)
      assert.equal(4, #c:client(leader):cluster().members)
    end)

    it("refuses to replace a member with an existing member", function()
      local leader <const>, others <const> = c:wait_leader()
      b:go(("http://%s/ui/"):format(c.peers[leader]))
      b:click("Replace " .. others[1])
      b:fill("Id", others[2])
      b:click("Replace " .. others[1])
      b:wait(others[2] .. " is a member already.")
      assert.equal(3, #c:client(leader):cluster().members)
    end)

    it("takes a snapshot, downloads a backup and draws charts, also on a follower", function()
      local leader <const>, others <const> = c:wait_leader()
      assert(c:client(leader):put("greeting", "hello").ok)
      b:go(("http://%s/ui/"):format(c.peers[others[1]]))
      b:wait "Keys 1 "
      b:click "Take a snapshot"
      b:wait "writes all keys to its disk"
      b:click "Take a snapshot"
      wait_until(function() return c:client(others[1]):status().snapshot_index > 0 end)
      b:click "Download a backup"
      b:wait "The backup is a file"
      assert.matches("greeting", b:download "Download")
    end)
  end)

  describe("shows data:", function()
    local node, c
    before_each(function()
      node = http.node()
      c = client.connect(node:url(), { client_id = "other" })
    end)
    after_each(function()
      c:close()
      node:__close()
    end)

    it("a tree of keys, which is updated when keys change", function()
      for _, key in ipairs { "app/a", "app/b/c", "z" } do assert(c:put(key, "1").ok) end
      b:go(node:url "/ui/#data")
      b:click "app/"
      b:click "b/"
      b:wait "app/ b/ c a z"
      c:put("app/b/d", "1")
      c:put("m", "1")
      b:wait "app/ b/ c d a m z"
      c:delete "app/a"
      c:delete_prefix "app/b/"
      b:wait_gone "app/"
      b:fill("Keys that begin with", "z")
      b:wait_gone " m "
    end)

    it("binary keys in byte order, and unlike text keys", function()
      assert(c:mput({ ["p/%FF"] = "text", ["p/\0%FF"] = "binary", ["p/é"] = "", z = "" }).ok)
      b:go(node:url "/ui/#data")
      b:click "p/"
      b:wait "p/ %FF é ␀%FF z"
      assert(c:put("p/\0%80", "").ok)
      b:wait "p/ %FF ␀%80 é ␀%FF z"
      b:click "␀%FF"
      b:wait "binary"
      b:click "Edit"
      b:fill("New value", "edited")
      b:click "Save"
      b:wait "Saved."
      assert.same({ "text", "edited" }, { c:get("p/%FF").value, c:get("p/\0%FF").value })
    end)

    it("many keys in pages, without reading the content of folders", function()
      local entries <const> = {}
      for i = 1, 3000 do entries[i] = { key = ("big/%05d"):format(i), value = "" } end
      assert(c:mput(entries).ok)
      assert(c:put("last", "1").ok)
      b:go(node:url "/ui/#data")
      b:wait "big/ last"
      b:click "big/"
      b:wait "00100"
      b:click "Show more"
      b:wait "00200"
      assert.is_nil(b:text():find("00201", 1, true))
    end)

    it("the next page, and no empty cluster, after all listed keys were deleted", function()
      local entries <const> = { last = "" }
      for i = 1, 100 do entries[("k%03d"):format(i)] = "" end
      assert(c:mput(entries).ok)
      b:go(node:url "/ui/#data")
      b:wait "k100 Show more"
      assert.equal(200, node:ask("DELETE /kv?prefix=k").status)
      b:wait_gone "k100"
      assert.not_matches("no keys", b:text())
      b:click "Show more"
      b:wait "last"
    end)

    it("folders before keys, even if thousands of keys precede them", function()
      local entries <const> = { ["m/a"] = "", ["z/a"] = "" }
      for i = 1, 3000 do entries[("k%04d"):format(i)] = "" end
      assert(c:mput(entries).ok)
      b:go(node:url "/ui/#data")
      b:wait "m/ z/ k0001"
      assert(c:mput({ ["n/a"] = "", k0000 = "", l = "" }).ok)
      b:wait "m/ n/ z/ k0000 k0001"
      b:wait "k0100 Show more"
      b:click "Show more"
      b:wait "k0100 k0101"
    end)

    it("many folders in pages, and the keys behind them", function()
      local entries <const> = { last = "" }
      for i = 1, 150 do entries[("f%03d/a"):format(i)] = "" end
      assert(c:mput(entries).ok)
      b:go(node:url "/ui/#data")
      b:wait "f100/ Look for more folders last"
      b:click "Look for more folders"
      b:wait "f150/ last"
    end)

    it("a folder behind more keys than one search reads", function()
      local entries <const> = { ["z/a"] = "" }
      for i = 1, 60000 do entries[("k%05d"):format(i)] = "" end
      assert(c:mput(entries).ok)
      b:go(node:url "/ui/#data")
      b:click "Look for more folders"
      b:wait "z/ k00001"
    end)

    it("a value, which can be edited", function()
      assert(c:put("a", '{"b":[1,12345678901234567890]}').ok)
      b:go(node:url "/ui/#key=a")
      b:click "JSON"
      b:wait '{ "b": [ 1, 12345678901234567890 ] }'
      b:click "Hex"
      b:wait "7b 22 62 22"
      b:click "Edit"
      b:fill("New value", "new text")
      b:click "Save"
      b:answer(true) -- the new text is not JSON
      b:wait "Saved."
      assert.equal("new text", c:get("a").value)
    end)

    it("the recent changes of a key, as short texts, also after its deletion", function()
      for i = 1, 25 do assert(c:put("a", "value " .. i).ok) end
      for _, value in ipairs { ("x"):rep(5000), "\xff", HTML } do assert(c:put("a", value).ok) end
      b:go(node:url "/ui/#key=a")
      b:click "Recent changes"
      b:wait("changed before ff Whole value after " .. HTML)
      b:wait("before value 25 Whole value after " .. ("x"):rep(200) .. "…")
      b:wait(("Recent changes Version %d: deleted before %s"):format(c:delete("a").index, HTML))
      assert.equal(20, b:run 'return document.querySelectorAll(".changes li, .changes img").length')
    end)

    it("the changes that remain in a full history", function()
      local small <close> = http.node { watch_history_bytes = 4096 }
      for i = 1, 9 do small:put("a", i .. ("x"):rep(900)) end
      b:go(small:url "/ui/#key=a")
      b:click "Recent changes"
      b:wait "changed before 8x"
      assert.is_nil(b:text():find("before 1x", 1, true))
    end)

    it("a value that keeps its line endings when it is edited", function()
      assert(c:put("a", "1\r\n2\r\n").ok)
      b:go(node:url "/ui/#key=a")
      b:click "Edit"
      b:fill("New value", "3\n4")
      b:click "Save"
      b:wait "Saved."
      assert.equal("3\r\n4", c:get("a").value)
    end)

    it("a warning instead of overwriting a concurrent change", function()
      assert(c:put("a", "old").ok)
      b:go(node:url "/ui/#key=a")
      b:click "Edit"
      b:fill("New value", "mine")
      c:put("a", HTML)
      b:wait "Somebody else has just changed this key."
      b:click "Save"
      b:wait "Somebody else has changed this key. Your value is not saved."
      b:wait(HTML)
      assert.equal(HTML, c:get("a").value)
      b:click "Save my value anyway"
      b:wait "Saved."
      assert.equal("mine", c:get("a").value)
    end)

    it("a new key, until the key is deleted", function()
      b:go(node:url "/ui/#data")
      b:click "New key"
      b:fill("Key", "a/b c?%")
      b:fill("Value", "1")
      b:click "Create"
      b:wait "1 byte"
      b:wait_gone "The cluster has no keys yet."
      assert.equal("1", c:get("a/b c?%").value)
      b:click "Delete"
      b:click "Delete"
      b:wait "The cluster has no keys yet."
      assert.equal("not_found", c:get("a/b c?%").err_code)
    end)

    it("keys after a folder whose keys begin with the highest Unicode code point", function()
      local entries <const> = {}
      for i = 1, 1200 do entries[i] = { key = ("a/\u{10ffff}%04d"):format(i), value = "" } end
      assert(c:mput(entries).ok)
      assert(c:put("b", "1").ok)
      b:go(node:url "/ui/#data")
      b:wait "a/ b"
    end)

    it("a value with thousands of nested lists, without indentation", function()
      assert(c:put("a", ("["):rep(20000) .. ("]"):rep(20000)).ok)
      b:go(node:url "/ui/#key=a")
      b:wait "39 KiB"
      assert.same({ false, true, false }, b:run [[return [...document.getElementsByName("view")]
        .map(choice => choice.disabled)]])
    end)

    it('an error message for the key "..", which a browser cannot request', function()
      b:go(node:url "/ui/#key=..")
      b:wait 'A browser cannot request the key "..".'
    end)

    it("HTML in keys and values as plain text", function()
      assert(c:put(HTML, HTML .. "<script>").ok)
      b:go(node:url "/ui/#data")
      b:click(HTML)
      b:wait(HTML .. "<script>")
      assert.matches("kvserver$", b:run "return document.title")
      assert.equal(0, b:run "return document.querySelectorAll('body script, [src=x]').length")
    end)

    it("sessions, and the holder and the flags of a key, with names as plain text", function()
      local function put(target, body) return json.decode(c:http("PUT", target, { body = body }).body) end
      local id <const> = put("/v1/session/create", json.encode { Name = HTML, TTL = "1h", LockDelay = "1.5s" }).ID
      assert.is_true(put("/v1/kv/a/lock?flags=18446744073709551615&acquire=" .. id, "me"))
      b:show { width = 390 }
      for _, place in ipairs {
        { "#cluster", ("1 session %s %s Node n1 · TTL 1h · lock delay 1.5 s · its end releases"):format(HTML, id) },
        { "#key=a%2Flock", ("Locked by the session %s (%s) · flags 18446744073709551615"):format(id, HTML) },
      } do
        b:go(node:url("/ui/" .. place[1]))
        b:wait(place[2])
        assert.equal(0, b:run "return document.querySelectorAll('[src=x]').length")
        assert.is_false(b:run "return document.documentElement.scrollWidth > document.documentElement.clientWidth")
      end

      b:click "Edit"
      b:wait "Saving resets the flags"
      b:click "Cancel"
      b:wait "Download"
      assert.is_true(put("/v1/session/destroy/" .. id))
      b:wait "Flags 18446744073709551615"
      assert.is_nil(b:text():find("Locked by", 1, true))
      b:click "Cluster"
      b:wait "n1 leads"
      b:wait_gone "Sessions of Consul's API"
    end)

    it("a form for a new key, which can be used without a mouse", function()
      b:go(node:url "/ui/")
      b:wait "n1 leads"
      b:press(browser.TAB, browser.TAB, browser.ENTER)
      b:wait "The cluster has no keys yet."
      b:press(browser.TAB, browser.ENTER)
      b:wait "If the key exists already"
      b:press("k", browser.TAB, "v", browser.TAB, browser.TAB, browser.ENTER)
      wait_until(function() return c:get("k").value == "v" end)
    end)
  end)

  it("treats incomplete responses as no answer, and recovers when the responses are complete again", function()
    local node <close> = http.node()
    b:go(node:url "/ui/")
    b:wait "n1 leads"
    b:run [[window.working = fetch; fetch = async () => new Response('{"ok":')]]
    b:wait "n1 does not answer"
    b:run "fetch = working"
    b:wait "n1 leads"
  end)

  it("hides the keys and actions that the access token does not allow", function()
    local node <close> = http.node { tokens = true }
    local console <close> = client.connect(node:url(), { token = node.server:console_secret() })
    local app <const> = console:create_token({ id = "app", grants = { ["app/"] = "r" } }).secret
    local ops <const> = console:create_token({ id = "ops", admin = true }).secret
    for _, key in ipairs { "app/a", "other" } do assert(console:put(key, "1").ok) end
    b:go(node:url "/ui/")
    b:fill("Secret of the token", "wrong")
    b:click "Sign in"
    b:wait "No token has this secret"
    b:fill("Secret of the token", app)
    b:click "Sign in"
    b:wait "Token app"
    b:wait "n1 leads"
    assert.is_nil(b:text():find("Add a member", 1, true))
    b:click "Data"
    b:click "app/a"
    b:wait "1 byte"
    for _, hidden in ipairs { "other", "Edit", "Delete", "New key" } do
      assert.is_nil(b:text():find(hidden, 1, true), hidden)
    end

    b:click "Sign out"
    b:fill("Secret of the token", ops)
    b:click "Sign in"
    b:click "Cluster"
    b:wait "Add a member"
    b:click "Data"
    b:click "other"
    b:click "Edit"
    b:fill("New value", "2")
    b:click "Save"
    b:wait "Saved."
    assert.equal("2", console:get("other").value)
    b:click "Sign out"
    b:wait "Secret of the token"
  end)

  it("loads nothing from other hosts, reports no errors, and has no serious accessibility violations", function()
    local node <close> = http.node()
    local c <close> = client.connect(node:url())
    local index <const> = c:put("a", "1").index
    local axe <const> = browser.axe()
    if not axe then return pending "axe-core is not installed" end
    b:errors()
    for _, width in ipairs { 1280, 390 } do
      for _, dark in ipairs { false, true } do
        b:show { width = width, dark = dark }
        for _, place in ipairs { "#cluster", "#cluster with a dialog", "#data", "#key=a", "#key=a&at=" .. index } do
          b:go(node:url("/ui/?" .. width .. place:match "%S+"))
          b:wait(place:find "cluster" and "n1 leads" or "a")
          if place:find "dialog" then b:click "Add a member" end
          b:run(axe)
          local result <const> = b:run [[return axe.run().then(({ passes, violations }) => ({
            passed: passes.length,
            faults: violations.filter(({ impact }) => impact === "serious" || impact === "critical")
              .map(({ id, nodes }) => id + ": " + nodes.map(node => node.html).join("  ")).join("\n") }))]]
          assert.equal("", result.faults)
          assert.is_true(result.passed > 15, result.passed)
          assert.is_false(b:run [[return [...document.querySelectorAll("html, dialog")]
            .some(element => element.scrollWidth > element.clientWidth)]], place)
        end
        assert.same({}, b:run [[return performance.getEntriesByType("resource").map(entry => entry.name)
          .filter(name => !name.startsWith(location.origin))]])
      end
    end
    assert.same({}, b:errors())
  end)
end)
