--- The interactive prompt of the console. It reads statements from a terminal and runs them. With -i, the input can
-- also be a pipe.
local backslash = require "kvserver.tools.console.backslash"
local complete = require "kvserver.tools.console.complete"
local editline = require "kvserver.editline"
local environment = require "kvserver.environment"
local history = require "kvserver.tools.console.history"
local lines = require "kvserver.base.lines"
local script_file = require "kvserver.base.script_file"
local sessions = require "kvserver.tools.session"
local statement = require "kvserver.base.statement"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local STDIN <const>, STDOUT <const>, STDERR <const> = 0, 1, 2
local REFRESH_MS <const> = 250 -- how often the node's role in the prompt is updated
local RECONNECT_MS_MAX <const> = 3000
local MARK <const> = "\1" -- encloses control sequences in a prompt, to mark them as having no width
local COLOURS <const> = { leader = "\27[32m", follower = "\27[36m", candidate = "\27[33m", disconnected = "\27[31m" }
local NORMAL <const> = "\27[0m"

local function note(text)
  sessions.write(io.stderr, text)
end

local function pid_of(about)
  return about.pid and (" (pid %d)"):format(about.pid) or "" -- the pid of a node on another machine is unknown
end

-- Returns the prompt: "n1 leader> ", or "n1 leader# " if commands that write are allowed.
local function prompt_of(self)
  local node <const> = self.session.node
  local role <const> = node:why_closed() and "disconnected" or node.about.role
  local colour <const> = self.session.style.colour and self.editor and COLOURS[role]
  local shown <const> = colour and MARK .. colour .. MARK .. role .. MARK .. NORMAL .. MARK or role
  return ("%s %s%s "):format(node.about.id, node:why_closed() and "(" .. shown .. ")" or shown,
    self.session.rw and "#" or ">")
end

-- Reads the next line, or all lines of a pasted text. Returns nil and "interrupt" after Ctrl-C, or nil and "end" at the
-- end of the input.
local function read_line(self, prompt)
  if not self.editor then
    sessions.write(io.stdout, prompt)
    local line <const> = self.input:next()
    if not line then sessions.write(io.stdout, "\n") end
    return line, "end"
  end
  self.stdin:read_start(function(_, data) self.editor:feed(data) end)
  local line <const>, why = self.editor:read(prompt)
  self.stdin:read_stop()
  return line, why
end

-- Only the last statement of a pasted text can need more lines. As one chunk, a text that ends in an expression would
-- look like the beginning of an assignment.
local function state_of(session, text, is_pasted)
  local state <const> = session:state(text)
  if state ~= "incomplete" or not is_pasted then return state end
  local statements <const> = statement.split(text)
  return session:state(statements[#statements])
end

-- Reads the next statement. A blank line or `;;` ends an incomplete statement. After Ctrl-C or at the end of the input,
-- returns nil and a reason, as read_line does.
local function read_statement(self)
  local is_pasted = false
  local join <const> = statement.joiner(function(text) return state_of(self.session, text, is_pasted) end)
  self.continues = false
  while true do
    local about <const> = self.session.node.about
    local line <const>, why = read_line(self, not self.continues and prompt_of(self)
      or (" "):rep(math.max(0, #tostring(about.id) + #tostring(about.role) - 1)) .. "..> ")
    if not line then -- a long statement can have a syntax error that is not known yet
      local rest <const> = why == "end" and select(2, join())
      if rest and state_of(self.session, rest, is_pasted) == "complete" then return rest end
      return nil, why
    end
    is_pasted = is_pasted or line:find "\n" ~= nil
    local forced <const> = line:match "^(.*);;%s*$" or self.continues and line:match "^%s*$"
    local _, text <const> = join(forced or line)
    if text or forced then return text or select(2, join()) end
    self.continues = true
  end
end

-- A task that updates the prompt, and reconnects to the node after the connection was lost.
local function follow(self)
  local node <const>, wait_ms = self.session.node, REFRESH_MS
  while true do
    task.sleep(wait_ms)
    local why <const>, news = node:why_closed(), nil
    if not why then
      if not self.session.running then node:refresh() end
    elseif not self.lost then
      self.lost, news = true, ("disconnected: %s; trying to connect again\n"):format(why)
    elseif node:connect() then
      self.lost, wait_ms = false, REFRESH_MS
      news = ("connected again to %s%s\n"):format(node.about.id, pid_of(node.about))
    else
      wait_ms = math.min(2 * wait_ms, RECONNECT_MS_MAX)
    end
    if self.editor and not self.continues then self.editor:set_prompt(prompt_of(self)) end
    if news then self.tell(news) end
  end
end

-- Shows a text with the program in $PAGER (default: less). If the text fits on the terminal, or if there is no pager,
-- shows nothing and returns false.
local function page(text)
  local program <const>, _, rows = environment.get "PAGER" or "less -FRX", editline.size()
  if program == "cat" or select(2, text:gsub("\n", "")) < (rows or math.huge) then return false end
  local variables <const>, ended <const>, input <const> = {}, task.event(), uv.new_pipe(false)
  for name, value in pairs(uv.os_environ()) do variables[#variables + 1] = name .. "=" .. value end
  local pager
  pager = uv.spawn("/bin/sh", {
    args = { "-c", program }, stdio = { input, STDOUT, STDERR }, env = variables,
  }, function(code)
    pager:close()
    ended:set(code)
  end)
  if not pager then return false end
  input:write(text, function() input:close() end)
  return select(2, ended:wait()) ~= 127 -- 127: the shell did not find the program, so the text was not shown
end

local function open_editor(self)
  if uv.guess_handle(STDIN) ~= "tty" or uv.guess_handle(STDOUT) ~= "tty" then return nil end
  local editor <const> = editline.open {
    complete = function(before) return complete.complete(self.session, before, (editline.size())) end,
    hint = function(text) return complete.hint(self.session.node.commands, text) end,
  }
  if not editor then return nil end
  self.stdin, self.resized = lines.open_terminal(), uv.new_signal()
  self.resized:start("sigwinch", function() editor:resize() end)
  return editor
end

local function run_startup(self)
  local text <const>, why, step = script_file.read((environment.get "HOME" or "") .. "/.kvserverrc.lua")
  if text then return self.session:run_startup(script_file.without_shebang(text), "=.kvserverrc.lua") end
  if step ~= "open" then self.session:complain { kind = "syntax", message = why } end
end

local function greet(about)
  sessions.write(io.stdout, ("kvserver %s, node %s (%s%s, term %s), %s %s\nhelp() or ? for help, Ctrl-D to leave\n")
    :format(about.version, about.id, about.role, about.role ~= "leader" and about.leader_id ~= ""
      and " of " .. about.leader_id or "", about.term, about.members, about.members == 1 and "member" or "members"))
end

--- Runs the prompt until the user leaves the console.
-- @param session the session of the console (see kvserver.tools.session)
-- @tparam[opt=false] boolean no_startup true: does not run the start-up file
function M.run(session, no_startup)
  local self <const>, home <const> = { session = session }, environment.get "HOME"
  session.prompting = true
  self.editor = open_editor(self)
  self.tell = self.editor and function(text) self.editor:print(text) end or note
  if self.editor then
    session.page = page
    greet(session.node.about)
  else
    self.input = lines.open_stdin()
  end
  local past <const> = history.open(self.editor and home and home .. "/.kvserver_history" or nil)
  for _, text in ipairs(past.entries) do if self.editor then self.editor:add_history(text) end end
  task.spawn(session.watch_interrupts, session, function() -- Ctrl-C ends \watch while it waits for the next run
    if session.watching then session.watching:set() end
  end)
  task.spawn(follow, self)
  if not no_startup then run_startup(self) end
  while not session.over do
    local text <const>, why = read_statement(self)
    if why == "end" then break end
    if text and statement.state(text) ~= "empty" then
      if past:add(text) and self.editor then self.editor:add_history(text) end
      for _, code in ipairs(statement.split(text)) do
        if self.editor then session.style.columns = editline.size() end
        if backslash.run(session, code, "=console", 1) ~= "done" or session.over then break end
      end
    end
  end
  local about <const> = session.node.about
  if not session.node:why_closed() then note(("%s is still running%s\n"):format(about.id, pid_of(about))) end
  if self.editor then
    self.editor:close()
    self.resized:close()
    self.stdin:close()
  end
end

return M
