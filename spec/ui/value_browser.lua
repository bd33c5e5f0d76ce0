--- Tests that the page of a live cluster shows current data, and protects what the user has typed.
local browser = require "spec.support.browser"
local client = require "kvserver.client"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local wait_until = require "spec.support.wait_until"

describe("the data view", function()
  local b, node, c
  lazy_setup(function() b = browser.open() end)
  lazy_teardown(function() b:__close() end)

  local function start(config)
    node = http.node(config)
    c = client.connect(node:url(), { token = config.tokens and node.server:console_secret() })
  end
  local function stop()
    c:close()
    node:__close()
  end
  before_each(function()
    start {}
    assert(c:mput({ flag = "first", other = "unrelated" }).ok)
    b:show {}
    b:go(node:url "/ui/#key=flag")
    b:wait "first"
    b:wait "Keys ● Live"
  end)
  after_each(stop)

  local function replace_cluster(entries)
    local listen <const> = "127.0.0.1:" .. node.server:port()
    stop()
    start { listen = listen }
    assert(c:mput(entries).ok)
  end
  local function set_hidden(hidden)
    b:run([[Object.defineProperty(document, "hidden", { value: arguments[0], configurable: true });
      document.dispatchEvent(new Event("visibilitychange"))]], hidden)
  end
  -- Delays the next response to a URL that contains `part`, until the page calls release().
  local function hold(part, action)
    b:run([[const working = fetch, part = arguments[0];
      fetch = async (url, options) => {
        if (!url.includes(part)) return working(url, options);
        fetch = working;
        const response = await working(url, { ...options, signal: null });
        await new Promise(resume => window.release = resume);
        return response;
      }]], part)
    action()
    wait_until(function() return b:run "return 'release' in window" end)
  end
  local function edit(text)
    b:click "Edit"
    b:fill("New value", text)
  end
  local function draft() return b:run "return [...document.querySelectorAll('textarea')].at(-1)?.value" end
  local function focused() return b:run "return document.activeElement.innerText" end
  -- WebDriver answers the browser's own question about leaving a page, so this function sends only the event.
  local function guards_unload()
    return b:run "return !dispatchEvent(new Event('beforeunload', { cancelable: true }))"
  end

  it("shows a change that was made during a visit to the cluster view", function()
    b:click "Cluster"
    b:wait "n1 leads"
    c:put("flag", "second")
    b:run "history.back()"
    b:wait "second"
  end)

  it("follows a binary key outside the search through deletion, creation and expiry", function()
    c:put("p\0%FF", "binary")
    b:click "p␀%FF"
    b:wait "binary"
    b:fill("Keys that begin with", "oth")
    b:wait_gone "flag"
    c:delete "p\0%FF"
    b:wait "This key does not exist."
    c:put("p\0%FF", "again")
    b:wait "again"
    assert.equal(200, node:ask("PUT /kv/p%00%25FF?raw&ttl=1s", "brief").status)
    b:wait "This key does not exist."
  end)

  it("does not take the value that it last showed for the deleted one", function()
    set_hidden(true)
    assert(c:put("flag", "second").ok)
    assert(c:delete("flag").ok)
    set_hidden(false)
    b:wait "This key does not exist. Show the value that you last saw. Any later values are in the recent changes."
    b:click "Recent changes"
    b:wait "before second"
  end)

  it("catches up after the history was compacted while the tab was hidden", function()
    local small <close> = http.node { watch_history_bytes = 4096 }
    small:put("flag", "first")
    b:go(small:url "/ui/#key=flag")
    b:wait "Keys ● Live"
    set_hidden(true)
    b:wait_gone "Live"
    small:put("flag", "second")
    for i = 1, 9 do small:put("junk" .. i, ("x"):rep(900)) end
    set_hidden(false)
    for _, text in ipairs { "second", "junk9", "Keys ● Live" } do b:wait(text) end
  end)

  it("applies a change that is larger than one piece of the stream", function()
    b:run [[window.statuses = new Set();
      const status = document.querySelector("#keys [role=status]");
      new MutationObserver(() => statuses.add(status.textContent)).observe(status, { childList: true })]]
    assert(c:mput({ large1 = ("x"):rep(1000000), large2 = ("x"):rep(1000000), large3 = ("x"):rep(1000000) }).ok)
    b:wait "large1 large2 large3"
    assert.is_false(b:run "return statuses.has('Connecting again')")
  end)

  it("says that a value may be outdated while reads fail, and recovers", function()
    b:run "window.working = fetch; fetch = () => Promise.reject(new TypeError())"
    b:wait "This value may be outdated"
    b:wait_gone "Live"
    c:put("flag", "second")
    b:run "fetch = working"
    b:wait "second"
    b:wait "flag ● Live"
  end)

  it("reports a late response, and ignores it after a newer one", function()
    hold("/kv/other", function() b:click "other" end)
    b:wait "The node has not answered yet."
    b:click "flag"
    c:put("other", "second")
    b:click "other"
    b:wait "second"
    assert.matches("second", b:run [[release();
      return fetch("/status").then(() => document.querySelector("pre").textContent)]])
  end)

  it("applies the changes that arrive while a folder is loaded", function()
    c:mput { ["dir/a"] = "", ["dir/b"] = "" }
    hold("prefix=dir", function() b:click "dir/" end)
    c:delete "dir/a"
    c:mput { ["dir/c"] = "", last = "" }
    b:wait "last"
    b:run "release()"
    b:wait "dir/ b c flag"
  end)

  it("shows nothing as live on a node that has lost its cluster, even if the node allows stale reads", function()
    local cluster <close> = nodes.cluster { read_policy = "stale" }
    local leader <const>, others <const> = cluster:wait_leader()
    cluster:client(leader):mput { flag = "first", other = "unrelated" }
    b:go(("http://%s/ui/#key=flag"):format(cluster.peers[others[1]]))
    b:wait "first"
    b:wait "other"
    cluster:crash(leader)
    cluster:crash(others[2])
    b:click "other"
    b:wait "unrelated"
    b:wait "This value may be outdated"
    b:wait_gone "Live"
  end)

  it("shows the data of a replaced cluster, although the versions are the same", function()
    replace_cluster { flag = "second", fresh = "" }
    b:wait "second"
    b:wait "flag fresh"
  end)

  it("does not overwrite the same version in a replaced cluster", function()
    edit "my work"
    replace_cluster { flag = "second" }
    b:click "Save"
    b:wait "Your value is not saved."
    b:click "Save my value anyway"
    b:wait "Saved."
  end)

  it("asks before it discards an edit", function()
    b:click "other"
    b:wait "unrelated"
    edit "my work"
    for _, leave in ipairs {
      function() b:run "history.back()" end,
      function() b:click "flag" end,
      function() b:click "Cancel" end,
      function() b:click "Data" end,
      function()
        b:click "New key"
        b:fill("Key", "new")
        b:click "Create"
      end,
    } do
      leave()
      assert.equal('Discard your unsaved changes to "other"?', b:answer(false))
      assert.same({ "my work", "#key=other" }, { draft(), b:run "return location.hash" })
    end
    assert.is_true(guards_unload())
    b:click "flag"
    b:answer(true)
    b:wait "first"
    assert.is_false(guards_unload())
  end)

  it("returns from the cluster view to an edit", function()
    edit "my work"
    b:click "Cluster"
    b:wait "n1 leads"
    b:click "Data"
    b:wait "flag Editing"
    assert.same({ "my work", "#key=flag" }, { draft(), b:run "return location.hash" })
  end)

  it("shows the renewal of a lease without downloading the value again", function()
    node:ask("PUT /kv/flag?raw&ttl=1000s", "leased")
    b:wait "expires in"
    b:run [[const working = fetch;
      window.downloads = 0;
      fetch = async (url, options) => {
        const response = await working(url, options);
        if (url.startsWith("/kv") && (await response.clone().text()).includes("leased")) downloads++;
        return response;
      }]]
    local function seconds() return tonumber(b:run("return document.body.innerText"):match "expires in (%d+) s") end
    wait_until(function() return seconds() < 999 end)
    local renewal <const> = ("POST /leases/%d/renew"):format(c:get("flag").lease)
    wait_until(function() return node:ask(renewal).status == 200 and seconds() >= 999 end)
    assert.equal(0, b:run "return downloads")
  end)

  it("does not ask if nothing was changed", function()
    c:put("flag", "two\r\nlines")
    b:wait "two lines"
    for _, leave in ipairs { "Cancel", "other" } do
      edit "two\nlines"
      assert.is_false(guards_unload())
      b:click(leave)
    end
    b:click "New key"
    b:press(browser.ESCAPE)
    b:wait_gone "If the key exists"
  end)

  it("asks before it discards a new key", function()
    b:click "New key"
    b:fill("Value", "my work")
    local function escape() b:press(browser.ESCAPE) end
    for _, leave in ipairs { escape, escape, escape, function() b:run "location.hash = 'cluster'" end } do
      leave()
      b:answer(false)
      b:find "dialog[open]"
      assert.equal("my work", draft())
    end
    assert.is_true(guards_unload())
    b:click "Cancel"
    b:answer(true)
    assert.is_false(guards_unload())
  end)

  it("keeps an edit when the lease of the key is revoked, and can create the key again", function()
    node:ask("PUT /kv/flag?raw&ttl=1h", "leased")
    b:wait "expires in"
    edit "my work"
    assert.equal(200, node:ask("DELETE /leases/" .. c:get("flag").lease).status)
    b:wait "This key has just been deleted"
    b:click "Save"
    b:click "Discard my value"
    b:answer(false)
    b:click "Create it again"
    b:wait "Saved."
    assert.equal("my work", c:get("flag").value)
  end)

  it("keeps an edit when the response to an earlier save arrives", function()
    edit "saved"
    hold("forward=true", function() b:click "Save" end)
    b:click "other"
    b:answer(true)
    b:wait "unrelated"
    edit "my work"
    b:run "release()"
    c:put("other", "theirs")
    b:wait "Somebody else has just changed this key."
    assert.equal("my work", draft())
  end)

  it("follows a key with a narrow token, and keeps edits until the user has signed in again", function()
    stop()
    start { tokens = true }
    local secret <const> = c:create_token({ id = "app", grants = { ["a/"] = "r", ["b/"] = "rw" } }).secret
    local function sign_in()
      b:fill("Secret of the token", secret)
      b:click "Sign in"
    end
    b:go(node:url "/ui/#key=b/flag")
    sign_in()
    b:wait "This key does not exist."
    c:put("b/flag", "first")
    edit "my work"
    b:click "New key"
    b:fill("Value", "more work")
    b:run 'new BroadcastChannel("kvserver-secret").postMessage({ kind: "forget" })' -- a sign-out in another tab
    sign_in()
    b:find "dialog[open]"
    assert.equal("more work", draft())
    b:click "Cancel"
    b:answer(true)
    b:click "Sign out"
    b:answer(false)
    assert.equal("my work", draft())
    b:click "Sign out"
    b:answer(true)
    b:wait "Secret of the token"
  end)

  it("warns only before it replaces valid JSON with other text", function()
    for _, text in ipairs { "{", "{}", "[1]" } do
      edit(text)
      b:click "Save"
      b:wait "Saved."
    end
    edit "[1,]"
    b:click "Save"
    assert.matches("valid JSON", b:answer(false))
    assert.same({ "[1]", "[1,]" }, { c:get("flag").value, draft() })
    b:click "Save"
    b:answer(true)
    b:wait "Saved."
    assert.equal("[1,]", c:get("flag").value)
  end)

  it("moves the focus between a value and thousands of keys", function()
    local entries <const> = {}
    for i = 1, 5000 do entries[("k%04d"):format(i)] = "value " .. i end
    b:go "about:blank"
    assert(c:mput(entries).ok)
    b:go(node:url "/ui/#key=flag")
    b:wait "k0099"
    b:wait "first"
    b:run "document.querySelector('[type=search]').focus()"
    b:press(browser.TAB, browser.ENTER, browser.TAB, browser.TAB)
    assert.equal("Edit", focused())
    for i, width in ipairs { 1280, 390 } do
      b:show { width = width }
      b:press(browser.ESCAPE)
      b:find "#tree :focus"
      b:press(browser.TAB, browser.ENTER)
      b:wait("value " .. i)
      b:press(browser.TAB, browser.TAB)
      assert.equal("Edit", focused())
    end
  end)
end)
