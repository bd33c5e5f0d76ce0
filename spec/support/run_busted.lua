--- Runs busted inside kvserver. The command `busted` cannot serve as this script, because LuaRocks installs a shell
-- script under that name.
--
--     kvserver spec/support/run_busted.lua --ignore-lua spec/base
local folder <const> = os.getenv "KVSERVER_SPEC_COMPILED" -- from run.lua
if folder then dofile((arg[0]:gsub("[^/]*$", "compiled.lua", 1))).use(folder) end
require "busted.runner" { standalone = false }
