-- Fails on purpose, with the records of a program that reads a counter again after a lost response.
local kv = require "kvserver.scenario"

local NAME <const> = "app.py"
local FAULT <const> = "request 4, PUT /kv/count, was applied and its response was lost"

kv.scenario("python3 app.py", { nodes = 3 }, function(c)
  local node <const>, client <const>, number = c:wait_leader().id, c:client { record = false }, 0
  local function note(kind, fields)
    fields.client = NAME
    c.world:note(kind, fields)
  end
  local function request(value, fault)
    number = number + 1
    local op <const> = {
      id = number, number = number, client = NAME, kind = value and "put" or "get", key = "count", value = value,
      request = (value and "PUT" or "GET") .. " /kv/count", called = kv.now(), outcome = "unknown",
    }
    note("operation", { operation = op })
    local response <const> = value and client:put("count", value) or client:get "count"
    op.outcome, op.returned, op.node, op.saw = "ok", kv.now(), node, response.value
    op.response = value and "200, version " .. response.modified or response.value and "200" or "404"
    op.attempts = { { node = node, at = op.called, number = number, fault = fault, response = "ok" } }
    note("operation", { operation = op })
    if fault then note("request_fault", { fault = fault, node = node, operations = { op.id }, text = FAULT }) end
    kv.sleep "5ms"
  end
  note("program", { state = "running", text = "app.py starts" })
  for count = 1, 3 do
    request()
    request(tostring(count), count == 2 and "lose_response" or nil)
    note("output", { stream = "stdout", text = count == 2 and "connection lost, trying again" or "counted <b>one</b>" })
  end
  request()
  for _, text in ipairs {
    "Traceback (most recent call last):", '  File "app.py", line 21, in <module>', "AssertionError: 3, expected 2",
  } do
    note("output", { stream = "stderr", text = text })
  end
  note("program", { state = "ended", text = "app.py exits with 1" })
  error({ failed = FAULT .. "; then your program exited with 1", client = NAME }, 0)
end)
