#!/bin/bash
# Gives the specs the same environment on every machine, so that the user's proxies, locale, dotfiles and variables
# cannot change a result. The check and the run use the same programs, because both look them up here.
#
#   environment.sh missing          prints what the specs lack, as words of the form PACKAGE:NAME
#   environment.sh run COMMAND...   runs the command in this environment
set -euo pipefail

# The programs that a minimal Debian lacks.
programs=(curl:curl jq:jq openssl:openssl python3:python3 lua-busted:busted)

# Prints the path of a program, and prefers the system's own. With apt, no other Python or busted counts, because one
# from pyenv, conda or LuaRocks would not fit the modules that apt installs.
find_program() {
  local places=/usr/bin:$PATH
  if [[ $1 = python3 || $1 = busted ]] && command -v apt-get >/dev/null; then places=/usr/bin; fi
  PATH=$places command -v "$1"
}

# Only these variables reach the specs: their own settings, those of the sanitizers, and those that the specs of the
# Makefile need to find the compiler and the libraries.
kept='KVSERVER_(SPEC_.*|LUA|GOLDEN)|UPDATE_TRANSCRIPTS|HOSTILE_ROUNDS|MUTANTS_.*|NODE_PATH|[A-Z]+SAN_.*'
kept+='|CC|(C|CPP|LD)FLAGS|CPATH|(LD_)?LIBRARY_PATH|PKG_CONFIG.*|(LLHTTP|LUV)_.*|CJSON_LIBS|ARGPARSE'
kept+='|LUASSERT_DIR|LUAC|LUA_ARCHIVE'

# Without apt, busted may be in the user's own tree of LuaRocks, which only the variables of Lua name.
[ -e /usr/bin/busted ] || kept+='|LUA_C?PATH(_5_4)?'

# The specs put scripts and sockets into temporary directories, and the path of a socket has at most 107 bytes.
home=
for parent in "${TMPDIR:-/tmp}" /tmp /var/tmp /dev/shm; do
  [[ $parent =~ ^(/[a-zA-Z0-9_-]+)+/?$ && ${#parent} -le 30 && -w $parent ]] || continue
  home=$(mktemp -d "${parent%/}/kvserver-home-XXXXXX") || continue
  install /dev/null "$home/script" && [ -x "$home/script" ] && break # fails on a file system with noexec
  rm -r "$home"
done
[ -d "$home" ] || { echo "Set TMPDIR to a short path in which the specs can run scripts." >&2; exit 1; }
trap 'rm -rf "$home"' EXIT

umask 022
chmod 755 "$home" # as root, some specs change their user
mkdir "$home/bin"
for program in "${programs[@]#*:}"; do
  if path=$(find_program "$program"); then ln -s "$path" "$home/bin"; fi
done

# Without SHLVL, a bash whose input is a socket takes itself for a remote shell, and reads /etc/bash.bashrc.
variables=("PATH=$home/bin:$PATH" "HOME=$home" "TMPDIR=${parent%/}" LANG=C.UTF-8 PYTHONDONTWRITEBYTECODE=1 SHLVL=1)
for name in $(compgen -e); do
  if [[ $name =~ ^($kept)$ ]]; then variables+=("$name=${!name}"); fi
done
run() { env -i "${variables[@]}" "$@"; }

case ${1:-} in
  missing)
    for program in "${programs[@]}"; do [ -e "$home/bin/${program#*:}" ] || echo "$program"; done
    run "$home/bin/python3" -c 'import requests' &>/dev/null || echo python3-requests:python3-requests
    ;;
  run) run "${@:2}" ;;
  *) echo "environment.sh: expected missing or run" >&2; exit 2 ;;
esac
