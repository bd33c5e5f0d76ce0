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

  it("says that no token has a secret with characters that a header cannot contain", function()
    open("", "пароль€")
    b:wait "No token has this secret"
  end)
end)
