-- Tests the commands of kvctl for access tokens.
local client = require "kvserver.client"
local kvctl = require "spec.support.kvctl"
local server = require "kvserver.server"

-- Rotates a new token. Returns the result of kvctl, and the date of the token's first expiry.
local function rotate(expires_in_ms, ...)
  local node <close> = assert(server.start { listen = "127.0.0.1:0", tokens = true })
  local address <const> = "127.0.0.1:" .. node:port()
  local http <close> = client.connect(address, { token = node:console_secret(), timeout_ms = 60000, retry_ms = 60000 })
  local admin <const> = http:create_token { id = "ops", admin = true }
  local app <const> = http:create_token { id = "app", grants = { a = "r" }, expires_in_ms = expires_in_ms }
  local result <const> = kvctl.run({ endpoints = address, token = admin.secret }, "token", "rotate", "app", ...)
  return result, app.expires_at_ms and os.date("!%Y-%m-%d %H:%M UTC", app.expires_at_ms // 1000)
end

describe("kvctl token rotate", function()
  it("names an expiry that it keeps, and the option that changes it", function()
    local result <const>, date <const> = rotate(86400000)
    assert.equal(0, result.code, result.stderr)
    assert.matches("^%S+\n$", result.stdout)
    assert.matches(("expires on %s; a rotation with --expires-in-ms"):format(date), result.stderr, 1, true)
  end)

  it("fails if the new secret has already expired", function()
    local result <const>, date <const> = rotate(1)
    assert.same({ 1, "" }, { result.code, result.stdout })
    assert.matches(("has already expired on %s; a rotation with --expires-in-ms"):format(date), result.stderr, 1, true)
  end)

  it("is silent if there is no expiry, or a new one", function()
    for _, result in ipairs { (rotate(nil)), (rotate(1, "--expires-in-ms", "60000")) } do
      assert.same({ 0, "" }, { result.code, result.stderr })
      assert.matches("^%S+\n$", result.stdout)
    end
  end)
end)
