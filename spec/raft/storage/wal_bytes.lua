--- Helper functions for specs that damage single bytes of a log's files.
local assert = require "luassert"
local wal_world = require "spec.raft.storage.wal_world"

local M = {}

M.BATCH_HEAD_BYTES = 24

function M.read(on, name)
  local file <close> = on:open(name, "read")
  return file:read(0, file:size())
end

function M.overwrite(on, name, offset, bytes)
  local file <close> = on:open(name, "write")
  assert.is_true(file:write(offset, bytes))
end

--- Opens a damaged log. Raises an error if the log opens with a state that is not in `models`.
-- @param on the disk that contains the log
-- @param options options of the log, or nil
-- @tparam table models a list of allowed states (see wal_world.model)
-- @tparam string where a description of the damage, for the error message
-- @treturn ?integer the position of the matching model; nil if the log was refused as corrupt
function M.outcome(on, options, models, where)
  local w <close>, status, message = wal_world.open(on, options)
  if not w then
    assert.equal("corrupt", status, where)
    assert.matches("^wal/%S+ at offset %d+: .+, move the data directory away and start the node again", message)
    return nil
  end
  for place, model in ipairs(models) do
    if wal_world.same(w, model) then return place end
  end
  error(where .. ": the log opened with an unexpected state")
end

--- Runs `count` write jobs. The jobs write votes, deletions, and long, short and empty entries.
function M.jobs(world, count)
  for round = world.number + 1, world.number + count do
    local term = round // 4 + 1
    world:append { term = term, commands = { ("%d"):format(round % 10):rep(7 * round % 300), "", "x" } }
    if round % 3 == 0 then world:save { term = term, voted_for = round % 5 + 1 } end
    if round % 7 == 0 then world:delete_from(world.now.last) end
    world:sync()
    world:settle()
  end
end

return M
