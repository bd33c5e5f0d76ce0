--- Bugs in the retry loop of the Lua clients. ../list.lua and ../scenarios.lua describe the fields.

local RETRY <const> = "lua/kvserver/client/retry.lua"

return {
  {
    name = "retry-forgets-doubt", seen = "this project",
    bug = "a client reports that a write had no effect because its last attempt had none",
    scenario = { file = "scenarios/power_cut_all.lua", world = "sim" },
    expect = { "not linearizable" },
    edits = { { RETRY,
      [[if class == "unknown" and rules.effect ~= "read" then state.doubt = attempt end]],
      [[state.doubt = class == "unknown" and rules.effect ~= "read" and attempt or nil state.doubted_ms = nil]] } },
  },
  {
    name = "retry-repeats-single-write", seen = "this project",
    bug = "a client sends a write without a client_id again after a timeout",
    spec = "spec/lua_client/client_spec.lua",
    expect = { "retries a request at the next node if the first attempt had no effect, or if a retry is safe" },
    edits = { { RETRY, [[if state.doubt and rules.effect == "single" then return "give_up" end]], "" } },
  },
}
