--- Measures how fast the report of a run with 100,000 events opens in Chromium, and how smoothly its diagram moves.
-- Also measures how soon the page of a cluster shows a new leader.
local browser = require "spec.support.browser"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local goals = require "scenarios.bench.goals"
local process = require "kvserver.process"
local uv = require "luv"

local SCENARIO <const> = [[
local kv = require "kvserver.scenario"
kv.scenario("a long run", { nodes = 3 }, function(c)
  c:wait_leader()
  local load = c:load { clients = 16, think = "5ms" }
  while c.world:events() < %d do
    kv.sleep "1500ms"
    local leader = c:wait_leader()
    leader:kill { lose_unsynced = true }
    kv.sleep "700ms"
    leader:start()
  end
  load:stop()
end)
]]
local EVENTS <const>, ROUNDS <const> = 100000, 5
local RUN_TIMEOUT_MS <const> = 120000

-- Drags the diagram back and forth for 60 frames. Returns the number of frames per second.
local DRAG <const> = [[
  const stage = document.querySelector(".diagram-stage"), { top } = stage.getBoundingClientRect();
  const send = (type, x) => stage.dispatchEvent(
    new PointerEvent(type, { pointerId: 1, clientX: x, clientY: top + 200, bubbles: true, buttons: 1 }));
  stage.setPointerCapture = () => {};
  const drag = async () => {
    send("pointerdown", 700);
    await new Promise(requestAnimationFrame);
    const start = performance.now();
    for (let i = 0; i < 60; i++) {
      send("pointermove", 700 + (i % 2 ? 5 * i : -5 * i));
      await new Promise(requestAnimationFrame);
    }
    send("pointerup", 700);
    return 60000 / (performance.now() - start);
  };
  return drag();]]

-- Kills the leader of a cluster. Returns the time until the page shows the new one. A script in the page records the
-- time, because each command to the browser can be slow.
local function time_to_new_leader(b)
  local c <close> = cluster.start { size = 3 }
  local old <const> = c:wait_leader()
  b:go(("http://%s/ui/"):format(c.addresses[old == "n1" and "n2" or "n1"]))
  b:wait(old .. " leads in term")
  b:run([[const [old] = arguments, summary = document.getElementById("summary");
    window.noticed = new Promise(resolve => new MutationObserver(() => {
      if ((summary.textContent.match(/(n\d) leads/)?.[1] ?? old) !== old) resolve(Date.now());
    }).observe(summary, { childList: true }))]], old)
  local seconds <const>, microseconds = uv.gettimeofday()
  c:kill(old)
  return b:run "return noticed" - (seconds * 1000 + microseconds // 1000)
end

do -- The browser is closed at the end of this block, before the program exits.
  local home <close> = directory.new()
  home:write("long.lua", SCENARIO:format(EVENTS))
  process.run {
    args = { process.self(), "--script", home.path .. "/long.lua", "--seed", "1", "--quiet", "--report", home.path },
    timeout_ms = RUN_TIMEOUT_MS,
  }
  local b <close> = browser.open()

  -- Returns the median of several measurements.
  local function median(measure)
    local values = {}
    for round = 1, ROUNDS do values[round] = measure() end
    return goals.median(values)
  end

  goals.at_most("time to open a report of 100,000 events", median(function()
    b:go "about:blank" -- otherwise the time would include closing the previous report
    b:go("file://" .. home.path .. "/latest/report.html")
    b:find "body[data-ready]"
    return b:run "return Number(document.body.dataset.ready)"
  end), 2000, "%.0f ms")
  assert(b:run "return Number(document.body.dataset.events)" >= EVENTS)
  for _, zoom in ipairs { "Whole run", "Zoom in", "Zoom in", "Zoom in" } do
    b:click(zoom)
    goals.at_least("frame rate while dragging the diagram: " .. zoom, median(function() return b:run(DRAG) end), 30,
      "%.0f/s")
  end
  goals.at_most("time until the page shows a new leader", median(function() return time_to_new_leader(b) end), 2000,
    "%.0f ms")
end
os.exit(goals.all_met())
