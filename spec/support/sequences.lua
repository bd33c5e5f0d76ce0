--- Runs a random sequence of `import --prune`, `copy`, `move` and `undo` in a world of spec.support.interruptions, with
-- another writer, leader failures and kills. spec.support.transfer_judge compares each command with the model.
--
--     local world <close> = interruptions.world {}
--     sequences.run(world, { commands = 10, names = 5 }, counts)
--
-- Each sequence has a prefix of its own, with a few folders that use the same names. The writes of the command and of
-- the other writer take turns, and the state is read after each of them. The other writer waits for the command's first
-- write, so that the model knows what the command has read; spec/ctl/interrupted_spec.lua also disturbs the reads.
local assert = require "luassert"
local common = require "kvserver.admin.commands.common"
local interruptions = require "spec.support.interruptions"
local json = require "kvserver.json"
local judges = require "spec.support.transfer_judge"
local model = require "spec.support.transfer_model"
local plan = require "kvserver.admin.transfer.plan"
local random = require("spec.support.seeded").random
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local types = require "kvserver.types"
local values = require "kvserver.base.values"
local wait_until = require "spec.support.wait_until"

local M = {}

local HOUR_MS <const> = 3600 * 1000
local ATOMIC_STEPS <const>, BLOCK_BYTES <const> = plan.ATOMIC_STEPS_MAX, spool.BLOCK_BYTES
local FEW_STEPS <const>, FEW_BYTES <const> = 2, 32 -- about two steps per request
local FOLDERS <const> = { "a/", "b/", "c/" }
local COMMANDS <const> = {
  "import", "import", "copy", "copy", "copy", "move", "move", "undo", "undo", "undo", "undo",
}
local REFUSALS <const> = {
  ["not found"] = "^not_found", target = "nothing was written.*--overwrite",
  kept = "nothing was written.*--partial", guest = "nothing was written.*ends with its source",
  outside = "nothing was written.*outside the prefix",
}
local FAULTS <const> = {
  "killed before", "killed after", "killed after", "killed, request late", "response lost", "response lost",
  "leader fails", "killed, leader fails",
}
-- Each sequence has one mix of keys. With leases everywhere, an undo would rarely write, and flags would rarely be in a
-- small job.
local MIXES <const> = {
  { "plain" }, { "plain", "flags" }, { "plain", "flags" }, { "plain", "ttl", "guest" }, { "ttl", "guest", "guest" },
  { "plain", "plain", "flags", "ttl", "granted", "guest" },
}

local Sequence = {}
Sequence.__index = Sequence

function Sequence:note(format, ...)
  table.insert(self.transcript, (format:format(...):gsub(self.root, ""):gsub("\xff", "\\xff")))
end

function Sequence:count(outcome)
  self.counts[outcome] = (self.counts[outcome] or 0) + 1
end

-- ---- the state ----

local function text_of(entry)
  if not entry then return "deleted" end
  local words <const> = { entry.value }
  for _, name in ipairs { "flags", "lease", "hours", "role" } do
    words[#words + 1] = entry[name] and name .. "=" .. entry[name]
  end
  return table.concat(words, " ")
end

-- Reads the state. If it has changed, appends the log entry to the model's log, and returns it.
function Sequence:observe(writer)
  local response <const> = self.world:request("GET", "/kv?whole=true&read=readindex&prefix=" .. self.root)
  local before <const>, after <const>, changed <const> = self.state, {}, {}
  for _, entry in ipairs(assert(json.decode(response.body).entries, response.body)) do
    local key <const> = spelling.bytes(entry.key)
    after[key] = {
      value = entry.value, index = entry.modified, flags = entry.flags, lease = entry.lease, role = entry.lease_role,
      hours = entry.lease and math.ceil(entry.expires_in_ms / HOUR_MS),
    }
    if not before[key] or before[key].index ~= entry.modified then changed[key] = true end
  end
  for key in pairs(before) do changed[key] = changed[key] or not after[key] or nil end
  if not next(changed) then return nil end

  local news <const> = assert(self.world.client:changes { prefix = self.root, after = self.index, wait_ms = 10000 })
  assert(#news.events == 1, "one request has written several log entries")
  self.state, self.index = after, news.events[1].index
  local event <const> = { index = self.index, keys = values.sorted_keys(changed), before = before, after = after }
  table.insert(self.log, event)
  for _, key in ipairs(event.keys) do self:note("  %d %s: %s %s", event.index, writer, key, text_of(after[key])) end
  return event
end

-- ---- the other writer ----

function Sequence:random_key()
  return self.root .. random.pick(FOLDERS) .. random.pick(self.names)
end

-- Returns a new value, or sometimes the one that a key with this name has.
function Sequence:value_for(name)
  local namesake <const> = self.state[self.root .. random.pick(FOLDERS) .. name]
  if namesake and random.chance(35) then return namesake.value end
  self.values = self.values + 1
  return "v" .. self.values
end

function Sequence:lease_for(kind)
  if kind == "granted" then return self.granted end
  local leases <const> = {}
  for _, key in ipairs(values.sorted_keys(self.state)) do leases[#leases + 1] = self.state[key].lease end
  return leases[1] and random.pick(leases)
end

-- Sets or deletes some keys in one transaction.
function Sequence:write(keys, deletion_percent, keeps_values)
  local kind <const>, operations <const>, is_taken <const> = random.pick(self.mix), {}, {}
  for _, key in ipairs(keys) do
    local value <const> = keeps_values and (self.state[key] or {}).value or self:value_for(key:match "[^/]*$")
    local deletes <const> = random.chance(deletion_percent)
    local operation
    if kind == "flags" then
      operation = utf8.len(key) and { KV = {
        Verb = deletes and "delete" or "set", Key = key, Flags = random.int(1, 2), Value = types.base64_encode(value),
      } }
    elseif deletes then
      operation = { delete = spelling.of(key) }
    else
      operation = { put = spelling.of(key), value = value }
      if kind == "ttl" then operation.ttl_ms = random.int(1, 9) * HOUR_MS end
      if kind == "granted" or kind == "guest" then operation.lease = self:lease_for(kind) end
    end
    if not is_taken[key] then operations[#operations + 1], is_taken[key] = operation, true end
  end
  if not operations[1] then return nil end
  if kind == "flags" then
    assert.equal(200, self.world:request("PUT", "/v1/txn", json.encode(operations)).status)
  else
    local result <const> = assert(self.world.client:txn { ["then"] = operations })
    assert(result.ok or result.err_msg:find "lease", result.err_msg) -- it has ended, or would end in this transaction
  end
  return self:observe "other"
end

-- Writes a few keys, or lets a lease end. While a command runs, it prefers the keys of its job.
function Sequence:write_at_random(steps)
  local lease <const> = random.chance(5) and self:lease_for "guest"
  if lease then
    assert(self.world.client:release_lease(lease))
    return self:observe "other"
  end
  local keys <const>, of_job <const> = {}, {}
  for _, step in ipairs(steps or {}) do
    for _, role in ipairs { "puts", "deletes", "reads" } do of_job[#of_job + 1] = step[role] end
  end
  table.sort(of_job)
  for i = 1, random.pick { 1, 1, 2, 3 } do
    keys[i] = of_job[1] and random.chance(60) and random.pick(of_job) or self:random_key()
  end
  return self:write(keys, 25)
end

-- ---- choosing a command ----

function Sequence:random_file(folder)
  local file <const> = {}
  for i, name in ipairs(self.names) do
    if random.chance(60) or i == #self.names and not next(file) then
      local kind <const>, present <const> = random.pick(self.mix), self.state[folder .. name]
      file[name] = {
        value = present and random.chance(40) and present.value or self:value_for(name),
        flags = kind == "flags" and utf8.len(name) and tostring(random.int(1, 2)) or nil,
        hours = kind == "ttl" and random.int(1, 9) or nil,
      }
    end
  end
  return file
end

-- Returns an undo of the entries of some recent commands, together with the other writes between them.
function Sequence:random_undo()
  local newest <const> = math.max(1, #self.spans - random.pick { 0, 0, 0, 0, 1, 2 })
  local oldest <const> = math.max(1, newest - random.pick { 0, 0, 1, 2, 3 })
  local command <const> = {
    name = "undo", first = self.spans[oldest].first, last = self.spans[newest].last, partial = random.chance(55),
    prefix = random.chance(30) and self.root .. random.pick(FOLDERS) or nil,
  }
  if random.chance(10) then -- any entries, also only some batches of a command
    local at <const> = random.int(math.max(1, #self.log - 5), #self.log)
    command.first, command.last = self.log[at].index, self.log[random.int(at, #self.log)].index
  end
  return command
end

-- Returns the last copy of a prefix with --prune. Before that, a source is deleted, and a target is written with its
-- own value, so that it can differ from its source only in its lease or its flags.
function Sequence:prune_again()
  self:write({ self.last_copy.from .. random.pick(self.names) }, 100)
  self:write({ self.last_copy.to .. random.pick(self.names) }, 0, true)
  return common.merged(self.last_copy, { prune = true })
end

function Sequence:random_command()
  local name <const> = random.pick(COMMANDS)
  if name == "undo" and self.spans[1] then return self:random_undo() end
  if name == "copy" and self.last_copy and random.chance(40) then return self:prune_again() end
  local keys <const> = values.sorted_keys(self.state)
  local source <const> = keys[1] and random.chance(90) and random.pick(keys) or self:random_key()
  local from <const> = source:match "^.*/"
  local to
  repeat to = self.root .. random.pick(FOLDERS) until to ~= from
  if name == "import" or name == "undo" then return { name = "import", to = to, file = self:random_file(to) } end
  local command <const> = { name = name, from = from, to = to, prefix = true, overwrite = random.chance(65) }
  if random.chance(25) then
    command.from, command.prefix = source, nil
    repeat command.to = self:random_key() until command.to ~= source and utf8.len(command.to)
  elseif name == "copy" then
    command.prune, self.last_copy = random.chance(40), command
  end
  return command
end

-- Returns the arguments and options of a command, as spec.support.interruptions takes them.
function Sequence:call_of(command)
  if command.name == "undo" then return common.merged(command, { command.first .. ".." .. command.last }) end
  if command.name ~= "import" then
    return common.merged(command, { spelling.of(command.from), spelling.of(command.to) })
  end
  local lines <const> = {}
  for i, name in ipairs(values.sorted_keys(command.file)) do
    local entry <const> = command.file[name]
    lines[i] = json.encode {
      key = spelling.of(name), value = entry.value, flags = entry.flags, ttl_ms = entry.hours and entry.hours * HOUR_MS,
    } .. "\n"
    self:note("  file: %s %s", name, text_of(entry))
  end
  self.world.dir:write("keys.jsonl", table.concat(lines))
  return { name = "import", self.world.dir.path .. "/keys.jsonl", prefix = command.to, prune = true }
end

local function command_text(command)
  local words <const> = { command.name }
  for _, name in ipairs { "from", "to", "first", "last", "prefix", "overwrite", "prune", "partial", "atomic_steps" } do
    if command[name] then words[#words + 1] = name .. (command[name] == true and "" or "=" .. command[name]) end
  end
  return table.concat(words, " ")
end

-- ---- running a command ----

function Sequence:check_dry_run(call, job)
  local words <const>, diff <const>, wants_diff <const> = {}, {}, random.chance(50)
  local _, wait <const> = interruptions.start_in_process(self.world, self.world.addresses,
    common.merged(call, { dry_run = true, diff = wants_diff }), function(changes, its_values)
      for i = 1, #changes, 2 do words[spelling.bytes(changes[i + 1])] = changes[i] end
      for key, pair in pairs(its_values or {}) do diff[spelling.bytes(key)] = pair end
    end)
  local failure <const>, result <const> = wait()
  assert(not self:observe "dry run", "a dry run has written")
  if job.refusal then return assert.matches(REFUSALS[job.refusal], failure or "the dry run has succeeded") end
  assert(not failure, failure)
  for _, word in ipairs(call.name == "import" and { "added", "changed", "removed" } or {}) do
    for _, key in ipairs(result[word]) do words[spelling.bytes(key)] = word end
  end
  assert.same(model.report(self.state, job), words)
  local after <const> = model.state_after(self.state, job)
  for key, word in pairs(wants_diff and words or {}) do
    local expected <const> = { previous = (self.state[key] or {}).value, value = (after[key] or {}).value }
    if word ~= "kept" then assert.same(expected, diff[key]) end
  end
end

function Sequence:disturb(run)
  local event <const> = self:write_at_random(run.job.steps)
  if event then run.judge:other_wrote(event) end
end

function Sequence:judge_write(run, request)
  local event <const> = self:observe "command"
  if not event then return end
  event.is_of_consul, event.is_of_undo = request.target == "/v1/txn", run.job.undone ~= nil
  run.span = { first = run.span and run.span.first or event.index, last = event.index }
  run.judge:command_wrote(event)
end

-- Passes a request of the command on, and returns its response. One request of a run can get its fault.
function Sequence:pass(run, request)
  local is_write <const>, fault = interruptions.kind_of(request) == "write", ""
  assert(not (is_write and run.job.refusal), "a command that must refuse has sent a write")
  if run.fault and random.chance(is_write and 50 or 2) then
    fault, run.fault = run.fault, nil
    self:note("  fault at %s: %s", request.target, fault)
  end
  if is_write and run.has_writer and random.chance(50) then self:disturb(run) end
  local response = nil
  if fault:find "leader" then
    self:count "leader failure"
    response = self.world:forward_with_failure(request)
  elseif fault:find "late" then
    run.late = request
  elseif fault ~= "killed before" then
    response = request:forward()
  end
  if is_write then self:judge_write(run, request) end
  run.is_killed = fault:find "killed"
  return fault ~= "response lost" and response or nil
end

-- The gateway calls this in a task of its own, so an error is handed to the task of the sequence.
function Sequence:on_request(request)
  local run <const>, response = self.run, nil
  self.world:in_turn(function()
    if run.is_killed then return end
    local ok <const>, result <const> = pcall(self.pass, self, run, request)
    if ok then response = result else run.error, run.is_killed = result, true end
    if run.is_killed then run.kill() end
  end)
  return not run.is_killed and response or nil
end

function Sequence:count_success(command, run)
  if not run.span then return self:count "nothing to do" end
  self:count(command.name)
  self:count(run.judge.entries == 1 and "one entry" or "several entries")
  if command.prune then self:count "copy --prune" end
  if next(run.judge.touched) then self:count "success beside a writer" end
  if command.name ~= "undo" then return end
  if command.prefix then self:count "undo --prefix" end
  if next(run.job.kept) then self:count "undo --partial" end
  if run.job.undone[1].is_of_undo then self:count "undo of an undo" end
  for _, span in ipairs(self.spans) do
    if command.first < span.first and span.last <= command.last then return self:count "undo of several commands" end
  end
end

-- Runs a command, after its dry run. Returns whether it was interrupted.
function Sequence:execute(command)
  local world <const>, is_split <const> = self.world, #self.names < 10 and random.chance(50)
  plan.ATOMIC_STEPS_MAX = is_split and FEW_STEPS or ATOMIC_STEPS
  spool.BLOCK_BYTES, command.atomic_steps = is_split and FEW_BYTES or BLOCK_BYTES, plan.ATOMIC_STEPS_MAX
  self:note("%s", command_text(command))
  self:count "commands"
  local call <const>, job <const> = self:call_of(command), model.job(self.state, self.log, command)
  self:check_dry_run(call, job)
  if job.guards_copy then self:count "only copy kept" end

  local run <const> = {
    job = job, judge = judges.new(self.state, job), has_writer = random.chance(45),
    fault = random.chance(35) and random.pick(FAULTS) or nil,
  }
  self.run = run
  local kill <const>, wait <const> = interruptions.start_in_process(world, world.gateway.addresses, call)
  run.kill = kill
  local failure <const> = wait()
  task.sleep(1) -- lets the last requests of a killed command reach the gateway
  wait_until(function() return world.gateway.busy == 0 end)
  if run.error then error(run.error, 0) end
  if run.late then
    self:disturb(run)
    run.late:forward(world.addresses[world.leader])
    self:judge_write(run, run.late)
  end
  assert(not self:observe "unknown", "the state has changed without a write")

  if run.is_killed then
    self:count "kill"
  else
    self:note("  %s", failure or "done")
    run.judge:ended(failure)
    if job.refusal then
      assert.matches(REFUSALS[job.refusal], failure)
      self:count "refusal"
      self:count("refusal: " .. job.refusal)
    elseif failure then
      self:count "conflict"
    else
      self:count_success(command, run)
    end
  end
  self.spans[#self.spans + 1] = run.span
  return run.is_killed or failure and not job.refusal
end

-- Runs two moves, of which one writes the sources of the other. Returns the undo of both.
function Sequence:play_chain()
  local spans <const>, folders <const> = #self.spans, { table.unpack(FOLDERS) }
  local middle <const> = self.root .. table.remove(folders, random.int(1, #folders))
  local one <const>, other <const> = self.root .. random.pick(folders), self.root .. random.pick(folders)
  local moves <const> = { { from = one, to = middle }, { from = middle, to = other } }
  if random.chance(50) then moves[1], moves[2] = moves[2], moves[1] end
  for _, move in ipairs(moves) do
    self:execute(common.merged(move, { name = "move", prefix = true, overwrite = true }))
  end
  if #self.spans == spans then return nil end
  return common.merged(self:random_undo(), { first = self.spans[spans + 1].first, last = self.spans[#self.spans].last })
end

function Sequence:play(commands)
  for _ = 1, 8 do
    local keys <const> = {}
    for i = 1, random.int(1, #self.names // 2) do keys[i] = self:random_key() end
    self:write(keys, 0)
  end
  local command = nil
  for _ = 1, commands do
    if not command and random.chance(12) then command = self:play_chain() end
    while random.chance(30) do self:write_at_random() end
    command = command or self:random_command()
    if not (self:execute(command) and random.chance(60)) then command = nil end
  end
end

--- Runs one sequence. Raises an error with its transcript if a command differs from the model.
-- @param world see spec.support.interruptions
-- @tparam table size the number of `commands`, and that of the `names` in a folder
-- @tparam table counts outcome -> how often it has occurred; the sequence adds its own outcomes
function M.run(world, size, counts)
  world.trials = world.trials + 1
  local self <const> = setmetatable({
    world = world, counts = counts, root = ("s%d/"):format(world.trials), mix = random.pick(MIXES), names = {},
    state = {}, log = {}, index = world:index(), values = 0, transcript = {},
    spans = {}, -- the first and the last index of each command that has written
    granted = assert(assert(world.client:grant_lease(10 * HOUR_MS)).lease),
  }, Sequence)
  for i = 1, size.names do self.names[i] = "k" .. i end
  if random.chance(25) then self.names[1] = "k\xff" end
  world.current = self
  local ok <const>, why <const> = pcall(self.play, self, size.commands)
  if not ok then error(("%s\n%s"):format(table.concat(self.transcript, "\n"), why), 0) end
end

return M
