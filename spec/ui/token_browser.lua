--- Tests the page of a live cluster with access tokens.
local browser = require "spec.support.browser"
local client = require "kvserver.client"
local http = require "spec.support.http"

describe("the page with access tokens", function()
  local b, node, c, ops
  lazy_setup(function() b = browser.open() end)
  lazy_teardown(function() b:__close() end)
  before_each(function()
    node = http.node { tokens = true }
    c = client.connect(node:url(), { token = node.server:console_secret() })
    ops = c:create_token({ id = "ops", admin = true }).secret
    assert(c:mput({ ["app/a"] = "public", ["vault/pin"] = "classified" }).ok)
  end)
  after_each(function()
    b:go "about:blank"
    c:close()
    node:__close()
  end)

  local function sign_in(secret)
    b:fill("Secret of the token", secret)
    b:click "Sign in"
  end
  local function open(place, secret)
    b:go(node:url("/ui/" .. place))
    sign_in(secret)
  end

  it("stays signed in after a reload, and gives the secret to no other port", function()
    open("#key=app/a", ops)
    b:wait "public"
    b:go "about:blank"
    b:go(node:url "/ui/#key=vault/pin")
    b:wait "classified"
    assert.same({}, b:devtools("Storage.getCookies", {}).cookies)
    local other <close> = http.node()
    b:go(other:url "/status")
    assert.equal(0, b:run "return sessionStorage.length + localStorage.length")
  end)

  it("opens a link in a new tab without a sign-in, and signs out of all tabs", function()
    open("#data", ops)
    b:wait "Token ops"
    do
      local _ <close> = b:new_tab(node:url "/ui/#key=vault/pin")
      b:wait "classified"
      b:click "Sign out"
      b:wait "Secret of the token"
    end
    b:wait "Secret of the token"
  end)

  it("signs out of a tab that shows another site at that time, and keeps a later sign-in", function()
    open("#key=vault/pin", ops)
    b:wait "classified"
    b:go "about:blank"
    do
      local _ <close> = b:new_tab(node:url "/ui/")
      sign_in(ops)
      b:click "Sign out"
      b:wait "Secret of the token"
    end
    b:go(node:url "/ui/#key=vault/pin")
    b:wait "Secret of the token"
    assert.not_matches(ops, b:run "return JSON.stringify([sessionStorage, localStorage])", 1, true)
    sign_in(ops)
    b:wait "classified"
    b:go "about:blank"
    b:go(node:url "/ui/#key=app/a")
    b:wait "public"
  end)

  it("follows the keys, and downloads a binary value and a backup", function()
    open("#data", ops)
    b:wait "Keys ● Live"
    assert(c:put("blob", "\xff\0\r\n").ok)
    b:click "blob"
    assert.equal("\xff\0\r\n", b:download "Download")
    b:click "Cluster"
    b:click "Download a backup"
    assert.matches("classified", b:download "Download")
  end)

  it("saves no backup whose download was interrupted", function()
    open("#cluster", ops)
    b:click "Download a backup"
    b:run [[const working = fetch;
      fetch = async (url, options) => url !== "/backup" ? working(url, options)
        : new Response(new ReadableStream({ pull: stream => stream.error(new TypeError()) }))]]
    b:click "Download"
    b:wait "The download was interrupted"
  end)

  it("keeps nothing that a revoked token has read, after a sign-in with a weaker one", function()
    local weak <const> = c:create_token({ id = "weak", grants = { ["app/"] = "rw" } }).secret
    assert.equal(200, c:http("PUT", "/v1/session/create", { body = '{"Name":"classified job"}' }).status)
    open("#cluster", ops)
    b:wait "classified job"
    b:click "Data"
    b:click "vault/"
    b:click "pin"
    b:click "Recent changes"
    b:wait "after classified"
    b:click "Edit"
    assert.equal(200, c:http("DELETE", "/tokens/ops").status)
    sign_in(weak)
    b:wait "Token weak"
    local all <const> = b:run [[return [location.href, document.body.textContent,
      ...[...document.querySelectorAll("input, textarea")].map(field => field.value)].join(" ")]]
    for _, text in ipairs { "classified", "vault", "Add a member", "Remove" } do assert.not_matches(text, all) end
    b:click "app/a"
    b:wait "public"
  end)

  it("closes the dialogs of a revoked token", function()
    local weak <const> = c:create_token({ id = "weak", grants = { ["app/"] = "rw" } }).secret
    open("#key=vault/pin", ops)
    b:click "Delete"
    assert.equal(200, c:http("DELETE", "/tokens/ops").status)
    sign_in(weak)
    b:wait "Token weak"
    assert.not_matches("vault", b:run "return document.body.textContent")
  end)

  it("keeps an edit for another token only if this token may write the key", function()
    local writer <const> = c:create_token({ id = "writer", grants = { ["app/"] = "rw" } }).secret
    local reader <const> = c:create_token({ id = "reader", grants = { ["app/"] = "r" } }).secret
    local function draft() return b:run "return document.querySelector('textarea')?.value ?? 'none'" end
    open("#key=app/a", ops)
    b:click "Edit"
    b:fill("New value", "my work")
    assert.equal(200, c:http("DELETE", "/tokens/ops").status)
    b:wait "Your unsaved changes are kept only if the token may read and write their key."
    sign_in(writer)
    b:wait "Token writer"
    assert.equal("my work", draft())
    assert.equal(200, c:http("DELETE", "/tokens/writer").status)
    sign_in(reader)
    b:wait "public"
    assert.equal("none", draft())
  end)

  it("follows no redirect, which would pass the secret on", function()
    open("#data", ops)
    b:wait "Token ops"
    assert.is_true(b:run 'return fetch("/ui").then(response => response.redirected)')
    assert.equal("no_response", b:run 'return import("./api.js").then(api => api.getText("/ui")).catch(e => e.code)')
  end)

  it("tells a token that it may only read", function()
    open("#key=app/a", c:create_token({ id = "reader", grants = { ["app/"] = "r" } }).secret)
    b:wait "Token reader (read-only)"
    b:wait "Your token may read this key, but not change it."
  end)

  it("neither names nor deletes the keys of a lease that a token may not use", function()
    local lease <const> = c:put("app/a", "1", { ttl_ms = 3600000 }).lease
    assert(c:put("vault/pin", "2", { lease = lease }).ok)
    open("#key=app/a", c:create_token({ id = "app", grants = { ["app/"] = "rw" } }).secret)
    b:click "Delete"
    b:wait "Other keys on its lease may be deleted with it. They cannot be listed:"
    b:click "Delete"
    b:find "dialog .notice.bad"
    assert.not_matches("vault", b:text())
    assert.same({ "1", "2" }, { c:get("app/a").value, c:get("vault/pin").value })
  end)

  it("says that no token has a secret with characters that a header cannot contain", function()
    open("", "пароль€")
    b:wait "No token has this secret"
  end)
end)
