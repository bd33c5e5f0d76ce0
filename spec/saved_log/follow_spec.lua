-- Tests how `kvctl backup --follow` continues a log: after a pause, a gap, a rollback or a restore.
local backup = require "kvserver.admin.transfer.backup"
local catalog = require "kvserver.admin.saved_log.catalog"
local closed_port = require "spec.support.closed_port"
local cluster = require "kvserver.cluster"
local datadir = require "kvserver.datadir"
local errors = require "kvserver.errors"
local feed = require "kvserver.admin.saved_log.feed"
local files = require "kvserver.base.files"
local follow = require "kvserver.admin.saved_log.follow"
local http = require "spec.support.http"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local remote = require "kvserver.tools.session.remote"
local saved_log = require "spec.support.saved_log"
local task = require "kvserver.task"
local types = require "kvserver.types"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local refusal <const> = saved_log.refusal

local function listed(path)
  local lines <const> = {}
  for i, change in ipairs(saved_log.changes(path)) do lines[i] = ("%s=%s"):format(change.key, change.value) end
  return table.concat(lines, " ")
end

-- Runs a server that gives each request the same response, or none.
local function fake_node(response)
  local listener <const>, host <const> = uv.new_tcp(), cluster.own_host()
  local handles <const> = { listener }
  assert(listener:bind(host, 7001))
  assert(listener:listen(8, function()
    local socket <const> = uv.new_tcp()
    handles[#handles + 1] = socket
    listener:accept(socket)
    socket:read_start(function(_, bytes) return bytes and response and socket:write(response) end)
  end))
  return setmetatable({ address = host .. ":7001" }, { __close = function()
    for _, handle in ipairs(handles) do handle:close() end
  end })
end

local NO_ROUTE <const> = 'HTTP/1.1 404 Not Found\r\nContent-Length: 35\r\n\r\n{"ok":false,"err_code":"not_found"}'

describe("--follow", function()
  it("continues after a pause without a gap, and without another backup", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    w:save(w.node:put("a", "1"))
    w:stop_following()
    for i = 1, 3 do w.node:put("large", tostring(i):rep(600000)) end -- more than one response
    local middle <const> = w.node:put("a", "2")
    local digest <const> = w.node.server:stats().digest
    w.node:put("a", "3")
    w:follow()
    w:save()
    local found <const> = w:inspect()
    assert.same({ true, 1, 1, {} }, { found.ok, #found.ranges, #found.backups, found.gaps })
    assert.equal(digest, saved_log.digest(w.path, middle))
    assert.equal(("1"):rep(600000), w:keys(middle - 3).large)
    assert.equal(6, #saved_log.changes(w.path))
  end)

  it("reports a gap, takes an extra backup, and restores nothing inside the gap", function()
    local w <close> = saved_log.world { snapshot_threshold = 0 }
    w:follow()
    local before <const> = w:save(w.node:put("a", "1"))
    w:stop_following()
    local lost <const> = w.node:put("a", "2")
    local after <const> = w.node:put("b", "2")
    w:drop_log()
    w:follow()
    w:save(after)
    w:wait(function() return w:has_warned(("gap: .* %d to %d"):format(lost, after - 1)) end)
    w:stop_following()
    local found <const> = w:inspect()
    assert.is_true(found.ok)
    assert.same({ lost, lost, "extra" }, { found.gaps[1].first_index, found.gaps[1].last_index, found.backups[2].kind })
    assert.same({ { a = "1" }, { a = "2", b = "2" } }, { w:keys(before), w:keys(after) })
    assert.matches(("outside the saved ranges.* to %d, .*index %d to"):format(before, after), refusal(w.keys, w, lost))
    assert.same({}, saved_log.changes(w.path, lost))
    assert.is_true(w:has_warned(("gap: the changes at the indices %d to %d are unknown"):format(lost, after)))
  end)

  it("sees no rollback in a restart, although the node has dropped the entry of its earlier configuration", function()
    local w <close> = saved_log.world { snapshot_threshold = 0 }
    w:follow()
    w:save(w.node:put("a", "1"))
    w:stop_following()
    w:drop_log()
    w:stop_node()
    w:start_node { snapshot_threshold = 0 }
    assert.is_true(w.node.server:status().first_index > 2)
    w:follow()
    local last <const> = w.node:put("a", "2")
    w:wait(function() return w.warnings[1] or (saved_log.last_index(w:folder()) or 0) >= last end)
    assert.same({}, { table.unpack(w.warnings) })
  end)

  -- Both histories have the same terms, and end with the same write.
  for name, extra in pairs { ["fewer entries #long"] = -1, ["as many entries"] = 0, ["more entries #long"] = 1 } do
    it("begins a new folder if a cluster that was rolled back has " .. name, function()
      local w <close> = saved_log.world()
      w:stop_node()
      w:copy("data", "image")
      w:start_node()
      w:follow()
      w:save()
      w.node:put("first", "1")
      local last <const> = w:save(w.node:put("same", "1"))
      w:stop_following()
      w:stop_node()
      w:copy("image", "data")
      w:start_node()
      w.node:put("second", "1")
      for _ = 0, extra do w.node:put("same", "1") end
      local first_folder <const> = w:folder()
      w:follow()
      w:wait(function() return w:folder() ~= first_folder end)
      assert.equal(last + extra, w:save())
      assert.is_true(w:has_warned "rolled back")
      assert.same({ first = "1", same = "1" }, saved_log.keys(first_folder))
      assert.equal("1", saved_log.keys(w:folder()).second)
      assert.matches("several histories.*" .. first_folder:gsub("%p", "%%%0") .. " can restore", refusal(w.keys, w))
      assert.equal(2, #w:inspect().ranges)
    end)
  end

  -- The last writes of both histories are equal, and too large for the fingerprints to reach the different one.
  for name, finish in pairs {
    ["has restarted again since #long"] = function(w)
      w:stop_node()
      w:start_node()
    end,
    ["has dropped its log since"] = function(w) w:drop_log() end,
  } do
    it("begins a new folder if a cluster that was rolled back " .. name, function()
      local w <close> = saved_log.world()
      local function run_job(value)
        w:start_node { snapshot_threshold = 0 }
        w.node:put("release", value)
        return w.node:put("page", ("x"):rep(300000))
      end
      w:stop_node()
      w:copy("data", "image")
      local last <const> = run_job "first"
      w:follow()
      w:save()
      w:stop_following()
      w:stop_node()
      w:copy("image", "data")
      assert.equal(last, run_job "second")
      w.node:put("release", "third")
      finish(w)
      w:follow()
      w:wait(function() return w:has_warned "rolled back" end)
    end)
  end

  -- The image of a running machine has the same configuration. The spec changes the replies to imitate it.
  for name, change in pairs {
    ["has other entries"] = function(reply, after, limit)
      if after and not limit and reply.fingerprints ~= "" then reply.fingerprints = reply.fingerprints:reverse() end
      return reply
    end,
    ["has other entries in the middle of a poll"] = function(reply, _, limit)
      if limit then reply.fingerprints = reply.fingerprints:reverse() end
      return reply
    end,
    ["has another digest"] = function(reply, after)
      if reply.state.index == after then reply.state.digest = reply.state.digest:reverse() end
      return reply
    end,
    ["has fewer entries"] = function(reply, after)
      if after then reply.state.index, reply.fingerprints, reply.entries = after - 1, "", "" end
      return reply
    end,
    ["is behind after a gap"] = function(reply, after, limit)
      if not after then reply.state.index = 1 end
      return (limit or not after) and reply or nil
    end,
  } do
    it(("begins a new folder if a cluster that was rolled back without a restart %s"):format(name), function()
      local w <close> = saved_log.world()
      w:follow()
      w:save()
      w:stop_following()
      for _ = 1, 2 do w.node:put("a", ("x"):rep(600000)) end
      local _ <close> = saved_log.replace(feed, "open", function(open, node)
        local source <const> = open(node)
        saved_log.replace(source, "read", function(read, _, after, limit)
          local reply <const> = read(source, after, limit)
          if w.warnings[1] then return reply end
          return change(reply, after, limit)
        end)
        return source
      end)
      w:follow()
      assert.matches("rolled back", w:wait(function() return w.warnings[1] end))
    end)
  end

  it("does not list a backup that is ahead of the log, and so of another history", function()
    local w <close> = saved_log.world()
    local _ <close> = saved_log.replace(backup, "write", function(write, ...)
      local result <const>, found <const> = write(...)
      found.index = found.index + 1000
      return result, found
    end)
    w:follow()
    assert.matches("another cluster than the log", wait_until(function() return w.failure end))
    assert.same({}, w:catalog().backups)
  end)

  it("repeats a backup that an outage has broken, and gives up only if the log has no base #long", function()
    local w <close> = saved_log.world()
    local failures = 1
    local _ <close> = saved_log.replace(backup, "write", function(write, ...)
      failures = failures - 1
      if failures >= 0 then errors.raise("overloaded", "busy") end
      return write(...)
    end)
    local _ <close> = saved_log.replace(task, "sleep", function(sleep, ms) return sleep(math.min(ms, 20)) end)
    w:follow()
    w:save()
    failures, w.step_ms = 5, 2 * 24 * 3600000
    w:wait(function() return w:catalog().backups[2] end)
    failures = 5
    for _, one in ipairs(w:catalog().backups) do assert(os.remove(one.path)) end
    assert.equal("overloaded: busy", tostring(wait_until(function() return w.failure end)))
  end)

  it("begins a new file when one is large", function()
    local w <close> = saved_log.world()
    local bytes <const> = follow.FILE_BYTES
    finally(function() follow.FILE_BYTES = bytes end)
    follow.FILE_BYTES = 1000
    w:follow()
    w:save()
    local index <const> = w.node:put("a", ("x"):rep(1000))
    w:wait(function() return table.remove(w:catalog().files).start.index == index end)
  end)

  it("takes a backup at its start if an earlier file since the last one is damaged", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    w:save(w.node:put("a", "1"))
    local name <const> = table.remove(w:catalog().files).path:sub(#w.dir.path + 2)
    w:stop_following()
    w:follow()
    w:save(w.node:put("b", "2"))
    w:stop_following()
    w.dir:write(name, w.dir:read(name):sub(1, -2))
    w:follow()
    w:wait(function() return w:catalog().backups[2] end)
    assert.same({ a = "1", b = "2" }, w:keys())
  end)

  it("notices a rollback while it runs #long", function()
    local w <close> = saved_log.world()
    w:stop_node()
    w:copy("data", "image")
    w:start_node()
    w:follow()
    w:save()
    w:save(w.node:put("first", "1"))
    local first_folder <const> = w:folder()
    w:stop_node()
    w:copy("image", "data")
    w:start_node()
    w:wait(function() return w:folder() ~= first_folder end)
    w:save()
    w:save(w.node:put("second", "1"))
    assert.same({ "first=1", "second=1" }, { listed(first_folder), listed(w:folder()) })
  end)

  it("ends when the cluster is restored, and saves the new cluster in a folder of its own", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save(w.node:put("a", "1"))
    local old_folder <const> = w:folder()
    w:stop_node()
    local options <const> = { id = "n1", listen = w.address, data = w.dir.path .. "/restored" }
    local restored <const> = assert(datadir.restore(options, w.dir.path .. "/data"))
    w:start_node(options)
    assert.matches("another cluster", tostring(wait_until(function() return w.failure end)))
    w:follow()
    local new_folder <const> = w.path .. "/log-" .. restored.cluster
    w:wait(function() return catalog.folders(w.path)[2] end)
    w:save(w.node:put("b", "2"), new_folder)
    assert.same({ { a = "1" }, { a = "1", b = "2" } }, { saved_log.keys(old_folder), saved_log.keys(new_folder) })
  end)

  it("replays across a raised command level", function()
    local w <close> = saved_log.world { enable_faults = true, command_level = 6 }
    w:follow()
    w:save()
    local old <const> = w:save(w.node:put("a", "1"))
    w:stop_node()
    w:start_node()
    wait_until(function() return w.node:ask("GET /status").body:find('"command_level":' .. types.command_level) end)
    w.node:put("a", "2")
    local new <const> = w:save(w.node:put("a", "3"))
    assert.same({ { a = "1" }, w.node.server:stats().digest }, { w:keys(old), saved_log.digest(w.path, new) })
    assert.equal("a=1 a=2 a=3", listed(w.path))
  end)

  it("ends after an outage that is longer than its timeout #long", function()
    local w <close> = saved_log.world()
    w:follow { retry_ms = 4000 }
    w:save()
    w:stop_node()
    assert.is_true(errors.is_outage(errors.kind_of(wait_until(function() return w.failure end))))
  end)

  it("ends if its files are deleted", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    files.remove_tree(w:folder())
    assert.matches(w.path, tostring(wait_until(function() return w.failure end)), 1, true)
  end)

  it("refuses a directory that is in use, a node's directory, a folder of a log, and a file", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    w.dir:write("file", "")
    assert(os.remove(w.path .. "/follow.lock"))
    for path, cause in pairs {
      [w.path] = "another kvctl", [w.dir.path .. "/data"] = "data directory", [w:folder() .. "/"] = "directory above",
      [w.dir.path .. "/file"] = "needs a directory", [w.dir.path .. "/no/parent"] = "no such file",
    } do
      assert.matches(cause, refusal(follow.run, nil, path, {}))
    end
  end)

  it("creates private files, and leaves the mode of an existing directory", function()
    local w <close> = saved_log.world()
    local function mode(path) return ("%o"):format(uv.fs_stat(path).mode & 511) end
    assert(uv.fs_mkdir(w.path, 0) and uv.fs_chmod(w.path, tonumber("750", 8)))
    local steps <close> = saved_log.record_disk()
    w:follow()
    w:save()
    assert.equal("sync saved", steps[1]) -- for the name of the folder
    assert.same({ "750", "700" }, { mode(w.path), mode(w:folder()) })
    for _, name in ipairs(files.list(w.path)) do assert.equal("600", mode(w.path .. "/" .. name), name) end
  end)

  it("names the cause if the disk is full, and continues when there is space", function()
    local w <close> = saved_log.world()
    local script <const> = 'trap "" XFSZ; ulimit -f 20; exec "$0" backup "$1" --follow --endpoints "$2" --timeout 1m'
    local limited <close> = process.spawn { args = { "sh", "-c", script, kvctl.PATH, w.path, w.address } }
    w:save()
    w:save(w.node:put("a", "1"))
    w.node:put("b", ("x"):rep(50000))
    local ended <const> = assert(limited:wait(60000))
    assert.equal(1, ended.code)
    assert.matches("kvlog: file too large", ended.stderr)
    assert.same({ true, { a = "1" } }, { w:inspect().ok, w:keys() })
    w:follow()
    w:save()
    assert.same({ true, 1, 50000 }, { w:inspect().ok, #w:inspect().ranges, #w:keys().b })
  end)
end)

describe("the feed of --follow", function()
  local function open(...)
    local node <const> = assert(remote.new(table.concat({ ... }, ","), { retry_ms = 60000 }))
    local source <const> = feed.open(node)
    return setmetatable({ source = source }, { __close = function()
      source:__close()
      node:close()
    end })
  end

  it("passes a node that is too old, and one of another cluster", function()
    local own <close> = http.node()
    local other <close> = http.node()
    local old <close> = fake_node(NO_ROUTE)
    local reader <close> = open(old.address, other:url(), own:url())
    reader.source.cluster = own:ask("GET /healthz").headers["x-cluster"]
    assert.equal(own:put("a", "1"), reader.source:read().state.index)
  end)

  it("reports an outage if the only node that is new enough is down", function()
    local old <close> = fake_node(NO_ROUTE)
    local reader <close> = open(old.address, closed_port.ADDRESS)
    reader.source.link.options.retry_ms = 100
    local _, why <const> = pcall(reader.source.read, reader.source)
    assert.is_true(errors.is_outage(errors.kind_of(why)))
  end)

  it("passes a frozen node #long", function()
    local own <close> = http.node()
    local frozen <close> = fake_node(nil)
    local reader <close> = open(frozen.address, own:url())
    assert.equal(own:put("a", "1"), reader.source:read().state.index)
  end)

  it("finds a gap only if no node has the entries, and does not wait for one that is down", function()
    local gone <close> = fake_node 'HTTP/1.1 410 Gone\r\nContent-Length: 24\r\n\r\n{"err_code":"compacted"}'
    local own <close> = http.node()
    local both <close> = open(gone.address, own:url())
    assert.not_equal("", both.source:read(0).entries)
    local alone <close> = open(gone.address, closed_port.ADDRESS)
    assert.is_nil(alone.source:read(0))
  end)
end)
