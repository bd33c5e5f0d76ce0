-- Opens the data that each release writes, and upgrades its clusters.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local releases = require "spec.releases.releases"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"
local own_host = require("kvserver.cluster").own_host

local KEYS <const> = 50 -- with a snapshot after 20 entries, some keys are only in the log
local PATIENT <const> = { timeout_ms = 60000, retry_ms = 60000 }
local ONCE <const> = { client_id = "once", seq = 1 }

local function value_of(i)
  return ("\0\255é" .. i):rep(i * i)
end

local function start(program, data, address)
  local node <const> = process.spawn {
    args = { program, "--data", data, "--listen", address, "--snapshot-threshold", "20" },
    timeout_ms = releases.TIMEOUT_MS,
  }
  node:wait_line "ready on http"
  return node
end

for _, release in ipairs(releases.list) do
  describe(release.commit, function()
    local dir, address, lease

    lazy_setup(function()
      dir, address = directory.new(), own_host() .. ":7001"
      local node <close> = start(release.kvserver, dir.path .. "/old", address)
      local http <close> = client.connect(address, PATIENT)
      assert(http:put("deleted", "x").ok and http:delete("deleted", ONCE).ok)
      for i = 1, KEYS do assert(http:put("key/" .. i, value_of(i)).ok) end
      if release.format > 1 then
        assert(http:put("leased", "x", { ttl = "1h" }).ok)
        lease = assert(http:get("leased").lease)
        releases.run { "curl", "-sSf", "--noproxy", "*", "-o", dir.path .. "/backup", address .. "/backup" }
      end
      node:kill "sigkill"
      node:wait()
    end)
    lazy_teardown(function() dir:remove() end)

    local function assert_whole(name)
      local node <close> = start(process.self(), dir.path .. "/" .. name, address)
      local http <close> = client.connect(address, PATIENT)
      for i = 1, KEYS do assert.equal(value_of(i), http:get("key/" .. i).value) end
      assert.equal(404, http:get("deleted").status)
      assert.equal(1, http:delete("deleted", ONCE).deleted, "expected the stored response")
      assert.equal(lease, http:get("leased").lease)
      assert(http:put("new", "x").ok)
      node:kill "sigterm"
      assert.equal(0, node:wait().code)
    end

    local function restore(source)
      releases.run {
        process.self(), "--restore", source, "--data", "new", "--id", "n1", "--listen", address, cwd = dir.path,
      }
      assert_whole "new"
    end

    if release.format == 1 then
      it("leaves a directory that --restore converts, as the refusal at the start says", function()
        assert.error_matches(function()
          releases.run { process.self(), "--data", "old", "--listen", address, cwd = dir.path }
        end, "exit code 4.*%-%-restore")
        restore "old"
      end)
    else
      it("leaves a directory that opens", function() assert_whole "old" end)
      it("writes a backup that can be restored", function() restore "backup" end)
      it("runs a cluster that is upgraded under load, member by member", function()
        assert.matches("\n1 passed, 0 failed", releases.run {
          process.self(), "--script", "scenarios/upgrade.lua", release.kvserver, "--world", "child", "--seed", "1",
          "--slack", "20s",
        })
      end)
    end
  end)
end

describe("a cluster of 27483207 that client records have filled", function()
  it("takes writes again after a rolling upgrade", function()
    local dir <close> = directory.new()
    local nodes <close> = setmetatable({}, {
      __close = function(all) for _, node in ipairs(all) do node:__close() end end,
    })
    local addresses <const>, peers <const> = {}, {}
    for i = 1, 3 do
      addresses[i] = own_host() .. ":7001"
      peers[i] = ("n%d=%s"):format(i, addresses[i])
    end
    local function run(i, program, ...)
      nodes[i] = process.spawn { timeout_ms = releases.TIMEOUT_MS, args = {
        program, "--id", "n" .. i, "--peers", table.concat(peers, ","), "--data", dir.path .. "/n" .. i,
        "--max-data-bytes", "100000", ...,
      } }
    end
    local http <close> = client.connect(table.concat(addresses, ","), PATIENT)
    local function count(number, retry_ms)
      return http:add("n", 1, { client_id = ("%060d"):format(number), seq = 1, retry_ms = retry_ms })
    end

    for i = 1, 3 do run(i, uv.cwd() .. "/build/releases/27483207/build/kvserver") end
    local counted = 0
    wait_until(function()
      local response <const> = count(counted + 1, 0) or {}
      if response.ok then counted = counted + 1 end
      return response.err_code == "store_full"
    end)
    assert.equal("store_full", http:put("new", "x", { retry_ms = 3000 }).err_code)

    for i = 1, 3 do
      assert.equal("1", tostring(count(1).value), "expected the stored response")
      nodes[i]:kill "sigterm"
      assert.equal(0, nodes[i]:wait().code)
      run(i, process.self(), "--retry-window-ms", "2000")
      local restarted <close> = client.connect(addresses[i], PATIENT)
      wait_until(function() return (restarted:readyz() or {}).ok end, 50)
    end
    assert(http:put("new", "x").ok)
    for number = counted + 1, 3 * counted do assert.equal(tostring(number), tostring(count(number).value)) end
  end)
end)
