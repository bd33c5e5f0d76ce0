-- Runs the command `consul` against kvserver, and compares kvserver with a real Consul server.
local clients = require "spec.support.clients"
local findings = require "spec.support.findings"
local json = require "cjson"
local process = require "kvserver.process"
local uv = require "luv"

local function kv(site, ...) return site:run { "consul", "kv", ... } end

describe("consul kv", function()
  it("writes, reads, lists and deletes keys, also while there is no leader", function()
    local site <close> = clients.site()
    kv(site, "put", "-flags=42", "app/colour", "red")
    site:kill_leader(function() kv(site, "put", "app/sizes/small", "1") end)
    assert.equal("red", site.client:get("app/colour").value)
    assert.equal("app/colour:red\napp/sizes/small:1", kv(site, "get", "-recurse", "app/"))
    assert.equal("app/colour\napp/sizes/", kv(site, "get", "-keys", "app/"))
    local index <const> = kv(site, "get", "-detailed", "app/colour"):match "Flags +42\n.*ModifyIndex +(%d+)"
    kv(site, "put", "-cas", "-modify-index=" .. index, "app/colour", "green")
    assert.matches("CAS failed", site:try { "consul", "kv", "put", "-cas", "-modify-index=" .. index, "app/colour" }
      .stderr)
    assert.equal("green", kv(site, "get", "app/colour"))
    kv(site, "delete", "-recurse", "app/")
    assert.matches("No key exists", site:try { "consul", "kv", "get", "app/colour" }.stderr)
  end)

  it("uses TLS, and has only the rights of its token", function()
    local site <close> = clients.site { secure = "app/" }
    site:export_variables()
    kv(site, "put", "app/colour", "red")
    assert.equal("red", kv(site, "get", "app/colour"))
    assert.matches("403.*Permission denied", site:try { "consul", "kv", "put", "other", "x" }.stderr)
    assert.matches("403", site:try { "consul", "kv", "get", "-token=wrong", "app/colour" }.stderr)
  end)

  it("moves all keys from Consul with the commands of the manual", function()
    local site <close> = clients.site()
    local consul <const> = site:start_consul()
    local values <const> = {
      ["folder/"] = "", ["folder/bytes"] = "\0\255\r\n", ["a%20b%3F%25/%C3%A9"] = "text",
      ["flagged?flags=18446744073709551615"] = "x", large = ("x"):rep(512 * 1024),
    }
    for target, value in pairs(values) do
      assert.equal(200, clients.ask(consul, "PUT /v1/kv/" .. target, value).status)
    end
    site:run { "sh", "-ec", site:configuration "Moving from Consul" }
    assert.equal(5, #json.decode(site.home:read "keys.json"))
    assert.equal(site.home:read "keys.json", kv(site, "export") .. "\n")
  end)
end)

describe("consul lock", function()
  it("runs one command at a time, and does not interrupt it when the leader is killed", function()
    local site <close> = clients.site()
    local function lock(name)
      local script <const> = "echo $0 begins >>log; until [ -e continue ]; do sleep 0.1; done; echo $0 ends >>log"
      return site:spawn {
        "consul", "lock", "-verbose", "-child-exit-code", "-shell=false", "jobs/backup", "sh", "-c", script, name,
      }
    end
    local first <const> = lock "first"
    site:await("the first command", function() return uv.fs_stat(site.home.path .. "/log") end)
    local second <const> = lock "second"
    site:await("the second session", function()
      return #json.decode(clients.ask(site.address, "GET /v1/session/list").body) == 2
    end)
    site:kill_leader()
    assert.equal("first begins\n", site.home:read "log")
    site.home:write("continue", "")
    for _, command in ipairs { first, second } do
      local result <const> = assert(command:wait())
      assert.equal(0, result.code, result.stdout .. result.stderr)
    end
    assert.equal("first begins\nfirst ends\nsecond begins\nsecond ends\n", site.home:read "log")
  end)
end)

describe("kvserver --test finds that consul lock", function()
  it("-child-exit-code reports success for a job that it has killed", function()
    local found <close> = findings.show("findings.md", "The exit code of consul lock")
    assert.matches("signal: terminated", found:log "your-program")
  end)

  it("lets the job of a holder that is cut off run beside the next one", function()
    local found <close> = findings.show("findings.md", "Two jobs under consul lock")
    assert.matches("consul lock was cut off until its lease had ended.*| flock: failed to get lock", found.output)
  end)
end)

describe("consul watch", function()
  it("reports each change of a key and of a prefix once, also after the leader was killed", function()
    local site <close> = clients.site()
    assert(site.client:put("app/colour", "red"))
    local watches <const> = {
      site:spawn { "consul", "watch", "-type=key", "-key=app/colour", "cat" },
      site:spawn { "consul", "watch", "-type=keyprefix", "-prefix=app/", "cat" },
    }
    local function await_values(expected) -- in base64
      for _, watch in ipairs(watches) do
        site:await(expected, function()
          local seen <const> = {}
          for line in watch.stdout:gmatch "([^\n]+)\n" do seen[#seen + 1] = line:match '"Value":"(.-)"' or "none" end
          return table.concat(seen, " ") == expected
        end)
      end
    end
    await_values "cmVk"
    site:kill_leader()
    assert(site.client:put("other", "x"))
    assert(site.client:put("app/colour", "green"))
    await_values "cmVk Z3JlZW4="
    assert(site.client:delete "app/colour")
    await_values "cmVk Z3JlZW4= none"
  end)
end)

describe("Consul", function()
  it("gives the same responses as kvserver to 10,000 random calls", function()
    local result <const> = process.run {
      args = { process.self(), "spec/clients/compare_with_consul.lua" }, timeout_ms = 2 * clients.TIMEOUT_MS,
    }
    assert.equal(0, result.code, result.stderr)
    assert.matches("10000 calls of seed 1 gave the same responses", result.stdout)
  end)
end)
