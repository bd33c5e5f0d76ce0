--- Says which verb of a scenario a user has meant. kvserver.hints finds the wrong name and its owner.
--
--     guesses.for_name("c:", "heal")   --> "did you mean c.net:heal()?"
local signature = require "kvserver.base.signature"
local sorted_keys = require("kvserver.base.values").sorted_keys
local types = require "kvserver.types"

local M = {}

-- A verb that its object lacks is looked up in these owners, in this order.
local OWNERS <const> = { "n:", "c.net:", "c.kv.", "c:", "kv.", "check.", "n.disk:", "n.clock:", "client:", "load:" }
local UNDECLARED <const> = { ["Client:"] = "close", ["watch:"] = "close", ["lock:"] = "is_held release" }
local CLIENTS <const> = "client: Client:"
local CLUSTER <const> = "c: n: c.net: kv."

-- Words that users add to the name of a verb, as in wait_for_leader.
local FILLERS <const> = {
  all = true, assert = true, check = true, current = true, disk = true, ["for"] = true, get = true, is = true,
  net = true, network = true, node = true, ["until"] = true, verify = true,
}

-- What users have meant, their names for it, and the owners for which this holds (default: all). The first row counts.
local ROWS <const> = {
  { "w:kill()", "stop cancel crash terminate", "w:" },
  { "w:kill() and w:start()", "restart", "w:" },
  { "w:join()", "wait result", "w:" },
  { "w:state()", "status is_running is_up is_down is_done is_alive", "w:" },
  { 'c:client { via = n, read = "stale" }:get(key) for the state of one node, or c.kv for any node',
    "kv get read stale_get stale_read get_stale local_get client put", "n:" },
  { 'c.kv.get(key, { read = "stale" })', "stale stale_get stale_read get_stale read_stale" },
  { 'n:status().role == "leader"', "is_leader is_follower is_candidate role get_role" },
  { "n:status().term", "term get_term current_term" },
  { 'n:state() == "up"', "is_up is_down is_alive is_dead is_running is_paused alive", "n:" },
  { "n.id", "name get_id", "n:" },
  { "c:endpoints()", "address addresses url urls endpoint port", "c: n:" },
  { "c:wait_leader():kill()", "kill_leader crash_leader stop_leader" },
  { "n:kill()", "crash crash_node fail down terminate", CLUSTER },
  { "n:kill { lose_unsynced = true }", "power_cut power_off power_loss power_fail lose_power" },
  { "n:stop()", "shutdown stop_node", CLUSTER },
  { "n:start()", "revive recover up boot start_node", "c: n:" },
  { "n:restart()", "reboot bounce" },
  { "n:pause()", "freeze suspend hang", "c: n:" },
  { "n:resume()", "unfreeze unpause thaw", "c: n:" },
  { "n:transfer(to)", "step_down stepdown transfer_leader transfer_leadership move_leader", "c: n:" },
  { "n:join()", "add_node add_member", "c:" },
  { "n:leave()", "remove_node remove_member", "c:" },
  { "n:log(pattern)", "logs", "c: n:" },
  { "c:followers()[1]", "follower any_follower random_follower" },
  { "c:wait_leader()", "elect wait_election await_leader wait_new_leader new_leader find_leader" },
  { "c:wait_converged()", "converge converged sync wait_sync settle wait_stable wait_replicated wait_replication "
    .. "wait_caught_up catch_up wait_catch_up", "c: n: kv." },
  { 'c.net:link(a, b, { delay = "50ms" })', "delay latency lag jitter slow_link add_latency set_latency set_delay",
    CLUSTER },
  { 'c.net:link(a, b, { delay = "50ms" })', "slow throttle", "c.net:" },
  { "c.net:link(a, b, { drop = 0.1 })", "drop loss lossy flaky packet_loss duplicate reorder", CLUSTER },
  { "c.net:partition { { n }, c:others(n) }", "split partition", CLUSTER },
  { "c.net:isolate(n) or c.net:oneway(a, b)", "cut block disconnect unplug", CLUSTER },
  { "c.net:heal()", "reconnect unpartition unisolate rejoin repair", CLUSTER },
  { "c.net:heal()", "restore reset clear connect unblock recover", "c.net:" },
  { 'n.disk:slow("80ms")', "delay latency stall hang", "n.disk:" },
  { "n.disk:full()", "fill fill_up", "n.disk:" },
  { "n.disk:flip()", "corrupt damage", "n: n.disk:" },
  { "n.disk:fail_fsync()", "fail error", "n.disk:" },
  { "n.disk:restore()", "heal reset repair clear free fast normal", "n.disk:" },
  { "n.clock:rate(0.5) or n.clock:drift(ppm)", "skew jump set advance", "n.clock:" },
  { "c.net", "net network", "c: n: kv." },
  { "c.kv", "kv store db", "c: kv." },
  { "n.disk", "disk storage", "c: n:" },
  { "c.history", "history get_history ops", "c: kv. load: client: check." },
  { "c.kv.scan(prefix)", "scan list ls keys range", "c.kv. client: kv. c:" },
  { "#c.kv.scan(prefix)", "count size dbsize", "c.kv. client:" },
  { "client:watch(prefix), with a client of c:client()", "watch subscribe", "c: c.kv. kv." },
  { "client:lock(name), with a client of c:client()", "lock", "c: c.kv. kv." },
  { 'c.kv.put(key, value, { ttl = "2s" })', "expire ttl setex put_ttl", "c.kv." },
  { "client:grant_lease(ttl_ms)", "lease grant", "c.kv. client:" },
  { "client:cas(key, expected, value)", "compare_and_swap compare_and_set", CLIENTS },
  { "c.kv.cas(key, expected, value)", "compare_and_swap compare_and_set" },
  { "lock:release()", "unlock release close", "lock:" },
  { "lock:release(), with the result of client:lock(name)", "unlock release", CLIENTS },
  { "client:lock(name)", "acquire acquire_lock try_lock mutex", CLIENTS },
  { "watch:next(within)", "wait poll recv receive read get", "watch:" },
  { "watch:close()", "stop cancel", "watch:" },
  { "c:load { clients = 8 }", "workload traffic start_load", "c: kv." },
  { "load:stop()", "wait join finish cancel close halt", "load:" },
  { "load:stats()", "count counts errors result results summary", "load:" },
  { 'kv.sleep "1s"', "wait advance tick run run_for", "c: kv." },
  { "kv.eventually(name, within, f)", "wait_until wait_for await retry poll", "c: n: kv. check. assert." },
  { "kv.always(name, f)", "consistently", "c: kv. check. assert." },
  { "c:invariant(name, prefix, f) or kv.always(name, f)", "invariant", "c.kv. kv. check. assert." },
  { "kv.now(), in milliseconds", "time clock elapsed now_ms", "c: kv." },
  { "kv.spawn(f)", "go async background task fork parallel", "c: kv." },
  { "kv.mark(text)", "log print note info", "c: kv." },
  { "kv.scenario(name, options, f)", "test it describe", "kv." },
  { "check.NAME, after local check = require \"kvserver.check\"", "check", "c: kv." },
  { "check.no_acked_write_lost(c.history)", "durable durability no_lost_writes no_data_loss no_loss", "check." },
  { "check.same_state(c)", "converged convergence consistent consistency agreement", "check." },
  { 'kv.always("raft safety", check.raft(c))', "single_leader one_leader safety election_safety", "check." },
  { "assert.equal(expected, actual)", "eq", "assert." },
  { "assert.not_equal(expected, actual)", "ne neq", "assert." },
  { "assert.error_matches(f, pattern)", "throws raises fails", "assert." },
  { "assert.matches(pattern, text)", "contains", "assert." },
}

-- Patterns for the errors of verbs, and their hints. %1 is the capture.
local MESSAGES <const> = {
  { ': expected a duration [^\n]*, got (%d[%d.]*)$', 'did you mean "%1s" or "%1ms"?' },
  { "value: expected a string, got (%-?%d[%d.]*)$", 'did you mean "%1"? tostring converts a number' },
  { "client:scan: options: expected a table[^\n;]*$", "list a prefix with c.kv.scan(prefix)" },
  { "kv%.scan: argument 2: [^\n;]*$", "write the prefix into the table: c.kv.scan { prefix = prefix, limit = 10 }" },
  { "c:stop: argument 1: expected no arguments, got [^\n;]*$", "c:stop() stops all nodes, and n:stop() one" },
  { "c:start: clock: unknown option; [%a ,]*$", "c:start() starts all nodes, and n:start() one" },
  { "c%.net:partition: groups[^\n;]*$", "it takes a list of lists: c.net:partition { { n }, c:others(n) }" },
  { ':wait_[%l_]+: options: expected a table, got ("%d[%w.]*")$', "did you mean { within = %1 }?" },
}

-- The usual name of a module -> its name for `require`.
local MODULES <const> = {
  kv = "kvserver.scenario", check = "kvserver.check", observer = "kvserver.observer", client = "kvserver.client",
}

local function has_word(words, word)
  return (" " .. words .. " "):find(" " .. word .. " ", 1, true) ~= nil
end

-- Returns the verbs of an owner: name -> signature. The modules are large, and most errors never need them.
local function verbs_of(owner)
  local verbs <const>, module <const> = {}, owner:match "^(%l+)%.$"
  if module == "client" then return require("kvserver.client.signatures").functions end
  if MODULES[module] then return require("kvserver.scenario.verbs.signatures")[module] end
  for _, name in ipairs(owner == "c.kv." and require("kvserver.keys").NAMES or {}) do
    verbs[name] = require("kvserver.admin.commands").by_name["kv." .. name].takes
  end
  for name, parameters in next, signature.declared do
    if name:match "^.*[.:]" == owner then verbs[name:sub(#owner + 1)] = parameters end
  end
  for name in (UNDECLARED[owner] or ""):gmatch "%S+" do verbs[name] = {} end
  return verbs
end

--- Returns whether an owner has a verb.
-- @tparam string owner such as "n:"
-- @tparam string name
-- @treturn boolean
function M.has_verb(owner, name)
  return verbs_of(owner)[name] ~= nil
end

--- Returns the call of a verb with its required parameters, or else with its first one, unless that has only options.
-- @tparam string owner
-- @tparam string name
-- @treturn string such as "c.net:isolate(node)"
function M.call(owner, name)
  local names <const> = {}
  for i, parameter in ipairs(verbs_of(owner)[name]) do
    if not parameter.is_optional or i == 1 and parameter.name ~= "options" then names[i] = parameter.name end
  end
  return ("%s%s(%s)"):format(owner:lower(), name, table.concat(names, ", "))
end

--- Returns a hint that lists the verbs of an owner.
-- @tparam string owner
-- @treturn string
function M.list(owner)
  return ("%s has %s"):format(owner:sub(1, -2):lower(), table.concat(sorted_keys(verbs_of(owner)), ", "))
end

local function from_rows(owner, name)
  for _, row in ipairs(ROWS) do
    if has_word(row[2], name) and (not row[3] or has_word(row[3], owner)) then return row[1] end
  end
end

-- Returns the call of the verb with exactly this name, or with the meaning that this name has in the console.
local function from_verbs(owner, name)
  if M.has_verb(owner, name) then return M.call(owner, name) end
  local command <const> = require("kvserver.tools.session.phrases").command("kv." .. name)
  local on_keys <const> = command and command.name:match "^kv%.(.*)"
  if on_keys and M.has_verb(owner, on_keys) then return M.call(owner, on_keys) end
  if not package.loaded["kvserver.scenario"] or owner == "Client:" then return nil end
  for _, other in ipairs(OWNERS) do
    if M.has_verb(other, name) then return M.call(other, name) end
  end
  return on_keys and M.has_verb("c.kv.", on_keys) and M.call("c.kv.", on_keys) or nil
end

--- Returns the hint for a name that an object lacks.
-- @tparam string owner
-- @tparam string name
-- @treturn ?string nil if no verb fits
function M.for_name(owner, name)
  local plain <const> = name:gsub("(%l)(%u)", "%1_%2"):lower()
  local short <const> = plain:gsub("[^_]+", function(word) return FILLERS[word] and "" end):gsub("__+", "_")
    :match "^_?(.-)_?$"
  local meant = from_rows(owner, plain) or from_verbs(owner, plain)
  if not meant and short ~= "" then meant = from_rows(owner, short) or from_verbs(owner, short) end
  local near <const> = not meant and types.nearest(plain, sorted_keys(verbs_of(owner)))
  if near then meant = M.call(owner, near) end
  return meant and ("did you mean %s?"):format(meant)
end

--- Returns the hint for a global variable that does not exist.
-- @tparam string name
-- @tparam ?string field the name after its dot
-- @treturn ?string
function M.for_global(name, field)
  if MODULES[name] and field then
    local is_of_module <const> = types.nearest(field, sorted_keys(verbs_of(name .. "."))) ~= nil
    if is_of_module then return ("add this line: local %s = require %q"):format(name, MODULES[name]) end
  end
  if not package.loaded["kvserver.scenario"] then return nil end
  if name == "c" then return "the cluster is the argument of the scenario: function(c)" end
  if name == "kv" and field then return M.has_verb("c.kv.", field) and M.for_name("c.kv.", field) or nil end
  for _, owner in ipairs(field and {} or { "kv.", "c.kv.", "check." }) do
    if M.has_verb(owner, name) then return ("did you mean %s?"):format(M.call(owner, name)) end
  end
  return nil
end

--- Returns the hint for the error of a verb or of luassert.
-- @tparam string message
-- @treturn ?string
-- @treturn ?boolean true if there is a hint
function M.for_message(message)
  if not package.loaded["kvserver.scenario"] then return nil end
  for _, row in ipairs(MESSAGES) do
    local found <const> = message:match(row[1])
    if found then return row[2]:gsub("%%1", function() return found end), true end
  end
  local assertion <const> = message:match "luassert: unknown modifier/assertion: '([%w_]+)'$"
  local hint <const> = assertion and M.for_name("assert.", assertion)
  return hint, hint ~= nil
end

return M
