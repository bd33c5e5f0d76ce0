#!/bin/bash
# Makes the archive of a data format for ../formats_spec.lua, with the released program that wrote this format:
#
#     spec/server/formats/write.sh /path/to/released/kvserver 2 [5]
#
# The archive has a directory `stopped` with a snapshot and a log, a directory `killed` with only a log, and for each
# the listing of the keys, as the released program returned it. In format 1, `killed` belongs to a member of a cluster.
# From format 2 on, the directories have leases and tokens, and there is a backup of `stopped`.
# The last argument is a command level. With it, the archive also has counters, and sessions and locks of Consul's API.
#
# From level 7 on, the name of the archive ends with the program's version, and kvctl must be beside the program. Each
# directory has the commands that its level and the earlier ones have added. The archive also has exports of `stopped`,
# and `cluster` with the directories of three killed members, each with a snapshot and a log.
set -euo pipefail
program=$(realpath "$1") format=$2 level=${3:-0}
name=$format options=(--segment-bytes 4096)
((level == 0)) || name+=-level-$level
((level < 7)) || name+=-$("$program" --version | cut -d' ' -f2)
((level < 8)) || options+=(--max-data-bytes 60000 --retry-window-ms 1000 --max-txn-ops 200)
archive=$(realpath "$(dirname "$0")")/$name.tar.gz
work=$(mktemp -d) url=http://127.0.0.1:7301
peers=n1=127.0.0.1:7302,n2=127.0.0.1:7301,n3=127.0.0.1:7303
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -r "$work"' EXIT
mkdir "$work/archive" && cd "$work/archive"

start() { "$program" "${options[@]}" "$@" >/dev/null 2>&1 & }
wait_ready() { for _ in $(seq 100); do curl -sf $url/readyz >/dev/null && return; sleep 0.1; done; false; }
send() { curl -sfL -X "$1" "$url$2" -d "$3" >/dev/null; }
etcd() { curl -sSfL "$url/v3/$1" -d "$2"; }
encode() { printf %b "$1" | base64; }
put() { echo "{\"key\":\"$(encode "$1")\",\"value\":\"$(encode "$2")\",\"lease\":\"${3:-0}\"}"; }
range() { echo "{\"key\":\"$(encode "$1")\",\"range_end\":\"$(encode "$2")\"}"; }
# Grants a lease with the id $1, or with any id if $1 is 0, and writes the key $2 with it.
put_leased() {
  lease=$(etcd lease/grant "{\"TTL\":86400,\"ID\":\"$1\"}" | jq -er .ID)
  etcd kv/put "$(put "$2" 1 "$lease")"
}
# Prints a transaction that compares the version of the key $1 with $2, and writes the result to the key $3.
txn() {
  echo "{\"compare\":[{\"key\":\"$(encode "$1")\",\"target\":\"VERSION\",\"version\":$2}],
    \"success\":[{\"request_put\":$(put "$3" equal)}],\"failure\":[{\"request_put\":$(put "$3" different)}]}"
}
kvctl() { "$(dirname "$program")/kvctl" --endpoints $url "$@"; }

# Fills most of the quota with old client records. From level 8 on, each `write` makes the leader forget some of them.
fill() {
  for i in $(seq 170); do
    send POST /kv/add "{\"key\":\"filled\",\"client_id\":\"$(printf %060d "$i")\",\"seq\":1}"
  done
  sleep 2
}

# Writes with the commands of the levels from 7 on. The names of the keys begin with $1.
write_etcd() {
  etcd kv/put "$(put "$1/env/QUOTED" "it's \"\$1\"\\n ä")"
  for value in 1 2 3; do revision=$(etcd kv/put "$(put "$1/etcd" $value)" | jq -r .header.revision); done
  etcd kv/compaction "{\"revision\":$revision}"
  put_leased 0 "$1/granted"
  etcd kv/deleterange "$(range "$1/4" "$1/6")"
  etcd kv/txn "$(txn "$1/etcd" 3 "$1/flat")"
  ((level >= 8)) || return 0
  etcd kv/txn "{\"success\":[{\"request_txn\":$(txn "$1/etcd" 4 "$1/nested")}]}"
  etcd kv/txn "$(txn "$1/etcd" 3 "$1/large" | jq '.compare |= [range(130) as $_ | .[]]')"
  ((level >= 9)) || return 0
  for key in "$1/\\xff" "$1/\\x00" "\\xff$1"; do etcd kv/put "$(put "$key" binary)"; done
  etcd kv/deleterange "$(range '\xfe' '\x00')"
  ((level >= 10)) || return 0
  put_leased $((2 ** 52 + 0x$1)) "$1/chosen"
}

# Writes with each kind of command, at the node with the directory $2. The names of the keys and clients begin with $1.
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
  "$program" --console "$2" --rw -e "token.create('$1', { admin = true }).secret" >"${2%/*}.$1.secret"
  ((level > 0)) || return 0
  send POST /kv/add "{\"key\":\"$1/count\",\"by\":7}"
  for lock in held ended; do
    session=$(curl -sf -X PUT $url/v1/session/create -d '{"Name":"ä","TTL":"24h","LockDelay":"60s"}' | jq -r .ID)
    send PUT "/v1/kv/$1/$lock?acquire=$session&flags=42" me
  done
  send PUT "/v1/session/destroy/$session" ""
  send DELETE "/v1/kv/$1/2?recurse" ""
  ((level < 7)) || write_etcd "$1" >/dev/null
}

# Saves what the node with the directory $2 returns, in files whose names begin with $1.
list() {
  curl -sf "$url/kv?limit=1000" >"$1.json"
  ((level > 0)) || return 0
  curl -sf "$url/v1/kv/?recurse" >"$1.consul.json"
  curl -sf $url/v1/session/list >"$1.sessions.json"
  ((level >= 7)) || return 0
  etcd kv/range "$(range '\x00' '\x00')" >"$1.etcd.json"
  "$program" --console "$2" -o json -e 'sessions()' >"$1.clients.json"
}

start --listen 127.0.0.1:7301 --data stopped
wait_ready
((level < 7)) || fill
write a stopped
"$program" --console stopped --rw -e 'raft.snapshot()' >/dev/null
write b stopped
list stopped stopped
[ "$format" = 1 ] || curl -sf $url/backup >backup
if ((level >= 7)); then
  for kind in jsonl csv consul; do kvctl export --format $kind >export.$kind; done
  kvctl export --format env --strip-prefix a/env/ >export.env
fi
kill $! && wait $!

if [ "$format" = 1 ]; then
  for id in n1 n3; do start --id $id --peers $peers --data ../$id; done
  start --id n2 --peers $peers --data killed
else
  start --listen 127.0.0.1:7301 --data killed
fi
wait_ready
write a killed
write b killed
list killed killed
sleep 1 # a follower can apply an entry before the entry is on its own disk
kill -9 $! && { wait $! || true; }

if ((level >= 7)); then
  mkdir cluster
  members=()
  for id in n1 n2 n3; do
    start --id $id --peers $peers --data cluster/$id
    members+=($!)
  done
  wait_ready
  write a cluster/n2
  sleep 1
  for id in n1 n2 n3; do "$program" --console cluster/$id --rw -e 'raft.snapshot()' >/dev/null; done
  write b cluster/n2
  list cluster cluster/n2
  kill -9 "${members[@]}" && { wait || true; }
fi

tar --owner=0 --group=0 --numeric-owner --mtime=@1704067200 --exclude=admin.sock --sort=name -czf "$archive" -- *
