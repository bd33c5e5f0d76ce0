-- Walks the table of operations (src/types/operations.c), and checks that clients and tools know each one.
local directory = require "spec.support.directory"
local histories = require "kvserver.scenario.history"
local http = require "spec.support.http"
local json = require "kvserver.json"
local operations = require "spec.support.operations"
local traffic = require "kvserver.scenario.history.traffic"
local verbs = require "kvserver.tools.ctl.verbs"
local virtual_time = require "spec.support.virtual_time"

local ACCEPTED <const> = 202

virtual_time.use()

-- Starts a node with the key "k", a lease and a session. Returns it, and the line and the body of a sample's request.
local function prepared(sample, config)
  local node <const> = http.node(config)
  local function create(line, body) return json.decode(node:ask(line, body).body) end
  create("PUT /kv/k?mode=sync", '{"value":"5"}')
  local ids <const> = {
    LEASE = create("POST /leases?mode=sync", '{"ttl_ms":60000}').lease,
    SESSION = create("PUT /v1/session/create", '{"TTL":"1h"}').ID,
  }
  local line <const>, body <const> = table.unpack(sample.request)
  return node, line:gsub("%u%u%u%u%u+", ids), body and (body:gsub("%u%u%u%u%u+", ids))
end

-- Returns the meaning that `kvserver --test` gives to a request of a program.
local function record(line, body)
  local method <const>, target <const> = line:match "^(%u+) (.*)$"
  local cluster <const> = { world = { now = function() return 0 end }, config = {} }
  cluster.history = histories.new(cluster)
  local given <const> = { client = "app", node = "n1", number = 1, method = method, target = target, body = body }
  return traffic.new(cluster):begin(given).meaning
end

for row, sample in operations.each() do
  describe("the operation " .. row.name, function()
    it("has a verb of kvctl and a request, or a reason for each that it lacks", function()
      assert(sample.no_kvctl or verbs.by_name[sample.kvctl], "kvctl has no such verb")
      assert(sample.no_request or sample.request)
    end)
    if not sample.request then return end
    local is_native <const> = not sample.request[1]:find " /v[13]/"

    it("is what its request appends to the log, and a write for --test", function()
      local node <close>, line <const>, body <const> = prepared(sample)
      local value <const> = node:ask("GET /kv/k").body
      local first <const> = #node.server:raft_log() + 1
      assert.equal(200, node:ask(line, body).status)
      local appended <const> = {}
      for _, entry in ipairs(node.server:raft_log(first)) do appended[entry.op] = true end
      assert.is_true(appended[row.name])
      local meaning <const> = record(line, body)
      assert.is_true(meaning.writes)
      if node:ask("GET /kv/k").body ~= value then assert.same({ "k" }, meaning.keys) end
    end)

    if is_native and row.rights ~= "admin" then
      it("has its request in src/manual/reference/http.md", function()
        local path <const> = sample.request[1]:match(" ([^?]*)"):gsub("/k$", "/{key}"):gsub("LEASE", "{lease}")
        assert.is_truthy(directory.read_file("src/manual/reference/http.md"):find(path, 1, true), path)
      end)

      it("is asynchronous with --write-mode async, unless the client needs its outcome", function()
        local node <close>, line <const>, body <const> = prepared(sample, { write_mode = "async" })
        assert.equal(row.needs_outcome and 200 or ACCEPTED, node:ask(line, body).status)
      end)

      it("gives a retry the same response, with the same ETag", function()
        local node <close>, line <const>, body <const> = prepared(sample)
        local function send()
          local response <const> = node:ask(line, body, { "Idempotency-Key: x" })
          local reply <const> = json.decode(response.body)
          return { reply = reply, etag = response.headers.etag }, response.headers["x-replay"]
        end
        local first <const> = send()
        assert.same({ first, "same" }, { send() })
        if row.has_key then assert.equal(node:ask("GET /kv/k").headers.etag, first.etag or '"0"') end
      end)
    end
  end)
end
