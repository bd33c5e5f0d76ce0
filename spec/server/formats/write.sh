#!/bin/bash
# Makes the archive of a data format for ../formats_spec.lua, with the released program that wrote this format:
#
#     spec/server/formats/write.sh /path/to/released/kvserver 2 [5]
#
# The archive has a directory `stopped` with a snapshot and a log, a directory `killed` with only a log, and for each
# the listing of the keys, as the released program returned it. In format 1, `killed` belongs to a member of a cluster.
# From format 2 on, the directories have leases and tokens, and there is a backup of `stopped`.
# The last argument is a command level. With it, the archive also has counters, and sessions and locks of Consul's API.
set -eu
program=$(realpath "$1") format=$2 level=${3:-}
archive=$(realpath "$(dirname "$0")")/$format${level:+-level-$level}.tar.gz
work=$(mktemp -d) url=http://127.0.0.1:7301
trap 'kill -9 $(jobs -p) 2>/dev/null; rm -r "$work"' EXIT
cd "$work"

start() { "$program" --segment-bytes 4096 "$@" >/dev/null 2>&1 & }
wait_ready() { for _ in $(seq 100); do curl -sf $url/readyz >/dev/null && return; sleep 0.1; done; false; }
send() { curl -sfL -X "$1" "$url$2" -d "$3" >/dev/null; }

# Writes with each kind of command. The names of the keys and clients begin with $1.
write() {
  for i in $(seq 20); do send PUT "/kv/$1/$i" "{\"value\":\"$(printf "%0200d" "$i")\"}"; done
  send PUT "/kv/$1/bytes" '{"value_base64":"/wAK"}'
  send PUT "/kv/$1/%C3%A4%01%22%5C%0A" '{"value":""}'
  send POST /kv/mput "{\"entries\":[{\"key\":\"$1/x\",\"value\":\"1\"},{\"key\":\"$1/y\",\"value\":\"\\n\"}]}"
  send POST /kv/cas "{\"key\":\"$1/x\",\"expected\":\"1\",\"value\":\"2\",\"client_id\":\"$1-ok\",\"seq\":1}"
  send POST /kv/cas "{\"key\":\"$1/x\",\"expected\":\"1\",\"value\":\"3\",\"client_id\":\"$1-failed\",\"seq\":2}" || true
  send POST /kv/mdelete "{\"keys\":[\"$1/1\",\"$1/2\"],\"client_id\":\"$1-deleted\",\"seq\":3}"
  send DELETE "/kv/$1/3" ""
  [ "$format" = 1 ] && return
  send PUT "/kv/$1/leased" '{"value":"1","ttl_ms":86400000}'
  "$program" --console "$2" --rw -e "token.create('$1', { admin = true }).secret" >"$2.$1.secret"
  [ -z "$level" ] && return
  send POST /kv/add "{\"key\":\"$1/count\",\"by\":7}"
  for lock in held ended; do
    session=$(curl -sf -X PUT $url/v1/session/create -d '{"Name":"ä","TTL":"24h","LockDelay":"60s"}' | jq -r .ID)
    send PUT "/v1/kv/$1/$lock?acquire=$session&flags=42" me
  done
  send PUT "/v1/session/destroy/$session" ""
  send DELETE "/v1/kv/$1/2?recurse" ""
}

# Saves what the node returns for the directory $1.
list() {
  curl -sf "$url/kv?limit=1000" >"$1.json"
  [ -z "$level" ] && return
  curl -sf "$url/v1/kv/?recurse" >"$1.consul.json"
  curl -sf $url/v1/session/list >"$1.sessions.json"
}

start --listen 127.0.0.1:7301 --data stopped
wait_ready
write a stopped
"$program" --console stopped --rw -e 'raft.snapshot()' >/dev/null
write b stopped
list stopped
[ "$format" = 1 ] || curl -sf $url/backup >backup
kill $! && wait $!

if [ "$format" = 1 ]; then
  peers=n1=127.0.0.1:7302,n2=127.0.0.1:7301,n3=127.0.0.1:7303
  for id in n1 n3; do start --id $id --peers $peers --data $id; done
  start --id n2 --peers $peers --data killed
else
  start --listen 127.0.0.1:7301 --data killed
fi
wait_ready
write a killed
write b killed
list killed
sleep 1 # a follower can apply an entry before the entry is on its own disk
kill -9 $! && { wait $! || true; }

tar --owner=0 --group=0 --numeric-owner --mtime=@1704067200 --exclude=admin.sock -czf "$archive" \
  stopped* killed* $([ "$format" = 1 ] || echo backup)
