--- The console's commands for keys, for a script. They return plain values, and raise an error if they fail, so no
-- failure can go unnoticed.
--
--     local client = require "kvserver.client"
--     local kv = require("kvserver.keys").of(client.connect("127.0.0.1:7000", { client_id = true, retry_ms = 10000 }))
--     kv.put("greeting", "hello")
--     if kv.cas("greeting", "hello", "bye") then print(kv.get "greeting") end
--
-- The functions are those of [c.kv](scenario-verbs.md#keys) in a scenario. An error is a string with the position of
-- the call, the name of the command and the cause, such as "job.lua:3: kv.put: condition_failed: the key exists, and
-- has the version 7".
local errors = require "kvserver.errors"
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"

local M = {}

--- The names of the functions. The admin command "kv.NAME" describes each of them.
M.NAMES = { "get", "put", "delete", "cas", "add", "update", "mget", "mput", "mdelete", "scan", "txn" }

local function position()
  local frame <const> = mistake.trace()[1]
  return frame and ("%s:%d: "):format(frame.file, frame.line) or ""
end

-- Returns whether a command can have called a function of the user.
local function calls_back(row, first)
  return row.name == "kv.update" or row.name == "kv.scan" and type(first) == "table" and first.each ~= nil
end

-- Raises the error of a command as the console does: as a string with the position in the user's code.
local function raise(row, why, first)
  if errors.kind_of(why) then error(("%s%s: %s"):format(position(), row.name, why.message), 0) end
  if type(why) ~= "string" then error(why, 0) end -- such as the verdict of a scenario
  if calls_back(row, first) and not mistake.text_of(why) then error(why, 0) end
  mistake.raise(("%s: %s"):format(row.name, mistake.text_of(why) or why))
end

--- Creates the functions.
-- @tparam string prefix precedes the name of a function in messages, such as "kv."
-- @tparam function run gets a row of kvserver.admin.commands and checked arguments, and returns what `pcall` would
-- @treturn {[string]=function,...}
function M.bind(prefix, run)
  local functions <const> = {}
  for _, name in ipairs(M.NAMES) do
    functions[name] = function(...)
      if ... == functions then
        mistake.raise(("%s%s: expected a dot before %s, not a colon"):format(prefix, name, name))
      end
      local row <const> = require("kvserver.admin.commands").by_name["kv." .. name] -- many runs never need this table
      local problem <const> = signature.problem(row.takes, ...)
      if problem then mistake.raise(("%s: %s"):format(row.name, problem)) end
      local results <const> = table.pack(run(row, ...))
      if not results[1] then raise(row, results[2], (...)) end
      return table.unpack(results, 2, results.n)
    end
  end
  signature.owners[functions] = prefix
  return functions
end

--- Returns the commands. They send their requests with `client`, so they have its endpoints, token and retries.
-- @tparam table client the result of `client.connect`
-- @treturn {[string]=function,...}
function M.of(client)
  if type(client) ~= "table" or type(client.mdelete) ~= "function" then
    mistake.raise(("keys.of: expected the result of client.connect, got a %s value"):format(type(client)))
  end
  local node <const> = { http = function() return client end }
  return M.bind("kv.", function(row, ...) return pcall(row.in_console, node, ...) end)
end

return M
