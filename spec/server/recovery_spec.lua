-- Runs the commands of src/manual/recovery.md in a shell. They must repair a cluster of real processes that has lost
-- some of its data.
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

-- Starts a cluster, runs the command `loss`, and then runs the commands in the section `title` of recovery.md. Checks
-- that the recovered cluster has all data, and that its voters are the nodes in the list `voters`.
local function recover(title, loss, voters)
  local lines = { START, loss }
  table.move(commands("src/manual/recovery.md", title), 1, 9, #lines + 1, lines)
  lines[#lines + 1] = "echo; curl -sf http://127.0.0.1:7001/kv/greeting; echo; curl -sf http://127.0.0.1:7001/cluster"
  local greeting <const>, members <const> = run(lines):match "([^\n]*)\n([^\n]*)$"
  assert.equal("hello", json.decode(greeting).value)
  local found = {}
  for _, member in ipairs(json.decode(members).members) do
    if member.role == "voter" then found[#found + 1] = member.id end
  end
  assert.same(voters, found)
end

describe("src/manual/upgrade.md", function()
  it("has commands that make one cluster from a directory of format 1 #long", function()
    local lines <const> = {
      ("tar -xzf %s/spec/server/formats/1.tar.gz; mv killed kvdata-n1"):format(texts.shell_word(uv.cwd())),
    }
    table.move(commands("src/manual/upgrade.md", "From format 1"), 1, 9, 2, lines)
    lines[#lines + 1] = "echo; curl -sf --retry 30 --retry-delay 1 http://127.0.0.1:7003/kv/b/x"
    assert.equal("2", json.decode(run(lines):match "[^\n]*$").value)
  end)
end)

describe("src/manual/recovery.md", function()
  it("has commands that work after the loss of one disk", function()
    recover("One disk is lost", "crash kvdata-n3/LOCK; echo damaged >kvdata-n3/FORMAT", { "n1", "n2", "n3" })
  end)

  it("has commands that work after the loss of a machine #long", function()
    recover("A machine is lost", "crash kvdata-n3/LOCK; rm -r kvdata-n3", { "n1", "n2", "n4" })
  end)

  it("has commands that work after the loss of the quorum #long", function()
    recover("The quorum is lost", "crash kvdata-n[23]/LOCK; rm -r kvdata-n[23]", { "n1", "n2", "n3" })
  end)

  it("has commands that work if only a backup is left", function()
    local backup <const> = table.concat(commands("src/manual/recovery.md", "Making backups"))
    recover("Only a backup is left", backup .. "crash kvdata-n?/LOCK; rm -r kvdata-n?", { "n1" })
  end)
end)
