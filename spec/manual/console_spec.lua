-- Runs the examples of src/manual/console.md: the session at a terminal, the commands and the script.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local process = require "kvserver.process"
local terminal = require "spec.support.terminal"
local texts = require "kvserver.base.texts"

local TIMEOUT_MS <const> = 60000

-- Starts a node in a new directory, with its data in ./kvdata and the program in build/, as the document assumes.
local function world()
  local dir <const> = directory.new()
  local node <const> = child.node({}, { cwd = dir.path })
  os.execute(("mkdir %s/build && ln -s %s %s/build/kvserver"):format(dir.path, texts.shell_word(process.self()),
    dir.path))
  return setmetatable({ dir = dir, path = dir.path }, { __close = function()
    node:kill()
    node:wait(TIMEOUT_MS)
    dir:remove()
  end })
end

-- Types the text after each prompt, and expects all other text as output.
local function replay(t, text)
  for line in text:gmatch "([^\n]+)\n" do
    local prompt <const>, typed = line:match "^(n1 leader[>#] )(.*)$"
    local question <const>, answer = line:match "^(.*%[y/N%] )(.*)$"
    local continued <const>, more = line:match "^( +%.%.> )(.*)$"
    local shown <const>, keys = prompt or question or continued, typed or answer or more
    if shown then
      t:expect(shown)
      t:press(keys .. "\r")
      t:expect(keys .. "\n")
    else
      t:expect(line:gsub("^        ", "\t") .. "\n")
    end
  end
end

describe("src/manual/console.md", function()
  it("shows the actual output of its example session and of its example commands", function()
    local section <const> = examples.open("src/manual/console.md").text
    local w <close> = world()
    do
      local t <close> = terminal.start({ process.self(), "--console", w.path .. "/kvdata" }, { HOME = w.path })
      replay(t, section:match "\n```\n(.-\n)```")
      t:expect "n1 leader# "
    end
    local count = 0
    local steps <const> = section:match "\n```sh%-session\n(.-\n)```"
    for command, answer in steps:gsub("%f[^\n\0]%$ ", "\0"):gmatch "%z([^\n]*)\n(%Z*)" do
      local result <const> = process.run {
        args = { "bash", "--norc", "-c", "exec 2>&1; " .. command }, cwd = w.path, timeout_ms = TIMEOUT_MS,
      }
      assert.equal(command .. "\n" .. answer, command .. "\n" .. result.stdout)
      count = count + 1
    end
    assert.equal(2, count)
  end)

  it("has an admin script that runs", function()
    local w <close> = world()
    w.dir:write("script.lua", examples.open("src/manual/console.md").text:match "\n```lua\n(.-)```")
    local result <const> = child.run { "--console", w.path .. "/kvdata", "-f", w.path .. "/script.lua", "key" }
    assert.same({ 0, "", "n1\tleads in term\t1\nnil\n" }, { result.code, result.stderr, result.stdout })
  end)
end)
