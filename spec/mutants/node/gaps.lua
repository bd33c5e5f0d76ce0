--- Bugs of watches that are far behind. ../list.lua describes the fields.

local GAP <const>, CATALOG <const> = "src/kvsm/gap.c", "src/kvsm/catalog.c"
local MISSES <const> = "ends if it would miss a change"

local function bug(name, text, title, edit)
  return {
    name = name, seen = "this project", bug = text, spec = "spec/httpapi/watch_gap_spec.lua", expect = { title },
    edits = { edit },
  }
end

return {
  bug("gap-ends-quiet-watch", "a watch of unchanged keys ends when the history leaves it behind",
    "continues if the history has all changes", { GAP, "!kvsm_view_has_change_indices(view) ||", "since > 0 ||" }),
  bug("gap-hides-write", "a watch misses a write if the key is written again after the gap", MISSES,
    { GAP, "&previous, gap->start)", "&previous, 0)" }),
  bug("gap-hides-deletion", "a watch misses a deletion if the key is deleted again after the gap", MISSES,
    { GAP, "gap->doubts++;", "continue;" }),
  bug("gap-rebuilds-half", "a rebuilt record has only the last change of each key", "has changed a key twice",
    { GAP, "DELETIONS_REPEAT) <= gap->after", "DELETIONS_REPEAT) <= state->last_applied" }),
  bug("gap-0xff-is-deleted", "a key that has changed twice looks like a deletion of the key 0xff", "the key 0xff",
    { GAP, "if (is_exact && bytes_equal(range.last, DELETIONS_REPEAT)) continue;", "" }),
  bug("gap-0xff-is-kept", "a watch misses the deletion of the key 0xff", "the key 0xff",
    { "src/kvsm/deletions.c", "if (bytes_equal(key, DELETIONS_REPEAT))", "if (key.len == 0)" }),
  {
    name = "history-of-other-snapshot", seen = "this project", bug = "a start loads a history that ends too early",
    spec = "spec/server/history_spec.lua", expect = { "ignores the file of an earlier snapshot" },
    edits = {
      { "src/server/history_file.c", "snapshot.index, snapshot.term}", "snapshot.index & 0, snapshot.term & 0}" },
    },
  },
  bug("gap-before-upgrade", "a watch misses a deletion that the state has not recorded", "from before the upgrade",
    { GAP, "since > gap->known &&", "since > view->index &&" }),
  bug("gap-skipped-while-loading", "a watch skips its gap after it has waited for the keys of a snapshot",
    "installs and loads a snapshot",
    { "src/httpapi/watch/watchers.c", "!= GATE_OPEN) return false;",
      "!= GATE_OPEN) return watch_skip_history(watcher), false;" }),
  bug("compact-revision-at-the-edge", "the next write removes the revision that a compacted watch was given",
    "can start at the compact_revision", { "src/kvsm/history.c", "first_number) / 4,", "first_number) * 0," }),
  bug("catalog-has-no-pages", "each resumed watch reads the whole history", "share their pass",
    { CATALOG, "next == NULL && page.count < count_max", "next == NULL" }),
  bug("catalog-skips-change", "a watch overlooks a change in a page of the catalog", "gets exactly its changes",
    { CATALOG, "i = from; i < to;", "i = from + 1; i < to;" }),
}
