-- Tests which addresses a client tries for its endpoints, and in which order.
local client = require "kvserver.client"
local ctl = require "kvserver.tools.ctl"
local dedicated = require "kvserver.client.dedicated"
local endpoint = require "kvserver.base.endpoint"
local http = require "spec.support.http"
local json = require "kvserver.json"
local lock = require "kvserver.tools.ctl.lock"
local program = require "kvserver.program"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"
local watches = require "kvserver.watch"

local ADDRESSES <const> = {
  n1 = { "1a", "1b", "1c" }, n2 = { "2a", "2b" }, pair = { "1a", "2a" }, all = { "1a", "2a", "3a" },
  slow = { "4a", "4b" }, alias = { "1a", "::1" }, n4 = { "4a", "4b", "::4" },
}
local SLOW_MS <const> = 400

virtual_time.use()

local look_up
before_each(function()
  look_up = stub(program, "look_up", function(host)
    if host == "slow" then task.sleep(SLOW_MS) end
    return ADDRESSES[host] or { host }
  end)
end)
after_each(function() look_up:revert() end)

-- Returns the addresses that a client tries from now on, if all fail.
local function round_of(c)
  local tried <const> = {}
  for i = 1, #c.targets do tried[i] = c:leave_node():match "^(.*):" end
  return table.concat(tried, " ")
end

describe("the client of a lock or a watch", function()
  local function open(options) -- serves GET /cluster and GET /healthz
    local members <const> = {}
    for i = 1, options.host == "n4" and 4 or 3 do members[i] = { id = "n" .. i, address = ("n%d:1"):format(i) } end
    local body <const> = json.encode { ok = true, members = members, id = options.host == "alias" and "n1" or nil }
    return { request = function() return { status = 200, headers = {}, body = body } end }
  end

  for _, case in ipairs {
    { "tries the addresses of a member once, and then the other members", "n2:1", "2a 2b n1 n3" },
    { "keeps all addresses of a member in front, which may use different networks", "n4:1", "4a 4b ::4 n1 n2 n3" },
    { "does so for several names", "n2:1,n1:1", "2a 1a 2b 1b 1c n3" },
    { "tries the earlier addresses last if it has begun at a later one", "n1:1", "1b 1c n2 n3 1a", at = 2 },
    { "tries one more address if it has begun at the last one", "n1:1", "1c 1a n2 n3 1b", at = 3 },
    { "does so only within a name", "x:1,y:1", "y n1 n2 n3 x", at = 2 },
    { "tries the member behind another name last", "alias:1", "1a ::1 n2 n3 n1" },
    { "tries all addresses of a name for the whole cluster first", "all:1", "1a 2a 3a n1 n2 n3" },
    { "does so if that name has only two addresses", "pair:1", "1a 2a n1 n2 n3" },
  } do
    it(case[1], function()
      local parent <const> = targets.connect(targets.resolve(endpoint.parse_list(case[2])), { open = open })
      targets.select(parent, case.at or 1)
      assert.equal(case[3], round_of(dedicated.connect(parent, client.connect, 0)))
    end)
  end

  it("connects although a proxy does not answer GET /healthz", function()
    local function open_proxy(options)
      local node <const> = open(options)
      return { close = function() end, request = function(_, request)
        if request.target:find "^/healthz" then return nil, "timeout", "no response" end
        return node:request(request)
      end }
    end
    local parent <const> = targets.connect(targets.resolve(endpoint.parse_list "alias:1"), { open = open_proxy })
    assert.equal("1a ::1 n1 n2 n3", round_of(dedicated.connect(parent, client.connect, 0)))
  end)

  it("keeps its place if it has moved to a name before the lookup ended", function()
    local parent <const> = client.connect("n3:1,slow:1", { open = open })
    targets.expand(parent)
    parent:leave_node()
    targets.all(parent)
    assert.equal("slow 4b n1 n2 n3", round_of(dedicated.connect(parent, client.connect, 0)))
  end)
end)

describe("a slow name of a later endpoint", function()
  it("does not delay kvctl", function()
    local node <close> = http.node()
    local endpoints <const> = ("127.0.0.1:%d,slow:1"):format(node.server:port())
    local start_ms <const> = task.now_ms()
    assert.equal(1, (ctl.execute(ctl.read { "--endpoints", endpoints, "get", "missing" })))
    assert.is_true(task.now_ms() - start_ms < SLOW_MS)
    task.sleep(SLOW_MS) -- the lookup ends
  end)

  it("delays kvctl lock, which needs all addresses", function()
    local node <close> = http.node()
    local endpoints <const>, round = ("127.0.0.1:%d,slow:1"):format(node.server:port()), nil
    local run <const> = stub(lock, "run", function(c)
      round = round_of(c)
      return 0
    end)
    finally(function() run:revert() end)
    ctl.execute(ctl.read { "--endpoints", endpoints, "lock", "name", "--", "true" })
    assert.equal("127.0.0.1 4a 4b", round)
  end)

  it("delays kvctl watch, which needs all addresses", function()
    local node <close> = http.node()
    local endpoints <const>, round = ("127.0.0.1:%d,slow:1"):format(node.server:port()), nil
    local open <const> = stub(watches, "open", function(c)
      round = round_of(c)
      return nil, "timeout", "the watch is not needed"
    end)
    finally(function() open:revert() end)
    ctl.execute(ctl.read { "--endpoints", endpoints, "watch", "key" })
    assert.equal("127.0.0.1 4a 4b", round)
  end)

  it("adds its addresses when they arrive", function()
    local c <close> = client.connect "n2:1,slow:1"
    targets.expand(c)
    assert.equal("2a slow 2b", round_of(c))
    assert.equal(4, #targets.all(c))
    assert.equal("2a 4a 2b 4b", round_of(c))
  end)
end)
