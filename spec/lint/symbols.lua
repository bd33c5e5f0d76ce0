--- Checks the first two final rules of the specification (spec/SPECIFICATION.md) in the object files.
-- `kvserver spec/lint/symbols.lua src build/src` prints each symbol that breaks a rule, and exits with 1 if it finds
-- any.
--
-- The include table cannot check these rules, because one header declares both allowed and forbidden functions, and
-- because it sees only direct includes. Object files do not show macros, inline functions, fields, and
-- calls through function pointers.

local texts = require "kvserver.base.texts"

-- Rule 1: Raft may use these functions of the state machine, which apply commands, and take or restore snapshots.
local APPLY_SNAPSHOT_RESTORE <const> = {
  "^kvsm_apply", "^kvsm_is_applying$", "^kvsm_prefetch$", "^kvsm_snapshot_", "^kvsm_writer_", "^kvsm_restore_",
  "^kvsm_reclaim$",
}
-- It may also use at most five queries, which change nothing. A policy of the store belongs in src/writer/.
local QUERIES <const> = { "^kvsm_stats$", "^kvsm_members$", "^kvsm_data_size$", "^kvsm_lease_stats$" }
assert(#QUERIES <= 5, "Raft may use at most five queries of the state machine")
local ABOVE_RAFT <const> = { "^writer/", "^distributedkv/", "^httpapi/", "^server/", "^types/tokens%." }
local POLICY_QUERIES <const> = { "^command_token$", "^command_leases_max$" } -- their file also has what Raft needs

-- Rule 2: the HTTP API reaches these folders only through DistributedKV.
local BEHIND_DISTRIBUTEDKV <const> = { "^raft/", "^writer/" }

local function matches_any(text, patterns)
  for _, pattern in ipairs(patterns) do
    if text:find(pattern) then return true end
  end
  return false
end

-- Returns the lines that a shell command prints. Raises an error if the command fails.
local function lines_of(command)
  local lines <const>, pipe <const> = {}, assert(io.popen(command))
  for line in pipe:lines() do lines[#lines + 1] = line end
  if not pipe:close() then error("failed: " .. command, 0) end
  return lines
end

-- Returns a table from each symbol to the object that defines it, and the list of all uses as { object, name }. The
-- objects are named after the sources, so that an old object of a moved file does not count.
local function read_symbols(sources, objects)
  local command <const> = "(cd %s && find . -name '*.c') | sed 's/c$/o/' | sort | (cd %s && xargs -r nm -A -g -P)"
  local owners <const>, uses <const> = {}, {}
  for _, line in ipairs(lines_of(command:format(texts.shell_word(sources), texts.shell_word(objects)))) do
    local object <const>, name <const>, kind <const> = line:match "^%./(%S+): (%S+) (%S)"
    if kind == "U" then
      uses[#uses + 1] = { object = object, name = name }
    else
      owners[name] = object
    end
  end
  return owners, uses
end

-- Returns the set of functions that take the live state machine, and not a view, a snapshot or the history.
local function read_live_functions(sources)
  local command <const> = ("find %s -path '*/kvsm/*.h' -exec cat {} +"):format(texts.shell_word(sources))
  local headers <const>, names <const> = table.concat(lines_of(command), " "), {}
  for name in headers:gmatch "([%w_]+)%([^();]*struct kvsm %*" do names[name] = true end
  return names
end

-- Returns nil if the use of a symbol that the object `owner` defines is allowed, else the error message.
local function refuse(use, owner, live)
  if use.object:find "^raft/" then
    if matches_any(owner, ABOVE_RAFT) or matches_any(use.name, POLICY_QUERIES) then
      return ("rule 1: Raft uses %s of %s"):format(use.name, owner)
    end
    if not owner:find "^kvsm/" then return nil end
    if matches_any(use.name, APPLY_SNAPSHOT_RESTORE) or matches_any(use.name, QUERIES) then return nil end
    return ("rule 1: Raft uses %s, which is not Apply, Snapshot, Restore or a listed query"):format(use.name)
  end
  if not use.object:find "^httpapi/" then return nil end
  if matches_any(owner, BEHIND_DISTRIBUTEDKV) then return ("rule 2: HTTP uses %s of %s"):format(use.name, owner) end
  if live[use.name] then return ("rule 2: HTTP uses %s, which takes the live state machine"):format(use.name) end
  return nil
end

local sources <const>, objects <const> = arg[1] or "src", arg[2] or "build/src"
local owners <const>, uses <const> = read_symbols(sources, objects)
local live <const> = read_live_functions(sources)
local offences = 0
for _, use in ipairs(uses) do
  local why <const> = owners[use.name] and refuse(use, owners[use.name], live)
  if why then
    offences = offences + 1
    print(("%s: %s"):format(use.object, why))
  end
end
if not next(live) then print("no functions of the state machine: " .. sources) end
os.exit(next(live) ~= nil and offences == 0)
