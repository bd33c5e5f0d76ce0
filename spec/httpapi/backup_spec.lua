-- Tests GET /backup, which returns the state of a node as a file while the node continues to work.
local datadir = require "kvserver.datadir"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local kvsm = require "native.kvsm"
local nodes = require "spec.support.nodes"
local types = require "kvserver.types"
local wait_until = require "spec.support.wait_until"

local MIB <const> = 1 << 20

local function inspect(body)
  local dir <close> = directory.new()
  dir:write("backup", body)
  return assert(datadir.check_snapshot(dir.path, "backup"))
end

-- Returns the digest of the state in a backup, after a restored cluster has raised its level again.
local function digest_of(body)
  local sm <close> = kvsm.new()
  assert(sm:restore(body))
  sm:apply(sm:stats().last_applied + 1, { op = "level", level = types.command_level })
  return sm:stats().digest
end

describe("GET /backup", function()
  it("returns a complete backup, with its log index and its cluster id", function()
    local node <close> = http.node()
    node:put("a", "1")
    node:put("text", ("ä\n"):rep(60000))
    node:put("binary", ("\0\xff~"):rep(60000))
    local backup = node:ask "GET /backup"
    local found, stats = inspect(backup.body), node.server:stats()
    assert.same({ 200, "application/x-ndjson", tostring(found.index), found.cluster },
      { backup.status, backup.headers["content-type"], backup.headers["x-raft-index"], backup.headers["x-cluster"] })
    assert.equal(('attachment; filename="kvserver-%d.backup"'):format(found.index),
      backup.headers["content-disposition"])
    assert.same({ nil, 3, stats.digest, "n1" },
      { found.what, found.keys, digest_of(backup.body), found.members[1].id })
    assert.equal(backup.body, node:ask("GET /backup?read=stale").body)
    assert.equal(200, node:ask("HEAD /backup").status)
  end)

  it("returns the state at a single point in time, even if keys change during the download #long", function()
    local node <close> = http.node()
    for i = 1, 20 do node:put("k" .. i, ("a"):rep(MIB)) end
    local digest <const> = node.server:stats().digest
    local reader <close> = node:connect()
    reader:send(http.request "GET /backup")
    local first = reader:expect(100000)
    for i = 1, 20 do node:put("k" .. i, "b") end
    local head, rest = first:match "^(.-\r\n\r\n)(.*)$"
    assert.matches("Transfer-Encoding: chunked", head, 1, true)
    local body, at = {}, 1
    rest = rest .. reader:expect "\r\n0\r\n\r\n"
    while true do
      local size, data = rest:match("^(%x+)\r\n()", at)
      size = tonumber(size, 16)
      if size == 0 then break end
      body[#body + 1], at = rest:sub(data, data + size - 1), data + size + 2
    end
    assert.equal(digest, digest_of(table.concat(body)))
  end)

  it("returns either all keys of a large batch, or none of them #long", function()
    local node <close> = http.node { request_timeout_ms = 600000 }
    local entries = {}
    for i = 1, 100000 do entries[i] = ('{"key":"k%06d","value":"1"}'):format(i) end
    local writer <close> = node:connect()
    writer:send(http.request("POST /kv/mput", ('{"entries":[%s]}'):format(table.concat(entries, ","))))
    local keys
    repeat
      local backup = node:ask "GET /backup?read=stale"
      assert.equal(200, backup.status)
      keys = inspect(backup.body).keys
      assert.is_true(keys == 0 or keys == #entries, keys)
    until keys > 0
    assert.equal(200, writer:receive().status)
  end)

  it("works at a follower; without a leader, it works only if the client accepts a stale state", function()
    local c <close> = nodes.cluster { request_timeout_ms = 300 }
    local leader, others = c:wait_leader()
    assert.equal(200, c:ask(leader, "PUT /kv/a", '{"value":"1"}').status)
    assert.equal(1, inspect(c:ask(others[1], "GET /backup").body).keys)
    c:crash(leader)
    c:crash(others[2])
    assert.is_true(c:ask(others[1], "GET /backup").status >= 503)
    assert.equal(1, inspect(c:ask(others[1], "GET /backup?read=stale").body).keys)
  end)

  it("is aborted if its client reads too slowly, so that the node does not keep too many old values #long", function()
    local node <close> = http.node { max_body_bytes = 8 * MIB, max_value_bytes = 8 * MIB }
    for i = 1, 10 do node:put("k" .. i, ("a"):rep(8 * MIB - 1)) end
    local reader <close> = node:connect()
    reader:send(http.request "GET /backup")
    reader:expect "\r\n\r\n"
    for i = 1, 9 do node:put("k" .. i, ("b"):rep(8 * MIB - 1)) end
    local body, why = reader:rest()
    assert.equal("closed", why)
    assert.is_true(#body < 70 * MIB)
  end)

  it("is refused while four other backups are being sent", function()
    local node <close> = http.node()
    for i = 1, 10 do node:put("k" .. i, ("a"):rep(MIB)) end
    local readers = {}
    for i = 1, 4 do
      readers[i] = node:connect()
      readers[i]:send(http.request "GET /backup")
      readers[i]:expect "\r\n\r\n"
    end
    assert.equal(503, node:ask("GET /backup").status)
    readers[1].socket:close()
    wait_until(function() return node:ask("HEAD /backup").status == 200 end)
    for i = 2, 4 do readers[i].socket:close() end
  end)
end)
