--- Finds out whether the functions of a scenario have assertions, and whether a run has reached any. Lua cannot tell a
-- function without `return` from one that has not reached its `return`, so this module reads their source code.
--
--     assertions.are_in(function() assert.equal(1, 2) end)   --> true
local luassert = require "luassert"
local mistake = require "kvserver.base.mistake"
local script_file = require "kvserver.base.script_file"
local uv = require "luv"

local M = {}

local files <const> = {} -- a path -> the lines of the file, without comments and strings

local function lines_of(path)
  if files[path] then return files[path] end
  local lines <const>, is_file <const> = {}, (uv.fs_stat(path) or {}).type == "file" -- a pipe could block
  for line in (is_file and script_file.read(path) or ""):gmatch "[^\n]*" do
    lines[#lines + 1] = line:gsub('%b""', ""):gsub("%b''", ""):gsub("%-%-.*", "")
  end
  files[path] = lines
  return lines
end

-- Returns the code of a function of the user; nil if it is not available.
local function code_of(f)
  local info <const> = type(f) == "function" and debug.getinfo(f, "S")
  if not info or info.linedefined < 1 or not info.source:find "^@" or mistake.is_own(info.source) then return nil end
  local lines <const> = lines_of(info.source:sub(2))
  return lines[info.lastlinedefined] and table.concat(lines, "\n", info.linedefined, info.lastlinedefined) or nil
end

local function mentions(f, patterns, seen)
  local code <const> = not seen[f] and code_of(f)
  if not code then return false end
  seen[f] = true
  for _, pattern in ipairs(patterns) do
    if code:find(pattern) then return true end
  end
  for i = 1, debug.getinfo(f, "u").nups do
    local _, value <const> = debug.getupvalue(f, i)
    if type(value) == "function" and mentions(value, patterns, seen) then return true end
  end
  return false
end

--- Returns whether a function, or a local function that it uses, has an assertion or a check.
-- @tparam function f
-- @tparam[opt] boolean with_errors true: a call of `error` counts, too
-- @treturn boolean
function M.are_in(f, with_errors)
  return mentions(f, { "%f[%w_]assert%f[^%w_]", "%f[%w_]check%.", with_errors and "%f[%w_]error%f[^%w_]" or nil }, {})
end

--- Returns true if a function certainly has no `return`.
-- @tparam function f
-- @treturn boolean
function M.lacks_return(f)
  local code <const> = code_of(f)
  return code ~= nil and not code:find "%f[%w_]return%f[^%w_]"
end

--- Returns whether a line asserts or tests the result of its call, or names it for the next line to do so.
-- @tparam ?table frame an item of mistake.trace
-- @treturn boolean
function M.uses_result(frame)
  local lines <const> = frame and frame.path and lines_of(frame.path) or {}
  local line = frame and lines[frame.line] or ""
  local name <const> = line:match "^%s*local%s+([%w_]+)"
  if name then line = (lines[frame.line + 1] or ""):match("^.*%f[%w_]" .. name .. "%f[^%w_].*$") or "" end
  return (line:find "%f[%w_]assert%f[^%w_]" or line:find "%f[%w_]then%s*$") ~= nil
end

--- Calls a function at the next assertion in the user's code.
-- @tparam function f
-- @return a `<close>` value that ends the wait
function M.on_next(f)
  local metatable <const>, originals <const> = getmetatable(luassert), {}
  local function restore()
    for event, original in next, originals do metatable[event] = original end
  end
  for _, event in ipairs { "__call", "__index" } do
    originals[event] = metatable[event]
    metatable[event] = function(...)
      if not mistake.is_own(debug.getinfo(2, "S").source) then
        restore()
        f()
      end
      return originals[event](...)
    end
  end
  return setmetatable({}, { __close = restore })
end

return M
