--- Reads any number of keys as they were at one log index, for the admin command kv.scan and for kvctl's listings.
--
--     local listing <const>, why = scan.all({ prefix = "a/" }, function(page) return http:scan(page) end)
--
-- The first page sets the index, and the others are read with `at`. That works only while the node's history reaches
-- back to this index. So all pages are read before code of the user sees one, because that code can be slow, or can
-- fill the history with its own writes.
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local json = require "kvserver.json"
local queue = require "kvserver.admin.transfer.queue"
local texts = require "kvserver.base.texts"

local M = {}

--- The order of the fields of an entry.
M.COLUMNS = { "key", "value", "created", "modified" }

local PAGE_KEYS <const> = 10000
local WITHOUT_SNAPSHOT <const> = "read each page at its own moment (ls --no-snapshot; kv.scan: snapshot = false)"
local TOO_SHORT <const> = "compacted: the node's history no longer reaches back to the first page of the list, so the "
  .. "keys cannot be listed at one log index; try again, raise --watch-history-bytes, or " .. WITHOUT_SNAPSHOT

-- Returns the option that continues a listing.
local function cursor_of(options)
  return options.reverse and "before" or "after"
end

--- Returns a function that reads the next page of a listing.
-- @tparam table options those of `scan` in kvserver.client, and two more: `snapshot` (false: each page is read at its
-- own moment) and `needs_expiry` (true: entries with a lease have `expires_in_ms` on every page, unless there is `at`).
-- `limit` counts the keys of all pages
-- @tparam function read_page gets the options of one page, and returns the results of that method
-- @treturn function returns a page; nil after the last one; or nil and the error, as for `checked` in
-- kvserver.admin.commands.common
function M.pager(options, read_page)
  local request <const>, wanted = common.merged(options), tonumber(options.limit) or math.maxinteger
  request.snapshot, request.needs_expiry = nil, nil
  return function()
    if wanted <= 0 then return nil end
    request.limit = math.min(wanted, PAGE_KEYS)
    local page <const>, why = common.checked(read_page(request))
    if not options.at and errors.kind_of(why) == "compacted" then return nil, errors.failure("compacted", TOO_SHORT) end
    if not page then return nil, why end
    request[cursor_of(options)], wanted = page.next, page.next == "" and 0 or wanted - #page.entries
    if not request.at and options.snapshot ~= false then
      request.at, request.remaining = page.index, options.needs_expiry
    end
    return page
  end
end

--- Reads all pages, and joins their entries.
-- @tparam table options see M.pager
-- @tparam function read_page see M.pager
-- @treturn ?table `entries`, `index`, and `next`, which is "" unless `limit` has left out keys
-- @return the error, as for `checked` in kvserver.admin.commands.common
function M.all(options, read_page)
  local next_page <const>, listing = M.pager(options, read_page), nil
  while true do
    local page <const>, why = next_page()
    if why then return nil, why end
    if not page then return listing end
    if listing then table.move(page.entries, 1, #page.entries, #listing.entries + 1, listing.entries) end
    listing = listing or page
    listing.next = page.next
  end
end

--- Returns the argument `read_page` for a node. Its reads are linearizable unless their options say otherwise.
-- @param node the connection of a console
-- @treturn function
function M.reader(node)
  return function(request) return node:http():scan(common.merged(common.LINEARIZABLE, request)) end
end

--- Like M.pager, but returns an iterator that raises the errors.
-- @tparam table options see M.pager
-- @tparam function read_page see M.pager
-- @treturn function
function M.pages(options, read_page)
  local next_page <const> = M.pager(options, read_page)
  return function()
    local page <const>, why = next_page()
    if why then error(why, 0) end
    return page
  end
end

--- Reads all pages at once.
-- @tparam function pages the result of M.pages
-- @param held an empty queue of kvserver.admin.transfer.queue; it keeps the pages after the first
-- @treturn function an iterator over the same pages, with their `entries` and `next`
function M.read_ahead(pages, held)
  local first = pages()
  for page in pages do held:push(json.encode { entries = page.entries, next = page.next }) end
  local next_text <const> = held:texts()
  return function()
    local page = first
    first = nil
    if page then return page end
    local text <const> = next_text()
    if not text then return nil end
    page = json.decode(text)
    return text:find('_base64"', 1, true) and json.restore_bytes(page) or page
  end
end

local function options_of(what)
  return type(what) == "table" and what or { prefix = what }
end

-- Returns the number of entries, and the `next` of the last page.
local function visit(pages, each)
  local held <close>, count, last = queue.new(), 0, nil
  for page in M.read_ahead(pages, held) do
    for _, entry in ipairs(page.entries) do each(entry) end
    count, last = count + #page.entries, page.next
  end
  return count, last
end

--- The function `in_console` of kv.scan.
-- @param node the connection of a console; its optional function `on_long_list` is called before a second page is kept
-- @tparam ?string|table what a prefix, or the options
-- @treturn table|integer the entries; with `each`, their number
-- @treturn ?string the last key, if `limit` has left out keys
function M.run(node, what)
  local given <const> = options_of(what)
  if given.all and given.limit then error("all and limit: expected only one of them", 0) end
  if tonumber(given.limit) == 0 then error("limit: expected 1 or more, got 0; for all keys, leave it out", 0) end
  local options <const> = common.merged(given, { needs_expiry = true })
  options.all, options.each, options.snapshot = nil, nil, given.snapshot
  local result, last
  if given.each then
    result, last = visit(M.pages(options, M.reader(node)), given.each)
  else
    local read_page <const>, pages = M.reader(node), 0
    local listing <const> = common.expect(M.all(options, function(request)
      pages = pages + 1
      if pages == 2 and node.on_long_list then node.on_long_list() end
      return read_page(request)
    end))
    local order <const> = { columns = M.COLUMNS }
    result, last = setmetatable(listing.entries, order), listing.next
    for _, entry in ipairs(result) do setmetatable(entry, order) end
  end
  if last == "" then return result end
  return result, last
end

--- The function `is_brief` of kv.scan.
-- @tparam ?string|table what its argument
-- @return see kvserver.admin.commands
function M.is_brief(what)
  local options <const> = options_of(what)
  return not options.all and not options.limit, "keys; to see all, add all = true, or type show(_)"
end

-- Returns the statement that lists the keys which follow `last`.
local function next_call(options, last)
  local rest <const> = common.merged(options, { prefix = options.prefix or "", [cursor_of(options)] = last })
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
  return tostring(options.prefix or ""), last and ("the list is cut after %s keys; raise limit, or continue with %s")
    :format(options.limit, next_call(options, last))
end

return M
