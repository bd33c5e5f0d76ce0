-- Tests which tokens a creation drops when the list of tokens is full. audit_spec.lua tests the log lines.
local client = require "kvserver.client"
local clock = require "native.clock"
local http = require "spec.support.http"
local virtual_time = require "spec.support.virtual_time"

local SECOND_MS <const>, HOUR_MS <const> = 1000, 3600 * 1000
local TOKENS_MAX <const> = 1000
local LIST_BYTES <const>, TOKEN_BYTES <const>, GRANT_BYTES <const> = 1 << 20, 53, 3 -- without ids and prefixes

virtual_time.use()

describe("a full list of tokens", function()
  local node, console
  before_each(function()
    node = http.node { tokens = true, max_key_bytes = 65535 }
    console = client.connect(node:url(), { token = node.server:console_secret() })
  end)
  after_each(function()
    console:close()
    node:__close()
  end)

  -- Creates a token that takes this share of the bytes of the list.
  local function create(id, sixteenths, expires_in_ms)
    local grants <const> = {}
    for i = 1, sixteenths do
      local bytes <const> = LIST_BYTES // 16 - GRANT_BYTES - (i == 1 and TOKEN_BYTES + #id or 0)
      grants[string.char(64 + i):rep(bytes)] = "r"
    end
    return console:create_token { id = id, grants = grants, admin = true, expires_in_ms = expires_in_ms }
  end

  local function pass(ms)
    console:close() -- the node would close the idle connection
    clock.advance(ms)
  end

  local function ids()
    local list <const> = {}
    for i, token in ipairs(console:tokens().tokens) do list[i] = token.id end
    return table.concat(list, " ")
  end

  it("drops the longest expired tokens, until the new one fits", function()
    assert(create("a", 1, 3 * SECOND_MS).ok and create("b", 1, SECOND_MS).ok and create("c", 1, 2 * SECOND_MS).ok)
    assert(create("d", 1, 4 * SECOND_MS).ok and create("forever", 11).ok)
    pass(5 * SECOND_MS)
    assert.is_true(create("fits", 1).ok)
    assert.equal("a b c d fits forever", ids())
    assert.is_true(create("new", 2).ok)
    assert.equal("a d fits forever new", ids())
    assert.is_true(create("one", 1).ok)
    assert.equal("d fits forever new one", ids())
  end)

  it("drops nothing for a creation that fails anyway, or for a rotation #long", function()
    assert(create("expired", 1, SECOND_MS).ok and create("later", 1, HOUR_MS).ok and create("forever", 14).ok)
    pass(2 * SECOND_MS)
    assert.equal("too_large", create("new", 2, 0).err_code)
    assert.equal("id_used", create("expired", 1).err_code)
    assert.equal("bad_request", console:create_token({ id = "new" }).err_code)
    assert.equal("too_large", console:rotate_token("forever").err_code)
    assert.equal("expired forever later", ids())
  end)

  it("keeps a token until its last secret has expired #long", function()
    assert(create("old", 1).ok and console:rotate_token("old", { expires_in_ms = SECOND_MS }).ok)
    assert(create("renewed", 1, SECOND_MS).ok and console:rotate_token("renewed", { expires_in_ms = 3 * HOUR_MS }).ok)
    assert(create("forever", 13).ok)
    pass(2 * SECOND_MS)
    assert.equal("too_large", create("new", 1).err_code)
    pass(HOUR_MS)
    assert.is_true(create("new", 1).ok)
    assert.equal("forever new renewed", ids())
  end)

  it("drops one token for a new one at the limit of their number #long", function()
    for i = 1, TOKENS_MAX do assert(create("t" .. i, 0, i == 500 and HOUR_MS // 2 or HOUR_MS).ok) end
    assert.equal("too_large", create("new", 0).err_code)
    pass(2 * HOUR_MS)
    assert.is_true(create("new", 0).ok)
    assert.equal(TOKENS_MAX, #console:tokens().tokens)
    assert.equal("not_found", console:rotate_token("t500").err_code)
  end)
end)
