--- What a release did, and this version does not: commit -> name of the check -> a table with these fields:
--
--     reason       is printed in each run
--     error        a part of the message with which the check must fail; without it, the check must pass
--     correction   for a scenario: a pattern and its replacement, which are applied before the run

local NO_STORE <const> = {
  error = "Cache-Control: no-store",
  reason = "Reads have no-store instead of no-cache, so that no cache can answer with an old value.",
}
local OLD_VERIFIER <const> = {
  error = "this version supports at most level 5",
  reason = "This tool refuses levels above 5, and each backup has the revisions of level 7. It must be upgraded.",
}
local UNKNOWN_NAMES <const> = {
  error = "pretty=1&colour=red",
  reason = "A native route rejects unknown parameters, instead of listing them in X-Ignored.",
}
local COOKIE <const> = { error = "POST /session gets 405", reason = "The session cookie and its routes are gone." }
local POSITIONS <const> = {
  error = "kept:look",
  reason = "It drives an internal module of the hooks, which now stores their positions on disk.",
}

return {
  ["9aadc17"] = {
    console = {
      error = "unknown field",
      reason = "It sends its statements to the node, which for safety runs no Lua of clients. Use the new console.",
    },
    ["scenarios/smoke.lua"] = {
      correction = { "local page = .-\n", "%0for _, e in ipairs(page.entries) do e.created, e.modified = nil end\n" },
      reason = "It compares whole entries of a scan, which have the additional fields created and modified.",
    },
  },
  c98920ce = {
    ["src/httpapi/README.md:65"] = NO_STORE,
    ["src/httpapi/README.md:82"] = NO_STORE,
    ["scenarios/watch.lua"] = {
      correction = { "event.index == last_event", "watchers[i].copy.k0" },
      reason = "It never ends if a watcher gets the last event before the writer gets its response.",
    },
  },
  ["5b8ac32b"] = {
    ["kvctl backup"] = OLD_VERIFIER,
    ["console backup"] = OLD_VERIFIER,
    ["lua/KVCTL.md:178 with its own kvctl"] = OLD_VERIFIER,
    ["lua/KVCTL.md:180 with its own kvctl"] = OLD_VERIFIER,
    ["lua/KVCTL.md:153"] = {
      error = "would add a\nwould add port\nwould import 2 keys (json)",
      reason = "import --dry-run lists the changes before its summary, as the manual of e426a17d shows.",
    },
    ["lua/KVCTL.md:196"] = {
      error = "name no other member",
      reason = "member add --dry-run fails at a single node without --join, as the real command does.",
    },
    ["src/httpapi/README.md:613"] = UNKNOWN_NAMES,
  },
  e426a17d = {
    ["src/manual/http-api.md:647"] = UNKNOWN_NAMES,
    ["scenarios/campaign.lua"] = COOKIE,
    ["scenarios/hooks.lua"] = POSITIONS,
    ["scenarios/etcd.lua"] = {
      reason = "Single seeds pass. With 50 or more, it demands status 4 from the node at a deadline, a wrong result.",
    },
  },
  ["27483207"] = {
    ["scenarios/campaign.lua"] = COOKIE,
    ["scenarios/hooks.lua"] = POSITIONS,
    ["scenarios/store_full.lua"] = {
      reason = "Some seeds demand that the small disk of one voter refuses the writes of all, a wrong result.",
    },
  },
  bf8b7234 = { ["scenarios/campaign.lua"] = COOKIE, ["scenarios/hooks.lua"] = POSITIONS },
  bbd9bfc3 = { ["scenarios/hooks.lua"] = POSITIONS },
  ["34f608cb"] = { ["scenarios/hooks.lua"] = POSITIONS },
  ["068a9846"] = { ["scenarios/hooks.lua"] = POSITIONS },
  d9835891 = { ["scenarios/hooks.lua"] = POSITIONS },
  ["70da479a"] = { ["scenarios/hooks.lua"] = POSITIONS },
  a7da2170 = {
    ["scenarios/campaign.lua"] = { error = "seq_used", reason = "It expects the status 200 for an older seq." },
    ["scenarios/hooks.lua"] = POSITIONS,
  },
  ["9b8e07f6"] = { ["scenarios/hooks.lua"] = POSITIONS },
}
