-- Tests that slow disk writes and slow turns of the event loop are logged. The node runs in a child process, because
-- the spec process logs only errors.
local child = require "spec.support.child"
local directory = require "spec.support.directory"

-- Runs `source` in a child process, and returns the output. `source` can use the variables `node` (a node with a data
-- directory) and `c` (a client of this node).
local function run(source)
  local dir <close> = directory.new()
  local result = child.run_script(([[
    local client, log, server = require "kvserver.client", require "kvserver.log", require "kvserver.server"
    local task, uv = require "kvserver.task", require "luv"
    local options = { listen = "127.0.0.1:0", data = %q, enable_faults = true, segment_bytes = 1 << 16 }
    local node <close> = assert(server.start(options))
    assert(task.wait_until(function() return not node:status().not_ready end, 10000))
    local c <close> = client.connect { port = node:port() }
    local function run()
      %s
    end
    print(run())]]):format(dir.path, source))
  assert.equal(0, result.code, result.stderr)
  return result.stdout
end

describe("a slow write to the log on disk", function()
  it("is logged with its size, whereas fast writes are not logged", function()
    local text = run([[
      assert(c:put("k", "v").ok)
      node:fault_disk { slow_ms = 120 }
      assert(c:mput({ { key = "a", value = "1" } }).ok)
      node:fault_disk {}
      assert(c:put("k", "v").ok)
      local page = c:http("GET", "/metrics").body
      local name = "kvserver_wal_append_duration_seconds_"
      local all, short = page:match(name .. "count (%d+)"), page:match(name .. 'bucket{le="0.1"} (%d+)')
      local lines = log.recent(nil, "slow_write")
      assert(#lines == all - short, #lines)
      return table.concat(lines, "\n")]])
    local ms, sync_ms, bytes, entries
    for line in text:gmatch "[^\n]+" do -- on a busy machine, other writes are slow, too
      ms, sync_ms, bytes, entries =
        line:match("level=warn module=wal event=slow_write ms=(%d+) sync_ms=(%d+) bytes=(%d+) entries=(%d+)")
      if tonumber(sync_ms) >= 120 then break end
    end
    assert.is_true(ms and tonumber(sync_ms) >= 120, text)
    assert.is_true(tonumber(ms) >= tonumber(sync_ms), text)
    assert.is_true(tonumber(bytes) > 0, text)
    assert.equal("1", entries)
  end)
end)

describe("a slow turn of the event loop", function()
  it("is logged with the name of its longest part", function()
    local text = run([[
      os.execute("sleep 0.06")
      task.yield() -- the turn ends
      task.sleep(1)
      local timer = uv.new_timer()
      local fired = task.event()
      timer:start(1, 0, function()
        os.execute("sleep 0.07")
        timer:close()
        fired:set()
      end)
      fired:wait()
      task.sleep(1)
      return table.concat(log.recent(nil, "slow_turn"), "\n")]])
    local longest <const> = {} -- on a busy machine, other turns are slow, too
    for ms, part, part_ms in text:gmatch "level=warn module=loop event=slow_turn ms=(%d+) longest=(%a+) %S+=(%d+)\n" do
      assert.is_true(tonumber(ms) >= tonumber(part_ms), text)
      longest[part] = math.max(longest[part] or 0, tonumber(part_ms))
    end
    assert.is_true((longest.scripts or 0) >= 60 and (longest.callbacks or 0) >= 70, text)
  end)

  it("does not include the time that the loop spends waiting for events", function()
    assert.equal("true\n", run([[
      local function busy_ms()
        return 1000 * c:http("GET", "/metrics").body:match("kvserver_loop_turn_duration_seconds_sum (%S+)")
      end
      local before_ms, start_ms = busy_ms(), task.now_ms()
      local function has_waited()
        task.sleep(20)
        local elapsed_ms = task.now_ms() - start_ms
        return elapsed_ms - (busy_ms() - before_ms) >= 200
      end
      return before_ms > 0 and task.wait_until(has_waited, 30000) or false]]))
  end)
end)
