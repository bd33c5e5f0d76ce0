-- Tests kvctl edit, with shell commands as editors.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local http = require "spec.support.http"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local relay = require "spec.support.relay"
local transfer_world = require "spec.support.transfer_world"
local uv = require "luv"

describe("kv.edit", function()
  it("advises to make an editor wait only if it returns at once", function()
    local w <close>, step_ns, now_ns = transfer_world.open(), 0, 0
    local clock <const> = stub(uv, "hrtime", function()
      now_ns = now_ns + step_ns
      return now_ns
    end)
    assert(uv.os_setenv("VISUAL", "true"))
    finally(function()
      clock:revert()
      uv.os_unsetenv "VISUAL"
    end)
    assert.is_false(w:run("kv.edit", "a"))
    step_ns = 3e9
    assert.is_false(w:run("kv.edit", "a"))
    assert.equal(1, #w.warnings)
    assert.matches("make the editor wait", w.warnings[1])
  end)
end)

describe("kvctl edit #long", function()
  local node, c, dir
  before_each(function()
    node, dir = http.node(), directory.new()
    c = client.connect(node:url(), { timeout_ms = 60000 })
  end)
  after_each(function()
    c:close()
    node:__close()
    dir:remove()
  end)

  -- `script` gets the file as $1.
  local function edit(key, script)
    return process.run {
      args = { kvctl.PATH, "edit", key, "--timeout", "1m" }, cwd = dir.path, timeout_ms = 120000,
      env = {
        KVSERVER_ENDPOINTS = node:url(), TMPDIR = dir.path, KVCTL = uv.fs_realpath(kvctl.PATH:match "^.*/") .. "/kvctl",
        VISUAL = script and ("sh -c '%s' sh"):format(script) or "", EDITOR = script and "false" or "",
      },
    }
  end

  it("writes the changed bytes, keeps the lease or the flags, and leaves no file", function()
    local lease <const> = c:put("$(touch x)'; a", "old\xff\0", { ttl_ms = 3600000 }).lease
    assert.equal(200, c:http("PUT", "/v1/kv/b?flags=18446744073709551615", { body = "old" }).status)
    for _, key in ipairs { "$(touch x)'; a", "b" } do
      assert.equal(("changed %s\n"):format(key), edit(key, 'printf + >>"$1"').stdout)
    end
    local entry <const> = c:get "$(touch x)'; a"
    assert.same({ "old\xff\0+", lease, "old+" }, { entry.value, entry.lease, c:get("b").value })
    assert.matches('"Flags":18446744073709551615,', c:http("GET", "/v1/kv/b").body)
    assert.same({}, files.names(dir.path))
  end)

  it("removes the newline that an editor adds, unless the value had one", function()
    local index <const> = c:mput({ word = "red", lines = "a\n", dos = "a\r\nb", cr = "a\r" }).index
    assert.equal("unchanged word\n", edit("word", 'echo >>"$1"').stdout)
    assert.equal(index, c:get("word").modified)
    assert.equal("unchanged dos\n", edit("dos", [[printf "\r\n" >>"$1"]]).stdout)
    assert.equal("unchanged cr\n", edit("cr", 'echo >>"$1"').stdout)
    assert.equal("unchanged missing\n", edit("missing", "true").stdout)
    for _, key in ipairs { "word", "lines", "new" } do edit(key, 'echo b >"$1"') end
    assert.same({ word = "b", lines = "b\n", new = "b" }, c:mget({ "word", "lines", "new", "missing" }).values)
  end)

  it("keeps the text in a private file after a conflict, a failed editor or a refusal", function()
    for script, expected in pairs {
      ['echo mine >"$1"; "$KVCTL" put a theirs'] = "theirs",
      ['echo mine >"$1"; "$KVCTL" del a'] = false,
      ['echo mine >"$1"; exit 3'] = "old",
      ['yes mine | head -c 2000000 >"$1"'] = "old",
    } do
      assert(c:put("a", "old").ok)
      local result <const> = edit("a", script)
      assert.same({ 1, expected }, { result.code, c:mget({ "a" }).values.a or false })
      local path <const> = result.stderr:match "the edited text is in (.*)\n"
      assert.matches("^mine\n", directory.read_file(path))
      assert.equal(0, uv.fs_stat(path).mode & 63)
    end
  end)

  it("names the file after Ctrl-C", function()
    local editing
    local proxy <close> = relay.open(node:url():match "[%d.:]+$", function(data, is_request)
      if not (is_request and data:find('{"if"', 1, true)) then return nil end
      editing:kill "sigint"
      return "drop"
    end)
    editing = process.spawn {
      args = { kvctl.PATH, "edit", "a", "--endpoints", proxy.address, "--timeout", "1m" }, timeout_ms = 120000,
      env = { TMPDIR = dir.path, VISUAL = "echo mine >" },
    }
    local _ <close> = editing
    editing:wait()
    assert.matches("interrupted; at least 0 of 1 keys are written", editing.stderr)
    assert.equal("mine\n", directory.read_file(editing.stderr:match "the edited text is in (.*)\n"))
  end)

  it("refuses a key that is not text", function()
    assert.matches("^kvctl: edit: key: ", edit("caf\xe9", "true").stderr)
  end)

  it("needs an editor if there is no terminal", function()
    assert.matches("expected an editor in VISUAL or EDITOR", edit("a").stderr)
  end)
end)
