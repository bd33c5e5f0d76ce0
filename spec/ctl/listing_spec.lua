-- Tests the verbs of kvctl that read keys and leases: get, ls, del with --dry-run or --prefix, and lease ls.
local client = require "kvserver.client"
local http = require "spec.support.http"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local listing = require "kvserver.admin.commands.listing"
local terminal = require "spec.support.terminal"

local World = {}
World.__index = World

-- Starts a node with these keys.
local function world(entries, options)
  local node <const> = http.node(options)
  local token <const> = options and options.tokens and node.server:console_secret()
  local self <const> = setmetatable({
    node = node, token = token, client = client.connect(node:url(), { token = token, timeout_ms = 60000 }),
  }, World)
  if next(entries) then assert(self.client:mput(entries).ok) end
  return self
end

function World:run(...)
  return kvctl.run({ endpoints = self.node:url(), token = self.token }, ...)
end

-- Returns the output of a command that must succeed.
function World:output(...)
  local result <const> = self:run(...)
  assert.same({ 0, "" }, { result.code, result.stderr })
  return result.stdout
end

-- Makes the next commands use a new token with these grants.
function World:use_token(id, grants)
  self.token = self.client:create_token({ id = id, grants = grants }).secret
end

function World:__close()
  self.client:close()
  self.node:__close()
end

describe("kvctl get --default", function()
  it("prints the default only for a missing key", function()
    local w <close> = world { empty = "", ["nobody/else"] = "1" }
    assert.equal("", w:output("get", "empty", "--default", "x"))
    assert.equal("x", w:output("get", "nobody", "--default", "x"))
    assert.equal("", w:output("get", "nobody", "--default", ""))
    assert.equal('{"key":"nobody","value":"x","created":0,"modified":0}\n',
      w:output("get", "nobody", "--default", "x", "-o", "json"))
    assert.equal(1, w:run("get", "", "--default", "x", "-o", "json").code)
  end)

  it("fails for a key that the token may not read", function()
    local w <close> = world({}, { tokens = true })
    w:use_token("app", { ["app/"] = "r" })
    local result <const> = w:run("get", "other", "--default", "x")
    assert.same({ 1, "" }, { result.code, result.stdout })
  end)

  it("fails without a leader", function()
    local lonely <close> = kvctl.node_without_leader()
    local result <const> = kvctl.run({ endpoints = lonely.address, timeout = "200ms" }, "get", "a", "--default", "x")
    assert.same({ 3, "" }, { result.code, result.stdout })
  end)
end)

describe("kvctl get --prefix", function()
  it("prints one line per key, whatever bytes it has", function()
    local w <close> = world { ["a/1"] = "one\ntwo", ["a/\27[2J\n"] = "\255\0", ["a/empty"] = "", b = "other" }
    assert.equal("a/\\x1b[2J\\n = \\xff\\0\na/1 = one\\ntwo\na/empty = \n", w:output("get", "--prefix", "a/"))
    for _, format in ipairs { "json", "csv", "table" } do
      assert.equal(w:output("ls", "a/", "-o", format), w:output("get", "--prefix", "a/", "-o", format))
    end
  end)

  it("prints the same JSON as ls, and escapes the neighbours of printable ASCII", function()
    local w <close> = world { a = "first", b = "old", c = "\31", d = "\127", e = '"/\u{e9}', f = "\255" }
    assert(w.client:put("b", " ~").ok)
    assert.equal('a = first\nb =  ~\nc = \\x1f\nd = \\x7f\ne = "/\u{e9}\nf = \\xff\n', w:output("get", "--prefix", ""))
    assert.equal(w:output("ls", "-o", "json"), w:output("get", "--prefix", "", "-o", "json"))
  end)

  it("takes the prefix literally", function()
    local w <close> = world { ["a/1"] = "1", ["/a/2"] = "2", ["a?b %#"] = "3" }
    assert.equal("[]\n", w:output("get", "--prefix", "a//", "-o", "json"))
    assert.equal("/a/2 = 2\n", w:output("get", "--prefix", "/a"))
    assert.equal("a?b %# = 3\n", w:output("get", "--prefix", "a?b %", "--read", "stale"))
  end)

  it("prints more keys than one page has #long", function()
    local entries <const> = {}
    for i = 1, 10000 do entries[("k%05d"):format(i)] = "v" end
    local w <close> = world(entries)
    assert(w.client:put("last", "v").ok)
    local listed <const> = json.decode(w:output("get", "--prefix", "", "-o", "json"))
    assert.same({ 10001, "last" }, { #listed, listed[10001].key })
    assert.equal(w:output "ls", w:output("del", "--all", "--dry-run"))
  end)
end)

describe("kvctl ls --folders", function()
  it("lists one level", function()
    local w <close> = world {
      a = "", ["a/"] = "", ["a//x"] = "", ["a/b"] = "", ["a/b/c"] = "", ["a/b/\u{10ffff}d"] = "", ["a/b0"] = "",
      ["/root"] = "", ["line\n/x"] = "",
    }
    assert.equal('/\na\na/\n"line\\n/"\n', w:output("ls", "--folders"))
    assert.equal("a/\na//\na/b\na/b/\na/b0\n", w:output("ls", "a/", "--folders"))
    assert.equal('[{"key":"a/b"},{"key":"a/b/"},{"key":"a/b0"}]\n', w:output("ls", "a/b", "--folders", "-o", "json"))
    assert.equal("", w:output("ls", "b", "--folders"))
  end)

  it("reads only one page of each folder in a listing with pages", function()
    local entries <const> = { ["0/\u{10ffff}z"] = "", ["00"] = "", ["1/"] = "", ["1."] = "" }
    for i = 1, 40 do entries[("%d/%d"):format(i % 2, i)] = "" end
    local w <close> = world(entries)
    -- Lists the folders with one key per page. Returns the output and the number of pages.
    local function list(options)
      local output, pages = "", 0
      local function scan(_, request)
        request.limit, pages = 1, pages + 1
        return w.client:scan(request)
      end
      listing.ls({
        node = { http = function() return { scan = scan } end },
        write = function(_, text) output = output .. text end,
      }, { given = { folders = true }, options = options })
      return { output, pages }
    end
    assert.same({ "0/\n00\n1.\n1/\n", 6 }, list { before = "2" })
    assert.same({ "1/\n1.\n00\n0/\n", 5 }, list { reverse = true })
  end)

  it("skips the rest of a folder in a listing with pages #long", function()
    local entries <const> = { ["0/\u{10ffff}z"] = "", ["00"] = "", ["1/"] = "", ["1."] = "" }
    for i = 1, 20100 do entries[("%d/%d"):format(i % 2, i)] = "" end
    local w <close> = world(entries)
    assert.equal("0/\n00\n1.\n1/\n", w:output("ls", "--folders", "--before", "2"))
    assert.equal("1/\n1.\n00\n0/\n", w:output("ls", "--folders", "--reverse"))
  end)

  it("does not download the keys below the folders", function()
    local entries <const> = {}
    for i = 1, 5000 do entries[("%d/%d"):format(i % 2, i)] = "" end
    local w <close> = world(entries)
    local proxy <close> = kvctl.proxy(w.node.server:port())
    assert.equal("0/\n1/\n", kvctl.run({ endpoints = proxy.address }, "ls", "--folders").stdout)
    assert.is_true(proxy.response_bytes < 5000)
    assert.matches("\r\nX-Skip-Index: true\r\n", table.concat(proxy.requests), 1, true)
  end)

  it("escapes names on a terminal", function()
    local w <close> = world { ["\27[31mred/a"] = "" }
    local t <close> = terminal.start { kvctl.PATH, "--endpoints", w.node:url(), "--timeout", "1m", "ls", "--folders" }
    t:expect "\\x1b[31mred/\n"
  end)
end)

describe("kvctl del --dry-run", function()
  it("lists the keys, and writes nothing", function()
    local w <close> = world { ["a/1"] = "", ["a/2"] = "", b = "" }
    local last <const> = w.node.server:status().last_index
    assert.equal("a/1\na/2\n", w:output("del", "--prefix", "a/", "--dry-run"))
    assert.equal('[{"key":"b"}]\n', w:output("del", "--prefix", "b", "--dry-run", "-o", "json"))
    assert.equal("b\n", w:output("del", "b", "--dry-run"))
    assert.equal("", w:output("del", "a/", "--dry-run"))
    assert.equal(last, w.node.server:status().last_index)
  end)

  it("fails where the deletion fails #long", function()
    local w <close> = world({ ["a/b/1"] = "" }, { tokens = true })
    w:use_token("app", { [""] = "r", ["a/b/"] = "rw" })
    for _, case in ipairs {
      { 1, "--prefix", "a/" }, { 1, "--prefix", "none" }, { 1, "a" }, { 1, "--prefix", "a/b/\255" },
      { 1, "a/b/" .. ("x"):rep(5000) }, { 0, "--prefix", "a/b/" },
    } do
      local dry <const>, real <const> = w:run("del", "--dry-run", table.unpack(case, 2)),
        w:run("del", table.unpack(case, 2))
      assert.same({ case[1], case[1] }, { dry.code, real.code }, dry.stderr .. real.stderr)
    end
  end)
end)

describe("kvctl del --prefix", function()
  it("says how many keys it has deleted before a request fails #long", function()
    local entries <const> = {}
    for i = 1, 10000 do entries["a/" .. i] = "" end
    local w <close> = world(entries, { tokens = true })
    local lease <const> = w.client:put("a/z", "", { ttl_ms = 3600000 }).lease
    assert(w.client:put("foreign", "", { lease = lease }).ok)
    w:use_token("app", { ["a/"] = "rw" })
    local first <const>, second <const> = w:run("del", "--prefix", "a/"), w:run("del", "--prefix", "a/")
    assert.same({ 1, 1 }, { first.code, second.code })
    assert.matches("deleted 10000 keys, but the request for the next ones failed: forbidden", first.stderr, 1, true)
    assert.matches("^kvctl: del: forbidden", second.stderr)
  end)
end)

describe("kvctl ls", function()
  -- Lists the keys a and b in two pages. Returns the requests and the output, in their order.
  local function steps_of(given)
    local steps <const> = {}
    local function scan(_, request)
      local key <const> = request.after and "b" or "a"
      steps[#steps + 1] = ("read %s at %s"):format(key, request.at)
      return { entries = { { key = key } }, next = request.after and "" or key, index = 7 }
    end
    listing.ls({
      node = { http = function() return { scan = scan } end }, write = function(_, text) steps[#steps + 1] = text end,
    }, { given = given, options = {} })
    return steps
  end

  it("reads all pages at one index before its reader can delay it", function()
    assert.same({ "read a at nil", "read b at 7", "a\n", "b\n" }, steps_of {})
  end)

  it("prints each page at once, from its own moment, with --no-snapshot", function()
    assert.same({ "read a at nil", "a\n", "read b at nil", "b\n" }, steps_of { no_snapshot = true })
    local w <close> = world { a = "1" }
    assert.equal("a\n", w:output("ls", "--no-snapshot"))
    assert.equal(2, w:run("ls", "--no-snapshot", "--at", "2").code)
  end)

  it("has the remaining time on every page #long", function()
    local entries <const> = {}
    for i = 1, 10001 do entries[i] = { key = ("%05d"):format(i), value = "" } end
    entries[10001].ttl_ms = 3600000
    local w <close> = world(entries)
    assert.is_true(json.decode(w:output("ls", "-o", "json"))[10001].expires_in_ms > 0)
  end)
end)

describe("kvctl put", function()
  it("takes a value that begins with @ only after --, and never as a file", function()
    local w <close> = world {}
    local refused <const> = w:run("put", "a", "@README.md")
    assert.equal(2, refused.code)
    assert.matches("write - <FILE, and to store this text, write -- before it", refused.stderr, 1, true)
    w:output("put", "b", "--", "@README.md")
    assert.equal("b = @README.md\n", w:output("get", "--prefix", ""))
  end)
end)

describe("kvctl lease ls", function()
  it("lists the leases of all pages, also those without keys", function()
    local w <close> = world {}
    assert.equal("[]\n", w:output("lease", "ls", "-o", "json"))
    local lease <const>, entries <const> = w.client:grant_lease(3600000).lease, {}
    assert.matches("^ *lease | +ttl_ms | expires_in_ms | keys_count\n.*\n *" .. lease .. " | 3600000 |",
      w:output("lease", "ls"))
    for i = 1, 1500 do entries[i] = { key = "k" .. i, value = "", ttl_ms = 3600000 } end
    assert(w.client:mput(entries).ok)
    local numbers <const>, count = {}, 0
    for _, one in ipairs(json.decode(w:output("lease", "ls", "-o", "json"))) do
      count = count + (numbers[one.lease] and 0 or 1)
      numbers[one.lease] = one.keys_count
    end
    assert.same({ 1501, 0 }, { count, numbers[lease] })
  end)
end)
