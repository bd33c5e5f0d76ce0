--- Measures what everyday work costs through kvctl, the console, and the clients for Python and JavaScript. A figure is
-- the CPU time of the client and of one durable node together. The same work is done with etcdctl, redis-cli or plain
-- HTTP requests. Each part has one kind of data (see datasets.lua).
local datasets = require "spec.bench.datasets"
local files = require "kvserver.base.files"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"
local uv = require "luv"

local PREFIX <const> = datasets.PREFIX
local GETS <const> = 5000
local QUIET_MS <const>, QUIET_CPU_MS <const> = 20, 1 -- a server that uses less CPU time in this period is idle
local PRINT_RATIO_MAX <const>, IMPORT_RATIO_MAX <const>, SCAN_RATIO_MAX <const>, GET_RATIO_MAX <const> =
  0.8, 1.5, 1.8, 3

-- ---- measuring ----

-- Returns the CPU time of a server after it has finished its background work.
local function settled_cpu_ms(server)
  local pid <const> = server:pids()[1]
  return server:await("become idle", function()
    local before_ms <const> = usage.exact_cpu_ms(pid)
    task.sleep(QUIET_MS)
    local now_ms <const> = usage.exact_cpu_ms(pid)
    return now_ms - before_ms < QUIET_CPU_MS and now_ms
  end)
end

-- Runs a program to its end, and discards its output. Returns its CPU time.
local function run_client(args, input)
  local script <const> = 'TIMEFORMAT="%3U %3S"; exec 3>&2; { time "$@" <"$0" >/dev/null 2>&3; } 2>&1'
  local times <const> = peers.execute("bash", "-c", script, input or "/dev/null", table.unpack(args))
  local user_ms <const>, system_ms <const> = times:gsub("[.,]", ""):match "^(%d+) (%d+)"
  return user_ms + system_ms
end

-- Runs a program that does not end by itself, until it has written `bytes`. Returns its CPU time.
local function run_client_until(args, server, bytes)
  local child <close> = peers.spawn { "sh", "-c", 'exec "$@" >/dev/null', "sh", table.unpack(args) }
  server:await("deliver all events", function()
    assert(not child.exit_status, args[1] .. " has ended: " .. child.stderr)
    return usage.written_bytes(child.pid) >= bytes
  end)
  return usage.exact_cpu_ms(child.pid)
end

-- Returns the result of a round. `run` gets the remaining arguments, and returns the CPU time of the client.
local function measure(server, run, ...)
  local before_ms <const> = settled_cpu_ms(server)
  local client_ms <const> = run(...)
  local ms <const> = client_ms + settled_cpu_ms(server) - before_ms
  server:check()
  return { ms = ms }
end

local function check_count(what, found, expected)
  assert(found == expected, ("%s: expected %d keys, found %s"):format(what, expected, found))
end

-- ---- servers and programs ----

local function new_node(build)
  local node <const> = peers.kvserver { build = build, size = 1, durable = true }
  node.program, node.kvctl = build.program, node.directory .. "/kvctl"
  assert(uv.fs_symlink(node.program, node.kvctl))
  return node
end

local function kvctl(node, ...)
  return { node.kvctl, "--endpoints", node.address, ... }
end

local function console(node, statement)
  return { node.program, "--console", node.directory .. "/n1", "-e", statement }
end

local function etcdctl(etcd, ...)
  peers.note_version("etcdctl", "etcdctl", "version")
  return { "etcdctl", "--endpoints", etcd.url, "--command-timeout", "60s", ... }
end

local function redis_cli(redis, ...)
  return { "redis-cli", "-h", redis.host, ... }
end

-- The work of one part: its data, its contestants, and the rows that compare them.
local Plan = {}
Plan.__index = Plan

-- Returns a server that has the entries, and is kept until the part ends.
function Plan:filled(name, start, ...)
  local server <const> = self.b:keep(name, start, ...)
  if not server.is_filled then datasets.store(server, self.entries) end
  server.is_filled = true
  return server
end

function Plan:node(build)
  return self:filled(build.name, new_node, build)
end

function Plan:etcd()
  return self:filled("etcd", peers.etcd, { size = 1 })
end

-- Returns the path of a new file with the entries.
function Plan:file(name, format)
  local path <const> = self.folder .. "/" .. name
  datasets.write(path, format, self.entries)
  return path
end

-- Adds a contestant that rows are compared with. Returns its name.
function Plan:peer(name, needs, run)
  table.insert(self.contestants, { name, needs = needs, run = run })
  return name
end

-- Adds a contestant, and its row.
function Plan:compare(figure, peer, at_most, run, needs)
  table.insert(self.contestants, { figure, needs = needs, per_build = true, run = run })
  table.insert(self.rows, { figure = figure, peer = peer, at_most = at_most })
end

-- ---- the interfaces ----

local function add_printing(plan)
  local count <const>, needs <const> = #plan.entries, { "etcd", "etcdctl" }
  local function listing(...)
    local options <const> = { ... }
    return plan:peer("etcdctl get " .. table.concat(options, " "), needs, function()
      return measure(plan:etcd(), run_client, etcdctl(plan:etcd(), "get", "--prefix", PREFIX, table.unpack(options)))
    end)
  end
  local function printing(figure, peer, command, ...)
    local words <const>, is_checked <const> = { ... }, {}
    plan:compare(figure, peer, PRINT_RATIO_MAX, function(_, build)
      local args <const> = command(plan:node(build), table.unpack(words))
      if not is_checked[build] then
        local lines <const> = peers.execute("bash", "-o", "pipefail", "-c", '"$@" | grep -aoF "$0" | wc -l', PREFIX,
          table.unpack(args))
        check_count(figure, tonumber(lines), count)
        is_checked[build] = true
      end
      return measure(plan:node(build), run_client, args)
    end)
  end

  printing("kvctl ls", listing "--keys-only", kvctl, "ls", PREFIX)
  local as_json <const> = listing("-w", "json")
  for _, format in ipairs { "table", "json", "csv" } do
    printing("kvctl ls -o " .. format, as_json, kvctl, "ls", PREFIX, "-o", format)
  end
  printing("the console prints kv.scan", as_json, console, ("kv.scan { prefix = %q, all = true }"):format(PREFIX))

  local event_bytes = 0
  for _, entry in ipairs(plan.entries) do event_bytes = event_bytes + #"PUT\n\n\n" + #entry.key + #entry.value end
  local events <const> = plan:peer("etcdctl watch", needs, function()
    local etcd <const> = plan:etcd()
    return measure(etcd, run_client_until, etcdctl(etcd, "watch", "--prefix", PREFIX, "--rev", "1"), etcd, event_bytes)
  end)
  local function watch(node, ...)
    return kvctl(node, "watch", "--prefix", PREFIX, "--after", "1", "--count", tostring(count), ...)
  end
  printing("kvctl watch", events, watch) -- the same text as with -o table
  for _, format in ipairs { "json", "csv" } do printing("kvctl watch -o " .. format, events, watch, "-o", format) end
end

local function add_imports(plan)
  local commands <const> = plan:file("redis", datasets.REDIS)
  local pipe <const> = plan:peer("redis-cli --pipe", { "redis-server", "redis-cli" }, function()
    local redis <close> = peers.redis()
    local got <const> = measure(redis, run_client, redis_cli(redis, "--pipe"), commands)
    check_count("Redis", redis:count(), #plan.entries)
    return got
  end)
  local function import(figure, ...)
    local words <const> = { ... }
    plan:compare(figure, pipe, IMPORT_RATIO_MAX, function(_, build)
      local node <close> = new_node(build)
      local got <const> = measure(node, run_client, kvctl(node, "import", table.unpack(words)))
      check_count(figure, node:count(), #plan.entries)
      return got
    end)
  end

  for _, format in ipairs(datasets.FORMATS) do
    if format.classes[plan.kind.class] then
      import("kvctl import, " .. format.name, plan:file(format.name, format), "--format", format.name)
    end
  end
  import("kvctl import --prune, jsonl", plan.folder .. "/jsonl", "--prefix", "pruned/", "--prune")
end

local function add_scans(plan)
  local field <const> = plan.kind.class == "bytes" and "data" or "value"
  local function scans(language, library, program, command)
    local function runner(way)
      return function(_, build)
        local node <const>, args <const> = plan:node(build), command()
        table.move({ way, node.address, PREFIX, tostring(#plan.entries), field }, 1, 5, #args + 1, args)
        peers.note_version(language, program, "--version")
        return measure(node, run_client, args)
      end
    end
    local plain <const> = plan:peer(library, { program }, runner "http")
    plan:compare("scan in " .. language, plain, SCAN_RATIO_MAX, runner "client", { program })
  end

  scans("Python", "http.client", "python3", function()
    local compiled <const> = plan.folder .. "/kvclient.pyc" -- as in an installed package
    if not uv.fs_stat(compiled) then
      peers.execute("python3", "-c", "import py_compile, sys; py_compile.compile(*sys.argv[1:], doraise=True)",
        "scenarios/clients/kvclient.py", compiled)
    end
    return { "env", "PYTHONPATH=" .. plan.folder, "python3", "spec/bench/scan.py" }
  end)
  scans("JavaScript", "node:http", "node", function() return { "node", "spec/bench/scan.mjs" } end)
end

local function add_gets(plan)
  local entry <const> = plan.entries[1]
  local command <const> = plan.folder .. "/redis-key"
  datasets.write(command, datasets.REDIS, { entry })
  local repeated <const> = plan:peer("redis-cli -r", { "redis-server", "redis-cli" }, function()
    local redis <close> = peers.redis()
    run_client(redis_cli(redis, "--pipe"), command)
    check_count("Redis", redis:count(), 1)
    return measure(redis, run_client, redis_cli(redis, "-r", tostring(GETS), "get", entry.key))
  end)
  local loop <const> = ("for _ = 1, %d do assert(#kv.get(%q) == %d) end"):format(GETS, entry.key, #entry.value)
  plan:compare(("%s times kv.get in the console"):format(results.number(GETS)), repeated, GET_RATIO_MAX,
    function(_, build) return measure(plan:node(build), run_client, console(plan:node(build), loop)) end)
end

local function compare(b, kind)
  local folder <const> = assert(uv.fs_mkdtemp(peers.root() .. "/files-XXXXXX"))
  local _ <close> = setmetatable({}, { __close = function() files.remove_tree(folder) end })
  local plan <const> = setmetatable({
    b = b, kind = kind, entries = datasets.entries(kind, b:keys(kind.keys)), folder = folder, contestants = {},
    rows = {},
  }, Plan)
  add_printing(plan)
  add_imports(plan)
  add_scans(plan)
  add_gets(plan)
  local got <const> = b:rounds(plan.contestants)
  for _, row in ipairs(plan.rows) do
    b:row { ("%s %s keys: %s"):format(results.number(#plan.entries), kind.label, row.figure), "ms",
      got[row.figure].ms, row.peer, got[row.peer].ms, at_most = row.at_most }
  end
end

local parts <const> = {}
for i, kind in ipairs(datasets.KINDS) do parts[i] = { kind.name, function(b) compare(b, kind) end } end
return parts
