--- The admin commands that stop or restart the process of a node (see kvserver.admin.commands).
local uv = require "luv"

local NO_HTTP <const> = "only a user of the node's machine may end its process"

-- Schedules `f` to run after the response is sent. `f` also runs if sending fails.
local function end_process(context, f)
  context.afterwards = f or error("this node runs inside another program; only that program can stop it", 0)
  return true
end

return {
  {
    name = "node.restart", writes = true,
    takes = {},
    summary = "Stops this node cleanly and starts it again",
    help = "The node keeps its process id, arguments and environment. If the program file was replaced, the new "
      .. "program runs.",
    returns = "true, before the node stops",
    example = "node.restart()",
    on_node = function(context)
      if context.program and not uv.fs_access(context.program, "X") then
        error(context.program .. ": this program file no longer exists; install the program at this path again", 0)
      end
      return end_process(context, context.restart)
    end,
    no_http = NO_HTTP,
  },
  {
    name = "node.stop", writes = true,
    takes = {},
    summary = "Stops this node cleanly, as SIGTERM does",
    help = "A leader first transfers its leadership. The node waits up to 1.5 seconds in total for the transfer and "
      .. "the requests in flight.",
    returns = "true, before the node stops",
    example = "node.stop()",
    on_node = function(context)
      return end_process(context, context.stop)
    end,
    no_http = NO_HTTP,
  },
}
