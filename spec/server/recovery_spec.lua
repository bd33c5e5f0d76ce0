-- Repairs a cluster of real processes that has lost some of its data, with commands in a shell. These are the steps of
-- src/manual/recovery.md on one machine; spec/install/deployment.lua runs the page itself on separate machines.
local cluster = require "kvserver.cluster"
local examples = require "spec.support.examples"
local json = require "kvserver.json"
local process = require "kvserver.process"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local TIMEOUT_MS <const> = 60000

local function commands(path, title)
  local blocks = {}
  for block in examples.open(path):section(title):gmatch "\n```sh\n(.-)```" do blocks[#blocks + 1] = block end
  assert.is_true(#blocks > 0, title)
  return blocks
end

-- Runs the commands in a shell, in an empty directory with build/kvserver. When the shell ends, all nodes end.
local function run(lines)
  local home <close> = examples.home()
  local script <const> = "set -e; trap 'kill -9 $(jobs -p)' EXIT\n" .. table.concat(lines, "\n")
  home:write(".curlrc", examples.CURL_RETRIES)
  local text <const> = script:gsub("127%.0%.0%.1", cluster.own_host())
    :gsub("; do sleep 1;", "; do sleep 0.2;")
  local result <const> = process.run {
    args = { "setpriv", "--pdeathsig", "KILL", "bash", "--norc", "-c", text }, cwd = home.path, timeout_ms = TIMEOUT_MS,
    env = { CURL_HOME = home.path },
  }
  assert(result.code == 0, ("exit code %d\n%s\n%s"):format(result.code, result.stdout, result.stderr))
  return result.stdout
end

local START <const> = commands("src/manual/cluster.md", "Starting")[1] .. [[
crash() { kill -9 $(cat "$@"); wait $(cat "$@") || true; }
until curl --disable -sf http://127.0.0.1:7001/readyz; do sleep 0.1; done
curl -sfL -X PUT http://127.0.0.1:7001/kv/greeting -d '{"value":"hello"}'
for id in n1 n2 n3; do curl -sf http://127.0.0.1:700${id#n}/kv/greeting; done
]]

local NODE <const> = [[
node() {
  build/kvserver --id n$1 --listen 127.0.0.1:700$1 --data "${@:2}" &
  until build/kvctl health --node 127.0.0.1:700$1; do sleep 1; done
}
restore() {
  build/kvserver --restore $1 --data kvdata-new --id n1 --listen 127.0.0.1:7001
  node 1 kvdata-new "${@:2}"
}
]]

-- Starts a cluster, and runs the commands `loss` and `repair`. Checks that the recovered cluster has all data, and that
-- its voters are the nodes in the list `voters`.
local function recover(loss, repair, voters)
  local lines = { START, NODE, loss, repair }
  lines[#lines + 1] = "echo; curl -sf http://127.0.0.1:7001/kv/greeting; echo; curl -sf http://127.0.0.1:7001/cluster"
  local greeting <const>, members <const> = run(lines):match "([^\n]*)\n([^\n]*)$"
  assert.equal("hello", json.decode(greeting).value)
  local found = {}
  for _, member in ipairs(json.decode(members).members) do
    if member.role == "voter" then found[#found + 1] = member.id end
  end
  assert.same(voters, found)
end

describe("src/manual/changelog.md", function()
  it("has commands that make one cluster from a directory of format 1 #long", function()
    local lines <const> = {
      ("tar -xzf %s/spec/server/formats/1.tar.gz; mv killed kvdata-n1"):format(texts.shell_word(uv.cwd())),
    }
    table.move(commands("src/manual/changelog.md", "From format 1"), 1, 9, 2, lines)
    lines[#lines + 1] = "echo; curl -sf --retry 30 --retry-delay 1 http://127.0.0.1:7003/kv/b/x"
    assert.equal("2", json.decode(run(lines):match "[^\n]*$").value)
  end)
end)

describe("a cluster", function()
  local JOIN <const> = " --join 127.0.0.1:7001,127.0.0.1:7002"

  it("recovers from the loss of one disk", function()
    recover("crash kvdata-n3/LOCK; echo damaged >kvdata-n3/FORMAT", "mv kvdata-n3 bad; node 3 kvdata-n3" .. JOIN,
      { "n1", "n2", "n3" })
  end)

  it("recovers from the loss of a machine #long", function()
    recover("crash kvdata-n3/LOCK; rm -r kvdata-n3",
      "node 4 kvdata-n4" .. JOIN .. "; build/kvctl member rm n3 --endpoints 127.0.0.1:7001", { "n1", "n2", "n4" })
  end)

  it("recovers from the loss of the quorum #long", function()
    recover("crash kvdata-n[23]/LOCK; rm -r kvdata-n[23]", [[
      kill %1; wait %1
      build/kvserver --inspect kvdata-n1 | grep 'last term'
      restore kvdata-n1 --join 127.0.0.1:7002,127.0.0.1:7003
      for i in 2 3; do node $i kvdata-n$i --join 127.0.0.1:7001; done]], { "n1", "n2", "n3" })
  end)

  it("recovers if only a backup is left #long", function()
    recover("build/kvctl backup kv.backup --endpoints 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003\n"
      .. "crash kvdata-n?/LOCK; rm -r kvdata-n?", "build/kvserver --inspect kv.backup; restore kv.backup", { "n1" })
  end)
end)
