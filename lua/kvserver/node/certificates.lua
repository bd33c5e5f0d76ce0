--- Keeps the certificates of a running node up to date. Reloads the certificate files when they change, after SIGHUP,
-- and once a day. Each time, the node logs a warning if its certificate expires soon. A reload that fails is
-- retried, because a certificate from an issuer whose clock is ahead becomes valid without a change of the file.
local log = require "kvserver.log"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local POLL_MS <const> = 250
-- The files are read when they have not changed for this time. A certificate and its key are not replaced at the same
-- moment, and half of a CA file would end the connections of the missing CA.
local SETTLE_MS <const> = 500
-- The pause between retries grows from the first of these values to the second.
local RETRY_MIN_MS <const>, RETRY_MAX_MS <const> = 1000, 30000
local DAY_MS <const> = 24 * 3600 * 1000

--- Starts to watch the files. Does nothing without --tls-cert.
-- @param node the running node (see kvserver.server)
-- @tparam table config the result of kvserver.node.config.complete
function M.watch(node, config)
  if not config.tls_cert then return end
  local changed = task.event()
  local function on_change() changed:set() end
  uv.new_signal():start("sighup", on_change)
  for _, path in ipairs { config.tls_cert, config.tls_key, config.tls_ca, config.tls_client_ca } do
    uv.new_fs_poll():start(path, POLL_MS, on_change)
  end
  task.spawn(function()
    local pause_ms, logged = DAY_MS, nil
    while true do
      if changed:wait(pause_ms) then
        logged = nil
        repeat changed = task.event() until not changed:wait(SETTLE_MS)
      end
      local done <const>, _, why = node:reload_tls()
      if done then
        log.write("info", "tls", "certificates_read", { cert = config.tls_cert })
        pause_ms, logged = DAY_MS, nil
      elseif not logged or logged.why ~= why or uv.now() - logged.at_ms >= DAY_MS then
        log.write("error", "tls", "certificates_not_read",
          { why = why .. "; the old certificates stay in use, and the node keeps trying" })
        pause_ms, logged = RETRY_MIN_MS, { why = why, at_ms = uv.now() }
      else
        pause_ms = math.min(pause_ms + pause_ms // 10, RETRY_MAX_MS)
      end
    end
  end)
end

return M
