--- Measures how fast the report of a run with 100,000 events opens in Chromium, and how smoothly its diagram moves.
-- Also measures how soon the page of a cluster shows a new leader.
local cluster = require "kvserver.cluster"
local process = require "kvserver.process"
local results = require "spec.bench.results"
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

local function report(bench)
  local events <const> = bench:keys(100000)
  local home <close> = require("spec.support.directory").new()
  home:write("long.lua", SCENARIO:format(events))
  local ended <const> = process.run {
    args = { process.self(), "--script", home.path .. "/long.lua", "--seed", "1", "--quiet", "--report", home.path },
    timeout_ms = RUN_TIMEOUT_MS,
  }
  assert(ended.code == 0, "the scenario has failed: " .. ended.stdout .. ended.stderr)
  local b <close> = require("spec.support.browser").open()
  local got <const> = bench:rounds { { "own", run = function()
    b:go "about:blank" -- otherwise the time would include closing the previous page
    b:go("file://" .. home.path .. "/latest/report.html")
    b:find "body[data-ready]"
    assert(b:run "return Number(document.body.dataset.events)" >= events, "the report lacks events")
    local open_ms <const>, frames = b:run "return Number(document.body.dataset.ready)", math.huge
    for _, zoom in ipairs { "Whole run", "Zoom in", "Zoom in", "Zoom in" } do
      b:click(zoom)
      frames = math.min(frames, b:run(DRAG))
    end
    return { open_ms = open_ms, frames = frames, leader_ms = time_to_new_leader(b) }
  end } }.own
  bench:row { ("time to open a report of %s events"):format(results.number(events)), "ms", got.open_ms, at_most = 2000 }
  bench:row { "frames while its diagram is dragged, at the slowest of four zooms", "/s", got.frames, at_least = 30 }
  bench:row { "time until the page of a cluster shows a new leader", "ms", got.leader_ms, at_most = 2000 }
end

return { { "report", report } }
