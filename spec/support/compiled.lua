--- Lets the processes of one run share their compiled Lua modules. Each of several hundred processes loads busted, and
-- would spend more time on compiling it than many files need for their specs.
--
--     require("spec.support.compiled").use "/tmp/an-empty-folder"
local uv = require "luv"

local M = {}

-- Another process can load the file at any moment, so it gets its name only when it is whole.
local function save(chunk, path)
  local unfinished <const> = ("%s.%d"):format(path, uv.os_getpid())
  local file <const> = io.open(unfinished, "wb")
  if file and file:write(string.dump(chunk)) and file:close() then os.rename(unfinished, path) end
end

--- Makes `require` keep the modules of busted and of its library Penlight in a folder, and look there first.
-- @tparam string folder
function M.use(folder)
  table.insert(package.searchers, 2, function(name)
    if not name:find "^busted" and not name:find "^pl%." and not name:find "^cliargs" then return nil end
    local path <const> = folder .. "/" .. name
    local chunk = loadfile(path, "b")
    if chunk then return chunk end
    local source <const> = package.searchpath(name, package.path)
    chunk = source and loadfile(source)
    if chunk then save(chunk, path) end
    return chunk
  end)
end

return M
