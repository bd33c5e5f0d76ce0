-- A hook that keeps the leader among preferred nodes. Run it on all voters, with the same list:
--
--     KVSERVER_PREFERRED_LEADERS=n1,n2 kvserver --hooks leader-hooks.lua
--
-- A leader that is not in the list transfers its leadership to a listed node that has been healthy for three checks in
-- a row. If there is no such node, the leader stays. A preferred leader always stays, so the order of the list only
-- decides between healthy candidates.
--
-- A transfer blocks writes, and a failed one does so for an election timeout. So each attempt doubles the number of
-- checks that its target must pass before the next one. Successful attempts count too, because a node that keeps losing
-- the leadership should not keep getting it.
local client = require "kvserver.client"
local task = require "kvserver.task"

local CHECKS_MIN <const>, CHECKS_MAX <const> = 3, 192 -- 15 s and 16 minutes at the default interval
local FORGET_CHECKS <const> = 720 -- an hour without an attempt resets the number of checks
local READY_TIMEOUT_MS <const> = 2000
local CATCH_UP_MS <const> = 100 -- a follower with a longer lag would block writes for too long

local interval <const> = os.getenv "KVSERVER_PREFERRED_EVERY" or "5s"
local candidates <const>, is_preferred <const> = {}, {}
for id in (os.getenv "KVSERVER_PREFERRED_LEADERS" or ""):gmatch "[^,%s]+" do
  candidates[#candidates + 1] = { id = id, passed = 0, needed = CHECKS_MIN, checks_since_attempt = 0 }
  is_preferred[id] = true
end
if not candidates[1] then error("KVSERVER_PREFERRED_LEADERS: expected the ids of members, such as n1,n2", 0) end

local function find_member(id)
  for _, member in ipairs(cluster()) do
    if member.id == id then return member end
  end
end

-- Returns why a node should not become the leader now, or nil. Asking does not block writes.
local function find_obstacle(id)
  local member <const> = find_member(id)
  if not member then return "it is not a member" end
  if member.role ~= "voter" then return "it is a " .. member.role end
  if member.reachable ~= true then return "it does not respond" end
  local committed <const> = status().commit
  local http <close> = client.connect(member.address, access)
  local readiness <const> = http:readyz { timeout_ms = READY_TIMEOUT_MS, retry_ms = 0 }
  if not readiness then return "it does not respond" end
  if not readiness.ok then return "it is not ready: " .. (readiness.reason or readiness.err_code) end
  local function has_caught_up()
    local stored <const> = (find_member(id) or {}).match_index
    return math.type(stored) and stored >= committed
  end
  if has_caught_up() then return nil end
  task.sleep(CATCH_UP_MS)
  if not has_caught_up() then return "its log lags behind" end
end

local function transfer_to(candidate)
  candidate.needed, candidate.checks_since_attempt = math.min(2 * candidate.needed, CHECKS_MAX), 0
  for _, other in ipairs(candidates) do other.passed = 0 end
  local ok <const>, why <const> = pcall(raft.transfer, candidate.id)
  if not ok then
    error(("cannot transfer the leadership to %s: %s; the next attempt needs %d healthy checks in a row")
      :format(candidate.id, tostring(why), candidate.needed), 0)
  end
  print("transferred the leadership to " .. candidate.id)
end

local checked_term

every(interval, function()
  local node <const> = ping()
  for _, candidate in ipairs(candidates) do
    candidate.checks_since_attempt = candidate.checks_since_attempt + 1
    if candidate.checks_since_attempt > FORGET_CHECKS then candidate.needed = CHECKS_MIN end
    if node.term ~= checked_term then candidate.passed, candidate.obstacle = 0, nil end
  end
  checked_term = node.term
  if node.role ~= "leader" or is_preferred[node.id] then return end
  for _, candidate in ipairs(candidates) do
    local obstacle <const> = find_obstacle(candidate.id)
    if obstacle and obstacle ~= candidate.obstacle then print(("%s cannot lead: %s"):format(candidate.id, obstacle)) end
    candidate.passed, candidate.obstacle = obstacle and 0 or candidate.passed + 1, obstacle
    if candidate.passed >= candidate.needed then return transfer_to(candidate) end
  end
end)

local reported = ""

-- A misspelled id is an error even while a preferred node leads. It is reported once, and the other ids still count.
every(interval, { leader_only = true }, function()
  local members <const>, unknown <const> = ping().cluster, {}
  for _, candidate in ipairs(candidates) do
    local is_member <const> = ("," .. members .. ","):find("," .. candidate.id .. ",", 1, true)
    if not is_member then table.insert(unknown, candidate.id) end
  end
  local previous <const> = reported
  reported = table.concat(unknown, ",")
  if reported == "" or reported == previous then return end
  error(("KVSERVER_PREFERRED_LEADERS: expected ids of members (%s), got %s"):format(members, reported), 0)
end)
