--- Turns the rows of spec/clients/behaviours.lua into specs. Each program gets a new node, and these definitions:
--
--   client, kv   a client of the node; in Python and JavaScript also the request function
--   NODE, RELAY  the address of the node, and that of a relay to it, which can hang
--   fails        checks that a function raises an error whose code or message contains a text
--   ask          runs one of the ACTIONS below in the spec, and returns its result as text
--
--     client_programs.describe(rows, { "python", "lua" })
local assert = require "luassert"
local busted = require "busted"
local clients = require "spec.support.clients"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local KVCTL = require("spec.support.kvctl").PATH
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 120000
local NODE_PORT <const>, RELAY_PORT <const> = 7000, 7100

local LANGUAGES <const> = {
  python = { file = "program.py", run = "/usr/bin/python3", prelude = [[
import os, signal, sys, threading, time, warnings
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
]] },
  javascript = { file = "program.mjs", run = "node", prelude = [[
import assert, { deepEqual as same } from "node:assert/strict";
import { once } from "node:events";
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
  local address <const> = ("%s:%d"):format(host, NODE_PORT)
  local node <const> = process.spawn {
    args = { process.self(), "--memory", "--listen", address, run.option },
  }
  table.insert(run.nodes, node)
  node:wait_line("ready on", TIMEOUT_MS)
  return address
end

local function new_socket(run)
  table.insert(run.sockets, (uv.new_tcp()))
  return run.sockets[#run.sockets]
end

-- Forwards each connection to the node. While `run.holds` names a direction, its data goes to `run.held` instead.
local function start_relay(run)
  local server <const> = new_socket(run)
  assert(server:bind(run.host, RELAY_PORT))
  assert(server:listen(64, function()
    local near <const>, far <const> = new_socket(run), new_socket(run)
    server:accept(near)
    far:connect(run.host, NODE_PORT, function(why)
      if why then return end
      near:read_start(function(_, data)
        if not data then return end
        if run.stale[near] then return near:shutdown() end
        run.bytes = run.bytes + #data
        run.requests = run.requests + select(2, data:gsub("HTTP/1.1", ""))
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
            if not near:is_closing() then near:write(data) end
          end)
        end
        if not run.holds then return near:write(data) end
        if run.holds == "responses" then run.held[near] = (run.held[near] or "") .. data end
      end)
    end)
  end))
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

local ACTIONS <const> = {
  hang = function(run) run.holds = "requests" end,
  -- Holds each write, and responds like a node that has waited too long for its commit.
  hang_with_504 = function(run)
    local body <const> = '{"ok":false,"err_code":"timeout"}'
    run.holds = "requests"
    run.answer = ("HTTP/1.1 504 \r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"):format(#body, body)
  end,
  hold_responses_from_put = function(run) run.trigger = "^PUT" end,
  count_requests = function(run) return run.requests end,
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
  other_cluster = function(run) return start_node(run, cluster.own_host()) end,
  replace_cluster = function(run)
    run.nodes[1]:destroy()
    start_node(run, run.host)
  end,
  rotate_token = function(run) return assert(run.site.client:rotate_token(run.site.token_id).secret) end,
  wrong_ca = function(run) return run.site.home.path .. "/certs/client-ca.pem" end,
}

local function close(run)
  for _, socket in ipairs(run.sockets) do socket:close() end
  for _, node in ipairs(run.nodes) do node:destroy() end
end

local function run_program(row, language, text)
  local dir <close> = directory.new()
  for _, name in ipairs { "kvclient.py", "kvclient.mjs" } do
    dir:write(name, directory.read_file("scenarios/clients/" .. name))
  end
  dir:write(language.file, language.prelude .. ("\n" .. text):gsub("\n" .. text:match "^ *", "\n"))

  local site <close> = row.is_secure and clients.site { secure = "", certificate = "app" } or nil
  local run <close> = setmetatable({
    host = cluster.own_host(), site = site, option = row.option, nodes = {}, sockets = {}, held = {}, requests = 0,
    bytes = 0, stale = {},
  }, { __close = close })
  if site then
    run.env = { KVSERVER_ENDPOINTS = site.address, KVSERVER_CA = site.pki:path "ca.pem", KVSERVER_TOKEN = site.token }
  else
    run.env = { KVSERVER_ENDPOINTS = start_node(run, run.host), RELAY = ("%s:%d"):format(run.host, RELAY_PORT) }
    start_relay(run)
  end

  local program <close> = process.spawn {
    args = { language.run, language.file }, cwd = dir.path, env = run.env, keeps_stdin = true,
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
function M.describe(rows, names)
  for _, name in ipairs(names) do
    busted.describe("the client for " .. name, function()
      for _, row in ipairs(rows) do
        if row[name] then busted.it(row[1], function() run_program(row, LANGUAGES[name], row[name]) end) end
      end
    end)
  end
end

return M
