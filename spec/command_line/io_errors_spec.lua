-- Makes each file system call of a command fail once, in turn (spec/support/failing_call.c). The command must fail or
-- give the right result, and must leave restorable all that was restorable.
local backup = require "kvserver.node.backup"
local directory = require "spec.support.directory"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local inspect = require "kvserver.tools.inspect.directory"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local report = require "kvserver.admin.saved_log.report"
local saved_log = require "spec.support.saved_log"
local wait_until = require "spec.support.wait_until"

local FAILING_CALL <const> = (os.getenv "KVSERVER_SPEC_CPATH" or "build/spec/?.so"):gsub("%?%.so$", "failing_call")
local TIMEOUT_MS <const>, CHECK_MS <const> = 60000, 20
local SIGTERM <const> = 15
local SNAPSHOT_THRESHOLD <const> = 10
local FILLING <const> = ("x"):rep(3000) -- a few values fill the buffer of a stream

describe("if one file system call fails with EIO, #long", function()
  local w, disk, states

  local function succeed(...)
    local result <const> = process.run {
      args = { ... }, env = { KVSERVER_ENDPOINTS = w.address }, timeout_ms = TIMEOUT_MS,
    }
    assert.equal(0, result.code, result.stderr)
    return result.stdout
  end

  local function put(key)
    return w.node:put(key, key .. FILLING)
  end

  local function save_state(key)
    local index <const> = w:save(put(key))
    states[index] = w:keys(tostring(index))
  end

  -- Prepares one input of each kind. The saved log has a gap, and so two backups; the node is ahead of it.
  setup(function()
    w, states = saved_log.world { snapshot_threshold = SNAPSHOT_THRESHOLD }, {}
    disk = w.dir.path .. "/disk"
    for _, keys in ipairs { { "a", "b" }, { "c", "d" } } do
      for _ = 1, 12 * SNAPSHOT_THRESHOLD do w.node:put("counter", "1") end
      w:drop_log()
      w:follow()
      w:save()
      for _, key in ipairs(keys) do save_state(key) end
      w:stop_following()
    end
    assert.equal(1, #w:inspect().gaps)
    assert(files.make_directory(w.dir.path .. "/one"))
    succeed(kvctl.PATH, "backup", w.dir.path .. "/one/kv.backup")
    for _, key in ipairs { "e", "f", "g" } do
      put(key)
      succeed(kvctl.PATH, "backup", w.dir.path .. "/rotated", "--keep", "3")
    end
    w:stop_node()
    w:copy("data", "stopped")
    w:start_node { snapshot_threshold = SNAPSHOT_THRESHOLD }
    assert(files.make_directory(w.dir.path .. "/empty"))
    put "h"
  end)
  teardown(function() w:__close() end)

  -- Runs a shell command once for each of its calls, and once without a failure. Each time, $IN is a new copy of the
  -- folder `row.input`, and standard output is the file $OUT. `row.check` gets the result.
  -- `row.await` ends a command that would run for ever.
  local function fail_each_call(row)
    local log <const>, problems <const> = w.dir.path .. "/failed-call", {}
    local script <const> = ('exec "$0" "$@" %s >"$OUT"'):format(row.command)
    for number = 1, math.maxinteger do
      assert(files.remove_tree(disk))
      assert(files.make_directory(disk))
      w:copy(row.input or "empty", "disk/in")
      if row.prepare then row.prepare() end
      local command <close> = process.spawn {
        args = { "sh", "-c", script, FAILING_CALL, disk, tostring(number), log },
        env = {
          KVSERVER_ENDPOINTS = w.address, KVCTL = kvctl.PATH, KVSERVER = process.self(), TMPDIR = disk,
          IN = disk .. "/in", OUT = disk .. "/out", NEW = disk .. "/new",
        },
      }
      if row.await then row.await(command) end
      local result <const> = command:wait(TIMEOUT_MS)
      result.was_stopped = row.await and result.code == EXIT.SIGNALS + SIGTERM
      local call <const> = directory.read_file(log)
      result.stdout = directory.read_file(disk .. "/out")
      local ok <const>, why <const> = pcall(function()
        assert.equal(0, result.signal)
        assert.not_matches("stack traceback", result.stderr)
        if result.code ~= EXIT.DONE and not result.was_stopped then
          assert.equal(EXIT.FAILED, result.code)
          assert.not_equal("", call)
          assert.truthy(result.stderr:find "Input/output error" or result.stderr:find "i/o error", "expected the cause")
        end
        row.check(result)
      end)
      if not ok then
        problems[#problems + 1] = ("call %d (%s): %s\n%s"):format(number, call, why.message or why, result.stderr)
      end
      if call == "" then
        assert.is_true(number > 1)
        print(("%d failed calls: %s with %s"):format(number - 1, row.command, row.input or "empty"))
        return assert(not problems[1], table.concat(problems, "\n"))
      end
    end
  end

  local function assert_current(path)
    local found <const> = assert(backup.look(path))
    assert.is_true(found.ok)
    assert.equal(w.node.server:stats().keys, found.keys)
  end

  it("backup replaces a file with a whole backup, or keeps it", function()
    local old <const> = w.dir:read "one/kv.backup"
    fail_each_call { input = "one", command = '"$KVCTL" backup "$IN/kv.backup"', check = function(result)
      if result.code == 0 or w.dir:read "disk/in/kv.backup" ~= old then assert_current(disk .. "/in/kv.backup") end
    end }
  end)

  it("backup to standard output fails, or is whole", function()
    fail_each_call { command = '"$KVCTL" backup -', check = function(result)
      if result.code == 0 then assert_current(disk .. "/out") end
    end }
  end)

  it("backup --keep deletes only the oldest backup, and only for a new one", function()
    local old <const> = files.names(w.dir.path .. "/rotated")
    fail_each_call { input = "rotated", command = '"$KVCTL" backup "$IN" --keep 3', check = function(result)
      local new
      for _, name in ipairs(files.names(disk .. "/in")) do
        if name > old[3] then new = name end
      end
      if new then assert_current(disk .. "/in/" .. new) end
      if result.code == 0 then assert.same({ old[2], old[3], assert(new) }, files.names(disk .. "/in")) end
      for i = new and 2 or 1, 3 do assert(w.dir:read("rotated/" .. old[i]) == w.dir:read("disk/in/" .. old[i])) end
    end }
  end)

  for input, does in pairs { empty = "starts", saved = "continues" } do
    it(("backup --follow %s a saved log without damage, and keeps each state"):format(does), function()
      local index <const>, has_saved = w.node.server:stats().last_applied, false
      local gaps <const> = input == "saved" and #w:inspect().gaps or 0
      fail_each_call {
        input = input, command = '"$KVCTL" backup "$IN" --follow --keep 2',
        await = function(command)
          wait_until(function()
            local ok <const>, found <const> = pcall(function() return report.look(disk .. "/in").ranges end)
            has_saved = ok and found[1] and found[#found].last_index >= index
            return has_saved or command.ended:is_set()
          end, CHECK_MS)
          command:kill "sigterm"
        end,
        check = function(result)
          assert.is_true(has_saved or result.code == EXIT.FAILED)
          if input == "saved" then assert.same({}, report.look(disk .. "/in").problems) end
          local path <const> = w.path
          local _ <close> = setmetatable({}, { __close = function()
            w:stop_following()
            w.path = path
          end })
          w.path = disk .. "/in"
          w:follow { keep = 2 }
          w:save(index)
          local found <const> = w:inspect()
          assert.same({ {}, 1, gaps }, { found.problems, #found.folders, #found.gaps })
          for at, keys in pairs(input == "saved" and states or {}) do assert.same(keys, w:keys(tostring(at))) end
        end,
      }
    end)
  end

  for _, source in ipairs {
    { "a backup", "one", '"$IN/kv.backup"' }, { "a data directory", "stopped", '"$IN"' },
    { "a saved log", "saved", '"$IN"' },
  } do
    local name <const>, input <const>, word <const> = table.unpack(source)
    local path <const> = word:gsub('"', ""):gsub("%$IN", "/" .. input)

    local function assert_unchanged()
      succeed("diff", "-r", w.dir.path .. "/" .. input, disk .. "/in")
    end

    it(("--inspect of %s prints the right report, or none"):format(name), function()
      local right <const> = succeed(process.self(), "--inspect", w.dir.path .. path)
      fail_each_call { input = input, command = '"$KVSERVER" --inspect ' .. word, check = function(result)
        local printed <const> = result.stdout:gsub("/disk/in", "/" .. input)
        if not result.stderr:find "its output is incomplete" then
          assert.equal(result.code == 0 and right or "", printed)
        end
        assert_unchanged()
      end }
    end)

    it(("--restore of %s makes a directory with all keys, or can be repeated"):format(name), function()
      local function restore(source_path, target)
        succeed(process.self(), "--restore", source_path, "--data", target, "--listen", "127.0.0.1:7001")
      end
      local function digest_of(data)
        local found <const> = assert(inspect.look(data))
        assert.same({}, found.problems)
        return assert(backup.look(data .. "/" .. found.snapshots[1].file)).keys_digest
      end
      restore(w.dir.path .. path, w.dir.path .. "/from-" .. input)
      local right <const> = digest_of(w.dir.path .. "/from-" .. input)
      fail_each_call {
        input = input, command = ('"$KVSERVER" --restore %s --data "$NEW" --listen 127.0.0.1:7001'):format(word),
        check = function(result)
          local new <const> = disk .. "/new"
          if result.code ~= 0 and not files.stat(new .. "/FORMAT") then restore(w.dir.path .. path, new) end
          assert.equal(right, digest_of(new))
          assert_unchanged()
        end,
      }
    end)
  end

  it("--pki writes whole certificates, or can be repeated", function()
    local function issue(path) succeed(process.self(), "--pki", path, "n1=127.0.0.1") end
    issue(w.dir.path .. "/pki")
    fail_each_call { input = "pki", command = '"$KVSERVER" --pki "$IN" n1=127.0.0.1', check = function(result)
      if result.code ~= 0 then issue(disk .. "/in") end
      for _, name in ipairs { "ca.pem", "ca.key", "n1/ca.pem" } do
        assert.equal(w.dir:read("pki/" .. name), w.dir:read("disk/in/" .. name))
      end
      assert.matches("END CERTIFICATE%-+\n$", w.dir:read "disk/in/n1/cert.pem")
    end }
  end)

  it("get fails, or has written the whole value", function()
    fail_each_call { command = '"$KVCTL" get a', check = function(result)
      if result.code == 0 then assert(result.stdout == "a" .. FILLING) end
    end }
  end)

  it("export fails, or has all keys", function()
    local right <const> = succeed(kvctl.PATH, "export")
    fail_each_call { command = '"$KVCTL" export', check = function(result)
      if result.code == 0 then assert(right == result.stdout) end
    end }
  end)

  it("export from a saved log fails, or has all keys of the last state", function()
    local right <const> = succeed(kvctl.PATH, "export", "--from", w.path)
    fail_each_call { input = "saved", command = '"$KVCTL" export --from "$IN"', check = function(result)
      if result.code == 0 then assert(right == result.stdout) end
    end }
  end)

  for name, word in pairs { ["a file"] = '"$IN/keys"', ["standard input"] = '- <"$IN/keys"' } do
    it(("import --prune from %s fails, or gives exactly the keys of the file"):format(name), function()
      local others <const> = succeed(kvctl.PATH, "export", "a")
      for i = 1, 5 do put("p/" .. i) end
      local right <const> = succeed(kvctl.PATH, "export", "p/", "--strip-prefix")
      fail_each_call {
        command = ('"$KVCTL" import %s --prefix p/ --prune'):format(word),
        prepare = function()
          w.dir:write("disk/in/keys", right)
          succeed(kvctl.PATH, "del", "p/4")
          w.node:put("p/5", "old")
          put "p/extra"
        end,
        check = function(result)
          if result.code == 0 then assert(right == succeed(kvctl.PATH, "export", "p/", "--strip-prefix")) end
          assert.matches("^p/1\np/2\np/3\n", succeed(kvctl.PATH, "ls", "p/"))
          assert(others == succeed(kvctl.PATH, "export", "a"))
        end,
      }
    end)
  end
end)
