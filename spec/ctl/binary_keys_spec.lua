-- Carries keys of any bytes through kvctl, its formats, a shell, the console, hooks and a backup, and back.
local binary_keys = require "spec.support.binary_keys"
local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local seeded = require "spec.support.seeded"
local transfer_world = require "spec.support.transfer_world"
local types = require "kvserver.types"
local wait_until = require "spec.support.wait_until"

local column <const>, listed <const> = binary_keys.column, binary_keys.listed
local TIMEOUT_MS <const> = 120000

-- Returns the output of `etcdctl get -w json` for keys that are their own values.
local function etcd_export(keys)
  local kvs <const> = {}
  for i, key in ipairs(keys) do kvs[i] = { key = types.base64_encode(key), value = types.base64_encode(key) } end
  return json.encode { header = {}, kvs = kvs }
end

-- Returns the real bytes of all keys, and of their values.
local function stored(http)
  local keys <const>, values <const> = {}, {}
  local response <const> = assert(http:http("POST", "/v3/kv/range", { body = '{"key":"AA==","range_end":"AA=="}' }))
  for i, kv in ipairs(json.decode(response.body).kvs or {}) do
    keys[i], values[i] = types.base64_decode(kv.key), types.base64_decode(kv.value)
  end
  return keys, values
end

describe("an export with keys of any bytes", function()
  it("comes from etcd, and back from each format", seeded.run(function(random)
    local w <close>, keys <const> = transfer_world.open(), binary_keys.draw(random, 300)
    assert.same(listed(keys), w:import(etcd_export(keys), { dry_run = true }).added)
    w:import(etcd_export(keys))
    assert.error_matches(function() w:export { format = "env" } end, "the name of a variable")
    for _, format in ipairs { "jsonl", "csv", "consul" } do
      local text <const>, at <const> = w:export { format = format }, w:last_index()
      assert.same({ keys = #keys, format = format, added = {}, changed = {}, removed = {} },
        w:import(text, { dry_run = true }))
      assert.equal(#keys, w.node:http():delete_prefix("", { all = true }).deleted)
      assert.equal(text, w:export { format = format, at = at })
      w:import(text)
      assert.same({ keys, keys }, { stored(w.node:http()) })
    end
  end))

  it("strips, adds and prunes prefixes by their bytes", function()
    local w <close> = transfer_world.open()
    w:import(etcd_export { "\xc3/", "\xc3\xa9", "\xc3\xff", "\xc4/", "\xc4\0", "\xc4\1" })
    local text <const> = w:export { prefix = "\0%C3", strip_prefix = true }
    assert.same({ "\0%C4%00", "\0%C4%01" }, w:import(text, { prefix = "\0%C4", prune = true }).removed)
    assert.same({ "\xc3/", "é", "\xc3\xff", "\xc4/", "ĩ", "\xc4\xff" }, (stored(w.node:http())))
    w:assert_refused('{"key":"\\u0000%FF","value":"","flags":1}', "a binary key cannot have flags")
    w:assert_refused(text, "prefix: not valid UTF-8", { prefix = "\xc4" })
  end)

  it("names a key in a message as kvctl takes it", function()
    local w <close>, line <const> = transfer_world.open(), '{"key":"p\\u0000%FF","value":"1"}\n'
    local function assert_named(f, ...)
      assert.matches("p\\xff%FF", tostring(select(2, pcall(f, w, ...))), 1, true)
    end
    w:import(line)
    assert_named(w.export, { format = "env" })
    assert_named(w.export, { prefix = "p\0%FF", strip_prefix = true })
    for _, text in ipairs {
      line .. line:gsub("1", "2"), line:gsub("}", ',"flags":1}'), line:gsub(',"value":"1"', ""),
      line:gsub("%%FF", ("%%FF"):rep(5000)), etcd_export { "p" .. ("\xff"):rep(65535) },
    } do
      assert_named(w.import, text, { format = text:find "^{\"key" and "jsonl" or "etcd" })
    end
    assert_named(w.import, line, { prefix = "p\0%FF", prune = true })
    assert_named(w.import, "[]", { prefix = "p\0%FF", prune = true })
  end)

  it("carries the longest key that a node can take", function()
    local w <close>, keys <const> = transfer_world.open { max_key_bytes = 65535 }, { ("\xff"):rep(65535) }
    w:import(etcd_export(keys))
    assert.same({}, w:import(w:export(), { dry_run = true }).added)
    assert.same(keys, (stored(w.node:http())))
  end)

  it("writes nothing to a cluster whose command level is too low", function()
    local w <close> = transfer_world.open { command_level = 8, enable_faults = true }
    local _, why <const> = pcall(w.import, w, '{"key":"a","value":"1","flags":1}\n{"key":"\\u0000%FF","value":"1"}')
    assert.matches("upgrade them", tostring(why))
    assert.same({}, (stored(w.node:http())))
  end)
end)

describe("keys of any bytes", function()
  local dir, node, http, keys

  local function start(data)
    node = child.node({ "--data", data, "--hooks", "hooks.lua" }, { cwd = dir.path })
    http = client.connect("127.0.0.1:" .. node.port, { timeout_ms = TIMEOUT_MS, retry_ms = TIMEOUT_MS })
  end

  local function stop()
    http:close()
    node:destroy()
  end

  local function sh(script)
    local result <const> = process.run {
      args = { "sh", "-ec", script }, cwd = dir.path, timeout_ms = TIMEOUT_MS,
      env = { KVSERVER_ENDPOINTS = "127.0.0.1:" .. node.port, PATH = kvctl.PATH:match "^(.*)/" .. ":/usr/bin:/bin" },
    }
    assert.same({ 0, "" }, { result.code, result.code ~= 0 and result.stderr or "" })
    return result.stdout
  end

  before_each(seeded.run(function(random)
    dir, keys = directory.new(), binary_keys.draw(random, 25)
    dir:write("hooks.lua", [[on("change", "hook\0%FF", function(change) kv.put("seen", change.key) end)]])
    dir:write("etcd.json", etcd_export(keys))
    start "data"
    sh "kvctl import etcd.json"
  end))
  after_each(function()
    stop()
    dir:remove()
  end)

  it("pass through the lines, arguments and variables of a shell #long", function()
    assert.equal(table.concat(keys), sh [[kvctl ls | while IFS= read -r key; do kvctl get -- "$key"; done]])
    assert.equal(table.concat(keys),
      sh(([[kvctl watch --prefix '' --after 1 --count %d -- sh -c 'kvctl get -- "$KVSERVER_KEY"']]):format(#keys)))
    assert.equal("l\xff%00\n", sh "kvctl lock 'l\xff%00' -- printenv KVSERVER_LOCK_NAME")
    assert.matches("not valid UTF%-8", sh "! kvctl del 'p/\xff' 2>&1")
    assert.equal(#listed(keys, "p/\xff") .. "\n", sh "kvctl del --prefix 'p/\xff%FF'")
  end)

  it("appear in tables and errors as they are typed, because a shell would cut a copy at the NUL", function()
    local lease <const> = sh("kvctl lease grant 1h"):match "%d+"
    sh("kvctl put 'shown/\xff%FF%2F' 1 --lease " .. lease)
    for _, command in ipairs {
      "kvctl export 'shown/\xff%FF%00' 2>&1",
      "kvctl du shown/", "kvctl ls shown/ -o table", "kvctl lease get " .. lease, "! kvctl get 'shown/\xff%FF' 2>&1",
    } do
      assert.matches("shown/\\xff%FF", sh(command), 1, true)
    end
    assert.equal("shown/\0%FF%2F", json.decode(sh "kvctl du shown/ -o json")[1].folder)
  end)

  it("are spelled in listings, in the console and for hooks", function()
    assert.same(listed(keys), column(json.decode(sh "kvctl ls -o json")))
    for _, at in ipairs { "", "--at " .. http:status().last_applied } do
      assert.same(listed(keys, "p/", true), column(json.decode(sh("kvctl ls --folders p/ -o json " .. at))))
    end
    assert.equal("\xff", http:mget({ "\0%FF" }).values["\0%FF"])
    assert(http:mdelete({ "\0%FF" }).ok)
    assert.matches('"keys":["\\u0000%FF"]', sh "kvserver --console data -e 'raft.log()'", 1, true)
    sh [[kvserver --console data --rw -e 'kv.put("hook\0%FF%00", "1")']]
    wait_until(function() return http:get("seen").value == "hook\0%FF%00" end)
  end)

  it("get the same refusal from each function of Lua, unless they are spelled", function()
    local key <const>, refusal <const> = "p/\xff", http:get "p/\xff"
    local function assert_refused(result)
      assert.same({ false, 400, refusal.err_code, refusal.err_msg },
        { result.ok, result.status, result.err_code, result.err_msg })
    end
    assert_refused(http:put(key, "1"))
    assert_refused(http:cas(key, "", "1"))
    assert_refused(http:add(key))
    assert_refused(http:mput { a = "1", [key] = "1" })
    assert_refused(http:mget { "a", key })
    assert_refused(http:mdelete { "a", key })
    assert_refused(http:txn { ["if"] = { { key = key, exists = true } } })
    for _, item in ipairs { { put = key, value = "1" }, { get = key }, { delete = key }, { add = key } } do
      assert_refused(http:txn { ["then"] = { item } })
      assert_refused(http:txn { ["else"] = { item } })
    end
    assert.matches(refusal.err_msg, sh [[! kvserver --console data --rw -e 'kv.add("p/\xff")' 2>&1]], 1, true)
  end)

  it("come back from a backup", function()
    assert.matches("a verified backup", sh "kvctl backup saved")
    sh "kvserver --inspect saved"
    sh("kvserver --restore saved --data restored --id n1 --listen 127.0.0.1:" .. node.port)
    stop()
    start "restored"
    assert.same({ keys, keys }, { stored(http) })
  end)
end)
