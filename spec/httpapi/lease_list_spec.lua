-- Tests GET /leases.
local client = require "kvserver.client"
local http = require "spec.support.http"
local json = require "kvserver.json"

-- Returns the numbers of the leases of all pages in ascending order, and the number of pages.
local function list(node, query, secret)
  local numbers <const>, pages, after = {}, 0, ""
  repeat
    local response <const> = node:ask(("GET /leases?%s&after=%s"):format(query, after), nil,
      { secret and "Authorization: Bearer " .. secret })
    assert.equal(200, response.status)
    local page <const> = json.decode(response.body)
    for _, lease in ipairs(page.leases) do numbers[#numbers + 1] = lease.lease end
    pages, after = pages + 1, page.next
  until after == ""
  return numbers, pages
end

describe("GET /leases", function()
  it("lists the leases with and without keys, in pages", function()
    local node <close> = http.node()
    local c <close> = client.connect(node:url(), { timeout_ms = 60000 })
    assert.equal('{"ok":true,"leases":[],"next":""}', node:ask("GET /leases").body)
    local empty <const>, ended <const> = c:grant_lease(3600000).lease, c:grant_lease(3600000).lease
    local of_key <const> = c:put("a", "1", { ttl = "2h" }).lease
    assert(c:release_lease(ended).ok)
    local leases <const> = json.decode(node:ask("GET /leases").body).leases
    for _, lease in ipairs(leases) do
      assert.is_true(lease.expires_in_ms > 0 and lease.expires_in_ms <= lease.ttl_ms)
      lease.expires_in_ms = nil
    end
    assert.same({ { lease = empty, ttl_ms = 3600000, keys_count = 0 },
      { lease = of_key, ttl_ms = 7200000, keys_count = 1 } }, leases)
    assert.same({ { empty, of_key }, 2 }, { list(node, "limit=1") })
    assert.equal(http.error_body("bad_request", "after: expected the number of a lease"),
      node:ask("GET /leases?after=a").body)
  end)

  it("shows a token only the leases that it may use, and bounds the work of a page", function()
    local node <close> = http.node { tokens = true }
    local function connect(secret) return client.connect(node:url(), { token = secret, timeout_ms = 60000 }) end
    local admin <close> = connect(node.server:console_secret())
    local secret <const> = admin:create_token({ id = "app", grants = { ["app/"] = "rw" } }).secret
    local app <close> = connect(secret)
    local entries <const> = {}
    for i = 1, 1500 do entries[i] = { key = "other/" .. i, value = "", ttl_ms = 3600000 } end
    assert(admin:mput(entries).ok)
    local usable <const> = { app:grant_lease(3600000).lease, admin:put("app/a", "", { ttl = "1h" }).lease }
    assert.same({ usable, 2 }, { list(node, "limit=10000", secret) })
    assert.equal(1502, #list(node, "limit=10000", node.server:console_secret()))
  end)
end)
