--- The read-modify-write loop behind `update` of kvserver.client, of the console, and of the clients of scenarios.
--
--     local result = update.run(client, { get = get, put = put, new_id = new_id }, "cart", add_item)
--
-- The write has the version that was read as its condition. After a false condition, the loop begins again. This is
-- only correct if no attempt of the write was applied, but a plain retry would conflict with its own first attempt. So
-- the write always has a client_id and a seq, and a retry gets the result of the first attempt.
--
-- A WRITER is a table with `client_id` and `seq`, and can have one write in flight. Each update takes an idle writer,
-- and never the client's own id, which another task may be using.
local mistake = require "kvserver.base.mistake"

local M = {}

local PAUSE_MS_MAX <const> = 128 -- the longest pause after a conflict

-- Adds the caller's options to those of a request.
local function with(given, options)
  for name, value in pairs(given or {}) do options[name] = value end
  return options
end

-- Sends a write through an idle writer.
local function write(client, methods, key, value, options)
  client.idle_writers = client.idle_writers or {}
  local idle <const> = client.idle_writers
  local writer <const> = table.remove(idle) or { client_id = methods.new_id(client), seq = 0 }
  local _ <close> = setmetatable({}, { __close = function() table.insert(idle, writer) end })
  return methods.put(client, writer, key, value, options)
end

--- Replaces the value of a key with `change(value)`, and keeps the lease of the key.
-- @tparam table client has `clock`. This module adds `idle_writers`
-- @tparam table methods `get(client, key, options)` and `put(client, writer, key, value, options)` return a response,
-- or nil, an error kind and a message. `new_id(client)` returns an unused client_id
-- @tparam string key
-- @tparam function change gets a string or nil, and must return a string
-- @tparam[opt] table options further options for each request
-- @return the results of the last request. After a success, the response has the new `value`
function M.run(client, methods, key, change, options)
  local pause_ms_max, refused_version = 1, nil
  while true do
    local old <const>, why, message = methods.get(client, key, with(options, { read = "readindex" }))
    if not old then return nil, why, message end
    if not old.ok and old.err_code ~= "not_found" then return old end
    if old.ok and not old.modified then return nil, "bad_response", "expected the version of the key" end

    local value <const> = change(old.value)
    if type(value) ~= "string" then
      mistake.raise(("change: expected a string as the result, got %s; nothing was written"):format(type(value)))
    end

    local conditional <const> = with(options, { mode = "sync", lease = old.lease })
    if old.ok then conditional.if_match = old.modified else conditional.if_none_match = "*" end
    local result <const>, kind, text = write(client, methods, key, value, conditional)
    if not result then return nil, kind, text end
    if result.ok then result.value = value end
    -- A lease that ends deletes its keys, which is a conflict, too. If the key stays, the error has another cause.
    if result.err_code == "lease_not_found" and old.modified ~= refused_version then
      refused_version = old.modified
    elseif result.err_code ~= "condition_failed" then
      return result
    end

    pause_ms_max = math.min(2 * pause_ms_max, PAUSE_MS_MAX)
    client.clock:sleep(math.random(pause_ms_max)) -- in a simulation, math.random follows from the seed
  end
end

return M
