-- Tries the definitions for editors and .luarc.json with lua-language-server. `make test-editor` runs this file.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local json = require "kvserver.json"
local process = require "kvserver.process"
local uv = require "luv"

local SERVER <const> = os.getenv "KVSERVER_SPEC_LUALS" or "lua-language-server"
local MODULES <const> = 'local kv, check = require "kvserver.scenario", require "kvserver.check"\n'
local SCENARIO <const> = MODULES .. 'kv.scenario("s", {}, function(c)\n%s\nend)\n'
local CLIENT <const> = 'local client = require "kvserver.client"\nlocal c <close> = client.connect "127.0.0.1:7001"\n%s'

-- A frame -> lines in which `{{RIGHT|WRONG}}` marks a mistake.
local MISTAKES <const> = {
  [SCENARIO] = {
    'kv.sleep({{"500ms"|0.5}})', 'kv.eventually({{"it", "1s", |}}function() return true end)',
    "for _, n in ipairs(c{{:nodes()|.nodes}}) do n:kill() end", "c{{:|.}}wait_leader()", 'c.kv{{.|:}}get "a"',
    "c.net:partition({{{ { c:node(1) }, c:followers() } |c:node(1), c:node(2)}})", 'c.kv.put("a", {{"1"|1}})',
    'c.kv.{{put|set}}("a", "1")', '{{c.|}}kv.put("a", "1")', "c:node(1):{{kill|crash}}()",
    'c:wait_leader { {{within|witin}} = "1s" }', 'c:wait_leader { within = {{"3s"|3}} }',
    'print(c:client():get("a").{{value|vaule}})', 'print(c.kv.get("a"){{|.value}})',
    'print(c.kv.put("a", "1").{{index|ok}})', "print(c:node(1):status().{{role|state}})",
    'c:node(1):wait_role "{{leader|master}}"', "check.linearizable(c:load(){{.history|}})",
    "assert.{{not_equal|eqaul}}(1, 2)", "assert.equal(1{{, nil|}})", "c.net:isolate({{c:node(1)|1}})",
    "c:load { mix = { {{put|putt}} = 1, own = function() end } }", "kv.cluster { config = { {{seed|sed}} = 1 } }",
    'c.kv.cas("a", {{"0", |}}"1")',
    "assert(c:leader()):{{kill|kil}}()",
    "c.net:isolate({{c:leader()|'n1'}})", "c:node(1):kill { {{lose_unsynced|lose_unsync}} = true }",
  },
  [CLIENT] = {
    'c:{{put|set}}("a", "1")', 'c:put("a", {{"1"|1}})', 'print(assert(c:get "a").{{value|vaule}})',
    'client.connect("127.0.0.1:7001", { {{retry_ms|retry}} = 1 })', 'c:{{close|disconnect}}()',
    'for _, entry in ipairs(assert(c:scan { prefix = "a" }).entries) do print(entry.{{key|name}}) end',
    'assert(c:lock("a", { ttl = "1s" })):{{release|unlock}}()', 'c:lock("a", { {{wait|wiat}} = "1s" })',
    'local lock <close> = assert(c:lock "a") print(lock.name, lock.{{token|fence}})',
    'assert(c:watch "a"):{{next|recv}}()', 'for event in assert(c:watch "a") do print(event.{{changes|change}}) end',
  },
  ['return require("kvserver.servers").kv { %s }'] = {
    "command = function(node) return { node.{{port|prot}} } end", "{{memory|memroy}} = true",
    'reads = "{{stale|old}}"',
    'put = function(http, op) return http("PUT", op.{{key|kee}}).json and "ok" or "fail" end',
  },
  ["%s"] = {
    "raft.{{peers|peer}}()", 'kv.put("a", "1", { {{ttl|tll}} = "1s" })', "print(kv.scan()[1].{{key|name}})",
    'on("{{leader|leeder}}", function() end)', 'every({{"1s"|1}}, function() end)', "print(status().{{role|rol}})",
    'on("change", "a", function(change) print(change.{{key|kee}}) end)', 'config.{{set|put}}("a", "b") config()',
    'on("leader", function(event) print(event.{{term|trem}}) end)',
  },
  ["---@type kvserver.Config\nreturn { %s }"] = {
    '{{log_level|log_levl}} = "info"', 'nodes = { n1 = { log_level = "{{debug|loud}}" } }', "tokens = {{true|1}}",
  },
}

-- Checks some sources in a new project. Returns a table from a source to the first message about it.
local function findings(sources)
  local dir <close> = directory.new()
  local settings <const> = json.decode(directory.read_file ".luarc.json")
  local library <const> = settings["workspace.library"]
  for i, path in ipairs(library) do library[i] = path:find "^%$" and path or assert(uv.fs_realpath(path)) end
  dir:write(".luarc.json", json.encode(settings))
  for i, source in ipairs(sources) do dir:write(("s%d.lua"):format(i), source) end
  local ended <const> = process.run { timeout_ms = 300000, args = {
    SERVER, "--check=" .. dir.path, "--check_format=json", "--logpath=" .. dir.path .. "/log",
  } }
  assert.matches("Diagnosis complete", ended.stdout)
  local found <const> = {}
  for uri, list in pairs(json.decode(directory.read_file(dir.path .. "/log/check.json"))) do
    found[sources[tonumber(uri:match "s(%d+)%.lua$")] or uri] = list[1].message
  end
  return found
end

describe("lua-language-server", function()
  it("finds nothing in the examples of the manual", function()
    local sources <const> = {}
    local names <const> = "../../README scenarios busted console hooks configuration testing-programs testing-servers"
    for name in names:gmatch "%S+" do
      for code in examples.open("src/manual/" .. name .. ".md").text:gmatch "\n```lua\n(.-)```" do
        sources[#sources + 1] = code
      end
    end
    assert.is_true(#sources > 12)
    assert.same({}, findings(sources))
  end)

  it("finds nothing in the example scenarios", function()
    local sources <const> = { directory.read_file "scenarios/programs/patroni.lua" }
    for name in uv.fs_scandir_next, assert(uv.fs_scandir "scenarios") do
      sources[#sources + 1] = name:find "%.lua$" and directory.read_file("scenarios/" .. name) or nil
    end
    assert.is_true(#sources > 30)
    local wrong <const> = {}
    for source, message in pairs(findings(sources)) do wrong[#wrong + 1] = source:match "[^\n]*" .. ": " .. message end
    assert.equal("", table.concat(wrong, "\n"))
  end)

  it("finds each mistake, and nothing in its correction", function()
    local sources <const>, wrong <const> = {}, {}
    for frame, lines in pairs(MISTAKES) do
      for _, line in ipairs(lines) do
        for side = 1, 2 do sources[#sources + 1] = frame:format((line:gsub("{{(.-)|(.-)}}", "%" .. side))) end
      end
    end
    local found <const> = findings(sources)
    for i, source in ipairs(sources) do
      local is_judged_right <const> = (i % 2 == 0) == (found[source] ~= nil)
      if not is_judged_right then wrong[#wrong + 1] = source .. " -- " .. (found[source] or "missed") end
    end
    assert.equal("", table.concat(wrong, "\n"))
  end)
end)
