-- Compares each check of histories with a brute-force model of its description, on small random histories. The models
-- share no code with the checks. KVSERVER_SPEC_HISTORIES sets the number of histories.
local check = require "kvserver.check"
local effort = require "spec.support.effort"
local execution = require "kvserver.scenario.run.execution"
local json = require "kvserver.json"
local random_histories = require "spec.support.random_histories"
local seeded = require "spec.support.seeded"

local COUNT <const> = math.tointeger(os.getenv "KVSERVER_SPEC_HISTORIES") or effort.choose(400, 5000)

local function select_all(list, is_wanted)
  local selected <const> = {}
  for _, item in ipairs(list) do selected[#selected + 1] = is_wanted(item) and item or nil end
  return selected
end

local function any(list, is_wanted)
  for _, item in ipairs(list) do
    if is_wanted(item) then return true end
  end
  return false
end

local function is_acknowledged(call)
  return call.outcome == "ok"
end

local function before(a, b)
  return a.outcome == "ok" and a.to < b.from
end

-- Returns whether some order of the calls gets through `step`, and ends with a state that `is_end` accepts. The order
-- has each acknowledged call, and any of the others. `step` returns the possible states after a call.
local function has_order(calls, state, step, is_end)
  if not any(calls, is_acknowledged) and (not is_end or is_end(state)) then return true end
  return any(calls, function(call)
    if any(calls, function(other) return before(other, call) end) then return false end
    local rest <const> = select_all(calls, function(other) return other ~= call end)
    return any(step(state, call, rest), function(after) return has_order(rest, after, step, is_end) end)
  end)
end

-- The verdict for all keys. `model` gets the calls of a key that may have had an effect, and returns whether they are
-- right, and whether they have shown anything.
local function by_key(calls, model)
  local verdict = "undecided"
  for _, key in ipairs { "x", "y" } do
    local is_right <const>, has_shown <const> = model(select_all(calls, function(call)
      local can_matter <const> = call.outcome == "ok" or call.outcome == "unknown" and call.kind ~= "get"
      return call.key == key and can_matter and not call.stale
    end), calls.final[key])
    if not is_right then return "fail" end
    if has_shown then verdict = "pass" end
  end
  return verdict
end

local function may_have_written(call)
  return call.kind ~= "get" and not (call.kind == "cas" and call.outcome == "ok" and not call.saw)
end

-- A leader's clock can run twice as fast as that of the scenario.
local function can_expire(write, at)
  return write.ttl_ms ~= nil and at >= write.at + write.ttl_ms / 2
end

local models <const> = {}

-- The state is the last write. Its value can expire before a call, unless a call that is still to come had returned
-- before the end of the TTL.
function models.linearizable(calls)
  local function step(last, call, rest)
    local states <const>, at = {}, call.outcome == "ok" and call.until_at or math.huge
    for _, other in ipairs(rest) do at = math.min(at, other.outcome == "ok" and other.until_at or at) end
    for _, old in ipairs { last, can_expire(last, at) and {} or nil } do
      local saw = old.value
      if call.kind == "cas" then saw = old.value == call.expected end
      if call.kind == "delete" then saw = old.value ~= nil end
      if call.kind == "put" or call.outcome ~= "ok" or call.saw == saw then
        states[#states + 1] = (call.kind == "get" or call.kind == "cas" and not saw) and old or call
      end
    end
    return states
  end
  return has_order(calls, {}, step), any(calls, function(call) return call.outcome == "ok" and call.kind ~= "put" end)
end

-- The acknowledged calls show values. In some order, no value comes back that was written only once.
function models.exactly_once(calls)
  local shown <const> = {}
  for _, call in ipairs(select_all(calls, is_acknowledged)) do
    local function show(value, is_replaced)
      table.insert(shown, { outcome = "ok", from = call.from, to = call.to, value = value, is_replaced = is_replaced })
    end
    if call.kind == "get" then show(call.saw) elseif may_have_written(call) then show(call.value) end
    if call.kind == "cas" and call.saw then show(call.expected, call.expected ~= call.value) end
  end
  local function shows(list, value) return any(list, function(one) return one.value == value end) end
  local function writers(value)
    return select_all(calls, function(call) return value and call.value == value and may_have_written(call) end)
  end
  local function is_unique(value) -- a value that is shown before its write was there from the start
    local list <const> = writers(value)
    return value and not list[2] and not any(shown, function(one)
      return list[1] and one.value == value and before(one, list[1])
    end)
  end
  local is_refusal_wrong <const> = any(calls, function(call)
    return call.kind == "cas" and not writers(call.value)[1] and shows(shown, call.value)
  end)
  local is_replaced_in_vain <const> = any(shown, function(cas)
    return cas.is_replaced and is_unique(cas.value) and any(shown, function(one)
      return one ~= cas and one.value == cas.value and (one.is_replaced or before(cas, one))
    end)
  end)
  local function step(last, one, rest)
    return one.value ~= last.value and shows(rest, last.value) and is_unique(last.value) and {} or { one }
  end
  return not is_refusal_wrong and not is_replaced_in_vain and has_order(shown, {}, step), any(calls, function(write)
    return writers(write.value)[1] == write and not writers(write.value)[2]
      and any(calls, function(read) return read.kind == "get" and not before(read, write) end)
  end)
end

-- In some order of the writes, the last one explains the final read.
function models.no_acked_write_lost(calls, final)
  local writes <const> = select_all(calls, may_have_written)
  if not any(writes, is_acknowledged) then return true, false end
  local function can_end(is_end) return has_order(writes, {}, function(_, call) return { call } end, is_end) end
  local has_lasted <const> = can_end(function(last) return last.value == final.saw end)
  return has_lasted or can_end(function(last) return not final.saw and can_expire(last, final.at) end), has_lasted
end

-- Goes through the milliseconds. A wait begins with a request, and ends with the next response to any client. A long
-- pause of all clients in a wait counts only if a later request fails, too.
function models.availability(calls, limit, election_at)
  local verdict, waited, idle, doubtful, has_election = "pass", 0, 0, 0, false
  for now = 0, 60 do
    local is_answered <const> = any(calls, function(call) return call.outcome == "ok" and call.until_at == now end)
    if any(calls, function(call) return call.outcome ~= "ok" and call.until_at == now end) then doubtful = 0 end
    if is_answered or not any(calls, function(call) return call.until_at > now end) then
      if waited - doubtful > limit then return "fail" end
      if doubtful > 0 then verdict = "undecided" end
      waited, idle, doubtful, has_election = 0, 0, 0, false
    end
    has_election = has_election or now == election_at and not is_answered
    if any(calls, function(call) return call.at <= now and now < call.until_at end) then
      if idle > limit and waited > 0 then doubtful = idle end
      if idle > limit and waited == 0 and has_election then verdict = "undecided" end
      waited, idle = waited + 1, 0
    elseif any(calls, function(call) return call.at <= now end) then
      waited, idle = waited + (waited > 0 and 1 or 0), idle + 1
    end
  end
  return select_all(calls, is_acknowledged)[2] and verdict or "fail"
end

describe("the checks of histories", function()
  local undecided, is_undecided = execution.undecided, false
  setup(function() execution.undecided = function() is_undecided = true end end)
  teardown(function() execution.undecided = undecided end)

  local function verdict_of(name, history, ...)
    is_undecided = false
    local ok <const>, why <const> = pcall(check[name], history, ...)
    if not ok and not why.failed then error(why, 0) end
    return not ok and "fail" or is_undecided and "undecided" or "pass"
  end

  -- `draw` returns a history, and a function that returns the verdict of the model. The check gets `...`, too.
  local function compare(name, draw, ...)
    local counts <const> = { pass = 0, fail = 0, undecided = 0 }
    for round = 1, COUNT do
      local history <const>, model <const> = draw()
      local verdict <const> = verdict_of(name, history, ...)
      local expected <const> = model()
      if verdict ~= expected then
        local lines <const> = { ("history %d: expected %s, got %s"):format(round, expected, verdict) }
        for _, op in ipairs(history) do lines[#lines + 1] = json.encode(op) end
        error(table.concat(lines, "\n"))
      end
      counts[verdict] = counts[verdict] + 1
    end
    for verdict, count in pairs(counts) do assert(count > COUNT / 50, ("only %d times %s"):format(count, verdict)) end
  end

  for _, name in ipairs { "linearizable", "exactly_once", "no_acked_write_lost" } do
    it(("check.%s agrees with its model"):format(name), seeded.run(function(random)
      compare(name, function()
        local history <const>, calls <const> = random_histories.new(random)
        return history, function() return by_key(calls, models[name]) end
      end)
    end))

    it(("check.%s lets equal times overlap in a history without an order #long"):format(name),
    seeded.run(function(random)
      compare(name, function()
        local history <const>, calls <const> = random_histories.new(random)
        for i, call in ipairs(calls) do
          history[i].call_order, history[i].return_order, call.from, call.to = nil, nil, call.at, call.until_at
        end
        return history, function() return by_key(calls, models[name]) end
      end)
    end))
  end

  it("check.availability agrees with its model", seeded.run(function(random)
    compare("availability", function()
      local history <const>, calls <const>, at = { cluster = { elections = { random.int(0, 20) } } }, {}, 0
      for i = 1, random.int(2, 6) do
        at = at + random.pick { 0, 0, 1, 2, 3, 7, 9 }
        local outcome <const> = random.chance(70) and "ok" or random.pick { "unknown", "fail" }
        local until_at <const> = at + random.pick { 1, 1, 1, 2, 2, 3, 5 }
        calls[i], history[i] = { at = at, until_at = until_at, outcome = outcome }, {
          kind = "put", outcome = outcome, called = at, [outcome == "unknown" and "gave_up" or "returned"] = until_at,
        }
      end
      return history, function() return models.availability(calls, 4, history.cluster.elections[1]) end
    end, { max_gap = "4ms" })
  end))

  -- The log has one transaction at each index. The model demands the final change of each acknowledged one.
  it("check.watches agrees with its model", seeded.run(function(random)
    compare("watches", function()
      local watch <const>, due <const> = { prefix = "x", after = random.int(0, 2), events = {} }, {}
      local history <const> = { watches = { watch } }
      for index = 1, random.int(1, 5) do
        local outcome <const>, finals <const>, changes <const> = random.chance(70) and "ok" or "unknown", {}, {}
        for number = 1, random.int(2) do
          local key <const>, value <const> = random.pick { "x1", "x2", "y" }, random.chance(80) and "v" .. number or nil
          history[#history + 1], finals[key] = {
            kind = value and "put" or "delete", key = key, value = value, saw = not value or nil, outcome = outcome,
            modified = value and index, index = not value and index or nil, batch = index, called = 0,
          }, { key = key, value = value, index = index }
        end
        for _, key in ipairs { "x1", "x2" } do
          due[#due + 1] = outcome == "ok" and finals[key] or nil
          changes[#changes + 1] = finals[key] and random.chance(95)
            and { key = key, value = random.chance(5) and "other" or finals[key].value } or nil
        end
        for _ = 1, index > watch.after and changes[1] and random.pick { 0, 1, 1, 1, 1, 1, 1, 1, 1, 2 } or 0 do
          table.insert(watch.events, random.chance(5) and 1 or #watch.events + 1, { index = index, changes = changes })
        end
      end
      return history, function()
        local last = watch.after
        for _, event in ipairs(watch.events) do last = event.index > last and event.index or math.huge end
        local needed <const> = select_all(due, function(one) return one.index > watch.after and one.index <= last end)
        local is_missed <const> = any(needed, function(one)
          return not any(watch.events, function(event)
            return event.index == one.index
              and any(event.changes, function(change) return change.key == one.key and change.value == one.value end)
          end)
        end)
        return (last == math.huge or is_missed or not watch.events[1]) and "fail" or needed[1] and "pass" or "undecided"
      end
    end)
  end))
end)
