--- Applies the command line to a script before the runner can read it: to the top level of a scenario file, and to the
-- clusters of a plain script. Such a script can have options of its own, so this module ignores the words that it does
-- not know.
--
--     command_line.begin("mine.lua", { "--seed", "7" })
--     command_line.seed   --> 7
local arguments = require "kvserver.base.arguments"
local environment = require "kvserver.environment"
local EXIT = require "kvserver.base.exit_codes"
local extras = require "kvserver.scenario.verbs.nemesis.extras"
local script_file = require "kvserver.base.script_file"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

--- The variable of the environment that marks a child of kvserver.scenario.run.script_search.
M.SEARCH_VARIABLE = "KVSERVER_SEARCHED_SCRIPT"

--- The variable of the environment that marks a child of kvserver.scenario.run.busted_search.
M.JOB_VARIABLE = "KVSERVER_SEARCHED_TEST"

local SEED_MAX <const> = 1 << 31

--- The seed of the script: that of --seed, or a random one. nil if no script runs.
M.seed = nil

--- Whether the command line has given `seed`.
M.has_seed = false

--- Whether a cluster of kv.cluster is undecided.
M.is_undecided = false

--- The arguments after the script, and whether its file declares scenarios.
M.words, M.has_scenarios = {}, false

--- The script, and the working directory at its start.
M.path, M.directory = nil, nil

local leave_file

--- Finds an option.
-- @tparam string name without dashes
-- @treturn ?string its value; "" if it is the last word
-- @treturn ?integer the position of its first word
-- @treturn ?integer that of its last word
function M.find(name)
  for i, word in ipairs(M.words) do
    if word == "--" .. name then return M.words[i + 1] or "", i, i + 1 end
    if word:sub(1, #name + 3) == ("--%s="):format(name) then return word:sub(#name + 4), i, i end
  end
end

local function declares_scenarios(path)
  local text <const> = (uv.fs_stat(path) or {}).type == "file" and script_file.read(path) or ""
  return text:find "%.scenario%s*%(" or text:find "%.with_faults%s*%("
end

--- Chooses the seed before a script runs, so that this seed also decides the random choices outside the scenarios.
-- @tparam string path the script
-- @tparam {string,...} given the arguments after it
function M.begin(path, given)
  M.path, M.directory, M.words, M.has_scenarios = path, uv.cwd(), given, declares_scenarios(path)
  local seed <const> = math.tointeger(tonumber((M.find "seed"))) or arguments.process_seed
  local is_virtual <const> = (M.find "world" or "sim") == "sim" and not M.find "server"
  M.seed, M.has_seed = seed or math.random(SEED_MAX), seed ~= nil
  if is_virtual and not seed then M.seed = extras.plain_seed(M.seed) end
  math.randomseed(M.seed)
  if not M.has_scenarios then return end
  leave_file = require("kvserver.scenario.run.sandbox").enter_file(is_virtual)
end

--- Ends the top level of the script.
function M.finish()
  if leave_file then leave_file() end
  leave_file = nil
end

--- Returns whether an undecided result is an error. Ends the program if the options or KVSERVER_STRICT are invalid.
-- @tparam ?boolean strict the value of --strict
-- @tparam ?boolean no_strict that of --no-strict
-- @treturn boolean
function M.is_strict(strict, no_strict)
  if strict and no_strict then arguments.fail("--strict and --no-strict: expected only one of them", "") end
  if no_strict then return false end
  if strict ~= nil then return strict end
  local text <const> = environment.get "KVSERVER_STRICT" or "1"
  if text ~= "0" and text ~= "1" then arguments.fail("KVSERVER_STRICT: expected 0 or 1, got " .. text, "") end
  return text == "1"
end

local function find_switch(name)
  local text <const>, first <const> = M.find(name)
  if not text then return nil end
  return M.words[first] == "--" .. name or types.boolean(text)
end

--- Returns the exit code for a cluster of kv.cluster that is undecided, unless the run is not strict.
-- @treturn ?integer
function M.exit_code()
  return M.is_undecided and M.is_strict(find_switch "strict", find_switch "no-strict") and EXIT.UNDECIDED or nil
end

return M
