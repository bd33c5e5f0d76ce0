--- Keeps the certificates of a running node up to date. Reloads the certificate files when they change, after SIGHUP,
-- and once a day. Each time, the node logs a warning if its certificate expires soon.
local log = require "kvserver.log"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local POLL_MS <const> = 2000
-- Time to wait after a change before the files are read. A certificate and its key are not replaced at the same moment.
local SETTLE_MS <const> = 1000
local DAY_MS <const> = 24 * 3600 * 1000

--- Starts to watch the files. Does nothing without --tls-cert.
-- @param node the running node (see kvserver.server)
-- @tparam table config the result of kvserver.config.complete
function M.watch(node, config)
  if not config.tls_cert then return end
  local changed = task.event()
  local function on_change() changed:set() end
  uv.new_signal():start("sighup", on_change)
  for _, path in ipairs { config.tls_cert, config.tls_key, config.tls_ca } do
    uv.new_fs_poll():start(path, POLL_MS, on_change)
  end
  task.spawn(function()
    while true do
      if changed:wait(DAY_MS) then task.sleep(SETTLE_MS) end
      changed = task.event()
      local done <const>, _, why = node:reload_tls()
      if done then
        log.write("info", "tls", "certificates_read", { cert = config.tls_cert })
      else
        log.write("error", "tls", "certificates_not_read", { why = why .. "; the old certificates stay in use" })
      end
    end
  end)
end

return M
