--- What an operator does to a cluster, and what happens to its machines. Each function of `M.tasks` takes a run of
-- spec/suites/campaign.lua and a witness (witness.lua). It begins and ends with a healthy cluster.
local errors = require "kvserver.errors"
local json = require "kvserver.json"

local M = { tasks = {} }

local REQUEST_MS <const> = 1500      -- the --request-timeout-ms of the nodes after `roll_out`
local HANG_MS <const> = 4000         -- a node notices a hung disk after five election timeouts
local ASYNC_MS <const> = 31000       -- a node waits for the outcome of an asynchronous write for 30 s
local PROGRESS_MS <const> = 10000
local LOST_MS <const> = 4000         -- a node that cannot follow the log ends its watches after four
local LEASE_SLACK_MS <const> = 3000  -- a lease ends later if the leader changes
local TAIL_ENTRIES <const> = 64      -- more entries than any log keeps before its snapshot
local PIECE_MS <const> = 30          -- more than the average time for a piece of a snapshot
local RESTORE_CALLS <const> = 25     -- more disk calls than a restore makes
local LARGE_BYTES <const> = 32768
local PREFIX <const> = "witness/"

local function any_follower(run)
  local followers <const> = run.c:others(run:leader())
  return followers[run.random(#followers)]
end

local function is_success(response)
  return response ~= nil and response.status < 300
end

-- Calls f(1) to f(count) in parallel, and waits for them.
local function in_parallel(run, count, f)
  local tasks <const> = {}
  for i = 1, count do tasks[i] = run.c.world:spawn(f, i) end
  for _, task in ipairs(tasks) do task:join() end
end

-- Writes and deletes a value for which a log with small segments needs new ones.
local function fill_segments(run, witness)
  witness:write("PUT /kv/filler?raw", ("f"):rep(2 * math.min(run.config.segment_bytes, LARGE_BYTES)))
  witness:write "DELETE /kv/filler"
end

--- Creates a token.
-- @param witness
-- @tparam table token the fields of POST /tokens, without the id
-- @treturn string the secret
-- @treturn string the id
function M.create_token(witness, token)
  local secret
  while not secret do -- a repeated request gets no secret
    token.id = "t" .. witness:unique()
    secret = witness:write("POST /tokens", token).secret
  end
  return secret, token.id
end

--- Restarts each node cleanly with new options. This also upgrades the nodes that have an old command level.
-- @tparam table run
-- @param witness
-- @tparam table options they are added to the options so far
function M.roll_out(run, witness, options)
  run.config.options.request_timeout_ms = run.config.options.request_timeout_ms or REQUEST_MS
  for name, value in pairs(options) do run.config.options[name] = value end
  run.world:configure(run.config)
  for _, node in ipairs(run.c:nodes()) do
    node:restart()
    run:await_ready(node)
  end
  witness:put()
end

--- Creates an admin token for the witness, and makes the nodes require tokens.
function M.introduce_tokens(run, witness)
  witness.token = M.create_token(witness, { admin = true })
  run.world:load_headers(("X-Token: %s\r\n"):format(witness.token)) -- a client may still wait for an old write
  M.roll_out(run, witness, { tokens = true })
  witness:check(witness:insist(nil, "GET /kv/k", { token = false }).status == 401, "tokens: a read needs no token")
end

--- Replaces the cluster with one that is restored from a backup, and lets the other nodes join. Only the witness checks
-- the new cluster. Nothing else may write meanwhile.
function M.restore_a_backup(run, witness)
  local backup <const>, first <const> = witness:insist(nil, "GET /backup"), witness:any_node()
  local lost <const>, old_cluster <const> = witness:put(), witness.cluster
  local old_index <const> = witness.last_index
  for _, node in ipairs(run.c:nodes()) do node:kill { lose_unsynced = true } end
  local is_restored <const>, why = run.world:restore(first.number, backup.body, run.random(0, RESTORE_CALLS))
  witness:check(is_restored, "backup: the restore fails: %s", why)
  witness.cluster, witness.acknowledged[lost], witness.refused[lost] = nil, nil, "lost with the old cluster"
  first:start()
  local key <const> = witness:put()
  witness:check(witness.cluster ~= old_cluster, "one cluster: the restored cluster has the id of the old one")
  witness:check(witness.acknowledged[key] > old_index, "backup: the restored cluster uses an index again")
  for _, node in ipairs(run.c:others(first)) do
    node:start()
    witness:write("POST /cluster/members", { id = node.id, address = run.world:address(node.number) })
    run:await_ready(node)
  end
  run:await_voters()
  first:kill { lose_unsynced = true }
  witness:put()
  witness:check_all()
end

-- A node loses its disk, and starts with the default options, as the first node of a cluster once did. It listens for
-- its cluster for less than a second, but real TCP repeats a lost SYN only after 1 s or more. With `wire`, it could
-- therefore bootstrap a second cluster, so it keeps its `peers` or `join`.
function M.tasks.wipe_and_start_alone(run, witness)
  local node <const> = run.random(2) == 1 and run:leader() or any_follower(run)
  -- An older snapshot can have large values, which take too long in the small pieces of some runs.
  for _, other in ipairs(run.c:others(node)) do witness:send(other, "POST /snapshot") end
  node:kill { lose_unsynced = true }
  if run.world:wipe(node.number) and not run.config.wire then run.world:set_peers(node.number, node.number) end
  run:sleep(run.random(2) == 1 and 0 or run.random(2000))
  node:start()
  for _ = 1, 6 do
    witness:try_put(node)
    run:sleep(200)
  end
end

-- A member returns at a new address. It needs a snapshot, and the leader needs it for the majority.
function M.tasks.move_a_member(run, witness)
  local moved <const> = any_follower(run)
  moved:stop()
  run.world:move(moved.number)
  in_parallel(run, TAIL_ENTRIES, function() witness:try_put(run:leader()) end)
  local others <const> = run.c:others(moved)
  for _, node in ipairs(others) do witness:send(node, "POST /snapshot") end
  run:sleep(500)
  local leader <const> = run:leader()
  local stopped <const> = run.c:others(moved, leader)
  while #stopped > (run.config.nodes - 1) // 2 do table.remove(stopped) end
  for _, node in ipairs(stopped) do node:kill() end
  run:sleep(run.random(2000)) -- the leader may step down meanwhile
  moved:start()
  witness:put()
  for _, node in ipairs(stopped) do node:start() end
end

function M.tasks.hang_the_disk_of_the_leader(run, witness)
  local leader <const> = run:leader()
  run.world:hang_disk(leader.number, true)
  local until_ms <const> = run.world:now() + HANG_MS
  witness:try_put(leader)
  run:sleep(until_ms - run.world:now())
  fill_segments(run, witness)
  witness:check(not is_success(witness:send(leader, "GET /readyz")), "answers: %s is ready with a hung disk", leader.id)
  run.world:hang_disk(leader.number, false)
end

-- The leader is replaced without noticing it. Its log is longer than that of its successor, which then fails.
function M.tasks.freeze_the_leader(run, witness)
  local old <const>, writes = run:leader(), {}
  run.c.net:isolate(old)
  for i = 1, 20 do writes[i] = run.c.world:spawn(witness.try_put, witness, old) end
  run:sleep(30)
  old:pause()
  run:await(PROGRESS_MS, "expected a new leader", function() return (run.c:leader() or old) ~= old end)
  local key <const> = witness:put()
  old:resume()
  local read <const> = witness:send(old, "GET /kv/" .. key, { timeout_ms = 300 })
  witness:check(not read or read.status ~= 404, "stale read: %s lacks an acknowledged write", old.id)
  run:sleep(1000)
  local successor <const> = run:leader()
  successor:kill()
  run.c.net:heal()
  for _, write in ipairs(writes) do write:join() end
  witness:put()
  successor:start()
end

-- The leader replicates an asynchronous write, but hears nothing for so long that it gives up on the outcome.
function M.tasks.deafen_the_leader(run, witness)
  local leader <const>, key <const> = run:leader(), PREFIX .. witness:unique()
  witness:insist(leader, "GET /kv/k")
  for _, node in ipairs(run.c:others(leader)) do run.c.net:oneway(node, leader) end
  local accepted <const> = witness:send(leader, ("PUT /kv/%s?raw&mode=async"):format(key))
  run:sleep(ASYNC_MS)
  run.c.net:heal()
  local result <const> = accepted and accepted.op_id and witness:insist(leader, "GET /ops/" .. accepted.op_id).result
  if result and errors.class(result) == "temporary" then witness.refused[key] = result.err_code end
end

-- The disk of the leader is full, and the snapshot that would free some space is slow. So writes wait, and are refused.
function M.tasks.fill_the_disk_of_the_leader(run, witness)
  local leader <const>, bytes <const>, keys = run:leader(), math.min(run.config.segment_bytes // 2, LARGE_BYTES), {}
  local function repair()
    run.world:set_free_space(leader.number, nil)
    run.world:slow_disk(leader.number, 0)
  end
  run.world:set_free_space(leader.number, 0)
  run.world:slow_disk(leader.number, run.random(1500, 3000))
  in_parallel(run, 10, function(i)
    run:sleep(i * 300)
    keys[i] = witness:try_put(leader, bytes)
    if witness.refused[keys[i]] then repair() end
  end)
  repair()
  run:sleep(REQUEST_MS)
  witness:check_all()
  for _, key in ipairs(keys) do witness.acknowledged[key] = nil end
  local index <const> = witness:write("POST /kv/mdelete", { keys = keys }).index
  -- The node can need a snapshot with the large values, and some runs send it in tiny pieces, which can get lost.
  run:await(PROGRESS_MS + #keys * bytes // run.config.install_bytes * PIECE_MS, leader.id .. " did not catch up",
    function() return leader:status().last_applied >= index end)
end

-- Checks a backup, if the node sends one. A stale backup must have the state up to the index `stale_index`.
local function check_backup(witness, node, query, stale_index)
  local index = witness.last_index
  local backup <const> = witness:send(node, "GET /backup" .. query)
  if not is_success(backup) then return end
  local keys <const> = {}
  for key in backup.body:gmatch '\n{"key":"([^"]*)"' do keys[key] = true end
  if backup.headers["x-stale"] then index = stale_index end
  witness:check_keys("backup", keys, math.max(backup.index or 0, index))
end

function M.tasks.make_backups(run, witness)
  local node <const> = witness:any_node()
  witness:put()
  local index <const> = witness.last_index
  check_backup(witness, node, "", index)
  witness:insist(node, "GET /kv/k") -- so the node has the state up to `index`
  run.c.net:isolate(node)
  check_backup(witness, node, "?read=stale", index)
  node:restart()
  check_backup(witness, node, "?read=stale", index)
  run.c.net:heal()
  check_backup(witness, node, "?read=stale", index)
end

-- Restarts a node that reaches no other node, and checks that it does not deny what it has not applied yet.
function M.tasks.ask_a_node_with_an_old_state(run, witness)
  local node <const> = any_follower(run)
  local lease <const> = witness:write("POST /leases", { ttl_ms = 600000 }).lease
  witness:insist(node, "GET /leases/" .. lease)
  run.c.net:isolate(node)
  node:restart()
  local response <const> = witness:send(node, ("GET /leases/%d?read=stale"):format(lease))
  witness:check(not response or response.status ~= 404, "old state: %s denies that a lease exists", node.id)
  run.c.net:heal()
  witness:write("DELETE /leases/" .. lease)
end

-- A token is created and removed while one node lags.
function M.tasks.create_and_remove_a_token(run, witness)
  if not witness.token then M.introduce_tokens(run, witness) end
  local lagging <const> = any_follower(run)
  local function use_everywhere(secret, check)
    in_parallel(run, run.config.nodes, function(number)
      local node <const> = run.c:node(number)
      check(node, witness:send(node, "GET /kv?prefix=app/&read=stale", { token = secret }))
    end)
  end
  local function check_refusal(node, response)
    witness:check(not is_success(response), "tokens: %s accepts a removed token", node.id)
  end
  for _, node in ipairs(run.c:others(lagging)) do run.c.net:link(node, lagging, { delay = "100ms" }) end
  local secret <const>, id <const> = M.create_token(witness, { grants = { ["app/"] = "rw" } })
  witness.valid_token = secret
  use_everywhere(secret, function() end)
  run.c.net:heal()
  witness:insist(lagging, "GET /kv?prefix=app/&read=stale", { token = secret })
  run.c.net:isolate(lagging)
  witness.valid_token = nil
  witness:write("DELETE /tokens/" .. id)
  use_everywhere(secret, check_refusal)
  lagging:restart()
  use_everywhere(secret, check_refusal)
  run.c.net:heal()
end

-- Checks that the events of a watch have each write that was acknowledged with an index in (after, index].
local function check_events(witness, keys, after, index)
  for key, at in pairs(witness.acknowledged) do
    if at > after and at <= index and not keys[key] then
      witness:check(false, "watch: the events from index %d to %d lack a write", after, index)
    end
  end
end

function M.tasks.watch_by_long_poll(run, witness)
  local after <const>, keys = witness.last_index, {}
  local index = after
  for _ = 1, 6 do
    local line <const> = ("GET /watch?prefix=%s&after=%d&wait=%dms"):format(PREFIX, index, run.random(0, 500))
    local response <const> = witness:insist(witness:any_node(), line)
    -- A node that has restarted, or has installed a snapshot, lacks the history.
    witness:check(response.status == 200 or response.err_code == "compacted", "watch: a poll gets %s", response.body)
    for _, event in ipairs(response.events or {}) do
      witness:check(event.index > index and event.index <= response.index, "watch: an event is out of order")
      for _, change in ipairs(event.changes) do keys[change.key] = true end
    end
    if response.status == 200 then index = response.index end
  end
  check_events(witness, keys, after, index)
end

-- Watches at a follower, which then is cut off or gets a full disk. The stream must go on, or end.
function M.tasks.watch_by_stream(run, witness)
  local node <const>, text, state = any_follower(run), "", "open"
  local stream <close> = run.world:connect(node.number)
  local function read()
    local more
    more, state = stream:read()
    text = text .. more
    return text
  end
  stream:write(("GET /watch?prefix=%s&wait=300ms HTTP/1.1\r\nHost: kv\r\nAccept: text/event-stream\r\n%s\r\n"):format(
    PREFIX, witness.token and ("X-Token: %s\r\n"):format(witness.token) or ""))
  run:await(LOST_MS, "a watch has no first event", function()
    return read():find "\nid: %d+\n" or text:find "err_code"
  end)
  local after <const> = math.tointeger(text:match "\nid: (%d+)\n")
  witness:put()
  if run.config.segment_bytes <= LARGE_BYTES then
    node.disk:full()
    fill_segments(run, witness)
  else
    run.c.net:isolate(node)
  end
  local last <const> = witness:put()
  run:await(LOST_MS, "a watch neither goes on nor ends", function()
    return read():find(last, 1, true) or text:find "err_code" or state ~= "open"
  end)
  local keys <const>, index = {}, after
  for id, data in text:gmatch "\nid: (%d+)\nevent: %a+\ndata: ([^\n]*)\n" do
    index = math.tointeger(id)
    for _, change in ipairs(json.decode(data).changes or {}) do keys[change.key] = true end
  end
  if after then check_events(witness, keys, after, index) end
  node.disk:restore()
  run.c.net:heal()
end

-- Waits until no key has the prefix. Checks that all `count` keys exist for `ttl_ms` after `sent_ms`.
local function await_expiry(run, witness, prefix, count, sent_ms, ttl_ms)
  local line <const> = ("GET /kv?prefix=%s&keys_only=true&limit=10000"):format(prefix)
  run:sleep(sent_ms + ttl_ms - run.random(40, 120) - run.world:now())
  local left = #witness:insist(nil, line).entries
  witness:check(left == count or run.world:now() >= sent_ms + ttl_ms, "expiry: %d of %d keys have expired early",
    count - left, count)
  run:await(LEASE_SLACK_MS, "not every key has expired", function()
    run:sleep(200)
    return #witness:insist(nil, line).entries == 0
  end)
end

function M.tasks.grant_leases_in_bulk(run, witness)
  local entries <const>, ttl_ms <const> = {}, run.random(800, 1500)
  for i = 1, run.random(50, 300) do entries[i] = { key = "bulk/" .. i, value = "", ttl_ms = ttl_ms } end
  local sent_ms <const> = run.world:now()
  witness:write("POST /kv/mput", { entries = entries })
  await_expiry(run, witness, "bulk/", #entries, sent_ms, ttl_ms)
end

-- The leader is paused in the middle of a turn, so it handles the request for a lock with an old reading of its clock.
local function lock_at_a_paused_leader(run, witness)
  local leader <const>, ttl_ms <const> = run:leader(), 1000
  local stream <close> = run.world:connect(leader.number)
  witness:write("PUT /kv/other-lock?ttl=60s", { value = "" })
  leader:pause()
  run:sleep(run.random(150, 280))
  local sent_ms <const> = run.world:now()
  stream:write(("PUT /kv/paused/lock?raw&ttl=%dms HTTP/1.1\r\nHost: kv\r\nContent-Length: 0\r\n%s\r\n"):format(ttl_ms,
    witness.token and ("X-Token: %s\r\n"):format(witness.token) or ""))
  run:sleep(2)
  leader:resume()
  run:sleep(300)
  if stream:read():find "^HTTP/1.1 200" then await_expiry(run, witness, "paused/", 1, sent_ms, ttl_ms) end
  witness:write "DELETE /kv/other-lock"
end

function M.tasks.lock_at_a_paused_leader(run, witness)
  for _ = 1, 3 do lock_at_a_paused_leader(run, witness) end -- the simulator draws where in its turn a node is paused
end

return M
