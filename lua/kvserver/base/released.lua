--- Keeps the names and results of earlier releases working (see "Former names" in src/manual/upgrade.md).
--
--     local former <const> = released.admin_commands.raft_log
--     former(run, { 1, 10 })   -- calls run("raft.log", { 1, 10 }), and converts the result
local json = require "kvserver.json"

local M = {}

-- ---- modules ----

--- Modules that programs for an earlier release may require: former name -> current name.
M.modules = {
  ["kvserver.admin"] = "kvserver.admin.socket",
  ["kvserver.admin_commands"] = "kvserver.admin.commands",
  ["kvserver.arguments"] = "kvserver.base.arguments",
  ["kvserver.base.locals"] = "kvserver.base.inspect_code.locals",
  ["kvserver.base.tokens"] = "kvserver.base.inspect_code.tokens",
  ["kvserver.client_signatures"] = "kvserver.client.signatures",
  ["kvserver.console.backslash"] = "kvserver.tools.console.backslash",
  ["kvserver.console.options"] = "kvserver.tools.console.options",
  ["kvserver.ctl.lock"] = "kvserver.tools.ctl.lock",
  ["kvserver.ctl.verbs"] = "kvserver.tools.ctl.verbs",
  ["kvserver.files"] = "kvserver.base.files",
  ["kvserver.mistake"] = "kvserver.base.mistake",
  ["kvserver.options"] = "kvserver.node.options",
  ["kvserver.power_cut"] = "kvserver.world.power_cut",
  ["kvserver.scenario.execution"] = "kvserver.scenario.run.execution",
  ["kvserver.scenario.inspect_code.functions"] = "kvserver.base.inspect_code.functions",
  ["kvserver.scenario.inspect_code.source"] = "kvserver.base.inspect_code.source",
  ["kvserver.scenario.nemesis"] = "kvserver.scenario.verbs.nemesis",
  ["kvserver.scenario.plan"] = "kvserver.scenario.verbs.plan",
  ["kvserver.scenario.runner"] = "kvserver.scenario.run.runner",
  ["kvserver.signature"] = "kvserver.base.signature",
  ["kvserver.sim.campaign"] = "kvserver.scenario.former_campaign",
  ["kvserver.texts"] = "kvserver.base.texts",
  ["kvserver.tools.hints.expressions"] = "kvserver.base.inspect_code.expressions",
}

--- Makes `require` find the modules under their former names, too.
function M.install_modules()
  for former, current in pairs(M.modules) do
    package.preload[former] = function() return (require(current)) end
  end
end

-- ---- the admin socket ----

-- Unlike raft.log, begins with the first entry by default, and returns `seq` as a number.
local function raft_log(run, arguments)
  if arguments == nil or type(arguments) == "table" and (arguments[1] or json.null) == json.null then
    arguments = { 1, arguments and arguments[2] }
  end
  local entries <const> = run("raft.log", arguments)
  for _, entry in ipairs(entries) do entry.seq = entry.seq and tonumber(entry.seq) end
  return entries
end

local function faults_get(run, arguments)
  local faults <const> = run("fault.get", arguments)
  for _, link in pairs(faults.links) do link.owed = link.withheld end
  return faults
end

--- The former commands whose arguments or results differ from those of the current command: name -> function(run,
-- arguments) -> result. `run(name, arguments)` runs a current command.
M.admin_commands = { raft_log = raft_log, ["faults.get"] = faults_get }

local RENAMED <const> = {
  log_level = "log.level", snapshot = "raft.snapshot", transfer = "raft.transfer",
  ["faults.lose_and_die"] = "fault.lose_power",
}

--- Returns the current name of an admin command.
-- @tparam string name a former or current name
-- @treturn string
function M.command_name(name)
  return RENAMED[name] or (name:gsub("^faults%.", "fault."))
end

--- Adds the former fields to the result of the admin command `status`.
-- @tparam table status the result; it is modified in place
-- @tparam table now the result of node:status()
-- @tparam table stats the result of node:stats()
-- @treturn table status
function M.status(status, now, stats)
  for _, name in ipairs { "commit_index", "first_index", "last_applied", "last_index", "snapshot_term" } do
    status[name] = now[name]
  end
  status.state_digest = stats.digest
  return status
end

-- ---- the console ----

--- Makes the field `response` of a row of status("all") readable as `answer`. The console does not show it twice.
-- @tparam table row
-- @treturn table row
function M.with_answer(row)
  return setmetatable(row, { __index = { answer = row.response } })
end

--- Returns the function `eval(code, ...)` of admin scripts. The code runs in the console, like a statement.
-- @tparam table commands the commands of a node, which the code can use as globals
-- @treturn function
function M.eval(commands)
  local environment <const> = setmetatable({}, { __index = function(_, name) return commands[name] or _G[name] end })
  return function(code, ...)
    local chunk, why = load("return " .. code, "=eval", "t", environment)
    if not chunk then chunk, why = load(code, "=eval", "t", environment) end
    if not chunk then error(why, 2) end
    return chunk(...)
  end
end

-- ---- simulated worlds ----

--- Moves the former fields for the timing of nodes into the field `options`.
-- @tparam table config the configuration of a simulated world; it is modified in place
-- @treturn table config
function M.sim_config(config)
  local timing <const> = { heartbeat_ms = config.heartbeat_ms, async_result_ttl = config.async_result_ttl }
  if config.election_min_ms or config.election_max_ms then
    timing.election_ms = ("%d-%d"):format(config.election_min_ms or 300, config.election_max_ms or 600)
  end
  config.heartbeat_ms, config.async_result_ttl, config.election_min_ms, config.election_max_ms = nil, nil, nil, nil
  for name, value in next, timing do
    config.options = config.options or {}
    config.options[name] = value
  end
  return config
end

local FORMER_REQUESTS <const> = {
  get = function(request) return "GET", "/kv/" .. request.key .. "?raw" end,
  put = function(request) return "PUT", "/kv/" .. request.key .. "?raw", request.value end,
  delete = function(request) return "DELETE", "/kv/" .. request.key end,
  add = function(request, world)
    return "POST", "/cluster/members", json.encode { id = "n" .. request.node, address = world:address(request.node) }
  end,
  update = function(request)
    return "PUT", "/cluster/members/n" .. request.node, json.encode { role = request.role }
  end,
  remove = function(request) return "DELETE", "/cluster/members/n" .. request.node end,
}

--- Adds `submit` and `forget`, with which the scenarios of a release send requests whose responses they ignore.
-- @tparam table methods the methods of the worlds of kvserver.sim
function M.add_sim_methods(methods)
  function methods.submit(world, node, request, timeout_ms)
    local method <const>, target <const>, body <const> = FORMER_REQUESTS[request.op](request, world)
    return world:send({ method = method, target = target, body = body, timeout_ms = timeout_ms or 5000 }, node)
  end
  function methods.forget() end -- a request is freed when it ends
end

-- ---- reports of scenarios ----

local function former_fields(record)
  local fields <const> = { at_ms = record.at }
  if record.kind == "send" then
    fields.node, fields.peer = record.to, record.from
    fields.text = ("%s from %s to %s"):format(record.type, record.from, record.to)
  elseif not record.text then
    fields.text = (record.fault or record.kind) .. (record.node and " " .. record.node or "")
  end
  return fields
end

--- Adds `at_ms` and `text` to each record of a recording, and `node` and `peer` to each message.
-- @tparam string recording one JSON object per line
-- @treturn string the content of trace.jsonl
function M.trace(recording)
  return (recording:gsub("[^\n]+", function(line)
    return line:sub(1, -2) .. "," .. json.encode(former_fields(assert(json.decode(line)))):sub(2)
  end))
end

return M
