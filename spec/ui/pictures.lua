--- Takes screenshots of the web pages. Some are for the documents; the others help you to check a change to a page:
--
--     kvserver spec/ui/pictures.lua SECONDS    (make ui-pictures)
--
-- Each page is captured at widths of 1280 and 390 pixels, in light and dark mode. All pictures are saved in build/ui/.
-- The pictures for the documents are also saved in src/manual/pictures/. Before the pictures are taken, the cluster
-- runs under load for SECONDS seconds, so that its charts show data.
local browser = require "spec.support.browser"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local process = require "kvserver.process"
local task = require "kvserver.task"

local SHOWN <const> = { -- maps the name of a picture in build/ui to its name in the documents
  ["cluster-1280-light"] = "cluster", ["data-1280-light"] = "data", ["lab-1280-light"] = "lab",
  ["report-1280-light"] = "report", ["program-1280-light"] = "program",
}
local BUILD <const>, DOCUMENTS <const> = "build/ui", "src/manual/pictures"
local WRITES <const> = 6 -- tasks that write
local LAB_START_MS <const> = 20000
local LAB_EVENTS_MAX <const> = 40 -- between the first commit of a new leader and the response to a write

local SETTINGS <const> = '{"theme":"dark","language":"en","notifications":{"email":true,"push":false},"limits":[10,50]}'
local KEYS <const> = {
  ["config/features"] = '{"search":true,"new_checkout":false}', ["config/region"] = "eu-west",
  ["locks/nightly-report"] = "worker-7", ["users/ada/settings"] = SETTINGS, ["users/ada/name"] = "Ada",
  ["users/grace/name"] = "Grace", ["users/grace/settings"] = SETTINGS, ["users/linus/name"] = "Linus",
  ["services/payment/10.0.0.5:8080"] = "healthy", ["services/payment/10.0.0.6:8080"] = "healthy",
  ["services/search/10.0.0.9:9200"] = "healthy", greeting = "Good morning",
}

-- Writes and reads the keys `sessions/...` for `seconds`, at a varying rate.
local function work(url, number, seconds)
  local c <close> = client.connect(url, { client_id = "w" .. number })
  local start <const> = task.now_ms()
  local i = 0
  while task.now_ms() - start < seconds * 1000 do
    local phase <const> = (task.now_ms() - start) / 9000
    i = i + 1
    c:put(("sessions/%d/%04d"):format(number, i % 2000), json.encode { user = "ada", visits = i })
    for _ = 1, 3 do c:get(("sessions/%d/%04d"):format(number, math.random(2000))) end
    task.sleep(5 + 12 * (1 + math.sin(phase + math.sin(phase / 2))))
  end
end

local function take(name, b, prepare)
  for _, width in ipairs { 1280, 390 } do
    for _, scheme in ipairs { "light", "dark" } do
      local picture <const> = ("%s-%d-%s"):format(name, width, scheme)
      b:show { width = width, height = width == 1280 and 900 or 844, dark = scheme == "dark" }
      if prepare then prepare() end
      task.sleep(300)
      b:save_picture(("%s/%s.png"):format(BUILD, picture))
      if SHOWN[picture] then b:save_picture(("%s/%s.png"):format(DOCUMENTS, SHOWN[picture])) end
    end
  end
end

local seconds <const> = tonumber(arg[1]) or 60
for _, path in ipairs { "build", BUILD, DOCUMENTS } do assert(files.make_directory(path)) end
local dir <close> = directory.new()
local nodes <close> = cluster.start { data = dir.path .. "/data" }
local leader <const> = nodes:wait_leader()
local url <const> = "http://" .. nodes.addresses[leader]
local c <close> = nodes:client(leader)
for key, value in pairs(KEYS) do assert(c:put(key, value).ok) end

local b <close> = browser.open()
b:go(url .. "/ui/")
local tasks <const> = {}
for number = 1, WRITES do tasks[number] = task.spawn(work, url, number, seconds + 12) end
task.sleep(seconds * 1000)
take("cluster", b)
b:click "Add a member"
take("dialog", b)
b:press(browser.ESCAPE)
b:click "Data"
b:click "users/"
b:click "ada/"
b:click "settings"
b:click "JSON"
take("data", b)
for number = 1, WRITES do tasks[number]:join() end

-- Takes pictures of the reports of failed runs.
for name, scenario in pairs { report = "stale_read", program = "two_holders" } do
  local path <const> = ("spec/ui/failures/%s.lua"):format(scenario)
  process.run { args = { process.self(), "--script", path, "--seed", "1", "--report", dir.path } }
  b:go("file://" .. dir.path .. "/latest/report.html")
  b:find "body[data-ready]"
  take(name, b)
end

-- Takes pictures of the laboratory after a write, the failure of the leader, and an election.
local lab <const> = process.spawn { args = { process.self(), "--lab" }, stderr = "inherit" }
b:show {} -- uses a wide screen; on a narrow one, the page would at first show a shorter time range
b:go(lab:wait_line("ready on (http://127%.0%.0%.1:%d+)\n", LAB_START_MS))
b:click "leader"
b:click "Kill"
b:click "election"
b:choose("Through", "n2")
b:click "Send"
b:click "commit"
for _ = 1, LAB_EVENTS_MAX do
  b:find "main"
  if b:text():find "acknowledged" then break end
  b:click "Event ▶"
end
b:wait "acknowledged"
take("lab", b, function() b:run "scrollTo(0, 0)" end)
lab:kill "sigterm"
for _, message in ipairs(b:errors()) do print(message) end
