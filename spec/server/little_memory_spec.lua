-- Tests real nodes near the least memory that works.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local sanitizer = require "spec.support.sanitizer"
local surroundings = require "spec.support.surroundings"
local wait_until = require "spec.support.wait_until"

describe("a node with too little memory", function()
  it("does not start anew, names the need, and leaves no directory", function()
    local root <close> = directory.new()
    local result <const> = child.run { "--data", root.path .. "/n1", "--max-memory-bytes", "20MiB" }
    assert.equal(2, result.code)
    assert.matches("needs at least 48 MiB, but has only 20.0 MiB; raise --max-memory-bytes", result.stderr, 1, true)
    assert.is_nil(io.open(root.path .. "/n1"))
  end)

  it("opens its data with a warning", function()
    local root <close> = directory.new()
    do
      local node <close> = child.node { "--data", root.path .. "/n1" }
      local client <close> = http.connect(node.port)
      client:send(http.request("PUT /kv/k?raw", "kept"))
      assert.equal(200, client:receive().status)
      node:kill "sigkill"
      assert(node:wait(60000))
    end
    local node <close> = child.node { "--data", root.path .. "/n1", "--max-memory-bytes", "1MiB" }
    local client <close> = http.connect(node.port)
    client:send(http.request "GET /kv/k?raw")
    assert.equal("kept", client:receive().body)
    wait_until(function() return node.stderr:find "too_little_memory" end)
  end)
end)

if not sanitizer.name() then -- a sanitizer maps more memory than any limit allows
  describe("a node that may map 64 MiB", function()
    it("holds 10 MB, and survives 32 writers of large values in its full store #long", function()
      local root <close> = directory.new()
      local node <close> = child.node({ "--data", root.path .. "/n1", "--request-timeout-ms", "600000",
        "--segment-bytes", "4MiB" }, { prefix = "ulimit -d 65536; exec" })
      local value <const>, clients <const> = ("v"):rep(200000), {}
      for i = 1, 32 do clients[i] = http.connect(node.port) end
      local keys = -1
      repeat
        keys = keys + 1
        clients[1]:send(http.request(("PUT /kv/%d?raw"):format(keys), value))
      until clients[1]:receive().status == 507
      assert.is_true(keys * #value >= 10e6, keys)
      for round = 1, 20 do
        for i, client in ipairs(clients) do
          client:send(http.request(("PUT /kv/%d?raw"):format((round * #clients + i) % keys), value))
        end
        for _, client in ipairs(clients) do assert.equal(200, client:receive().status) end
      end
      for _, client in ipairs(clients) do client.socket:close() end
    end)
  end)

  describe("a leader with --memory that may map 128 MiB", function()
    it("survives overwrites while it keeps its log for a follower whose disk hangs #long", function()
      local root <close> = directory.new()
      local around <close> = surroundings.new {}
      local options <const> = { "--election-ms", "20000-40000", "--request-timeout-ms", "600000" }
      local leader <close> = child.node({ "--memory", table.unpack(options) },
        { prefix = "ulimit -d 131072; exec", grows = true })
      local _ <close> = child.node({ "--id", "n2", "--data", root.path .. "/n2", "--join", leader.address,
        "--segment-bytes", "1MiB", table.unpack(options) }, { env = around.env })
      local client <close> = http.connect(leader.port)
      local function ask(...)
        client:send(http.request(...))
        return client:receive()
      end
      wait_until(function() return ask("PUT /cluster/members/n2", '{"role":"reader"}').status == 200 end)
      around:hang_disk()
      local value <const>, most = ("v"):rep(500000), 0
      for _ = 1, 400 do
        assert.equal(200, ask("PUT /kv/k?raw", value).status)
        local status <const> = json.decode(ask("GET /status").body)
        most = math.max(most, status.last_index - status.first_index)
      end
      assert.is_true(most * #value < 80 << 20, most)
    end)
  end)
end
