-- Tests the bounds and the order of GET /kv, and what other routes do with these parameters.
local client = require "kvserver.client"
local etcd = require "spec.support.etcd"
local http = require "spec.support.http"
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local seeded = require "spec.support.seeded"
local spelling = require "kvserver.base.spelling"

-- Returns the page that a listing of `state` (key -> value) must have.
local function model_page(state, query)
  local keys <const>, page <const> = {}, { next = "" }
  for key in pairs(state) do
    local is_within <const> = key > query.after and (query.before == "" or key < query.before)
    if is_within and key:sub(1, #query.prefix) == query.prefix then keys[#keys + 1] = key end
  end
  table.sort(keys, query.reverse and function(a, b) return a > b end or nil)
  for i = 1, math.min(#keys, query.limit) do page[i] = { keys[i], not query.keys_only and state[keys[i]] or nil } end
  if #keys > query.limit then page.next = keys[query.limit] end
  return page
end

local function read_page(c, query)
  local line = "GET /kv?"
  for _, name in ipairs { "prefix", "after", "before", "reverse", "limit", "keys_only", "at" } do
    local text <const> = httpclient.percent_encode(spelling.of(tostring(query[name])))
    if query[name] ~= nil then line = ("%s%s=%s&"):format(line, name, text) end
  end
  local body <const> = c:ask(line).json
  local page <const> = { next = spelling.bytes(assert(body.next, body.err_msg)) }
  for i, entry in ipairs(body.entries) do page[i] = { spelling.bytes(entry.key), entry.value } end
  return page, line
end

describe("a listing", function()
  for title, rounds in pairs { [""] = 5, [" #long"] = 60 } do
    it("agrees with a model for all bounds, orders, limits and indices" .. title, seeded.run(function(random)
      local c <close> = etcd.cluster { step_bytes = 1024 }
      local function word(min, max) return random.bytes(random.int(min, max), { "\0", "\1", "/", "a", "\xff" }) end
      local function bound() return random.chance(40) and "" or word(1, 3) end
      local moments <const> = { { at = 0, state = {} } }
      for round = 1, rounds do
        local state <const>, entries <const>, deleted <const> = {}, {}, word(1, 2)
        assert.equal(200, c:ask("DELETE /kv?prefix=" .. httpclient.percent_encode(spelling.of(deleted))).status)
        for key, value in pairs(moments[round].state) do
          if key:sub(1, #deleted) ~= deleted then state[key] = value end
        end
        for i = 1, 80 do
          local key <const> = word(1, 4)
          entries[i], state[key] = { key = spelling.of(key), value = "v" .. round }, "v" .. round
        end
        local written <const> = c:ask("POST /kv/mput", json.encode { entries = entries })
        moments[round + 1] = { at = written.headers["x-raft-index"], state = state }
        for _ = 1, 25 do
          local moment <const> = random.chance(60) and random.pick(moments) or { state = state }
          local query <const> = {
            prefix = word(0, random.int(0, 2)), after = bound(), before = bound(), reverse = random.chance(60),
            limit = random.pick { 1, 2, 9, 1000 }, keys_only = random.chance(30), at = moment.at,
          }
          for _ = 1, 3 do
            local page <const>, line <const> = read_page(c, query)
            assert.same(model_page(moment.state, query), page, line)
            if page.next == "" then break end
            query[query.reverse and "before" or "after"] = page.next
          end
        end
      end
    end))
  end

  it("has no key before the least key", function()
    local c <close> = etcd.cluster {}
    c:put "a"
    assert.same({ next = "" }, (read_page(c, { before = "\0" })))
  end)

  it("ends a descending page at the limit of bytes #long", function()
    local node <close> = http.node()
    local c <close>, at = client.connect(node:url(), { timeout_ms = 60000 }), nil
    for i = 1, 6 do at = c:put(i, ("v"):rep(1000000)).index end
    assert.equal("3", c:scan({ reverse = true }).next)
    c:delete_prefix("", { all = true })
    assert.equal("3", c:scan({ reverse = true, at = at }).next)
    assert.equal("", c:scan({ reverse = true, at = at, keys_only = true }).next)
  end)

  it("holds only about a page of a deleted prefix while its client does not read #long", function()
    local node <close> = http.node { watch_history_bytes = 48 << 20 }
    local c <close>, slow <const>, at = client.connect(node:url(), { timeout_ms = 60000 }), {}, nil
    for i = 10, 49 do at = node:ask("PUT /kv/" .. i .. "?raw", ("\1"):rep(1000000)).headers["x-raft-index"] end
    c:delete_prefix("", { all = true })
    for i = 1, 8 do
      slow[i] = node:connect()
      slow[i]:send(http.request("GET /kv?reverse&limit=3&at=" .. at))
      assert.matches("^HTTP/1.1 200", slow[i]:expect "\r\n\r\n")
    end
    for _, connection in ipairs(slow) do connection:__close() end
  end)

  it("is refused if a bound or the order is malformed", function()
    local c <close> = etcd.cluster {}
    for query in ("before=%zz before=%00x before=a&before=b reverse=maybe"):gmatch "%S+" do
      assert.equal(400, c:ask("GET /kv?" .. query).status, query)
    end
  end)
end)

describe("a filter or a preview", function()
  local NAMES <const> = [[match pattern glob regex filter suffix ends_with contains include exclude except older_than
    newer_than preview endsWith OLDER-THAN Preview match[] match%5B0%5D filter[name] %6Datch]]

  it("is refused by the deletion of a prefix, with its name and an alternative", function()
    local node <close> = http.node()
    node:ask("PUT /kv/k", '{"value":"v"}')
    for name in NAMES:gmatch "%S+" do
      local response <const> = node:ask("DELETE /kv?prefix=k&" .. name .. "=*.tmp")
      assert.equal(400, response.status, name)
      assert.matches("; to delete only some keys .* GET /kv", response.body)
    end
    assert.matches('"endsWith: ', node:ask("DELETE /kv?prefix=k&endsWith=a").body)
    for query in ("preview preview=true preview=1 preview=yes match=false match=&match=a"):gmatch "%S+" do
      assert.equal(400, node:ask("DELETE /kv?prefix=k&" .. query).status, query)
    end
    for body in ([[{"match":"a"} {"olderThan":5} {"exclude":["k"]} {"filter":{"a":1}} {"filter":[{}]}
      {"preview":true} {"end":["a","b"]} {"exclude":[]}]]):gmatch "%S+" do
      assert.equal(400, node:ask("DELETE /kv?prefix=k", body).status, body)
    end
    assert.equal(200, node:ask("GET /kv/k").status)
  end)
end)

describe("a range outside of a listing", function()
  it("is refused if the deletion of a prefix would ignore it", function()
    local c <close> = etcd.cluster {}
    c:put "k"
    for query in ([[before=a end=a range_end=a start=%zz end=&end=a range%5Fend=a reverse=true&limit=1
      limit=1&reverse reverse=%74rue&limit=1 %72everse=%31&limit=1]]):gmatch "%S+" do
      assert.equal(400, c:ask("DELETE /kv?prefix=k&" .. query).status, query)
    end
    assert.equal(400, c:ask("DELETE /kv?prefix=k", '{"before":"a"}').status)
    assert.equal(200, c:ask("GET /kv/k").status)
  end)

  it("is ignored by Consul's API", function()
    local c <close> = etcd.cluster {}
    c:put "k"
    local response <const> = c:ask "GET /v1/kv/k?before=%zz&reverse=maybe&start=a&all"
    assert.same({ 200, "before, reverse, start, all" }, { response.status, response.headers["x-ignored"] })
  end)
end)
