-- Tests the lint for the first two final rules of the specification. It runs on small trees of object files.

local directory = require "spec.support.directory"
local process = require "kvserver.process"

local KVSM_HEADER <const> = [[
int kvsm_get(int key,
             struct kvsm *sm);
int kvsm_view_get(const struct kvsm_view *view);
]]
-- The functions that each file defines.
local DEFINED <const> = {
  ["kvsm/kvsm.c"] = {
    "kvsm_apply_part", "kvsm_snapshot_take", "kvsm_restore_feed", "kvsm_stats", "kvsm_get", "kvsm_view_get",
  },
  ["kvsm/map/kvmap.c"] = { "kvmap_get" },
  ["raft/node.c"] = { "raft_node_turn" },
  ["writer/writer.c"] = { "writer_bytes" },
  ["distributedkv/distributedkv.c"] = { "dkv_write" },
  ["httpapi/httpapi.c"] = { "httpapi_create" },
  ["server/server.c"] = { "server_stop" },
  ["types/tokens.c"] = { "tokens_find" },
  ["types/command.c"] = { "command_decode", "command_token" },
}

local function run(dir, ...)
  return process.run { args = { ... }, cwd = dir.path }
end

local function compile(dir, path, source)
  assert.equal(0, run(dir, "mkdir", "-p", path:match "^(.*)/").code)
  dir:write(path, source)
  assert.equal(0, run(dir, "/usr/bin/gcc", "-c", path, "-o", (path:gsub("c$", "o"))).code)
end

local function lint(dir)
  local result <const> = process.run { args = { process.self(), "spec/lint/symbols.lua", dir.path, dir.path } }
  return result.stdout, result.code
end

describe("the lint for the symbols that cross between parts #long", function()
  local dir

  setup(function()
    dir = directory.new()
    for path, names in pairs(DEFINED) do
      compile(dir, path, "void " .. table.concat(names, "(void) {}\nvoid ") .. "(void) {}\n")
    end
    dir:write("kvsm/kvsm.h", KVSM_HEADER)
  end)

  teardown(function()
    local _ <close> = dir
  end)

  -- Adds a file that calls the named functions, runs the lint, and removes the source again. Its object stays.
  local function lint_calls(path, names)
    local declared <const>, called <const> = table.concat(names, "(void), "), table.concat(names, "(); ")
    compile(dir, path, ("void %s(void);\nvoid caller(void) { %s(); }\n"):format(declared, called))
    local output <const>, code <const> = lint(dir)
    assert(os.remove(dir.path .. "/" .. path))
    return output, code
  end

  local cases <const> = {
    { "lets Raft apply, take and restore snapshots, and use a listed query", "raft/a.c",
      { "kvsm_apply_part", "kvsm_snapshot_take", "kvsm_restore_feed", "kvsm_stats", "raft_node_turn" }, "" },
    { "reports other functions of the state machine in Raft", "raft/flow/a.c", { "kvmap_get", "kvsm_get" },
      "raft/flow/a.o: rule 1: Raft uses kvmap_get, which is not Apply, Snapshot, Restore or a listed query\n"
        .. "raft/flow/a.o: rule 1: Raft uses kvsm_get, which is not Apply, Snapshot, Restore or a listed query\n" },
    { "reports the token of a command in Raft", "raft/a.c", { "command_decode", "command_token" },
      "raft/a.o: rule 1: Raft uses command_token of types/command.o\n" },
    { "reports tokens and the parts above Raft in Raft", "raft/a.c",
      { "dkv_write", "httpapi_create", "server_stop", "tokens_find", "writer_bytes" },
      "raft/a.o: rule 1: Raft uses dkv_write of distributedkv/distributedkv.o\n"
        .. "raft/a.o: rule 1: Raft uses httpapi_create of httpapi/httpapi.o\n"
        .. "raft/a.o: rule 1: Raft uses server_stop of server/server.o\n"
        .. "raft/a.o: rule 1: Raft uses tokens_find of types/tokens.o\n"
        .. "raft/a.o: rule 1: Raft uses writer_bytes of writer/writer.o\n" },
    { "lets HTTP use DistributedKV, tokens and views", "httpapi/a.c",
      { "dkv_write", "kvsm_view_get", "tokens_find" }, "" },
    { "reports Raft and the writer in HTTP", "httpapi/native/a.c", { "raft_node_turn", "writer_bytes" },
      "httpapi/native/a.o: rule 2: HTTP uses raft_node_turn of raft/node.o\n"
        .. "httpapi/native/a.o: rule 2: HTTP uses writer_bytes of writer/writer.o\n" },
    { "reports a function in HTTP that takes the live state machine", "httpapi/a.c", { "kvsm_get" },
      "httpapi/a.o: rule 2: HTTP uses kvsm_get, which takes the live state machine\n" },
    { "lets the writer use the state machine, tokens and Raft", "writer/a.c",
      { "kvsm_get", "raft_node_turn", "tokens_find" }, "" },
  }
  for _, case in ipairs(cases) do
    local title <const>, path <const>, names <const>, expected <const> = table.unpack(case)
    it(title, function()
      assert.same({ expected, expected == "" and 0 or 1 }, { lint_calls(path, names) })
    end)
  end

  it("ignores the object of a source that no longer exists", function()
    assert.equal(1, select(2, lint_calls("raft/moved.c", { "kvsm_get" })))
    assert.same({ "", 0 }, { lint(dir) })
  end)

  it("fails if a source has no object", function()
    local unbuilt <close> = directory.new()
    compile(unbuilt, "kvsm/kvsm.c", "void kvsm_get(void) {}\n")
    unbuilt:write("kvsm/kvsm.h", KVSM_HEADER)
    assert.equal(0, select(2, lint(unbuilt)))
    unbuilt:write("kvsm/new.c", "")
    assert.equal(1, select(2, lint(unbuilt)))
  end)

  it("fails without sources, so that a wrong path is noticed", function()
    local empty <close> = directory.new()
    local output <const>, code <const> = lint(empty)
    assert.matches("^no functions of the state machine: ", output)
    assert.equal(1, code)
  end)
end)
