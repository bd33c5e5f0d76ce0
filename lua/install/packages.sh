#!/bin/bash
# Asks dpkg what is installed, and apt what it offers. A PACKAGE of the form A/B stands for the first of these packages
# that apt offers.
#
#   packages.sh install PACKAGE...     installs those that are missing; without root, prints the command and fails
#   packages.sh command PACKAGE...     prints the command that installs them
#   packages.sh obstacles PACKAGE...   prints a line for each that apt is known to lack, or to have only too old
#   packages.sh useless PACKAGE...     prints a line for each that is installed, although the build cannot find it
#   packages.sh download PACKAGE       writes the package file to the working directory
#   packages.sh container              prints the commands for a container; this also works with the bash 3 of macOS
#
# APT_WRAPPER is an optional program that runs `apt-get install`. OLDEST_VERSIONS is a list of PACKAGE=VERSION.
set -euo pipefail

# src/manual/installation.md has the same commands.
print_container() {
  cat <<'END'
A container of Debian 13 has all that kvserver needs. Start one in this folder, with docker or podman:
  docker run -it --init --name kvserver --security-opt label=disable -v "$PWD:/source:ro" debian:13
Then, in the container:
  cp -R /source /kvserver && cd /kvserver && rm -rf build
  apt-get update && apt-get install -y --no-install-recommends make
  make run
Its nodes serve only the container. For a second terminal there:
  docker exec -it -w /kvserver kvserver bash
END
}

# Containers turn off apt's cache. Without one of its own, this script would wait seconds for each package.
cache=''
if [ ! -e /var/cache/apt/pkgcache.bin ] && cache=$(mktemp -d 2>/dev/null); then trap 'rm -rf "$cache"' EXIT; fi

policy() {
  LC_ALL=C apt-cache policy "$1" ${cache:+-o "Dir::Cache::pkgcache=$cache/packages"} 2>/dev/null
}

# Prints the version that apt offers, without an epoch; or nothing.
candidate() {
  policy "$1" | sed -n 's/^ *Candidate: \([0-9]*:\)\{0,1\}\([0-9].*\)/\2/p' || true
}

is_installed() {
  dpkg-query -W -f='${db:Status-Status}\n' "$1" 2>/dev/null | grep -qx installed
}

# Fails if apt offers none of the alternatives. Before the first `apt-get update`, it offers nothing.
choose() {
  if [[ $1 != */* ]]; then echo "$1"; return; fi
  for name in ${1//\// }; do
    if [ -n "$(candidate "$name")" ]; then echo "$name"; return; fi
  done
  return 1
}

not_offered() {
  echo "apt offers neither ${1//\// nor }. See \"From the source\" in src/manual/installation.md." >&2
  print_container >&2
  exit 1
}

print_too_old() {
  for row in ${OLDEST_VERSIONS:-}; do
    local name=${row%=*} oldest=${row#*=} version
    [[ " $* " = *" $name "* ]] || continue
    version=$(candidate "$name")
    if [ -n "$version" ] && ! printf '%s\n' "$oldest" "$version" | sort -CV; then
      echo "The build needs $name $oldest or newer, but apt offers $version."
    fi
  done
}

# Without its package lists, apt knows only what is installed. Then it is too early to say that it lacks a package.
print_obstacles() {
  local lacking=() has_lists=''
  command -v apt-get >/dev/null || return 0
  print_too_old "$@"
  [[ $(policy dpkg) != *" Packages"* ]] || has_lists=yes
  for package; do
    if ! name=$(choose "$package") || [ -z "$(candidate "$name")" ]; then
      lacking+=("${package//\// or }")
    elif ! is_installed "$name"; then
      has_lists=yes
    fi
  done
  [ -z "$has_lists" ] || [ ${#lacking[@]} = 0 ] || printf 'apt does not offer %s.\n' "${lacking[@]}"
}

print_useless() {
  for package; do
    if is_installed "$package"; then echo "$package is installed, but has no library for Lua 5.4."; fi
  done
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
    name=$(choose "$package") && is_installed "$name" || missing+=("$package")
  done
  [ ${#missing[@]} != 0 ] || return 0
  if [ "$(id -u)" != 0 ]; then
    echo "Packages are missing. Install them with this command, then run make again:"
    print_command "${missing[@]}"
    exit 1
  fi
  "${apt_get[@]}" update
  if print_too_old "${missing[@]}" | grep . >&2; then print_container >&2; exit 1; fi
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
  obstacles) print_obstacles "${@:2}" ;;
  useless) print_useless "${@:2}" ;;
  download) download "$2" ;;
  container) print_container ;;
  *) echo "packages.sh: expected install, command, obstacles, useless, download or container" >&2; exit 2 ;;
esac
