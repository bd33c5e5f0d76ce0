--- The admin commands that edit, copy, move and restore keys (see kvserver.admin.commands). The modules in
-- admin/transfer do the work. They are loaded on first use, because a node loads these rows, but never runs them.
local json = require "kvserver.json"
local report = require "kvserver.admin.commands.report"
local signature = require "kvserver.base.signature"
local spelling = require "kvserver.base.spelling"

local required <const>, with <const> = signature.required, signature.options

local COLUMNS <const> = { "keys", "added", "changed", "removed", "kept", "change", "key", "value", "previous" }
local RETURNS <const> = "a record with the number of keys, how many were added, changed and removed, and the list of "
  .. "the kept ones. With dry_run, a list of records with a change and a key, and with diff the value and the "
  .. "previous value"
local DRY_RUN <const> = "List the keys that would be added, changed and removed; write nothing"

-- Each command is a function(node, values, options, on_changes) that returns the counts of
-- kvserver.admin.transfer.plan. `values` are its positional arguments.

local function copier(name)
  return function(node, values, options, on_changes)
    return require("kvserver.admin.transfer.copy").run(node, name, values[1], values[2], options, on_changes)
  end
end

local function undo(node, values, options, on_changes)
  return require("kvserver.admin.transfer.undo").run(node, values[1], options, on_changes)
end

-- Runs a command, and returns its result for the console.
local function collect(command, node, values, options)
  local list <const>, problem <const> = json.array {}, report.check_diff(options)
  if problem then error(problem, 0) end
  local counts <const> = command(node, values, options, function(changes, diff)
    if options.dry_run then return report.add_records(list, changes, diff) end
    for i = 1, #changes, 2 do
      if changes[i] == "kept" then list[#list + 1] = changes[i + 1] end
    end
  end)
  if options.dry_run then return list end
  return { keys = counts.keys, added = counts.added, changed = counts.changed, removed = counts.removed, kept = list }
end

-- Returns the function `run` of a verb. It prints each change when the cluster has acknowledged it, and a summary.
local function printing(command, summary_of)
  return function(shell, call)
    if shell.format then return shell:run(call) end
    local is_dry <const> = call.options.dry_run
    local counts <const> = command(shell.node, call.values, call.options, function(changes, diff)
      shell:write(diff and report.diff_lines(report.add_records({}, changes, diff)) or report.lines(changes, is_dry))
      return "printed"
    end)
    shell:print(summary_of(counts, is_dry))
  end
end

local function is_dry_run(...)
  local options <const> = select(math.max(select("#", ...), 1), ...)
  return type(options) == "table" and options.dry_run == true
end

-- Returns the row of kv.copy or kv.move. `own` has the texts, and `done`, the past tense of the name.
local function copy_row(name, own)
  local command <const> = copier(name)
  local function summary_of(counts, is_dry)
    local written <const> = name == "move" and counts.removed or counts.added + counts.changed
    local parts <const> = { ("%s %s"):format(is_dry and "would " .. name or own.done, report.keys(written)) }
    if written < counts.keys then table.insert(parts, ("%d already had the value"):format(counts.keys - written)) end
    if name == "copy" and counts.removed > 0 then
      table.insert(parts, ("%s %s"):format(is_dry and "would remove" or "removed", report.keys(counts.removed)))
    end
    return table.concat(parts, "; ")
  end
  local safety <const> = "A target that already has the value counts as done. Up to 128 keys are written at once, or "
    .. "fewer with flags. More take several batches, and an interrupted command can be repeated. If another client "
    .. "changes a source or a target meanwhile, the command leaves this key alone, and fails."
  return {
    name = "kv." .. name, writes = true, only_reads = is_dry_run,
    takes = {
      required("from", "string"), required("to", "string"),
      with {
        prefix = "boolean", overwrite = "boolean", prune = own.prune and "boolean", dry_run = "boolean",
        diff = "boolean",
      },
    },
    summary = own.summary,
    help = ("prefix=true: from and to are prefixes. overwrite=true: replace targets that exist. dry_run=true: only "
      .. "list the changes; this needs no --rw. diff=true: also list the values. %s%s %s"):format(
      own.prune and "prune=true: " .. own.prune:gsub("^.", string.lower) .. ". " or "", own.help, safety),
    returns = RETURNS, example = own.example, columns = COLUMNS,
    in_console = function(node, from, to, options) return collect(command, node, { from, to }, options or {}) end,
    kvctl = {
      aliases = { own.alias }, is_bulk = true, help = own.help .. " " .. safety,
      options = {
        prefix = false, overwrite = "Replace the targets that have another value", prune = own.prune, dry_run = DRY_RUN,
        diff = report.DIFF,
      },
      more_flags = { { flag = "--prefix", help = "FROM and TO are prefixes" } },
      check = function(call)
        call.values[1], call.values[2] = spelling.from_word(call.values[1]), spelling.from_word(call.values[2])
        call.options.prefix = call.given.prefix
        return require("kvserver.admin.transfer.copy").check_names(call.values[1], call.values[2], call.options)
          or report.check_diff(call.options)
      end,
      run = printing(command, summary_of),
    },
  }
end

local function undo_summary(counts, is_dry)
  local written <const> = counts.added + counts.changed + counts.removed
  local parts <const> = { ("%s %s"):format(is_dry and "would undo" or "undid", report.keys(written)) }
  local others <const> = {
    { counts.keys - written - counts.kept, "%d already as before" },
    { counts.kept_for.changed, "%d kept because of later changes" },
    { counts.kept_for.leased, "%d kept because of leases or sessions" },
    { counts.kept_for.carrying, "%d kept because a moved value is not back" },
  }
  for _, other in ipairs(others) do
    if other[1] > 0 then parts[#parts + 1] = other[2]:format(other[1]) end
  end
  return table.concat(parts, "; ")
end

local UNDO_HELP <const> = "Each key that these entries have changed gets its earlier value, or is deleted if they have "
  .. "created it. The command writes nothing if the history lacks one of the entries, or if a key must be kept: "
  .. "because it has changed since, has or had a lease or a session, or may have the only copy of a moved value. It "
  .. "can be repeated after an interruption."

return {
  {
    name = "kv.edit", writes = true,
    takes = { required("key", "string") },
    summary = "Opens the value of a key in an editor, and writes it if it has changed",
    help = "The editor is $VISUAL, $EDITOR or vi. The key keeps its lease, or else Consul's flags. A missing key "
      .. "starts empty. Unless the value ends with a newline, the one that editors add is removed. If the key has "
      .. "changed meanwhile, or after another error, the message names a file with the edited text.",
    returns = "true; false if the value is unchanged",
    example = "kv.edit('greeting')",
    in_console = function(...) return require("kvserver.admin.transfer.edit").run(...) end,
    kvctl = {
      run = function(shell, call)
        local has_changed <const> = shell:call("kv.edit", call.values[1])
        if shell.format then return shell:show { changed = has_changed } end
        shell:write(report.lines { has_changed and "changed" or "unchanged", call.values[1] })
      end,
    },
  },
  copy_row("copy", {
    done = "copied", alias = "cp", summary = "Copies a key, or all keys with a prefix",
    prune = "Also delete the targets that have no source, and replace those that differ",
    help = "Consul's flags stay. A copy of a key that expires gets the remaining time as its own TTL.",
    example = "kv.copy('greeting', 'salutation', { overwrite = true })",
  }),
  copy_row("move", {
    done = "moved", alias = "mv", summary = "Renames a key, or all keys with a prefix",
    help = "A key keeps its lease or Consul's flags, and is never missing from both places. The command fails before "
      .. "it writes if a Consul session holds a key.",
    example = "kv.move('salutation', 'old/salutation')",
  }),
  {
    name = "kv.undo", writes = true, only_reads = is_dry_run,
    takes = {
      required("entries", { any_of = { "index", "string" } }),
      with { prefix = "string", from = "string", partial = "boolean", dry_run = "boolean", diff = "boolean" },
    },
    summary = "Undoes the changes of a log entry, or of a range of entries",
    help = "entries: an index from kv.history, or a range such as '6..8'. prefix: undo only these keys. from: read the "
      .. "directory of kvctl backup --follow, instead of the node's history. partial=true: undo the other keys if some "
      .. "must be kept. dry_run=true: only list the changes; this needs no --rw. diff=true: also list the values. "
      .. UNDO_HELP,
    returns = RETURNS,
    example = "kv.undo(kv.put('greeting', 'oops').index)",
    columns = COLUMNS,
    in_console = function(node, entries, options) return collect(undo, node, { entries }, options or {}) end,
    kvctl = {
      words = "INDEX|FIRST..LAST", parameters = { required("entries", "string") }, is_bulk = true,
      options = {
        prefix = "Undo only the changes of the keys with this prefix", dry_run = DRY_RUN, diff = report.DIFF,
        partial = "Undo the other keys if some must be kept", from = false,
      },
      more_flags = { {
        flag = "--from", key = "option from", option = "from", argument = "DIR", completes = "directory",
        help = "Read the changes from the directory of kvctl backup --follow",
      } },
      help = "kvctl history shows the indices. " .. UNDO_HELP,
      check = function(call)
        local first, why = require("kvserver.admin.transfer.undo").range_of(call.values[1], call.options)
        return not first and why or report.check_diff(call.options)
      end,
      run = printing(undo, undo_summary),
    },
  },
}
