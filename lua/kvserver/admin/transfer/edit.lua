--- The admin command kv.edit: lets the user change a value in an editor.
--
--     edit.run(node, "config/app.toml")   --> true
--
-- The write has the condition that the key is as it was read. The user's text is removed only after it is stored.
local environment = require "kvserver.environment"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local link = require "kvserver.admin.transfer.link"
local lookup = require "kvserver.admin.transfer.lookup"
local plan = require "kvserver.admin.transfer.plan"
local rights = require "kvserver.admin.transfer.rights"
local spelling = require "kvserver.base.spelling"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local STDIN <const> = 0
local OWNER_ONLY <const> = tonumber("600", 8)
local NAME_BYTES_MAX <const> = 60
local VALUE_BYTES_MAX <const> = 1 << 24 -- no node accepts a larger value

local function find_editor()
  local editor <const> = environment.get "VISUAL" or environment.get "EDITOR"
  if editor then return editor end
  if uv.guess_handle(STDIN) == "tty" then return "vi" end
  error("expected an editor in VISUAL or EDITOR, or a terminal for vi", 0)
end

-- The end of the key lets the editor recognize the syntax.
local function file_name(key)
  local ending <const> = key:sub(-NAME_BYTES_MAX):match "[%w_][%w_.-]*$"
  return ending or "value"
end

local function read_text(path)
  local file <close> = files.check(path, io.open(path, "rb"))
  local text <const> = files.read(file, path, VALUE_BYTES_MAX + 1) or ""
  if #text > VALUE_BYTES_MAX then error("expected a value of at most 16 MiB", 0) end
  return text
end

-- The shell splits the variable, which can have options, as in "code --wait".
local function run_editor(editor, path)
  local ok <const>, how <const>, code <const> = os.execute(("%s %s"):format(editor, texts.shell_word(path)))
  task.yield() -- updates the clock of the loop, from which the timeout of the next request counts
  if ok then return end
  error(("the editor %s, so nothing was written"):format(
    how == "signal" and "was ended by signal " .. code or "has exited with " .. code), 0)
end

local function write(to, key, entry, value)
  local steps <close> = plan.open(to)
  local flags <const> = not entry.lease and entry.flags or nil
  steps:lane(flags and "consul" or "native"):step {
    { key = key, modified = entry.modified, value = value, lease = entry.lease, flags = flags },
  }
  if steps:send { on_changes = function() end, on_conflict = function() end } == 0 then return end
  errors.raise("condition_failed", spelling.quote(key) .. " has changed meanwhile, so nothing was written")
end

-- Returns whether the value has changed.
local function edit(to, key, entry, editor, path)
  local old <const> = entry.value or ""
  run_editor(editor, path)
  local text = read_text(path)
  if old:sub(-1) ~= "\n" and text:sub(-1) == "\n" then text = text:sub(1, -2) end -- editors add it unasked
  if text == old then return false end
  write(to, key, entry, text)
  return true
end

--- Edits a key. Raises an error if that fails; its message names the file with the user's text.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @tparam string key its spelling
-- @treturn boolean whether the value has changed
function M.run(node, key)
  local editor <const> = find_editor()
  local to <close> = link.open(node)
  local entry <const> = lookup.one(to, key)
  if not rights.of(node)(spelling.bytes(key)) then
    errors.raise("forbidden", "forbidden: the token may not write the key " .. spelling.quote(key))
  end
  local directory <const> = files.make_temporary "edit"
  local path <const> = ("%s/%s"):format(directory, file_name(key))
  local has_started = false
  local ok <const>, result <const> = pcall(function()
    files.write(path, entry.value or "")
    files.check(path, uv.fs_chmod(path, OWNER_ONLY))
    has_started = true
    return edit(to, key, entry, editor, path)
  end)
  if not ok and has_started and files.stat(path) then
    error(errors.failure(errors.kind_of(result), ("%s; the edited text is in %s"):format(result, path)))
  end
  files.remove_tree(directory)
  if not ok then error(result, 0) end
  return result
end

return M
