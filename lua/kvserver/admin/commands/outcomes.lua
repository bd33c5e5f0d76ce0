--- The admin commands that show the stored results of writes (see kvserver.admin.commands).
local common = require "kvserver.admin.commands.common"
local json = require "kvserver.json"
local signature = require "kvserver.base.signature"

local expect <const> = common.expect
local optional <const> = signature.optional
local ID <const> = common.ID

local PAGE <const> = 1000 -- the records of one response on the admin socket

return {
  {
    name = "ops.get",
    takes = { ID },
    summary = "Shows the result of an asynchronous write",
    help = "ready: whether the result is known. The command sends GET /ops/{id}.",
    returns = "a record; nil if the id is unknown or expired",
    example = "ops.get('n1-6f1d0c2b9a3e4857-1')",
    in_console = function(node, id)
      local reply <const>, kind, text = node:http():operation(id)
      if reply and reply.err_code == "not_found" then return nil end
      expect(reply, kind, text)
      return { op_id = reply.op_id, ready = reply.ready, result = reply.result }
    end,
    kvctl = {
      help = "ready: whether the result is known. The exit code is 0 whatever the state of the write is, and 1 if the "
        .. "id is unknown or expired.",
    },
  },
  {
    name = "sessions",
    takes = { optional("prefix", "word"), signature.options { after = "string", token = "count" } },
    summary = "Lists the last write of each client, which the cluster stores so that a retry is not applied twice",
    help = "The list is sorted by client_id. reply: the result of the write with the sequence number last_seq. A retry "
      .. "of this write gets the same result. after and token: begin behind the record with this client_id and token. "
      .. "Beyond 1000 records, the list is read in pages, each at its own moment. For Consul sessions, see "
      .. "consul.sessions.",
    returns = "a list of records",
    example = "sessions()",
    columns = { "client_id", "last_seq", "last_index", "reply", "deleted" },
    on_node = function(context, prefix, start)
      start = start or {}
      local clients <const> = context.node:clients(prefix, PAGE, start.after, start.token)
      for _, one in ipairs(clients) do one.last_seq = tostring(one.last_seq) end
      return json.array(clients)
    end,
    in_console = function(node, prefix, start)
      local all <const> = {}
      while true do
        local page <const> = expect(node:call("sessions", prefix, start))
        table.move(page, 1, #page, #all + 1, all)
        if #page < PAGE then return all end
        prefix, start = prefix or "", { after = page[#page].client_id, token = page[#page].token }
      end
    end,
    is_brief = function() return true end,
    no_http = "no route lists the clients",
  },
}
