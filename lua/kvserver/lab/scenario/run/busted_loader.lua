--- Extends busted's loader of test files, so that a scenario file works as it does with `kvserver --script`:
--
--   * A folder without specs stands for its scenario files.
--   * `require` finds the modules beside a file that declares scenarios, and `arg[0]` is the scenario file.
--   * An error gets the hint of kvserver.base.mistake, also before the first scenario or cluster of a file.
--   * A failed task makes its test an error (kvserver.scenario.run.busted_tasks).
--
-- The command line loads this module when a script requires busted's loader, which is before any spec runs.
local busted_tasks = require "kvserver.scenario.run.busted_tasks"
local command_line = require "kvserver.scenario.run.command_line"
local environment = require "kvserver.environment"
local mistake = require "kvserver.base.mistake"
local scenario_files = require "kvserver.scenario.run.scenario_files"
local script_file = require "kvserver.base.script_file"
local uv = require "luv"

local M = {}

--- Whether the command line of busted has the option --seed.
M.has_seed = false

--- Whether busted has drawn its seed, because neither the command line nor `.busted` has one.
M.has_random_seed = false

--- The path of the Lua script that has started busted; nil if this script is the spec itself.
M.script = nil

local function is_excluded(path, patterns)
  for _, pattern in ipairs(patterns) do
    if pattern ~= "" and path:match("[^/]*$"):find(pattern) then return true end
  end
  return false
end

local function follow_files(core)
  local own <const> = arg
  core.subscribe({ "file", "start" }, function(file)
    script_file.search_beside(scenario_files.has_declaration(file.name) and file.name or own[0])
    if not file.name:find "_spec[^/]*$" and scenario_files.is_scenario_file(file.name) then
      _G.arg = { [0] = file.name }
      for i, word in pairs(own) do
        if i < 0 then _G.arg[i] = word end
      end
    end
    return nil, true
  end, { priority = 1 })
  core.subscribe({ "file", "end" }, function()
    _G.arg = own
    return nil, true
  end, { priority = 1 })
end

local function add_hints(core)
  local rewrite <const> = core.rewriteMessage
  function core.rewriteMessage(element, why, trace)
    local message <const> = rewrite(element, why, trace)
    return mistake.with_hint(message, coroutine.running()) or message
  end
end

-- Only the function that runs the tests gets the options of `.busted`.
local function watch_options()
  local new_execute <const> = require "busted.execute"
  package.loaded["busted.execute"] = function(core)
    local execute <const> = new_execute(core)
    return function(runs, options)
      M.has_random_seed = not tonumber(options.seed)
      return execute(runs, options)
    end
  end
end

-- Prepares the searches. Returns the job if this process is a child of one.
local function prepare_search(core)
  for _, word in ipairs(arg) do M.has_seed = M.has_seed or word == "--seed" or word:find "^%-%-seed=" ~= nil end
  watch_options()
  return environment.get(command_line.JOB_VARIABLE) and require("kvserver.scenario.run.busted_search").serve(core)
end

--- Loads busted's module for a spec that calls busted.runner itself, and adds the searches.
-- @tparam string name the name of the module
-- @treturn function the value of the module
function M.load_standalone(name)
  local new_loader <const> = dofile(assert(package.searchpath(name, package.path)))
  return function(core)
    prepare_search(core)
    return new_loader(core)
  end
end

--- Loads busted's module, and extends it.
-- @tparam string name the name of the module
-- @treturn function the value of the module
function M.load(name)
  local new_loader <const> = dofile(assert(package.searchpath(name, package.path)))
  M.script = arg[0]
  return function(core, ...)
    local load_files <const>, load_file <const>, find_files <const> = new_loader(core, ...)
    follow_files(core)
    add_hints(core)
    busted_tasks.attach(core)
    local job <const> = prepare_search(core)
    return function(roots, patterns, options)
      if job then return load_files({ job.file }, patterns, options) end
      local all <const> = {}
      for _, root in ipairs(roots) do
        local is_folder <const> = (uv.fs_stat(root) or {}).type == "directory"
        local has_no_spec <const> = is_folder and not find_files({ root }, patterns, options)[1]
        all[#all + 1] = root
        for _, path in ipairs(has_no_spec and scenario_files.list(root) or {}) do
          if not is_excluded(path, options.excludes) then all[#all + 1] = path end
        end
      end
      return load_files(all, patterns, options)
    end, load_file, find_files
  end
end

return M
