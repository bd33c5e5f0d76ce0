--- Checks that each wait of a request has a name (src/httpapi/request/waits.h): `kvserver spec/lint/waits.lua src`
-- prints each line that makes a request wait before its function has called wait_begin, and then exits with 1.

local walk = require "spec.lint.walk"

local WAITING <const> = {
  "dkv_read", "dkv_write", "dkv_change_members", "forward_write", "http_exchange_hold", "http_exchange_wait_for_space",
}
-- This function also runs without a request. Its caller names the wait if there is one.
local EXEMPT <const> = "^static enum status confirm%(struct trust"

local is_named = false

local function check(_, line)
  if line:find "^%a" then
    is_named = line:find(EXEMPT) ~= nil
    return nil
  end
  is_named = is_named or line:find "wait_begin%(" ~= nil
  for _, name in ipairs(is_named and {} or WAITING) do
    if line:find("%f[%w_]" .. name .. "%(") then return "expected wait_begin before " .. name end
  end
  return nil
end

local root <const> = (arg[1] or "src"):gsub("/$", "")
walk.run { find = ("find '%s/httpapi' -type f -name '*.c'"):format(root), check = check }
