--- Decides by the seed which faults a scenario gets without asking for them.
--
-- Each of them can keep a correct scenario from reaching its end, or hide another fault, so at most half of the seeds
-- have it. Any range of a few seeds has each of them. A run whose effects a later test can need must have none.
local M = {}

local NONE <const> = {}
local BY_SEED <const> = {
  NONE,
  { stall = true, requests = true, early = true },
  { requests = true, abandon = true },
  { stall = true, early = true },
  { abandon = true },
  { stall = true, requests = true, early = true },
  { requests = true },
  { stall = true, early = true },
}

local BLOCK_SEEDS <const> = 1 << 16

-- Each block of seeds begins at another row, because a scenario can choose its own variant by `kv.seed() % 2`.
local function row_of(seed)
  return (seed - 1 + seed // BLOCK_SEEDS) % #BY_SEED + 1
end

--- Whether no seed has such faults. A search sets this while it runs earlier tests only for their effects.
M.are_off = false

--- Returns the faults of a seed.
-- @tparam integer seed
-- @treturn table the booleans stall, abandon, requests and early
function M.of(seed)
  return M.are_off and NONE or BY_SEED[row_of(seed)]
end

--- Returns a seed without such faults, for the run in the user's own process.
-- @tparam integer seed a random one, from 0
-- @treturn integer
function M.plain_seed(seed)
  while BY_SEED[row_of(seed)] ~= NONE do seed = seed + 1 end
  return seed
end

return M
