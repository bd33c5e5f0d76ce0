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
      error = "no node with this id replies at this address",
      reason = "member add --dry-run fails if no node has the address, as the real command does.",
    },
  },
  e426a17d = {
    ["scenarios/etcd.lua"] = {
      reason = "Single seeds pass. With 50 or more, it demands status 4 from the node at a deadline, a wrong result.",
    },
  },
  ["27483207"] = {
    ["scenarios/store_full.lua"] = {
      reason = "Some seeds demand that the small disk of one voter refuses the writes of all, a wrong result.",
    },
  },
  bf8b7234 = {},
  bbd9bfc3 = {},
  ["34f608cb"] = {},
  ["068a9846"] = {},
  d9835891 = {},
  ["70da479a"] = {},
  a7da2170 = {},
  ["9b8e07f6"] = {},
}
