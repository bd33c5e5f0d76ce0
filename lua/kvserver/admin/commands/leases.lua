--- The admin commands for leases (see kvserver.admin.commands).
local common = require "kvserver.admin.commands.common"
local listing = require "kvserver.admin.commands.listing"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"

local expect <const> = common.expect
local required <const> = signature.required
local LINEARIZABLE <const>, SYNC <const> = common.LINEARIZABLE, common.SYNC

local LEASE <const> = required("lease", "count")
local PAGE <const> = 1000
local LIST_COLUMNS <const> = { "lease", "ttl_ms", "expires_in_ms", "keys_count" }

-- Returns an iterator over the pages of leases whose numbers are greater than `after`.
local function pages(node, after)
  return function()
    if after == "" then return nil end
    local reply <const> = expect(node:http():leases { after = after, limit = PAGE, read = LINEARIZABLE.read })
    after = reply.next
    return reply.leases
  end
end

return {
  {
    name = "lease.grant", writes = true,
    takes = { required("ttl", "duration") },
    summary = "Creates a lease",
    help = "kv.put(key, value, {lease=}) adds keys to the lease. These keys are deleted when the lease ends.",
    returns = "a record with the number of the lease and its TTL",
    example = "lease.grant('1m')",
    columns = { "lease", "ttl_ms" },
    in_console = function(node, ttl)
      local reply <const> = expect(node:http():grant_lease(math.ceil(texts.ms(ttl)), SYNC))
      return { lease = reply.lease, ttl_ms = reply.ttl_ms }
    end,
    kvctl = { brief = "lease", help = "The command prints the number of the lease, for put --lease." },
  },
  {
    name = "lease.get",
    takes = { LEASE },
    summary = "Shows a lease",
    help = "keys_count is the number of its keys. Beyond 1000 keys, the list is read in pages, each at its own moment.",
    returns = "a record; nil if the lease does not exist",
    example = "lease.get(1)",
    columns = { "lease", "ttl_ms", "expires_in_ms", "keys_count", "keys" },
    in_console = function(node, lease)
      local found, after = nil, nil
      repeat
        local options <const> = { after = after, limit = PAGE, read = LINEARIZABLE.read }
        local reply <const>, kind, text = node:http():lease(lease, options)
        if reply and reply.err_code == "lease_not_found" then return nil end
        expect(reply, kind, text)
        if found then table.move(reply.keys, 1, #reply.keys, #found.keys + 1, found.keys) end
        found, after = found or reply, reply.next
      until after == ""
      return {
        lease = found.lease, ttl_ms = found.ttl_ms, expires_in_ms = found.expires_in_ms, keys_count = #found.keys,
        keys = found.keys,
      }
    end,
  },
  {
    name = "lease.list",
    takes = { signature.options { after = "index" } },
    summary = "Lists the leases",
    help = "The list is sorted by number, and has only the leases that the token may use. Each key with a TTL has a "
      .. "lease of its own.",
    returns = "a list of records",
    example = "lease.list()",
    columns = LIST_COLUMNS,
    in_console = function(node, options)
      local next_page <const> = pages(node, options and options.after or nil)
      local all <const> = next_page()
      for page in next_page do table.move(page, 1, #page, #all + 1, all) end
      return all
    end,
    kvctl = {
      name = "lease ls", options = { after = false }, is_bulk = true,
      run = function(shell)
        listing.print(shell, { columns = LIST_COLUMNS }, pages(shell.node))
      end,
    },
  },
  {
    name = "lease.renew", writes = true,
    takes = { LEASE },
    summary = "Renews a lease for its whole TTL",
    help = "The command fails if the lease has already ended.",
    returns = "a record with the number of the lease and its TTL",
    example = "lease.renew(lease.grant('1m').lease)",
    columns = { "lease", "ttl_ms" },
    in_console = function(node, lease)
      local reply <const> = expect(node:http():renew_lease(lease, SYNC))
      return { lease = reply.lease, ttl_ms = reply.ttl_ms }
    end,
  },
  {
    name = "lease.release", writes = true,
    takes = { LEASE },
    summary = "Ends a lease and deletes its keys",
    help = "",
    returns = "a record with the number of deleted keys",
    example = "lease.release(lease.grant('1m').lease)",
    columns = { "deleted" },
    in_console = function(node, lease)
      return { deleted = expect(node:http():release_lease(lease, SYNC)).deleted }
    end,
  },
}
