--- Chooses the faults that `kvserver --test` tries, and their order, from the requests of a run without faults.
--
-- Each pair of a fault and a request has a cost, and the cheapest pair comes first. A fault that often reveals a bug
-- costs little. A loop sends many similar requests, so the cost grows with each further one of them.
local http = require "kvserver.http"

local M = {}

local REDIRECT <const> = 307
local LEASE_MS_MAX <const> = 300000 -- simulating a longer pause would take seconds
local LOOK_AHEAD <const> = 100 -- requests; without a limit, a long program would take minutes to plan
local PATH_BYTES_MAX <const> = 200
local SEQ_FACTOR <const> = 1.5 -- a write with a seq is less likely to be mishandled

-- The costs of the faults that need no option, by the class of the request.
local COSTS <const> = {
  write = {
    lose_response = 1, ["504"] = 1.2, late = 3, kill_after_commit = 3, kill_before_commit = 4, ["504_unapplied"] = 4,
    lose_request = 5, ["503"] = 5, slow = 6,
  },
  read = { lose_request = 6, ["503"] = 7, ["504"] = 8, slow = 9, kill_after_commit = 9 },
  wait = { lose_response = 1, slow = 2, kill_after_commit = 4, ["503"] = 5, lose_request = 5 },
  stream = { slow = 4, lose_response = 5, kill_after_commit = 5 },
}
local PAUSE <const> = { write = 1.1, read = 5 }
local PAUSE_AFTER <const> = { write = 2, read = 2 }
local LAG_BEFORE_STALE_READ <const>, LOSE_EVENT <const>, OVERLAP <const> = 1, 1, 2
local LATE_AFTER_NEXT <const>, OVERTAKEN <const> = 4, 3

local function class_of(request)
  return request.events and "stream" or request.waits and "wait" or request.writes and "write" or "read"
end

local function has_key_of(request, other)
  for _, key in ipairs(request.keys) do
    for _, other_key in ipairs(other.keys) do
      if key == other_key then return true end
    end
  end
  return false
end

-- Returns after how many requests, counting its retry, a write has been overwritten by the next write of its key.
local function overtaken_after(requests, at)
  if not requests[at].overwrites or requests[at].has_seq then return nil end
  for i = at + 1, math.min(at + LOOK_AHEAD, #requests) do
    if requests[i].writes and has_key_of(requests[at], requests[i]) then return i - at + 1 end
  end
end

-- Returns the nodes that answer stale reads between this write and the next one.
local function stale_readers(requests, at)
  local nodes <const> = {}
  for i = at + 1, math.min(at + LOOK_AHEAD, #requests) do
    if requests[i].stale then nodes[requests[i].node] = true end
    if requests[i].writes and next(nodes) then break end
    if requests[i].writes and has_key_of(requests[at], requests[i]) then break end
  end
  return nodes
end

-- Calls add(cost, kind, options) for each fault that can hit a request.
local function add_faults(requests, at, add)
  local request <const> = requests[at]
  local class <const> = class_of(request)
  for kind, cost in pairs(COSTS[class]) do add(cost * (request.has_seq and SEQ_FACTOR or 1), kind) end
  if (request.lease_ms or math.huge) <= LEASE_MS_MAX and PAUSE[class] then add(PAUSE[class], "pause") end
  if (request.lease_ms_after or math.huge) <= LEASE_MS_MAX and PAUSE_AFTER[class] then
    add(PAUSE_AFTER[class], "pause_after")
    if request.takes_lock then add(OVERLAP, "pause_overlap") end
  end
  for after = 0, (request.events or 0) - 1 do
    add(LOSE_EVENT * (after == 0 and 2 or after), "lose_event", { after = after })
  end
  if class ~= "write" then return end
  if not request.has_seq then add(LATE_AFTER_NEXT, "late", { after = 1 }) end
  local after <const> = overtaken_after(requests, at)
  if after then add(OVERTAKEN, "late", { after = after }) end
  for node in pairs(stale_readers(requests, at)) do add(LAG_BEFORE_STALE_READ, "lag", { node = node }) end
end

-- Returns the path in the form that c:fault takes, without characters that are special there or in a shell.
-- Returns nil for a target such as `*`, and for a path that is too long for a command line that people copy.
local function path_of(request)
  local path <const> = request.target:match "^/[^?]*"
  if not path or #path > PATH_BYTES_MAX then return nil end
  return ((http.percent_decode(path) or path):gsub("[^%w/._-]", function(byte)
    return ("%%%02X"):format(byte:byte())
  end))
end

-- Returns a text that similar requests share, such as the writes of job/1 and job/2.
local function shape_of(request)
  local path <const> = request.target:gsub("=[^&]*", ""):gsub("%x*%d[%x-]*", "0")
  return ("%s %s %s"):format(request.method, path, request.status)
end

local function count_up(counts, key)
  counts[key] = (counts[key] or 0) + 1
  return counts[key]
end

local function without_redirects(all)
  local requests <const> = {}
  for _, request in ipairs(all) do
    if request.status ~= REDIRECT then requests[#requests + 1] = request end
  end
  return requests
end

local function is_before(a, b)
  if a.cost ~= b.cost then return a.cost < b.cost end
  if a.number ~= b.number then return a.number < b.number end
  if a.fault.kind ~= b.fault.kind then return a.fault.kind < b.fault.kind end
  if a.fault.after ~= b.fault.after then return (a.fault.after or -1) < (b.fault.after or -1) end
  return (a.fault.node or "") < (b.fault.node or "")
end

--- Returns the trials for a program, most promising first.
-- @tparam table all the requests of a run without faults (kvserver.scenario.test.run)
-- @treturn table a list of tables with `number` (of the request), `fault` (kvserver.scenario.test.spec), and
-- `other_path`: the fault for a program whose path differs from run to run
-- @treturn integer the number of requests that have trials
function M.trials(all)
  local requests <const>, trials <const> = without_redirects(all), {}
  local of_method <const>, of_path <const>, of_shape <const>, totals <const> = {}, {}, {}, {}
  for _, request in ipairs(requests) do count_up(totals, shape_of(request)) end
  for at, request in ipairs(requests) do
    local method <const>, path <const>, shape <const> = request.method, path_of(request), shape_of(request)
    local method_count <const> = count_up(of_method, method)
    local count <const> = path and count_up(of_path, method .. path) or method_count
    local place <const> = count_up(of_shape, shape)
    local rank <const> = place == 1 and 1 or place == totals[shape] and 2 or place + 0.5 -- the last one comes second
    add_faults(requests, at, function(cost, kind, options)
      local after <const>, node <const> = options and options.after, options and options.node
      trials[#trials + 1] = {
        number = request.number, cost = cost * rank,
        fault = { kind = kind, after = after, node = node, count = count, method = method, path = path },
        other_path = { kind = kind, after = after, node = node, count = method_count, method = method },
      }
    end)
  end
  table.sort(trials, is_before)
  return trials, #requests
end

return M
