-- Fails on purpose, with a program that reads a counter again after a lost response.
local kv = require "kvserver.scenario"
local scripted = require "spec.support.scripted_programs"

kv.scenario("python3 app.py", { nodes = 3 }, function(c)
  local app <const> = scripted.starter(c) "app.py"
  for count = 1, 3 do
    app:send("GET", "/kv/count")
    app[count == 2 and "lose" or "send"](app, "PUT", "/kv/count", { value = tostring(count) })
    app:print(count == 2 and "connection lost, trying again" or "counted <b>one</b>")
  end
  app:send("GET", "/kv/count")
  app:print("Traceback (most recent call last):", '  File "app.py", line 21, in <module>',
    "AssertionError: 3, expected 2")
  app:fail(1)
end)
