--- Measures a server with the program wrk.
--
--   local results = wrk.run(url, { method = "PUT", connections = 64, seconds = 5, keys = 1000 })
--   print(results.rate, results.p99_us)

local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local peers = require "scenarios.bench.peers"

local M = {}

--- Sends requests for `options.seconds` seconds. Raises an error if a request fails.
-- @param url the URL of the server
-- @param options a table with these fields:
--   * method: PUT, GET, ADD, ETCD_PUT or CONSUL_PUT
--   * connections: the number of connections
--   * seconds: the duration
--   * keys: the number of keys; each request picks one at random
--   * pause_ms: the pause between two requests on a connection (default: 0)
--   * token: the secret of an access token
-- @param during nil, or a function to call while wrk runs. Its argument is the wrk process (see kvserver.process)
-- @return a table with the fields rate (requests per second), requests, p50_us, p99_us, max_us
function M.run(url, options, during)
  local args <const> = {
    "wrk", "-t1", "-c" .. options.connections, "-d" .. options.seconds .. "s", "-s", "scenarios/bench/load.lua", url,
    "--", options.method, tostring(options.keys), tostring(fill.VALUE_BYTES),
    options.pause_ms and tostring(options.pause_ms),
  }
  if options.token then table.insert(args, 2, "-HX-Token: " .. options.token) end
  local load <close> = peers.spawn(args)
  if during then during(load) end
  local results = {}
  local result = load:wait_line("result (.-)\n", (options.seconds + 10) * 1000)
  for name, value in result:gmatch("(%S+)=(%d+)") do results[name] = math.tointeger(value) end
  if results.failed > 0 then error(("%d requests failed"):format(results.failed)) end
  results.rate = results.requests / (results.duration_us / 1e6)
  return results
end

--- Returns the median of one measured value over several rounds.
-- @param rounds a list of the results of `run`
-- @param name the name of a result field, such as "rate"
-- @return the median
function M.median(rounds, name)
  local numbers = {}
  for i, results in ipairs(rounds) do numbers[i] = results[name] end
  return goals.median(numbers)
end

--- Compares two setups that were measured in turn. Each round is compared with the baseline round of the same
-- number, because the speed of a shared machine changes from minute to minute.
-- @param rounds a list of the results of `run`
-- @param baseline a list of the same length, for the setup to compare with
-- @param name the name of a result field, such as "rate"
-- @return the median of the ratios of the rounds
function M.ratio(rounds, baseline, name)
  local ratios = {}
  for i, results in ipairs(rounds) do ratios[i] = results[name] / baseline[i][name] end
  return goals.median(ratios)
end

--- Prints the results of several rounds.
-- @param name the label
-- @param rounds a list of the results of `run`
function M.show(name, rounds)
  local rates, p99s = {}, {}
  for i, results in ipairs(rounds) do rates[i], p99s[i] = ("%.0f"):format(results.rate), results.p99_us end
  goals.note(name, ("%.0f/s"):format(M.median(rounds, "rate")))
  goals.note("  p50, p99 and slowest request, medians", ("%d, %d, %d us"):format(M.median(rounds, "p50_us"),
    M.median(rounds, "p99_us"), M.median(rounds, "max_us")))
  goals.note("  requests per second in each round", table.concat(rates, " "))
  goals.note("  p99 in each round", table.concat(p99s, " ") .. " us")
end

return M
