-- Runs a whole search of `kvserver --test` on kvctl. A failure is a bug of kvctl, or a false alarm.
local directory = require "spec.support.directory"
local KVCTL = require("spec.support.kvctl").PATH
local process = require "kvserver.process"
local uv = require "luv"

local TIMEOUT_MS <const> = 900000

-- Each `command` is a script for bash.
local PROGRAMS <const> = {
  { "kvctl put", command = 'kvctl put a 1 --create && kvctl put a 2 && [ "$(kvctl get a)" = 2 ]' },
  { "kvctl add", command = '[ "$(kvctl add n) $(kvctl add n) $(kvctl get n)" = "1 2 2" ]' },
  { "kvctl import", command = [[
      echo '{"a": "1", "b": "2"}' | kvctl import - --prefix p/ &&
      echo '{"b": "3", "c": "4"}' | kvctl import - --prefix p/ --prune &&
      [ "$(kvctl export p/ --strip-prefix --format env | xargs)" = "b=3 c=4" ]
    ]] },
  { "kvctl lock", command = [[
      job='for i in 1 2 3 4 5; do echo $$ >>steps; sleep 0.1; done'
      for i in a b; do kvctl lock --ttl 3s l -- sh -c "$job" & sleep 0.3; done; wait
      [ -s steps ] && [ -z "$(uniq steps | sort | uniq -d)" ]
    ]] },
  { "kvctl watch", command = [[
      kvctl watch --prefix w/ --after 0 --count 3 >seen &
      for i in 1 2 3; do kvctl put w/$i v || exit; done
      wait $! && [ "$(cut -d ' ' -f 3 seen | xargs)" = "w/1 w/2 w/3" ]
    ]] },
}

describe("a whole search finds no failure of", function()
  for _, program in ipairs(PROGRAMS) do
    it(program[1], function()
      local dir <close> = directory.new()
      assert(uv.fs_symlink(assert(uv.fs_realpath(KVCTL)), dir.path .. "/kvctl"))
      dir:write("command", 'PATH=$PWD:$PATH; cd "$TMPDIR"\n' .. program.command)
      local args <const> = { process.self(), "--test", "--keep-going", "--for", "10m", "--", "bash", "command" }
      local done <const> = process.run { args = args, cwd = dir.path, timeout_ms = TIMEOUT_MS }
      assert.equal(0, done.code, done.stdout .. done.stderr)
      local tried <const> = done.stdout:match "\nPASS: your program survived (%d+) of"
      assert.is_true(tonumber(tried) > tonumber(done.stdout:match "; (%d+) more w%a+ not tried" or 0), done.stdout)
    end)
  end
end)
