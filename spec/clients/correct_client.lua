-- Runs a whole search of `kvserver --test` on correct programs: kvctl, and the recipes of src/manual/recipes.md. A
-- failure is a bug of the program, or a false alarm.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local KVCTL = require("spec.support.kvctl").PATH
local process = require "kvserver.process"
local uv = require "luv"

local TIMEOUT_MS <const> = 900000

-- The function `kv`, and the blocks of the recipes with curl, in the order of the page.
local blocks <const> = {}
for block in examples.open("src/manual/recipes.md").text:gmatch "\n```sh\n(.-)```" do
  if not block:find "kvctl " then blocks[#blocks + 1] = block:gsub("http://localhost:7000", "$KVSERVER_URL") end
end
local KV <const>, PUBLISH <const>, FOLLOW <const>, LOCK <const>, ELECT <const>, READ_LEADER <const>,
  REGISTER <const>, LIST <const>, COUNT <const>, ALLOW <const>, ADD_JOB <const>, WORK <const> = table.unpack(blocks)

local function wait_for(condition)
  return ("until { %s\n} 2>/dev/null; do sleep 0.2; done\n"):format(condition)
end

local function with_output(block, file)
  return ("{ %s} >>%s\n"):format(block, file)
end

-- Each program has a `command`, and can have a `setup` and a `daemon`. They are scripts for bash.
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
  { "the recipe of a configuration", setup = "echo 1 >app.conf\n" .. PUBLISH, daemon = FOLLOW,
    command = wait_for "grep 1 current.conf" .. "echo 2 >app.conf\n" .. PUBLISH .. wait_for "grep 2 current.conf" },
  { "the recipe of a lock", command = ("for HOSTNAME in a b; do %s & done; wait\n"):format(
      with_output(LOCK, "log"):sub(1, -2)) .. [[ [ "$(grep -oP 'token \d+' log | sort -u | wc -l)" = 2 ] ]] },
  { "the recipe of an election", daemon = "HOSTNAME=one\n" .. with_output(ELECT, "log"),
    command = wait_for "grep 'one leads' log" .. wait_for("{ " .. READ_LEADER .. "} | grep -x one") },
  { "the recipe of a registry", daemon = "HOSTNAME=one\n" .. REGISTER,
    command = wait_for("{ " .. LIST .. "} | grep one:8080") },
  { "the recipe of a counter", command = with_output(COUNT .. COUNT, "log")
      .. [[ [ "$(grep -oP '"value":"?\K\d+' log | xargs)" = "1 2" ] ]] },
  { "the recipe of a rate limiter", command = with_output(ALLOW:rep(6), "log")
      .. [[ [ "$(cut -c 1 log | xargs)" = "s s s s s t" ] ]] },
  { "the recipe of a queue", daemon = with_output(WORK, "log"),
    command = ADD_JOB .. wait_for "grep do: log" .. [[ [ "$(cat log)" = "do: resize photo 17" ] ]] },
}

describe("a whole search finds no failure of", function()
  for _, program in ipairs(PROGRAMS) do
    it(program[1], function()
      local dir <close> = directory.new()
      assert(uv.fs_symlink(assert(uv.fs_realpath(KVCTL)), dir.path .. "/kvctl"))
      local args <const> = { process.self(), "--test", "--keep-going", "--for", "10m" }
      for _, part in ipairs { "setup", "daemon", "command" } do
        if program[part] then dir:write(part, 'PATH=$PWD:$PATH; cd "$TMPDIR"\n' .. KV .. program[part]) end
        local words <const> = part == "command" and { "--", "bash", part } or { "--" .. part, "bash " .. part }
        if program[part] then table.move(words, 1, #words, #args + 1, args) end
      end
      local done <const> = process.run { args = args, cwd = dir.path, timeout_ms = TIMEOUT_MS }
      assert.equal(0, done.code, done.stdout .. done.stderr)
      local tried <const> = done.stdout:match "\nPASS: your program survived (%d+) of"
      assert.is_true(tonumber(tried) > tonumber(done.stdout:match "; (%d+) more w%a+ not tried" or 0), done.stdout)
    end)
  end
end)
