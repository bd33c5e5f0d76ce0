--- What worked with the last release, and fails with this version: the name of a check -> a table with these fields:
--
--     entry   the heading in src/manual/changelog.md that tells users what to do
--     error   a part of the message with which the check must fail
local directory = require "spec.support.directory"

local RESTORED_WITHOUT_JOIN <const> = {
  entry = "Before you upgrade: each member needs `--join` or `--peers`",
  error = "the options of n1 name no other member",
}

return {
  ["a cluster recovers from the loss of the quorum #long"] = RESTORED_WITHOUT_JOIN,
  ["src/manual/reference/older-releases.md has commands that make one cluster from a directory of format 1 #long"] =
    RESTORED_WITHOUT_JOIN,
  ["src/manual/reference/http.md:159"] = { entry = "Unknown names are rejected", error = "pretty=1&colour=red" },
  ["src/manual/kvctl.md:203"] = { entry = "`kvctl export keys.jsonl` fails", error = "pass it with --prefix" },
  ["the transcripts of src/manual/scenarios.md show the actual output #long"] = {
    entry = "Reports have no duplicate fields", error = '{"attempts":[{"at":',
  },
  ["src/manual/tour.md shows the actual output of its scenario #long"] = {
    entry = "A seed can give another run",
    error = assert(directory.read_file("src/manual/tour.md"):match "PASS: failover [^\n]* of scenario time"),
  },
  ["scenarios/hooks.lua"] = { entry = "Copies of shipped scenarios", error = "kept:look" },
  ["scenarios/recovery.lua"] = { entry = "Copies of shipped scenarios", error = "needs a row in ROWS" },
  ["scenarios/milestones/m0_single_node.lua"] = {
    entry = "A used `seq` is an error", error = "this client_id has used a higher one",
  },
}
