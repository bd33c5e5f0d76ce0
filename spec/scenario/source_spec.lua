-- The verdicts that depend on the source code of a scenario must not depend on its layout.
local child = require "spec.support.child"
local expect = require("spec.support.verdicts").expect

local HEAD <const> = 'local kv = require "kvserver.scenario" return function(c)\n'
  .. 'c:wait_leader() local client = c:client { timeout = "200ms" }\n'

local function judges(verdict, text, before, after, codes)
  for _, code in ipairs(codes) do
    it(("gives %s to: %s"):format(verdict, (code:gsub("\n", " / "))), function()
      local file <close> = child.file(("%s%s\n%s\n%s\nend"):format(HEAD, before, code, after))
      expect(verdict, text, dofile(file.path))
    end)
  end
end

describe("a failed result that a response follows", function()
  local STOP <const>, START <const> = "c:stop()", 'c:start() c:client():get "k"'
  judges("undecided", "has not read its `ok`", STOP, START, {
    'if client:put("k", "v") then kv.mark "done" end',
    'while not client:put("k", "v") do end',
    'repeat local put = client:put("k", "v") until put',
    'local ok, err = client:put("k", "v") if not ok then error(err) end',
    'local ok <const>, err <const> = client:put("k", "v") if err then error(err) end',
    'local ok <const> = client:put("k", "v") local _ = { ok = 1 } if ok == false then error "no" end',
    'local _, err = client:put("k", "v") assert.is_nil(err)',
    'local n, ok = math.max(1, 2), client:put("k", "v") if not (ok) then error "no" end',
    'local err, ok do ok, err = client:put("k", "v") end if not ok then error(err) end',
    'local function put() return client:put("k", "v"), 1 end\nlocal ok, n = put()\nif not ok then error(n) end',
    'local function must(result) assert.truthy(result) end\nmust(client:put("k", "v"))',
  })
  judges("fail", "has asserted it", STOP, START, {
    'assert(\nclient:put("k", "v")\n)',
    'local put = client:put("k", "v")\nkv.sleep "1ms"\nassert(put)',
    'local function put(key) assert(client:put(key, "v")) end\nput "k"',
    'local function put(key) return client:put(key, "v") end\nassert(put "k")',
    'local function put(key)\nlocal result = client:put(key, "v")\nreturn result\nend\nassert(put "k")',
    'assert(client:add "k")',
    'local ok = assert\nok(client:put("k", "v"))',
  })
  judges("pass", nil, STOP, START, {
    'client:put("k", "v") assert(true)',
    'if c:node(1) then client:add "k" end',
    'local _, ok = client:put("k", "v"), true if not ok then error "no" end',
    'local ok, err = client:put("k", "v")\nok, err = true, nil if not ok then error(err) end',
    'local ok = true do local ok, err = client:put("k", "v") end if not ok then error "no" end',
    'local ok, err = pcall(client.put, client, "k", "v") if not ok then error(err) end',
    'local function timed() return client:put("k", "v"), 1 end\nlocal _, ms = timed()\nif ms > 1 then error() end',
    'local last for _ = 1, 2 do last = client:put("k", "v") end assert(last and not last.ok)',
    'local done local put = kv.spawn(function() done = client:put("k", "v") end)\nassert.is_nil(done) put:join()',
    'local put = client:put("k", "v")\nput = true\nassert(put)',
    'kv.spawn(function() kv.sleep "1s" c:start() c:client():put("k", "v") end)\n'
      .. 'while client:get("k").value ~= "v" do end\nc:stop()',
    'kv.spawn(function() kv.sleep "1s" c:start() c:client():put("k", "v") end)\n'
      .. 'local function value() return client:get("k").value end\nrepeat kv.sleep "1ms" until value()\nc:stop()',
  })
  judges("undecided", "has read its `value`", STOP, START, {
    'while client:get("k").value ~= nil do end',
    'for _, key in ipairs { "j", "k" } do assert.is_nil(c:client():get(key).value) c:start() end',
  })
end)

describe("a refusal", function()
  judges("pass", nil, "", "", {
    'client:cas("k", "0", "1")',
    'assert.is_nil(assert(client:get "k").value)',
    'assert(client:put("j", "v")) client:get "k"',
    'local read = client:get "k"\nassert(read and not read.ok)',
    'if c:node(1):http("GET", "/none") then kv.mark "n1 responds" end',
    'c:node(1):http("GET", "/none")',
    'local _ = c and client:get "k" or nil',
    'assert(assert(c:node(1):http("GET", "/none")).headers)',
  })
end)

describe("a condition", function()
  judges("pass", nil, "local checks = { run = function() assert(true) end }", 'kv.sleep "100ms"', {
    'kv.never("x", function() --[[ a comment ]] return false end)',
    'kv.never("x", function() local text = "\\"" return text == "" end)',
    'kv.never("x", function() local text = [[--]] return text == "" end)',
    'kv.always("x", function() assert(true) end) kv.never("y", function() return false end)',
    'kv.always("x", load "assert.is_true(1.5 < 1 << 40)")',
    'kv.never("x", function() if not c:node(1) then error "no node" end end)',
    'local ok = assert kv.always("x", function() ok(true, "return 1") end)',
    'local fail = error kv.always("x", function() if not c:node(1) then fail "no node" end end)',
    'local must = { be = function(x) if not x then error "no" end end } kv.always("x", function() must.be(c) end)',
    'kv.always("x", function()\nlocal node = assert(c:node(1))\nassert.equal("n1", node.id)\nend)',
    'local n = 0 kv.eventually("x", "1s", function() n = n + 1 assert(c) if n > 2 then return n end end) assert(n > 2)',
    'kv.always("x", function()\nchecks.run()\nend)',
    'kv.eventually("x", "1s", function()\nchecks.run()\nend)',
    'kv.always("x", function()\nif not c:leader() then return end\nassert(true)\nend)',
    'kv.always("x", function()\nassert(pcall(function() return 1 end))\nend)',
    'kv.always("x", function()\nif not c:node(1) then error "no node" end\nend)',
  })
  judges("no pass", "has no `return`", "local checks = { run = function() assert(true) end }", "", {
    'kv.never("x", function() --[[\nreturn 1\n]] end)',
    'kv.never("x", function()\nchecks.run()\nend)',
    'assert(kv.eventually("x", "1s", function() c:leader() end))',
    'kv.eventually("x", "1s", function() local _ = c:node(1):status().error end)',
  })
  judges("undecided", "has reached no assertion", "", "", {
    'kv.always("x", function()\nif not c:node(1) then assert(true) end\nend)',
  })
  judges("no pass", "put k has", "", 'kv.sleep "100ms" c:stop() kv.sleep "1s"', {
    'kv.always("x", function()\nassert(client:put("k", "v"))\nend)',
    'c:stop() kv.eventually("x", "1s", function() return client:put("k", "v") and true end)',
  })
end)

describe("a cancelled task", function()
  judges("pass", nil, "", "", {
    'local function check() end kv.spawn(function() kv.sleep "1h" check() end)',
    'kv.spawn(function() kv.sleep "1h" kv.mark "assert" --[[ assert(false) ]] end)',
    'kv.spawn(function() kv.sleep "1h" end) local function unused() assert(false) end',
    'kv.spawn(function() kv.sleep "1h" assert(false) end) if not c:leader() then error "no leader" end',
    'kv.spawn(function() kv.sleep "1h" assert(false) end) kv.never("x", function() return false end)',
    'kv.spawn(function() kv.sleep "1h" assert(false) end) return c:leader() ~= nil',
  })
  judges("undecided", "before it reached an assertion", "", "", {
    'local ok = assert kv.spawn(function() kv.sleep "1h" ok(false) end)',
    'local judge = require "kvserver.check" kv.spawn(function() kv.sleep "1h" judge.same_state(c) end)',
  })
end)
