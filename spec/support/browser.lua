--- Controls headless Chromium. Finds buttons by their text, and fields by their label, as a user
-- does. Needs the packages that `make deps-ui` installs.
--
--     local browser <close> = require("spec.support.browser").open()
--     browser:go(node:url "/ui/")
--     browser:click "New key"
--     browser:fill("Key", "greeting")
--     browser:wait "greeting"
--
-- The browser is controlled with WebDriver (https://www.w3.org/TR/webdriver2/), which is JSON over HTTP. Functions that
-- look for an element or a text wait until it appears, and raise an error after TIMEOUT_MS.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local process = require "kvserver.process"
local task = require "kvserver.task"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 30000
local START_MS <const> = 60000
-- The name of the JSON field that contains the id of an element (WebDriver, section 12).
local ELEMENT <const> = "element-6066-11e4-a52e-4f735466cecf"
local RESPONSE_BYTES_MAX <const> = 1 << 26

-- Finds a visible element. An exact match is preferred to a partial one. `what` selects the kind of search:
-- - "text": a button, link, tab or option whose text or label is `wanted`
-- - "field": a field whose label is `wanted`
-- - "css": an element that matches the CSS selector `wanted`
-- A busy page has no elements, because it still shows the state before the last action.
local FIND <const> = [[
  const [what, wanted] = arguments;
  if (document.body?.getAttribute("aria-busy") === "true") return null;
  const dialogs = [...document.querySelectorAll("dialog[open]")];
  const root = dialogs.at(-1) ?? document;
  const seen = element => element.checkVisibility({ visibilityProperty: true });
  const clean = text => (text ?? "").replace(/\s+/g, " ").trim();
  if (what === "css") return [...document.querySelectorAll(wanted)].find(seen) ?? null;
  const selector = what === "field" ? "input, textarea, select" : "button, a, summary, [role=tab], label, option";
  const names = element => [element.getAttribute("aria-label"),
    ...(what === "field" ? [...(element.labels ?? [])].map(label => label.querySelector("span")?.textContent
      ?? label.textContent) : [element.innerText])].map(clean);
  const all = [...root.querySelectorAll(selector)].filter(seen);
  return all.find(element => names(element).includes(wanted))
    ?? all.find(element => names(element).some(name => name.includes(wanted))) ?? null;
]]

--- Returns the source code of axe-core, a script that finds accessibility problems. Returns nil if axe-core is not
-- installed. `make deps-ui` installs it from the npm registry, which is not always reachable.
function M.axe()
  local file <close> = io.open "build/npm/node_modules/axe-core/axe.min.js"
  return file and file:read "a"
end

local Browser = {}
Browser.__index = Browser

-- Sends a WebDriver command. Returns its value. On failure, returns nil, the error name and the error message.
local function command(self, method, path, body)
  local response <const>, kind, text = self.driver:http(method, path, {
    body = body and json.encode(body), timeout_ms = START_MS, headers = { ["Content-Type"] = "application/json" },
  })
  if not response then error(("chromedriver: %s: %s"):format(kind, text), 2) end
  local value <const> = assert(json.decode(response.body)).value
  if response.status ~= 200 then return nil, value.error, value.message end
  return value
end

local function call(self, method, path, body)
  local value <const>, kind, text = command(self, method, self.session .. path, body)
  if kind then error(("%s %s: %s: %s"):format(method, path, kind, text), 2) end
  return value
end

--- Starts a browser.
-- @tparam[opt] table options `width` and `height`: the size of the page in CSS pixels; `dark`: true selects the dark
-- colour scheme; `scale`: device pixels per CSS pixel
-- @return the browser, a `<close>` value
function M.open(options)
  options = options or {}
  local self <const> = setmetatable({ home = directory.new() }, Browser)
  -- If the specs are killed, the driver ends, too, and closes the browser.
  self.process = process.spawn {
    args = { "/usr/bin/setpriv", "--pdeathsig", "TERM", "chromedriver", "--port=0" }, stderr = "inherit",
  }
  local port <const> = self.process:wait_line("started successfully on port (%d+)", START_MS)
  self.driver = client.connect("http://127.0.0.1:" .. port, { max_body = RESPONSE_BYTES_MAX })
  local arguments <const> = {
    "--headless=new", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--hide-scrollbars",
    "--force-prefers-reduced-motion", "--user-data-dir=" .. self.home.path,
    uv.getuid() == 0 and "--no-sandbox" or nil, -- as root, Chromium starts only without its sandbox
  }
  local session <const>, kind, why = command(self, "POST", "/session", { capabilities = { alwaysMatch = {
    browserName = "chrome", ["goog:chromeOptions"] = { args = json.array(arguments) },
    ["goog:loggingPrefs"] = { browser = "ALL" },
  } } })
  if not session then
    self:__close()
    error(("the browser does not start: %s: %s"):format(kind, why), 2)
  end
  self.session = "/session/" .. session.sessionId
  self:show(options)
  return self
end

function Browser:__close()
  if self.session then command(self, "DELETE", self.session) end
  self.process:kill "sigterm"
  self.process:wait(TIMEOUT_MS)
  self.driver:close()
  self.home:__close()
end

--- Sends a command of the DevTools protocol (https://chromedevtools.github.io/devtools-protocol/).
function Browser:devtools(name, parameters)
  return call(self, "POST", "/goog/cdp/execute", { cmd = name, params = parameters })
end

--- Changes the size and the colour scheme of the page. Has the same options as `open`. Omitted options get their
-- default values.
function Browser:show(options)
  self:devtools("Emulation.setDeviceMetricsOverride", {
    width = options.width or 1280, height = options.height or 900, deviceScaleFactor = options.scale or 1,
    mobile = (options.width or 1280) < 600,
  })
  self:devtools("Emulation.setEmulatedMedia", { features = json.array {
    { name = "prefers-color-scheme", value = options.dark and "dark" or "light" },
  } })
end

--- Opens a URL, and waits until the page is loaded.
function Browser:go(url)
  call(self, "POST", "/url", { url = url })
end

--- Opens a URL in a new tab, and controls this tab.
-- @return a `<close>` value, which closes the tab and returns to the previous one
function Browser:new_tab(url)
  local previous <const> = call(self, "GET", "/window")
  call(self, "POST", "/window", { handle = call(self, "POST", "/window/new", { type = "tab" }).handle })
  self:go(url)
  return setmetatable({}, { __close = function()
    call(self, "DELETE", "/window")
    call(self, "POST", "/window", { handle = previous })
  end })
end

--- Runs the body of a JavaScript function, and returns its result. If the result is a promise, awaits the promise.
function Browser:run(script, ...)
  return call(self, "POST", "/execute/sync", { script = script, args = json.array { ... } })
end

-- Calls `try` until its result is neither nil nor false, and returns this result. `what` names the expected result in
-- the error message after a timeout.
local function wait_for(self, what, try, timeout_ms)
  local found
  if task.wait_until(function()
    found = try()
    return found
  end, timeout_ms or TIMEOUT_MS) then return found end
  error(("%s is not on the page. The page shows:\n%s"):format(what, self:text()), 3)
end

--- Finds a visible element that matches a CSS selector.
function Browser:find(css)
  return wait_for(self, css, function()
    local element <const> = self:run(FIND, "css", css)
    return type(element) == "table" and element
  end)
end

-- Finds an element and calls `action` with its WebDriver path. Retries both steps if the action fails, for example
-- because the page has replaced the element, or because another element still covers it.
local function use(self, what, name, action)
  wait_for(self, ("%s %q"):format(what, name), function()
    local element <const> = self:run(FIND, what, name)
    if type(element) ~= "table" then return false end
    local path <const> = self.session .. "/element/" .. element[ELEMENT]
    local _, kind = action(path)
    return kind == nil
  end)
end

--- Clicks on the button, link or option with this text.
function Browser:click(text)
  use(self, "text", text, function(path) return command(self, "POST", path .. "/click", {}) end)
end

--- Replaces the text of the field with this label.
function Browser:fill(label, text)
  use(self, "field", label, function(path)
    local _, kind = command(self, "POST", path .. "/clear", {})
    if kind then return nil, kind end
    return command(self, "POST", path .. "/value", { text = text })
  end)
end

--- Chooses an option in the list with this label.
function Browser:choose(label, option)
  use(self, "field", label, function(path)
    local xpath <const> = ('.//option[contains(., "%s")]'):format(option)
    local element <const>, kind = command(self, "POST", path .. "/element", { using = "xpath", value = xpath })
    if kind then return nil, kind end
    return command(self, "POST", ("%s/element/%s/click"):format(self.session, element[ELEMENT]), {})
  end)
end

--- Drags with the mouse from the button with the text `from` to the button with the text `to`.
function Browser:drag(from, to)
  local function move(text)
    local element <const> = wait_for(self, text, function()
      local found <const> = self:run(FIND, "text", text)
      return type(found) == "table" and found
    end)
    return { type = "pointerMove", origin = element, x = 0, y = 0 }
  end
  local actions <const> = {
    move(from), { type = "pointerDown", button = 0 }, move(to), { type = "pointerUp", button = 0 },
  }
  call(self, "POST", "/actions", { actions = json.array { { type = "pointer", id = "mouse", actions = actions } } })
end

--- Clicks on the button or link with this text, and returns the content of the file that the browser downloads.
function Browser:download(text)
  local folder <close> = directory.new()
  self:devtools("Browser.setDownloadBehavior", { behavior = "allow", downloadPath = folder.path })
  self:click(text)
  return directory.read_file(folder.path .. "/" .. wait_for(self, "the download", function()
    local name <const> = uv.fs_scandir_next(assert(uv.fs_scandir(folder.path)))
    -- The file of an unfinished download is hidden, has the suffix .crdownload, or is still empty.
    local about <const> = name and not name:find "^%." and not name:find "%.crdownload$"
      and uv.fs_stat(folder.path .. "/" .. name)
    return about and about.size > 0 and name
  end))
end

--- Presses keys in order. Each key is a character, such as "a", or the WebDriver code of a special key, such as M.TAB.
function Browser:press(...)
  local actions <const> = {}
  for _, key in ipairs { ... } do
    actions[#actions + 1] = { type = "keyDown", value = key }
    actions[#actions + 1] = { type = "keyUp", value = key }
  end
  call(self, "POST", "/actions", { actions = json.array { { type = "key", id = "keys", actions = actions } } })
end
M.TAB, M.ENTER, M.ESCAPE, M.DOWN, M.UP = "\u{E004}", "\u{E007}", "\u{E00C}", "\u{E015}", "\u{E013}"
M.LEFT, M.RIGHT = "\u{E012}", "\u{E014}"

--- Waits for a question of `confirm()`, and answers it.
-- @tparam boolean agrees true for OK, false for Cancel
-- @treturn string the question
function Browser:answer(agrees)
  local question <const> = wait_for(self, "a question", function()
    return (command(self, "GET", self.session .. "/alert/text"))
  end)
  call(self, "POST", agrees and "/alert/accept" or "/alert/dismiss", {})
  return question
end

--- Returns the visible text of the page, including an open dialog. Collapses whitespace to single spaces.
function Browser:text()
  return (self:run "return document.body.innerText":gsub("%s+", " "))
end

--- Waits until the page shows this text.
function Browser:wait(text, timeout_ms)
  wait_for(self, ("the text %q"):format(text), function() return self:text():find(text, 1, true) end, timeout_ms)
end

--- Waits until the page does not show this text any more.
function Browser:wait_gone(text, timeout_ms)
  if not task.wait_until(function() return not self:text():find(text, 1, true) end, timeout_ms or TIMEOUT_MS) then
    error(("the page still shows %q:\n%s"):format(text, self:text()), 2)
  end
end

--- Saves a screenshot of the visible part of the page as a PNG file.
function Browser:save_picture(path)
  local file <close> = assert(io.open(path, "wb"))
  assert(file:write(types.base64_decode(call(self, "GET", "/screenshot"))))
end

--- Returns the error messages in the browser's console, such as exceptions and blocked requests.
function Browser:errors()
  local errors <const> = {}
  for _, entry in ipairs(call(self, "POST", "/se/log", { type = "browser" })) do
    if entry.level == "SEVERE" then errors[#errors + 1] = entry.message end
  end
  return errors
end

return M
