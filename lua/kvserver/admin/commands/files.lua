--- The admin commands that move keys between a cluster and a file (see kvserver.admin.commands). The modules in
-- admin/transfer do the work. They are loaded on first use, because a node loads these rows, but never runs them.
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local json = require "kvserver.json"
local report = require "kvserver.admin.commands.report"
local saved = require "kvserver.admin.commands.saved"
local signature = require "kvserver.base.signature"
local spelling = require "kvserver.base.spelling"

local optional <const>, required <const>, with <const> = signature.optional, signature.required, signature.options

local PATH <const> = required("path", "string")
local EXPORTED <const> = { choices = { "jsonl", "csv", "env", "sh", "consul" } }
local IMPORTED <const> = { choices = { "jsonl", "csv", "env", "sh", "consul", "etcd", "json", "tree" } }
local FILE_ENDINGS <const> = { jsonl = true, ndjson = true, json = true, csv = true, env = true, sh = true }
local BACKUP <const> = { columns = { "path", "bytes", "index", "keys", "deleted" } }

local PRINTED_KEYS <const> = 1000 -- per write

local function import(node, path, options)
  local diff <const>, problem <const> = json.array {}, report.check_diff(options or {})
  if problem then error(problem, 0) end
  local result <const> = require("kvserver.admin.transfer.import").run(node, path, options, function(changes, values)
    report.add_records(diff, changes, values)
  end)
  result.diff = options and options.diff and diff or nil
  return result
end

-- Prints the keys in the result of an import.
local function print_changes(shell, result, is_dry)
  for _, word in ipairs { "added", "changed", "removed" } do
    local keys <const> = result[word] or {}
    for first = 1, #keys, PRINTED_KEYS do
      local changes <const> = {}
      for i = first, math.min(first + PRINTED_KEYS - 1, #keys) do
        changes[#changes + 1], changes[#changes + 2] = word, keys[i]
      end
      shell:write(report.lines(changes, is_dry))
    end
  end
end

local function print_backup(shell, result)
  if shell.format then return shell:show(result) end
  local quality <const> = result.unverified and "complete" or "verified"
  shell:print(("%s: a %s backup of %s"):format(result.path, quality, report.keys(result.keys)))
  for _, path in ipairs(result.deleted or {}) do shell:print("deleted " .. path) end
end

local function follow(shell, call)
  require("kvserver.admin.saved_log.follow").run(shell.node, call.values[1], {
    keep = call.options.keep,
    on_backup = function(result) print_backup(shell, setmetatable(result, BACKUP)) end,
    on_deleted = function(path)
      if shell.format then return shell:show { deleted = { path } } end
      shell:print("deleted " .. path)
    end,
  })
end

return {
  {
    name = "export", output = "part",
    takes = { PATH, with {
      prefix = "string", strip_prefix = "boolean", format = EXPORTED, at = saved.POINT, from = "string",
      no_ttl = "boolean", no_flags = "boolean",
    } },
    summary = "Writes keys and values to a file, as they are at one moment",
    help = "format: jsonl (default), csv, env, sh or consul. The file appears only when it is complete. The export "
      .. "fails if the format cannot express a TTL or Consul's flags; no_ttl and no_flags leave them out. at: the log "
      .. "index of the moment. from: read a backup, or the directory of kvctl backup --follow, instead of the "
      .. "cluster; at can then be a time.",
    returns = "a record with the number of keys, and the log index of the moment",
    example = "export('/var/backups/keys.jsonl', { prefix = 'greet' })",
    columns = { "keys", "format", "index" },
    in_console = function(node, path, options)
      local problem <const> = saved.check_point(options or {}, "at", "")
      if problem then error(problem, 0) end
      return require("kvserver.admin.transfer.export").run(node, path, options)
    end,
    kvctl = {
      parameters = { optional("prefix", "string") }, is_bulk = true,
      options = {
        format = "The format: jsonl (default), csv, env, sh or consul", prefix = "The same as PREFIX",
        strip_prefix = "Write the keys without PREFIX", at = false, from = false,
        no_ttl = "Write keys that expire as permanent keys", no_flags = "Leave out Consul's flags",
      },
      more_flags = { saved.AT, saved.FROM },
      summary = "Prints keys and values, as they are at one moment",
      help = "kvctl import gives back the same bytes. The export fails if its format cannot express a key, a value, a "
        .. "TTL or Consul's flags.",
      check = function(call)
        if call.given.format then return "-o: choose the format of an export with --format" end
        return common.check_prefix(call) or saved.check(call)
      end,
      run = function(shell, call)
        local prefix <const> = call.options.prefix or ""
        if shell:call("export", "-", call.options).keys > 0 or prefix == "" then return end
        local text <const> = ("no key begins with %s; to write a file, use kvctl export [PREFIX] >FILE"):format(
          spelling.quote(prefix))
        if call.values[1] and FILE_ENDINGS[prefix:match "%.(%l+)$"] then
          error(text .. "; if this is the prefix, pass it with --prefix", 0)
        end
        arguments.warn("export: " .. text)
      end,
    },
  },
  {
    name = "import", writes = true,
    takes = { PATH, with {
      prefix = "string", format = IMPORTED, dry_run = "boolean", prune = "boolean", keep_existing = "boolean",
      no_ttl = "boolean", diff = "boolean",
    } },
    summary = "Sets the keys that a file lists",
    help = "The command recognizes JSON Lines, CSV, .env, a JSON object, and Consul and etcd exports. It checks "
      .. "the whole file before it writes. prefix is put before each key. With dry_run, nothing is written. With "
      .. "prune, the keys below prefix that the file lacks are removed, and unchanged keys are not written. With "
      .. "keep_existing, only missing keys are written. With no_ttl, all keys become permanent. Nested JSON needs "
      .. "format = 'tree'.",
    returns = "a record with the number of keys and the format; with dry_run, prune or keep_existing, also the "
      .. "changes. With dry_run and diff, the list diff has the values",
    example = "import('/var/backups/keys.jsonl', { prefix = 'copy/' })",
    columns = { "keys", "format", "added", "changed", "removed", "diff" },
    in_console = import,
    kvctl = {
      words = "FILE|-", reads_stdin = true, is_bulk = true,
      options = {
        prefix = "Put this text before each key",
        dry_run = "Check the file, and list the keys that would be added, changed and removed; write nothing",
        diff = report.DIFF,
        prune = "Remove the keys below --prefix that the file lacks, and write only the keys that differ",
        keep_existing = "Write only the keys that do not exist",
        no_ttl = "Make all keys permanent, also those with a TTL, a lease or a session in the file",
        format = "How to read the file: jsonl, csv, env, sh, consul, etcd, json, or tree for nested JSON",
      },
      help = "The command recognizes JSON Lines, CSV, .env, a JSON object, and the output of `consul kv export` and "
        .. "`etcdctl get -w json`. It checks the whole file before it writes. An interrupted import can be repeated.",
      check = function(call)
        if call.options.prune and call.options.keep_existing then
          return "expected either --prune or --keep-existing"
        end
        if call.options.prune and (call.options.prefix or "") == "" then
          return "--prune: expected --prefix with a text that is not empty; all other keys below it are removed"
        end
        return report.check_diff(call.options)
      end,
      -- Imports a file, and prints the keys that differ, and a summary.
      run = function(shell, call)
        if shell.format then return shell:show(shell:call("import", call.values[1], call.options)) end
        local result <const> = require("kvserver.admin.transfer.import").run(shell.node, call.values[1], call.options,
          function(changes, values) shell:write(report.diff_lines(report.add_records({}, changes, values))) end)
        if not call.options.diff then print_changes(shell, result, call.options.dry_run) end
        local kept <const> = call.options.keep_existing and result.keys - #result.added or 0
        shell:print(("%s %s (%s)%s"):format(call.options.dry_run and "would import" or "imported",
          report.keys(result.keys - kept), result.format, kept > 0 and ("; %d already existed"):format(kept) or ""))
      end,
    },
  },
  {
    name = "backup", output = "whole",
    takes = { PATH, with { keep = { min = 1, max = 1000000 } } },
    summary = "Writes a backup of the whole cluster to a file, and verifies it",
    help = "The file appears only when it is complete, verified and on disk. If path is a directory, the file gets a "
      .. "name with the time and the id of the cluster. keep: path is a directory, and all but this number of the "
      .. "cluster's newest backups in it are deleted afterwards; more if a node on this disk needs the space.",
    returns = "a record with the path of the file, and the paths of the deleted backups",
    example = "backup('/var/backups/kv', { keep = 24 })",
    columns = BACKUP.columns,
    in_console = function(...) return require("kvserver.admin.transfer.backup").run(...) end,
    kvctl = {
      words = "FILE", summary = "Writes a backup of the whole cluster, and verifies it", prints_summary = true,
      options = { keep = "FILE is a directory. Afterwards, delete all but the newest N backups of this cluster in it" },
      more_flags = { {
        flag = "--follow",
        help = "FILE is a directory. Keep running, save each change in it, and take a backup every day",
      } },
      help = "The file appears only when it is complete, verified and on disk. If FILE is a directory, the file gets a "
        .. "name with the time and the id of the cluster. - is standard output. With --follow, the command runs until "
        .. "an error, or an outage longer than --timeout; --keep N then keeps each moment of the last "
        .. "N-1 days.",
      check = function(call)
        if call.given.follow and (call.values[1] == "" or call.values[1] == "-") then
          return "--follow: expected a directory"
        end
        if call.given.format and require("kvserver.admin.transfer.spool").is_stdout(call.values[1]) then
          return "-o: the backup already goes to standard output"
        end
      end,
      run = function(shell, call)
        if call.given.follow then return follow(shell, call) end
        local result <const> = shell:call("backup", call.values[1], call.options)
        if not shell.has_file_on_stdout then print_backup(shell, result) end
      end,
    },
  },
  {
    name = "prune_backups", takes = { PATH },
    summary = "Deletes old backups in a directory if a node on this disk needs the space",
    help = "The newest backup of the cluster stays, and so do those of other clusters.",
    returns = "a record with the paths of the deleted backups",
    example = "prune_backups('/var/backups/kv')",
    columns = { "deleted" }, no_kvctl = "it is for the hooks of followers; kvctl backup --keep does the same",
    in_console = function(...) return require("kvserver.admin.transfer.backup").prune(...) end,
  },
}
