-- Tests the bash function of src/manual/recipes.md. spec/clients/recipes_client.lua runs all recipes under faults.
local cluster = require "kvserver.cluster"
local examples = require "spec.support.examples"
local process = require "kvserver.process"
local uv = require "luv"

local SOON_MS <const> = 120000
local FUNCTION <const> = examples.open("src/manual/recipes.md"):blocks("Requests with curl")[1]:match "^.*\n%)\n"

-- Runs a code block against a server that sends the given responses, each a status and a body. Returns the result of
-- process.run.
local function run_with_responses(block, responses)
  local host <const>, server <const> = cluster.own_host(), uv.new_tcp()
  finally(function() server:close() end)
  assert(server:bind(host, 7000))
  assert(server:listen(1, function()
    local connection <const> = uv.new_tcp()
    local status <const>, body <const> = table.unpack(table.remove(responses, 1))
    server:accept(connection)
    connection:write(("HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"):format(status, #body, body))
    connection:read_start(function(_, data) if not data then connection:close() end end)
  end))
  return process.run {
    args = { "bash", "--norc", "-c", FUNCTION:gsub("localhost", host) .. block }, timeout_ms = SOON_MS,
  }
end

describe("the function kv of src/manual/recipes.md", function()
  it("prints only the last response if it has retried a request", function()
    local done <const> = run_with_responses("kv /kv/a?raw",
      { { "503 Service Unavailable", '{"ok":false}' }, { "200 OK", "job" } })
    assert.same({ 0, "job" }, { done.code, done.stdout })
  end)
end)
