--- Runs a program on a pseudo-terminal, types keys, and waits for its output.
--
--     local t <close> = terminal.start({ process.self(), "--console", "n1.data" }, { HOME = dir.path })
--     t:expect "leader> "
--     t:press "1 + 1\r"
--     t:expect "\n2\n"
local pty = require "native.pty"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 60000
local ROWS <const>, COLUMNS <const> = 24, 80
local ENV <const> = "/usr/bin/env"

local Terminal = {}
Terminal.__index = Terminal

-- Removes the escape sequences that move the cursor and set colours.
local function visible(text)
  return (text:gsub("\27%[[%d;?]*%a", ""):gsub("\27[78=>]", ""):gsub("\27%([A-Z]", ""):gsub("[\r\a]", ""))
end

--- Starts a program.
-- @tparam {string,...} arguments the path of the program, followed by its arguments
-- @tparam[opt] table env environment variables (name -> value) that the program gets in addition to those of this
-- process
-- @return the terminal, a `<close>` value; its field `raw` is the whole output of the program
function M.start(arguments, env)
  local all <const> = { ENV, "TERM=xterm-256color", "LC_ALL=C.UTF-8" }
  for name, value in pairs(env or {}) do all[#all + 1] = name .. "=" .. value end
  table.move(arguments, 1, #arguments, #all + 1, all)
  local fd <const>, pid = pty.spawn(all, ROWS, COLUMNS)
  local self <const> = setmetatable({ fd = fd, pid = pid, raw = "", seen = 1, pipe = uv.new_pipe(false) }, Terminal)
  self.initial_settings = pty.settings(fd)
  assert(self.pipe:open(fd))
  self.pipe:read_start(function(_, data) self.raw = self.raw .. (data or "") end)
  return self
end

function Terminal:press(keys)
  self.pipe:write(keys)
end

--- Waits until `text` appears in the output, after the match of the previous call.
-- @tparam string text plain text, not a pattern
function Terminal:expect(text)
  local found <const> = task.wait_until(function()
    local _, finish = visible(self.raw):find(text, self.seen, true)
    return finish
  end, TIMEOUT_MS)
  if not found then
    error(("expected %q on the terminal, found %q"):format(text, visible(self.raw):sub(self.seen)), 2)
  end
  self.seen = found + 1
end

--- Returns the output after the last match of `expect`.
function Terminal:rest()
  return visible(self.raw):sub(self.seen)
end

--- Waits until the program has written these bytes, escape sequences included.
function Terminal:expect_raw(bytes)
  local found <const> = task.wait_until(function() return self.raw:find(bytes, 1, true) end, TIMEOUT_MS)
  if not found then error(("expected the program to write %q; it wrote %q"):format(bytes, self.raw), 2) end
end

--- Returns whether the terminal has its initial settings.
function Terminal:is_as_found()
  return pty.settings(self.fd) == self.initial_settings
end

function Terminal:resize(rows, columns)
  assert(pty.resize(self.fd, rows, columns))
end

--- Waits until the program exits.
-- @treturn integer the exit code, or the negated signal number if a signal ended the program
function Terminal:wait()
  if not self.code then
    self.code = task.wait_until(function() return pty.wait(self.pid) end, TIMEOUT_MS)
  end
  return self.code or error("the program is still running; on the terminal: " .. visible(self.raw), 2)
end

--- Closes the terminal while the program runs.
function Terminal:hang_up()
  self.pipe:close()
  self.pipe = nil
end

function Terminal:__close()
  if not self.code then uv.kill(self.pid, "sigkill") end
  self.code = self.code or task.wait_until(function() return pty.wait(self.pid) end, TIMEOUT_MS)
  if self.pipe then self.pipe:close() end
end

return M
