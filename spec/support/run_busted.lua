--- Runs busted inside kvserver. The command `busted` cannot serve as this script, because LuaRocks installs a shell
-- script under that name.
--
--     kvserver spec/support/run_busted.lua --ignore-lua spec/base
require "busted.runner" { standalone = false }
