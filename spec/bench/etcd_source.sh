#!/bin/bash
# Puts the source of etcd's `benchmark` into FOLDER, as a GOPATH, unless FOLDER exists. No binary package has this tool,
# so it comes from the source package of Debian 13. This needs no root, and leaves the lists of the system's apt alone.
# MIRROR names a Debian mirror.
#
#     spec/bench/etcd_source.sh FOLDER
set -eu -o pipefail
folder=$(realpath -m "$1")
if [ -e "$folder" ]; then exit; fi
mkdir -p "$(dirname "$folder")"
partial=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$partial"' EXIT
cd "$partial"

module=gopath/src/go.etcd.io/etcd/v3
mkdir -p lists/partial "$module"
echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${MIRROR:-http://deb.debian.org/debian}" \
  "trixie main" >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=/dev/null
  -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD")
"${apt[@]}" update --error-on=any
"${apt[@]}" source --download-only etcd
tar -xf etcd_*.orig.tar.?z -C "$module" --strip-components 1 --wildcards --no-wildcards-match-slash \
  '*/tools/benchmark' '*/go.mod'
mv -T gopath "$folder"
