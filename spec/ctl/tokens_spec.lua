-- Tests the commands of kvctl for access tokens.
local client = require "kvserver.client"
local kvctl = require "spec.support.kvctl"
local server = require "kvserver.server"

-- Rotates a new token. Returns the error output, and the date of the token's first expiry.
local function rotate(expires_in_ms, ...)
  local node <close> = assert(server.start { listen = "127.0.0.1:0", tokens = true })
  local address <const> = "127.0.0.1:" .. node:port()
  local http <close> = client.connect(address, { token = node:console_secret(), timeout_ms = 60000, retry_ms = 60000 })
  local admin <const> = http:create_token { id = "ops", admin = true }
  local app <const> = http:create_token { id = "app", grants = { a = "r" }, expires_in_ms = expires_in_ms }
  local result <const> = kvctl.run({ endpoints = address, token = admin.secret }, "token", "rotate", "app", ...)
  assert.equal(0, result.code, result.stderr)
  assert.matches("^%S+\n$", result.stdout)
  return result.stderr, app.expires_at_ms and os.date("!%Y-%m-%d %H:%M UTC", app.expires_at_ms // 1000)
end

describe("kvctl token rotate", function()
  it("names an expiry that it keeps, and the option that changes it", function()
    for ms, words in pairs { [1] = "has already expired", [86400000] = "expires" } do
      local warning <const>, date <const> = rotate(ms)
      assert.matches(("%s on %s; a rotation with --expires-in-ms"):format(words, date), warning, 1, true)
    end
  end)

  it("is silent if there is no expiry, or a new one", function()
    assert.equal("", (rotate(nil)))
    assert.equal("", (rotate(86400000, "--expires-in-ms", "60000")))
  end)
end)
