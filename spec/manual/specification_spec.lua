-- Checks that spec/SPECIFICATION.md and the architecture pages mention only files, options and names that exist. The
-- tables of spec/SPECIFICATION.md list the parts of the original specification, and where the code implements them.
-- Each name in a row must occur in the files of that row.

local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local options = require "kvserver.node.options"
local uv = require "luv"

-- The names of all tests in the original specification.
local TESTS <const> = [[
  TestCluster_M1_3Nodes_WriteToLeader_ReplicatesToFollowers TestCluster_M1_WriteToFollower_ReturnsRedirect
  TestCluster_M2_LeaderCrash_NewLeaderElected TestCluster_M2_WriteAfterFailover_Succeeds
  TestCluster_M5_LaggingFollowerCatchesUpViaSnapshot TestDKV_M1_ReadsAreStaleFromSM TestDKV_M1_WritesCallPropose
  TestDKV_M4_ReadIndex_ReadWaitsForCommitAndApply TestDKV_M4_ReadPolicySwitch TestHTTPAPI_BatchEndpoints
  TestHTTPAPI_Healthz TestHTTPAPI_PutGetDelete TestKVSM_BatchPutBatchDelete TestKVSM_CAS_SuccessAndFail
  TestKVSM_Dedupe_ReplaySameSeqReturnsSameReply TestKVSM_M5_RestoreResetsStateCorrectly
  TestKVSM_M5_SnapshotIncludesDedupe TestKVSM_PutGetDelete TestKVSM_SnapshotRestore_RoundTrip
  TestLogStore_TruncatePrefix TestMemLogStore_AppendReadRangeTermAt TestMemLogStore_DeleteFrom
  TestMemLogStore_DeleteFrom_TruncatesSuffix TestMemLogStore_TermAt_ErrorsOnMissing TestMemStableStore_TermVote
  TestRaft_M1_FollowerHandleAppendEntries_AppendsAndApplies TestRaft_M1_LeaderPropose_AppendsAndCommits
  TestRaft_M2_Election_HappensAfterLeaderStops TestRaft_M2_HigherTermForcesStepDown
  TestRaft_M3_CommittedEntriesNotLostAfterLeaderChange TestRaft_M3_FollowerRejectsOnPrevMismatch
  TestRaft_M3_LeaderBacktracksNextIndexAndRepairsFollower TestRaft_M4_WaitAppliedBlocksUntilApplied
  TestRaft_M5_CreateSnapshot_TruncatesLogPrefix TestRaft_M5_FollowerInstallSnapshot_RestoresState
  TestServer_Run_StartStop TestSnapshotStore_SaveLoad TestTransportHTTP_AppendEntries_RoundTrip
  TestTransportHTTP_BadJSON_Returns400 TestTransportHTTP_InstallSnapshot_Base64RoundTrip
  TestTransportHTTP_RequestVote_RoundTrip
]]

local function exists(path)
  return uv.fs_stat(path) ~= nil
end

-- Returns the text of a file, or "" for a directory. For a header, appends the text of its .c file.
local function text_of(path)
  if path:find "/$" then return "" end
  local source <const> = path:gsub("%.h$", ".c")
  return directory.read_file(path) .. (source ~= path and exists(source) and directory.read_file(source) or "")
end

-- Returns the rows of the table that maps the specification to the code. Each row is { left =, right =, terms = }.
-- `terms` lists the texts in backticks in the right column.
local function rows()
  local text <const> = directory.read_file "spec/SPECIFICATION.md"
  local list <const> = {}
  for left, right in text:gmatch "\n| ([^\n]-) | ([^\n]-) |%f[\n]" do
    local row <const> = { left = left, right = right, terms = {} }
    for term in right:gmatch "`([^`]+)`" do row.terms[#row.terms + 1] = term end
    if right ~= "here" then list[#list + 1] = row end
  end
  return list
end

local function is_path(term)
  return term:find "^%l+/" ~= nil
end

-- Splits a term into words. Each word must occur in the files of the term's row.
local function words_of(term)
  local route <const> = term:match "^%u+ (/%S+)$"
  if route then return { route } end
  local words <const> = {}
  for word in term:gsub("^struct ", ""):gsub("^enum ", ""):gmatch "[%w_]+" do words[#words + 1] = word end
  return words
end

local function has_word(text, word)
  if word:find "^/" then return text:find(word, 1, true) ~= nil end
  local at = 0
  repeat at = text:find(word, at + 1, true) until not at or text:find("^%f[%w_]" .. word .. "%f[^%w_]", at)
  return at ~= nil
end

-- Checks the files, options and names of a table row. Returns those that do not exist, separated by commas.
local function missing_in_row(row)
  local text, missing = "", {}
  for _, term in ipairs(row.terms) do
    if is_path(term) and exists(term) then text = text .. text_of(term) end
  end
  for _, term in ipairs(row.terms) do
    if is_path(term) then
      if not exists(term) then missing[#missing + 1] = term end
    elseif term:find "^%-%-" then
      if not options.by_key[term:sub(3):gsub("-", "_")] then missing[#missing + 1] = term end
    else
      for _, word in ipairs(words_of(term)) do
        if not has_word(text, word) then missing[#missing + 1] = term end
      end
    end
  end
  return table.concat(missing, ", ")
end

describe("the table that maps the specification to the code", function()
  it("contains only names that exist", function()
    local list <const> = rows()
    assert.is_true(#list > 80)
    for _, row in ipairs(list) do
      assert.equal(row.left .. ": ", row.left .. ": " .. missing_in_row(row))
      assert.is_true(#row.terms > 0, row.left)
    end
  end)

  it("is checked by a function that reports missing files, options and names", function()
    for _, term in ipairs { "src/gone.c", "src/gone/", "--gone", "kvsm_gone", "struct kvs", "POST /kv/gone" } do
      assert.equal(term, missing_in_row { terms = { "src/kvsm/kvsm.h", "src/httpapi/httpapi.c", term } })
    end
  end)

  it("can omit the tests of the specification, because each test name occurs in the title of a spec", function()
    local found <const> = {}
    for _, name in ipairs(files.list "spec") do
      if name:find "_spec%.lua$" then
        for test in directory.read_file("spec/" .. name):gmatch "%[(Test[%w_]+)%]" do found[test] = true end
      end
    end
    for test in TESTS:gmatch "%S+" do assert.is_true(found[test], test) end
  end)
end)

describe("the architecture", function()
  local PAGES <const> = { "src/README.md", "src/httpapi/README.md", "src/kvsm/README.md", "src/raft/README.md",
    "src/lab/README.md", "src/writer/README.md", "lua/kvserver/README.md" }
  local sources

  -- Checks the names in a paragraph or a table row, and returns those that do not exist. A name in a table row must
  -- occur in the files that this row lists.
  local function missing_in(block)
    local text, missing = "", {}
    for term in block:gmatch "`([^`\n]+)`" do
      local is_in_map <const> = term:find "^[%w_]+/$" and block:find "^| `[^`]+/` |" -- has a spec of its own
      if is_path(term) and not term:find "*" and not is_in_map then
        if exists(term) then text = text .. text_of(term) else missing[#missing + 1] = term end
      end
    end
    for term in block:gmatch "`([^`\n]+)`" do
      local name <const> = term:gsub("^struct ", ""):gsub("^enum ", "")
      local is_name <const> = name:find "^[%a][%w]*_[%w_]*$" and not name:find "_$"
      local searched <const> = block:find "^|" and text ~= "" and text or sources
      if is_name and not has_word(searched, name) then missing[#missing + 1] = term end
    end
    return table.concat(missing, ", ")
  end

  -- Returns the longest key of `folders` that contains the path.
  local function nearest(folders, path)
    repeat path = path:match "^(.*/)." until not path or folders[path]
    return path
  end

  setup(function()
    local list <close> = assert(io.popen "find src -name '*.[ch]' -exec cat {} +")
    sources = list:read "a"
  end)

  for _, page in ipairs(PAGES) do
    it("names only files and functions that exist in " .. page, function()
      local count = 0
      for block in (directory.read_file(page) .. "\n"):gsub("\n%f[|%-%d]", "\n\n"):gmatch "(.-)\n\n+" do
        assert.equal("", missing_in(block), block)
        count = count + 1
      end
      assert.is_true(count > 5)
    end)
  end

  it("names each folder of the sources in its maps: as a row, or in the row of the nearest folder above", function()
    local map = ""
    for _, page in ipairs(PAGES) do map = map .. (directory.read_file(page):match "\n## The map\n(.-)\n## " or "") end
    local folders, named, existing = {}, {}, {}
    for folder, content in map:gmatch "\n| `([^`]+/)` |([^\n]*)" do
      folders[folder] = true
      for name in content:gmatch "`([%w_]+/)`" do named[folder .. " " .. name] = true end
    end
    local found <close> = assert(io.popen "find src/*/ lua/kvserver -name '*.[ch]' -o -name '*.lua'")
    for path in found:lines() do
      local row <const> = assert(nearest(folders, path), path)
      for name in path:sub(#row + 1):gmatch "[^/]+/" do existing[row .. " " .. name] = true end
    end
    assert.is_true(existing["src/raft/ core/"])
    assert.same(existing, named)
  end)

  it("draws each folder above all folders whose headers it includes", function()
    local picture <const> = directory.read_file("src/README.md"):match "\n## The layers\n.-```text(.-)```"
    local depths, count = {}, 0
    for depth, row in picture:gmatch "\n()|([^\n]*)|" do
      for name in row:gmatch "[%l/]+" do depths[name .. "/"] = depth end
    end
    local found <close> = assert(io.popen [[cd src && grep -r --include='*.[ch]' '^#include "' */]])
    for line in found:lines() do
      local from <const>, to <const> = nearest(depths, line:match "^[^:]+"), nearest(depths, line:match '"(.-)"')
      assert.is_true(from and to and (from == to or depths[from] < depths[to]), line)
      count = count + 1
    end
    assert.is_true(count > 1000)
  end)

  it("links a list of bounds that names only files and constants that exist", function()
    assert.equal("", missing_in(directory.read_file "src/BOUNDS.md"))
  end)

  it("is checked by a function that reports missing files and functions", function()
    assert.equal("src/gone.c", missing_in "see `src/gone.c`")
    assert.equal("kvsm_gone", missing_in "| `kvsm_gone` | `src/kvsm/kvsm.c` |")
  end)
end)
