-- Tests the HTTP API with curl and with Python's requests library.
local child = require "spec.support.child"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 60000

-- Runs a program, which must succeed, and returns its output.
local function run(...)
  local result <const> = process.run { args = { ... }, timeout_ms = TIMEOUT_MS }
  assert.same({ 0, "" }, { result.code, result.stderr })
  return result.stdout
end

local function curl(...)
  return run("curl", "-sS", "--noproxy", "*", ...)
end

-- Runs Python code. The code can use the variable `url`, and a session of the requests library in the variable `s`.
local function python(url, code)
  local start <const> = "import requests, sys\nurl = sys.argv[1]\ns = requests.Session()\ns.trust_env = False\n"
  return run("python3", "-c", start .. code, url)
end

describe("curl and Python's requests library", function()
  it("are not mistaken for web pages of other sites", function()
    local node <close> = http.node()
    assert.equal('{"ok":true}', curl("-X", "PUT", node:url "/kv/a", "-d", '{"value":"1"}'))
    assert.equal(http.value_body("1", 3), curl(("http://localhost:%d/kv/a"):format(node.server:port())))
    assert.equal(http.value_body("1", 3), curl("-H", "Host: kv", node:url "/kv/a"))
    assert.equal("200 1\n", python(node:url(), [[
r = s.post(url + "/kv/mput", json={"entries": [{"key": "b", "value": "2"}]})
print(r.status_code, s.get(url + "/kv/a").json()["value"])]]))
  end)

  it("send a space in a query as + and a plus as %2B, and the node decodes both #long", function()
    local node <close> = http.node()
    for i, key in ipairs { "a b", "a+b", "a%2Bb" } do -- in a path, + is not decoded to a space
      curl("-X", "PUT", node:url("/kv/" .. key:gsub(" ", "%%20")), "-d", ('{"value":"%d"}'):format(i))
    end
    local space <const> = '{"ok":true,"entries":[{"key":"a b","value":"1","created":3,"modified":3}],"next":""}'
    local plus <const> = '{"ok":true,"entries":[{"key":"a+b","value":"3","created":4,"modified":5}],"next":""}'
    assert.equal(space, curl("-G", node:url "/kv", "--data-urlencode", "prefix=a b"))
    assert.equal(plus, curl("-G", node:url "/kv", "--data-urlencode", "prefix=a+b"))
    assert.equal(plus, curl("-G", node:url "/kv", "--data-urlencode", "after=a b"))
    assert.equal(space .. plus, python(node:url(), [[
for prefix in "a b", "a+b": print(s.get(url + "/kv", params={"prefix": prefix}).text, end="")]]))
  end)
end)

describe("Python's requests library", function()
  it("can stream a body to a follower that forwards writes #long", function()
    local c <close> = nodes.cluster { forward_writes = true, fixed_leader = "n1" }
    c:wait_leader()
    assert.equal("200 1000000\n", python("http://" .. c.peers.n2, [[
def pieces():
    for i in range(100): yield b"x" * 10000
raw = "application/octet-stream"
r = s.put(url + "/kv/a", data=pieces(), headers={"Content-Type": raw})
print(r.status_code, len(s.get(url + "/kv/a", headers={"Accept": raw}).content))]]))
  end)
end)

describe("curl with a body of more than 1 MB and Expect: 100-continue", function()
  it("is redirected to the leader before it sends the body", function()
    local c <close> = nodes.cluster { max_value_bytes = 2097152, fixed_leader = "n1" }
    local _, followers = c:wait_leader()
    local file <close> = child.file(("x"):rep(2000000))
    local url <const> = "http://" .. c.peers[followers[1]] .. "/kv/a"
    local put <const> = { "-X", "PUT", "-H", "Content-Type: application/octet-stream", "--data-binary",
      "@" .. file.path, "-w", " %{http_code} %{size_upload} %{num_redirects}" }
    assert.matches('"err_code":"not_leader".* 307 0 0$', curl(url, table.unpack(put)))
    assert.equal('{"ok":true} 200 2000000 1', curl("-L", url, table.unpack(put)))
  end)
end)
