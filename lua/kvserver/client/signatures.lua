--- The signatures (kvserver.base.signature) of kvserver.client. The clients of scenarios and the console share parts of
-- them. The node checks the values that it gets, so their kinds here are lenient.
local locks = require "kvserver.lock"
local signature = require "kvserver.base.signature"
local watches = require "kvserver.watch"

local optional <const>, options <const>, required <const> = signature.optional, signature.options, signature.required

local M = {}

local VERSION <const> = { any_of = { "index", { choices = { "*" } } } }

--- Groups of options: name -> kind.
M.RETRIES = { timeout_ms = "number", timeout_ms_max = "number", retry_ms = "number" }
M.READ = { read = "string", min_index = "word" }
M.AT = { at = "index" }
M.RANGE = { prefix = "word", after = "word", before = "word", reverse = "boolean" }
M.CONDITIONS = { if_match = VERSION, if_none_match = VERSION }
M.EXPIRY = { ttl = "duration", ttl_ms = "integer", lease = "integer" }
M.ADD = { min = "integer", max = "integer", ttl = "duration", ttl_ms = "integer" }
M.TOKEN = { grants = "table", admin = "boolean", expires_in_ms = "integer", remove_others = "boolean" }

--- The kinds of the lists in a transaction, and of the entries of mput.
M.IF = { items = { needs = { "key" }, fields = {
  key = "string", value = "string", value_base64 = "string", exists = "boolean", modified = "integer",
  created = "integer",
} } }
M.THEN = { items = { fields = {
  put = "string", delete = "string", get = "string", value = "string", value_base64 = "string", ttl = "duration",
  ttl_ms = "integer", lease = "integer", add = "string", by = "integer", min = "integer", max = "integer",
} } }
M.TXN = { fields = { ["if"] = M.IF, ["then"] = M.THEN, ["else"] = M.THEN } }
M.ENTRIES = { items = {
  needs = { "key", "value" },
  fields = { key = "string", value = "string", ttl = "duration", ttl_ms = "integer", lease = "integer" },
} }

--- The options of client:http.
M.HTTP = options { headers = "table", body = "word", timeout_ms = "number", follow = "boolean", connection = "count" }

local CONNECT <const> = {
  client_id = { any_of = { "string", "boolean" } }, timeout_ms = "number", retry_ms = "number", max_body = "count",
  follow = "boolean", token = "string", ca = "string", cert = "string", key = "string", members = { values = "string" },
  user = "string", is_bounded = "boolean", insecure = "boolean",
}

--- The options of kvserver.client.connect, and those of c:connect in a scenario.
M.CONNECT, M.CONNECT_TO_CLUSTER = options(CONNECT, { clock = "table", open = "function" }), options(CONNECT)

local function request(...)
  return options(M.RETRIES, { headers = "table" }, ...)
end

local function write(...)
  return request({ client_id = "string", seq = "integer", mode = "string" }, ...)
end

local KEY <const>, VALUE <const> = required("key", "word"), required("value", "string")
local KEYS <const>, LEASE <const> = required("keys", { items = "string" }), required("lease", "index")
local ID <const> = required("id", "string")
local CHANGE <const> = request { dry_run = "boolean" }
local PAGE <const> = { after = "word", limit = "word" }

M.functions = {
  connect = {
    required("target", { any_of = { "string", { fields = { host = "string", port = "index" } } } }), M.CONNECT,
  },
}

M.methods = {
  http = { required("method", "string"), required("path", "string"), M.HTTP },
  leave_node = {},
  operation = { required("op_id", "string"), request() },
  get = { KEY, request(M.READ, M.AT, M.CONDITIONS) },
  put = { KEY, VALUE, write(M.CONDITIONS, M.EXPIRY) },
  delete = { KEY, write(M.CONDITIONS) },
  cas = { KEY, required("expected", "string"), VALUE, write() },
  add = { KEY, optional("by", "integer"), write(M.ADD) },
  update = { KEY, required("change", "function"), request() },
  mget = { KEYS, request(M.READ, M.AT) },
  mput = { required("entries", { any_of = { M.ENTRIES, { values = "string" } } }), write() },
  mdelete = { KEYS, write() },
  delete_prefix = { required("prefix", "word"), write { limit = "word", all = "boolean" } },
  txn = { required("txn", M.TXN), write() },
  scan = { request(M.READ, M.AT, M.RANGE, {
    limit = "word", keys_only = "any", remaining = "boolean", holders = "boolean",
  }) },
  changes = { required("options", options(watches.FIELDS, {
    wait_ms = "number", timeout_ms = "number", retry_ms = "number", headers = "table",
  }).kind) },
  watch = { required("what", { any_of = { "string", { fields = watches.FIELDS } } }) },
  lock = { required("name", "string"), locks.OPTIONS },
  grant_lease = { required("ttl_ms", "integer"), write() },
  renew_lease = { LEASE, write() },
  release_lease = { LEASE, write() },
  lease = { LEASE, request(M.READ, PAGE) },
  leases = { request(M.READ, PAGE) },
  add_member = { required("member", { fields = { id = "string", address = "string", role = "string" } }), CHANGE },
  update_member = { ID, required("change", { fields = { address = "string", role = "string" } }), CHANGE },
  remove_member = { ID, CHANGE },
  transfer_leadership = { ID, request() },
  create_token = { required("token", options(M.TOKEN, { id = "string" }).kind), request() },
  rotate_token = { ID, optional("change", { fields = { expires_in_ms = "integer" } }), request() },
  remove_token = { ID, request() },
  status = { request() },
  usage = { request(M.READ, { prefix = "word", limit = "word" }) },
  clients = { request() },
  cluster = { request() },
  create_snapshot = { request() },
  tokens = { request() },
  healthz = { request() },
  readyz = { request() },
}

return M
