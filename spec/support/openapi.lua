--- Reads the OpenAPI document of a node, makes requests from it, and validates responses against it.
--
--     local api = openapi.load(node)
--     for _, operation in ipairs(api.operations) do api:check(operation, node:ask(...)) end
local json = require "kvserver.json"

local M = {}

local Api = {}
Api.__index = Api

-- The headers of HTTP itself, which OpenAPI does not describe.
local FRAMING <const> = { ["content-type"] = true, ["content-length"] = true, ["transfer-encoding"] = true,
  connection = true }

--- Fetches the document.
-- @tparam table node from spec.support.http
-- @treturn table `document`; `operations`: a sorted list that is also indexed by `name` ("PUT /kv/{key}"). An operation
-- has the fields of the document, and `name`, `method`, `path` and `body` (the schema of its JSON body, if any)
function M.load(node)
  local document <const>, operations = assert(json.decode(node:ask("GET /openapi.json").body)), {}
  for path, methods in pairs(document.paths) do
    for method, operation in pairs(methods) do
      operation.method, operation.path, operation.name = method:upper(), path, method:upper() .. " " .. path
      operation.body = operation.requestBody and operation.requestBody.content["application/json"].schema
      operations[#operations + 1], operations[operation.name] = operation, operation
    end
  end
  table.sort(operations, function(a, b) return a.name < b.name end)
  return setmetatable({ document = document, operations = operations }, Api)
end

--- Follows a `$ref`. Returns any other object unchanged.
-- @tparam table object
-- @treturn table
function Api:resolve(object)
  if not object["$ref"] then return object end
  local kind <const>, name = object["$ref"]:match "^#/components/(%a+)/(.+)$"
  return (assert(self.document.components[kind][name], object["$ref"]))
end

local function has_type(value, name)
  if value == json.null then return name == "null" end
  if name == "integer" then return math.type(value) == "integer" end
  if name == "array" then return type(value) == "table" and (#value > 0 or next(value) == nil) end
  if name == "object" then return type(value) == "table" and #value == 0 end
  return type(value) == name
end

local function any(list, test)
  for _, item in ipairs(list) do
    if test(item) then return true end
  end
  return false
end

--- Raises an error unless a value matches a schema. A field that the schema does not describe is an error, too.
-- @tparam table schema
-- @param value decoded JSON
-- @tparam string where the name of the value in the message
function Api:validate(schema, value, where)
  schema = self:resolve(schema.anyOf and schema.anyOf[value == json.null and 2 or 1] or schema) -- an object, or null
  local types <const> = type(schema.type) == "table" and schema.type or { schema.type }
  assert(any(types, function(name) return has_type(value, name) end), where .. ": expected " .. types[1])
  assert(not schema.enum or any(schema.enum, function(item) return item == value end), where .. ": not in the enum")
  if type(value) ~= "table" then return end
  for _, name in ipairs(schema.required or {}) do assert(value[name] ~= nil, ("%s: lacks %s"):format(where, name)) end
  for name, item in pairs(value) do
    local inner <const> = schema.items or schema.additionalProperties or schema.properties[name]
    self:validate(assert(inner, ("%s: %s is not described"):format(where, name)), item, where .. "." .. name)
  end
end

--- Raises an error unless the operation describes the status, all headers, the media type and the body of a response.
-- @tparam table operation
-- @tparam table response from spec.support.http
function Api:check(operation, response)
  local where <const> = ("%s -> %d"):format(operation.name, response.status)
  local described <const> = self:resolve(assert(operation.responses[tostring(response.status)], where))
  local headers <const> = {}
  for name, header in pairs(described.headers) do headers[name:lower()] = self:resolve(header) end
  for name in pairs(response.headers) do assert(FRAMING[name] or headers[name], where .. ": the header " .. name) end
  if response.body == "" then return end
  local media <const> = response.headers["content-type"]:match "^[^;]+"
  local schema <const> = assert(described.content[media], where .. ": " .. media).schema
  if media == "application/json" and operation.path ~= "/openapi.json" then
    self:validate(schema, assert(json.decode(response.body)), where)
  end
end

return M
