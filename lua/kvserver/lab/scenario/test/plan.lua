--- Chooses the faults that `kvserver --test` tries, and their order, from the requests of a run without faults.
--
-- Each pair of a fault and a request has a cost, and the cheapest pair comes first. A fault that often reveals a bug
-- costs little. A loop sends many similar requests, so the cost grows with each further one of them.
-- Requests are similar if their keys differ only in numbers and ids, even if all are transactions with the same path.
-- Each write loses one response before any read gets a fault.
local http = require "kvserver.http"
local key_patterns = require "kvserver.scenario.program.key_patterns"
local order = require "kvserver.scenario.test.order"
local spelling = require "kvserver.base.spelling"
local texts = require "kvserver.base.texts"

local M = {}

local REDIRECT <const> = 307
local IS_RESULT <const> = { [404] = true, [409] = true, [412] = true } -- statuses that tell the state of a key
local LEASE_MS_MAX <const> = 300000 -- simulating a longer pause would take seconds
local CUT_OFF_MS_MAX <const> = 60000 -- a program is cut off in real time, for as long as its lease lasts
local LOOK_AHEAD <const> = 100 -- requests; without a limit, a long program would take minutes to plan
local PATH_BYTES_MAX <const> = 200
local SEQ_FACTOR <const> = 1.5 -- a write with a seq is less likely to be mishandled
local LOST_WRITE_MAX <const> = 5 -- the highest cost of the lost response of a write, even in a long loop
local TIE_BREAK <const> = 1e-9 -- keeps the order of the reads that move behind these lost responses

-- The costs of the faults that need no option, by the class of the request.
local COSTS <const> = {
  write = {
    lose_response = 1, ["504"] = 1.2, late = 3, kill_after_commit = 3, kill_before_commit = 4, ["504_unapplied"] = 4,
    lose_request = 5, ["503"] = 5, slow = 6,
  },
  read = { lose_request = 6, ["503"] = 7, ["504"] = 8, slow = 9, kill_after_commit = 9 },
  wait = {
    lose_response = 1, fail_while_waiting = 1.5, slow = 2, kill_after_commit = 4, ["503"] = 5, lose_request = 5,
  },
  stream = { fail_while_waiting = 1.5, slow = 4, lose_response = 5, kill_after_commit = 5 },
}
local PAUSE <const> = { write = 1.4, read = 5 }
local PAUSE_UNFENCED <const>, PAUSE_FENCED <const> = 0.9, 1.1 -- between the read and the write of an update
local PAUSE_AFTER <const> = { write = 2, read = 2 }
local CUT_OFF <const> = { lock = 1.3, wait = 3, renewal = 3 }
local LAG_BEFORE_STALE_READ <const>, LOSE_EVENT <const>, OVERLAP <const> = 1, 1, 2
local LOSE_HISTORY <const> = 2
local LATE_AFTER_NEXT <const>, OVERTAKEN <const> = 4, 3
local KILLS <const> = { kill_program = 1, kill_program_before = 1.1 }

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

-- Returns the key of CUT_OFF for a request of a program that has a lease; nil if there is none.
local function cut_off_moment(request)
  if (request.lease_ms_after or math.huge) > CUT_OFF_MS_MAX then return nil end
  if request.takes_lock then return "lock" end
  if request.waits or request.events then return "wait" end
  return request.writes and request.lease_ms and not request.keys[1] and "renewal" or nil
end

-- Calls add(cost, kind, options) for each fault that can hit a request. `cut` has the moments at which the program is
-- already cut off: such a run is slow, so each moment is tried once, and that of a lock once for each key.
local function add_faults(requests, at, cut, add)
  local request <const> = requests[at]
  local class <const> = class_of(request)
  for kind, cost in pairs(COSTS[class]) do add(cost * (request.has_seq and SEQ_FACTOR or 1), kind) end
  if (request.lease_ms or math.huge) <= LEASE_MS_MAX and PAUSE[class] then
    add(request.updates and (request.overwrites and PAUSE_UNFENCED or PAUSE_FENCED) or PAUSE[class], "pause")
  end
  if (request.lease_ms_after or math.huge) <= LEASE_MS_MAX and PAUSE_AFTER[class] then
    add(PAUSE_AFTER[class], "pause_after")
    if request.takes_lock then add(OVERLAP, "pause_overlap") end
  end
  local moment <const> = cut_off_moment(request)
  local name <const> = moment == "lock" and ("lock %s"):format(request.keys[1]) or moment
  if name and not cut[name] then
    cut[name] = true
    add(CUT_OFF[moment], "cut_off")
  end
  for after = 0, (request.events or 0) - 1 do
    add(LOSE_EVENT * (after == 0 and 2 or after), "lose_event", { after = after })
  end
  if request.is_etcd and (request.events or 0) > 0 then add(LOSE_HISTORY, "lose_history") end
  if class ~= "write" then return end
  if not request.has_seq then add(LATE_AFTER_NEXT, "late", { after = 1 }) end
  local after <const> = overtaken_after(requests, at)
  if after then add(OVERTAKEN, "late", { after = after }) end
  for node in pairs(stale_readers(requests, at)) do add(LAG_BEFORE_STALE_READ, "lag", { node = node }) end
end

local function count_up(counts, key)
  counts[key] = (counts[key] or 0) + 1
  return counts[key]
end

-- Returns the path in the form that c:fault takes. The id of a lease or of a session becomes `*`.
-- Returns nil for a target such as `*`, and for a path that is too long for a command line that people copy.
local function path_of(request)
  local path <const> = request.target:match "^/[^?]*"
  if not path or #path > PATH_BYTES_MAX then return nil end
  local encoded <const> = key_patterns.encode(http.percent_decode(path) or path)
  for at, part in encoded:gmatch "()([^/]+)" do
    if not request.keys[1] and (part:find "^%d+$" or key_patterns.has_id(part)) then
      return encoded:sub(1, at - 1) .. "*"
    end
  end
  return encoded
end

-- Returns for each request the pattern of one of the keys in its field `field`: the one that `is_better` prefers, given
-- how often the program uses it and the best one so far.
local function choose_keys(requests, field, is_better)
  local uses <const>, patterns <const>, chosen <const>, ids <const> = {}, {}, {}, {}
  for _, request in ipairs(requests) do
    for _, id in ipairs(request.ids or {}) do ids[id] = true end
  end
  for _, request in ipairs(requests) do
    for _, key in ipairs(request[field] or {}) do
      patterns[key] = patterns[key] or key_patterns.of(key, ids)
      count_up(uses, patterns[key])
    end
  end
  for at, request in ipairs(requests) do
    for _, key in ipairs(request[field] or {}) do
      local pattern <const> = patterns[key]
      local is_usable <const> = key ~= "" and #pattern <= PATH_BYTES_MAX and not key:find "\\x%x%x" -- not UTF-8
      if is_usable and (not chosen[at] or is_better(uses[pattern], uses[chosen[at]])) then chosen[at] = pattern end
    end
  end
  return chosen
end

-- Returns the pattern of the key that each request is about. In a transaction, this is the key that the program uses
-- least, and not a lock that each transaction checks.
local function subjects_of(requests)
  return choose_keys(requests, "keys", function(uses, best) return uses < best end)
end

-- Returns the pattern of the key that each update under a lock shares with the other ones. A key of one contender would
-- not find the first holder again, because the race for the lock can have another winner.
local function shared_keys_of(requests)
  return choose_keys(requests, "updates", function(uses, best) return uses > best end)
end

-- Returns for each request with a subject the fields of c:fault that find it by this pattern. All calls of etcd's API
-- have the same method. So if several calls use a key, the path tells the write from the reads, whose number can vary.
local function key_addresses_of(requests, subjects)
  local models <const>, seen <const>, addresses <const> = {}, {}, {}
  for _, subject in pairs(subjects) do models[subject:gsub("[^/*]+", "x"):match "^.*%*" or ""] = true end
  local function call_of(request) return request.is_etcd and path_of(request) or nil end
  local function name_of(request, pattern, call) return ("%s %s %s"):format(request.method, pattern, call) end
  for at, request in ipairs(requests) do
    local matched <const>, call <const> = {}, call_of(request)
    for _, key in ipairs(request.keys) do
      for model in pairs(models) do matched[key_patterns.like(key, model)] = true end
    end
    for pattern in pairs(matched) do
      count_up(seen, name_of(request, pattern, nil))
      if call then count_up(seen, name_of(request, pattern, call)) end
    end
    addresses[at] = subjects[at]
      and { key = subjects[at], path = call, count = seen[name_of(request, subjects[at], call)] }
  end
  for at, address in pairs(addresses) do
    local request <const> = requests[at]
    if seen[name_of(request, address.key, address.path)] == seen[name_of(request, address.key, nil)] then
      address.path = nil
    end
  end
  return addresses
end

-- Returns for each request the fields of c:fault that find it in another run. Heartbeats shift the count of a path
-- that serves several keys, and a random id changes the path. In both cases, the fault names the key.
local function addresses_of(requests, subjects)
  local addresses <const>, of_path <const>, of_subject <const> = {}, {}, {}
  local is_only_ids <const>, by_key <const> = {}, key_addresses_of(requests, subjects)
  for at, request in ipairs(requests) do
    local path <const> = path_of(request)
    local route <const> = ("%s %s"):format(request.method, path)
    addresses[at] = { path = path, count = count_up(of_path, route), route = route }
    count_up(of_subject, ("%s %s"):format(route, subjects[at]))
    is_only_ids[request.method] = is_only_ids[request.method] ~= false and subjects[at] == "*"
  end
  for at, address in ipairs(addresses) do
    local subject <const> = subjects[at]
    local is_shared <const> = of_subject[("%s %s"):format(address.route, subject)] < of_path[address.route]
    if is_only_ids[requests[at].method] and not by_key[at].path then -- the method says as much
      addresses[at] = {}
    elseif subject and (is_shared or not address.path or subject:find "%*") then
      addresses[at] = by_key[at]
    end
  end
  return addresses
end

-- Returns for each request its rank among similar requests, such as the writes of job/1, job/2 and job/3.
local function ranks_of(requests, subjects)
  local shapes <const>, totals <const>, places <const>, ranks <const> = {}, {}, {}, {}
  for at, request in ipairs(requests) do
    local text <const> = ("%s %s"):format(request.target:gsub("=[^&]*", ""), subjects[at])
    shapes[at] = ("%s %s %s"):format(request.method, text:gsub("%x*%d[%x-]*", "0"), request.status)
    count_up(totals, shapes[at])
  end
  for at, shape in ipairs(shapes) do
    local place <const> = count_up(places, shape)
    ranks[at] = place == 1 and 1 or place == totals[shape] and 2 or place + 0.5 -- the last one comes second
  end
  return ranks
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

--- Returns whether the cluster has executed any request of a program.
-- @tparam table requests the requests of a run without faults
-- @treturn boolean
function M.is_any_served(requests)
  for _, request in ipairs(requests) do
    local status <const> = request.status or 0 -- a request that waits may never be answered
    if not request.is_refused and (status < REDIRECT or request.keys[1] and IS_RESULT[status]) then return true end
  end
  return false
end

--- Returns what the trials for a program cannot show.
-- @tparam table requests the requests of a run without faults
-- @treturn {string,...} sentences
function M.blind_spots(requests)
  local spots <const>, writes <const>, updates_count, unfenced, has_long_lease = {}, {}, 0, nil, false
  for _, request in ipairs(requests) do
    writes[#writes + 1] = request.writes and request.keys[1] and request or nil
    has_long_lease = has_long_lease or request.writes and (request.lease_ms or 0) > LEASE_MS_MAX
    if request.updates and request.overwrites then unfenced = request.updates[1] end
    if request.updates then updates_count = updates_count + 1 end
  end
  if writes[1] and not M.is_any_served(writes) and M.is_any_served(requests) then
    spots[#spots + 1] = "even without faults, the cluster refused or redirected every write of your program"
  end
  if has_long_lease then
    spots[#spots + 1] = "no pause was tried under a lease of over five minutes; to test a lock, use a shorter one"
  end
  if unfenced and updates_count == 1 then
    spots[#spots + 1] = ("%s is updated only once, under a lock without fencing; test two contenders")
      :format(texts.terminal(spelling.to_word(unfenced)))
  end
  return spots
end

-- Like M.trials, for the faults of `choose`, which has the parameters of add_faults.
local function trials_of(all, choose)
  local requests <const>, trials <const> = without_redirects(all), {}
  local subjects <const> = subjects_of(requests)
  local addresses <const>, ranks <const> = addresses_of(requests, subjects), ranks_of(requests, subjects)
  local loose <const> = {}
  for at, subject in pairs(subjects) do loose[at] = key_patterns.loosened(subject) end
  local loose_addresses <const> = key_addresses_of(requests, loose)
  local shared_keys <const> = shared_keys_of(requests)
  local shared_addresses <const> = key_addresses_of(requests, shared_keys)
  local of_method <const>, reads <const>, cut <const> = {}, {}, {}
  local last_lost_write = 0
  for at, request in ipairs(requests) do
    local method <const>, address <const> = request.method, addresses[at]
    local by_method <const> = { count = count_up(of_method, method) }
    local request_kind <const> = order.kind_of(request)
    choose(requests, at, cut, function(cost, kind, options)
      local function fault_at(where)
        return {
          kind = kind, after = options and options.after, node = options and options.node, method = method,
          path = where.path, key = where.key, count = where.count,
        }
      end
      local place <const> = kind == "pause" and shared_keys[at] ~= subjects[at] and shared_addresses[at] or address
      local trial <const> = {
        request = request, number = request.number, cost = cost * ranks[at], fallbacks = { fault_at(by_method) },
        fault = fault_at((place.path or place.key) and place or by_method), request_kind = request_kind,
      }
      if loose[at] ~= subjects[at] and loose[at]:find "[^/*]" then
        table.insert(trial.fallbacks, 1, fault_at(loose_addresses[at]))
      end
      if not request.writes then
        reads[#reads + 1] = trial
      elseif kind == "lose_response" and (request.keys[1] or ranks[at] == 1) then -- not each renewal of a lease
        trial.cost = math.min(trial.cost, LOST_WRITE_MAX - 1 / trial.cost)
        last_lost_write = math.max(last_lost_write, trial.cost)
      end
      trials[#trials + 1] = trial
    end)
  end
  for _, trial in ipairs(reads) do
    if trial.cost <= last_lost_write then trial.cost = last_lost_write + trial.cost * TIE_BREAK end
  end
  table.sort(trials, is_before)
  return trials, #requests
end

--- Returns the trials for a program, most promising first.
-- @tparam table all the requests of a run without faults (kvserver.scenario.test.run)
-- @treturn table a list of tables with `request`, its `number`, `fault` (kvserver.scenario.test.spec), and
-- `fallbacks`: less exact faults, for a request whose key or path turns out to differ from run to run
-- @treturn integer the number of requests that have trials
function M.trials(all)
  return trials_of(all, add_faults)
end

--- Returns the trials that kill COMMAND at its writes. Their faults do not count the requests of daemons.
-- @tparam table all the requests of a run without faults
-- @treturn table as for M.trials
function M.kills(all)
  local own <const> = {}
  for _, request in ipairs(all) do
    if request.is_of_command then own[#own + 1] = request end
  end
  return (trials_of(own, function(requests, at, _, add)
    if not requests[at].writes then return end
    for kind, cost in pairs(KILLS) do add(cost, kind) end
  end))
end

--- Returns all trials of a search with --kill, in the order of kvserver.scenario.test.order.
-- @tparam table trials of M.trials
-- @tparam table kills of M.kills
-- @treturn table
function M.merge(trials, kills)
  local all <const> = table.move(trials, 1, #trials, 1, {})
  table.sort(table.move(kills, 1, #kills, #all + 1, all), is_before)
  return order.wide_first(all)
end

return M
