--- Measures how many faults `kvserver --test` tries in a minute, for programs that send ten requests and pass.
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local uv = require "luv"

local TIMEOUT_MS <const> = 600000
-- Each program writes and reads five keys, and retries a request that fails.
local PROGRAMS <const> = {
  { "python", "/usr/bin/python3", "one process of Python", [[
import http.client, os, time
def send(method, path, body=None):
    while True:
        try:
            connection = http.client.HTTPConnection(os.environ["CONSUL_HTTP_ADDR"])
            connection.request(method, path, body)
            if connection.getresponse().status < 500:
                return
        except OSError:
            pass
        time.sleep(0.1)
for key in "abcde":
    send("PUT", "/v1/kv/" + key, "1")
    send("GET", "/v1/kv/" + key)
]] },
  { "curl", "sh", "ten processes of curl", [[
for key in a b c d e; do
  until curl -sfo /dev/null -X PUT -d 1 "$KVSERVER_URL/v1/kv/$key"; do sleep 0.1; done
  until curl -sfo /dev/null "$KVSERVER_URL/v1/kv/$key"; do sleep 0.1; done
done
]] },
}

local function faults_per_minute(build, interpreter, path)
  local started <const> = uv.hrtime()
  local ended <const> = process.run {
    args = { build.program, "--test", "--for", "5m", "--", interpreter, path }, timeout_ms = TIMEOUT_MS,
  }
  local count <const> = assert(ended.stdout:match "PASS: your program survived (%d+) of", ended.stdout .. ended.stderr)
  return { rate = count * 60e9 / (uv.hrtime() - started) }
end

local function search(bench)
  local home <close> = directory.new()
  for _, program in ipairs(PROGRAMS) do
    local name <const>, interpreter <const>, description <const>, text <const> = table.unpack(program)
    home:write(name, text)
    local got <const> = bench:rounds { {
      "own", per_build = true, needs = { interpreter },
      run = function(_, build) return faults_per_minute(build, interpreter, home.path .. "/" .. name) end,
    } }
    bench:row { "faults that --test tries, with ten requests from " .. description, "/min", got.own.rate }
  end
end

return { { "search", search } }
