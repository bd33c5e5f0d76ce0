--- Generates the bash completion of kvserver and of kvctl from the tables of options.
local console_options = require "kvserver.tools.console.options"
local options = require "kvserver.node.options"
local runner = require "kvserver.scenario.run.runner"
local verbs = require "kvserver.tools.ctl.verbs"

local M = {}

-- The completion script, which does not need the package bash-completion. M.text replaces placeholders such as
-- %OPTIONS%. In COMP_WORDS, "=" is a separate word, so --name=VALUE has three words.
local TEMPLATE <const> = [==[
# Bash completion for kvserver, generated from its tables of options.

# Sets `awaited` to the option whose value is at the cursor, or to "". Sets `file` if a Lua file is before the cursor:
# then the options of scenarios follow.
_kvserver_read_words() {
  local i word
  awaited= file=
  for ((i = 1; i < COMP_CWORD; i++)); do
    word=${COMP_WORDS[i]}
    if [[ $word == = && $awaited ]]; then continue; fi
    if [[ $awaited == --script && ! $file ]]; then
      file=yes awaited=
    elif [[ $awaited ]]; then
      awaited=
    elif [[ $file ]]; then
      case $word in %SCENARIO_OPTIONS_WITH_VALUE%) awaited=$word ;; esac
    else
      case $word in
        %OPTIONS_WITH_VALUE%) awaited=$word ;;
        -?*) ;;
        *) file=yes ;;
      esac
    fi
  done
}

_kvserver_words() {
  mapfile -t COMPREPLY < <(compgen -W "$1" -- "$word")
}

# Completes paths. Takes flags of compgen: -d for directories, -f for all files.
_kvserver_paths() {
  compopt -o filenames 2>/dev/null
  mapfile -t COMPREPLY < <(compgen "$@" -- "$word")
}

_kvserver_lua_files() {
  local directories
  _kvserver_paths -f -X '!*.lua'
  mapfile -t directories < <(compgen -d -- "$word")
  COMPREPLY+=("${directories[@]}")
}

_kvserver_option_value() {
  case $awaited in
%OPTIONS_VALUES%
    *) COMPREPLY=() ;;
  esac
}

_kvserver_scenario() {
  case $awaited in
%SCENARIO_OPTIONS_VALUES%
    '') if [[ $word == -* ]]; then _kvserver_words '%SCENARIO_OPTIONS%'; else _kvserver_paths -f; fi ;;
    *) COMPREPLY=() ;;
  esac
}

# Completes a word after --console: an option, its value, or the target, if the command line has no target yet.
_kvserver_console() {
  local i target= awaited=
  for ((i = 2; i < COMP_CWORD; i++)); do
    if [[ ${COMP_WORDS[i]} == = ]]; then continue; fi
    if [[ $awaited ]]; then awaited=; continue; fi
    case ${COMP_WORDS[i]} in
      %CONSOLE_OPTIONS_WITH_VALUE%) awaited=${COMP_WORDS[i]} ;;
      -?*) ;;
      *) target=yes ;;
    esac
  done
  if [[ $word == = ]]; then word=; fi
  case $awaited in
%CONSOLE_OPTIONS_VALUES%
    '') if [[ $word == -* ]]; then _kvserver_words '%CONSOLE_OPTIONS%'
        elif [[ $target ]]; then _kvserver_paths -f
        else _kvserver_targets; fi ;;
    *) COMPREPLY=() ;;
  esac
}

# Completes data directories and sockets.
_kvserver_targets() {
  local path
  _kvserver_paths -d
  while IFS= read -r path; do
    if [[ -S $path ]]; then COMPREPLY+=("$path"); fi
  done < <(compgen -f -- "$word")
}

_kvserver() {
  local word=${COMP_WORDS[COMP_CWORD]} awaited file
  if [[ $COMP_CWORD -gt 1 && ${COMP_WORDS[1]} == --console ]]; then
    _kvserver_console
    return
  fi
  _kvserver_read_words
  if [[ $word == = && $awaited ]]; then word=; fi
  if [[ $file ]]; then
    _kvserver_scenario
  elif [[ $awaited ]]; then
    _kvserver_option_value
  elif [[ $word == -* ]]; then
    _kvserver_words '%OPTIONS%'
  else
    _kvserver_lua_files
  fi
}

complete -F _kvserver kvserver
]==]

local function flags(rows, separator, with_value)
  local chosen = {}
  for _, row in ipairs(rows) do
    if not row.hidden and (row.argument or not with_value) then chosen[#chosen + 1] = row.flag end
  end
  return table.concat(chosen, separator)
end

-- Returns the branches of the `case` statement that completes the values of options.
local function values(rows)
  local branches = {}
  for _, row in ipairs(rows) do
    local action
    if row.choices then
      action = ("_kvserver_words '%s'"):format(table.concat(row.choices, " "))
    elseif row.completes == "lua" then
      action = "_kvserver_lua_files"
    elseif row.completes then
      action = "_kvserver_paths " .. (row.completes == "directory" and "-d" or "-f")
    end
    if action then branches[#branches + 1] = ("    %s) %s ;;"):format(row.flag, action) end
  end
  return table.concat(branches, "\n")
end

function M.text()
  local fields = {}
  for name, rows in pairs {
    OPTIONS = options.rows, CONSOLE_OPTIONS = console_options.rows, SCENARIO_OPTIONS = runner.options,
  } do
    fields[name], fields[name .. "_WITH_VALUE"] = flags(rows, " "), flags(rows, "|", true)
    fields[name .. "_VALUES"] = values(rows)
  end
  return (TEMPLATE:gsub("%%([%u_]+)%%", fields))
end

-- ---- kvctl ----

local KVCTL_TEMPLATE <const> = [==[
# Bash completion for kvctl, generated from its table of commands.

# Sets `verb` to the words of the command, and `awaited` to the option whose value is at the cursor, or to "". Fails
# after --. Bash splits words at = and :, so the parts of a value such as HOST:PORT are skipped.
_kvctl_read_words() {
  local i
  for ((i = 1; i < COMP_CWORD; i++)); do
    case ${COMP_WORDS[i]} in
      --) return 1 ;;
      =) ;;
      :) ((++i)) ;;
      %WITH_VALUE%) awaited=${COMP_WORDS[i]} ;;
      -?*) awaited= ;;
      *)
        if [[ $awaited ]]; then
          awaited=
        elif [[ ! $verb || $verb == help ]]; then
          verb=${COMP_WORDS[i]}
        else
          case $verb in %GROUPS%) verb+=" ${COMP_WORDS[i]}" ;; esac
        fi ;;
    esac
  done
}

_kvctl() {
  local word=${COMP_WORDS[COMP_CWORD]} verb= awaited= flags= words= files=
  COMPREPLY=()
  if ! _kvctl_read_words; then
    mapfile -t COMPREPLY < <(compgen -c -- "$word")
    return
  fi
  if [[ $word == = ]]; then word=; fi
  case $verb in
%VERBS%
  esac
  case $awaited in
    '') if [[ $word == -* ]]; then words="$flags %COMMON%" files=; fi ;;
    *)
      words= files=
      case "$verb $awaited" in
%VALUES%
      esac ;;
  esac
  if [[ $files ]]; then
    compopt -o filenames 2>/dev/null
    mapfile -t COMPREPLY < <(compgen -f -- "$word")
  else
    mapfile -t COMPREPLY < <(compgen -W "$words" -- "$word")
  fi
}

complete -F _kvctl kvctl
]==]

--- Returns the bash completion of kvctl.
-- @treturn string
function M.kvctl()
  local branches <const>, value_branches <const>, with_value <const>, seen <const> = {}, {}, {}, {}
  local function add_values(pattern, rows)
    for _, row in ipairs(rows) do
      local action <const> = row.choices and ("words='%s'"):format(table.concat(row.choices, " "))
        or row.completes and "files=yes"
      if action then
        value_branches[#value_branches + 1] = ("        %s' %s') %s ;;"):format(pattern, row.flag, action)
      end
      if row.argument and not seen[row.flag] then seen[row.flag], with_value[#with_value + 1] = true, row.flag end
    end
  end
  add_values("*", verbs.COMMON)
  local first_words <const>, groups <const>, second_words <const> = { "help" }, {}, {}
  for _, verb in ipairs(verbs.list) do
    local first <const>, second = verb.name:match "^(%S+) ?(.*)$"
    if not second_words[first] then
      first_words[#first_words + 1], second_words[first] = first, {}
      groups[#groups + 1] = second ~= "" and first or nil
    end
    table.insert(second_words[first], second)
    branches[#branches + 1] = ("    '%s') flags='%s'%s ;;"):format(verb.name, flags(verb.flags, " "),
      verb.words:find "^FILE" and " files=yes" or "")
    add_values(("'%s'"):format(verb.name), verb.flags)
  end
  for _, group in ipairs(groups) do
    branches[#branches + 1] = ("    %s) words='%s' ;;"):format(group, table.concat(second_words[group], " "))
  end
  branches[#branches + 1] = ("    ''|help) words='%s' ;;"):format(table.concat(first_words, " "))
  return (KVCTL_TEMPLATE:gsub("%%([%u_]+)%%", {
    WITH_VALUE = table.concat(with_value, "|"), GROUPS = table.concat(groups, "|"), COMMON = flags(verbs.COMMON, " "),
    VERBS = table.concat(branches, "\n"), VALUES = table.concat(value_branches, "\n"),
  }))
end

return M
