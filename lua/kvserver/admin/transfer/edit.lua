--- The admin command kv.edit: lets the user change a value in an editor.
--
--     edit.run(node, "config/app.toml")   --> true
--
-- The write has the condition that the key is as it was read. The user's text is removed only after it is stored.
local arguments = require "kvserver.base.arguments"
local entries = require "kvserver.admin.transfer.entries"
local environment = require "kvserver.environment"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local plan = require "kvserver.admin.transfer.plan"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

local STDIN <const> = 0
local OWNER_ONLY <const> = tonumber("600", 8)
local NAME_BYTES_MAX <const> = 60
local AT_ONCE_NS <const> = 2e9 -- enough to open a window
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

-- Editors end the last line unasked, in the style of the other lines.
local function without_added_line_end(text, old)
  if old:sub(-1) == "\n" or text:sub(-1) ~= "\n" then return text end
  local has_added_cr <const> = text:sub(-2) == "\r\n" and text ~= old .. "\n"
  return text:sub(1, has_added_cr and -3 or -2)
end

-- Returns whether the value has changed.
local function edit(work, key, entry, editor, path)
  local old <const>, start_ns <const> = entry.value or "", uv.hrtime()
  run_editor(editor, path)
  local text <const> = without_added_line_end(read_text(path), old)
  if text == old and uv.hrtime() - start_ns < AT_ONCE_NS then
    arguments.warn("the editor has returned at once. If it has opened a window, kvctl does not get the text; make the "
      .. "editor wait, as in VISUAL='code --wait'")
  end
  if text == old then return false end
  local flags <const> = not entry.lease and entry.flags or nil
  work:step { { key = key, modified = entry.modified, value = text, lease = entry.lease, flags = flags } }
  work:finish {}
  return true
end

--- Edits a key. Raises an error if that fails; its message names the file with the user's text.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam string key its spelling
-- @treturn boolean whether the value has changed
function M.run(node, key)
  local is_key <const>, problem <const> = types.unspell_key(key)
  if not is_key then error("key: " .. problem, 0) end
  local work <close> = plan.open(node, "edit")
  local entry = { modified = 0 }
  entries.lookup(node, { key }, function(_, value, modified, details)
    entry = { value = value, modified = modified, lease = details.lease, flags = details.flags }
  end)
  work:check_right(key, entry.lease)
  local editor <const> = find_editor()
  local directory <const> = files.make_temporary "edit"
  local path <const> = ("%s/%s"):format(directory, file_name(key))
  local has_started, has_ended = false, false
  local _ <close> = setmetatable({}, { __close = function()
    if has_started and not has_ended then arguments.warn("the edited text is in " .. path) end -- after Ctrl-C
  end })
  local ok <const>, result <const> = pcall(function()
    files.write(path, entry.value or "")
    files.check(path, uv.fs_chmod(path, OWNER_ONLY))
    has_started = true
    return edit(work, key, entry, editor, path)
  end)
  has_ended = true
  if not ok and has_started and files.stat(path) then
    error(errors.failure(errors.kind_of(result), ("%s; the edited text is in %s"):format(result, path)))
  end
  files.remove_tree(directory)
  if not ok then error(result, 0) end
  return result
end

return M
