-- Checks that the reference of the scenario language is complete, and names only functions that exist.
local directory = require "spec.support.directory"
local kv = require "kvserver.scenario"
local reference = require "spec.manual.reference.scenario_verbs"

-- Returns a table that maps the prefix of a verb, such as "c.net" in c.net:heal, to the object that has the verb.
local function owners(c)
  local fault <const> = c:fault { kind = "503" }
  local all <const> = {
    kv = kv, check = require "kvserver.check", observer = require "kvserver.observer", c = c, n = c:node(1),
    ["c.net"] = c.net, ["n.disk"] = c:node(1).disk, ["n.clock"] = c:node(1).clock, client = c:client(), load = c:load(),
    w = c:worker("w", function() end), nemesis = c:nemesis {}, program = c:program { "true" }, fault = fault,
  }
  c.doubts = {} -- these objects stay idle on purpose
  return all
end

describe(reference.PATH, function()
  it("matches the output of `make reference`", function()
    local text <const> = directory.read_file(reference.PATH)
    assert(text == reference.text(), reference.PATH .. " is not up to date: run make reference")
  end)

  it("names functions that exist, each with its own comment", function()
    local c <close> = kv.cluster { nodes = 1, seed = 1 }
    local own <const> = owners(c)
    local verbs <const> = reference.verbs()
    assert.is_true(#verbs > 80)
    for _, verb in ipairs(verbs) do
      local owner <const> = own[verb.owner] or error(("%s: unknown object %s"):format(verb.text, verb.owner))
      assert(type(owner[verb.name]) == "function", verb.text .. ": this function does not exist")
      local made_elsewhere <const> = verb.code_name == "new" or verb.code_name == "start" or verb.code_name == "calm"
      assert(verb.code_name == verb.name or made_elsewhere,
        ("%s: this comment is above the function %s"):format(verb.text, verb.code_name))
    end
  end)

  it("lists each verb once, with a description", function()
    local seen = {}
    for _, verb in ipairs(reference.verbs()) do
      local name <const> = verb.owner .. "." .. verb.name
      assert.is_nil(seen[name], name)
      assert.matches("^.+[.:]", verb.comment, verb.text)
      seen[name] = true
    end
  end)

  it("lists all functions of kv, check and observer, and all public methods of the scenario objects", function()
    local c <close> = kv.cluster { nodes = 1, seed = 1 }
    -- These functions are internal, so they need no @verb.
    local named = {
      ["kv.finish"] = true, ["c.await"] = true, ["c.log_leader"] = true, ["c.count"] = true, ["client.changes"] = true,
      ["c.at_end"] = true, ["c.run_last_steps"] = true, ["c.on_destroy"] = true, ["c.discard"] = true,
      ["c.net.mute"] = true, ["client.leave_node"] = true, ["c.set_slack"] = true, ["c.add_doubt"] = true,
      ["c.member_nodes"] = true, ["c.check_deaths"] = true, ["n.check_alive"] = true, ["n.check_crash"] = true,
      ["c.expect_effect"] = true, ["c.log_deaths"] = true, ["c.net.temporarily"] = true,
      ["c.net.note_cut"] = true, ["c.expect_sync"] = true, ["c.log_once"] = true, ["c.working_leader"] = true,
      ["c.net.expect_messages"] = true, ["c.net.has_contact"] = true, ["c.known_leader"] = true,
    }
    for _, verb in ipairs(reference.verbs()) do named[verb.owner .. "." .. verb.name] = true end
    for name, owner in pairs(owners(c)) do
      local class <const> = getmetatable(owner) and getmetatable(owner).__index or owner
      for verb, f in pairs(type(class) == "table" and class or {}) do
        local is_verb <const> = type(f) == "function" and not verb:find "^__"
        assert(not is_verb or named[name .. "." .. verb], ("%s.%s has no @verb"):format(name, verb))
      end
    end
  end)
end)
