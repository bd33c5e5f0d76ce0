--- The admin commands for access tokens (see kvserver.admin.commands).
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local signature = require "kvserver.base.signature"
local signatures = require "kvserver.client.signatures"
local values = require "kvserver.base.values"

local expect <const>, merged <const> = common.expect, common.merged
local with <const> = signature.options
local ID <const> = common.ID

local EXPIRES_FLAG <const> = "The secret becomes invalid after this number of milliseconds"

local function secret_of(reply, kind, text)
  expect(reply, kind, text)
  return { id = reply.id, secret = reply.secret }
end

-- A rotation does not extend the life of a token unless it is told to. Only the node's clock shows whether it is over.
local function rotate(node, id, what)
  if what and what.expires_in_ms then return secret_of(node:http():rotate_token(id, what)) end
  local advice <const> = ("a rotation with %s changes the expiry")
    :format(arguments.program == "kvctl" and "--expires-in-ms" or "expires_in_ms")
  for _, token in ipairs(expect(node:http():tokens()).tokens) do
    if token.id == id and token.expires_in_ms == 0 then
      error("the token has already expired, so it was not rotated; " .. advice, 0)
    end
  end
  local reply <const> = expect(node:http():rotate_token(id, what))
  if reply.expires_at_ms then
    arguments.warn(("the new secret keeps the token's expiry, and expires on %s; %s")
      :format(os.date("!%Y-%m-%d %H:%M UTC", reply.expires_at_ms // 1000), advice))
  end
  return secret_of(reply)
end

local function parse_grant(text)
  if text:find "=r$" or text:find "=r?w$" then return text end
  return nil, "PREFIX=r, PREFIX=w or PREFIX=rw"
end

local function check_grants(call)
  for _, grant in ipairs(call.given.grants or {}) do
    local prefix <const>, rights = grant.text:match "^(.*)=(.*)$"
    call.options.grants = call.options.grants or {}
    if call.options.grants[prefix] then return ("--grant: the prefix %s occurs twice"):format(values.quote(prefix)) end
    call.options.grants[prefix] = rights
  end
end

return {
  {
    name = "token.list",
    takes = {},
    summary = "Lists the access tokens",
    help = "A node started with --tokens refuses requests without a token.",
    returns = "a list of records, without secrets",
    example = "token.list()",
    columns = { "id", "grants", "admin", "expires_in_ms", "old_secret_expires_in_ms" },
    in_console = function(node)
      return expect(node:http():tokens()).tokens
    end,
    kvctl = { name = "token ls" },
  },
  {
    name = "token.create", writes = true,
    takes = { ID, with(signatures.TOKEN) },
    summary = "Creates an access token",
    help = "grants: a table that maps a prefix to the rights (r, w or rw) for all keys with this prefix. The prefix '' "
      .. "means all keys. admin=true: all rights, also for members, tokens and backups.",
    returns = "a record with the id and the secret of the token; the secret is shown only once",
    example = "token.create('app', { grants = { ['app/'] = 'rw', ['conf/'] = 'r' } })",
    columns = { "id", "secret" },
    in_console = function(node, id, what)
      return secret_of(node:http():create_token(merged({ id = id }, what)))
    end,
    kvctl = {
      brief = "secret", prints_secret = true, check = check_grants,
      help = "The command prints the secret of the token, which is shown only once.",
      options = {
        admin = "Give the token all rights, also for members, tokens and backups", expires_in_ms = EXPIRES_FLAG,
        grants = false, remove_others = "Remove all other tokens",
      },
      more_flags = { { flag = "--grant", key = "grants", argument = "PREFIX=RIGHTS", parse = parse_grant,
        repeatable = true, help = "Allow r, w or rw for all keys with this prefix. The option can be repeated" } },
    },
  },
  {
    name = "token.rotate", writes = true,
    takes = { ID, with { expires_in_ms = "integer" } },
    summary = "Creates a new secret for a token",
    help = "The old secret is valid for another hour.",
    returns = "a record with the id and the new secret",
    example = "token.rotate('app')",
    columns = { "id", "secret" },
    in_console = rotate,
    kvctl = { brief = "secret", prints_secret = true, options = { expires_in_ms = EXPIRES_FLAG } },
  },
  {
    name = "token.remove", writes = true,
    takes = { ID },
    summary = "Removes an access token",
    help = "Its secrets become invalid.",
    returns = "the remaining tokens; true if they cannot be read, as after the removal of the own token",
    example = "token.remove('app')",
    in_console = function(node, id)
      expect(node:http():remove_token(id))
      local left <const> = common.checked(node:http():tokens { retry_ms = 0 })
      return left and left.tokens or true
    end,
    kvctl = { name = "token rm", brief = "" },
  },
  {
    name = "token.reset", writes = true,
    takes = { ID },
    summary = "Creates an admin token, and removes all other tokens",
    help = "Use this command after the secret of an admin token has leaked. All old secrets become invalid at once.",
    returns = "a record with the id and the secret of the only remaining token",
    example = "token.reset('ops')",
    columns = { "id", "secret" },
    in_console = function(node, id)
      return secret_of(node:http():create_token { id = id, admin = true, remove_others = true })
    end,
    kvctl = { brief = "secret", prints_secret = true },
  },
}
