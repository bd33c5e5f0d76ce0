--- Recognizes a response that is a web page. The API sends none, so it comes from a proxy or from another server.
--
--     local problem <const> = web_page.problem(response) --> 'expected a response of kvserver, got a web page ...'
local texts = require "kvserver.base.texts"

local M = {}

local SEARCHED_BYTES <const>, TITLE_BYTES_MAX <const> = 4096, 80

--- Returns the error message for a web page.
-- @tparam table response a response of kvserver.httpclient
-- @treturn ?string nil if the response is no web page
function M.problem(response)
  local text <const> = response.body:sub(1, SEARCHED_BYTES)
  local has_type <const> = (response.headers["content-type"] or ""):lower():find "^text/html"
  if not has_type and not text:find "^%s*<" then return nil end
  local from <const>, to <const> = text:lower():match "<title>%s*()[^<]*[^<%s]()"
  local title <const> = from and texts.short(text:sub(from, to - 1), TITLE_BYTES_MAX, TITLE_BYTES_MAX)
  return ("expected a response of kvserver, got a web page with the status %d%s; check the address, and any proxy "
    .. "in front of the node"):format(response.status, title and (' ("%s")'):format(title) or "")
end

return M
