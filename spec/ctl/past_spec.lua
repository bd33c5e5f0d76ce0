-- Tests `at` and `previous` in kvctl and in the Lua client. spec/manual/transcripts_spec.lua runs the undo recipe.
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local commands = require "kvserver.admin.commands"
local http = require "spec.support.http"
local json = require "kvserver.json"
local directory = require "spec.support.directory"
local kvctl = require "spec.support.kvctl"

describe("kvctl", function()
  local node, c
  before_each(function()
    node = http.node()
    c = client.connect(node:url(), { timeout_ms = 60000 })
  end)
  after_each(function()
    c:close()
    node:__close()
  end)

  local function run(line, ...)
    local words <const> = {}
    for word in line:gmatch "%S+" do words[#words + 1] = word end
    return kvctl.run({ endpoints = node:url() }, table.unpack(table.move({ ... }, 1, 1, #words + 1, words)))
  end

  local function output(...)
    local result <const> = run(...)
    assert.equal(0, result.code, result.stderr)
    return result.stdout
  end

  it("prints with --at what it printed at this index, and fails outside of the history #long", function()
    local index <const> = c:mput({ ["p/a"] = "1", ['p/b/"'] = "\xff", ["p/b/d"] = "", q = "2" }).index
    local printed <const> = {}
    for _, line in ipairs { "get p/a", "get p/a -o json", "get p/new --default 0", "get --prefix p/", "ls",
      "ls p/ --folders", "export p/", "export none/" } do
      printed[line] = output(line)
    end
    assert(c:delete_prefix("", { all = true }).ok and c:put("p/new", "1").ok)
    assert.same({ q = "2" }, c:mget({ "q", "p/new" }, { at = index }).values)
    for line, text in pairs(printed) do
      assert.equal(text, output(line .. " --at " .. index), line)
      local failed <const> = run(line .. " --at 999")
      assert.same({ 1, "" }, { failed.code, failed.stdout })
      assert.matches("has not reached this index", failed.stderr)
    end
  end)

  it("exports many keys of the past, with the whole TTL of a lease that has ended #long", function()
    local entries <const> = { { key = "ttl", value = "", ttl_ms = 3600000 } }
    for i = 2, 10001 do entries[i] = { key = "k" .. i, value = "" } end
    local index <const>, before <const> = c:mput(entries).index, output "export"
    assert(c:delete_prefix("k").ok and c:delete("ttl").ok)
    local result <const> = run("export --at " .. index)
    assert.is_true(before:gsub('"ttl_ms":%d+', '"ttl_ms":3600000') == result.stdout)
    assert.equal("", result.stderr)
  end)

  it("exports the past with its flags, also if the key has changed", function()
    assert.equal(200, c:http("PUT", "/v1/kv/a?flags=7", { body = "1" }).status)
    local line <const> = "export --at " .. c:get("a").modified
    assert.equal(200, c:http("PUT", "/v1/kv/a?flags=8", { body = "2" }).status)
    local result <const> = run(line)
    assert.same({ 0, '{"key":"a","value":"1","flags":7}\n', "" }, { result.code, result.stdout, result.stderr })
  end)

  it("exports a key of a backup with the whole TTL of its lease #long", function()
    local dir <close> = directory.new()
    assert(c:put("a", "1", { ttl_ms = 3600000 }).ok)
    output("backup " .. dir.path .. "/saved")
    assert.equal('{"key":"a","value":"1","ttl_ms":3600000}\n', output("export a --from " .. dir.path .. "/saved"))
  end)

  it("fails if the prefix of an export has no keys, and looks like a file", function()
    assert.same({ 1, 0, 0 }, { run("export keys.jsonl").code, run("export --prefix keys.jsonl").code,
      run("export none/").code })
  end)

  it("passes on the replaced values with watch --previous", function()
    assert(c:put("a", "old").ok and c:delete("a").ok)
    local line <const> = "watch a --after 0 --count 2 --previous "
    assert.equal("3 put a = old\n4 delete a (was old)\n", output(line))
    assert.equal("index,op,key,value,reason,previous\n3,put,a,old,,\n4,delete,a,,deleted,old\n",
      output(line .. "-o csv"))
    local first <const>, second <const> = output(line .. "-o json"):match "^(.-)\n(.*)$"
    assert.same({ json.null, "old" }, { json.decode(first).previous, json.decode(second).previous.value })
    assert.equal("none\nold\n", output(line .. "-- sh -c", 'echo "${KVSERVER_PREVIOUS-none}"'))
  end)
end)

describe("the command history", function()
  it("fails if the node drops changes between two pages", function()
    local warn <const> = stub(arguments, "warn")
    finally(function() warn:revert() end)
    local busy <const> = { scan = function() return { ok = true, index = 30 } end }
    function busy.changes(_, query)
      if query.after == 10 then return { err_code = "compacted", first_index = 21 } end
      return { ok = true, events = {}, index = query.after + 10 }
    end
    local ok <const>, failure <const> = pcall(commands.by_name["kv.history"].in_console,
      { http = function() return busy end }, "k")
    assert.is_false(ok)
    assert.matches("no longer has the changes at the indices 11 to 20", failure.message)
  end)
end)
