-- Runs the table of behaviours with TLS on the oldest Python and Node.js that the clients' packages allow, and on
-- current ones: `make test-client-runtimes`, which installs them.
local client_programs = require "spec.support.client_programs"
local rows = require "spec.clients.behaviours"
local uv = require "luv"

for _, age in ipairs { "oldest", "current" } do
  describe(("on the %s runtime, #%s"):format(age, age), function()
    local programs <const> = ("%s/build/conda-%s/bin"):format(uv.cwd(), age)
    client_programs.describe(rows, { "python", "javascript" }, { tls = true, programs = programs })
  end)
end
