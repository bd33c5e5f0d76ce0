--- Writes and splits frames of HTTP/2, for clients that must break the rules or control every byte.
--
--     local frames = require "spec.support.h2_frames"
--     connection:write(frames.HELLO .. frames.head(1, "PUT /kv/a") .. frames.data(1, "value", true))
local M = { DATA = 0, HEADERS = 1, RESET = 3, SETTINGS = 4, PING = 6, GOAWAY = 7, WINDOW = 8, CONTINUATION = 9 }

local PAYLOAD_BYTES_MAX <const>, END_STREAM <const>, END_HEADERS <const>, CANCEL <const> = 16384, 1, 4, 8

--- Returns one frame.
function M.frame(kind, flags, id, payload)
  return (">I3BBI4"):pack(#payload, kind, flags, id) .. payload
end

M.PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" .. M.frame(M.SETTINGS, 0, 0, "")
M.ACK = M.frame(M.SETTINGS, 1, 0, "")
M.HELLO = M.PREFACE .. M.ACK

local function literal(text)
  if #text < 127 then return string.char(#text) .. text end
  local rest <const> = #text - 127
  return string.char(127, rest & 127 | 128, rest >> 7 & 127 | 128, rest >> 14) .. text
end

local function cut(bytes, make)
  local parts <const> = {}
  for at = 1, math.max(#bytes, 1), PAYLOAD_BYTES_MAX do
    parts[#parts + 1] = make(bytes:sub(at, at + PAYLOAD_BYTES_MAX - 1), at == 1, at + PAYLOAD_BYTES_MAX > #bytes)
  end
  return table.concat(parts)
end

--- Returns the frames of a head. Only PUT and POST leave the stream open.
-- @tparam integer id
-- @tparam string line method and target: "GET /kv/a"
-- @tparam[opt] table fields a list: a name, its value, the next name, ...
function M.head(id, line, fields)
  local method <const>, target <const> = line:match "^(%S*) (.*)$"
  local texts <const> = { ":method", method, ":path", target, ":scheme", "http", table.unpack(fields or {}) }
  for i, text in ipairs(texts) do texts[i] = (i % 2 == 1 and "\0" or "") .. literal(tostring(text)) end
  return cut(table.concat(texts), function(part, is_first, is_last)
    local ends <const> = is_first and method ~= "PUT" and method ~= "POST" and END_STREAM or 0
    return M.frame(is_first and M.HEADERS or M.CONTINUATION, ends | (is_last and END_HEADERS or 0), id, part)
  end)
end

--- Returns the frames for a part of a body.
function M.data(id, bytes, ends)
  return cut(bytes, function(part, _, last) return M.frame(M.DATA, ends and last and END_STREAM or 0, id, part) end)
end

--- Returns the frame that cancels a stream.
function M.reset(id)
  return M.frame(M.RESET, 0, id, (">I4"):pack(CANCEL))
end

--- Returns the frame that widens the window of a stream, or with the id 0, of the connection.
function M.window(id, bytes)
  return M.frame(M.WINDOW, 0, id, (">I4"):pack(bytes))
end

--- Calls `each(kind, flags, id, payload)` for the complete frames in `bytes`, and returns the rest.
function M.split(bytes, each)
  local at = 1
  while at + 8 <= #bytes do
    local size <const>, kind <const>, flags <const>, id <const>, first <const> = (">I3BBI4"):unpack(bytes, at)
    if first + size - 1 > #bytes then break end
    each(kind, flags, id, bytes:sub(first, first + size - 1))
    at = first + size
  end
  return bytes:sub(at)
end

return M
