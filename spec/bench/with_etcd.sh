#!/bin/bash
# Runs a command with etcd and its Go client in version 3.5 or newer. If the installed ones are older, the command gets
# those of a Debian 13 in FOLDER, which this script creates if necessary. MIRROR names a Debian mirror.
#
#     spec/bench/with_etcd.sh FOLDER COMMAND...
set -eu -o pipefail
folder=$(realpath -m "$1")
shift

# Succeeds if the first version number of the input is 3.5 or higher.
is_recent() {
  local version
  version=$(grep -oE '[0-9]+\.[0-9]+' | sed -n 1p) && printf '3.5\n%s\n' "$version" | sort -CV
}

# are_recent ETCD GO GOPATH
are_recent() {
  "$1" --version | is_recent && "$2" version >/dev/null &&
    grep -E '^\s*Version +=' "$3/src/go.etcd.io/etcd/api/version/version.go" | is_recent
} 2>/dev/null

# The packages are only unpacked, so no service starts. An interrupted run leaves no incomplete FOLDER.
create_folder() {
  echo "Downloading etcd, its client and Go from Debian 13 into $folder" >&2
  mkdir -p "$(dirname "$folder")"
  partial=$(mktemp -d "$folder.XXXXXX")
  trap 'rm -rf --one-file-system "$partial"' EXIT
  chmod 755 "$partial"
  debootstrap --variant=minbase trixie "$partial" ${MIRROR:+"$MIRROR"}
  chroot "$partial" sh -ec 'unset TMPDIR; apt-get clean; apt-get update -q
    apt-get install -qy --download-only --no-install-recommends etcd-server golang-go golang-etcd-server-dev
    for package in /var/cache/apt/archives/*.deb; do dpkg-deb -x "$package" /; done
    apt-get clean'
  mv -T "$partial" "$folder"
}

if are_recent "${KVSERVER_SPEC_ETCD:-etcd}" go "${KVSERVER_SPEC_GOPATH:-/usr/share/gocode}"; then exec "$@"; fi
if [ ! -e "$folder" ]; then
  if [ "$(id -u)" != 0 ] || ! command -v debootstrap >/dev/null; then
    echo "etcd 3.5 or its Go client is missing, and creating $folder needs root and debootstrap." \
      "This run uses the installed versions, and names them below its table." >&2
    exec "$@"
  fi
  create_folder >&2
fi
export KVSERVER_SPEC_ETCD=$folder/usr/bin/etcd KVSERVER_SPEC_GOPATH=$folder/usr/share/gocode
export GOROOT=$folder/usr/lib/go PATH=$folder/usr/lib/go/bin:$PATH
if ! are_recent "$KVSERVER_SPEC_ETCD" "$GOROOT/bin/go" "$KVSERVER_SPEC_GOPATH"; then
  echo "$folder: expected a Debian 13 with etcd-server, golang-go and golang-etcd-server-dev." \
    "To create one, name a folder that does not exist." >&2
  exit 1
fi
exec "$@"
