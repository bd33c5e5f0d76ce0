-- Opens data directories, backups and exports that released versions have written.
-- formats/write.sh describes their content.
local child = require "spec.support.child"
local closed_port = require "spec.support.closed_port"
local cluster = require "kvserver.cluster"
local datadir = require "kvserver.datadir"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local http = require "spec.support.http"
local inspect = require "kvserver.tools.inspect.directory"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local kvsm = require "native.kvsm"
local own_address = require "spec.support.own_address"
local past = require "native.past"
local process = require "kvserver.process"
local server = require "kvserver.server"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local HOST <const> = cluster.own_host()
local PEERS <const> = ("n1=@:7302,n2=@:7301,n3=@:7303"):gsub("@", HOST)

local function shell(dir, script)
  return process.run { args = { "sh", "-c", script }, cwd = dir.path, timeout_ms = TIMEOUT_MS }
end

local function unpacked(format)
  local dir <const> = directory.new()
  local archive <const> = ("spec/server/formats/%s.tar.gz"):format(format)
  assert.equal(0, process.run({ args = { "tar", "-C", dir.path, "-xzf", archive }, timeout_ms = TIMEOUT_MS }).code)
  return dir
end

local function checksums(dir, name)
  return shell(dir, ("find %s -type f | sort | xargs cksum"):format(name)).stdout
end

local starts_count = 0

-- Starts a node, and checks that its first write succeeds. That write has a fingerprint, and arrives while the data may
-- still have its stored command level. The key is deleted again.
local function start(options, headers)
  local node <const> = http.node(options)
  starts_count = starts_count + 1
  local body <const> = json.encode { value = "1", client_id = "first-" .. starts_count, seq = 1 }
  local written <const> = node:ask("PUT /kv/first", body, headers)
  assert.equal(200, written.status, written.body)
  assert.equal(1, json.decode(node:ask("DELETE /kv/first", nil, headers).body).deleted)
  return node
end

-- Returns the entries of a listing, with only the given fields.
local function entries_of(listing, fields)
  local entries <const> = {}
  for i, entry in ipairs(json.decode(listing).entries) do
    entries[i] = {}
    for _, field in ipairs(fields) do entries[i][field] = entry[field] end
  end
  assert.is_true(#entries > 40)
  return entries
end

-- Checks that the node has the keys of the stored listing, and answers retries with their stored results.
local function assert_whole(node, listing, fields, headers)
  assert.same(entries_of(listing, fields), entries_of(node:ask("GET /kv?limit=1000", nil, headers).body, fields))
  if headers then return end -- with a token, the client ids are those of other clients
  for _, part in ipairs { "a", "b" } do
    local function retry(path, body)
      local response <const> = node:ask("POST /kv/" .. path, (body:gsub("@", part)))
      assert.equal("same", response.headers["x-replay"])
      return json.decode(response.body)
    end
    assert.is_true(retry("cas", '{"key":"@/x","expected":"1","value":"2","client_id":"@-ok","seq":1}').ok)
    assert.equal("cas_failed",
      retry("cas", '{"key":"@/x","expected":"1","value":"3","client_id":"@-failed","seq":2}').err_code)
    assert.equal(2, retry("mdelete", '{"keys":["@/1","@/2"],"client_id":"@-deleted","seq":3}').deleted)
  end
end

local function restore(dir, source)
  return datadir.restore({ data = dir.path .. "/new", listen = closed_port.ADDRESS }, dir.path .. "/" .. source)
end

describe("a data directory of format 1", function()
  local FIELDS <const> = { "key", "value", "value_base64" }

  -- Starts a node, which must refuse the directory, and runs the command that the node prints.
  local function convert(dir, arguments)
    local refused <const> = child.run(arguments)
    assert.equal(4, refused.code)
    local command <const> = assert(refused.stderr:match "has format 1.*: kvserver (%-%-restore [^\n]*)\n$")
    local result <const> = shell(dir, texts.shell_word(process.self()) .. " " .. command)
    assert(result.code == 0, result.stderr)
    return result.stdout
  end

  it("of a stopped node is converted by the command that the node prints, and stays unchanged", function()
    local dir <close> = unpacked(1)
    local before <const> = checksums(dir, "stopped")
    convert(dir, { "--data", dir.path .. "/stopped/", "--listen", closed_port.ADDRESS, "--enable-faults" })
    assert.equal(before, checksums(dir, "stopped"))
    local node <close> = start { data = dir.path .. "/stopped-new" }
    assert_whole(node, dir:read "stopped.json", FIELDS)
  end)

  it("of a killed member is converted by the printed command, which then tells the other members to join", function()
    local dir <close> = unpacked(1)
    assert(os.rename(dir.path .. "/killed", dir.path .. "/it's old"))
    local printed <const> = convert(dir, { "--data", dir.path .. "/it's old", "--id", "n2", "--peers", PEERS,
      "--fixed-leader", "n1" })
    assert.matches(("kvserver %-%-id n3 %-%-listen @:7303 %-%-data [^\n]* %-%-join @:7301\n"):gsub("@", HOST), printed)
    local node <close> = start { data = dir.path .. "/it's old-new", id = "n2" }
    assert_whole(node, dir:read "killed.json", FIELDS)
  end)

  it("gets a command with an unused target if it was converted before", function()
    local dir <close> = unpacked(1)
    local arguments <const> = { "--data", dir.path .. "/stopped", "--listen", "127.0.0.1:0" }
    convert(dir, arguments)
    assert.matches("/stopped-new is its converted copy", child.run(arguments).stderr, 1, true)
    assert.matches("/stopped-new2\n", convert(dir, arguments), 1, true)
  end)

  it("loses only the last batch if a power cut has torn this batch", function()
    local dir <close> = unpacked(1)
    local _, records <const> = inspect.look(dir.path .. "/killed")
    local last <const>, segment = records[#records], dir:last_segment "killed/"
    local bytes <const> = dir:read(segment)
    dir:write(segment, bytes:sub(1, last.offset + 4) .. ("\0"):rep(#bytes - last.offset - 4))
    assert.equal("torn", inspect.look(dir.path .. "/killed").log.verdict)
    assert.equal(last.first_index - 1, assert(restore(dir, "killed")).source_index)
  end)

  it("is refused if a value in its snapshot has changed", function()
    local dir <close> = unpacked(1)
    local name <const> = "stopped/snap/" .. dir:names("stopped/snap")[1]
    dir:write(name, (dir:read(name):gsub('"value":"2"', '"value":"3"')))
    local _, status, message = restore(dir, "stopped")
    assert.equal("corrupt", status)
    assert.matches("digest: does not match", message, 1, true)
  end)

  it("is complete according to --inspect", function()
    local dir <close> = unpacked(1)
    for name, first_line in pairs { stopped = "format 1, node n1 of n1\n", killed = "node n2 of n1, n2, n3\n" } do
      local result <const> = child.run { "--inspect", dir.path .. "/" .. name }
      assert.equal(0, result.code)
      assert.matches(first_line, result.stdout, 1, true)
      assert.matches("entries 1 to %d+, last term %d+; term %d+, voted for n%d;", result.stdout)
      assert.matches("verdict: the data is complete; convert it with kvserver --restore", result.stdout, 1, true)
    end
  end)

  it("is not continued by a node even if its FORMAT was replaced", function()
    local dir <close> = unpacked(1)
    dir:write("killed/FORMAT", '{"format":2,"id":"n1","number":"00000000000000ff","starts":1}')
    local node <close>, why = require("kvserver.server").start { data = dir.path .. "/killed", listen = "127.0.0.1:0" }
    assert.is_nil(node)
    assert.matches("the segment belongs to a data directory of format 1", why, 1, true)
  end)
end)

describe("the data of format 2", function()
  local FIELDS <const> = { "key", "value", "value_base64", "created", "modified", "lease" }

  -- A node with a new address asks at its stored one whether the original still runs.
  setup(function()
    for port = 7301, 7303 do closed_port.hold(port) end
  end)

  local function authorization(dir, name, token)
    return { "Authorization: Bearer " .. dir:read(("%s.%s.secret"):format(name, token)):match "%S+" }
  end

  local function assert_opens(dir, data, name)
    do
      local node <close> = start { listen = own_address.ANY_PORT, data = dir.path .. "/" .. data }
      assert_whole(node, dir:read(name .. ".json"), FIELDS)
      local lease <const> = json.decode(node:ask("GET /kv/a/leased").body).lease
      assert.same({ "a/leased" }, json.decode(node:ask("GET /leases/" .. lease).body).keys)
    end
    local options <const> = { listen = own_address.ANY_PORT, data = dir.path .. "/" .. data, tokens = true }
    local node <close> = start(options, authorization(dir, name, "a"))
    for _, token in ipairs { "a", "b" } do
      assert_whole(node, dir:read(name .. ".json"), FIELDS, authorization(dir, name, token))
    end
  end

  -- Checks the keys and sessions of Consul's API, and that the lock of an ended session is still delayed.
  local function assert_consul(node, dir, name)
    assert.same(json.decode(dir:read(name .. ".consul.json")), json.decode(node:ask("GET /v1/kv/?recurse").body))
    local sessions <const> = json.decode(dir:read(name .. ".sessions.json"))
    assert.same(sessions, json.decode(node:ask("GET /v1/session/list").body))
    assert.equal("false", node:ask("PUT /v1/kv/b/ended?acquire=" .. sessions[1].ID, "me").body)
    assert.equal("true", node:ask("PUT /v1/kv/b/free?acquire=" .. sessions[1].ID, "me").body)
    assert.equal("true", node:ask("DELETE /v1/kv/b/free").body)
  end

  for _, name in ipairs { "stopped", "killed" } do
    it(("of a %s node opens with its keys, leases, tokens and clients"):format(name), function()
      local dir <close> = unpacked(2)
      assert.is_true(inspect.look(dir.path .. "/" .. name).ok)
      assert_opens(dir, name, name)
    end)
  end

  it("opens with a wildcard address in --peers, which a new directory refuses", function()
    local dir <close> = unpacked(2)
    local host <const> = cluster.own_host()
    local function arguments(data)
      return { process.self(), "--data", dir.path .. "/" .. data, "--listen", host .. ":7301",
        "--peers", "n1=0.0.0.0:7301,n2=" .. host .. ":7302" }
    end
    local new <const> = process.run { args = arguments "new", timeout_ms = TIMEOUT_MS }
    assert.equal(2, new.code)
    assert.matches("got n1=0.0.0.0:7301", new.stderr, 1, true)
    local node <close> = process.spawn { args = arguments "stopped" }
    assert(node:wait_line "ready on")
    node:kill "sigterm"
    assert.matches("wildcard_in_peers", assert(node:wait(TIMEOUT_MS)).stderr, 1, true)
  end)

  it("in a backup is restored with its keys, leases, tokens and clients", function()
    local dir <close> = unpacked(2)
    assert(restore(dir, "backup"))
    assert_opens(dir, "new", "stopped")
  end)

  it("in a backup is restored above the index that its own version would choose, unless an option says so", function()
    local dir <close> = unpacked(2)
    local former <const> = (os.time() - 1704067200) * 1000000
    local function index(name, ...)
      local done <const> = child.run { "--restore", dir.path .. "/backup", "--data", dir.path .. "/" .. name, ... }
      return tonumber(done.stdout:match "continues at index (%d+)" or error(done.stderr))
    end
    assert.is_true(index "default" >= former)
    assert.is_true(index("small", "--revisions", "small") < former // 4)
  end)

  for _, source in ipairs { "stopped", "killed", "backup" } do
    local title <const> = source .. effort.long_if(source == "stopped")
    it(("is upgraded, and keeps write counts and the last change through a restore: %s"):format(title), function()
      local dir <close> = unpacked "2-level-5"
      local data <const> = source == "backup" and assert(restore(dir, source)) and "new" or source
      local sm <close> = kvsm.new()
      local function back_up(node)
        dir:write("upgraded", node:ask("GET /backup").body)
        assert(sm:restore(dir:read "upgraded"))
        return past.read(sm, { first = "a/x" }).first
      end
      local node <close> = start { listen = own_address.ANY_PORT, data = dir.path .. "/" .. data }
      wait_until(function() return back_up(node) and sm:stats().level >= 7 end)
      local old <const> = json.decode(node:ask("GET /kv/a/x").body)
      assert.is_true(old.modified > old.created)
      assert.equal(200, node:ask("PUT /kv/a/x", '{"value":"v"}').status)
      local index <const> = json.decode(node:ask("GET /kv/a/x").body).modified
      local expected <const> = ("a/x=v %d %d 3 0"):format(old.created, index)
      assert.equal(expected, back_up(node))
      assert.equal(index, past.info(sm).last_change)
      assert(datadir.restore({ data = dir.path .. "/again", listen = closed_port.ADDRESS }, dir.path .. "/upgraded"))
      assert.is_true(inspect.look(dir.path .. "/again").ok)
      local restored <close> = http.node { data = dir.path .. "/again" }
      assert.equal(expected, back_up(restored))
      assert.is_true(past.info(sm).last_change > sm:stats().last_applied - 10 and past.info(sm).last_change > index)
    end)

    it(("and command level 5 opens with its sessions, locks and lock delays: %s"):format(title), function()
      local dir <close> = unpacked "2-level-5"
      local data <const> = source == "backup" and assert(restore(dir, source)) and "new" or source
      local name <const> = source == "backup" and "stopped" or source
      assert_opens(dir, data, name)
      local node <close> = start { listen = own_address.ANY_PORT, data = dir.path .. "/" .. data }
      assert_consul(node, dir, name)
    end)
  end

  local function etcd(node, path, request)
    local response <const> = node:ask("POST /v3/" .. path, json.encode(request))
    assert.equal(200, response.status, response.body)
    return json.decode(response.body)
  end

  -- Checks the revisions, versions and leases of all keys.
  local function assert_etcd(node, dir, name)
    local stored <const> = json.decode(dir:read(name .. ".etcd.json")).kvs
    assert.same(stored, etcd(node, "kv/range", { key = "AA==", range_end = "AA==" }).kvs)
    for _, entry in ipairs(stored) do
      if entry.lease then
        local lease <const> = etcd(node, "lease/timetolive", { ID = entry.lease, keys = true })
        assert.same({ "86400", { entry.key } }, { lease.grantedTTL, lease.keys })
      end
    end
  end

  -- Checks that the node remembers the same clients as the release, and none that the release has forgotten.
  local function assert_clients(node, dir, name)
    local expected <const>, actual <const> = {}, {}
    for _, client in ipairs(json.decode(dir:read(name .. ".clients.json"))) do
      expected[client.client_id] = { client.last_index, client.reply }
    end
    for _, client in ipairs((node.server:clients())) do
      if not client.client_id:find "^first%-" then actual[client.client_id] = { client.last_index, client.reply } end
    end
    assert.same(expected, actual)
  end

  local function assert_all_apis(node, dir, name)
    assert_whole(node, dir:read(name .. ".json"), FIELDS)
    assert_etcd(node, dir, name)
    assert_clients(node, dir, name)
    assert_consul(node, dir, name)
  end

  local function level_of(node)
    return json.decode(node:ask("GET /status").body).command_level
  end

  for _, release in ipairs {
    { level = 7, version = "0.2.0" }, { level = 8, version = "0.4.0" }, { level = 9, version = "0.5.0" },
    { level = 10, version = "0.6.0" }, { level = 10, version = "0.11.0" },
  } do
    describe(("and command level %d, written by %s,"):format(release.level, release.version), function()
      local archive <const> = ("2-level-%d-%s"):format(release.level, release.version)

      for _, source in ipairs { "stopped", "killed", "backup" } do
        it("opens whole: " .. source, function()
          local dir <close> = unpacked(archive)
          local data <const> = source == "backup" and assert(restore(dir, source)) and "new" or source
          local name <const> = source == "backup" and "stopped" or source
          local node <close> = start { listen = own_address.ANY_PORT, data = dir.path .. "/" .. data }
          assert_all_apis(node, dir, name)
        end)

        it(("keeps its leases and tokens through a second start: %s #long"):format(source), function()
          local dir <close> = unpacked(archive)
          local data <const> = source == "backup" and assert(restore(dir, source)) and "new" or source
          assert_opens(dir, data, source == "backup" and "stopped" or source)
        end)
      end

      -- The leader cannot raise the level until it has heard from all members.
      for missing = 1, 3 do
        local title <const> = "n" .. missing .. effort.long_if(release.level > 7 or missing > 1)
        it("opens whole at its level while one of three killed members is missing: " .. title, function()
          local dir <close> = unpacked(archive)
          local host <const> = cluster.own_host()
          local peers <const> = { n1 = host .. ":7001", n2 = host .. ":7002", n3 = host .. ":7003" }
          local function member(number)
            local id <const> = "n" .. (number - 1) % 3 + 1
            local data <const> = dir.path .. "/cluster/" .. id
            return { id = id, listen = peers[id], peers = peers, data = data, forward_writes = true }
          end
          local _ <close> = assert(server.start(member(missing + 1)))
          local node <close> = start(member(missing + 2))
          assert_all_apis(node, dir, "cluster")
          -- A later level has other commands for these two writes. The interval begins after all stored keys.
          assert.is_string(etcd(node, "lease/grant", { TTL = 60 }).ID)
          node:put("z", "1")
          assert.equal("1", etcd(node, "kv/deleterange", { key = "eg==", range_end = "AA==" }).deleted)
          assert.equal(release.level, level_of(node))

          local late <close> = start(member(missing))
          wait_until(function() return level_of(late) == types.command_level end)
          assert_all_apis(late, dir, "cluster")
        end)
      end

      for _, format in ipairs { "jsonl", "csv", "consul", "env" } do
        it("in an export is imported whole: " .. format .. effort.long_if(format ~= "jsonl"), function()
          local dir <close> = unpacked(archive)
          local node <close> = http.node()
          local result <const> = kvctl.run({ endpoints = node:url() }, "import", dir.path .. "/export." .. format)
          assert.equal(0, result.code, result.stderr)
          local listing <const> = node:ask("GET /kv?limit=1000").body
          if format == "env" then -- has only the keys below a/env/
            assert.equal(1, #json.decode(listing).entries)
            assert.equal([[it's "$1"]] .. "\n ä", json.decode(node:ask("GET /kv/QUOTED").body).value)
            return
          end
          local fields <const> = { "key", "value", "value_base64" }
          assert.same(entries_of(dir:read "stopped.json", fields), entries_of(listing, fields))
          assert.equal(format == "csv" and 0 or 42, json.decode(node:ask("GET /v1/kv/a/held").body)[1].Flags)
        end)
      end
    end)
  end
end)
