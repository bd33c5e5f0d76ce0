-- Tests kvctl history, --from, and --restore and --inspect with a saved log, from the side of their users.
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local own_address = require "spec.support.own_address"
local process = require "kvserver.process"
local saved_log = require "spec.support.saved_log"
local terminal = require "spec.support.terminal"

local function run(endpoints, line, ...)
  local words <const> = {}
  for word in line:gmatch "%S+" do words[#words + 1] = word end
  table.move({ ... }, 1, select("#", ...), #words + 1, words)
  return kvctl.run({ endpoints = endpoints }, table.unpack(words))
end

local function output(...)
  local result <const> = run(...)
  assert.equal(0, result.code, result.stderr)
  return result.stdout, result.stderr
end

local function kvserver(...)
  return process.run { args = { process.self(), ... }, timeout_ms = 60000 }
end

describe("with a saved log,", function()
  local READS <const> = { "get p/a", "get p/a -o json", "get p/new --default 0", "get --prefix p/", "ls",
    "ls p/ --reverse --before p/c -o csv", "ls p/ --folders", "export p/", "export --format consul" }
  local w, before, deletion, printed
  setup(function()
    w, printed = saved_log.world(), {}
    w:follow()
    w:save()
    local c <close> = client.connect(w.address, { timeout_ms = 60000 })
    assert(c:mput({ ["p/a"] = "1", ['p/b/"'] = "\xff", ["p/b/d"] = "", ["p/\0%FF"] = "\27", q = "2" }).ok)
    assert.equal(200, c:http("PUT", "/v1/kv/p/flags?flags=18446744073709551615", { body = "3" }).status)
    before = c:put("p/a", "2").index
    for _, line in ipairs(READS) do printed[line] = output(w.address, line) end
    deletion = c:delete_prefix("p/").index
    w:save(c:put("p/new", "1").index)
    w:stop_following()
  end)
  teardown(function() w:__close() end)

  local function offline(line, ...)
    return output(closed_port.ADDRESS, line, "--from", w.path, ...)
  end

  it("the reading commands print what they printed at an index, without a node", function()
    for _, line in ipairs(READS) do
      local text <const>, notes <const> = offline(line, "--at", tostring(before))
      assert.equal(printed[line], text, line)
      assert.matches(("^kvctl: reached index %d, the state at %%d+%%-.*Z\n$"):format(before), notes)
    end
    assert.equal("p/new\nq\n", (offline "ls"))
  end)

  it("they also read one backup, but only at its index", function()
    local file <const> = w.dir.path .. "/one.backup"
    output(w.address, "backup", file)
    assert.equal("1", (output(closed_port.ADDRESS, "get p/new --from", file)))
    for line, cause in pairs {
      ["get q --at 1 --from"] = "only the state at index", ["history q --from"] = "no saved log",
    } do
      local result <const> = run(closed_port.ADDRESS, line, file)
      assert.same({ 1, "" }, { result.code, result.stdout })
      assert.matches(cause, result.stderr)
    end
  end)

  it("they refuse what they cannot do, despite --default", function()
    for _, case in ipairs {
      { 1, "outside the saved ranges.*can restore:\n  index %d", "get q --default 0 --at 999 --from", w.path },
      { 1, "no such file", "get q --default 0 --from", w.path .. "-not" },
      { 1, "expected a key", "get --default 0 --from", w.path, "" },
      { 2, "empty string", "export --from", "" },
      { 2, "with a zone, such as", "ls --at 2026-03-02T09:15 --from", w.path },
      { 2, "a time needs %-%-from", "export --at", "1h ago" },
      { 2, "a time needs %-%-from", "history q --since", "1h ago" },
      { 2, "not possible with %-%-from", "ls --read stale --from", w.path },
    } do
      local result <const> = run(w.address, table.unpack(case, 3))
      assert.same({ case[1], "" }, { result.code, result.stdout }, case[3])
      assert.matches(case[2], result.stderr)
    end
  end)

  it("kvctl history lists what watch --previous does, and adds the times", function()
    local watched <const> = output(w.address, "watch --prefix p/ --after 0 --previous --count 12 -o json")
    local listed <const>, notes <const> = output(w.address, "history --prefix p/ -o json")
    assert.equal(watched, listed)
    assert.matches("begins at index 1\n", notes)
    local saved <const>, count <const> = offline("history --prefix p/ -o json")
      :gsub(',"time":"[%d:.TZ-]+","not_before":"[%d:.TZ-]+"', "")
    assert.same({ watched, 12 }, { saved, count })
  end)

  it("kvctl history lists one key, since an index", function()
    local since <const> = "history p/b/d --since " .. deletion
    assert.equal(deletion .. " delete p/b/d (was )\n", (output(w.address, since)))
    assert.matches("^" .. deletion .. " %d[%d:.TZ-]+ %- delete p/b/d %(was %)\n$", (offline(since)))
    assert.equal("index,op,key,value,reason,previous,time,not_before,token\n", (offline "history p/b -o csv"))
    assert.matches("= \\x1b\n", (offline "history --prefix p/"))
  end)

  it("kvctl history refuses an index beyond the end, but not the next one #long", function()
    for _, from in ipairs { "", " --from " .. w.path } do
      assert.equal("", (output(w.address, "history p/new --since " .. deletion + 2 .. from)))
      local result <const> = run(w.address, "history p/new --since " .. deletion + 3 .. from)
      assert.same({ 1, "" }, { result.code, result.stdout })
      assert.matches("since: .*index.* " .. deletion + 1, result.stderr)
    end
  end)

  it("the console has kv.history, and `from` for export", function()
    local other <close> = console.world()
    local c <close> = other:console()
    local kv <const>, file <const> = c.environment.kv, w.dir.path .. "/keys.jsonl"
    assert.same({}, { table.unpack(kv.history "p/a") })
    local list <const> = kv.history("p/a", { from = w.path, since = before })
    assert.same({ 2, "1", "delete" }, { #list, list[1].previous.value, list[2].op })
    assert.equal(12, #kv.history { prefix = "p/", from = w.path })
    assert.equal(before, c.environment.export(file, { prefix = "p/", from = w.path, at = before }).index)
    assert.equal(printed["export p/"], directory.read_file(file))
  end)

  it("--restore makes a cluster with the state at an index", function()
    local data <const> = w.dir.path .. "/restored"
    local outside <const> = kvserver("--restore", w.path, "--at", "1h ago", "--data", data)
    assert.equal(4, outside.code)
    assert.matches("can restore:\n  index %d", outside.stderr)
    local result <const> = kvserver("--restore", w.path, "--at", before, "--data", data, "--listen", "127.0.0.1:7000")
    assert.equal(0, result.code, result.stderr)
    assert.matches(("^restored .*/saved to .*\nindex %d, 6 keys"):format(before), result.stdout)
    assert.matches('"source":"' .. w.path, w.dir:read "restored/FORMAT", 1, true)
    local node <close> = http.node { data = data, listen = own_address.ANY_PORT }
    assert.equal(printed["export p/"], (output(node:url(), "export p/")))
    assert.equal(4, kvserver("--restore", w.dir.path .. "/data", "--at", before, "--data", data .. "2").code)
  end)

  it("--inspect shows the ranges, and exits with 4 after damage", function()
    local result = kvserver("--inspect", w.path, "--json")
    assert.same({ 0, deletion + 1 }, { result.code, json.decode(result.stdout).ranges[1].last_index })
    w:copy("saved", "damaged")
    local name <const> = w:catalog().files[2].path:gsub("^.*/saved/", "damaged/")
    w.dir:write(name, w.dir:read(name):sub(1, -2))
    result = kvserver("--inspect", w.dir.path .. "/damaged")
    assert.equal(4, result.code)
    assert.matches("can restore index .*\n  gap: .*\nproblem: .*kvlog: the file is cut", result.stdout)
  end)
end)

describe("kvctl export --from #long", function()
  it("gives a key the TTL of a session that deletes it, or fails", function()
    local node <close> = http.node()
    local dir <close> = directory.new()
    local c <close> = client.connect(node:url())
    for key, session in pairs {
      a1 = { TTL = "90s", Behavior = "delete" }, a2 = { TTL = "90s" }, b = { Behavior = "delete" },
    } do
      local id <const> = json.decode(c:http("PUT", "/v1/session/create", { body = json.encode(session) }).body).ID
      assert.equal(200, c:http("PUT", ("/v1/kv/%s?acquire=%s"):format(key, id), { body = "1" }).status)
    end
    local path <const> = dir.path .. "/backup"
    output(node:url(), "backup", path)
    assert.equal("key,value,ttl_ms\na1,1,90000\na2,1,\n", (output(node:url(), "export a --format csv --from", path)))
    local result <const> = run(node:url(), "export b --from", path)
    assert.same({ 1, "" }, { result.code, result.stdout })
    assert.matches("which has no TTL; pass %-%-no%-ttl", result.stderr)
    assert.equal("b=1\n", (output(node:url(), "export b --format env --no-ttl --from", path)))
    assert.equal(output(node:url(), "get a1 -o json"), (output(node:url(), "get a1 -o json --from", path)))
  end)
end)

describe("kvctl history", function()
  it("lists what a node with a short history still has, and says where that begins", function()
    local node <close> = http.node { watch_history_bytes = 65536 }
    local last
    for i = 1, 20 do last = node:put("a", i .. ("x"):rep(10000)) end
    local text <const>, notes <const> = output(node:url(), "history a")
    local first <const> = tonumber(notes:match "begins at index (%d+); .*%-%-from")
    assert.is_true(first > last - 7 and first < last)
    assert.same({ first, last - first + 1 }, { tonumber(text:match "^%d+"), select(2, text:gsub("\n", "")) })
  end)

  it("fails if the node lacks changes after --since", function()
    local node <close> = http.node { watch_history_bytes = 65536 }
    local last
    for i = 1, 20 do last = node:put("a", i .. ("x"):rep(10000)) end
    local result <const> = run(node:url(), "history a --since 3")
    assert.same({ 1, "" }, { result.code, result.stdout })
    assert.matches("no longer has the changes at the indices 3 to %d+; .*%-%-from", result.stderr)
    assert.matches("^" .. last .. " put a", (output(node:url(), "history a --since " .. last)))
  end)

  it("lists the other changes, and then fails, if a saved log has a gap after --since #long", function()
    local w <close> = saved_log.world { snapshot_threshold = 0 }
    w:follow()
    w:save()
    local before <const> = w:save(w.node:put("a", "1"))
    w:stop_following()
    local lost <const> = w.node:put("a", "2")
    w:drop_log()
    w:follow()
    w:save(lost)
    local after <const> = w:save(w.node:put("a", "3"))
    local result <const> = run(w.address, "history a --from", w.path, "--since", tostring(before))
    assert.equal(1, result.code)
    assert.matches("put a = 1\n.*put a = 3", result.stdout)
    assert.matches("gap: .*the list is incomplete", result.stderr)
    assert.equal(result.stdout, (output(w.address, "history a --from", w.path)))
    assert.matches("put a = 3", (output(w.address, "history a --from", w.path, "--since", tostring(after))))
  end)

  it("lists a deletion whose JSON has more than 64 MiB #long", function()
    local node <close> = http.node()
    for i = 1, 12 do node:put("big/" .. i, ("\1"):rep(1000000)) end
    local index <const> = math.tointeger(node:ask("DELETE /kv?prefix=big/").headers["x-raft-index"])
    local script <const> = '"$0" history --prefix big/ --since $1 -o json --endpoints $2 --timeout 1m | wc -l'
    local result <const> = process.run {
      args = { "bash", "-o", "pipefail", "-c", script, kvctl.PATH, index, node:url() }, timeout_ms = 120000,
    }
    assert.same({ 0, "12\n" }, { result.code, result.stdout })
  end)

  it("lists changes that exceed its memory, and a long replay shows its progress on a terminal #long", function()
    local w <close> = saved_log.world()
    for i = 1, 34 do w.node:put("big/" .. i, ("x"):rep(1000000)) end
    w:follow()
    w:save()
    w:save(math.tointeger(w.node:ask("DELETE /kv?prefix=big/").headers["x-raft-index"]))
    local list <const> = saved_log.changes(w.path)
    assert.same({ 34, 1000000 }, { #list, #list[34].previous.value })
    local t <close> = terminal.start { kvctl.PATH, "ls", "--from", w.path }
    t:expect "reading the backup"
    t:expect "reached index"
  end)
end)
