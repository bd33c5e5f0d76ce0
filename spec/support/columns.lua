--- Finds out the columns of all tables and CSV that a program prints, so that a spec can compare two versions.
--
--     columns.assert_kept(columns.of(old_program), columns.of(process.self()))
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local luassert = require "luassert"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 120000

-- A table has the columns that its command declares, and then the further fields of its records. So these commands run.
local STATEMENTS <const> = {
  "status('all')", "du()", "clients()", "kv.scan()", "lease.list()", "consul.sessions()", "consul.locks()", "cluster()",
  "raft.peers()", "token.list()", "apropos('snapshot')",
}
local ONLY_LOCAL <const> = { "who()", "sessions()", "raft.log(1, 1)", "config()" }
local COMMANDS <const> = {
  "status", "health", "du", "du --keys", "clients", "ls", "get --prefix a", "lease ls", "member ls", "token ls",
  "consul sessions", "consul locks",
}
local DECLARED <const> = [[for _, row in ipairs(require("kvserver.admin.commands").rows) do
  if row.columns then print(row.name .. "\t" .. table.concat(row.columns, ",")) end
end]]

local function run(args, stdin)
  local ended <const> = process.run { args = args, stdin = stdin, timeout_ms = TIMEOUT_MS }
  luassert.equal(0, ended.code, table.concat(args, " ") .. ": " .. ended.stderr)
  return ended.stdout
end

local function add_statements(found, program, way, target, statements)
  local args <const> = { program, "--console", target, "--rw", "-o", "csv" }
  for i, text in ipairs(statements) do table.move({ "-e", "'#" .. i .. "'", "-e", text }, 1, 4, #args + 1, args) end
  for i, header in run(args):gmatch "#(%d+)\r?\n([^\r\n]+)" do
    found[way .. ": " .. statements[tonumber(i)]] = header
  end
end

local function add_commands(found, kvctl, address)
  for _, line in ipairs(COMMANDS) do
    for _, format in ipairs { "csv", "table" } do
      local args <const> = { kvctl, "--endpoints", address, "--timeout", "1m", "-o", format }
      for word in line:gmatch "%S+" do args[#args + 1] = word end
      found[("kvctl -o %s %s"):format(format, line)] = run(args):match "^ *([^\r\n]*)":gsub(" *| *", ",")
    end
  end
  local exported <const> = run { kvctl, "--endpoints", address, "export", "--format", "csv" }
  found["kvctl export --format csv"] = exported:match "^[^\r\n]*"
end

--- Runs a cluster of a program, and reads its tables.
-- @tparam string program the path of kvserver; kvctl must be beside it
-- @treturn {[string]=string,...} how a table was printed -> its columns, separated by commas
function M.of(program)
  local dir <close> = directory.new()
  local host <const>, kvctl <const>, found <const> = cluster.own_host(), program:gsub("kvserver$", "kvctl"), {}
  local function start(id, port)
    return process.spawn { args = {
      program, "--id", id, "--listen", host .. ":" .. port, "--data", dir.path .. "/" .. id, "--fixed-leader", "n1",
      "--peers", ("n1=%s:7001,n2=%s:7002"):format(host, host),
    } }
  end
  local _ <close> = start("n1", 7001)
  local _ <close> = start("n2", 7002)
  local address <const> = host .. ":7001"
  luassert(task.wait_until(function() return uv.fs_stat(dir.path .. "/n1/admin.sock") end, TIMEOUT_MS))
  run { kvctl, "--endpoints", address, "--timeout", "1m", "put", "a", "1", "--ttl", "1h" }
  run { kvctl, "--endpoints", address, "--timeout", "1m", "token", "create", "app", "--admin" }
  local http <close> = client.connect(address, { timeout_ms = TIMEOUT_MS })
  local session <const> = http:http("PUT", "/v1/session/create").body:match '"ID": ?"(.-)"'
  luassert.equal(200, http:http("PUT", "/v1/kv/held?acquire=" .. session).status)
  for name, list in run({ program, "-" }, DECLARED):gmatch "(%S+)\t(%S+)" do found["declared: " .. name] = list end
  add_statements(found, program, "HTTP", address, STATEMENTS)
  add_statements(found, program, "socket", dir.path .. "/n1", STATEMENTS)
  add_statements(found, program, "socket", dir.path .. "/n1", ONLY_LOCAL)
  add_commands(found, kvctl, address)
  return found
end

--- Asserts that each column of an older version has kept its place.
-- @tparam table old a result of `of`
-- @tparam table new another one
function M.assert_kept(old, new)
  luassert(next(old), "expected some tables")
  for name, list in pairs(old) do
    luassert.equal(list .. ",", ((new[name] or "") .. ","):sub(1, #list + 1), name .. ": a new column must come last")
  end
end

return M
