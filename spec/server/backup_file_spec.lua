-- Tests the reader of backups (src/server/backup_file.h) with files as people save them.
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

  it("is the same with a byte order mark, other line ends, or gzip", function()
    local expected <const> = look(whole)
    assert.same({ true, 2, #whole }, { expected.ok, expected.keys, expected.bytes })
    for name, text in pairs {
      mark = MARK .. whole, crlf = crlf(whole), cr = whole:gsub("\n", "\r"), crcrlf = crlf(crlf(whole)),
      no_newline = whole:sub(1, -2), half_crlf = crlf(whole):sub(1, -2), blank_lines = whole .. "\n\r\n",
      gzip = packed, two_gzips = gzip(whole:sub(1, 99)) .. gzip(whole:sub(100)),
      all = gzip(MARK .. crlf(whole):sub(1, -3)),
    } do
      assert.same(expected, look(text), name)
    end
  end)

  it("can have a CRLF on the border between two reads", function()
    local second_return <const> = crlf(whole):match "^[^\r]*\r[^\r]*()\r"
    local long <const> = backup_with(("v"):rep(PIECE_BYTES - second_return + 1))
    local expected <const> = look(long)
    assert.is_true(expected.ok)
    for _, prefix in ipairs { "", MARK } do assert.same(expected, look(prefix .. crlf(long))) end
  end)

  it("is reported as cut wherever it is cut #long", function()
    for length = 0, #whole - 2 do
      assert.matches("ends before its last line is complete", look(whole:sub(1, length)).reason, 1, true)
    end
    for length = 2, #packed - 1 do
      assert.matches("the gzip data is truncated", look(packed:sub(1, length)).reason, 1, true)
    end
  end)

  it("is refused if its content was changed, or if more follows", function()
    assert.matches("digest: does not match", look(crlf(whole):gsub('"1"', '"2"'):sub(1, -3)).reason, 1, true)
    assert.matches("unexpected text after the last line", look(whole .. "\n" .. whole).reason, 1, true)
  end)

  it("is refused with the cause if it is something else", function()
    local refusal <const> = '{"ok":false,"err_code":"unauthorized"}'
    for text, cause in pairs {
      [""] = "the file is empty",
      ["\xFF\xFE" .. whole:gsub(".", "%0\0")] = "in UTF%-16",
      [whole:gsub(".", "\0%0")] = "in UTF%-16",
      [refusal] = "an error response.*unauthorized",
      [gzip(MARK .. refusal .. "\r\n")] = "an error response.*unauthorized",
      ["\r\n<!DOCTYPE html>\r\n<title>502</title>"] = "an HTML",
      ["HTTP/1.1 200 OK\r\n\r\n" .. whole] = "an HTTP response with its headers",
      ["Bad Gateway\n"] = "not a backup.*It begins with: Bad Gateway$",
      ["title\27]0;x\7"] = "not a backup.*damaged$",
      ['{\n  "format": "kvserver-snapshot",\n'] = "reformatted",
      ["\x28\xB5\x2F\xFD\x24"] = "zstd", ["\xFD7zXZ\0\0"] = "xz", ["BZh91AY&SY"] = "bzip2", ["PK\3\4"] = "zip",
      [gzip(packed)] = "compressed with gzip",
      [gzip("kv.backup" .. ("\0"):rep(248) .. "ustar\0")] = "a tar archive",
      [packed:sub(1, -9) .. ("\0"):rep(8)] = "the gzip data is damaged",
    } do
      local report <const> = look(text)
      assert.is_false(report.ok)
      assert.matches(cause, report.reason)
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
