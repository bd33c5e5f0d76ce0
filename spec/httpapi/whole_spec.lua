-- Tests the parameter `whole` of GET /kv, POST /kv/mget and GET /watch.
local http = require "spec.support.http"
local json = require "kvserver.json"

local FLAGS_MAX <const> = "18446744073709551615"
local MIB <const> = 1 << 20

local function read(node, line, body)
  local response <const> = node:ask(line, body)
  assert.equal(200, response.status, response.body)
  return json.decode(response.body), math.tointeger(response.headers["x-raft-index"])
end

-- Returns key -> the fields that `whole` adds.
local function details_of(entries)
  local found <const> = {}
  for _, entry in ipairs(entries) do
    found[entry.key] = { flags = entry.flags, ttl_ms = entry.ttl_ms, role = entry.lease_role, session = entry.session }
  end
  return found
end

local function fill(node, count, value)
  local entries, index = {}, nil
  for i = 1, count do
    entries[#entries + 1] = { key = ("k%06d"):format(i), value = value }
    if #entries == 10000 or i == count then
      entries, index = {}, select(2, read(node, "POST /kv/mput", json.encode { entries = entries }))
    end
  end
  return index
end

describe("a read with `whole`", function()
  it("has the flags, the TTL and the session of each key, now and after the keys are deleted", function()
    local node <close> = http.node()
    local session <const> = read(node, "PUT /v1/session/create", '{"Behavior":"delete","TTL":"1h"}').ID
    read(node, "PUT /v1/kv/held?flags=7&acquire=" .. session, "1")
    read(node, "PUT /v1/kv/flagged?flags=" .. FLAGS_MAX, "1")
    read(node, "PUT /kv/alone?ttl=2h", '{"value":"1"}')
    local lease <const> = read(node, "PUT /kv/owner?ttl=3h", '{"value":"1"}').lease
    read(node, "PUT /kv/guest?lease=" .. lease, '{"value":"1"}')
    node:put("plain", "1")
    local expected <const> = {
      held = { flags = "7", session = { behavior = "delete", ttl_ms = 3600000 } }, flagged = { flags = FLAGS_MAX },
      alone = { ttl_ms = 7200000 }, owner = { ttl_ms = 10800000, role = "owner" },
      guest = { ttl_ms = 10800000, role = "guest" }, plain = {},
    }
    local keys <const> = '{"keys":["plain","held","flagged","alone","owner","guest","missing","held"]}'
    local listing <const>, index <const> = read(node, "GET /kv?whole=true")
    assert.same(expected, details_of(listing.entries))
    assert.is_true(listing.entries[1].expires_in_ms > 0)
    assert.same(expected, details_of(read(node, "POST /kv/mget?whole=true", keys).entries))
    assert.same({}, details_of(read(node, "GET /kv").entries).held)

    read(node, "DELETE /kv?all=true")
    expected.owner.role, expected.guest.role = nil, nil
    assert.same(expected, details_of(read(node, "GET /kv?whole=true&at=" .. index).entries))
    assert.same(expected, details_of(read(node, "POST /kv/mget?whole=true&at=" .. index, keys).entries))
    local replaced <const> = {}
    for _, event in ipairs(read(node, "GET /watch?prefix=&previous=true&whole=true&after=" .. index).events) do
      for _, change in ipairs(event.changes) do replaced[#replaced + 1] = change.previous end
    end
    assert.same(expected, details_of(replaced))
    assert.equal(400, node:ask("GET /watch?prefix=&whole=true").status)
  end)

  it("lists more keys than a page has, unless it has a limit", function()
    local node <close> = http.node()
    fill(node, 10002, "")
    local listing <const> = read(node, "GET /kv?whole=true&keys_only=true&after=k000001")
    assert.same({ 10001, "" }, { #listing.entries, listing.next })
    assert.equal("k000002", read(node, "GET /kv?whole=true&limit=2").next)
  end)

  it("lists a past that needs several overlays, in both directions #long", function()
    local node <close> = http.node { watch_history_bytes = 8 * MIB }
    local index <const> = fill(node, 300000, "1")
    local expected <const> = {}
    for _, order in ipairs { "", "&reverse=true" } do expected[order] = node:ask("GET /kv?whole=true" .. order).body end
    while read(node, "DELETE /kv?prefix=k").more do end
    node:put("k250000new", "1")
    for order, body in pairs(expected) do
      assert.is_true(body == node:ask(("GET /kv?whole=true&at=%d%s"):format(index, order)).body, order)
    end
  end)

  it("is cut off, and never ends like a page, if a slow reader loses its view #long", function()
    local node <close> = http.node { max_body_bytes = 8 * MIB, max_value_bytes = 8 * MIB }
    for i = 1, 24 do node:put("k" .. i, ("a"):rep(4 * MIB)) end
    local reader <close> = node:connect()
    reader:start(http.request "GET /kv?whole=true")
    for i = 1, 24 do node:put("k" .. i, "") end
    local has_ended <const>, response <const> = pcall(reader.receive, reader)
    assert.is_false(has_ended and response ~= nil and json.decode(response.body) ~= nil)
  end)
end)
