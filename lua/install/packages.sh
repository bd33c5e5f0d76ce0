#!/bin/bash
# Asks dpkg what is installed, and apt what it offers. A PACKAGE of the form A/B stands for the first of these packages
# that apt offers.
#
#   packages.sh install PACKAGE...   installs those that are missing; without root, prints the command and fails
#   packages.sh command PACKAGE...   prints the command that installs them
#   packages.sh download PACKAGE     writes the package file to the working directory
#
# APT_WRAPPER is an optional program that runs `apt-get install`.
set -euo pipefail

# Fails if apt offers none of the alternatives. Before the first `apt-get update`, it offers nothing.
choose() {
  if [[ $1 != */* ]]; then echo "$1"; return; fi
  for name in ${1//\// }; do
    if [[ $(LC_ALL=C apt-cache policy "$name" 2>/dev/null) = *"Candidate: "[0-9]* ]]; then echo "$name"; return; fi
  done
  return 1
}

not_offered() {
  echo "apt offers neither ${1//\// nor }. See \"From the source\" in src/manual/installation.md." >&2
  exit 1
}

# If apt cannot choose yet, the command lets it choose after the update.
print_command() {
  local names='' undecided='' options='-y --no-install-recommends'
  for package; do
    if name=$(choose "$package"); then names+=" $name"; else undecided+=" '${package//\// | }'"; fi
  done
  printf '  sudo apt-get update%s%s\n' "${names:+ && sudo apt-get install $options$names}" \
    "${undecided:+ && sudo apt-get satisfy $options$undecided}"
}

apt_get=(apt-get -q -o DPkg::Lock::Timeout=300)

install_missing() {
  local missing=() names=()
  command -v dpkg-query >/dev/null && command -v apt-get >/dev/null || return 0
  for package; do
    name=$(choose "$package") && dpkg-query -W -f='${db:Status-Status}\n' "$name" 2>/dev/null | grep -qx installed ||
      missing+=("$package")
  done
  [ ${#missing[@]} != 0 ] || return 0
  if [ "$(id -u)" != 0 ]; then
    echo "Packages are missing. Install them with this command, then run make again:"
    print_command "${missing[@]}"
    exit 1
  fi
  "${apt_get[@]}" update
  for package in "${missing[@]}"; do names+=("$(choose "$package")") || not_offered "$package"; done
  DEBIAN_FRONTEND=noninteractive ${APT_WRAPPER:-} "${apt_get[@]}" install -y --no-install-recommends "${names[@]}"
}

download() {
  choose "$1" >/dev/null || "${apt_get[@]}" update
  name=$(choose "$1") || not_offered "$1"
  "${apt_get[@]}" download "$name"
}

case ${1:-} in
  install) install_missing "${@:2}" ;;
  command) print_command "${@:2}" ;;
  download) download "$2" ;;
  *) echo "packages.sh: expected install, command or download" >&2; exit 2 ;;
esac
