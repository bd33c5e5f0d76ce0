--- Finds the files of a folder that declare scenarios. A folder can also have scripts that start servers or never end,
-- so this module reads the files and does not run them.
--
--     local scenarios, others = scenario_files.list "scenarios"
--
-- A file counts together with the modules that it requires and the files that it loads. It is a scenario file if it
-- calls kv.scenario or kv.with_faults. If it only requires kvserver.scenario, it is one too, unless it calls
-- kv.cluster: a file with a misspelled call must fail, and a module with helpers does no harm.
local files = require "kvserver.base.files"
local script_file = require "kvserver.base.script_file"
local uv = require "luv"

local M = {}

--- Why a file that can declare scenarios is undecided if it has not done so.
M.UNREACHED = "no scenario has run, because the file has ended without a call of kv.scenario"

-- Returns the end of the string that begins at `from`, and its text; nil if no string begins there.
local function string_at(text, from)
  local _, last <const>, _, long <const> = text:find("^%[(=*)%[(.-)%]%1%]", from)
  if last then return last, long end
  local quote <const>, at = text:match("^[\"']", from), from
  while quote and at do
    at = text:find("[\\" .. quote .. "]", at + 1)
    if at and text:sub(at, at) == quote then return at, text:sub(from + 1, at - 1) end
    at = at and at + 1
  end
  return nil
end

-- Returns Lua code without comments and with "N" in place of its Nth string, and the list of these strings.
local function split(text)
  local code <const>, strings <const>, at = {}, {}, 1
  while at <= #text do
    local last, content = string_at(text, at)
    if last then
      strings[#strings + 1] = content
      code[#code + 1] = ('"%d"'):format(#strings)
    elseif text:find("^%-%-", at) then
      last = text:find("^%[", at + 2) and string_at(text, at + 2) or (text:find("\n", at, true) or #text)
      code[#code + 1] = " "
    else
      last = (text:find("[-[\"']", at + 1) or #text + 1) - 1
      code[#code + 1] = text:sub(at, last)
    end
    at = last + 1
  end
  return table.concat(code), strings
end

local function is_file(path)
  local status <const> = uv.fs_stat(path)
  return status ~= nil and status.type == "file"
end

-- Adds to `found` what a file and the files that it loads use.
local function scan(path, folder, found)
  local real <const> = is_file(path) and uv.fs_realpath(path)
  if not real or found.seen[real] then return found end
  found.seen[real] = true
  local code <const>, strings <const> = split(script_file.without_shebang(script_file.read(path) or ""))
  found.declares = found.declares or code:find '%.%s*scenario%s*[("]' or code:find "%.%s*with_faults%s*%("
  found.has_cluster = found.has_cluster or code:find "%.%s*cluster%s*[({]"
  found.has_tests = found.has_tests or code:find "%f[%w_.:]describe%s*%(" or code:find "%f[%w_.:]it%s*%("
  for number in code:gmatch '%f[%w_]require[%s(]*"(%d+)"' do
    local name <const> = strings[tonumber(number)]
    if name == "kvserver.scenario" then found.has_module = true end
    if not name:find "^kvserver%." then
      local stem <const> = folder .. "/" .. name:gsub("%.", "/")
      scan(is_file(stem .. ".lua") and stem .. ".lua" or package.searchpath(name, package.path) or "", folder, found)
      scan(stem .. "/init.lua", folder, found)
    end
  end
  for _, name in ipairs((code:find "%f[%w_]dofile%f[^%w_]" or code:find "%f[%w_]loadfile%f[^%w_]") and strings or {}) do
    if name:find "%.lua$" then scan(is_file(name) and name or folder .. "/" .. name, folder, found) end
  end
  return found
end

local function uses(path)
  return scan(path, (uv.fs_realpath(path) or path):match "^(.*)/" or ".", { seen = {} })
end

--- Returns whether a file, or a file that it loads, has a call that declares a scenario.
-- @tparam string path
-- @treturn boolean
function M.has_declaration(path)
  return uses(path).declares ~= nil
end

--- Returns whether a file is loaded by one of some other files.
-- @tparam string path
-- @tparam {string,...} paths
-- @treturn boolean
function M.is_loaded_by(path, paths)
  for _, other in ipairs(paths) do
    if other ~= path and uses(other).seen[uv.fs_realpath(path)] then return true end
  end
  return false
end

--- Returns whether a file declares scenarios and no tests of busted, so that `kvserver --script` can run it.
-- @tparam string path
-- @treturn boolean
function M.has_only_scenarios(path)
  local found <const> = uses(path)
  return found.declares ~= nil and not found.has_tests
end

--- Returns whether a file is a scenario file. A spec for busted is none.
-- @tparam string path
-- @treturn boolean
function M.is_scenario_file(path)
  local found <const> = uses(path)
  if found.has_tests and path:find "_spec[^/]*$" then return false end
  return found.declares ~= nil or found.has_module == true and not found.has_cluster
end

--- Sorts the Lua files of a folder. Ignores subfolders and hidden files.
-- @tparam string folder
-- @treturn {string,...} the paths of the scenario files, and of the files that cannot be loaded
-- @treturn {string,...} the paths of the other files
function M.list(folder)
  local scenarios <const>, others <const> = {}, {}
  for _, name in ipairs(files.names(folder)) do
    local path <const> = folder:gsub("/+$", "") .. "/" .. name
    local about <const> = uv.fs_stat(path) -- after an error, the file is listed, so that its run reports the error
    if name:find "^[^.].*%.lua$" and (not about or about.type == "file") then
      table.insert((not loadfile(path) or M.is_scenario_file(path)) and scenarios or others, path)
    end
  end
  return scenarios, others
end

return M
