--- Prints a file for `make install`: `kvserver lua/install/write.lua manual|completion [kvctl]`.
local what <const> = assert(arg[1], "expected manual or completion")

io.write(require("lua.install." .. what)[arg[2] or "text"]())
