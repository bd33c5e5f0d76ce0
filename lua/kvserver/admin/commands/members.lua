--- The admin commands that list and change the members of a cluster (see kvserver.admin.commands).
local common = require "kvserver.admin.commands.common"
local signature = require "kvserver.base.signature"

local expect <const> = common.expect
local required <const>, with <const> = signature.required, signature.options
local ID <const> = common.ID

local MEMBER_CHANGE <const> = { role = { choices = { "voter", "reader" } }, dry_run = "boolean" }
local MEMBER_COLUMNS <const> = {
  "id", "address", "role", "number", "version", "match_index", "last_contact_ms", "reachable", "note",
}
local DRY_RUN <const> = "With dry_run, the command only shows the members after the change."

-- The help of kvctl.
local WITH_DRY_RUN <const> = "With --dry-run, the command only shows the members after the change."
local FLAGS <const> = {
  address = "The new address of the member", dry_run = "Show the result, but change nothing",
  role = "The role of the member: voter or reader",
}

-- Returns the list of members that would result from a change, and the number of voters in this list. The list is
-- sorted by id. Learners are counted too, because they will become voters.
local function preview(members, id, change)
  local after <const>, voters, found = {}, 0, false
  for _, member in ipairs(members) do
    if member.id == id then found = true end
    if member.id ~= id or change then
      local role <const> = member.id == id and change.role or member.role
      local address <const> = member.id == id and change.address or member.address
      after[#after + 1] = { id = member.id, address = address, role = role }
    end
  end
  if not found and change then
    after[#after + 1] = { id = id, address = change.address, role = change.role or "voter" }
  end
  table.sort(after, function(a, b) return a.id < b.id end)
  for _, member in ipairs(after) do
    if member.role ~= "reader" then voters = voters + 1 end
  end
  return after, voters
end

-- Calls `request` to change the cluster membership, and returns the new list of members. With `dry_run`, changes
-- nothing and returns the list that would result. `change` is nil if the member is to be removed.
local function change_members(node, id, change, dry_run, request)
  local members <const> = expect(node:http():cluster()).members
  if not dry_run then
    expect(request(node:http()))
    return expect(node:http():cluster()).members
  end
  local after <const>, voters = preview(members, id, change)
  local majority <const> = voters // 2 + 1
  for _, member in ipairs(after) do
    member.note = ("the cluster needs at least %d of %d voters to be running"):format(majority, voters)
  end
  return after
end

return {
  {
    name = "cluster",
    takes = {},
    summary = "Lists the members of the cluster",
    help = "role: voters elect the leader and acknowledge writes. A learner becomes a voter when it has caught up. A "
      .. "reader never votes. number: the number that identifies the data directory of the member.",
    returns = "a list of records",
    example = "cluster()",
    columns = MEMBER_COLUMNS,
    in_console = function(node)
      return expect(node:http():cluster()).members
    end,
    kvctl = { name = "member ls", aliases = { "member list" } },
  },
  {
    name = "cluster.add", writes = true,
    takes = { ID, required("address", "endpoint"), with(MEMBER_CHANGE) },
    summary = "Adds a member",
    help = "Start the new node with --join before you call this command. Unless it is a reader, the node becomes a "
      .. "voter when it has caught up. " .. DRY_RUN,
    returns = "the members after the change",
    example = "cluster.add('n4', '10.0.0.4:7000', { dry_run = true })",
    columns = MEMBER_COLUMNS,
    in_console = function(node, id, address, options)
      options = options or {}
      local member <const> = { id = id, address = address, role = options.role }
      return change_members(node, id, member, options.dry_run, function(http) return http:add_member(member) end)
    end,
    kvctl = { name = "member add", options = FLAGS, help = "Start the new node with --join first. " .. WITH_DRY_RUN },
  },
  {
    name = "cluster.set", writes = true, completes = "node",
    takes = { ID, with(MEMBER_CHANGE, { address = "endpoint" }) },
    summary = "Changes the address or the role of a member",
    help = "role: 'voter' or 'reader'. " .. DRY_RUN,
    returns = "the members after the change",
    example = "cluster.set('n2', { role = 'reader', dry_run = true })",
    columns = MEMBER_COLUMNS,
    in_console = function(node, id, options)
      options = options or {}
      local change <const> = { address = options.address, role = options.role }
      return change_members(node, id, change, options.dry_run, function(http) return http:update_member(id, change) end)
    end,
    kvctl = { name = "member set", options = FLAGS, help = WITH_DRY_RUN },
  },
  {
    name = "cluster.remove", writes = true, completes = "node",
    takes = { ID, with { dry_run = "boolean" } },
    summary = "Removes a member",
    help = "The leader refuses the change if it cannot reach a majority of the remaining voters. " .. DRY_RUN,
    returns = "the members after the change",
    example = "cluster.remove('n2', { dry_run = true })",
    columns = MEMBER_COLUMNS,
    in_console = function(node, id, options)
      return change_members(node, id, nil, options and options.dry_run,
        function(http) return http:remove_member(id) end)
    end,
    kvctl = {
      name = "member rm", aliases = { "member remove" }, options = FLAGS,
      help = "The leader refuses the change if it cannot reach a majority of the remaining voters. " .. WITH_DRY_RUN,
    },
  },
}
