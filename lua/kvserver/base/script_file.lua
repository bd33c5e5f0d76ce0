--- Reads the Lua files that users give to the program: configuration files, scripts, scenarios and their modules.
-- Unlike `loadfile`, this module can limit their size, and provides their text, which is also searched and copied. It
-- also loads the admin scripts that are part of the program (lua/admin).
--
--     local chunk <const>, why, is_own = script_file.load("rolling_restart.lua")
local diagnostics = require "kvserver.base.diagnostics"
local environment = require "kvserver.environment"
local EXIT = require "kvserver.base.exit_codes"
local mistake = require "kvserver.base.mistake"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local LUA_FILE_SEARCHER <const> = 3 -- in package.searchers, after package.preload and the embedded modules
local EMBEDDED_SEARCHER <const> = 2

local folders = {} -- the folders of the script, in which `require` searches before it uses package.path
local script -- the real path of the script
local found_beside = {} -- the names of the modules that were found in `folders`

-- Lua also ends a line at a CR, so code that searches the text must see the same lines. CRCRLF would count twice.
local function plain(text)
  return (text:gsub("^\u{feff}", ""):gsub("\r\r\n", "\n"):gsub("\r\n?", "\n"))
end

--- Reads a Lua file, which can be a pipe.
-- @tparam ?string path nil: standard input
-- @tparam[opt] integer bytes_max the function reads no more than this, and fails if the file is longer
-- @treturn ?string the text, without a byte order mark, and with "\n" as line end; nil after an error
-- @treturn ?string the error message, which begins with the path
-- @treturn ?string the step that failed: "open", "read", "size" or "kind"
function M.read(path, bytes_max)
  local name <const> = path or "stdin"
  local opened, why = nil, nil
  if path then opened, why = io.open(path, "rb") end
  local file <close> = opened
  if why then return nil, why, "open" end
  local text, failure = (file or io.stdin):read(bytes_max and bytes_max + 1 or "a")
  if failure then return nil, ("%s: %s"):format(name, failure), "read" end
  text = text or "" -- the file is empty
  if bytes_max and #text > bytes_max then
    return nil, ("%s: expected a file of up to %d bytes"):format(name, bytes_max), "size"
  end
  local code <const> = M.without_shebang(text)
  if code:find "^\27Lua" then return code end
  text = plain(text)
  if texts.is_text(text) then return text end
  -- Lua allows any bytes in strings and comments, so only a file that does not compile is refused.
  local chunk <const>, problem = load(M.without_shebang(text), "=")
  if chunk then return text end
  return nil, ("%s%s; the file is not UTF-8 text"):format(name, problem), "kind"
end

--- Empties a first line that begins with #, such as `#!/usr/bin/kvserver`. `load` would refuse this line.
-- @tparam string text
-- @treturn string
function M.without_shebang(text)
  local after <const> = text:match "^#[^\n]*\n()\27Lua" or text:match "^#[^\n]*()"
  return after and text:sub(after) or text
end

--- Treats the lines of standard input like those of a Lua file. Ends the program if the input is not UTF-8 text.
-- @tparam function next_line returns the next line without its "\n"; nil at the end
-- @treturn function does the same for the cleaned lines
function M.input_lines(next_line)
  local is_first = true
  return function()
    local line = next_line()
    if not line then return nil end
    line = line:gsub("%f[\r]\r+$", "")
    if not is_first then return line end
    is_first = false
    if line:find("\0", 1, true) or line == "\xFF\xFE" then -- the latter is an empty line in UTF-16
      diagnostics.error "kvserver: stdin: not UTF-8 text"
      os.exit(EXIT.FAILED, true)
    end
    return (plain(line):gsub("^#![^\n]*", "")) -- `#list` is a statement of the console
  end
end

-- Takes the results of M.read, followed by the arguments of `loadfile`, and returns the results of `loadfile`.
local function load_text(text, why, step, path, mode, ...)
  if step == "kind" then return nil, why end
  if not text then return nil, ("cannot %s %s"):format(step, why) end
  return load(M.without_shebang(text), path and "@" .. path or "=stdin", mode or "bt", ...)
end

local function load_file(path, mode, ...)
  local text <const>, why, step = M.read(path)
  return load_text(text, why, step, path, mode, ...)
end

local function do_file(path)
  local chunk <const>, why = load_file(path)
  if not chunk then error(why, 0) end
  return chunk()
end

-- Returns whether the caller of `require` is a module of the program. Such a module may try to load an optional
-- library, and must not get a file of the user that happens to have the same name.
local function is_required_by_program()
  for level = 4, math.maxinteger do -- above this function are `search_beside` and `search_file`
    local frame <const> = debug.getinfo(level, "S")
    if not frame then return false end
    if frame.what ~= "C" then
      local path <const> = frame.source:match "^@lua/(.*)%.lua$" -- a file of the user can have such a path, too
      if not path then return false end
      local name <const> = path:gsub("^kvserver/lab/", "kvserver/"):gsub("/", ".")
      return type(package.searchers[EMBEDDED_SEARCHER](name)) == "function"
    end
  end
end

-- Works like package.searchpath in some folders, whose names can contain "?" and ";".
local function search_beside(name, searched)
  local tried <const> = {}
  for _, folder in ipairs(is_required_by_program() and {} or searched) do
    for _, ending in ipairs { ".lua", "/init.lua" } do
      local path <const> = folder .. "/" .. name:gsub("%.", "/") .. ending
      local real <const> = uv.fs_realpath(path)
      if real and real ~= script then
        found_beside[#found_beside + 1] = name
        return path
      end
      if not real then tried[#tried + 1] = ("no file '%s'\n\t"):format(path) end
    end
  end
  return nil, table.concat(tried)
end

-- A scenario also needs its modules if another file runs it with `dofile`, as a shrunk.lua does.
local function folders_of_callers()
  local list <const> = {}
  for _, frame in ipairs(mistake.trace()) do list[#list + 1] = frame.path and frame.path:match "^(.*)/" end
  return list
end

--- If set, a function that gets the name and the path of each module that `require` loads from a file.
M.on_module = nil

local function search_file(name)
  local path, tried_beside = search_beside(name, folders)
  local tried
  if not path then path, tried = package.searchpath(name, package.path) end
  path = path or search_beside(name, folders_of_callers())
  if not path then return tried_beside .. tried end
  local chunk <const>, why = load_file(path)
  if not chunk then error(("error loading module '%s' from file '%s':\n\t%s"):format(name, path, why), 0) end
  if M.on_module then M.on_module(name, path) end
  return chunk, path
end

--- Makes `require`, `dofile` and `loadfile` read their files with this module. Lua's own reader silently skips a
-- whole file that begins with #! and whose lines end with CR.
function M.install()
  _G.loadfile, _G.dofile, package.searchers[LUA_FILE_SEARCHER] = load_file, do_file, search_file
end

--- Makes `require` find the modules beside a script. If the script is a symbolic link, the folder of its target is
-- searched first. The modules of the program take precedence.
-- @tparam string path the script; a pipe has no modules
function M.search_beside(path)
  local status <const> = uv.fs_stat(path)
  script, folders = status and status.type == "file" and uv.fs_realpath(path), {}
  if not script then return end
  folders[1] = script:match "^(.*)/"
  local of_link <const> = uv.fs_realpath(path:match "^.*/" or ".")
  if of_link ~= folders[1] then folders[2] = of_link end
end

--- Makes `require` load the modules beside the script again, so that a new run does not see their old variables.
function M.forget_modules()
  for _, name in ipairs(found_beside) do package.loaded[name] = nil end
  found_beside = {}
end

--- The text of the script if it has come from a pipe. A child process cannot read this again, so it reads a copy from
-- the file that the variable COPY_VARIABLE names.
M.piped_text, M.COPY_VARIABLE = nil, "KVSERVER_SCRIPT_COPY"

local function load_script(path, globals)
  local copy <const> = environment.get(M.COPY_VARIABLE)
  uv.os_unsetenv(M.COPY_VARIABLE) -- the script can start another one
  local text <const>, why, step = M.read(copy or path)
  local is_file <const> = path and not path:find "^/dev/" and (uv.fs_stat(path) or {}).type == "file"
  M.piped_text = not is_file and text or nil
  return load_text(text, why, step, path, "bt", globals)
end

--- Loads a script without running it, and calls `search_beside` for it.
-- @tparam string name the path of a file, or "-" for standard input. If the file does not exist, the admin script with
-- this name is loaded
-- @tparam[opt] table globals the global variables of the script
-- @treturn ?function the script; nil after an error
-- @treturn ?string the error message
-- @treturn ?boolean true if the script is part of the program
function M.load(name, globals)
  globals = globals or _G
  if name == "-" then return load_script(nil, globals) end
  local own <const> = not uv.fs_stat(name) and package.searchers[EMBEDDED_SEARCHER]("admin." .. name:gsub("%.lua$", ""))
  if type(own) ~= "function" then
    M.search_beside(name)
    return load_script(name, globals)
  end
  debug.setupvalue(own, 1, globals)
  return own, nil, true
end

return M
