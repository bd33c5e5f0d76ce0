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
  local FOREIGN <const> = { status = 409, headers = { ["x-cluster"] = "other" },
    body = json.encode { ok = false, err_code = "other_cluster", err_msg = "another cluster" } }
  local failing_count, failures, tried, member_count

  before_each(function() failing_count, failures, tried, member_count = 0, {}, {}, 3 end)

  local function open(options) -- serves GET /cluster and GET /healthz
    local members <const> = {}
    for i = 1, member_count do members[i] = { id = "n" .. i, address = ("n%d:1"):format(i) } end
    local body <const> = json.encode { ok = true, members = members, id = options.host == "alias" and "n1" or nil }
    return { close = function() end, request = function()
      if #tried >= failing_count then return { status = 200, headers = { ["x-cluster"] = "c" }, body = body } end
      tried[#tried + 1] = options.ip or options.host
      if failures[tried[#tried]] == FOREIGN then return FOREIGN end
      return nil, failures[tried[#tried]] or "timeout", "no response"
    end }
  end

  local function connect(endpoints, open_connection)
    local list <const> = targets.resolve(endpoint.parse_list(endpoints))
    return dedicated.connect(targets.connect(list, { open = open_connection or open }), client.connect, 0)
  end

  local function refresh(c)
    c.members_due_ms = 0
    dedicated.refresh_members(c, 1000)
  end

  -- Lets as many attempts of a request fail as `expected` has addresses, and returns the addresses of these attempts.
  local function attempts_of(c, expected)
    failing_count = select(2, expected:gsub("%S+", ""))
    assert(c:cluster { retry_ms = 60000 })
    return table.concat(tried, " ")
  end

  for _, case in ipairs {
    { "postpones a member whose addresses have just failed", "n1:1", "1a 1b 1c n2 n3 n1" },
    { "does so if that member is not the first one", "n2:1", "2a 2b n1 n3 n2" },
    { "does so if another name leads to the member", "alias:1", "1a ::1 n2 n3 n1" },
    { "does so if there are several names", "n1:1,x:1", "1a x 1b 1c n2 n3 n1" },
    { "tries that member before the next round", "alias:1", "1a ::1 n2 n3 n1 1a ::1 n2 n3 n1" },
    { "does so if the round has begun at a later member", "alias:1", "n3 1a ::1 n2 n1 n3", moves = 4 },
    { "does so if the round has begun at a later name", "x:1,n2:1", "2a 2b n1 n3 n2 x", moves = 1 },
    { "does so in the second round", "alias:1", "1a ::1 n1 n2 n3 1a ::1 n2 n3 n1",
      failures = { ["::1"] = "connect", n1 = "connect", n2 = "connect", n3 = "connect" } },
    { "does so although another cluster has responded meanwhile", "alias:1", "1a ::1 n2 n3",
      failures = { n2 = FOREIGN } },
    { "postpones each member only once", "n1:1,n4:1", ("1a 4a 1b 4b 1c ::4 n2 n3 n1 n4"):rep(2, " "), members = 4 },
    { "tries that member if the name has refused", "alias:1", "1a ::1 n1 n2", failures = { ["::1"] = "connect" } },
    { "tries that member if the name leads to another cluster", "alias:1", "1a ::1 n1 n2",
      failures = { ["1a"] = FOREIGN, ["::1"] = FOREIGN } },
    { "tries that member if it is the only one", "alias:1", "1a ::1 n1", members = 1 },
    { "tries that member if it has moved to a later address of the name", "n1:1", "1c n1 n2 n3 1a", moves = 2 },
    { "does so after two timeouts, too", "n1:1", "1b 1c n1 n2 n3 1a", moves = 1 },
    { "does so if another name leads to the member, too", "alias:1", "::1 n1 n2 n3 1a", moves = 1 },
    { "continues with the other members if it has moved to that member", "alias:1", "n1 n2 n3 1a", moves = 2 },
    { "keeps all addresses of a name in front, which may use different networks", "n4:1", "4a 4b ::4 n1", members = 4 },
    { "tries all addresses of a name for the whole cluster first", "all:1", "1a 2a 3a n1 n2 n3" },
    { "does so if that name has only two addresses", "pair:1", "1a 2a n1 n2 n3" },
  } do
    it(case[1], function()
      member_count, failures = case.members or member_count, case.failures or failures
      local c <const> = connect(case[2])
      for _ = 1, case.moves or 0 do c:leave_node() end
      refresh(c)
      assert.equal(case[3], attempts_of(c, case[3]))
    end)
  end

  it("forgets its failures at each response, and restores the order", function()
    local c <const> = connect "alias:1"
    for _, failure in ipairs { "timeout", "timeout", "connect" } do
      local expected <const> = failure == "timeout" and "1a ::1 n2 n3 n1" or "1a ::1 n1 n2 n3"
      tried, failures = {}, { ["1a"] = failure }
      assert.equal(expected, attempts_of(c, expected))
      refresh(c)
    end
  end)

  it("connects although a proxy does not answer GET /healthz", function()
    local function open_proxy(options)
      local node <const> = open(options)
      return { close = function() end, request = function(_, request)
        if request.target:find "^/healthz" then return nil, "timeout", "no response" end
        return node:request(request)
      end }
    end
    assert.equal("1a ::1 n1 n2 n3", round_of(connect("alias:1", open_proxy)))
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
