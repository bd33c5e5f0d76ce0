-- Tests that the spare segments and the backups of a whole server yield to clients, and that they still end.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

-- Writes a value of 256 KiB.
local function put_large(world, key)
  assert.is_true(sim_worlds.ask(world, 1, { op = "put", key = key, value = ("v"):rep(1 << 18) }).ok)
end

describe("a spare segment of 32 pieces", function()
  -- Returns the milliseconds that a node needs to fill the spare that follows its second segment.
  local function fill_ms(clients_write)
    local world <close> = sim.world { nodes = 1, seed = 1, segment_bytes = 8 << 20, byte_ns = 0 }
    sim_worlds.await_start(world)
    local function has(name)
      for path in pairs(world:files(1)) do
        if path:find(name) then return true end
      end
    end
    assert(world:run(5000, function() return has "spare" end))
    while has "spare" do put_large(world, "large") end
    if clients_write then world:load { clients = 2, keys = 4, think_ms = 5, mix = { put = 1 } } end
    local start_ms <const> = world:now()
    assert(world:run(5000, function() return has "spare" end))
    return world:now() - start_ms
  end

  it("is filled with pauses only while clients write", function()
    local idle_ms <const>, busy_ms <const> = fill_ms(false), fill_ms(true)
    assert.is_true(idle_ms < 50, idle_ms .. " ms without writes")
    assert.is_true(busy_ms > 200 and busy_ms < 400, busy_ms .. " ms with writes")
  end)
end)

describe("a backup of 2 MiB", function()
  local function backup_ms(write_waits)
    local world <close> = sim.world { nodes = 1, seed = 1, segment_bytes = 4 << 20, byte_ns = 0 }
    sim_worlds.await_start(world)
    for number = 1, 8 do put_large(world, "k" .. number) end
    if write_waits then
      world:hang_disk(1, true)
      sim_worlds.send(world, 1, { op = "put", key = "k", value = "v" })
    end
    assert(world:run(10))
    local start_ms <const> = world:now()
    world:send({ method = "GET", target = "/backup?read=stale" }, 1)
    assert(world:run(1000, "response"))
    local response <const> = world:responses()[1][2]
    assert.same({ 200, true }, { response.status, #response.body > 8 << 18 })
    return world:now() - start_ms
  end

  it("slows down while a write waits, but ends although the write does not", function()
    local idle_ms <const>, busy_ms <const> = backup_ms(false), backup_ms(true)
    assert.is_true(idle_ms < 7, idle_ms .. " ms without a write")
    assert.is_true(busy_ms > 8 and busy_ms < 25, busy_ms .. " ms with a write")
  end)
end)
