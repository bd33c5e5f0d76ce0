--- Checks that the shared code of the HTTP API names no protocol: `kvserver spec/lint/protocols.lua src` prints each
-- line that does, and exits with 1 if it finds such a line.
--
-- A protocol has a folder below httpapi, and its rows in httpapi/dialects.c. All other code asks the dialect of a route
-- (httpapi/request/dialect.h).

local walk = require "spec.lint.walk"

-- The Lua pattern of a protocol's names, in lower case, and its folder.
local PROTOCOLS <const> = {
  { pattern = "native_", folder = "httpapi/native/" },
  { pattern = "consul", folder = "httpapi/consul/" },
  { pattern = "etcd", folder = "httpapi/etcd/" },
}

local function check(path, line)
  for _, protocol in ipairs(PROTOCOLS) do
    if line:lower():find(protocol.pattern) and not path:find(protocol.folder, 1, true) then
      return ("only %s may name this protocol; use struct dialect"):format(protocol.folder)
    end
  end
  return nil
end

local root <const> = (arg[1] or "src"):gsub("/$", "")
walk.run {
  find = ("find '%s' -type f '(' -path '*/httpapi/*.[ch]' -o -path '*/http/*.[ch]' -o -name 'forwarder.[ch]' ')' "
    .. "! -path '*/httpapi/dialects.c'"):format(root),
  check = check,
}
