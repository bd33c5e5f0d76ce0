#!/bin/bash
# bare_debian.sh FILE ROOT: follows src/manual/installation.md in copies of ROOT, a bare Debian from debootstrap. Needs
# root. For `make test-dist`, FILE is the archive, which must work without any further package. For `make test-package`,
# FILE is the package. One copy gets the package and no source tree. Another copy gets a clone of the last commit, and
# `make install`. Both must have the same files, and run the same commands. For `make test-fresh`, FILE is a tar
# file of the source, with which fresh.sh follows the README; a third argument is the ARGS of `make test`.
#
# systemd does not run in these copies, so systemctl.sh starts the command of the unit.
set -euo pipefail
package=$(realpath "$1") bare=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

# block SECTION NUMBER [PAGE]: prints a ```sh block of the manual.
block() {
  awk -v title="## $1" -v wanted="$2" '/^## / { inside = $0 == title }
    /^```/ { number += inside && /sh$/; open = /sh$/; next } inside && open && number == wanted' \
    "src/manual/${3:-installation}.md" | grep . || echo "echo 'The section $1 has no block $2.' >&2; exit 1"
}

# inside ROOT COMMANDS [OPTION]: runs commands in /tmp of a copy. Their mounts and processes end with them.
inside() {
  unshare --mount --pid --fork --kill-child ${3:-} bash -ec '
    mount --bind "$1" "$1"; mount -t proc proc "$1/proc"; mount --rbind /dev "$1/dev"
    [ -z "$3" ] || ip link set lo up
    exec chroot "$1" env -i -C /tmp PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 \
      DEBIAN_FRONTEND=noninteractive ${http_proxy:+"http_proxy=$http_proxy"} ${CFLAGS:+"CFLAGS=$CFLAGS"} \
      MAKEFLAGS="-j$(nproc)" bash -e -o pipefail -c "$2"' - "$work/$1" "$2" "${3:-}"
}

copy() {
  cp -a "$bare" "$work/$1"
  cp /etc/hosts /etc/resolv.conf "$work/$1/etc"
  # apt asks no questions, and uses the same mirror as on this machine.
  { echo 'APT::Get::Assume-Yes "true";'; apt-config dump Acquire::http; } >"$work/$1/etc/apt/apt.conf.d/test"
}

# use ROOT PREFIX: starts a node, writes a key, runs a scenario, lets the hook write backups to both directories, and
# reloads the hook. The network has only a loopback device.
use() {
  cp spec/install/systemctl.sh "$work/$1/tmp"
  inside "$1" "
    UNIT=$2/lib/systemd/system/kvserver.service; source systemctl.sh
    $(block "The systemd unit" 1)
    kvserver --script $2/share/doc/kvserver/examples/scenarios/failover.lua
    export KVSERVER_BACKUP_EVERY=1s
    $(block "Backups under systemd" 1 backups | sed "s#/usr/share/#$2/share/#")
    wait_for compgen -G '/var/lib/kvserver/backups/*.backup'
    $(block "Backups under systemd" 2 backups)
    wait_for compgen -G '/mnt/backups/kvserver/*.backup'
    echo 'print \"loaded again\"' >/etc/kvserver-hooks.lua
    systemctl reload kvserver
    wait_for grep 'loaded again' /run/kvserver.log" --net | tee "$work/output"
  grep -q '^hello' "$work/output"
  grep -q '^1 passed, 0 failed' "$work/output"
}

if [[ $package = *.tar ]]; then
  copy fresh
  install -m 644 "$package" "$work/fresh/tmp/source.tar"
  install spec/install/{systemctl,fresh}.sh "$work/fresh/tmp"
  inside fresh "./fresh.sh install"
  inside fresh "setpriv --reuid ann --regid ann --init-groups ./fresh.sh use $(printf %q "${3:-}")" --net
  echo "make run and make test work on Debian $(cat "$bare/etc/debian_version")."
  exit
fi

if [[ $package = *.tar.gz ]]; then
  copy archive
  install -D -t "$work/archive/tmp/build" "$package"
  cp spec/install/{systemctl,archive}.sh "$work/archive/tmp"
  inside archive "$(block "An archive" 1 | grep -v '^make '); bash archive.sh" --net
  cp lua/install/debian/kvserver.lua "$work/archive/etc"
  use archive /usr/local
  echo "The archive works on Debian $(cat "$bare/etc/debian_version")."
  exit
fi

lintian --fail-on error "$package"

copy package
install -D -t "$work/package/tmp/build" "$package"
inside package "apt-get update; $(block "A Debian package" 1 | grep -v '^make ')" >"$work/log" ||
  { cat "$work/log"; exit 1; }
use package /usr
inside package "test -s /usr/share/doc/kvserver/embedded/lua-luv-dev"
dpkg-deb --fsys-tarfile "$package" | tar -t | sed -n 's#^\./usr/\(.*[^/]\)$#\1#p' | sed 's#\.1\.gz$#.1#' |
  grep -Ev '^share/doc/kvserver/(changelog\.gz|copyright|embedded/.*)$' | sort >"$work/packaged"
inside package "apt-get purge kvserver >/dev/null; test ! -e /etc/kvserver.lua; test -e /var/lib/kvserver/kvdata/FORMAT"

copy source
git bundle create --quiet "$work/source/tmp/kvserver.bundle" HEAD
inside source "apt-get update; apt-get install --no-install-recommends git make
  git clone --quiet --bare kvserver.bundle; git clone --quiet file:///tmp/kvserver.git; cd kvserver
  $(block "From the source" 1)
  rm -r /tmp/kvserver*" >"$work/log" 2>&1 || { cat "$work/log"; exit 1; }
cp lua/install/debian/kvserver.lua "$work/source/etc"
use source /usr/local
(cd "$work/source/usr/local" && find bin lib share ! -type d | sort) | diff "$work/packaged" -
echo "The package and make install give the same files, and both work."
