--- Runs `make install` with the running program. The options -o keep make from building it again.
--
--     require "spec.support.make_install"(dir.path, "/usr") -- DESTDIR and PREFIX
local process = require "kvserver.process"
local uv = require "luv"

return function(destination, prefix)
  local build, root <const> = process.self():match "^(.*)/kvserver$", uv.cwd() .. "/"
  if build:sub(1, #root) == root then build = build:sub(#root + 1) end -- under another name, make would build it again
  local result <const> = process.run {
    args = { "make", "install", "BUILD=" .. build, "PREFIX=" .. prefix, "DESTDIR=" .. destination, "-o", "program",
      "-o", build .. "/kvserver", "-o", build .. "/link.stamp", "-o", build .. "/compile.stamp" },
    env = { MAKEFLAGS = false, MFLAGS = false, MAKELEVEL = false }, timeout_ms = 120000,
  }
  assert(result.code == 0 and result.stderr == "", result.stderr)
end
