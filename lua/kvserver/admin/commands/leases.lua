--- The admin commands for leases (see kvserver.admin.commands).
local common = require "kvserver.admin.commands.common"
local listing = require "kvserver.admin.commands.listing"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"

local expect <const> = common.expect
local required <const> = signature.required
local LINEARIZABLE <const>, SYNC <const> = common.LINEARIZABLE, common.SYNC

local LEASE <const> = required("lease", "count")
local PAGE_LEASES <const> = 1000
local LIST_COLUMNS <const> = { "lease", "ttl_ms", "expires_in_ms", "keys_count" }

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
    help = "keys: the first 100 keys of the lease. keys_count: the total number of its keys.",
    returns = "a record; nil if the lease does not exist",
    example = "lease.get(1)",
    columns = { "lease", "ttl_ms", "expires_in_ms", "keys_count", "keys" },
    in_console = function(node, lease)
      local reply <const>, kind, text = node:http():lease(lease, LINEARIZABLE)
      if reply and reply.err_code == "lease_not_found" then return nil end
      expect(reply, kind, text)
      return {
        lease = reply.lease, ttl_ms = reply.ttl_ms, expires_in_ms = reply.expires_in_ms, keys_count = reply.keys_count,
        keys = reply.keys,
      }
    end,
    cut = function(results, number)
      local lease <const> = results[1]
      return number, lease and lease.keys_count > #lease.keys
        and ("the list has only the first %d of %d keys"):format(#lease.keys, lease.keys_count)
    end,
  },
  {
    name = "lease.list",
    takes = { signature.options { after = "index" } },
    summary = "Lists the leases",
    help = "The list is sorted by number, and has only the leases that the token may use. Each key with a TTL has a "
      .. "lease of its own.",
    returns = "a list of at most 1000 records. If there are more leases, also the value for after= in the next call",
    example = "lease.list()",
    columns = LIST_COLUMNS,
    in_console = function(node, options)
      local reply <const>, kind, text = node:http():leases {
        after = options and options.after or nil, limit = PAGE_LEASES, read = LINEARIZABLE.read,
      }
      expect(reply, kind, text)
      if reply.next == "" then return reply.leases end
      return reply.leases, tonumber(reply.next)
    end,
    cut = function(results)
      return "", results[2] and ("the list is cut; continue with lease.list { after = %d }"):format(results[2])
    end,
    kvctl = {
      name = "lease ls", options = { after = false }, is_bulk = true,
      run = function(shell)
        listing.print(shell, { columns = LIST_COLUMNS }, listing.pages(shell, "lease.list", {}))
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
