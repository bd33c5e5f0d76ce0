#!/bin/sh
# Mistake: a write is retried without a seq, so it can be applied twice.
# Fix (with --fixed): send X-Client-Id and X-Seq.
set -eu

call() {
  curl -sSfL --retry 10 --retry-delay 1 --retry-all-errors "$@"
}

for seq in 1 2 3; do
  if [ "${1-}" = --fixed ]; then
    call -o /dev/null "$KVSERVER_URL/kv/add" -d '{"key":"visits"}' -H 'X-Client-Id: counter' -H "X-Seq: $seq"
  else
    call -o /dev/null "$KVSERVER_URL/kv/add" -d '{"key":"visits"}'
  fi
done
visits=$(call "$KVSERVER_URL/kv/visits?raw")
[ "$visits" = 3 ] || { echo "three visits were counted as $visits" >&2; exit 1; }
