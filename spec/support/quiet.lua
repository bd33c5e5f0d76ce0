--- Busted runs this file before the specs (see .busted).

-- Nodes that run in the spec process log only errors.
require("kvserver.log").configure("error", "logfmt")
require("kvserver.log").disable_audit()
-- Lets scripts in child processes load the modules of spec/native.
require("luv").os_setenv("LUA_CPATH", package.cpath)
math.randomseed(require("spec.support.seeded").SEED)
require "spec.support.quick"
