#!/bin/bash
# Makes the archive of a version of the saved log for ../damage_spec.lua, with the program that writes this version:
#
#     spec/saved_log/formats/write.sh build/kvserver 1
#
# The archive has the directory `saved`, with two backups, a restart and a gap. For each index that can be restored,
# `states` has the node's own listing of the keys. `history` has the node's own list of the changes.
set -eu
PATH=$(dirname "$(realpath "$1")"):$PATH
archive=$(realpath "$(dirname "$0")")/$2.tar.gz
work=$(mktemp -d)
export KVSERVER_ENDPOINTS=127.0.0.1:7301
trap 'kill -9 $(jobs -p) 2>/dev/null; rm -r "$work"' EXIT
cd "$work"
mkdir states

status() { curl -sf -H "X-Token: $KVSERVER_TOKEN" $KVSERVER_ENDPOINTS/status | jq ".$1"; }
index() { status last_applied; }
note() { kvctl ls -o json >"states/$(index).json"; }
save() { until kvctl ls --from saved --at "$(index)" >/dev/null 2>&1; do sleep 0.1; done; }
follow() {
  kvctl backup saved --follow &
  follower=$!
  save
  note
}
stop() { kill "$follower" && { wait "$follower" || true; }; }
write() { kvctl "$@" >/dev/null && note; }

kvserver --data data --listen $KVSERVER_ENDPOINTS --tokens --snapshot-threshold 0 >/dev/null 2>&1 &
until KVSERVER_TOKEN=$(kvserver --console data --rw -e 'token.create("ops", { admin = true }).secret'); do sleep 0.1; done
export KVSERVER_TOKEN
kvctl put old 1
follow
write put a 1
write put b "$(printf '\377\n')"
save
stop
write add n 5
write del a
follow
stop
kvctl put lost 1
kvctl put lost 2
curl -sf -X POST -H "X-Token: $KVSERVER_TOKEN" $KVSERVER_ENDPOINTS/snapshot >/dev/null
until [ "$(status first_index)" -gt "$(index)" ]; do sleep 0.1; done
follow
write put a 2
save
write del --all
save
stop
kvctl history --prefix '' -o json >history

tar --owner=0 --group=0 --numeric-owner --mtime=@1704067200 -czf "$archive" saved states history
