--- Imports and exports 1,000,000 keys with kvctl, on three nodes with disks. Measures the time and the memory of kvctl,
-- and checks that the keys come back byte for byte. A round would take minutes, so each figure is one measurement.
local files = require "kvserver.base.files"
local fill = require "spec.bench.fill"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local results = require "spec.bench.results"
local usage = require "spec.bench.usage"
local uv = require "luv"

local FORMATS <const> = { "jsonl", "csv", "env", "consul" }
local SAMPLE_MS <const> = 10
local STEP <const> = 1000003 -- a prime; the input has the keys in a mixed order, which needs the search for duplicates

local function write_keys(path, count, step)
  local file <close> = assert(io.open(path, "w"))
  for i = 0, count - 1 do
    local number <const> = i * step % count
    local variable <const> = fill.key(number):gsub("%-", "_") -- the format env has no other keys
    assert(file:write(('{"key":"%s","value":"%s"}\n'):format(variable, fill.value(number, 100))))
  end
end

local function transfer(b)
  local count <const>, folder <const>, peak_mb = b:keys(1000000), files.make_temporary "transfer", 0
  local _ <close> = setmetatable({}, { __close = function() files.remove_tree(folder) end })

  -- Runs kvctl with its output in a file. Returns its duration in seconds.
  local function kvctl(nodes, output, ...)
    local start_ns <const> = uv.hrtime()
    local child <close> = process.spawn { cwd = folder, env = { KVSERVER_ENDPOINTS = nodes.address, OUTPUT = output },
      args = { "/bin/sh", "-c", 'exec "$0" "$@" >"$OUTPUT"', process.self():match "^.*/" .. "kvctl", ... } }
    local result
    repeat
      peak_mb = math.max(peak_mb, select(2, usage.memory_mb(child.pid)) or 0)
      result = child:wait(SAMPLE_MS)
    until result
    assert(result.code == 0, result.stderr)
    return (uv.hrtime() - start_ns) / 1e9
  end

  -- Imports a file into a new cluster, and exports it in these formats. The export as JSON Lines must have all keys.
  local function import(label, input, formats)
    local nodes <close> = peers.kvserver { durable = true }
    local seconds <const> = kvctl(nodes, "summary", "import", input)
    kvctl(nodes, "exported", "export")
    peers.execute("cmp", folder .. "/exported", folder .. "/sorted")
    nodes:check()
    b:row { ("kvctl import of %s keys, %s"):format(results.number(count), label), "s", { seconds }, at_most = 15 }
    for _, format in ipairs(formats) do
      b:row { "kvctl export of these keys, " .. format, "s",
        { kvctl(nodes, "export." .. format, "export", "--format", format) }, at_most = 5 }
    end
  end

  write_keys(folder .. "/sorted", count, 1)
  write_keys(folder .. "/mixed", count, STEP)
  import("jsonl in a mixed order", "mixed", FORMATS)
  for _, format in ipairs(FORMATS) do import(format, "export." .. format, {}) end
  b:row { "peak memory of kvctl in these runs", "MB", { peak_mb }, at_most = 100 }
end

return { { "transfer", transfer } }
