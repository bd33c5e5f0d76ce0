-- Runs the clients of scenarios/clients/ inside real application servers, with TLS and tokens: `make test-app-servers`.
-- The applications are in app_servers/. Each uses its client once before the server starts the workers.
local clients = require "spec.support.clients"
local json = require "cjson"
local task = require "kvserver.task"
local uv = require "luv"

local SERVERS <const> = {
  { -- It forks without Python's fork hooks. The option --enable-threads is left out on purpose.
    name = "uWSGI",
    command = "/usr/bin/uwsgi_python3 --master --processes $workers --http-socket $address --module app "
      .. "--need-app --die-on-term --disable-logging",
  },
  { -- Each worker patches the standard library for gevent after the client has imported it.
    name = "gunicorn with preload and gevent",
    command = "/usr/bin/gunicorn --preload --worker-class gevent --workers $workers --bind $address app",
  },
  { name = "Node's cluster module", command = "node app.mjs $workers $address" },
}
local FILES <const> = {
  "scenarios/clients/kvclient.py", "scenarios/clients/kvclient.mjs",
  "spec/clients/app_servers/app.py", "spec/clients/app_servers/app.mjs",
}

local WORKERS <const> = 4
local CALLERS <const> = 16
local KEYS <const> = 100
local RIVALS <const> = 5 -- so many consecutive updates have the same key, so they also race to create it
local ROUNDS <const> = 10 -- each has one leader failure
local UPDATES_PER_ROUND <const> = 500
local LOCK_TTL_S <const> = 8

local function starts_with(text, prefix)
  return text:sub(1, #prefix) == prefix
end

for _, server in ipairs(SERVERS) do
  describe("a Client under " .. server.name, function()
    local site, address

    before_each(function()
      site = clients.site { secure = "app/" }
      address = site.host .. ":8000"
      for _, path in ipairs(FILES) do assert(uv.fs_copyfile(path, site.home.path .. path:match "/[^/]*$")) end
      local args <const>, endpoints <const> = {}, {}
      for word in server.command:gsub("%$(%l+)", { workers = WORKERS, address = address }):gmatch "%S+" do
        args[#args + 1] = word
      end
      for i, id in ipairs(site.nodes.ids) do endpoints[i] = site.nodes.addresses[id] end
      site:spawn(args, { env = {
        KVSERVER_ENDPOINTS = table.concat(endpoints, ","), KVSERVER_CA = "certs/ca.pem", KVSERVER_TOKEN = site.token,
      } })
      site:await(server.name, function() return clients.ask(address, "POST /ready", "{}").status == 200 end)
    end)
    after_each(function() site:__close() end)

    -- Sends a request to the application only once: the client must hide each leader failure.
    local function call(route, arguments)
      local response <const> = clients.ask(address, "POST " .. route, json.encode(arguments))
      if response.status ~= 200 then site:fail(("%s: expected status 200, got %d"):format(route, response.status)) end
      return json.decode(response.body)
    end

    -- Adds a round of updates to the list, each with its `key` and `reply`. An update appends its position in the list
    -- to the value. The node `victim` becomes the leader, and is killed halfway, while the other callers are waiting.
    local function run_round(updates, victim)
      site:await(victim .. " as the leader", function()
        site.client:transfer_leadership(victim)
        return site.nodes:leader() == victim
      end)
      local last <const> = #updates + UPDATES_PER_ROUND
      local function send_updates()
        while #updates < last do
          local id <const> = #updates + 1
          local key <const> = ("app/lists/%02d"):format((id - 1) // RIVALS % KEYS)
          updates[id] = { key = key }
          if id == last - UPDATES_PER_ROUND // 2 then site.nodes:kill(victim) end
          updates[id].reply = call("/append", { key = key, word = tostring(id) })
        end
      end
      local callers <const>, problem = {}, nil
      for i = 1, CALLERS do callers[i] = task.spawn(pcall, send_updates) end
      for _, caller in ipairs(callers) do
        local ok <const>, message <const> = caller:join()
        if not ok then problem = problem or message end
      end
      assert(not problem, problem)
      site.nodes:restart(victim)
    end

    it("applies each update once through leader failures, and gives each call its own response", function()
      local updates <const> = {}
      -- The victims go against the order of the endpoints, so a client is sometimes at the leader, and sometimes not.
      for round = 1, ROUNDS do run_round(updates, site.nodes.ids[-round % #site.nodes.ids + 1]) end

      local found <const> = { keys = 0, stored = 0, lost = 0, doubled = 0, wrong_responses = 0, workers = 0 }
      local values <const>, workers <const> = {}, {}
      local function count(what) found[what] = found[what] + 1 end
      for _, entry in ipairs(assert(site.client:scan { prefix = "app/lists/", limit = 2 * KEYS }).entries) do
        values[entry.key] = entry.value
        count "keys"
        for _ in entry.value:gmatch ";" do count "stored" end
      end
      for id, update in ipairs(updates) do
        local final <const>, reply <const>, word <const> = values[update.key] or "", update.reply, (" %d;"):format(id)
        local _, times <const> = final:gsub(word, "")
        if times == 0 then count "lost" end
        if times > 1 then count "doubled" end
        -- A value begins with its key and only grows, so each version is a prefix of all later versions.
        local written <const>, read <const> = reply.written, tostring(reply.read)
        local is_own <const> = written:find("^" .. update.key .. ".*" .. word .. "$")
        local is_in_order <const> = starts_with(read, written) and starts_with(final, read)
        if not (is_own and is_in_order) then count "wrong_responses" end
        if not workers[reply.worker] then count "workers" end
        workers[reply.worker] = true
      end
      assert.same({
        keys = KEYS, stored = ROUNDS * UPDATES_PER_ROUND, lost = 0, doubled = 0, wrong_responses = 0, workers = WORKERS,
      }, found)
    end)

    it("keeps a lock for longer than its TTL, and then releases it", function()
      local arguments <const> = { name = "app/lock", ttl = LOCK_TTL_S, until_file = "go" }
      local holder <const> = task.spawn(pcall, call, "/hold", arguments)
      local token <const> = site:await("the lock", function() return site.client:get("app/lock").created end)
      assert(site.client:put("app/timer", "", { ttl_ms = 2 * LOCK_TTL_S * 1000 }).ok)
      site:await("the expiry of a key with twice the TTL", function() return not site:entry "app/timer" end)
      local later <const> = site.client:get("app/lock").created
      site.home:write("go", "")
      local _, reply <const> = assert(holder:join())
      assert.equal(token, later)
      assert.same({ token = token, is_held = true }, reply)
      assert.is_nil(site:entry "app/lock")
    end)
  end)
end
