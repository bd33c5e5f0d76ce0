-- Tests GET /backup/log in simulated clusters. spec/saved_log/ tests what kvctl makes of its responses.
local consul = require "spec.support.consul"
local directory = require "spec.support.directory"
local replica = require "kvserver.replica"

local function decode(response)
  assert.equal(200, response.status, response.body)
  local version, index, _, _, digest, members, earlier, count, at = ("<B i8 I4 I2 c32 i8 i8 B"):unpack(response.body)
  assert.equal(1, version)
  local entries <const> = response.body:sub(at + 8 * count)
  return {
    index = index, digest = digest, fingerprints = response.body:sub(at, at + 8 * count - 1), entries = entries,
    members = members, earlier = earlier, count = replica.measure(entries, 0),
  }
end

local function put(c, value)
  return math.tointeger(c:ask("PUT /kv/a?raw", value).headers["x-raft-index"])
end

describe("GET /backup/log", function()
  it("gives entries at a follower that lead to its digest, and changes nothing", function()
    local c <close> = consul.cluster { nodes = 3 }
    local last <const> = put(c, "1")
    local reply <const> = decode(c:ask("GET /backup/log?after=0", nil, { node = c.follower }))
    local state <close> = replica.new()
    state:apply(reply.entries, 0, last)
    assert.same({ last, reply.digest }, { state:state() })
    assert.same({ last, last }, { reply.index, c:ask("GET /status").json.last_index })
  end)

  it("gives entries that restore the command level of a later backup", function()
    local c <close> = consul.cluster()
    local dir <close> = directory.new()
    dir:write("backup", c:ask("GET /backup").body)
    local last <const> = put(c, "1")
    local reply <const> = decode(c:ask "GET /backup/log?after=0")
    local state <close> = replica.new()
    assert(state:load(dir.path .. "/backup"))
    state:apply(reply.entries, 0, last)
    assert.same({ last, reply.digest }, { state:state() })
  end)

  it("ends at `at`, and has the fingerprints of the entries up to `after`", function()
    local c <close> = consul.cluster()
    for i = 1, 70 do put(c, tostring(i)) end
    local before <const> = decode(c:ask "GET /backup/log?after=0&at=68")
    assert.equal(68, before.count)
    assert.equal(select(2, replica.measure(before.entries, 64)), decode(c:ask "GET /backup/log?after=68").fingerprints)
    assert.equal(64 * 8, #decode(c:ask "GET /backup/log").fingerprints)
    assert.equal(0, decode(c:ask "GET /backup/log?after=18446744073709551615").count)
  end)

  it("has the same hash for a configuration, whether it is in the state or only in the log", function()
    local c <close> = consul.cluster { nodes = 3 }
    local before <const> = decode(c:ask "GET /backup/log")
    assert.equal(200, c:ask("DELETE /cluster/members/n" .. c.follower).status)
    local later <const> = decode(c:ask("GET /backup/log?after=" .. before.index))
    assert.same({ before.members, before.members }, { before.earlier, later.earlier })
    assert.not_equal(before.members, later.members)
  end)

  it("reads about a megabyte at a time, and little for fingerprints", function()
    local c <close> = consul.cluster()
    local first <const> = put(c, ("x"):rep(400000))
    for _ = 1, 3 do put(c, ("x"):rep(400000)) end
    local reply <const> = decode(c:ask("GET /backup/log?after=" .. first))
    assert.same({ 2, 8, first + 3 }, { reply.count, #reply.fingerprints, reply.index })
  end)

  it("fails at a node that is cut off, instead of saying that nothing is new", function()
    local c <close> = consul.cluster { nodes = 3 }
    local last <const> = put(c, "1")
    c:run(200)
    c.world:net({ loss = 1 }, c.follower, c.leader)
    local response <const> = c:ask("GET /backup/log?after=" .. last, nil, { node = c.follower })
    assert.is_true(response.status >= 500, response.body)
  end)
end)
