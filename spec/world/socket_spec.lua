-- Tests the real connections of a world, with a handle that is only a table.
local socket = require "kvserver.world.socket"

describe("a connection of a world", function()
  it("posts nothing after its reset, because the world may be closed by then", function()
    local posted <const>, received <const>, on_read = {}, {}, nil
    local world <const> = { sockets_open = {}, post = function(_, f) posted[#posted + 1] = f end }
    local tcp <const> = {
      nodelay = function() end, read_start = function(_, callback) on_read = callback end,
      is_closing = function() return false end, close_reset = function() return true end,
    }
    socket.adopt(world, tcp, function(bytes) received[#received + 1] = bytes end)
    on_read(nil, "first")
    posted[1]()
    on_read(nil, "second")
    socket.reset_all(world)
    on_read(nil, "third")
    on_read(nil, nil)
    assert.equal(2, #posted)
    posted[2]()
    assert.same({ "first" }, received)
  end)
end)
