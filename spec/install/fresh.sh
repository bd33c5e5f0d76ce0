#!/bin/bash
# Follows README.md as a new user whose machine is unusual in many ways at once. bare_debian.sh runs this script on a
# bare Debian, where /tmp/source.tar has the source without .git.
#
#   fresh.sh install     as root, with a network: lets `make test` install its packages
#   fresh.sh use ARGS    as the user ann, with only a loopback device: `make run`, and meanwhile `make test ARGS=...`
set -euo pipefail
trap 'echo "fresh.sh: line $LINENO failed" >&2' ERR
source systemctl.sh # for wait_for

export HOME=/srv/ann
project="$HOME/My Projects/ann's kvserver"
refused=http://127.0.0.1:9

# Runs a command with the user's settings. Each of them would break a spec that saw it.
unusual() {
  env -u MAKEFLAGS PATH="$HOME/.pyenv/shims:$PATH" http_proxy=$refused https_proxy=$refused ALL_PROXY=$refused \
    LANG=de_DE.UTF-8 TZ=NPT-5:45 CURL_HOME="$HOME/curl" LUA_PATH='/nowhere/?.lua' LUA_INIT='os.exit(9)' \
    KVSERVER_ENDPOINTS=$refused ETCDCTL_ENDPOINTS=$refused "$@"
}

install_packages() {
  # apt keeps the real proxy of this machine, if there is one.
  echo "Acquire::http::Proxy \"${http_proxy:-DIRECT}\";" >/etc/apt/apt.conf.d/00proxy
  apt-get -qq update
  apt-get -qq install --no-install-recommends make
  useradd --home-dir "$HOME" ann
  mkdir -p "$project" "$HOME/.pyenv/shims" "$HOME/curl"
  echo include >"$HOME/curl/.curlrc"
  # This Python claims to have the module requests, and runs nothing else.
  printf '#!/bin/sh\ncase "$*" in *"import requests") ;; *) exit 9 ;; esac\n' >"$HOME/.pyenv/shims/python3"
  chmod +x "$HOME/.pyenv/shims/python3"
  cd "$project"
  tar -xf /tmp/source.tar

  if unusual setpriv --reuid ann make run &>/tmp/refusal; then false; fi
  grep 'sudo apt-get install' /tmp/refusal
  # These specs do more as root.
  unusual make test ARGS="$(grep -rlE --include='*_spec.lua' 'getuid|needs (root|a network namespace)' spec | xargs)"
  chown -R ann: "$HOME"
}

use() {
  cd "$project"
  ulimit -Sn 1024
  unusual make run &>/tmp/run.log &
  wait_for grep -q 'Ctrl-C stops the nodes' /tmp/run.log || { cat /tmp/run.log; false; }

  sed -n '/^## Use it over HTTP/,/^```$/p' README.md | sed '1,/^```console/d; $d' >/tmp/shown
  sed -n 's/^\$ \(.*\)/\1; echo/p' /tmp/shown | bash -e 2>/dev/null | grep . | tee /tmp/printed
  diff <(grep -v '^\$ ' /tmp/shown | tr -d 0-9) <(tr -d 0-9 </tmp/printed) # a further election changes the indices

  unusual build/kvserver --script scenarios/failover.lua --world child
  unusual make test ARGS="$1"

  # `make run` has printed the commands that kill the leader and start it again.
  eval "$(grep '^  kill -9 ' /tmp/run.log)"
  wait_for build/kvctl put greeting again --endpoints 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  eval "$(grep ' &$' /tmp/run.log)" &>/tmp/again.log
  wait_for grep 'ready on' /tmp/again.log
}

case $1 in
  install) install_packages ;;
  use) use "$2" ;;
esac
