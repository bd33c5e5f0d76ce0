--- Runs a check on each line of a set of files.
--
--   local function check(path, line) return line:find "\t" and "expected spaces instead of a tab" or nil end
--   walk.run { find = "find src -name '*.c'", check = check }
--
-- Prints `path:line: message` for each error. Exits with 1 if there was an error, or if no file was found.

local M = {}

--- Lists files.
-- @tparam string find a shell command that prints their paths
-- @treturn {string,...} the paths, sorted
function M.paths(find)
  local paths = {}
  local list <close> = assert(io.popen(find .. " | sort"))
  for path in list:lines() do paths[#paths + 1] = path end
  return paths
end

local function check_file(path, check)
  local number, offences = 0, 0
  for line in io.lines(path) do
    number = number + 1
    local why = check(path, line, number)
    if why then
      offences = offences + 1
      print(("%s:%d: %s"):format(path, number, why))
    end
  end
  return offences
end

--- Checks all files and exits.
-- @param what a table with the fields `find` (a shell command that lists the files) and `check` (a function that gets
-- a path, a line and its number, and returns nil or an error message)
function M.run(what)
  local paths, offences = M.paths(what.find), 0
  for _, path in ipairs(paths) do offences = offences + check_file(path, what.check) end
  if #paths == 0 then print("no files: " .. what.find) end
  os.exit(#paths > 0 and offences == 0)
end

return M
