--- Lets the specs of a release run in this version. Busted runs this file first, in the tree of the release.
require "spec.support.quiet"

-- Only these specs use these modules, so the program has no aliases for them.
for former, current in pairs { pty = "native.pty", ["kvserver.config_file"] = "kvserver.node.config_file" } do
  package.preload[former] = function() return (require(current)) end
end

-- The first line of a console session has the version, and a warning of `kvctl export --at` has another wording.
if package.searchpath("spec.support.examples", package.path) then
  local examples <const> = require "spec.support.examples"
  local open <const> = examples.open
  function examples.open(path)
    local page <const> = open(path)
    page.text = page.text:gsub("\nkvserver [%d.]+, node", ("\nkvserver %s, node"):format(require "kvserver.version"))
    page.text = page.text:gsub("the past has no flags of Consul's API;[^\n]*",
      "an export with --at omits Consul's flags, because the history does not store them")
    return page
  end
end

-- The recovery spec of c98920ce starts a node right after a kill, while the killed one can still hold the port. Later
-- releases wait for its end, so this adds the same wait.
--
-- The recovery specs start a restored node without --join, and then add members. This adds the option, as the upgrade
-- requires.
local process <const> = require "kvserver.process"
local run <const> = process.run
function process.run(options)
  for i, argument in ipairs(options.args) do
    if tostring(argument):find "kill %-9 %$%(cat kvdata" then
      options.args[i] = argument:gsub("kill %-9 (%$%(cat kvdata%S+%));", "%0 wait %1 || true;")
    end
    local host <const> = tostring(argument):match "kvserver %-%-restore [^\n]*%-%-listen ([%d.]+):7001"
    if host then
      local join <const> = (" --join %s:7002"):format(host)
      options.args[i] = options.args[i]:gsub("(:7001 %-%-data kvdata[%w-]*%-new)( &)", "%1" .. join .. "%2")
        :gsub("node 1 kvdata%-new", "%0" .. join)
    end
  end
  return run(options)
end
