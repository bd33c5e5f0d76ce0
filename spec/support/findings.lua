--- Repeats a finding of `kvserver --test` in a real program, as a section of the manual shows it.
--
--     local found <close> = findings.show("findings.md", "Vault")
--     assert.matches("Error initializing", found:log "your-program")
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local files = require "kvserver.base.files"
local luassert = require "luassert"
local process = require "kvserver.process"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 360000

local Finding = {}
Finding.__index = Finding

--- Returns the output of a program in the first run that was printed.
-- @tparam string name such as "patroni"
-- @treturn string
function Finding:log(name)
  return directory.read_file(("%s/%s.log"):format(self.output:match "report: (%S+)/report%.html", name))
end

function Finding:__close()
  for folder in self.output:gmatch "report: (/%S*/kvserver%-%l+%-%w+)/" do files.remove_tree(folder) end
  self.home:remove()
end

--- Writes the files of a section, and runs its ```sh block. Asserts that the search fails, and prints each line of the
-- ```text block, in which "..." stands for any text. The command inherits only PATH, so that no variable of the user
-- leads it to a real server.
-- @tparam string page a file in src/manual
-- @tparam string title
-- @tparam[opt] table options `user` (the user of the command, if this process is root's), and `edit` (a function that
-- changes the text of each file)
-- @treturn table the finding, a `<close>` value with the field `output`
function M.show(page, title, options)
  options = options or {}
  local section <const> = examples.open("src/manual/" .. page):section(title)
  local home <const> = directory.new()
  local self <const> = setmetatable({ home = home }, Finding)
  for name, text in section:gmatch "`([%w.]+)`:\n\n```%l+\n(.-)```" do
    home:write(name, options.edit and options.edit(text) or text)
  end
  assert(uv.fs_copyfile(process.self(), home.path .. "/kvserver")) -- the user may not be able to reach the build
  local args <const> = {
    "env", "-i", ("PATH=%s:%s"):format(home.path, os.getenv "PATH"), "HOME=" .. home.path, "TMPDIR=" .. home.path,
    "CHECKPOINT_DISABLE=1", "setpriv", "--pdeathsig", "TERM",
  }
  if options.user then
    luassert.equal(0, process.run { args = { "chown", "-R", options.user, home.path } }.code)
    table.move({ "--reuid", options.user, "--regid", "nogroup", "--clear-groups" }, 1, 5, #args + 1, args)
  end
  table.move({ "sh", "-c", "exec " .. section:match "```sh\n(.-)```" }, 1, 3, #args + 1, args)
  local result <const> = process.run { args = args, cwd = home.path, timeout_ms = TIMEOUT_MS }
  self.output = result.stdout .. result.stderr
  luassert.equal(1, result.code, self.output)
  for line in section:match "```text\n(.-)```":gmatch "[^\n]+" do
    luassert.matches("\n" .. line:gsub("%p", "%%%0"):gsub("%%%.%%%.%%%.", "[^\n]*") .. "\n", self.output)
  end
  return self
end

return M
