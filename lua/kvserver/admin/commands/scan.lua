--- The parts of the admin command kv.scan that deal with pages.
--
--     local listing <const>, why = scan.all({ prefix = "a/" }, function(page) return http:scan(page) end)
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local spelling = require "kvserver.base.spelling"
local texts = require "kvserver.base.texts"

local M = {}

local PAGE_KEYS <const> = 10000
local TOO_SHORT <const> = "compacted: the node's history no longer reaches back to the first page of the list, so the "
  .. "keys cannot be listed at one log index; try again, or raise --watch-history-bytes"

--- Returns the option that continues a listing.
-- @tparam table options
-- @treturn string "after" or "before"
function M.cursor_of(options)
  return options.reverse and "before" or "after"
end

--- Returns a function that reads the next page of a listing. The last page has an empty `next`.
-- @tparam table options those of `scan` in kvserver.client, without `limit`
-- @tparam function read_page gets the options of one page, and returns the results of that method
-- @tparam boolean is_one_moment true: the later pages are read at the index of the first one
-- @treturn function returns the page; or nil and the error, as for `checked` in kvserver.admin.commands.common
function M.pager(options, read_page, is_one_moment)
  local request <const> = common.merged(options, { limit = PAGE_KEYS })
  return function()
    local page <const>, why = common.checked(read_page(request))
    if not options.at and errors.kind_of(why) == "compacted" then return nil, errors.failure("compacted", TOO_SHORT) end
    if not page then return nil, why end
    request[M.cursor_of(options)] = page.next
    if is_one_moment then request.at = request.at or page.index end
    return page
  end
end

-- Reads all pages, and joins their entries.
local function read_pages(options, read_page, is_one_moment)
  local next_page <const>, listing = M.pager(options, read_page, is_one_moment), nil
  repeat
    local page <const>, why = next_page()
    if not page then return nil, why end
    if listing then table.move(page.entries, 1, #page.entries, #listing.entries + 1, listing.entries) end
    listing = listing or page
  until page.next == ""
  return listing
end

-- A read at an index has no `expires_in_ms`, so this function takes it from the present keys. An entry that has been
-- replaced since gets 0, unless another key still has its lease.
local function add_expiries(listing, options, read_page)
  local lacking <const> = {}
  for _, entry in ipairs(listing.entries) do
    if entry.lease and not entry.expires_in_ms then lacking[#lacking + 1] = entry end
  end
  if not lacking[1] then return listing end
  local present <const>, why = read_pages(common.merged(options, { keys_only = true }), read_page, false)
  if not present then return nil, why end
  local remaining_ms <const> = {}
  for _, entry in ipairs(present.entries) do
    if entry.lease then remaining_ms[entry.lease] = entry.expires_in_ms or false end -- false: it never expires
  end
  for _, entry in ipairs(lacking) do
    if remaining_ms[entry.lease] ~= false then entry.expires_in_ms = remaining_ms[entry.lease] or 0 end
  end
  return listing
end

--- Lists any number of keys as they were at one log index.
-- @tparam table options those of `scan` in kvserver.client, without `limit`
-- @tparam function read_page gets the options of one page, and returns the results of that method
-- @treturn ?table `entries` and `index`
-- @return the error, as for `checked` in kvserver.admin.commands.common
function M.all(options, read_page)
  local listing <const>, why = read_pages(options, read_page, true)
  if options.at or not listing then return listing, why end
  return add_expiries(listing, options, read_page)
end

local function options_of(what)
  return type(what) == "table" and what or { prefix = what }
end

--- The function `in_console` of kv.scan.
-- @param node the connection of a console
-- @tparam ?string|table what a prefix, or the options
-- @treturn table the entries
-- @treturn ?string the last key, if more keys follow
function M.run(node, what)
  local options <const> = common.merged(common.LINEARIZABLE, options_of(what))
  if not options.all then
    local page <const> = common.expect(node:http():scan(options))
    if page.next == "" then return page.entries end
    return page.entries, page.next
  end
  if options.limit then error("all and limit: expected only one of them", 0) end
  options.all = nil
  local listing <const>, why = M.all(options, function(page) return node:http():scan(page) end)
  if not listing then error(why, 0) end
  return listing.entries
end

-- Returns the statement that lists the keys which follow `last`.
local function next_call(options, last)
  local rest <const> = common.merged(options, { prefix = options.prefix or "", [M.cursor_of(options)] = last })
  local fields <const> = {}
  for _, name in ipairs { "prefix", "after", "before" } do
    if rest[name] then fields[#fields + 1] = name .. " = " .. texts.lua_string(tostring(rest[name])) end
  end
  if rest.reverse then fields[#fields + 1] = "reverse = true" end
  if rest.at then fields[#fields + 1] = "at = " .. rest.at end
  return ("kv.scan { %s }"):format(table.concat(fields, ", "))
end

--- The function `cut` of kv.scan.
-- @tparam table results the packed results of M.run
-- @tparam ?string|table what its argument
-- @return see kvserver.admin.commands
function M.cut(results, what)
  local options <const>, last <const> = options_of(what), results[2]
  local prefix <const> = tostring(options.prefix or "")
  if not last then return prefix end
  local advice = "use all = true for all keys"
  if options.limit then advice = #results[1] == PAGE_KEYS and "replace limit with all = true" or "raise limit" end
  local note <const> = ("the list is cut after %d keys; %s, or continue with %s")
    :format(#results[1], advice, next_call(options, last))
  if options.limit then return prefix, note end
  -- A loop that deletes the keys of each page needs no `after`: its next page begins behind this one.
  return prefix, note, function(later_results, later_what)
    local later <const>, first <const> = options_of(later_what), later_results[1][1]
    if M.cursor_of(later) ~= M.cursor_of(options) then return false end
    if options.reverse then return later.before or first and spelling.is_before(first.key, last) end
    return later.after or first and spelling.is_before(last, first.key)
  end
end

return M
