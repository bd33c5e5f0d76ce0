--- Turns the rows of spec/clients/behaviours.lua into specs. Each program gets a new node, and these definitions:
--
--   client, kv   a client of the node; in Python and JavaScript also the request function
--   NODE, RELAY  the address of the node, and that of a relay to it, which can hang. Both have the same port
--   resolve      in Python and JavaScript: makes a host name resolve to the hosts of these addresses, and returns the
--                name with the port. The nodes' certificates contain this name
--   fails        checks that a function raises an error whose code or message contains a text
--   ask          runs one of the ACTIONS below in the spec, and returns its result as text
--
--     client_programs.describe(rows, { "python", "lua" })
local assert = require "luassert"
local busted = require "busted"
local certificates = require "spec.support.certificates"
local clients = require "spec.support.clients"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local KVCTL = require("spec.support.kvctl").PATH
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 120000
local PORT <const>, PORT_BEHIND_TLS <const> = 7000, 7100
local BACKLOG <const> = 512

local LANGUAGES <const> = {
  python = { file = "program.py", run = "/usr/bin/python3", prelude = [[
import os, signal, socket, sys, threading, time
import kvclient
from kvclient import Client, Error, kv
client, NODE, RELAY = Client(), os.getenv("KVSERVER_ENDPOINTS"), os.getenv("RELAY")
def ask(action):
    return input(action + "\n")
def fails(text, function, *arguments, **options):
    try: function(*arguments, **options)
    except Exception as error: assert text in f"{getattr(error, 'code', '')} {error!r}", repr(error)
    else: raise AssertionError("expected an error with " + text)
def together(count, function):
    from concurrent.futures import ThreadPoolExecutor
    return list(ThreadPoolExecutor(count).map(function, range(count)))
def until(condition):
    while not condition(): time.sleep(0.01)
def resolve(*addresses, name="nodes", look_up=socket.getaddrinfo):
    hosts = [address.rpartition(":")[0] for address in addresses]
    socket.getaddrinfo = lambda host, *rest: [
        found for each in (hosts if host == name else [host]) for found in look_up(each, *rest)]
    return name + NODE[NODE.index(":"):]
]] },
  javascript = { file = "program.mjs", run = "node", prelude = [[
import assert, { deepEqual as same } from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import net from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Error as ClientError, kv } from "./kvclient.mjs";
const client = new Client(), { KVSERVER_ENDPOINTS: NODE, RELAY } = process.env;
async function ask(action) {
  console.log(action);
  const [line] = await once(process.stdin.ref(), "data");
  process.stdin.unref();
  return String(line).trim();
}
const fails = (text, f) => assert.rejects(async () => f(), error => `${error.code} ${error}`.includes(text));
const together = (length, f) => Promise.all(Array.from({ length }, (_, i) => f(i)));
async function until(condition) { while (!await condition()) await sleep(10); }
async function list(entries, all = []) { for await (const entry of entries) all.push(entry); return all; }
const value = async key => (await client.get(key)).value;
// After a stall of the machine, Node.js 20 would go on to the next address by itself.
const waitForFirstAddress = () => net.setDefaultAutoSelectFamilyAttemptTimeout?.(60000);
function resolve(addresses, name = "nodes") {
  const found = addresses.map(each => ({ address: each.replace(/:\d+$/, ""), family: each.startsWith(":") ? 6 : 4 }));
  dns.lookup = (host, { all }, done) => {
    const list = host === name ? found : [{ address: host, family: 4 }];
    setImmediate(done, null, ...all ? [list] : [list[0].address, list[0].family]);
  };
  return name + NODE.slice(NODE.indexOf(":"));
}
]] },
  lua = { file = "program.lua", run = process.self(), prelude = [[
local task, NODE, RELAY = require "kvserver.task", os.getenv "KVSERVER_ENDPOINTS", os.getenv "RELAY"
local function connect(nodes, timeout_ms)
  return require("kvserver.client").connect(nodes,
    { client_id = true, retry_ms = 60000, timeout_ms = timeout_ms, ca = os.getenv "KVSERVER_CA" })
end
local client <close> = connect(NODE)
local function ask(action) io.stdout:write(action, "\n"):flush() return io.read() end
local function fails(text, ...)
  local ok, why = pcall(...)
  assert(not ok and tostring(why):find(text, 1, true), why)
end
local function together(count, f)
  local tasks = {}
  for i = 1, count do tasks[i] = task.spawn(f, i) end
  for _, each in ipairs(tasks) do each:join() end
end
]] },
}

local function await(what, condition)
  assert(task.wait_until(condition, TIMEOUT_MS), "timeout while waiting for " .. what)
end

local function start_node(run, host)
  local address <const> = ("%s:%d"):format(host, PORT)
  local args <const> = { process.self(), "--memory", "--id", "n1", "--listen", address, run.option }
  if run.pki then
    table.insert(args, "--tls-cert=" .. run.pki:path "n1.pem")
    table.insert(args, "--tls-key=" .. run.pki:path "n1.key")
    table.insert(args, "--tls-ca=" .. run.pki:path "ca.pem")
  end
  local node <const> = process.spawn { args = args }
  table.insert(run.processes, node)
  node:wait_line("ready on", TIMEOUT_MS)
  return address
end

local function new_socket(run)
  table.insert(run.sockets, (uv.new_tcp()))
  return run.sockets[#run.sockets]
end

-- Puts TLS in front of the relay, which has to read the requests.
local function start_tls_terminator(run)
  local terminator <const> = process.spawn { args = {
    run.node_js, "spec/support/tls_terminator.mjs", run.relay_host, tostring(PORT), tostring(PORT_BEHIND_TLS),
    run.pki:path "n1.pem", run.pki:path "n1.key",
  } }
  table.insert(run.processes, terminator)
  terminator:wait_line("ready", TIMEOUT_MS)
end

-- Forwards each connection to the node. While `run.holds` names a direction, its data goes to `run.held` instead.
local function start_relay(run)
  local server <const> = new_socket(run)
  assert(server:bind(run.relay_host, run.pki and PORT_BEHIND_TLS or PORT))
  assert(server:listen(BACKLOG, function()
    local near <const>, far <const> = new_socket(run), new_socket(run)
    server:accept(near)
    local pipelined = 0 -- the requests since the last response
    local function respond(data)
      pipelined = 0
      near:write(data)
    end
    far:connect(run.host, PORT, function(why)
      if why then return end
      near:read_start(function(_, data)
        if not data then return end
        if run.stale[near] then return near:shutdown() end
        run.bytes = run.bytes + #data
        local count <const> = select(2, data:gsub("HTTP/1.1", ""))
        run.requests, pipelined = run.requests + count, pipelined + count
        run.pipelined_max = math.max(run.pipelined_max, pipelined)
        if run.trigger and data:find(run.trigger) then run.holds, run.trigger = "responses", nil end
        if run.holds ~= "requests" then return far:write(data) end
        if run.answer and data:find "}$" then near:write(run.answer) end
        run.held[far] = (run.held[far] or "") .. data
      end)
      far:read_start(function(_, data)
        if not data then return end
        run.held[far] = nil
        if run.delay_ms then
          return task.spawn(function()
            task.sleep(run.delay_ms)
            if not near:is_closing() then respond(data) end
          end)
        end
        if not run.holds then return respond(data) end
        if run.holds == "responses" then run.held[near] = (run.held[near] or "") .. data end
      end)
    end)
  end))
  if run.pki then start_tls_terminator(run) end
end

local function count_held(run)
  local count = 0
  for _, data in pairs(run.held) do count = count + select(2, data:gsub("HTTP/1.1", "")) end
  return count
end

local function kvctl(run, ...)
  return process.run { args = { KVCTL, ... }, env = run.env, timeout_ms = TIMEOUT_MS }
end

local function await_expiry(run)
  await("the lock to expire", function() return kvctl(run, "get", "lock").code == 1 or task.sleep(100) and nil end)
end

local function error_response(status, code)
  local body <const> = ('{"ok":false,"err_code":"%s"}'):format(code)
  return ("HTTP/1.1 %d \r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"):format(status, #body, body)
end

local ACTIONS <const> = {
  hang = function(run) run.holds = "requests" end,
  -- Holds each write, and responds like a node that has waited too long for its commit.
  hang_with_504 = function(run) run.holds, run.answer = "requests", error_response(504, "timeout") end,
  -- Responds to each write like a node that is cut off from the others.
  refuse_with_503 = function(run) run.holds, run.answer = "requests", error_response(503, "no_leader") end,
  -- Returns the address of a new server that answers a TLS handshake with plain HTTP.
  server_without_tls = function(run)
    local server <const>, host <const> = new_socket(run), cluster.own_host()
    assert(server:bind(host, PORT))
    assert(server:listen(BACKLOG, function()
      local connection <const> = new_socket(run)
      server:accept(connection)
      connection:write(error_response(400, "bad_request"))
    end))
    return ("%s:%d"):format(host, PORT)
  end,
  closed_address = function() return ("%s:%d"):format(cluster.own_host(), PORT) end,
  -- Returns an address that drops connection requests, because the backlog of its server is full.
  dropping_address = function(run)
    local server <const>, host <const> = new_socket(run), cluster.own_host()
    local events = 0
    local function count() events = events + 1 end
    assert(server:bind(host, PORT))
    assert(server:listen(1, count)) -- libuv takes one connection, and the kernel queues two
    for i = 1, 3 do
      new_socket(run):connect(host, PORT, count)
      await("a connection", function() return events > i end)
    end
    return ("%s:%d"):format(host, PORT)
  end,
  hold_responses_from_put = function(run) run.trigger = "^PUT" end,
  count_requests = function(run) return run.requests end,
  count_pipelined = function(run) return run.pipelined_max end,
  count_bytes = function(run) return run.bytes end,
  delay_responses = function(run) run.delay_ms = 1100 end,
  -- One response takes over half of a timeout of 8 s, and leaves the rest for a stall of the machine.
  delay_responses_by_4s = function(run) run.delay_ms = 4100 end,
  count_held = count_held,
  -- Closes each existing connection at its next request, so that the client cannot notice this earlier.
  expire_connections = function(run)
    for _, socket in ipairs(run.sockets) do run.stale[socket] = true end
  end,
  resume = function(run) run.holds = nil end,
  -- Lets the held requests reach the node, and waits for its responses.
  deliver = function(run)
    for socket, data in pairs(run.held) do socket:write(data) end
    await("the late responses", function() return not next(run.held) end)
  end,
  respond_after_expiry = function(run)
    await("a response", function() return next(run.held) end)
    await_expiry(run)
    run.holds = nil
    for socket, data in pairs(run.held) do socket:write(data) end
  end,
  pause_until_expiry = function(run)
    run.program:kill "sigstop"
    await_expiry(run)
    run.program:kill "sigcont"
  end,
  try_kvctl_lock = function(run) return kvctl(run, "lock", "--wait", "0s", "lock", "--", "true").code == 0 end,
  other_cluster = function(run) return start_node(run, run.other_host) end,
  replace_cluster = function(run)
    run.processes[1]:destroy()
    start_node(run, run.host)
  end,
  rotate_token = function(run) return assert(run.site.client:rotate_token(run.site.token_id).secret) end,
  -- Returns the address of a new node whose certificate comes from an intermediate CA, and the file of that CA.
  node_with_intermediate_ca = function(run)
    local pki <const> = run.pki
    pki:make("root", { extensions = certificates.AUTHORITY })
    pki:make("ca", { issuer = "root", extensions = certificates.AUTHORITY })
    local usage <const> = "\nextendedKeyUsage=serverAuth,clientAuth"
    pki:make("n1", { issuer = "ca", extensions = "subjectAltName=IP:" .. run.other_host .. usage })
    return start_node(run, run.other_host) .. " " .. pki:path "ca.pem"
  end,
  wrong_ca = function(run) return run.site.home.path .. "/certs/client-ca.pem" end,
}

local function close(run)
  for _, socket in ipairs(run.sockets) do socket:close() end
  for _, each in ipairs(run.processes) do each:destroy() end
  if run.pki then run.pki:__close() end
end

local function run_program(row, language_name, options)
  local language <const>, text <const> = LANGUAGES[language_name], row[language_name]
  local function runtime(of)
    return options.programs and options.programs .. "/" .. of.run:match "[^/]+$" or of.run
  end
  local dir <close> = directory.new()
  for _, name in ipairs { "kvclient.py", "kvclient.mjs" } do
    dir:write(name, directory.read_file("scenarios/clients/" .. name))
  end
  dir:write(language.file, language.prelude .. ("\n" .. text):gsub("\n" .. text:match "^ *", "\n"))

  local site <close> = row.is_secure and clients.site { secure = "", certificate = "app" } or nil
  local run <close> = setmetatable({
    host = cluster.own_host(), relay_host = cluster.own_host(), other_host = cluster.own_host(), site = site,
    option = row.option, node_js = runtime(LANGUAGES.javascript), processes = {}, sockets = {}, held = {}, requests = 0,
    pipelined_max = 0, bytes = 0, stale = {},
  }, { __close = close })
  if site then
    run.env = { KVSERVER_ENDPOINTS = site.address, KVSERVER_CA = site.pki:path "ca.pem", KVSERVER_TOKEN = site.token }
  else
    if row.tls or (options.tls and row.tls == nil) then
      run.pki = certificates.new({ "n1" }, table.concat({ run.host, run.relay_host, run.other_host, "nodes" }, ","))
    end
    run.env = {
      KVSERVER_ENDPOINTS = start_node(run, run.host), KVSERVER_CA = run.pki and run.pki:path "ca.pem",
      RELAY = ("%s:%d"):format(run.relay_host, PORT),
    }
    start_relay(run)
  end

  local program <close> = process.spawn {
    args = { runtime(language), language.file }, cwd = dir.path, env = run.env, keeps_stdin = true,
  }
  run.program = program
  local position = 1
  while true do
    task.wait_until(function() return program.exit_status or program.stdout:find("\n", position) end, TIMEOUT_MS)
    local action <const>, after <const> = program.stdout:match("^(.-)\n()", position)
    if not action then break end
    position = after
    program:write(("%s\n"):format((ACTIONS[action](run))))
  end
  assert(program.exit_status, "the program hangs: " .. program.stderr)
  local done <const> = program:wait()
  assert.same({ 0, 0 }, { done.code, done.signal }, done.stderr)
end

--- Declares a spec for each row and each language in which it has a program.
-- @tparam {table,...} rows
-- @tparam {string,...} names the languages: "python", "javascript" or "lua"
-- @tparam[opt] table options `tls`: the default for the rows' field of this name. `programs`: the folder with python3
-- and node (default: those of the system)
function M.describe(rows, names, options)
  for _, name in ipairs(names) do
    busted.describe("the client for " .. name, function()
      for _, row in ipairs(rows) do
        if row[name] then busted.it(row[1], function() run_program(row, name, options or {}) end) end
      end
    end)
  end
end

return M
