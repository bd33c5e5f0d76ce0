-- Tests a real process on a file system that pretends to copy on write (spec/support/surroundings.c).
local client = require "kvserver.client"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local BALLAST_BYTES <const> = 131072
local VALUE <const> = ("x"):rep(3000)

describe("a node on a copy-on-write file system", function()
  local around, node, c

  local function start()
    local data <const> = around.dir.path .. "/data"
    node = process.spawn {
      args = { process.self(), "--listen", "127.0.0.1:0", "--data", data, "--segment-bytes", "65536" },
      env = around.env,
    }
    c = client.connect("127.0.0.1:" .. node:wait_line(" ready on http://[%d.]+:(%d+)\n", 60000))
  end

  local function stop()
    c:close()
    node:kill()
    assert(node:wait(60000))
  end

  local function put(value)
    return c:http("PUT", "/kv/k?raw", { body = value }).status
  end

  local function has_called(pattern)
    return table.concat(around:syncs(), "\n"):find(pattern) ~= nil
  end

  before_each(function()
    around = surroundings.new { copy_on_write = true }
    start()
    wait_until(function() return (uv.fs_stat(around.dir.path .. "/data/BALLAST") or {}).size == BALLAST_BYTES end)
    assert.equal(200, put "first")
  end)
  after_each(function()
    stop()
    around:__close()
  end)

  it("turns copy-on-write off for its log", function()
    assert.is_true(has_called "nocow %S+/wal/filling")
  end)

  it("refuses writes while the disk is full, starts again, answers reads, and continues with free space", function()
    around:fill_disk(true)
    local acknowledged, number = "first", 0
    wait_until(function()
      number = number + 1
      local status <const> = put(number .. VALUE)
      if status == 200 then acknowledged = number .. VALUE end
      return status == 507
    end)
    assert.equal(acknowledged, c:get("k").value)
    assert.is_true(has_called "syncfs")

    stop()
    start()
    assert.equal(acknowledged, wait_until(function() return c:get("k").value end))
    around:fill_disk(false)
    wait_until(function() return put(VALUE) == 200 end)
  end)
end)
