-- Uses the laboratory in a browser, as a person would.
local browsers = require "spec.support.browser"
local directory = require "spec.support.directory"
local process = require "kvserver.process"

local START_MS <const> = 20000
local END_MS <const> = 20000
local TABS_MAX <const> = 60

local b -- the browser
local lab -- the process of the laboratory

local function open()
  lab = process.spawn { args = { process.self(), "--lab" }, stderr = "inherit" }
  b:go(lab:wait_line("ready on (http://127%.0%.0%.1:%d+)\n", START_MS))
  b:find "body[data-ready]"
  b:choose("Speed", "real time")
end

-- Waits until the diagram shows a node in this role or state. Returns the id of the node.
local function wait_for(state)
  local label <const> = (".diagram-label[data-state=%s]"):format(state)
  b:find(label)
  return b:run("return document.querySelector(arguments[0] + ' b').textContent", label)
end

-- Opens the menu of a node, and chooses an action.
local function act(node, state, action)
  b:click(("%s %s"):format(node, state))
  b:click(action)
end

-- Returns the leader's id, and the ids of two other nodes.
local function roles()
  local leader <const> = wait_for "leader"
  return leader, ("n1 n2 n3"):gsub(leader, ""):match "(n%d) +(n%d)"
end

-- Fills in the page's client form, and sends the request.
local function send(request, node, value)
  b:choose("Request", request)
  b:choose("Through", node)
  if value then b:fill("Value", value) end
  b:click "Send"
end

-- Runs the cluster until the lesson shows this text. The run pauses by itself when a lesson has a new text.
local function run_until(text)
  b:click "▶ Run"
  b:wait(text)
end

-- Presses Tab until the focus is on a button whose text begins with `text`.
local function tab_to(text)
  b:find "main"
  for _ = 1, TABS_MAX do
    b:press(browsers.TAB)
    if b:run("return document.querySelector('button:focus')?.innerText.startsWith(arguments[0]) === true", text) then
      return
    end
  end
  error("Tab does not reach " .. text)
end

-- Returns a recording without the `run` records, which contain the command that replays the run.
local function events_of(recording)
  return (recording:gsub('{"kind":"run"[^\n]*\n', ""))
end

-- For each lesson: its title, and the steps of a user who follows the instructions on the page.
local LESSONS <const> = {
  { "An election", function()
    run_until "Then kill"
    act(wait_for "leader", "leader", "Kill")
  end },
  { "A write", function()
    local leader <const>, one, other = roles()
    send("write", leader, "1")
    run_until "Now kill a node that does not lead"
    act(one, "follower", "Kill")
    send("write", leader, "2")
    run_until "Now kill the other follower"
    act(other, "follower", "Kill")
    send("write", leader, "3")
    run_until "Start one of the other nodes"
    act(one, "down", "Start")
    send("write", leader, "4")
  end },
  { "A divided network", function()
    local old <const> = roles()
    act(old, "leader", "Cut off from all others")
    run_until "leads now"
    local new <const> = b:text():match "(n%d) leads now"
    send("write", new, "1")
    send("write", old, "2")
    run_until "Now repair the network"
    act(new, "leader", "Repair all links")
  end },
  { "Repairing a log", function()
    local old <const> = roles()
    act(old, "leader", "Cut off from all others")
    send("write", old, "1")
    run_until "Compare the logs"
    act(b:text():match "the new leader (n%d)", "leader", "Repair all links")
  end },
  { "An entry of an earlier term", function()
    run_until "have the entry at index"
    run_until "To see why"
    local leader <const>, other = b:text():match "kill (n%d), start (n%d)"
    act(leader, "leader", "Kill")
    act(other, "down", "Start")
  end },
  { "A stale read", function()
    local old <const>, other = roles()
    send("write", old, "1")
    run_until "put a = 1: acknowledged"
    b:click "⏸ Pause"
    act(old, "leader", "Cut off from all others")
    b:click "election"
    send("write", other, "2")
    run_until "allow an old value"
    b:choose("Request", "read")
    b:click "The value may be old"
    send("read", old)
    run_until "returned the old value"
    b:click "The value may be old"
    send("read", old)
  end },
  { "Snapshots", function()
    local leader <const>, away = roles()
    act(away, "follower", "Kill")
    run_until "Now write 200 keys"
    send("write many", leader, "1")
    run_until(("Start %s again"):format(away))
    act(away, "down", "Start")
  end },
  { "Changing the members", function()
    act("n4", "down", "Add to the cluster")
    run_until "Now remove the leader"
    act(wait_for "leader", "leader", "Remove from the cluster")
  end },
}

describe("the laboratory", function()
  setup(function() b = browsers.open() end)
  teardown(function() b:__close() end)
  before_each(open)
  after_each(function()
    b:go "about:blank" -- an open page would report errors when the laboratory process exits
    lab:kill "sigterm"
    lab:wait(END_MS)
  end)

  it("saves all actions of the user as a scenario, which replays exactly the same events", function()
    local first <const> = roles()
    b:fill("Value", "<script>document.title = 1</script>")
    b:click "Send"
    b:click "commit"
    act(first, "leader", "Cut off from all others")
    b:click "election"
    b:find ".diagram-label"
    b:click(b:run([[return [...document.querySelectorAll(".diagram-label")].map(label => label.innerText)
      .find(text => text.startsWith(arguments[0])).split(/\s+/, 2).join(" ")]], first)) -- its id and its present role
    b:click "Repair all links"
    b:click "▶ Run"
    b:wait "acknowledged at"
    b:click "⏸ Pause"
    act(first, "follower", "Kill")
    assert.equal(first, wait_for "down")
    for _ = 1, 3 do b:click "◀ Event" end
    for _ = 1, 9 do b:click "Event ▶" end
    assert.equal(first, wait_for "down")
    assert.matches("put a = <script>document.title", b:text(), 1, true)

    local saved <const> = b:download "Save as scenario"
    local records <const> = b:run [[
      return fetch("do", { method: "POST", body: '{"do":"look"}' }).then(response => response.text())]]
    local dir <close> = directory.new()
    dir:write("saved.lua", saved)
    local result <const> = process.run { args = {
      process.self(), "--script", dir.path .. "/saved.lua", "--quiet", "--report", dir.path,
    } }
    assert.equal(0, result.code, result.stdout .. result.stderr)
    local shown <const> = events_of(records:match "\n(.*)") -- skips the first line, which is the session state
    assert.is_true(#shown > 10000)
    assert.equal(shown, events_of(directory.read_file(dir.path .. "/latest/trace.jsonl")))
    assert.same({}, b:errors())
  end)

  for number, lesson in ipairs(LESSONS) do
    local title <const>, solve = table.unpack(lesson)
    it(("guides a user through the lesson %q, and says when it is solved"):format(title), function()
      b:choose("Scenario", title)
      b:find "main"
      b:wait "Your task"
      solve()
      run_until "Solved."
      if LESSONS[number + 1] then
        b:click "Next lesson"
        b:wait("laboratory " .. LESSONS[number + 1][1])
      end
      assert.same({}, b:errors())
    end)
  end

  it("opens on an election, and shows the logs of each lesson without scrolling", function()
    b:show { width = 1280, height = 720 }
    finally(function() b:show {} end)
    wait_for "leader"
    for _, title in ipairs { "A write", "Repairing a log", "An entry of an earlier term", "Snapshots" } do
      b:choose("Scenario", title)
      b:find ".moment-cell"
      assert.matches(title .. " .*Your task", b:text())
      assert.is_true(b:run [[return ["#logs", ".diagram-label:last-of-type"].every(css =>
        scrollY + document.querySelector(css).getBoundingClientRect().bottom <= innerHeight)]], title)
    end
  end)

  it("says that it is busy until it shows the result of a command", function()
    b:run [[const real = fetch;
      fetch = (...all) => new Promise(resume => { window.release = resume; }).then(() => real(...all))]]
    b:click "Send"
    assert.equal("true", b:run "return document.body.getAttribute('aria-busy')")
    b:run "release()"
    b:find "main"
    assert.matches("put a = 1", b:text())
  end)

  it("cuts a link that the user selects by dragging from one node to another", function()
    local leader <const>, other = roles()
    b:drag(leader .. " leader", other .. " follower")
    b:wait(("From %s to %s"):format(leader, other))
    b:click "Cut this direction"
    b:wait(("c.net:oneway(%s, %s)"):format(leader, other))
    b:wait "Receives nothing from"
  end)

  it("can be used without a mouse", function()
    local leader <const> = wait_for "leader"
    tab_to(leader)
    b:press(browsers.ENTER)
    tab_to "Kill"
    b:press(browsers.ENTER)
    assert.equal(leader, wait_for "down")
  end)

  it("loads nothing from other hosts, fits on a phone, and has no serious accessibility violations", function()
    local axe <const> = browsers.axe()
    if not axe then return pending "axe-core is not installed" end
    b:click "Send"
    b:click "commit"
    b:find "main"
    b:run(axe)
    for _, width in ipairs { 1280, 390 } do
      for _, dark in ipairs { false, true } do
        b:show { width = width, dark = dark }
        local faults <const> = b:run [[return axe.run().then(({ violations }) => violations
          .filter(({ impact }) => impact === "serious" || impact === "critical")
          .map(({ id, nodes }) => id + ": " + nodes.map(node => node.html).join("  ")).join("\n"))]]
        assert.equal("", faults)
        assert.is_false(b:run "return document.documentElement.scrollWidth > innerWidth")
      end
    end
    b:show {}
    assert.same({}, b:run [[return performance.getEntriesByType("resource").map(entry => entry.name)
      .filter(name => !name.startsWith(location.origin))]])
  end)
end)
