--- The admin commands that explain the others (see kvserver.admin.commands). They describe the commands of the node,
-- which can be newer than the console.
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"

local optional <const>, required <const> = signature.optional, signature.required

local function help_of(row)
  local needs <const> = (row.writes and "\nNeeds a console with --rw." or "")
    .. (row.faults and "\nNeeds a node with --enable-faults." or "")
  local text <const> = ("%s(%s)\n%s.\n%s%s"):format(row.name, row.arguments, row.summary, row.help, needs)
  if row.is_of_user then return text end
  return ("%s\nReturns %s.\nExample: %s"):format(text, row.returns, row.example)
end

return {
  {
    name = "help", prints = true, completes = "command",
    takes = { optional("command", "string") },
    summary = "Lists all commands, or explains one of them",
    help = "With the name of a group, as in help('raft'), the command explains all commands of the group.",
    returns = "nothing",
    example = "help('kv.put')",
    in_console = function(node, name)
      local lines <const> = {}
      for _, row in ipairs(node.commands) do
        if name == nil then
          local use <const> = ("%s(%s)"):format(row.name, row.arguments)
          lines[#lines + 1] = ("%-34s%s"):format(#use < 34 and use or row.name .. "(...)", row.summary)
        elseif row.name == name or row.name:sub(1, #name + 1) == name .. "." then
          lines[#lines + 1] = help_of(row)
        end
      end
      if name == nil then
        lines[#lines + 1] = "\nhelp('kv.put') explains a command. apropos('snapshot') searches the commands. "
          .. "Any Lua code works, too."
      end
      if #lines > 0 then return table.concat(lines, name and "\n\n" or "\n") end
      local names <const> = {}
      for i, row in ipairs(node.commands) do names[i] = row.name end
      error(mistake.unknown("command", name, names), 0)
    end,
    no_kvctl = "kvctl has a help of its own, for its verbs",
  },
  {
    name = "apropos",
    takes = { required("word", "string") },
    summary = "Finds commands whose help contains a word",
    help = "The search is case-insensitive.",
    returns = "a list of records",
    example = "apropos('snapshot')",
    columns = { "command", "summary" },
    in_console = function(node, word)
      local found <const> = {}
      for _, row in ipairs(node.commands) do
        local text <const> = (row.name .. " " .. row.summary .. " " .. row.help):lower()
        if text:find(word:lower(), 1, true) then
          found[#found + 1] = { command = row.name, summary = row.summary }
        end
      end
      return found
    end,
    no_kvctl = "it searches the help of the console",
  },
}
