-- Tests what reaches standard output in a backup or an export, and what a failed or killed backup leaves behind.
local backup = require "kvserver.admin.transfer.backup"
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local newer_backup = require "kvserver.admin.transfer.newer_backup"
local process = require "kvserver.process"
local remote = require "kvserver.tools.session.remote"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local HEAD <const> = "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n"

-- Starts a server that answers GET /backup with `answer(socket, number of the request)`, and all else with "{}".
local function serve(answer)
  local listener <const>, sockets <const> = uv.new_tcp(), {}
  local self <const> = { count = 0 }
  assert(listener:bind("127.0.0.1", 0))
  assert(listener:listen(8, function()
    local socket <const>, request = uv.new_tcp(), ""
    sockets[#sockets + 1] = socket
    listener:accept(socket)
    socket:read_start(function(_, data)
      request = request .. (data or "")
      if not request:find "\r\n\r\n$" then return end
      if request:find "^GET /backup" then
        self.count = self.count + 1
        answer(socket, self.count)
      else
        socket:write(HEAD:format(2) .. "{}")
      end
      request = ""
    end)
  end))
  self.address = "127.0.0.1:" .. listener:getsockname().port
  return setmetatable(self, { __close = function()
    listener:close()
    for _, socket in ipairs(sockets) do socket:close() end
  end })
end

describe("a backup", function()
  local dir, node, address, whole

  -- Runs a line of the shell without a usable directory for temporary files.
  local function shell(line, endpoint)
    return process.run {
      args = { "bash", "--norc", "-o", "pipefail", "-c", line }, cwd = dir.path, timeout_ms = TIMEOUT_MS,
      env = { TMPDIR = dir.path .. "/missing", KVSERVER_ENDPOINTS = endpoint or address },
    }
  end

  local function assert_restorable(text, expected)
    assert.equal(expected and 0 or 4, child.run({ "--inspect", "-" }, text).code)
  end

  setup(function()
    dir = directory.new()
    assert(uv.fs_symlink(process.self(), dir.path .. "/kvserver"))
    dir:write("kvctl", ('#!/bin/bash\nexec -a kvctl %s "$@" --timeout 60\n'):format(texts.shell_word(process.self())))
    assert(uv.fs_chmod(dir.path .. "/kvctl", tonumber("700", 8)))
    node = child.node { "--data", dir.path .. "/n1" }
    address = "127.0.0.1:" .. node.port
    assert.equal(0, shell("./kvctl put a " .. ("x"):rep(100000) .. " && ./kvctl put b 2").code)
    whole = shell("./kvctl backup -").stdout
  end)
  teardown(function()
    node:__close()
    dir:remove()
  end)

  it("is all that kvctl writes to standard output, under each of its names", function()
    for _, line in ipairs {
      "./kvctl backup -", "./kvctl backup /dev/stdout | cat", "./kvctl backup /dev/fd/1 | cat",
      "./kvctl backup /proc/self/fd/1 >out && cat out",
    } do
      local result <const> = shell(line)
      assert.same({ 0, "" }, { result.code, result.stderr }, line)
      assert_restorable(result.stdout, true)
    end
  end)

  it("is all that the console writes to standard output", function()
    local result = shell [[./kvserver --console n1 -e 'backup "-"' -e 'print "later"' -e 'kv.get "b"']]
    assert.equal(0, result.code, result.stderr)
    assert_restorable(result.stdout, true)
    assert.matches("keys.*later.*2", result.stderr)
    result = shell [[./kvserver --console n1 -e 'backup "/dev/stdout"' 2>&1 | cat]]
    assert.equal(0, result.code)
    assert_restorable(result.stdout, true)
  end)

  it("is refused if the console has already written to standard output", function()
    local result <const> = shell [[./kvserver --console n1 -e 'print "first"' -e 'backup "-"']]
    assert.same({ 1, "first\n" }, { result.code, result.stdout })
    assert.matches("standard output already has other text", result.stderr)
  end)

  it("shares with an export that its summary goes to standard error", function()
    local result <const> = shell [[TMPDIR=. ./kvserver --console n1 -e 'export("-", { prefix = "b" })']]
    assert.same({ 0, '{"key":"b","value":"2"}\n' }, { result.code, result.stdout })
    assert.matches("jsonl", result.stderr)
    assert.matches("missing: cannot create a file: .*; set TMPDIR", shell "./kvctl export".stderr)
  end)

  it("fails if standard output does not take it", function()
    local result <const> = shell "./kvctl backup - >/dev/full"
    assert.equal(1, result.code)
    assert.matches("standard output: No space left", result.stderr)
    assert.not_equal(0, shell("./kvctl backup - | head -c 1").code)
  end)

  local function send_half(socket)
    socket:write(HEAD:format(#whole) .. whole:sub(1, #whole // 2))
    socket:shutdown()
  end

  it("begins again in a file if the connection breaks", function()
    local server <close> = serve(function(socket, number)
      if number == 1 then send_half(socket) else socket:write(HEAD:format(#whole) .. whole) end
    end)
    assert.equal(0, shell("./kvctl backup again", server.address).code)
    assert.equal(whole, dir:read "again")
  end)

  it("fails on standard output if the connection breaks, and leaves a text that is refused", function()
    local server <close> = serve(send_half)
    local result <const> = shell("./kvctl backup -", server.address)
    assert.same({ 3, whole:sub(1, #whole // 2) }, { result.code, result.stdout })
    assert.matches("standard output has only a part of the backup", result.stderr)
    assert_restorable(result.stdout, false)
  end)

  it("lets a stream, which cannot begin again, wait longer than one attempt for a silent node", function()
    local _ <close> = virtual_time.start()
    local server <close> = serve(function(socket)
      socket:write(HEAD:format(#whole) .. whole:sub(1, 1000))
      task.spawn(function()
        task.sleep(200)
        socket:write(whole:sub(1001))
      end)
    end)
    local to <close> = assert(remote.new(server.address, { timeout_ms = 20, retry_ms = TIMEOUT_MS, token = false }))
    assert.equal(#whole, backup.run(to, "/dev/null").bytes)
  end)

  it("changes no file, and leaves a text that is refused, if the download is damaged or incomplete #long", function()
    for _, body in ipairs { whole:gsub("xx", "xy", 1), (whole:gsub('{"keys".*', "")) } do
      local server <close> = serve(function(socket) socket:write(HEAD:format(#body) .. body) end)
      assert.equal(0, shell("./kvctl backup kept --keep 1").code)
      local before <const> = dir:names "kept"
      for _, line in ipairs { "./kvctl backup kept --keep 1", "./kvctl backup -" } do
        local result <const> = shell(line, server.address)
        assert.equal(1, result.code)
        assert.matches("the download is no valid backup: line %d+", result.stderr)
        assert_restorable(result.stdout, false)
      end
      assert.same(before, dir:names "kept")
    end
  end)

  -- Returns the backup as a newer version could write it, with an unknown line and unknown fields.
  local function newer(field)
    return (whole:gsub('"' .. field .. '":%d+', "%00", 1):gsub("\n", '\n{"novel":1}\n', 1):gsub("}\n", ',"more":1}\n'))
  end

  it("of a newer version is kept and rotated, with a warning that says what is not verified #long", function()
    for field, novelty in pairs { level = "command level 100", version = "format 20" } do
      local body <const> = newer(field)
      local server <close> = serve(function(socket) socket:write(HEAD:format(#body) .. body) end)
      local result <const> = shell("./kvctl backup newer --keep 1", server.address)
      assert.equal(0, result.code, result.stderr)
      assert.matches("a complete backup of 2 keys", result.stdout)
      assert.matches("could not verify its content and its digest, because it does not know " .. novelty, result.stderr)
      assert.equal(body, shell("cat newer/*").stdout)
      assert.equal(body, shell("./kvctl backup - 2>&1 | cat", server.address).stdout)
      assert.matches('"unverified":"', shell("./kvctl backup newer -o json", server.address).stdout)
    end
  end)

  it("of a newer version is refused if it is cut, lacks a key, or goes on after its end", function()
    local text <const> = newer "level"
    for _, body in ipairs { text:gsub('{"keys".*', ""), text:gsub('{"key":"b".-\n', ""), text .. "{" } do
      local server <close> = serve(function(socket) socket:write(HEAD:format(#body) .. body) end)
      local result <const> = shell("./kvctl backup refused", server.address)
      assert.same({ 1 }, { result.code, (uv.fs_stat(dir.path .. "/refused")) })
      assert.matches("the download is no valid backup: line [2-9]", result.stderr)
    end
  end)

  it("of a newer version is complete only with its last byte", function()
    local text <const> = newer("level"):gsub("xx+", ("x"):rep(5000))
    local check <close> = newer_backup.begin_check(text)
    for byte in text:gmatch "." do assert(check:finish().what and check:feed(byte)) end
    assert.same({ 2, #text }, { check:finish().keys, check:finish().bytes })
  end)

  for signal, left in pairs { sigterm = 0, sigkill = 1 } do
    it(("leaves %d files after %s, and none after the next backup"):format(left, signal), function()
      local server <close> = serve(function(socket) socket:write(HEAD:format(#whole) .. whole:sub(1, 1000)) end)
      local ctl <close> = process.spawn {
        args = { dir.path .. "/kvctl", "backup", signal .. "/", "--endpoints", server.address }, cwd = dir.path,
      }
      wait_until(function() return server.count > 0 end)
      assert.equal(0, shell(("./kvctl backup %s/kv"):format(signal)).code)
      assert.equal(2, #dir:names(signal), "the file of a running backup stays")
      ctl:kill(signal)
      ctl:wait(TIMEOUT_MS)
      assert.equal(1 + left, #dir:names(signal))
      assert.equal(0, shell(("./kvctl backup %s/kv"):format(signal)).code)
      assert.same({ "kv" }, dir:names(signal))
    end)
  end
end)
