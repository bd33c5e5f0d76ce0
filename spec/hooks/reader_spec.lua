-- Tests that the reader of the hooks finds the same changes wherever the network divides or ends a response.
local json = require "kvserver.json"
local reader = require "kvserver.node.hooks.reader"

local TRAP <const> = json.encode ']},{"index":5,"changes":[{"op":"put"}],"index":5}'
local BODY <const> = '{"ok":true,"events":[{"index":8,"changes":[{"op":"delete","key":"a","reason":"deleted"},'
  .. '{"op":"put","key":"b","value":' .. TRAP .. ',"created":8,"modified":8}]},{"index":9007199254740993,"changes":['
  .. '{"op":"put","key":"c","value_base64":"' .. ("/w/w"):rep(60) .. '","created":1,"modified":2}]}],'
  .. '"index":9007199254740995}'
local CHANGES <const> = {
  { op = "delete", key = "a", reason = "deleted", index = 8 },
  { op = "put", key = "b", value = json.decode(TRAP), created = 8, modified = 8, index = 8 },
  { op = "put", key = "c", value = ("\xff\x0f\xf0"):rep(60), created = 1, modified = 2, index = 9007199254740993 },
}

-- Reads a body that arrives in parts of this size, and is followed by `ending`. Returns the results of `take`, the
-- field `last`, and whether the connection was closed.
local function read(body, part_bytes, bytes_max, ending)
  local at, changes, is_closed = 1, {}, false
  local function more()
    if at > #body then return ending end
    at = at + part_bytes
    return body:sub(at - part_bytes, at - 1)
  end
  local client <const> = {
    http = function() return { status = 200, body = more(), more = more } end, close = function() is_closed = true end,
  }
  local response <const> = reader.request(client, { prefix = "", after = 7, wait_ms = 0 })
  do
    local _ <close> = response
    while response.index do changes[#changes + 1] = response:take(bytes_max) end
  end
  return changes, response.last, is_closed
end

describe("the reader of the hooks", function()
  it("returns each change, for parts of any size", function()
    for part_bytes = 1, #BODY, 3 do
      assert.same({ CHANGES, 9007199254740995, false }, { read(BODY, part_bytes, math.huge) })
    end
  end)

  it("returns the index of a response without events", function()
    assert.same({ {}, 21, false }, { read('{"ok":true,"events":[],"index":21}', 5, math.huge) })
  end)

  it("passes a change that is too long", function()
    for _, part_bytes in ipairs { 7, #BODY } do
      assert.same({ CHANGES[1], CHANGES[2], false }, (read(BODY, part_bytes, 200)))
    end
  end)

  it("returns only whole changes of a response that is cut off, and closes its connection", function()
    for bytes = 1, #BODY - 1, 3 do
      local changes <const>, last, is_closed = read(BODY:sub(1, bytes), 50, math.huge, false)
      assert.same({ table.move(CHANGES, 1, #changes, 1, {}), nil, true }, { changes, last, is_closed })
    end
  end)
end)
