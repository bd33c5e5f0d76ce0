-- Upgrades a cluster of the last release without binary keys, and uses the tools of this release afterwards.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local releases = require "spec.releases.releases"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"
local own_host = require("kvserver.cluster").own_host

local OLD <const> = uv.cwd() .. "/build/releases/bf8b7234/build/"
local PATIENT <const> = { timeout_ms = 60000, retry_ms = 60000, client_id = true }
local KEY <const> = "\0%FF"

describe("a cluster of bf8b7234", function()
  it("takes binary keys only after its upgrade, and its kvctl still makes backups", function()
    local dir <close> = directory.new()
    local nodes <close> = setmetatable({}, {
      __close = function(all) for _, node in ipairs(all) do node:__close() end end,
    })
    local addresses <const>, peers <const> = {}, {}
    for i = 1, 3 do
      addresses[i] = own_host() .. ":7001"
      peers[i] = ("n%d=%s"):format(i, addresses[i])
    end
    local function run(i, program)
      nodes[i] = process.spawn { timeout_ms = releases.TIMEOUT_MS, args = {
        program, "--id", "n" .. i, "--peers", table.concat(peers, ","), "--data", dir.path .. "/n" .. i,
        "--fixed-leader", "n2",
      } }
    end
    local function old_kvctl(...)
      return releases.run { cwd = dir.path, OLD .. "kvctl", "--endpoints", addresses[2], "--timeout", "1m", ... }
    end
    local http <close> = client.connect(addresses[2], PATIENT)
    local function delete_from_b()
      assert.equal(200, http:http("POST", "/v3/kv/deleterange", { body = '{"key":"Yg==","range_end":"AA=="}' }).status)
      for _, address in ipairs(addresses) do
        local member <close> = client.connect(address, PATIENT)
        assert.equal(1, #member:scan({ read = "readindex" }).entries)
      end
    end

    for i = 1, 3 do run(i, OLD .. "kvserver") end
    for i = 1, 3 do
      assert(http:mput({ a = "1", b = "2", ["😀"] = "3" }).ok)
      assert.equal(i < 3 and 400 or 501, http:put(KEY, "1", { retry_ms = 0 }).status)
      assert.equal(i < 3 and 400 or 501, http:http("POST", "/v3/kv/put", { body = '{"key":"/w=="}' }).status)
      delete_from_b()
      nodes[i]:kill "sigterm"
      assert.equal(0, nodes[i]:wait().code)
      run(i, process.self())
    end
    wait_until(function() return http:status().command_level >= 9 end, 50)

    assert(http:put(KEY, "1").ok)
    assert.matches("a complete backup of 2 keys", old_kvctl("backup", "binary"))
    releases.run { process.self(), "--inspect", dir.path .. "/binary" }
    delete_from_b()
    assert.matches("a verified backup of 1 key", old_kvctl("backup", "text"))
    releases.run {
      OLD .. "kvserver", "--restore", "text", "--data", "back", "--id", "n1", "--listen", addresses[1], cwd = dir.path,
    }
  end)
end)
