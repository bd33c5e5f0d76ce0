--- The watches of a client of go_client.lua. They share one stream, and are created one after the other. If the stream
-- breaks, they resume on a new one. The scenario fails at any error that the Go client takes as final.
--
--     local watcher <const> = go_watchers.new(client)
--     local watch <const> = watcher:add({ key = "a" }, function(watch, response) print(#(response.events or {})) end)
--     watcher:cancel(watch)
local kv = require "kvserver.scenario"

local M = {}

local BACKOFF_FACTOR <const>, BACKOFF_MS_MAX <const> = 1.25, 100

local Watcher = {}
Watcher.__index = Watcher

local function create_next(self)
  local watch <const> = self.waiting[1]
  if not watch or not self.call then return end
  local ledger <const> = self.client.ledger
  self.given = watch.request.start_revision and ledger:applied_by(self.node) or ledger:given_by(self.node)
  self.call:send { create_request = watch.request }
end

local function remove(self, watch)
  watch.is_over = true
  for i, other in ipairs(self.watches) do
    if other == watch then return table.remove(self.watches, i) end
  end
end

local function on_created(self, op, response)
  local judge <const>, revision <const> = self.client.judge, response.header.revision
  local watch <const> = table.remove(self.waiting, 1)
  judge:require(watch, "answers", op, "a watch is created without a request")
  judge:saw("resumed watch", watch.part)
  watch.id = response.watch_id or 0
  watch.part = judge:created(op, watch.request, watch.request.start_revision or revision + 1)
  watch.request.start_revision = watch.request.start_revision or revision -- as in Go, which can repeat this revision
  self.by_id[watch.id] = watch
  if watch.is_over then self:cancel(watch) end
  create_next(self)
end

local function dispatch(self, op, response)
  local judge <const>, id <const> = self.client.judge, response.watch_id or 0
  self.client.ledger:check_header(op, self.node, response.header, response.created and self.given or 0)
  if response.created then on_created(self, op, response) end
  local watch <const> = self.by_id[id]
  judge:require(watch, "watch", op, "a response is for watch %d, which does not exist", id)
  if watch.is_over or response.created and not response.canceled then return end
  if response.canceled then
    judge:require(response.compact_revision, "ended watch", op, "the watch of %s is canceled: %s", watch.request.key,
      response.cancel_reason)
    watch.part.compact_revision, watch.part.ended_ms = response.compact_revision, kv.now()
    remove(self, watch)
  elseif response.events then
    judge:notified(watch.part, response.events)
    self.client.ledger:note_events(self.node, response.header.revision)
    watch.request.start_revision = watch.part.last_event + 1
  else
    judge:progressed(watch.part, response.header.revision)
    watch.request.start_revision = response.header.revision + 1
  end
  watch.on_response(watch, response)
end

local function run_stream(self)
  local client <const> = self.client
  local call <close>, node <const> = client:open "Watch"
  local op <const> = client:begin "Watch"
  op.node, self.call, self.node, self.by_id, self.waiting = node.id, call, node, {}, { table.unpack(self.watches) }
  create_next(self)
  repeat
    call.stream:wait(math.huge)
    local responses <const>, is_open <const> = call:read()
    for _, response in ipairs(responses) do dispatch(self, op, response) end
  until not is_open
  self.call = nil
  local resumes <const>, status <const> = client:resumes_after(call)
  client:finish(op, next(self.by_id) and "ok" or "fail", status)
  client.judge:require(resumes, "ended watch", op, "the Go client gives up %d watches after %s", #self.watches, status)
end

--- Starts the task that keeps a stream open.
-- @tparam table client see go_client.lua
-- @treturn table the watcher; `watches` lists those that have not ended
function M.new(client)
  local self <const> = setmetatable({ client = client, watches = {}, waiting = {} }, Watcher)
  kv.spawn(function()
    local backoff_ms = 1
    while true do
      run_stream(self)
      backoff_ms = math.min(backoff_ms * BACKOFF_FACTOR, BACKOFF_MS_MAX)
      client.c.world:sleep(backoff_ms)
    end
  end)
  return self
end

--- Adds a watch, without waiting.
-- @tparam table request a WatchCreateRequest. Its start_revision advances to the revision at which the watch resumes
-- @tparam function on_response gets the watch and each response after its creation; must not wait
-- @treturn table the watch. `part` has what it has got on its latest stream (see Judge:created); after a
-- compaction, also `compact_revision` and `ended_ms`
function Watcher:add(request, on_response)
  local watch <const> = { request = request, on_response = on_response }
  table.insert(self.watches, watch)
  table.insert(self.waiting, watch)
  if #self.waiting == 1 then create_next(self) end
  return watch
end

--- Ends a watch.
-- @tparam table watch
function Watcher:cancel(watch)
  remove(self, watch)
  if self.call and self.by_id[watch.id] == watch then self.call:send { cancel_request = { watch_id = watch.id } } end
end

return M
