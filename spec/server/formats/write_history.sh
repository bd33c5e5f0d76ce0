#!/bin/bash
# Makes the archive of a version of the file HISTORY for ../history_spec.lua, with the released program that wrote it:
#
#     spec/server/formats/write_history.sh /path/to/released/kvserver 1
#
# The directory `stopped` has its changes before its snapshot. The file `index` names the state before the deletion.
set -euo pipefail
program=$(realpath "$1") archive=$(realpath "$(dirname "$0")")/history-$2.tar.gz
work=$(mktemp -d) url=http://127.0.0.1:7301
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -r "$work"' EXIT
cd "$work"

send() { curl -sf -X "$1" "$url$2" -d "${3:-}"; }

"$program" --segment-bytes 4096 --listen 127.0.0.1:7301 --data stopped >/dev/null 2>&1 &
curl -sf --retry 10 --retry-all-errors $url/readyz
session=$(send PUT /v1/session/create '{"Behavior":"delete","TTL":"24h"}' | jq -r .ID)
send PUT "/v1/kv/old/held?acquire=$session" 1
send PUT "/v1/kv/old/flagged?flags=7" 2
send PUT "/kv/old/leased?raw&ttl=24h" 3
send PUT "/v1/kv/same?flags=8" 4
send GET /kv/same | jq .modified >index
send DELETE "/kv?prefix=old/"
"$program" --console stopped --rw -e 'raft.snapshot()'
kill $! && wait $!
tar --owner=0 --group=0 --numeric-owner --mtime=@1704067200 --exclude=admin.sock --sort=name -czf "$archive" -- *
