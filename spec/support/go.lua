--- Builds programs with Debian's copy of etcd's Go client. KVSERVER_SPEC_GOPATH names another copy.
--
--     local program = require("spec.support.go").build("scenarios/programs/mutex.go", dir)
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 900000
local GOPATH <const> = os.getenv "KVSERVER_SPEC_GOPATH" or "/usr/share/gocode"

--- Checks a program with `go vet`, and builds it.
-- @tparam string path its only source file
-- @tparam table dir a directory of spec.support.directory
-- @treturn string the path of the program in this directory
function M.build(path, dir)
  local name <const>, source = path:match "([^/]+)%.go$", directory.read_file(path)
  if not uv.fs_stat(GOPATH .. "/src/go.etcd.io/etcd/client/v3") then -- etcd 3.4 of Debian 12
    source = source:gsub("etcd/client/v3", "etcd/clientv3"):gsub("etcd/server/", "etcd/"):gsub("etcd/api/", "etcd/")
  end
  dir:write(name .. ".go", source)
  for _, command in ipairs { "vet", "build" } do
    local done <const> = process.run {
      args = { "go", command, name .. ".go" }, cwd = dir.path, timeout_ms = TIMEOUT_MS,
      env = { CGO_ENABLED = "0", GOPATH = GOPATH, GO111MODULE = "off", GOCACHE = uv.cwd() .. "/build/go-cache" },
    }
    assert(done.code == 0 and done.signal == 0, done.stderr)
  end
  return dir.path .. "/" .. name
end

return M
