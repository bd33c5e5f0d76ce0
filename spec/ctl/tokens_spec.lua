-- Tests the commands of kvctl for access tokens.
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local commands = require "kvserver.admin.commands"
local kvctl = require "spec.support.kvctl"
local server = require "kvserver.server"

-- Rotates a new token. Returns the result of kvctl, the date of the token's first expiry, and its record.
local function rotate(expires_in_ms, ...)
  local node <close> = assert(server.start { listen = "127.0.0.1:0", tokens = true })
  local address <const> = "127.0.0.1:" .. node:port()
  local http <close> = client.connect(address, { token = node:console_secret(), timeout_ms = 60000, retry_ms = 60000 })
  local admin <const> = http:create_token { id = "ops", admin = true }
  local app <const> = http:create_token { id = "app", grants = { a = "r" }, expires_in_ms = expires_in_ms }
  local result <const> = kvctl.run({ endpoints = address, token = admin.secret }, "token", "rotate", "app", ...)
  return result, app.expires_at_ms and os.date("!%Y-%m-%d %H:%M UTC", app.expires_at_ms // 1000),
    client.connect(address, { token = admin.secret }):tokens().tokens[1]
end

describe("kvctl token rotate", function()
  it("names an expiry that it keeps, and the option that changes it", function()
    local result <const>, date <const> = rotate(86400000)
    assert.equal(0, result.code, result.stderr)
    assert.matches("^%S+\n$", result.stdout)
    assert.matches(("expires on %s; a rotation with --expires-in-ms"):format(date), result.stderr, 1, true)
  end)

  it("refuses a token that has expired, and changes nothing", function()
    local result <const>, _, token <const> = rotate(1)
    assert.same({ 1, "" }, { result.code, result.stdout })
    assert.matches("already expired, so it was not rotated; a rotation with --expires-in-ms", result.stderr, 1, true)
    assert.same({ "app" }, { token.id, token.old_secret_expires_in_ms })
  end)

  it("returns the secret although the client's clock is past the expiry", function()
    local warn <const> = stub(arguments, "warn")
    finally(function() warn:revert() end)
    local http <const> = {
      tokens = function() return { ok = true, tokens = { { id = "app", expires_in_ms = 1000 } } } end,
      rotate_token = function() return { ok = true, id = "app", secret = "new", expires_at_ms = 1000 } end,
    }
    local node <const> = { http = function() return http end }
    assert.equal("new", commands.by_name["token.rotate"].in_console(node, "app").secret)
  end)

  it("is silent if there is no expiry, or a new one", function()
    for _, result in ipairs { (rotate(nil)), (rotate(1, "--expires-in-ms", "60000")) } do
      assert.same({ 0, "" }, { result.code, result.stderr })
      assert.matches("^%S+\n$", result.stdout)
    end
  end)
end)
