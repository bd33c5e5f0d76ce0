--- The admin commands for leases (see kvserver.admin.commands).
local common = require "kvserver.admin.commands.common"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"

local expect <const> = common.expect
local required <const> = signature.required
local LINEARIZABLE <const>, SYNC <const> = common.LINEARIZABLE, common.SYNC

local LEASE <const> = required("lease", "count")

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
