# shellcheck shell=bash
# Uses the parts of the archive's program whose libraries could need files of the system: TLS, host names, and the line
# editor. bare_debian.sh runs this script after it has unpacked the archive in /usr/local.
set -euo pipefail
trap 'echo "archive.sh: line $LINENO failed" >&2' ERR
source systemctl.sh # for wait_for

if ldd /usr/local/bin/kvserver | grep -Ev 'linux-vdso|ld-linux|lib[cm]\.so'; then exit 1; fi
for name in libssl-dev liblua5.4-dev lua-luv-dev common-licenses/Apache-2.0; do
  test -s /usr/local/share/doc/kvserver/licenses/$name
done

kvserver --pki certs n1=localhost
kvserver --id n1 --data kvdata --listen 127.0.0.1:7000 --tls-required \
  --tls-cert certs/n1/cert.pem --tls-key certs/n1/key.pem --tls-ca certs/n1/ca.pem &>/run/kvserver.log &
export KVSERVER_ENDPOINTS=https://localhost:7000 KVSERVER_CA=certs/ca.pem
wait_for kvctl put greeting hello
test "$(kvctl get greeting)" = hello

# `script` gives the console a terminal. The statement is valid only if the key Left has moved the cursor.
{
  wait_for grep 'leader' screen >&2
  printf 'kv.get("greeting"):upper)\e[D(\r'
  wait_for grep HELLO screen >&2
  printf '\\q\r'
} | TERM=xterm timeout 300 script --quiet --return --flush --command 'kvserver --console kvdata' screen
if grep -i 'termcap\|dumb' screen; then exit 1; fi
