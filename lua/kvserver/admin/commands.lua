--- The table of all admin commands. A command is one row, in the file of its subject in the folder commands/. The admin
-- socket (kvserver.admin.dispatch), the functions of the console and of hooks (kvserver.tools.session.commands), the
-- verbs of kvctl (kvserver.tools.ctl.verbs), the help, the completion and the manual pages are derived from the rows.
-- spec/console/table_spec.lua fails if a row lacks a part.
--
-- A row describes the command:
--
--     name        "raft.log"
--     takes       its signature (kvserver.base.signature). The field `arguments` is derived from it: "[from [, to]]"
--     summary     one line
--     help        details, in sentences
--     returns     the result of a call in the console
--     example     a valid statement that uses the command; specs run it on the socket and over HTTP
--     columns     names of fields of the result, in the order in which the console shows them
--     completes   what the Tab key completes as the first argument: "command", "level", "node" or "option"
--     writes      true: the console needs --rw. If the command has `on_node`, the node logs each use
--     only_reads  function(...) -> true if a command that `writes` does not do so with these unchecked arguments
--     faults      true: the node needs --enable-faults
--     prints      true: the result is a text that the console prints without quotes
--     output      the first argument is a file that the command writes. If it is standard output, the console prints
--                 nothing else there afterwards. "whole": the file allows no text before it, either; "part": it does
--     shows       true: the command shows results while it runs, so `in_console` gets the session after the node
--     is_of_user  true: the row is not in this table, but comes from kvserver.tools.session.user_commands. It has no
--                 `returns` and no `example`
--
-- It has `on_node`, `in_console`, or both. They get checked arguments, and raise errors as strings:
--
--     on_node     function(context, ...) -> result; runs in the node, for the admin socket (kvserver.admin.context)
--     in_console  function(node, ...) -> results; runs in the console, in kvctl and in hooks. node:http() is a
--                 kvserver.client, and node:call(name, ...) reaches `on_node` of a command. The default is node:call
--     cut         function(results, ...) -> the name of a listing and, if a limit has left something out, a note for
--                 the user. The next page of a listing has the same name, and so replaces the note
--     is_brief    function(...) -> true if the prompt shows only the first rows of the result for these arguments.
--                 A second result replaces the end of the note "the first 100 of 250 rows; to see all, ..."
--
-- kvctl and a console with a URL have no admin socket. So a row with `on_node` also has one of these:
--
--     over_http   function(node, ...) -> result, or nil and an error message; does the job of `on_node` with the API
--     no_http     why only the admin socket has the command
--
-- A command that works over HTTP is a verb of kvctl. kvserver.tools.ctl.verbs derives it, and lists its fields:
--
--     kvctl       the help of the flags, and the fields of the verb that differ from the derived ones
--     no_kvctl    why kvctl lacks the command
local signature = require "kvserver.base.signature"

local M = {}

local SUBJECTS <const> = {
  (require "kvserver.admin.commands.help"),
  (require "kvserver.admin.commands.status"),
  (require "kvserver.admin.commands.health"),
  (require "kvserver.admin.commands.usage"),
  (require "kvserver.admin.commands.keys"),
  (require "kvserver.admin.commands.editing"),
  (require "kvserver.admin.commands.txn"),
  (require "kvserver.admin.commands.watch"),
  (require "kvserver.admin.commands.history"),
  (require "kvserver.admin.commands.files"),
  (require "kvserver.admin.commands.leases"),
  (require "kvserver.admin.commands.outcomes"),
  (require "kvserver.admin.commands.consul"),
  (require "kvserver.admin.commands.members"),
  (require "kvserver.admin.commands.tokens"),
  (require "kvserver.admin.commands.raft"),
  (require "kvserver.admin.commands.options"),
  (require "kvserver.admin.commands.faults"),
  (require "kvserver.admin.commands.process"),
}

--- The fields of a row that a node sends to a console. So a console also offers the commands of a newer node.
M.DESCRIPTION = {
  "name", "arguments", "summary", "help", "returns", "example", "columns", "completes", "writes", "faults", "prints",
  "shows",
}

--- The rows, in the order of the help.
M.rows = {}
--- The rows that need no admin socket.
M.http_rows = {}
--- Maps the name of a command to its row.
M.by_name = {}

for _, rows in ipairs(SUBJECTS) do
  for _, row in ipairs(rows) do
    row.arguments = signature.text(row.takes)
    M.rows[#M.rows + 1], M.by_name[row.name] = row, row
    if not row.no_http then M.http_rows[#M.http_rows + 1] = row end
  end
end

return M
