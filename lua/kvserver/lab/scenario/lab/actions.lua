--- The actions that a reader can perform by hand in the laboratory. An action becomes a line of Lua. The laboratory
-- executes this line and also writes it into the saved scenario, so the saved scenario reproduces the session.
local kv = require "kvserver.scenario"

local M = {}

local VALUE_BYTES_MAX <const> = 4096
local WRITES_MAX <const> = 1000
local MARK <const> = "\n-- Done by hand in the laboratory (kvserver --lab).\n"
local LINE <const> = "^  kv%.at%((%d+), \"([%d.]+)ms\"%) ?(.*)$"

-- ---- from the request of a page to a line of Lua ----

local function refuse(text, ...)
  error({ refused = text:format(...) }, 0)
end

-- Returns the name of the variable that refers to a node.
local function node(action, field, cluster)
  local id <const> = action[field]
  if type(id) ~= "string" or not cluster.by_id[id] then refuse("%s: expected the id of a node", field) end
  return id
end

local function text(action, field)
  local value <const> = action[field]
  if type(value) ~= "string" or #value > VALUE_BYTES_MAX then
    refuse("%s: expected a string of at most %d bytes", field, VALUE_BYTES_MAX)
  end
  return (("%q"):format(value):gsub("\\\n", "\\n"))
end

local function duration(action, field)
  local ms <const> = math.tointeger(action[field])
  if not ms or ms < 1 or ms > 60000 then refuse("%s: expected 1 to 60000 milliseconds", field) end
  return ('"%dms"'):format(ms)
end

local function message_type(action)
  if not action.type or action.type == "" then return "" end
  if type(action.type) ~= "string" or not action.type:find "^[%l_]+$" then refuse "type: expected a message type" end
  return (', type = "%s"'):format(action.type)
end

-- Returns a statement that sends a request as a new client. The run continues while the client waits.
local function request(action, cluster, call)
  return ("kv.spawn(function() c:client { via = %s }:%s end)"):format(node(action, "node", cluster), call)
end

local function for_node(pattern)
  return function(action, cluster) return (pattern:gsub("NODE", node(action, "node", cluster))) end
end

local function for_link(pattern)
  return function(action, cluster)
    local names <const> = { FROM = node(action, "from", cluster), TO = node(action, "to", cluster) }
    if names.FROM == names.TO then refuse "to: expected a node other than `from`" end
    return (pattern:gsub("%u+", names))
  end
end

local WRITERS <const> = {
  kill = for_node "NODE:kill()",
  power_cut = for_node "NODE:kill { lose_unsynced = true }",
  start = for_node "NODE:start()",
  restart = for_node "kv.spawn(NODE.restart, NODE)",
  pause = for_node "NODE:pause()",
  resume = for_node "NODE:resume()",
  wipe = for_node "NODE:wipe()",
  campaign = for_node "NODE:campaign()",
  isolate = for_node "c.net:isolate(NODE)",
  join = for_node "kv.spawn(pcall, NODE.join, NODE)",
  leave = for_node "kv.spawn(pcall, NODE.leave, NODE)",
  transfer = for_link "FROM:transfer(TO)",
  cut = for_link "c.net:oneway(FROM, TO)",
  cut_both = for_link "c.net:oneway(FROM, TO) c.net:oneway(TO, FROM)",
  heal = function() return "c.net:heal()" end,
  drop = function(action, cluster)
    return for_link "c.net:drop_next { from = FROM, to = TO"(action, cluster) .. message_type(action) .. " }"
  end,
  delay = function(action, cluster)
    return for_link "c.net:delay_next { from = FROM, to = TO"(action, cluster) .. ", by = " .. duration(action, "ms")
      .. message_type(action) .. " }"
  end,
  get = function(action, cluster)
    local stale <const> = action.stale and ', { read = "stale" }' or ""
    return request(action, cluster, ("get(%s%s)"):format(text(action, "key"), stale))
  end,
  put = function(action, cluster)
    return request(action, cluster, ("put(%s, %s)"):format(text(action, "key"), text(action, "value")))
  end,
  cas = function(action, cluster)
    return request(action, cluster,
      ("cas(%s, %s, %s)"):format(text(action, "key"), text(action, "expected"), text(action, "value")))
  end,
  delete = function(action, cluster)
    return request(action, cluster, ("delete(%s)"):format(text(action, "key")))
  end,
  put_many = function(action, cluster)
    local count <const> = math.tointeger(action.count)
    if not count or count < 1 or count > WRITES_MAX then refuse("count: expected 1 to %d", WRITES_MAX) end
    local loop <const> = "local client = c:client { via = %s } for i = 1, %d do client:put(%s .. i, %s) end"
    return ("kv.spawn(function() " .. loop .. " end)"):format(node(action, "node", cluster), count,
      text(action, "key"), text(action, "value"))
  end,
}

-- Maps an action to the node states in which the action is possible.
local STATES <const> = {
  kill = "up paused dead", power_cut = "up paused dead", start = "down dead", restart = "up", pause = "up",
  resume = "paused", wipe = "down", campaign = "up", leave = "up", transfer = "up",
}

local function check_state(action, cluster)
  local states <const>, id <const> = STATES[action.act], action.node or action.from
  if not states then return end
  local state <const> = cluster:node(id):state()
  if not states:find(state, 1, true) then refuse("%s is %s.", id, state == "up" and "already running" or state) end
  local leads <const> = cluster:leader() == cluster:node(id)
  if action.act == "campaign" and leads then refuse("%s already leads.", id) end
  if action.act == "transfer" and not leads then refuse("%s is not the leader.", id) end
end

--- Returns the message of an error that an action has raised.
function M.reason(failure)
  if type(failure) == "table" then return failure.refused or failure.failed or failure.skipped end
  return (tostring(failure):gsub("^%[?[^:]*:%d+: ", ""))
end

--- Returns the line of Lua for an action.
-- @tparam table action `act` (a name, see WRITERS) and its arguments: node, from, to, key, ...
-- @tparam table cluster
-- @treturn ?string the line; or nil and the reason why the action is refused
function M.text(action, cluster)
  local write <const> = WRITERS[action.act]
  if not write then return nil, "act: expected the name of an action, such as kill, start or pause" end
  local ok <const>, line = pcall(write, action, cluster)
  local allowed <const>, why = pcall(check_state, action, cluster)
  if not ok or not allowed then return nil, M.reason(ok and why or line) end
  return line
end

--- Executes the line of an action.
function M.perform(line, cluster)
  local names, nodes = { "kv", "c" }, cluster:nodes()
  for i, one in ipairs(nodes) do names[i + 2] = one.id end
  local chunk <const> = assert(load(("local %s = ...\n%s"):format(table.concat(names, ", "), line), "=by hand"))
  chunk(kv, cluster, table.unpack(nodes))
end

-- ---- saved scenarios ----

local function at(event, ms, line)
  return ('  kv.at(%d, "%.15gms")%s'):format(event, ms, line and " " .. line or "")
end

--- Returns the text of a scenario that replays a session.
-- @tparam string source the text of the original scenario
-- @tparam table list the actions: {{event=, at=, text=}, ...}
-- @tparam table session the session, with these fields:
--   - `seed`: the seed of the run
--   - `event`, `at`: the number and the time of the last event
--   - `nodes`: the ids of the nodes
--   - `declared`: the scenario
-- @treturn string
function M.write_scenario(source, list, session)
  local names, lines = {}, {}
  for i, one in ipairs(session.nodes) do names[i] = one .. " <const>" end
  for _, action in ipairs(list) do
    if action.event <= session.event then lines[#lines + 1] = at(action.event, action.at, action.text) end
  end
  lines[#lines + 1] = at(session.event, session.at)
  return ([[
%s%s-- Each line waits for an event, and then does one thing.
local kv <const> = require "kvserver.scenario"
kv.by_hand(%q, %d, function(c)
  local %s = table.unpack(c:nodes())
%s
end)
]]):format(source, MARK, session.declared.name, session.seed, table.concat(names, ", "), table.concat(lines, "\n"))
end

--- Splits a saved scenario into the original text and the actions.
-- @tparam string saved
-- @treturn ?string the original text; nil after an error
-- @treturn table|string the actions; after an error, the error message
-- @treturn ?string the name of the scenario
-- @treturn ?integer the seed
function M.read_scenario(saved)
  local from <const>, to = saved:find(MARK, 1, true)
  if not from then return saved, {} end
  local hand <const>, list = saved:sub(to + 1), {}
  local name <const>, seed <const>, body = hand:match 'kv%.by_hand%("(.-)", (%d+), function%(c%)\n[^\n]*\n(.*)end%)%s*$'
  if not name then
    return nil, 'the part from "-- Done by hand in the laboratory" on was edited; undo the edit, or delete this part'
  end
  for line in body:gmatch "[^\n]+" do
    local event <const>, ms, statement = line:match(LINE)
    if not event then
      return nil, 'this line after "Done by hand in the laboratory" was edited; undo the edit, or delete it: ' .. line
    end
    if statement ~= "" then list[#list + 1] = { event = tonumber(event), at = tonumber(ms), text = statement } end
  end
  return saved:sub(1, from - 1), list, load("return \"" .. name .. "\"")(), math.tointeger(tonumber(seed))
end

return M
