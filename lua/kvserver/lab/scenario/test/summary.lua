--- The texts with which `kvserver --test` ends: the failures, and how far the search has come.
local data = require "kvserver.scenario.test.data"
local groups = require "kvserver.scenario.test.groups"
local plan = require "kvserver.scenario.test.plan"
local specs = require "kvserver.scenario.test.spec"

local M = {}

-- Why a finding is unconfirmed, by its field `alone`.
local DOUBTS <const> = {
  passed = "the same run passed when it ran alone, so the failure depends on timing, or on something that the runs "
    .. "share; try --jobs 1",
  different = "the same run failed in another way when it ran alone",
}
local NOT_REPEATED <const> = "there was no time to repeat this run of %.1f s, so the cause can also be a busy machine; "
  .. "run it again to be sure"

--- What is said about a run that has passed although it has lost an update.
M.UNNOTICED_LOSS = "  a write without fencing overwrote the update of the lock's next holder, and no check noticed it"

--- What is said about a run that has ended with the kill of its program.
M.UNCHECKED_KILL = "  your program was killed, and nothing checked the result; add --retry or --check"

--- What is said if the comparison of the data fails, or is impossible.
M.WITHOUT_DATA = "  if the data may differ, replace the default --same-data with a --check of what must hold, or pass "
  .. "--no-same-data"

--- Returns a number with its noun, such as "2 faults".
-- @tparam integer count
-- @tparam string noun in the singular
-- @treturn string
function M.counted(count, noun)
  return ("%d %s%s"):format(count, noun, count == 1 and "" or "s")
end

local counted <const> = M.counted

--- Returns what is said about a run whose restart time was guessed.
-- @tparam table guess the field of a result of kvserver.scenario.test.run
-- @treturn string
function M.guess(guess)
  return ("%s had a TTL, so the verdict can depend on the restart time, which was guessed (%.0fs); state the real one "
    .. "with --restart-after"):format(data.shown_key(guess.key), guess.ms / 1000)
end

--- Returns the text for a failed run.
-- @tparam table result of kvserver.scenario.test.run
-- @tparam[opt] {string,...} remarks
-- @treturn string
function M.failure(result, remarks)
  local lines <const> = { "FAIL: " .. result.why:gsub("\n", "\n  "), table.unpack(remarks or {}) }
  if result.guess then lines[#lines + 1] = M.guess(result.guess) end
  lines[#lines + 1] = "run again: " .. result.replay
  lines[#lines + 1] = "report: " .. result.kept .. "/report.html"
  local text <const> = table.concat(lines, "\n  ")
  return (result.ending or {}).kind == "data" and text .. "\n" .. M.WITHOUT_DATA or text
end

local function covered_requests(search)
  local count = 0
  for _ in pairs(search.covered) do count = count + 1 end
  return ("at %d of %s"):format(count, counted(search.requests_count, "request"))
end

--- Returns how much of its plan a search has done.
-- @tparam table search of kvserver.scenario.test.search
-- @treturn string such as "3 of 31 faults, at 2 of 4 requests"
function M.coverage(search)
  return ("%d of %s, %s"):format(search.tried - search.unreached, counted(#search.trials, "fault"),
    covered_requests(search))
end

--- Returns what a run without a fault that has passed leaves in doubt.
-- @tparam table result of kvserver.scenario.test.run
-- @treturn string the end of its verdict, or ""
function M.caveat(result)
  local code <const> = (result.ending or {}).code or 0
  if code ~= 0 then return (", but it exited with %d, which only your options make a pass"):format(code) end
  if not result.requests[1] then return ", but it sent no request" end
  return plan.is_any_served(result.requests) and "" or ", but the cluster refused or redirected every request"
end

local function remarks_of(search, finding)
  local remarks <const> = {}
  if finding.result == search.results[1] then
    remarks[1] = "this was the run without faults"
  elseif finding.result.has_fault == false then
    remarks[1] = "no fault had happened in this run, and the first run passed; so your program fails by chance, or "
      .. "depends on something that the runs share, such as a file or a port"
  end
  local doubt <const> = DOUBTS[finding.alone]
    or not finding.alone and not remarks[1] and NOT_REPEATED:format(finding.result.wall_ms / 1000)
  if doubt then remarks[#remarks + 1] = "unconfirmed: " .. doubt end
  return remarks
end

-- Returns which options get past a failure that can be an honest error; nil for any other failure.
local function hint_of(options, result)
  local ending <const> = result.ending or {}
  if ending.kind ~= "exit" or not result.has_fault or groups.is_crash(result) or ending.tests then return nil end
  return ("if exit code %d is an honest error, go on with --allow-exit %d, --retry or --check CMD%s"):format(
    ending.code, ending.code, options.keep_going and "" or "; --keep-going tries all faults")
end

-- A check that does not look at the exit code must not hide a crash.
local function accepted_crashes_of(search)
  local names <const> = {}
  for _, result in ipairs(search.options.check and search.results or {}) do
    if result.verdict == "pass" and groups.is_crash(result) then names[#names + 1] = result.name end
  end
  return names[1] and ("  --check passed %s that ended with a crash or a signal, such as %s"):format(
    counted(#names, "run"), names[1])
end

-- Without a check or a retry, nothing looks at the state that an honest error leaves.
local function unchecked_errors_of(search)
  local count = 0
  for i = 2, (search.options.check or search.options.retry) and 0 or #search.results do
    if search.results[i].verdict == "pass" and (search.results[i].ending or {}).is_allowed then count = count + 1 end
  end
  return count > 0 and ("  %s ended with an error that --allow-exit accepts, and nothing checked the result; "
    .. "add --check or --retry"):format(counted(count, "run")) or nil
end

local function kills_of(search)
  if not search.kills then return nil end
  if not search.kills[1] then return "  --kill had no effect: your program sent no write; daemons are not killed" end
  local count = 0
  for _, trial in ipairs(search.kills) do
    if trial.result and trial.result.verdict == "pass" then count = count + 1 end
  end
  if count < #search.kills then return ("  only %d of %d kills were tried"):format(count, #search.kills) end
  return ("  all %d kills were tried, one before and one after each write"):format(count)
end

local function unchecked_kills_of(search)
  local options <const> = search.options
  if not (search.kills or {})[1] or options.check then return nil end
  return ("  only exit codes%s decided; to test more, such as the length of a TTL, add --check")
    :format(options.same_data and " and values" or "")
end

local function longest_guess_of(search)
  local longest
  for _, trial in ipairs(search.trials) do
    local guess <const> = (trial.result or {}).guess
    if guess and (not longest or guess.ms > longest.ms) then longest = guess end
  end
  return longest and "  " .. M.guess(longest)
end

local function unnoticed_loss_of(search)
  for _, result in ipairs(search.results) do
    if result.verdict == "pass" and result.has_lost_update then return M.UNNOTICED_LOSS .. ": " .. result.replay end
  end
end

-- Lists each difference once, with the first fault that has caused it.
local function other_data_of(search)
  local list <const>, is_listed <const> = {}, {}
  for _, run in ipairs(search.other_data) do
    for _, one in ipairs(run.differences) do
      if not is_listed[one.text] then
        list[#list + 1] = { text = ("%s (%s)"):format(one.text, specs.text(run.fault)) }
      end
      is_listed[one.text] = true
    end
  end
  return list[1] and ("  %s passed, but left other data; with --same-data, such a run fails\n    %s"):format(
    counted(#search.other_data, "run"), table.concat(data.lines(list), "\n    "))
end

local function left_out_of(search)
  local is_wanted <const> = (search.options.same_data or search.other_data[1]) and search.baseline.expected
  local list <const> = is_wanted and search.baseline:left_out() or {}
  return list[1] and "  not compared, because they differ even without faults: " .. table.concat(data.lines(list), ", ")
end

local function verdict_of(search, has_failed, wall_ms)
  local stop <const> = search.error and "ABORTED" or search.is_interrupted and "INTERRUPTED"
  if not search.requests_count then return stop and stop .. " in the run without faults" or nil end
  local doubt <const>, time <const> = search:doubt(), ("in %.1f s"):format(wall_ms / 1000)
  if not search.trials[1] then return "UNDECIDED: " .. doubt end
  local start <const> = stop and stop .. ": " or has_failed and "" or doubt and ("UNDECIDED: %s; "):format(doubt)
  local untried <const>, code <const> = #search.trials - search.survived, (search.results[1].ending or {}).code or 0
  local hidden <const> = code ~= 0 and ("exits with %d even without faults, which your options accept"):format(code)
  if start then
    return ("%stried %s, %s%s"):format(start, M.coverage(search), time,
      has_failed and hidden and "; your program " .. hidden or "")
  end
  return ("PASS: your program survived %d of %s%s, %s, %s%s%s"):format(search.survived,
    counted(search.survived, "fault"), untried > 0 and " tried" or "", covered_requests(search), time,
    untried > 0 and ("; %d more %s not tried"):format(untried, untried == 1 and "was" or "were") or "",
    hidden and "; but it " .. hidden or "")
end

--- Returns the text with which a search ends.
-- @tparam table search of kvserver.scenario.test.search
-- @tparam table findings its findings
-- @tparam number wall_ms how long it has taken
-- @treturn string
function M.search(search, findings, wall_ms)
  local options <const>, lines <const>, failures_count, hint = search.options, {}, 0, nil
  local has_groups <const> = options.keep_going and search.requests_count and findings[1]
  local function add(line) lines[#lines + 1] = line end
  for i, finding in ipairs(findings) do
    if has_groups then
      add(("\ngroup %d of %d, %s: %s"):format(i, #findings, counted(finding.count, "run"), finding.title))
    end
    add(M.failure(finding.result, remarks_of(search, finding)))
    failures_count, hint = failures_count + finding.count, hint_of(options, finding.result) or hint
  end
  if has_groups then add(("\n%s failed, in %s"):format(counted(failures_count, "run"), counted(#findings, "group"))) end
  add(verdict_of(search, findings[1] ~= nil, wall_ms))
  add(accepted_crashes_of(search))
  add(other_data_of(search))
  add(left_out_of(search))
  if not findings[1] then
    add(not search:doubt() and unchecked_errors_of(search) or nil)
    add(kills_of(search))
    add(longest_guess_of(search))
    add(unchecked_kills_of(search))
    add(unnoticed_loss_of(search))
    for _, spot in ipairs(search.blind_spots) do add("  " .. spot) end
  end
  if search.unreached > 0 then
    add(("  %s did not happen, because the program sent other requests than without faults"):format(
      counted(search.unreached, "fault")))
  end
  if search.queue[1] and not search.is_interrupted and (options.keep_going or not findings[1]) then
    add(("  the time ran out with %s left; to try them, give a longer --for"):format(counted(#search.queue, "fault")))
  end
  add(hint and "  " .. hint)
  return table.concat(lines, "\n")
end

return M
