--- Runs a lint script of spec/lint on a temporary tree of files.
--
--     local lint = require "spec.support.lint"
--     local output, code = lint.run("spec/lint/words.lua", { ["a.c"] = "int a;\n" })
local directory = require "spec.support.directory"
local program = require "kvserver.program"
local texts = require "kvserver.base.texts"

local M = {}

--- Writes the files to a temporary directory and runs the lint script on this directory.
-- @param script path of the lint script
-- @param files a table that maps a path in the tree to the text of the file
-- @return the output of the script, with paths relative to the directory
-- @return its exit code
function M.run(script, files)
  local dir <close> = directory.new()
  for path, text in pairs(files) do
    os.execute(("mkdir -p '%s'"):format((dir.path .. "/" .. path):match "^(.*)/"))
    dir:write(path, text)
  end
  local run <close> = assert(io.popen(("%s '%s' '%s' 2>&1"):format(texts.shell_word(program.path()), script, dir.path)))
  local output <const> = run:read "a"
  local _, _, code = run:close()
  return (output:gsub(dir.path:gsub("%p", "%%%0") .. "/", "")), code
end

return M
