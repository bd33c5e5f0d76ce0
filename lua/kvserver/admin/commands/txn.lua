--- The admin command for transactions (see kvserver.admin.commands).
local arguments = require "kvserver.base.arguments"
local calls = require "kvserver.client.call"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local EXIT = require "kvserver.base.exit_codes"
local json = require "kvserver.json"
local signature = require "kvserver.base.signature"
local signatures = require "kvserver.client.signatures"
local texts = require "kvserver.base.texts"

local expect <const>, optional <const> = common.expect, signature.optional

local RESPONSE <const> = { columns = { "succeeded", "index", "condition", "modified", "results" } }
local RESULT <const> = { columns = { "op", "key", "value", "modified", "deleted" } }
local OPERATIONS <const> = { "put", "add", "delete", "get" }
local NO_RESULTS <const> = "an earlier attempt has applied the transaction, but its results are not available; do not "
  .. "repeat it"

-- Returns the kind of a list whose items have the fields of `kind`, with any values.
local function with_any_values(kind)
  local fields <const> = {}
  for name in pairs(kind.items.fields) do fields[name] = "any" end
  return { items = { fields = fields } }
end

-- The node checks the values.
local BRANCH <const> = with_any_values(signatures.THEN)
local BODY <const> = { fields = {
  ["if"] = with_any_values(signatures.IF), ["then"] = BRANCH, ["else"] = BRANCH, client_id = "string", seq = "number",
} }

-- In the HTTP API, a field that is null counts as absent.
local function remove_nulls(value)
  for name, field in pairs(value) do
    if field == json.null and type(name) == "string" then value[name] = nil end
    if type(field) == "table" then remove_nulls(field) end
  end
end

local function decode(name, text)
  if not texts.is_text(text) then error(name .. ": not UTF-8 text", 0) end
  local txn <const>, why = json.decode(text)
  if type(txn) ~= "table" or not text:find "^%s*{" then
    error(("%s: expected a JSON object with if, then and else%s"):format(name, why and ": " .. why or ""), 0)
  end
  remove_nulls(txn)
  local problem <const> = signature.problem({ signature.required(name, BODY) }, txn)
  if problem then error(("%s: %s"):format(name, problem), 0) end
  if (txn.client_id or txn.seq) and ((txn.client_id or "") == "" or (txn.seq or 0) < 1) then
    error(name .. ": a safe retry needs both a client_id and a seq from 1; without them, kvctl chooses its own", 0)
  end
  return txn
end

local function writes(txn)
  for _, branch in ipairs { "then", "else" } do
    for _, operation in ipairs(txn[branch] or {}) do
      if not operation.get then return true end
    end
  end
  return false
end

-- Sends the text itself, because a decoded copy would lose the digits of large numbers, and fields that occur twice.
-- A transaction that only reads gets no seq, so a retry has results, too.
local function send(http, txn, text)
  local options <const>, is_read <const> = { text = text }, not writes(txn)
  local sender <const> = { client_id = txn.client_id, seq = txn.seq }
  if not sender.client_id and not is_read then
    http.seq = http.seq + 1
    sender.client_id, sender.seq = http.client_id, http.seq
    options.headers = { ["X-Client-Id"] = sender.client_id, ["X-Seq"] = tostring(sender.seq) }
  end
  local reply <const>, kind, why = calls.send(http, "POST", "/txn?mode=sync", sender, options,
    { effect = is_read and "read" or nil })
  if reply and reply.replay == "older" then
    errors.raise("seq_used", "the cluster has already seen a higher seq from this client_id")
  end
  return reply and reply.err_code == "condition_failed" and reply or expect(reply, kind, why)
end

-- Returns one record per executed operation, for a table.
local function rows_of(operations, results)
  for i, result in ipairs(json.restore_bytes(results)) do
    for _, op in ipairs(OPERATIONS) do
      if operations[i] and operations[i][op] then result.op, result.key = op, operations[i][op] end
    end
  end
  return setmetatable(results, RESULT)
end

-- Returns whether a retry has found the transaction applied, and the values that it has read are no longer known.
local function has_lost_values(txn, reply)
  if reply.results ~= json.null then return false end
  for _, operation in ipairs(txn[reply.succeeded and "then" or "else"] or {}) do
    if operation.get or operation.add then return true end
  end
  return false
end

local function run(shell, call)
  local path <const> = call.values[1]
  local text <const> = common.read_input(path):gsub("^\u{feff}", "")
  local txn <const> = decode(path == "-" and "stdin" or path, text)
  local reply <const> = send(shell.node:http(), txn, text)
  local results <const> = type(reply.results) == "table" and json.array(reply.results) or nil
  shell.format = shell.format or "json"
  if shell.format == "json" then
    shell:print(shell:text(setmetatable({
      succeeded = reply.succeeded or false, index = reply.index, condition = reply.condition,
      modified = reply.condition and reply.modified, results = results or reply.results,
    }, RESPONSE)))
  elseif results and results[1] then
    shell:print(shell:text(rows_of(txn[reply.succeeded and "then" or "else"] or {}, results)))
  end
  if has_lost_values(txn, reply) then
    arguments.report_error("txn: " .. NO_RESULTS)
    return EXIT.NO_ANSWER -- a script would take 1 for a false condition
  end
  if reply.results == json.null then arguments.warn("txn: " .. NO_RESULTS) end
  if reply.succeeded then return nil end
  local failed <const> = reply.condition and (txn["if"] or {})[reply.condition + 1]
  arguments.warn(failed and ("txn: the condition %s is false"):format(texts.terminal(json.encode(failed)))
    or "txn: a condition is false, so the operations of else were executed")
  return EXIT.FAILED
end

return {
  {
    name = "kv.txn", writes = true,
    takes = {
      optional("conditions", signatures.IF), optional("operations", signatures.THEN),
      optional("otherwise", signatures.THEN),
    },
    summary = "Atomically writes and reads several keys if conditions are true",
    help = "otherwise: the operations to execute if a condition is false. A condition has a key and one of the fields "
      .. "exists, value, modified and created, as in POST /txn.",
    returns = "whether all conditions are true, and the results of the executed operations",
    example = "kv.txn({{key='a', exists=true}}, {{get='a'}, {delete='a'}, {put='b', value='1'}})",
    in_console = function(node, conditions, operations, otherwise)
      local txn <const> = { ["if"] = conditions, ["then"] = operations, ["else"] = otherwise }
      local reply <const>, kind, text = node:http():txn(txn, common.SYNC)
      if reply and reply.err_code == "condition_failed" then return false end
      expect(reply, kind, text)
      if has_lost_values(txn, reply) then error(NO_RESULTS, 0) end
      return reply.succeeded, reply.results
    end,
    kvctl = {
      words = "FILE|-", parameters = { signature.required("file", "string") }, reads_stdin = true, run = run,
      summary = "Executes the transaction in a file",
      help = "The file has the body of POST /txn: a JSON object with the lists if, then and else. With -, it comes "
        .. "from standard input. The command prints the response as JSON, or with -o table or csv one row per "
        .. "operation. The exit code is 1 if a condition is false. A retry never applies the transaction twice.",
    },
  },
}
