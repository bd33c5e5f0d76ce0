-- Runs the commands of src/manual/security.md that start a secure cluster and replace its certificates.
local client = require "kvserver.client"
local examples = require "spec.support.examples"
local task = require "kvserver.task"

local CLIENTS <const> = 3
local PAUSE_MS <const> = 20 -- time between two connections of a client; each handshake needs much CPU time
local REPLACED_MS <const> = 60000

-- Writes and reads a key through each node in turn, until `self.stop` is set. Each round uses a new connection.
local function send_requests(self, number)
  local count = 0
  while not self.stop do
    count = count + 1
    local address <const> = ("https://%s:%d"):format(self.host, 7001 + count % 3)
    local c <close> = client.connect(address, { ca = self.ca, token = self.token })
    local key <const>, value <const> = "app/" .. number, tostring(count)
    for name, result in pairs { put = { c:put(key, value) }, get = { c:get(key) } } do
      local reply <const>, kind <const>, why <const> = table.unpack(result)
      if not reply or not reply.ok then
        self.failures[#self.failures + 1] = ("%s at %s: %s %s"):format(name, address, reply and reply.err_code or kind,
          reply and reply.err_msg or why)
      end
      self.answered = self.answered + 1
    end
    task.sleep(PAUSE_MS)
  end
end

-- Waits until the clients have sent enough requests to reach every node.
local function wait_for_requests(load)
  local before <const> = load.answered
  assert(task.wait_until(function() return load.answered > before + 6 * CLIENTS end, REPLACED_MS))
end

-- Waits until all nodes have reloaded their certificates, according to the log after its first `offset` bytes.
local function wait_for_certificates(shell, offset)
  assert(task.wait_until(function()
    local read <const> = {}
    for id in shell.process.stderr:sub(offset + 1):gmatch "event=certificates_read cert=certs/(n%d)/" do
      read[id] = true
    end
    return read.n1 and read.n2 and read.n3
  end, REPLACED_MS), shell.process.stderr)
end

-- Writes all private keys and token secrets to the file `secrets`. Sends many requests, and saves their responses in
-- the file `responses`.
local USE_SECRETS <const> = [[
ask() { REQUESTS+=(--next --silent --cacert certs/ca.pem -H "X-Token: $1" "${@:3}" "https://127.0.0.1:700$node$2"); }
NEW=$(build/kvserver --console kvdata-n2 --rw -e "token.rotate('app').secret")
for node in 1 2 3; do
  for secret in $TOKEN $NEW $ADMIN ${ADMIN}x; do
    ask $secret /kv/app/greeting -X PUT -d '{"value":"hello"}'
    ask $secret /kv/other -X PUT -d '{"value":"1"}'
    ask $secret /kv/app/greeting -X PUT -d '{'
    ask $secret /session
  done
  for path in /status /metrics /cluster /tokens /session /backup; do ask $ADMIN $path; done
  ask $ADMIN /snapshot -X POST
done
curl "${REQUESTS[@]:1}" >responses # one process, which keeps its connections
grep -hv -e ----- certs/ca.key certs/*/key.pem >secrets
printf '%s\n' $TOKEN $NEW $ADMIN >>secrets
wc -l <secrets]]

-- The specs share one cluster. They pass in any order.
describe("src/manual/security.md", function()
  local blocks, remote_blocks, shell, first_output
  lazy_setup(function()
    local page <const> = examples.open "src/manual/security.md"
    blocks, remote_blocks = page:blocks "A secure cluster on one machine", {}
    for _, block in ipairs(page:blocks "Replacing certificates") do
      table.insert(block:find "^# On " and remote_blocks or blocks, block)
    end
    shell = examples.shell()
    -- With a fixed leader and these timeouts, a stall of the machine costs neither an election nor the majority.
    shell:run((blocks[1]:gsub("%-%-tokens", "%0 --fixed-leader n1 --election-ms 5000-6000 --log-level debug")))
    first_output = shell:run(blocks[2])
  end)
  lazy_teardown(function() shell:__close() end)

  it("has commands that start a cluster with TLS and tokens", function()
    assert.equal(6, #blocks)
    assert.matches("| true [ |]*\nhello$", first_output, 1, false, shell.process.stderr)
  end)

  it("renews the certificates of real machines with the commands that install them in deploying.md", function()
    local bootstrap <const> = examples.open("src/manual/deploying.md"):section "Bootstrap"
    assert.equal(1, #remote_blocks)
    for line in remote_blocks[1]:gmatch "\n[^\n]+" do assert.matches(line, bootstrap, 1, true) end
  end)

  it("starts nodes that never write a secret to their data, logs, metrics, backups or responses", function()
    assert.equal(4 * 3 + 3, tonumber(shell:run(USE_SECRETS))) -- each private key takes three lines
    shell.home:write("log", shell.process.stderr)
    local function search(options) return shell:run("grep -rl " .. options .. " kvdata-n* responses log") end
    for _, name in ipairs { "kvdata%-n1/wal/", "kvdata%-n2/snap/", "responses", "log" } do
      assert.matches(name, search "greeting")
    end
    assert.equal("", search "-F -f secrets")
  end)

  it("has commands that replace all certificates without a failed request #long", function()
    local load <const> = {
      host = shell.host, ca = shell.home.path .. "/certs/ca.pem", token = shell:run "echo $TOKEN", failures = {},
      answered = 0,
    }
    local clients <const>, first_offset <const> = {}, #shell.process.stderr
    for i = 1, CLIENTS do clients[i] = task.spawn(send_requests, load, i) end
    for i = 3, 6 do
      local offset <const> = #shell.process.stderr
      local output <const> = shell:run(blocks[i])
      if i == 4 then load.ca = shell.home.path .. "/ca.pem" end
      if i == 6 then assert.equal("hello", output) end
      wait_for_certificates(shell, offset)
      wait_for_requests(load)
    end
    load.ca = shell.home.path .. "/certs-new/ca.pem"
    wait_for_requests(load)
    load.stop = true
    for _, each in ipairs(clients) do each:join() end
    assert.same({}, load.failures, shell.process.stderr:sub(first_offset + 1))
    assert.not_matches("event=link_down", shell.process.stderr:sub(first_offset + 1))
  end)
end)
