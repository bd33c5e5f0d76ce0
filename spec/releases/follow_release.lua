-- Runs `kvctl backup --follow` during an upgrade, while only some members can send their log.
local catalog = require "kvserver.admin.saved_log.catalog"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local releases = require "spec.releases.releases"
local report = require "kvserver.admin.saved_log.report"
local saved_log = require "spec.support.saved_log"
local wait_until = require "spec.support.wait_until"

local PATIENCE_MS <const> = 60000

-- The newest release without GET /backup/log.
local OLD <const> = require("luv").cwd() .. "/build/releases/a7da2170/build/kvserver"

describe("--follow in a cluster with members of a7da2170", function()
  it("saves each state while they fail and are upgraded, and its backups open with their version", function()
    local dir <close> = directory.new()
    local programs <const>, path <const> = { n1 = OLD, n2 = OLD }, dir.path .. "/saved"
    local c <close> = cluster.start { data = dir.path, program = function(id) return programs[id] end }
    local endpoints <const> = ("%s,%s,%s"):format(c:url "n1", c:url "n2", c:url "n3")
    local http <close> = client.connect(endpoints, { retry_ms = PATIENCE_MS, client_id = true })
    local follower <close> = process.spawn {
      args = { kvctl.PATH, "backup", path, "--follow", "--endpoints", endpoints, "--timeout", "1m" },
    }
    local backup <const> = follower:wait_line("^(.-): a verified backup", PATIENCE_MS)
    local digests <const>, last = {}, nil
    for round, id in ipairs { "n3", "n1", "n2" } do
      c:kill(id)
      c:wait_leader(PATIENCE_MS) -- without n3, an old member leads
      programs[id] = nil
      c:restart(id)
      for i = 1, 100 do assert(http:put("k" .. i, tostring(round), { ttl_ms = i % 20 == 0 and 600 }).ok) end
      local status <const> = assert(http:status())
      digests[status.last_applied], last = status.state_digest, math.max(last or 0, status.last_applied)
    end
    wait_until(function() return (saved_log.last_index(catalog.choose(path)) or 0) >= last end, 20)
    local _ <close> = saved_log.capture_warnings()
    for index, digest in pairs(digests) do assert.equal(digest, saved_log.digest(path, index)) end
    local found <const> = report.look(path)
    assert.same({ true, 1, "" }, { found.ok, #found.ranges, follower.stderr })
    releases.run { OLD, "--inspect", backup }
  end)
end)
