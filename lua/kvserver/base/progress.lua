--- Shows the progress of long work in one line on standard error, if that is a terminal.
--
--     local line <close> = progress.open()
--     line:show("wrote %d keys", 1000)
--
--     local _ <close> = progress.follow(function() return ("%d seeds"):format(done) end)
--
-- Work that ends within half a second shows nothing. The line is erased at the end.
local environment = require "kvserver.environment"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local STDERR <const> = 2
local FIRST_NS <const>, INTERVAL_NS <const> = 500e6, 100e6
local ERASE <const> = "\r\27[K"

local Line = {}
Line.__index = Line

--- Begins a piece of work.
-- @return the line, a `<close>` value. Its field `is_shown` is false if there is no terminal
function M.open()
  local is_shown <const> = uv.guess_handle(STDERR) == "tty" and environment.get "TERM" ~= "dumb"
  return setmetatable({ is_shown = is_shown, due_ns = uv.hrtime() + FIRST_NS }, Line)
end

--- Begins a piece of work whose progress a task of its own shows.
-- @tparam function describe returns the current text of the line
-- @return the line, a `<close>` value
function M.follow(describe)
  local self <const> = M.open()
  self.follower = self.is_shown and task.spawn(function()
    while true do
      task.sleep(INTERVAL_NS / 1e6)
      self:show("%s", describe())
    end
  end)
  return self
end

--- Replaces the line, unless it was replaced a moment ago.
-- @tparam string format
-- @param ... the arguments of string.format
function Line:show(format, ...)
  if not self.is_shown or uv.hrtime() < self.due_ns then return end
  self.due_ns, self.has_text = uv.hrtime() + INTERVAL_NS, true
  io.stderr:write(ERASE .. format:format(...))
end

--- Replaces the line at once, before a long step that cannot show its progress.
-- @tparam string text
function Line:show_now(text)
  self.due_ns = 0
  self:show("%s", text)
end

--- Erases the line, so that other output can follow.
function Line:erase()
  if self.has_text then io.stderr:write(ERASE) end
  self.has_text = false
end

function Line:__close()
  if self.follower then self.follower:cancel() end
  self:erase()
end

return M
