--- Tests how a node serves the files of the web page (GET /ui/).
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local http = require "spec.support.http"
local ui = require "kvserver.ui"

local EMBEDDED_BYTES_MAX <const> = 400 * 1024
local GZIP <const> = { "Accept-Encoding: gzip, deflate, br" }

describe("the web page", function()
  local node
  lazy_setup(function() node = http.node() end)
  lazy_teardown(function() node:__close() end)

  it("has the files of src/ui, with their media types", function()
    local types <const> = { html = "text/html", css = "text/css", js = "text/javascript", svg = "image/svg+xml" }
    local count = 0
    for _, name in ipairs(files.list "src/ui") do
      local type <const> = types[name:match "%.(%w+)$"]
      if type then
        local response <const> = node:ask("GET /ui/" .. name)
        local text <const> = directory.read_file("src/ui/" .. name)
        assert.equal(200, response.status)
        assert.equal(type, response.headers["content-type"]:match "^[^;]+")
        assert.is_true(text == response.body, name)
        assert.is_true(text == ui.read(name), name)
        count = count + 1
      end
    end
    assert.is_true(count >= 2)
  end)

  it("has its start page at /ui/", function()
    assert.equal("/ui/", node:ask("GET /ui").headers.location)
    local root <const> = node:ask "GET /"
    assert.same({ 307, "/ui/" }, { root.status, root.headers.location })
    assert.equal(ui.read "index.html", node:ask("GET /ui/").body)
    assert.equal(404, node:ask("GET /ui/nothing.js").status)
    assert.is_nil(ui.read "nothing.js")
  end)

  it("is sent compressed to browsers, and is small", function()
    local sum = 0
    for _, name in ipairs(files.list "src/ui") do
      local response <const> = node:ask("GET /ui/" .. name, nil, GZIP)
      if response.status == 200 then
        assert.equal("gzip", response.headers["content-encoding"])
        assert.equal("\x1f\x8b", response.body:sub(1, 2))
        sum = sum + #response.body
      end
    end
    assert.is_true(sum <= EMBEDDED_BYTES_MAX, sum .. " bytes")
  end)

  it("may neither load anything from other hosts nor run inline scripts", function()
    assert.matches("default%-src 'self';", node:ask("GET /ui/").headers["content-security-policy"])
  end)
end)
