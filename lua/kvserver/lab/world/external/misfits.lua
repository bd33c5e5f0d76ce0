--- Explains a description (kvserver.servers) that does not fit its server. Such a run has no verdict, because a wrong
-- description must not look like a bug of the server.
local socket_owners = require "kvserver.world.socket_owners"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local LINES_SHOWN <const>, LINE_BYTES_MAX <const> = 8, 300
local TAIL_BYTES <const> = 8192
local CRASHES <const> = { "^\n| panic: ", "^\n| fatal error: ", "^\n| Exception in thread ", " panicked at " }
local ALONE <const> = "\nthis scenario has a single node; if the server needs peers, choose other scenarios with --only"

--- Returns the last lines that a node has written since its start, safe for a terminal.
-- @param world
-- @tparam string id
-- @treturn string each line begins with a line break
function M.output(world, id)
  local lines <const> = {}
  for line in world:log(id, -TAIL_BYTES):gmatch "[^\n]+" do
    lines[#lines + 1] = "\n| " .. texts.terminal(texts.short(line, LINE_BYTES_MAX, LINE_BYTES_MAX))
  end
  if not lines[1] then return "\n(no output)" end
  local first <const>, reason = math.max(1, #lines - LINES_SHOWN + 1), ""
  for i = 1, first - 1 do -- a long stack trace has its reason at the top
    for _, pattern in ipairs(CRASHES) do
      if lines[i]:find(pattern) then reason = lines[i] .. "\n| ..." end
    end
  end
  return reason .. table.concat(lines, "", first)
end

--- Returns a command as a line for a shell, safe for a terminal.
-- @tparam {string,...} words
-- @treturn string
function M.command_line(words)
  local quoted <const> = {}
  for i, word in ipairs(words) do quoted[i] = texts.terminal(texts.shell_word(word)) end
  return table.concat(quoted, " ")
end

--- Converts a command of a description to strings.
-- @param given a list of strings and numbers
-- @treturn ?{string,...} the words; or nil and what is wrong
function M.words_of(given)
  local words <const>, count = {}, 0
  for _ in pairs(type(given) == "table" and given or {}) do count = count + 1 end
  for i = 1, math.max(count, 1) do
    local word <const> = type(given) == "table" and given[i] or nil
    if type(word) ~= "string" and type(word) ~= "number" then
      return nil, ("word %d is %s"):format(i, values.quote(word))
    end
    words[i] = tostring(word)
    if words[i]:find "\0" then return nil, ("word %d has a zero byte"):format(i) end
  end
  return words
end

--- Returns the message for a description that does not fit its server.
-- @param world
-- @tparam string id the node that shows it
-- @tparam string field the field to change
-- @tparam string what what has happened
-- @treturn string
function M.message(world, id, field, what)
  local command <const> = world.commands[id]
  local details = command and ("\ncommand: %s%s"):format(M.command_line(command), M.output(world, id)) or ""
  if command and field == "command" then details = world.disks:explain_end(id, details) end
  return ("the server was not tested: %s%s\ncheck %s and the field `%s` of the description%s"):format(what, details,
    field == "command" and "the output," or "the server's API,", field, world.ids[2] and "" or ALONE)
end

--- Says why a running node has not opened its port.
-- @param world
-- @tparam string id
-- @tparam string within how long it had for this
-- @treturn string
function M.closed_port(world, id, within)
  local pids <const> = socket_owners.listening_ports(world.programs[id])
  local ports <const> = values.sorted_keys(pids)
  local text <const> = ("%s does not listen on %s after %s"):format(id, world.addresses[id], within)
  if pids[world.nodes[id].port] then return text .. ", but on another host, such as ::1; pass node.host to it" end
  if ports[1] then return ("%s, but on port %s; pass node.port to it"):format(text, table.concat(ports, " and ")) end
  return text .. "; if it needs longer, set the field `start_within`. This port must accept TCP connections"
end

--- Returns the message if a run has failed before the cluster has ever worked, and the description is the likely cause.
-- @param world
-- @treturn ?string
function M.at_start(world)
  local channel <const>, first <const> = world.requests_of_server.channel, world.ids[1]
  local has_written <const> = world.requests_of_server.last_write ~= nil
  for _, id in ipairs(world.ids) do
    if world.faults_count == 0 and world.starts[id] == 1 and (world.programs[id] or {}).is_starting then
      return M.message(world, id, "command", M.closed_port(world, id, world:start_within()))
    end
    local field <const>, silence <const> = channel:never_answered(id)
    if not has_written and not channel.answered_ms[id] and world:state(id) == "dead" then
      return M.message(world, id, "command", id .. " has ended before it answered a request; if it cannot take one "
        .. "as soon as it listens, it needs the function `ready`")
    end
    if silence and world.faults_count == 0 then return M.message(world, id, field, silence) end
  end
  local role <const> = world.needs_leader and world.statuses:strange_role()
  if role then
    return M.message(world, first, "status",
      ("no status has had the role leader, but one had %s; expected leader, follower or candidate"):format(role))
  end
  local lacks_leader <const> = world.needs_leader and not has_written
  if world.ids[2] and world.faults_count == 0 and lacks_leader and not world.relays.is_used then
    return M.message(world, first, "command", "there is no leader, and no node has used an address of node.peers "
      .. "(datagrams need a port with `udp = true`)")
  end
  return nil
end

return M
