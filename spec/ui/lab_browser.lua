-- Uses the laboratory in a browser, as a person would.
local browsers = require "spec.support.browser"
local directory = require "spec.support.directory"
local process = require "kvserver.process"

local START_MS <const> = 20000
local END_MS <const> = 5000
local TABS_MAX <const> = 60

local b -- the browser
local lab -- the process of the laboratory

local function open()
  lab = process.spawn { args = { process.self(), "--lab" }, stderr = "inherit" }
  b:go(lab:wait_line("ready on (http://127%.0%.0%.1:%d+)\n", START_MS))
  b:find "body[data-ready]"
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

local function choose_lesson(title)
  b:run([[
    const list = document.getElementById("lesson");
    list.value = [...list.options].find(option => option.text === arguments[0]).value;
    list.dispatchEvent(new Event("change"))]], title)
end

-- Presses Tab until the focus is on an element whose text begins with `text`.
local function tab_to(text)
  for _ = 1, TABS_MAX do
    b:press(browsers.TAB)
    if b:run("return document.activeElement.innerText.startsWith(arguments[0])", text) then return end
  end
  error("Tab does not reach " .. text)
end

-- Drags the label of a node to the label of another one.
local function drag(from, to)
  b:run([[
    const [from, to] = [...arguments].map(id => [...document.querySelectorAll(".diagram-label")]
      .find(label => label.querySelector("b").textContent === id));
    const send = (type, target) => {
      const { x, y } = target.getBoundingClientRect();
      target.dispatchEvent(new PointerEvent(type, { bubbles: true, clientX: x + 5, clientY: y + 5, pointerId: 1 }));
    };
    send("pointerdown", from);
    send("pointerup", to)]], from, to)
end

-- Returns a recording without the `run` records, which contain the command that repeats the run.
local function events_of(recording)
  return (recording:gsub('{"kind":"run"[^\n]*\n', ""))
end

describe("the laboratory", function()
  setup(function() b = browsers.open() end)
  teardown(function() b:__close() end)
  before_each(open)
  after_each(function()
    lab:kill "sigterm"
    lab:wait(END_MS)
  end)

  it("saves all actions of the user as a scenario, which repeats exactly the same events", function()
    b:click "election"
    local first <const> = wait_for "leader"
    b:fill("Value", "<script>document.title = 1</script>")
    b:click "Send"
    b:click "commit"
    act(first, "leader", "Cut off from all others")
    b:click "election"
    b:click(first .. " ")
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

    local saved <const>, records = table.unpack(b:run [[
      return Promise.all([fetch("scenario.lua").then(response => response.text()),
        fetch("do", { method: "POST", body: '{"do":"look"}' }).then(response => response.text())])]])
    local dir <close> = directory.new()
    dir:write("saved.lua", saved)
    local result <const> = process.run { args = {
      process.self(), "--script", dir.path .. "/saved.lua", "--quiet", "--report", dir.path,
    } }
    assert.equal(0, result.code, result.stdout .. result.stderr)
    local shown <const> = events_of(records:match "\n(.*)") -- skips the first line, the state of the session
    assert.is_true(#shown > 10000)
    assert.equal(shown, events_of(directory.read_file(dir.path .. "/latest/trace.jsonl")))
    assert.same({}, b:errors())
  end)

  it("explains a lesson, and says when its task is solved", function()
    choose_lesson "1 · An election"
    b:wait "Run the cluster until a node leads."
    b:click "▶ Run"
    b:wait "Then kill"
    act(wait_for "leader", "leader", "Kill")
    b:click "▶ Run"
    b:wait "Solved."
    b:click "Next lesson"
    b:wait "A client sends each write to the leader."
  end)

  it("cuts a link that the user has drawn from one node to another", function()
    b:click "election"
    drag("n1", "n2")
    b:wait "From n1 to n2"
    b:click "Cut this direction"
    b:wait "c.net:oneway(n1, n2)"
    b:wait "Receives nothing from"
  end)

  it("can be used with the keyboard only", function()
    tab_to "election"
    b:press(browsers.ENTER)
    local leader <const> = wait_for "leader"
    tab_to(leader)
    b:press(browsers.ENTER)
    tab_to "Kill"
    b:press(browsers.ENTER)
    assert.equal(leader, wait_for "down")
  end)

  it("loads nothing from other hosts, fits on a phone, and has no serious accessibility fault", function()
    local axe <const> = browsers.axe()
    if not axe then return pending "axe-core is not installed" end
    b:click "election"
    b:click "Send"
    b:click "commit"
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
