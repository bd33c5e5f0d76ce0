--- One run of `kvserver --test`: a scenario that runs the user's command against three simulated nodes.
local execution = require "kvserver.scenario.run.execution"
local faults = require "kvserver.scenario.verbs.fault"
local json = require "kvserver.json"
local report = require "kvserver.scenario.run.report"
local specs = require "kvserver.scenario.test.spec"
local texts = require "kvserver.base.texts"
local uv = require "luv"

require "kvserver.scenario" -- adds the verbs to the cluster

local M = {}

--- The seed of the cluster in every run.
M.SEED = 1

local NAME <const> = "your program"
local BYTE_NS <const> = 4 -- as at a real node; with the simulator's default, a megabyte would take over a second
local SCENARIO <const> = {
  timeout = "24h", -- the program has a limit of its own
  sim = function(seed) return { nodes = 3, seed = seed, connections = true, options = {}, byte_ns = BYTE_NS } end,
}

--- Returns the command line that runs the command with some faults.
-- @tparam table options `words` (the command) and `timeout`
-- @tparam table list faults of kvserver.scenario.test.spec
-- @treturn {string,...} the arguments of kvserver, up to `--`
function M.arguments(options, list)
  local arguments <const> = { "--test" }
  for _, fault in ipairs(list) do table.move({ "--fault", specs.text(fault) }, 1, 2, #arguments + 1, arguments) end
  if options.timeout then table.move({ "--timeout", options.timeout }, 1, 2, #arguments + 1, arguments) end
  return arguments
end

--- Returns words as a line for a shell.
-- @tparam {string,...} words
-- @treturn string
function M.shell_line(words)
  local quoted <const> = {}
  for i, word in ipairs(words) do quoted[i] = texts.shell_word(word) end
  return table.concat(quoted, " ")
end

--- Returns the name of a run.
-- @tparam table list its faults
-- @treturn string
function M.name(list)
  local parts <const> = {}
  for _, fault in ipairs(list) do parts[#parts + 1] = fault.kind and specs.text(fault) end
  return NAME .. (parts[1] and " with " .. table.concat(parts, " and ") or " without faults")
end

local function summary_of(request)
  local meaning <const>, keys <const> = request.meaning, {}
  for i, key in ipairs(meaning.keys or {}) do keys[i] = texts.printable(key) end
  return {
    number = request.number, method = request.method, target = texts.printable(request.target), node = request.node,
    status = request.status, lease_ms = request.lease_ms, lease_ms_after = request.lease_ms_after,
    events = request.changes_count, keys = json.array(keys), writes = meaning.writes,
    stale = meaning.stale, waits = meaning.waits, overwrites = meaning.overwrites, has_seq = meaning.has_seq,
    takes_lock = meaning.lease and keys[1] and not meaning.overwrites,
  }
end

--- Runs the command once, and writes the report.
-- @tparam table options the options of `kvserver --test`, with `fault` as a list of faults of
-- kvserver.scenario.test.spec, and `limit` (the time for the command)
-- @tparam[opt] function listener gets each line of the run
-- @treturn table the result of kvserver.scenario.run.execution, with `wall_ms`, and `requests` for
-- kvserver.scenario.test.plan
function M.once(options, listener)
  local started <const>, log <const> = uv.hrtime(), {}
  local scenario <const> = { name = M.name(options.fault) }
  local folder <close> = report.open({ report = options.report, world = "sim" }, scenario, M.SEED)
  local result <const> = execution.run(scenario.name, SCENARIO, function(c)
    c:wait_converged()
    faults.of(c).log = log
    for _, fault in ipairs(options.fault) do
      if fault.kind then
        c:fault {
          kind = fault.kind, count = fault.count, method = fault.method, path = fault.path, after = fault.after,
          lasts = fault.lasts, node = fault.node and c:node(fault.node),
        }
      end
    end
    c:program { name = NAME, table.unpack(options.words) }:wait { within = options.limit }
  end, {
    world = "sim", seed = M.SEED, directory = folder.path, record = true, listener = listener,
    replay = ("kvserver %s -- %s"):format(M.shell_line(M.arguments(options, options.fault)),
      M.shell_line(options.words)),
  })
  result.wall_ms, result.requests = (uv.hrtime() - started) / 1e6, json.array {}
  for i, request in ipairs(log) do result.requests[i] = summary_of(request) end
  if not options.worker or result.verdict == "fail" or not options.fault[1].kind then report.write(folder, result) end
  if result.cluster then result.cluster:destroy() end
  report.close(folder, result)
  return result
end

return M
