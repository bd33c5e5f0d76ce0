--- One run of `kvserver --test`: a scenario that runs the user's command against three simulated nodes.
local commands = require "kvserver.scenario.test.commands"
local execution = require "kvserver.scenario.run.execution"
local faults = require "kvserver.scenario.verbs.fault"
local files = require "kvserver.base.files"
local free_ports = require "kvserver.world.free_ports"
local json = require "kvserver.json"
local report = require "kvserver.scenario.run.report"
local specs = require "kvserver.scenario.test.spec"
local texts = require "kvserver.base.texts"
local uv = require "luv"

require "kvserver.scenario" -- adds the verbs to the cluster

local M = {}

--- The seed of the cluster in every run.
M.SEED = 1

--- The number of free ports that the commands of a run get.
M.PORTS_COUNT = 8

local FAULT_MS_MAX <const> = 320000 -- the longest lease that the plan waits for, with a margin
local BYTE_NS <const> = 4 -- as at a real node; with the simulator's default, a megabyte would take over a second

local function scenario_options(failover)
  return {
    timeout = "24h", -- the program has a limit of its own
    sim = function(seed)
      return { nodes = 3, seed = seed, connections = true, options = { failover = failover }, byte_ns = BYTE_NS }
    end,
  }
end

--- Returns an upper bound for the real time of M.once with a fault of the plan.
-- @tparam table options the options of `kvserver --test`, with `limit`
-- @treturn number
function M.longest_ms(options)
  return 2 * commands.longest_ms(options) + FAULT_MS_MAX
end

--- Returns the command line that runs the command with some faults.
-- @tparam table options the options of `kvserver --test`
-- @tparam table list faults of kvserver.scenario.test.spec
-- @tparam[opt] string timeout replaces `options.timeout`
-- @treturn {string,...} the arguments of kvserver, up to `--`
function M.arguments(options, list, timeout)
  local arguments <const> = { "--test" }
  local function add(flag, value)
    if value then table.move({ flag, tostring(value) }, 1, 2, #arguments + 1, arguments) end
  end
  for _, fault in ipairs(list) do add("--fault", specs.text(fault)) end
  add("--timeout", timeout or options.timeout)
  add("--setup", options.setup)
  for _, line in ipairs(options.daemon or {}) do add("--daemon", line) end
  add("--check", options.check)
  for _, code in ipairs(options["allow-exit"] or {}) do add("--allow-exit", code) end
  if options.retry then arguments[#arguments + 1] = options.kill and "--kill" or "--retry" end
  add("--restart-after", options.restart_after)
  if options.same_data and options.check then arguments[#arguments + 1] = "--same-data" end
  if not (options.same_data or options.check) then arguments[#arguments + 1] = "--no-same-data" end
  if options.fast_failover then arguments[#arguments + 1] = "--fast-failover" end
  return arguments
end

-- Not every shell has $'\n'. $(...) drops the line ends at the end of a word; they are the last character of IFS.
local function word_on_one_line(word)
  if not word:find "\n" then return texts.shell_word(word) end
  local text <const>, ends <const> = word:match "^(.-)(\n*)$"
  local escaped <const> = text:gsub("[\\\n]", { ["\\"] = "\\\\", ["\n"] = "\\n" })
  return ('"$(printf %%b %s)%s"'):format(texts.shell_word(escaped), ("${IFS#??}"):rep(#ends))
end

--- Returns words as one line for a shell.
-- @tparam {string,...} words
-- @treturn string
function M.shell_line(words)
  local quoted <const> = {}
  for i, word in ipairs(words) do quoted[i] = word_on_one_line(word) end
  return table.concat(quoted, " ")
end

--- Returns the name of a run.
-- @tparam table list its faults
-- @treturn string
function M.name(list)
  local parts <const> = {}
  for _, fault in ipairs(list) do parts[#parts + 1] = fault.kind and specs.text(fault) end
  return commands.NAME .. (parts[1] and " with " .. table.concat(parts, " and ") or " without faults")
end

-- Returns the numbers around a request that differ from run to run, as they can appear in a key.
local function ids_of(request)
  local process <const>, ids <const> = request.process, {}
  local lease <const> = math.tointeger(((request.meaning.lease or {}).path or ""):match "^/leases/(%d+)$" or "")
  if lease then ids[1], ids[2] = ("%d"):format(lease), ("%x"):format(lease) end
  for _, pid in ipairs(process and { process.pid, table.unpack(process.ancestors) } or {}) do
    ids[#ids + 1] = ("%d"):format(pid)
  end
  return json.array(ids)
end

local function printable(keys)
  local list <const> = json.array {}
  for i, key in ipairs(keys) do list[i] = texts.printable(key) end
  return list
end

-- Returns what a request does with each key. Transactions with the same path and keys can differ in this.
local function actions_of(request)
  local actions <const> = {}
  for i, op in ipairs(request.operations) do
    actions[i] = ("%s%s %s"):format(op.condition and "conditional " or "", op.kind, op.key)
  end
  return printable(actions)
end

local function summary_of(request)
  local meaning <const>, keys <const> = request.meaning, printable(request.meaning.keys or {})
  return {
    number = request.number, method = request.method, target = texts.printable(request.target), node = request.node,
    status = request.status, lease_ms = request.lease_ms, lease_ms_after = request.lease_ms_after,
    events = request.changes_count, keys = keys, writes = meaning.writes, actions = actions_of(request),
    is_of_command = request.sender.name == commands.NAME,
    stale = meaning.stale, waits = meaning.waits, overwrites = meaning.overwrites, has_seq = meaning.has_seq,
    is_refused = (request.operations[1] or {}).outcome == "fail",
    is_etcd = meaning.etcd and true, updates = request.updates and printable(request.updates), ids = ids_of(request),
    takes_lock = meaning.has_turn or not meaning.contender and meaning.lease and keys[1] and not meaning.overwrites,
  }
end

local function replay_of(options, timeout)
  return ("kvserver %s -- %s"):format(M.shell_line(M.arguments(options, options.fault, timeout)),
    M.shell_line(options.words))
end

-- Returns the TMPDIR of a run, as a `<close>` value with `path`. A worker has got its own from the search, which also
-- removes it if the worker is killed.
local function open_tmpdir(is_given)
  if is_given then return setmetatable({ path = os.getenv "TMPDIR" }, { __close = function() end }) end
  local path <const> = files.make_temporary "run"
  return setmetatable({ path = path }, { __close = function() files.remove_tree(path) end })
end

local function add_faults(cluster, list)
  for _, fault in ipairs(list) do
    if fault.kind then
      cluster:fault {
        kind = fault.kind, count = fault.count, method = fault.method, path = fault.path, key = fault.key,
        after = fault.after, lasts = fault.lasts, node = fault.node and cluster:node(fault.node),
      }
    end
  end
end

local function play(options, listener, is_real_time)
  local started <const>, log <const> = uv.hrtime(), {}
  local scenario <const> = { name = M.name(options.fault) }
  local folder <close> = report.open({ report = options.report, world = "sim" }, scenario, M.SEED)
  local tmpdir <close> = open_tmpdir(options.worker and not is_real_time)
  local own_ports <close> = (is_real_time or not options.ports) and free_ports.reserve(M.PORTS_COUNT)
  local env <const> = { TMPDIR = tmpdir.path }
  for i, port in ipairs(own_ports or options.ports) do env["KVSERVER_PORT_" .. i] = ("%d"):format(port) end
  local run <const> = commands.new(options, env, function(timeout) return replay_of(options, timeout) end)
  local settings <const> = scenario_options(options.fast_failover and "fast" or nil)
  local result <const> = execution.run(scenario.name, settings, function(c)
    c:wait_converged()
    run:play(c, function()
      faults.of(c).log, faults.of(c).pauses_in_real_time = log, is_real_time
      add_faults(c, options.fault)
    end)
  end, {
    world = "sim", seed = M.SEED, directory = folder.path, record = true, listener = listener,
    replay = replay_of(options),
  })
  result.ending, result.has_fault, result.guess = run.ending, run.has_fault, run.guess
  result.data, result.differences, result.needs_expected = run.data, run.differences, run.needs_expected
  local happened <const> = result.cluster and result.cluster.faults or {}
  result.has_skipped_time, result.has_lost_update = happened.has_skipped_time, happened.has_lost_update
  result.wall_ms, result.requests = (uv.hrtime() - started) / 1e6, json.array {}
  for i, request in ipairs(log) do result.requests[i] = summary_of(request) end
  if not options.worker or result.verdict == "fail" or not options.fault[1].kind then report.write(folder, result) end
  if result.cluster then result.cluster:destroy() end
  report.close(folder, result)
  return result
end

--- Runs the command, and writes the report. A pause is simulated at full speed, so the program's clock misses it. A
-- program that relies on its clock would be blamed wrongly. So if such a run fails, a second one in real time decides.
-- A lost update needs no second run: no clock can stop a write that is already on its way.
-- @tparam table options the options of `kvserver --test`, with `fault` as a list of faults of
-- kvserver.scenario.test.spec, `limit` (the time for each command), in a worker `ports` (reserved ones), and
-- optionally `expected` (kvserver.scenario.test.data), or `usual_data`: that of one run without faults
-- @tparam[opt] function listener gets each line of the run
-- @treturn table the result of kvserver.scenario.run.execution, and:
--
--   wall_ms
--   requests    for kvserver.scenario.test.plan
--   has_fault   whether a fault had happened before the verdict
--   has_lost_update   whether a write without fencing has overwritten the update of a lock's next holder
--   guess       if the restart time was guessed and can matter: this time as `ms`, and a `key` that had a TTL
--   data        in a worker, what a run without faults has left (kvserver.scenario.test.data)
--   differences   from `expected`; nil if there are none, or if the program has not succeeded
--   needs_expected   outside a worker: the run was abandoned, and must be repeated with `usual_data`
--   ending      nil if the cluster itself has failed. Otherwise, the end of the command that decided:
--     kind           "exit" or "signal" for COMMAND; "setup", "daemon", "retry" or "check"; "hang" for any of them;
--                    "data" for --same-data; "kill" if a fault has killed COMMAND, and the run has passed
--     code, output   its exit code, and the end of its output
--     crash, tests   see kvserver.scenario.program.excerpt
--     command_code   the exit code of COMMAND
--     is_allowed     true if that code was accepted as an honest error
function M.once(options, listener)
  local result <const> = play(options, listener, false)
  if result.verdict ~= "fail" or not result.has_skipped_time or result.has_lost_update then return result end
  if not options.report and result.kept then files.remove_tree(result.kept) end
  if listener then listener { at = result.ms, text = "failed; the run is repeated with the pause in real time" } end
  return play(options, listener, true)
end

return M
