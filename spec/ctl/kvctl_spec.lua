-- Tests the command line of kvctl, its page of the manual, and its completion.
local child = require "spec.support.child"
local cluster = require "kvserver.cluster"
local completion = require "lua.install.completion"
local ctl = require "kvserver.tools.ctl"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local manual = require "lua.install.manual"
local process = require "kvserver.process"
local server = require "kvserver.server"
local terminal = require "spec.support.terminal"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local verbs = require "kvserver.tools.ctl.verbs"

local KVCTL <const> = process.self():match "^.*/" .. "kvctl"
local TIMEOUT_MS <const> = 120000

local function start_node()
  local node <const> = assert(server.start { listen = "127.0.0.1:0" })
  return node, "127.0.0.1:" .. node:port()
end

local function kvctl(address, ...)
  return process.run { args = { KVCTL, "--endpoints", address, "--timeout", "1m", ... }, timeout_ms = TIMEOUT_MS }
end

describe("the command line of kvctl", function()
  local function call_of(...)
    local call <const> = assert(ctl.read { ... })
    return { call.verb.name, call.values, call.options, call.command }
  end

  it("derives words and flags from the signatures of the admin commands", function()
    assert.same({ "add", { "n", -3 }, { min = -5, ttl = "1m" } }, call_of("add", "n", "-3", "--min", "-5", "--ttl=1m"))
    assert.same({ "put", { "007", "-1" }, { if_none_match = "*" } }, call_of("put", "--create", "007", "-1"))
    assert.same({ "member add", { "n4", "h:1" }, { dry_run = true, role = "reader" } },
      call_of("-o", "json", "member", "--ca", "f", "add", "n4", "h:1", "--dry-run", "--role", "reader"))
    assert.same({ "token create", { "a" }, { grants = { ["x=/"] = "rw", [""] = "r" } } },
      call_of("token", "create", "a", "--grant", "x=/=rw", "--grant", "=r"))
    assert.same({ "get", { "help" }, {} }, call_of("get", "help"))
  end)

  it("leaves the words after -- to the command", function()
    assert.same({ "lock", { "l" }, {}, { "ls", "--help" } }, call_of("lock", "l", "--ttl", "1s", "--", "ls", "--help"))
    assert.same({ "watch", {}, { prefix = "" }, { "ls" } }, call_of("watch", "--prefix", "", "--", "ls"))
    assert.same({ "watch", { "-k" }, {} }, call_of("watch", "--", "-k"))
  end)

  it("refuses every word and option that it would not use", function()
    for line, message in pairs {
      [""] = "expected a command", ["pt a b"] = "pt: unknown command (did you mean put?)",
      ["restore f"] = "run kvserver --restore FILE", ["snapshot restore f"] = "run kvserver --restore FILE",
      member = "member: expected one of ls, add", ["member ad"] = "(did you mean member add?)",
      ["put a"] = "put: expected KEY VALUE", ["put a b c"] = '"c": unexpected word',
      ["put a b --tll 1s"] = "(did you mean --ttl?)", ["put a b --ttl 30"] = "--ttl: expected a duration",
      ["put a b --create --if-match 3"] = "--create: expected no other condition",
      ["get a --ttl 1s"] = "unknown option", ["get a --prefix b"] = "either KEY or --prefix",
      ["get --prefix a --default b"] = "--default needs a single key", ["health --node h"] = "expected HOST:PORT",
      ["ls --folders --min-index 3"] = "not possible with --folders", ["txn"] = "expected FILE|-",
      ["del a --dry-run --if-match 3"] = "--dry-run: expected no condition",
      ["add n 1.5"] = "expected an integer", ["add n 9223372036854775808"] = "expected an integer",
      del = "either KEY or --prefix", ["del a --prefix b"] = "either KEY or --prefix",
      ["del --prefix a --if-match 3"] = "a condition needs a single key", ["lock a"] = "expected NAME -- COMMAND",
      ["import f --prune"] = "--prune: expected --prefix",
      ["import f --prefix p --prune --keep-existing"] = "expected either --prune or --keep-existing",
      ["export -o csv"] = "with --format", ["export --format xml"] = "expected one of jsonl, csv, env, sh, consul",
      ["ls --endpoints h"] = "--endpoints: expected HOST:PORT", ["backup d --keep 0"] = "--keep: expected an integer",
    } do
      local list <const> = {}
      for word in line:gmatch "%S+" do list[#list + 1] = word end
      assert.matches(message, tostring((select(2, ctl.read(list)))), 1, true)
    end
  end)

  it("explains each verb and flag in the help and in the manual", function()
    local overview <const>, page <const> = ctl.read({ "help" }).text, manual.kvctl():gsub("\\%-", "-")
    for _, verb in ipairs(verbs.list) do
      local first <const>, second = verb.name:match "^(%S+) ?(.*)$"
      local help <const> = ctl.read({ "help", first, second ~= "" and second or nil }).text
      for _, text in ipairs { overview, page, help } do assert.matches(verbs.usage(verb), text, 1, true) end
      for _, row in ipairs(verb.flags) do assert.matches(row.flag, help, 1, true) end
    end
  end)

  it("is completed by bash", function()
    local script <const> = { completion.kvctl() }
    for _, line in ipairs { "ex", "-o json member r", "--endpoints h : 1 put a b --if-m", "export --format = c" } do
      script[#script + 1] = ('COMP_WORDS=(kvctl %s); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))'):format(line)
        .. '; _kvctl; echo "${COMPREPLY[*]}"'
    end
    local result <const> = process.run { args = { "bash", "--norc", "-u" }, stdin = table.concat(script, "\n") }
    assert.same({ "export\nrm\n--if-match\ncsv consul\n", "" }, { result.stdout, result.stderr })
  end)

  it("is suggested by kvserver", function()
    local result <const> = child.run { "put", "a", "b c" }
    assert.equal(2, result.code)
    assert.matches("run: kvctl put a 'b c'\n", result.stderr, 1, true)
  end)
end)

describe("kvctl", function()
  it("prints what src/manual/kvctl.md shows", function()
    local node <close>, address <const> = start_node()
    local dir <close> = directory.new()
    dir:write("kvctl", ('#!/bin/sh\nexec %s --timeout 1m "$@"\n'):format(texts.shell_word(KVCTL)))
    assert(uv.fs_chmod(dir.path .. "/kvctl", tonumber("700", 8)))
    for _, step in ipairs(examples.open("src/manual/kvctl.md"):commands()) do
      local spec <const> = {
        args = { "bash", "--norc", "-c", "exec 2>&1; " .. step.command:gsub(" %-%-for 1s", "") }, cwd = dir.path,
        env = { PATH = dir.path .. ":" .. os.getenv "PATH", KVSERVER_ENDPOINTS = address }, timeout_ms = TIMEOUT_MS,
      }
      local output
      if step.command:find "^kvctl watch" then -- waits for the lines instead of for a time
        spec.args[4] = spec.args[4]:gsub("; ", "; exec ", 1)
        local watch <close> = process.spawn(spec)
        output = watch:wait_line("^" .. step.output:gsub("[^\n]+", "[^\n]*") .. "\n")
      else
        output = process.run(spec).stdout
      end
      assert.equal(step.command .. "\n" .. step.output, step.command .. "\n" .. output:gsub("\n$", ""))
    end
    assert.equal(9, node:stats().keys)
  end)

  it("finishes a job of several batches although its report cannot be printed #long", function()
    local node <close>, address <const> = start_node()
    local script <const> = 'seq 20000 | sed "s/.*/k&=1/" | "$0" import - --prefix a/ --timeout 1m && '
      .. '"$0" copy --prefix a/ b/ --timeout 1m >/dev/full'
    local result <const> = process.run {
      args = { "sh", "-c", script, KVCTL }, env = { KVSERVER_ENDPOINTS = address }, timeout_ms = TIMEOUT_MS,
    }
    assert.matches("the command is done, but", result.stderr)
    assert.same({ 1, 40000 }, { result.code, node:stats().keys })
  end)

  it("exits with 2 for a wrong command line, and with 3 if no node responds", function()
    local address <const> = cluster.own_host() .. ":7000"
    assert.equal(2, kvctl(address, "get").code)
    local result <const> = process.run {
      args = { KVCTL, "get", "a", "--endpoints", address, "--timeout", "10ms" }, timeout_ms = TIMEOUT_MS,
    }
    assert.same({ 3, "" }, { result.code, result.stdout })
    assert.matches("kvctl: no connection to " .. address, result.stderr, 1, true)
  end)

  it("lists and deletes more keys than one request can, and shows the members #long", function()
    local _ <close>, address <const> = start_node()
    local keys <const> = {}
    for i = 1, 10001 do keys[i] = ("k%05d"):format(i) end
    local imported <const> = process.run { args = { KVCTL, "import", "-", "--endpoints", address, "--timeout", "1m" },
      stdin = table.concat(keys, "=\n") .. "=\n", timeout_ms = TIMEOUT_MS }
    assert.equal("imported 10001 keys (env)\n", imported.stdout)
    assert.equal(table.concat(keys, "\n") .. "\n", kvctl(address, "ls").stdout)
    assert.equal("10001\n", kvctl(address, "del", "--prefix", "k").stdout)
    assert.matches('^%[{.*"id":"n1"', kvctl(address, "status", "-o", "json").stdout)
  end)

  it("adds a newline to a value and escapes it on a terminal", function()
    local _ <close>, address <const> = start_node()
    assert.equal(0, kvctl(address, "put", "a", "\27[31mred").code)
    local t <close> = terminal.start { KVCTL, "--endpoints", address, "--timeout", "1m", "get", "a" }
    t:expect "\\x1b[31mred\n"
  end)
end)
