--- Splits a text that arrives in pieces, so that it need not be in memory as a whole. Each part but the first begins
-- with a marker. One such as `{"name":` finds the objects of a JSON list, because strings have no unescaped quotes.
--
--     local input <const> = splitter.new('{"id":', print)
--     input:write '[{"id":1},{"i'     --> [
--     input:write 'd":2}]'            --> {"id":1},
--     print(input:rest())             --> {"id":2}]
local M = {}

local Splitter = {}
Splitter.__index = Splitter

--- Creates a splitter.
-- @tparam string marker
-- @tparam function on_part gets each part when the next marker has arrived
-- @return the splitter
function M.new(marker, on_part)
  return setmetatable({ marker = marker, on_part = on_part, pieces = {}, tail = "" }, Splitter)
end

--- Adds the next piece of the text.
-- @tparam string piece
function Splitter:write(piece)
  local text <const>, from = self.tail .. piece, 1
  local at = text:find(self.marker, 1, true)
  while at do
    local part = text:sub(from, at - 1)
    if self.pieces[1] then
      table.insert(self.pieces, part)
      part, self.pieces = table.concat(self.pieces), {}
    end
    self.on_part(part)
    from, at = at, text:find(self.marker, at + 1, true)
  end
  local tail_at <const> = math.max(from, #text - #self.marker + 2) -- the tail can be the beginning of a marker
  table.insert(self.pieces, text:sub(from, tail_at - 1))
  self.tail = text:sub(tail_at)
end

--- Returns the last part. Call this once, after the last piece.
-- @treturn string
function Splitter:rest()
  local pieces <const> = self.pieces
  table.insert(pieces, self.tail)
  self.pieces, self.tail = {}, ""
  return table.concat(pieces)
end

return M
