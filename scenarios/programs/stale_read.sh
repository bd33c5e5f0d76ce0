#!/bin/sh
# Mistake: a stale read is taken as current.
# Fix (with --fixed): pass the index of the write as min_index.
set -eu

call() {
  curl -sSfL --retry 10 --retry-delay 1 --retry-all-errors "$@"
}

seq=0
for password in old new; do
  seq=$((seq + 1))
  index=$(call -X PUT "$KVSERVER_URL/kv/password" -d "{\"value\":\"$password\"}" -H 'X-Client-Id: admin' \
    -H "X-Seq: $seq" -o /dev/null -w '%header{x-raft-index}')
done
[ "${1-}" = --fixed ] || index=0
password=$(call "$KVSERVER_URL/kv/password?raw&read=stale&min_index=$index")
[ "$password" = new ] || { echo "the password is still $password" >&2; exit 1; }
