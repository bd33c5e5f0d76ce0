-- Less than a heartbeat interval passes in these tests, so no heartbeat tells a follower of a commit.
local nodes = require "spec.raft.node.nodes"

local PUT <const> = { op = "put", key = "k", value = "v" }

describe("a commit", function()
  local n, notices

  local function count(message)
    if message.type == "append" and message.entries_count == 0 then notices[#notices + 1] = message.to end
  end

  local function write()
    n[1]:propose(PUT)
    n:settle(count)
  end

  before_each(function()
    n, notices = nodes.new(3), {}
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("is sent at once to each follower, even if no client waits there", function()
    write()
    assert.same({ 2, 3 }, notices)
    for number = 2, 3 do assert.equal(3, n[number]:status().last_applied) end
  end)

  for name, hung in pairs { ["the commit"] = {}, ["the acknowledgement"] = { true, false, true } } do
    it("reaches a client that comes after " .. name, function()
      n.hung = hung
      write()
      local wait <const> = n[2]:wait_applied(3)
      n:settle()
      n.hung = {}
      n:settle()
      assert.equal("ok", (n[2]:outcome(wait)))
    end)
  end

  it("reaches a follower that acknowledges it last", function()
    local wait <const> = n[2]:wait_applied(3)
    n.hung[2] = true
    write()
    n.hung[2] = nil
    n:settle()
    assert.equal("ok", (n[2]:outcome(wait)))
  end)

  it("needs no message while writes follow each other", function()
    local wait <const> = n[2]:wait_applied(12)
    for _ = 1, 10 do
      n[1]:propose(PUT)
      for number = 1, 3 do
        local messages <const> = n:turn(number)
        for _, message in ipairs(messages) do count(message) end
        n:deliver(messages)
      end
    end
    n:settle(count)
    assert.equal("ok", (n[2]:outcome(wait)))
    assert.same({ 2, 3 }, notices)
  end)

  it("needs no message while a later write is in flight", function()
    n[1]:propose(PUT)
    n:deliver(n:turn(1))
    n[1]:propose(PUT)
    local delayed <const> = n:turn(1)
    n:settle(count)
    assert.equal(3, n[1]:status().commit_index)
    assert.same({}, notices)
    n:deliver(delayed)
    n:settle(count)
    assert.same({ 2, 3 }, notices)
    for number = 2, 3 do assert.equal(4, n[number]:status().last_applied) end
  end)

  it("is sent after 2 ms if the later write stays in flight", function()
    n[1]:propose(PUT)
    n:deliver(n:turn(1))
    n[1]:propose(PUT)
    n:turn(1)
    n:settle(count)
    assert.equal(n.clock[1] + 2, n[1]:deadline())
    n:advance(1, 2)
    n:settle(count)
    assert.same({ 2, 3 }, notices)
    for number = 2, 3 do assert.equal(3, n[number]:status().last_applied) end
    assert.is_true(n[1]:deadline() > n.clock[1] + 2)
  end)

  it("leaves no timer behind if the follower must first get earlier entries again", function()
    n:__close()
    n = nodes.new(3, { message_bytes_max = 1 })
    n:elect(1)
    local function loses_entries(message) return message.to == 3 and message.entries_count > 0 end
    local function commit_without_follower()
      n[1]:propose(PUT)
      n:settle(loses_entries)
    end
    for _ = 1, 2 do commit_without_follower() end
    n[1]:peer_down(3)
    n:settle(loses_entries)
    n:advance(1, 2)
    n:settle(loses_entries)
    assert.is_true(n[1]:deadline() > n.clock[1])
  end)

  it("follows the entries to a distant follower, without waiting for its acknowledgement", function()
    local on_the_way <const> = {}
    local function delay(message)
      if message.to == 3 then table.insert(on_the_way, message) end
      return message.to == 3
    end
    n[1]:propose(PUT)
    n:settle(delay)
    n:advance(1, 2)
    n:settle(delay)
    assert.equal(2, #on_the_way)
    assert.is_true(on_the_way[2].after_entries)
    n:deliver(on_the_way)
    n:turn(3)
    assert.equal(3, n[3]:status().last_applied)
  end)
end)
