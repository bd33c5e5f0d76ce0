--- Writes the reports of scenarios. Each run has a folder SCENARIO-WORLD-SEED in the folder that `--report` names, with
-- these files:
--
--   verdict.json     the result of the run
--   account.txt      the printed lines of the run
--   history.jsonl    the operations of the clients (kvserver.scenario.history)
--   trace.jsonl      the recording of the run (src/manual/reference/recording.md)
--   report.html      a page that shows the recording
--   n1.log, ...      the logs of the nodes (not in inproc)
--   n1/, ...         the data directories of the nodes (not in sim, and not for a kv.cluster)
--
-- With `--script FOLDER`, the name begins with that of the file, because two files can have scenarios of one name.
-- The link `latest` refers to the folder of the last run. Without `--report`, a run uses a folder in TMPDIR.
-- This folder is kept only if the scenario fails or is undecided.
local files = require "kvserver.base.files"
local histories = require "kvserver.scenario.history"
local json = require "kvserver.json"
local mistake = require "kvserver.base.mistake"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"
local ui = require "kvserver.ui"
local uv = require "luv"
local verdict = require "kvserver.scenario.run.verdict"

local M = {}

local SLUG_MAX <const> = 60
local LINES_SHOWN <const> = 12
local needs_report <const> = { fail = true, undecided = true } -- verdicts that get a report even without --report

local function slug(name)
  return (name:lower():gsub("[^%w]+", "-"):gsub("^-", ""):gsub("-$", ""):sub(1, SLUG_MAX))
end

local function make_directory(path)
  local ok, why = files.make_directory(path)
  if not ok then mistake.raise("--report: " .. why) end
end

local function link_latest(parent, name)
  local link <const> = parent .. "/latest"
  local status <const> = uv.fs_lstat(link)
  if status and status.type == "link" then uv.fs_unlink(link) end
  if not status or status.type == "link" then uv.fs_symlink(name, link) end
end

local Folder = {}

function Folder:__close()
  if self.temporary and not self.is_settled then files.remove_tree(self.path) end
end

--- Creates an empty folder for a run. The runs of a campaign need a folder only with `--report`, or if
-- `options.is_repeated` is true.
-- @treturn ?table a `<close>` value with `path` and `temporary`; nil if the run needs no folder
function M.open(options, scenario, seed)
  if not options.report then
    if options.worker and not options.is_repeated then return nil end
    return setmetatable({ path = files.make_temporary "scenario", temporary = true }, Folder)
  end
  local file <const> = options.results and slug(options.file:match "([^/]*)%.lua$") .. "-" or ""
  local name <const> = ("%s%s-%s-%d"):format(file, slug(scenario.name), options.world, seed)
  local path <const> = options.report .. "/" .. name
  make_directory(options.report)
  local is_removed <const>, why <const> = files.remove_tree(path)
  if not is_removed then mistake.raise(("cannot replace the report %s: %s"):format(path, files.reason(why))) end
  make_directory(path)
  link_latest(options.report, name)
  return setmetatable({ path = assert(uv.fs_realpath(path)) }, Folder)
end

local function write_file(path, text)
  local ok <const>, why <const> = pcall(files.write, path, text)
  if not ok then mistake.raise("cannot write a report: " .. why) end
end

local function write_lines(path, lines)
  write_file(path, #lines > 0 and table.concat(lines, "\n") .. "\n" or "")
end

-- Returns the lines of history.jsonl. The operations of the simulator's own load get the ids after those of the
-- scenario's clients.
local function history_lines(history, world)
  local ops <const>, places <const> = {}, {}
  for i, op in ipairs(history) do ops[i] = histories.fields(op) end
  for line in (world and world.inner and world.inner:recorded_operations() or ""):gmatch "[^\n]+" do
    local op <const> = assert(json.decode(line))
    local place <const> = places[op.id] or #ops + 1 -- a later line replaces an earlier one
    places[op.id], ops[place] = place, op
    op.id, op.attempts = place, json.array(op.attempts)
  end
  table.sort(ops, function(a, b) return a.called < b.called or a.called == b.called and a.id < b.id end)
  local lines <const> = {}
  for i, op in ipairs(ops) do lines[i] = json.encode(op) end
  return lines
end

-- Merges a module of src/ui/ and all its imports into a single module. This works because no two of these files declare
-- the same name at the top level.
local function bundle(name, seen)
  if seen[name] then return "" end
  seen[name] = true
  local imported = {}
  local text <const> = ui.read(name):gsub('import [^;]- from "%./([%w_.]+)";\n', function(other)
    imported[#imported + 1] = bundle(other, seen)
    return ""
  end)
  return table.concat(imported) .. text:gsub("\nexport ", "\n")
end

-- Returns a self-contained HTML page that shows a recording.
local function page(recording)
  local text <const> = ui.read("report.html"):gsub('<link rel="stylesheet" href="([%w_.]+)">', function(name)
    return "<style>\n" .. ui.read(name) .. "</style>"
  end):gsub('<script type="module" src="([%w_.]+)">', function(name)
    return '<script type="module">\n' .. bundle(name, {})
  end)
  local before <const>, after <const> = text:match '^(.*id="recording">)(.*)$'
  return before .. types.base64_encode(ui.compress(recording)) .. after
end

--- Formats a line of output, with its time in seconds as a prefix.
function M.line_text(line)
  return ("%10.3f  %s"):format(line.at / 1000, line.text)
end

--- Describes the end of a run.
-- @tparam table run `lines` (its output), and optionally `kept` (the folder of its report) and `replay`
-- @treturn string the last lines of the output, the path of the report, and the command that repeats the run
function M.ending(run)
  local first <const>, text <const> = math.max(1, #run.lines - LINES_SHOWN + 1), {}
  if first > 1 then text[1] = ("\n  (%d earlier lines)"):format(first - 1) end
  for i = first, #run.lines do text[#text + 1] = "\n" .. M.line_text(run.lines[i]) end
  if run.kept then text[#text + 1] = ("\n  report: %s/report.html"):format(run.kept) end
  if run.replay then text[#text + 1] = "\n  run again: " .. run.replay end
  return table.concat(text)
end

--- Lists the events of kv.sometimes that have not happened.
-- @tparam table happened the name of an event -> whether it happened, or with how many seeds
-- @treturn ?string nil if all have happened
function M.missing_events(happened)
  local names <const> = {}
  for name, count in pairs(happened) do
    if not count or count == 0 then names[#names + 1] = name end
  end
  table.sort(names)
  return names[1] and table.concat(names, "; ")
end

--- Writes the files of the report. Call this function before closing the world.
-- @tparam ?table folder the result of `open`
-- @tparam table result the result of the run (see kvserver.scenario.run.execution)
function M.write(folder, result)
  if not folder or folder.temporary and not needs_report[result.verdict] then return end
  write_lines(folder.path .. "/verdict.json", { json.encode {
    name = result.name, world = result.world, seed = result.seed, verdict = result.verdict, why = result.why,
    ms = result.ms, operations = result.operations, happened = result.happened, counts = result.counts,
    gap_ms = result.gap_ms, replay = result.replay, caveats = result.caveats,
    rule = result.rule, file = result.file, line = result.line, source = result.source, callers = result.callers,
  } })
  local account = {}
  for i, line in ipairs(result.lines) do account[i] = M.line_text(line) end
  write_lines(folder.path .. "/account.txt", account)
  local world <const> = result.cluster and result.cluster.world
  write_lines(folder.path .. "/history.jsonl", history_lines(result.history, world))
  if not world then return end
  local recording <const> = world:recording()
  write_file(folder.path .. "/trace.jsonl", recording)
  write_file(folder.path .. "/report.html", page(recording))
  for _, id in ipairs(world:can "log" and world.ids or {}) do
    local path <const> = ("%s/%s.log"):format(folder.path, id)
    if not files.stat(path) then write_file(path, world:log(id)) end -- a process may log directly to this file
  end
end

--- Removes a temporary folder if the scenario passed or was skipped. Call this function after closing the world.
function M.close(folder, result)
  if not folder then return end
  folder.is_settled = true
  if folder.temporary and not needs_report[result.verdict] then
    files.remove_tree(folder.path)
  else
    result.kept = folder.path
  end
end

local ESCAPES <const> = { ["<"] = "&lt;", [">"] = "&gt;", ["&"] = "&amp;", ['"'] = "&quot;" }

-- XML 1.0 allows only UTF-8, and even as references neither most control characters nor U+FFFE and U+FFFF.
local function escape(text)
  local allowed <const> = texts.terminal(tostring(text), true):gsub("\xef\xbf[\xbe\xbf]", function(character)
    return ("\\u{%x}"):format(utf8.codepoint(character))
  end)
  return (allowed:gsub('[<>&"]', ESCAPES))
end

-- Returns the element that marks a test case, or nil. A result that makes the exit code nonzero is a failure.
local function tag_of(result, options)
  if result.verdict == "pass" then return nil end
  local is_error <const> = result.is_required or result.verdict == "undecided" and not options.no_strict
  return (result.verdict == "fail" or is_error) and "failure" or "skipped"
end

local function test_case(result, options)
  local open <const> = ('  <testcase classname="%s" name="%s (%s)" time="%s"'):format(
    escape(result.path or options.file), escape(result.name), escape(result.world),
    texts.neutral((result.wall_ms or 0) / 1000, "%.3f"))
  local tag <const> = tag_of(result, options)
  local children <const> = {}
  if tag then
    local text <const> = verdict.text(result) or ""
    local label <const> = result.verdict == "fail" and "" or result.verdict .. ": "
    local message <const> = tag == "failure" and label .. text:match "[^\n]*" or result.verdict
    children[1] = ('<%s message="%s">%s</%s>'):format(tag, escape(message), escape(text), tag)
  end
  if result.caveats then
    table.insert(children, ("<system-out>%s</system-out>"):format(escape(table.concat(result.caveats, "\n"))))
  end
  if not children[1] then return open .. "/>" end
  return ("%s>\n    %s\n  </testcase>"):format(open, table.concat(children, "\n    "))
end

--- Writes the verdicts as JUnit XML.
-- @tparam string path
-- @tparam table options `file`: the path of the file or folder; `no_strict`: an undecided result is only skipped
-- @tparam table results those of a folder have their file in `path`; one with `is_required` is never only skipped
function M.junit(path, options, results)
  local failures, skipped = 0, 0
  for _, result in ipairs(results) do
    local tag <const> = tag_of(result, options)
    if tag == "failure" then failures = failures + 1 end
    if tag == "skipped" then skipped = skipped + 1 end
  end
  local lines = {
    '<?xml version="1.0" encoding="UTF-8"?>',
    ('<testsuite name="%s" tests="%d" failures="%d" skipped="%d">'):format(escape(options.file), #results, failures,
      skipped),
  }
  for _, result in ipairs(results) do lines[#lines + 1] = test_case(result, options) end
  lines[#lines + 1] = "</testsuite>"
  write_lines(path, lines)
end

--- Prints the notes of a test on standard error.
-- @tparam table result `name` and `warnings` (a list, or nil)
function M.warn(result)
  for _, text in ipairs(result.warnings or {}) do
    io.stderr:write(texts.terminal(("%s: note: %s"):format(result.name, text)), "\n")
  end
end

return M
