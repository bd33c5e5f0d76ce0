--- Runs random tests. A failed test can be repeated with the same seed.
--
--     it("...", seeded.run(function(random) ... random.int(1, 6) ... end))
--
-- The seed is 1, unless the environment variable KVSERVER_SPEC_SEED has another one, as in `make scenarios`. The
-- message of a failed test contains the seed.
local M = {}

--- The seed of all specs.
M.SEED = math.tointeger(os.getenv "KVSERVER_SPEC_SEED" or 1) or error "KVSERVER_SPEC_SEED: expected an integer"

--- Functions that return random values. The body of a test also gets this table as its parameter.
local random = { int = math.random }
M.random = random

--- Returns a random element of a non-empty list.
function random.pick(list)
  return list[math.random(#list)]
end

--- Returns true with a probability of `percent` (0 to 100).
function random.chance(percent)
  return math.random(100) <= percent
end

--- Returns `length` random bytes.
-- @tparam[opt] {string,...} alphabet one-byte strings; the default is all 256 bytes
function random.bytes(length, alphabet)
  local bytes = {}
  for at = 1, length do
    bytes[at] = alphabet and random.pick(alphabet) or string.char(math.random(0, 255))
  end
  return table.concat(bytes)
end

--- Returns a function to pass to `it`. The returned function seeds the random generator, calls `body(random)`, and adds
-- the seed to the message of a failure. `math.random` uses the same seed.
function M.run(body)
  return function()
    math.randomseed(M.SEED)
    local ok, fault = xpcall(body, debug.traceback, random)
    if not ok then
      error(("set KVSERVER_SPEC_SEED=%d to repeat this failure\n%s"):format(M.SEED, tostring(fault)), 0)
    end
  end
end

return M
