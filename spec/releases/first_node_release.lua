-- The upgrade of a cluster that has grown from a single node, whose options name no other member.
local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local process = require "kvserver.process"
local release = require "spec.releases.release"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"
local own_host = require("kvserver.cluster").own_host

local PATIENT <const> = { timeout_ms = 60000, retry_ms = 60000 }

describe(("a cluster of %s that has grown from one node"):format(release.VERSION), function()
  for _, flag in ipairs { "--listen", "--peers" } do
    it("is upgraded by rolling_restart.lua only with the printed --join, if its first node has " .. flag, function()
      local dir <close> = directory.new()
      local nodes <close> = setmetatable({}, {
        __close = function(all) for _, node in ipairs(all) do node:__close() end end,
      })
      local host <const>, link <const> = own_host(), dir.path .. "/kvserver"
      local function at(i) return ("%s:%d"):format(host, 7000 + i) end
      local function start(i, ...)
        nodes[i] = process.spawn { timeout_ms = release.TIMEOUT_MS, args = {
          link, "--id", "n" .. i, "--data", dir.path .. "/n" .. i, ...,
        } }
        local http <close> = client.connect(at(i))
        wait_until(function() return (http:readyz() or {}).ok end)
      end
      local function restart_all()
        return child.run { "--console", dir.path .. "/n2", "--rw", "-o", "json", "-f", "lua/admin/rolling_restart.lua",
          "--", dir.path .. "/n1", dir.path .. "/n2", dir.path .. "/n3" }
      end
      local function programs()
        local list <const> = {}
        for i, node in ipairs(nodes) do list[i] = uv.fs_readlink(("/proc/%d/exe"):format(node.pid)) end
        return list
      end

      local own <const> = flag == "--peers" and "n1=" .. at(1) or at(1)
      assert(uv.fs_symlink(release.KVSERVER, link))
      start(1, flag, own)
      for i = 2, 3 do start(i, "--listen", at(i), "--join", at(1)) end
      local http <close> = client.connect(at(2), PATIENT)
      assert(http:put("k", "v").ok)
      assert(os.remove(link) and uv.fs_symlink(process.self(), link))

      local old <const>, new <const> = uv.fs_realpath(release.KVSERVER), uv.fs_realpath(process.self())
      local refused <const> = restart_all()
      assert.equal(1, refused.code)
      assert.same({ old, old, old }, programs())
      local notice <const>, failure <const> = refused.stderr:match "^(.-)\n(.*)$"
      assert.matches("the node has version " .. release.VERSION, notice, 1, true)
      local join <const> = json.decode(failure).message:match "\nn1 is a member .* add %-%-join (.*)"
      assert.equal(at(2) .. "," .. at(3), join)

      nodes[1]:kill "sigterm"
      assert.equal(0, nodes[1]:wait().code)
      start(1, flag, own, "--join", join)
      local done <const> = restart_all()
      assert.equal(0, done.code, done.stderr)
      assert.same({ new, new, new }, programs())
      assert.equal("v", http:get("k").value)
    end)
  end
end)
