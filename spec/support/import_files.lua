--- Reads and writes the formats of imports and exports in memory, without a cluster.
--
--     local entries, name, notes = import_files.read "A=1\n"   --> { { "A", "1" } }, "env", {}
--     import_files.write("csv", entries)                        --> "key,value\nA,1\n"
--
-- An entry is a list of a key, its value, and optionally its flags and its TTL, both as digits.
local arguments = require "kvserver.base.arguments"
local formats = require "kvserver.admin.transfer.formats"
local source = require "kvserver.admin.transfer.source"

local M = {}

-- Returns the part of a Lua file that a source uses.
local function stream_of(text)
  local stream <const>, at = {}, 0
  function stream.seek(_, whence, offset)
    at = whence == "end" and #text or whence == "set" and offset or at
    return at
  end
  function stream.read(_, bytes)
    local block <const> = text:sub(at + 1, at + bytes)
    at = at + #block
    return block ~= "" and block or nil
  end
  return stream
end

--- Returns a source with the name "file".
-- @tparam string text
-- @return a source of kvserver.admin.transfer.source
function M.source(text)
  return source.of(stream_of(text), "file")
end

--- Reads a file with the name "file". Raises the error of the reader.
-- @tparam string text
-- @tparam[opt] string name the format; the default is to recognize it
-- @treturn table the entries
-- @treturn string the format
-- @treturn {string,...} the notes for the user
function M.read(text, name)
  local entries <const>, notes <const>, warn <const> = {}, {}, arguments.warn
  local _ <close> = setmetatable({}, { __close = function() arguments.warn = warn end })
  function arguments.warn(note) notes[#notes + 1] = note end
  local input <const> = M.source(text)
  name = formats.recognize(input, name)
  formats.by_name[name].read(input, function(_, ...) entries[#entries + 1] = { ... } end)
  return entries, name, notes
end

local function write(format, entries)
  local parts <const>, warnings <const> = {}, {}
  for i, entry in ipairs(entries) do
    parts[i], warnings[entry[1]] = format.entry(entry[1], entry[2], entry[3], entry[4], i)
    if not parts[i] then return write(warnings[entry[1]], entries) end
  end
  return (format.first or "") .. table.concat(parts) .. (format.last and format.last(#entries) or ""), warnings
end

--- Returns the text of an export. Raises the error of the writer.
-- @tparam string name the format
-- @tparam table entries
-- @treturn string
-- @treturn table key -> the warning about it
function M.write(name, entries)
  return write(formats.by_name[name], entries)
end

return M
