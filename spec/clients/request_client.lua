-- Runs the function kv of scenarios/clients/ against real nodes. behaviours.lua has further cases.
local clients = require "spec.support.clients"
local closed_port = require "spec.support.closed_port"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local uv = require "luv"

local PROGRAMS <const> = {
  Python = {
    file = "program.py", run = "/usr/bin/python3", import = "import os, time\nfrom kvclient import kv\n",
    put = 'print(kv("PUT", "/kv/fruit/a", {"value": "x"}, timeout=1)["ok"] and "stored", flush=True)\n',
    once = 'kv("GET", "/kv/fruit/a", retry_for=0)\n',
    wait = 'while not os.path.exists("go"): time.sleep(0.01)\n',
    give_up = 'try: kv("DELETE", "/kv/fruit/a", retry_for=0)\nexcept TimeoutError: pass\n',
    misplaced = 'kv("GET", "/kv?prefix=fruit/")',
    outcomes = [[
key = "fruit/../a b+c%41?d#\xe4"
assert kv("GET", "/kv/" + key)["err_code"] == "not_found"
put = kv("PUT", "/kv/" + key, {"value": "\u20ac" * 100000}, {"If-None-Match": "*"})
assert [(e["key"], e["value"]) for e in kv("GET", "/kv", prefix=key, at=None)["entries"] ] == [(key, "\u20ac" * 100000)]
assert not kv("GET", "/kv/" + key, headers={"If-None-Match": put["etag"]})["ok"]
assert not kv("DELETE", "/kv/" + key, headers={"If-Match": '"1"'})["ok"]
assert kv("DELETE", "/kv/" + key, {}, {"If-Match": put["etag"]})["deleted"] == 1
news = kv("GET", "/watch", key=key, after=put["raft_index"])
assert len(news["events"]) == 1
assert kv("GET", "/watch", key=key, after=news["raft_index"], wait=2, timeout=1)["events"] == []
]],
    count = [[
from concurrent.futures import ThreadPoolExecutor
add = lambda _: kv("POST", "/kv/add", {"key": "fruit/n"})
kv("GET", "/kv/fruit/n")
child = os.fork()
list(ThreadPoolExecutor(4).map(add, range(200)))
if child: os.wait()
]],
  },
  JavaScript = {
    file = "program.mjs", run = "node",
    import = 'import assert from "assert"; import fs from "fs"; import { kv } from "./kvclient.mjs";\n',
    put = 'console.log((await kv("PUT", "/kv/fruit/a", { value: "x" }, { timeout: 1 })).ok && "stored");\n',
    once = 'await kv("GET", "/kv/fruit/a", null, { retryFor: 0 });\n',
    wait = 'while (!fs.existsSync("go")) await new Promise(resolve => setTimeout(resolve, 10));\n',
    give_up = 'await assert.rejects(kv("DELETE", "/kv/fruit/a", null, { retryFor: 0 }));\n',
    misplaced = 'await kv("GET", "/kv?prefix=fruit/");',
    outcomes = [[
      const key = "fruit/../a b+c%41?d#\xe4", path = "/kv/" + key, value = "\u20ac".repeat(100000);
      assert.equal((await kv("GET", path)).err_code, "not_found");
      const put = await kv("PUT", path, { value }, { headers: { "If-None-Match": "*" } });
      const { entries } = await kv("GET", "/kv", null, { prefix: key, at: undefined });
      assert.deepEqual(entries.flatMap(entry => [entry.key, entry.value]), [key, value]);
      assert(!(await kv("GET", path, null, { headers: { "If-None-Match": put.etag } })).ok);
      assert(!(await kv("DELETE", path, null, { headers: { "If-Match": '"1"' } })).ok);
      assert.equal((await kv("DELETE", path, {}, { headers: { "If-Match": put.etag } })).deleted, 1);
      const news = await kv("GET", "/watch", null, { key, after: put.raft_index });
      assert.equal(news.events.length, 1);
      const none = await kv("GET", "/watch", null, { key, after: news.raft_index, wait: 2, timeout: 1 });
      assert.deepEqual(none.events, []);
    ]],
    count = [[
      await Promise.all(Array.from({ length: 8 }, async () => {
        for (let i = 0; i < 50; i++) await kv("POST", "/kv/add", { key: "fruit/n" });
      }));
    ]],
  },
}

for _, language in ipairs { "Python", "JavaScript" } do
  describe("the request function for " .. language, function()
    local code <const>, site = PROGRAMS[language], nil

    setup(function()
      site = clients.site { secure = "fruit/", certificate = "app" }
      site.env.KVSERVER_ENDPOINTS, site.env.KVSERVER_CA = site.address, "certs/ca.pem"
      site.env.KVSERVER_TOKEN = site.token
      for _, name in ipairs { "kvclient.py", "kvclient.mjs" } do
        site.home:write(name, directory.read_file("scenarios/clients/" .. name))
      end
    end)
    teardown(function() site:__close() end)

    local function program(text)
      site.home:write(code.file, code.import .. text)
      return { code.run, code.file }
    end

    local function error_of(text, env)
      local done <const> = site:try(program(text), { env = env })
      assert.equal(1, done.code)
      return done.stderr
    end

    it("handles any key, conditions and long polls, through a follower", function()
      assert.equal("", site:run(program(code.outcomes)))
    end)

    it("applies each write of eight concurrent callers once, with at most eight client ids", function()
      local before <const> = site.client:status().clients
      local counting <const> = site:spawn(program(code.count))
      assert.equal(0, counting:wait().code, counting.stderr)
      assert.equal("400", site.client:get("fruit/n").value)
      assert.is_true(site.client:status().clients <= before + 8)
    end)

    it("skips a node that is down, and one that hangs", function()
      local silent <const> = uv.new_tcp()
      finally(function() silent:close() end)
      assert(silent:bind(site.host, 7100))
      assert(silent:listen(8, function() end))
      local list <const> = ("%s, %s:7100,https://%s/"):format(closed_port.ADDRESS, site.host, site.address)
      assert.equal("stored", site:run(program(code.put), { env = { KVSERVER_ENDPOINTS = list } }))
    end)

    it("keeps its seq for each temporary error, and takes the next one after giving up", function()
      local responses <const> = { "504", "408", "429", "502", "503", "504", "403 removed", "200", "410 compacted" }
      local server <const>, seqs <const>, request = uv.new_tcp(), {}, nil
      finally(function() server:close() end)
      assert(server:bind(site.host, 7101))
      assert(server:listen(8, function()
        local connection <const> = uv.new_tcp()
        server:accept(connection)
        connection:read_start(function(_, data)
          if not data then return connection:close() end
          if not data:find "X%-Seq" then return end
          request, seqs[#seqs + 1] = data, data:match "X%-Seq: (%d+)"
          local body <const> = ('{"err_code":"%s"}'):format(responses[#seqs]:sub(5))
          connection:write(("HTTP/1.1 %s \r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s")
            :format(responses[#seqs], #body, body))
        end)
      end))
      local env <const> = { KVSERVER_ENDPOINTS = site.host .. ":7101", KVSERVER_CA = "" }
      site:run(program(code.give_up .. code.put .. code.once), { env = env })
      assert.equal("1 2 2 2 2 2 2 2 3", table.concat(seqs, " "))
      assert.matches("^GET %S*read=readindex", request)
    end)

    it("uses a client certificate instead of a token", function()
      assert.equal("stored", site:run(program(code.put), { env = {
        KVSERVER_TOKEN = "", KVSERVER_CLIENT_CERT = "certs/clients/app/cert.pem",
        KVSERVER_CLIENT_KEY = "certs/clients/app/key.pem",
      } }))
    end)

    it("names the cause of a failure", function()
      assert.matches("unauthorized", error_of(code.put, { KVSERVER_TOKEN = "" }))
      assert.matches("certificate", error_of(code.once, { KVSERVER_CA = "certs/client-ca.pem" }))
      assert.matches("path: does not exist", error_of(code.misplaced))
      assert.matches("ttl=1s: the parameters", error_of((code.put:gsub("fruit/a", "%0?ttl=1s"))))
    end)

    it("waits for its write on an asynchronous node, and does not write to a cluster that replaces it", function()
      local address <const> = cluster.own_host() .. ":7000"
      local node <const> = { args = { process.self(), "--memory", "--write-mode", "async", "--listen", address } }
      local old <close> = process.spawn(node)
      local writer <const> = site:spawn(program(code.put .. code.wait .. code.put),
        { env = { KVSERVER_ENDPOINTS = address, KVSERVER_CA = "", KVSERVER_TOKEN = "" } })
      writer:wait_line "stored"
      old:destroy()
      local _ <close> = process.spawn(node)
      site.home:write("go", "")
      assert.matches("other_cluster", writer:wait().stderr)
    end)
  end)
end

it("the examples of http-api.md run with TLS and a token", function()
  local site <close> = clients.site { secure = "fruit/" }
  local env <const> = { KVSERVER_ENDPOINTS = site.address, KVSERVER_CA = "certs/ca.pem", KVSERVER_TOKEN = site.token }
  local _, python <const>, javascript <const> = table.unpack(clients.manual("From a program", "../http-api"))
  env.PYTHONPATH = uv.cwd() .. "/scenarios/clients"
  assert.equal("['red', 'apple,', 'green']", site:run({ "/usr/bin/python3", "-B", "-c", python }, { env = env }))
  site.home:write("kvclient.mjs", directory.read_file "scenarios/clients/kvclient.mjs")
  site.home:write("example.mjs", (javascript:gsub("kvserver%-client", "./kvclient.mjs")))
  site:run({ "node", "example.mjs" }, { env = env })
  assert.same({ ["fruit/basket"] = "apple,fig," }, site.client:mget { "fruit/basket", "fruit/pear" }.values)
end)
