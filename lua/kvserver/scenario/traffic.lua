--- Records the HTTP requests of programs as operations of the history (kvserver.scenario.history).
local json = require "kvserver.json"

local M = {}

local Recorder, Entry = {}, {}
Recorder.__index, Entry.__index = Recorder, Entry

local KINDS <const> = { GET = "get", PUT = "put", DELETE = "delete" }

function M.new(cluster)
  return setmetatable({ cluster = cluster }, Recorder)
end

function Recorder:begin(request)
  local path <const> = request.target:match "^[^?]*"
  local key <const> = KINDS[request.method] and request.target:match "^/kv/([^?%%]+)$"
  local body <const> = json.decode(request.body or "")
  local attempt <const> = { node = request.node, at = self.cluster.world:now(), number = request.number }
  local op <const> = self.cluster.history:begin {
    client = request.client, number = request.number, request = request.method .. " " .. path, attempts = { attempt },
    kind = key and KINDS[request.method] or "request", key = key, value = type(body) == "table" and body.value or nil,
  }
  local meaning <const> = {
    writes = request.method ~= "GET", stale = false, keys = { key }, overwrites = key and request.method ~= "GET",
    has_seq = false, waits = path == "/watch", consul = path:find "^/v1/" ~= nil,
  }
  return setmetatable({ cluster = self.cluster, operations = { op }, meaning = meaning, attempt = attempt }, Entry)
end

function Entry:finish(response, fault)
  local op <const>, status <const> = self.operations[1], response.status
  op.response = tostring(status or response)
  self.attempt.response, self.attempt.fault = op.response, fault
  if response ~= "closed" and status ~= 504 then
    local body <const> = json.decode(response.body or "")
    op.outcome = (status == 200 or status == 404) and "ok" or "fail"
    op.returned, op.node = self.cluster.world:now(), self.attempt.node
    if type(body) == "table" then op.saw = body.value or body.deleted == 1 or nil end
  end
  self.cluster.history:note(op)
end

return M
