-- The last step of a rolling upgrade. During its handover, an old leader refuses forwarded writes with 503, not 307.
local admin_client = require "kvserver.admin_client"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local releases = require "spec.releases.releases"
local task = require "kvserver.task"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"
local own_host = require("kvserver.cluster").own_host

local OLD <const> = uv.cwd() .. "/build/releases/70da479a/build/kvserver"
local PATIENT <const> = { timeout_ms = 60000, retry_ms = 60000 }
local CLIENTS <const> = 8

describe("a leader of 70da479a", function()
  it("hands over without failing or repeating a write that this version forwards", function()
    local dir <close> = directory.new()
    local nodes <close> = setmetatable({}, {
      __close = function(all) for _, node in ipairs(all) do node:__close() end end,
    })
    local addresses <const>, peers <const> = {}, {}
    for i = 1, 3 do
      addresses[i] = own_host() .. ":7001"
      peers[i] = ("n%d=%s"):format(i, addresses[i])
    end
    for i, program in ipairs { OLD, process.self(), process.self() } do
      nodes[i] = process.spawn { timeout_ms = releases.TIMEOUT_MS, args = {
        program, "--id", "n" .. i, "--peers", table.concat(peers, ","), "--data", dir.path .. "/n" .. i,
        "--forward-writes", "--enable-faults", "--election-ms", "10000-12000", "--request-timeout-ms", "60000",
      } }
    end
    local old <close> = client.connect(addresses[1], PATIENT)
    local function make_leader(id)
      wait_until(function() return assert(old:transfer_leadership(id)).ok end, 50)
    end
    make_leader "n1"
    for _, address in ipairs(addresses) do
      local member <close> = client.connect(address, PATIENT)
      assert(member:put("sum", "0").ok)
    end

    local sent, is_done = 0, false
    local failures <const> = {}
    local function keep_adding(address)
      local http <close> = client.connect(address, { timeout_ms = 60000 })
      repeat
        local is_last <const> = is_done
        local result <const>, why <const> = http:add("sum", 1)
        sent = sent + 1
        if not (result and result.ok) then return table.insert(failures, why or result.err_code) end
      until is_last
    end
    local tasks <close> = setmetatable({}, {
      __close = function(all) for _, each in ipairs(all) do each:cancel() end end,
    })
    for i = 1, CLIENTS do tasks[i] = task.spawn(keep_adding, addresses[2 + i % 2]) end
    wait_until(function() return sent >= CLIENTS end)

    -- The slow link lengthens the handover. If a stall still lets all writes miss it, it is repeated.
    local admin <close> = assert(admin_client.connect(dir.path .. "/n1/admin.sock", PATIENT.timeout_ms))
    assert(admin:call("fault.link", "n2", { delay_ms = 200 }))
    wait_until(function()
      make_leader "n1"
      make_leader "n2"
      return old:http("GET", "/metrics").body:find 'route="/kv/add",status="503"'
    end)
    is_done = true
    for _, each in ipairs(tasks) do each:join() end

    assert.same({}, failures)
    assert.equal(tostring(sent), old:get("sum", { read = "readindex" }).value)
  end)
end)
