-- Tests the reader of backups (src/server/backup_file.h).
local backup = require "kvserver.node.backup"
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local process = require "kvserver.process"

local MARK <const> = "\xEF\xBB\xBF"
local PIECE_BYTES <const> = 1 << 18 -- the size of one read

local function backup_with(value)
  local node <close> = http.node()
  assert.equal(200, node:ask("PUT /kv/a", json.encode { value = value }).status)
  assert.equal(200, node:ask("PUT /kv/b", json.encode { value = MARK .. "one\r\ntwo\r}" }).status)
  return node:ask("GET /backup").body
end

local function gzip(text)
  local file <close> = child.file(text)
  return process.run({ args = { "gzip", "-c", file.path } }).stdout
end

local function crlf(text) return (text:gsub("\n", "\r\n")) end

describe("a backup file", function()
  local dir, whole, packed

  setup(function()
    dir, whole = directory.new(), backup_with "1"
    packed = gzip(whole)
  end)
  teardown(function() dir:remove() end)

  local function look(text)
    dir:write("backup", text)
    return assert(backup.look(dir.path .. "/backup"))
  end

  it("is the same with gzip, or with newlines after its last line", function()
    local expected <const> = look(whole)
    assert.same({ true, 2, #whole }, { expected.ok, expected.keys, expected.bytes })
    for name, text in pairs {
      newlines = whole .. "\n\n", many_newlines = whole .. ("\n"):rep(PIECE_BYTES), gzip = packed,
      two_gzips = gzip(whole:sub(1, 99)) .. gzip(whole:sub(100)), both = gzip(whole .. "\n"),
    } do
      assert.same(expected, look(text), name)
    end
  end)

  it("can have its last newline on either side of the border between two reads", function()
    for extra = 0, 1 do
      local long <const> = backup_with(("v"):rep(PIECE_BYTES - #whole + 1 + extra))
      for _, text in ipairs { long, long .. "\n" } do
        local report <const> = look(text)
        assert.same({ true, PIECE_BYTES + extra }, { report.ok, report.bytes })
      end
    end
  end)

  it("is reported as cut wherever it is cut #long", function()
    for length = 0, #whole - 1 do
      assert.matches("ends before its last line is complete", look(whole:sub(1, length)).reason, 1, true)
    end
    for length = 4, #packed - 1 do -- zlib needs up to four bytes to recognize gzip
      assert.matches("the gzip data is truncated", look(packed:sub(1, length)).reason, 1, true)
    end
  end)

  it("is refused if its content was changed, or if more follows", function()
    assert.matches("digest: does not match", look((whole:gsub('"1"', '"2"'))).reason, 1, true)
    assert.matches("unexpected text after the last line", look(whole .. "\n" .. whole).reason, 1, true)
    assert.matches("^line 2: ", look((whole:gsub("\n", "\n\n"))).reason)
    assert.not_matches("not a backup", look((whole:gsub('"1"', '"2"'))).reason, 1, true)
    assert.matches("the gzip data is damaged", look(packed:sub(1, -9) .. ("\0"):rep(8)).reason, 1, true)
    assert.matches("the gzip data is truncated", look(packed:sub(1, -2)).reason, 1, true)
  end)

  it("is refused if it is something else, or if an editor has converted it", function()
    for _, text in ipairs {
      "", '{"ok":false,"err_code":"unauthorized"}', "<!DOCTYPE html>\n<title>502</title>", gzip(packed),
      MARK .. whole, crlf(whole), "\xFF\xFE" .. whole:gsub(".", "%0\0"),
    } do
      local report <const> = look(text)
      assert.is_false(report.ok)
      assert.matches("^line 1: .*the file is not a backup.* byte order mark$", report.reason)
    end
  end)

  it("can come from standard input or a pipe, for --inspect and --restore", function()
    local digest <const> = look(whole).keys_digest
    assert.equal(digest, json.decode(child.run({ "--inspect", "-", "--json" }, packed).stdout).keys_digest)
    local result <const> = process.run {
      args = { "bash", "--norc", "-c", '"$0" --restore <(cat backup) --data new', process.self() }, cwd = dir.path,
    }
    assert.equal(0, result.code, result.stderr)
    assert.matches("digest of the keys " .. digest, result.stdout, 1, true)
  end)
end)
