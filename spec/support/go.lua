--- Builds programs with Debian's copy of etcd's Go client. KVSERVER_SPEC_GOPATH names another copy.
--
--     local program = require("spec.support.go").build("scenarios/programs/mutex.go", dir)
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 900000
local GOPATH <const> = os.getenv "KVSERVER_SPEC_GOPATH" or "/usr/share/gocode"

--- Returns whether the libraries are those of etcd 3.5 or newer. Debian 12 has 3.4, with other import paths.
-- @treturn boolean
function M.has_etcd_3_5()
  return uv.fs_stat(GOPATH .. "/src/go.etcd.io/etcd/client/v3") ~= nil
end

local function run_go(dir, gopath, ...)
  local done <const> = process.run {
    args = { "go", ... }, cwd = dir.path, timeout_ms = TIMEOUT_MS,
    env = { CGO_ENABLED = "0", GOPATH = gopath, GO111MODULE = "off", GOCACHE = uv.cwd() .. "/build/go-cache" },
  }
  assert(done.code == 0 and done.signal == 0, done.stderr)
end

--- Checks a program with `go vet`, and builds it.
-- @tparam string path its only source file
-- @tparam table dir a directory of spec.support.directory
-- @treturn string the path of the program in this directory
function M.build(path, dir)
  local name <const>, source = path:match "([^/]+)%.go$", directory.read_file(path)
  if not M.has_etcd_3_5() then
    source = source:gsub("etcd/client/v3", "etcd/clientv3"):gsub("etcd/server/", "etcd/"):gsub("etcd/api/", "etcd/")
  end
  dir:write(name .. ".go", source)
  run_go(dir, GOPATH, "vet", name .. ".go")
  run_go(dir, GOPATH, "build", name .. ".go")
  return dir.path .. "/" .. name
end

--- Builds a program of other authors.
-- @tparam string package its import path
-- @tparam string gopath the absolute path of the further GOPATH that has its source
-- @tparam table dir a directory of spec.support.directory
-- @treturn string the path of the program in this directory
function M.build_package(package, gopath, dir)
  run_go(dir, gopath .. ":" .. GOPATH, "build", package)
  return dir.path .. "/" .. package:match "[^/]+$"
end

return M
