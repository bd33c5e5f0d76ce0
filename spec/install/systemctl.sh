# shellcheck shell=bash
# A replacement of systemctl for bare_debian.sh, which reads this file with `source`. UNIT is the path of the unit.
#
# It imitates the settings that decide where the service can write, as systemd.exec(5) describes them: DynamicUser,
# User, StateDirectory, ReadWritePaths, ProtectSystem=strict and PrivateTmp. It applies none of the other limits.

# Prints the values of a setting in the unit and in its drop-in files.
setting() {
  find "$UNIT" /etc/systemd/system \( -path "$UNIT" -o -path '*/kvserver.service.d/*.conf' \) \
    -exec sed -n "s/^$1=//p" {} +
}

start_service() {
  local state user
  state=/var/lib/$(setting StateDirectory)
  user=$(setting User)
  install -d -m "$(setting StateDirectoryMode)" "$state"
  if id "$user" >/dev/null 2>&1; then chown -R "$user:" "$state"; else chown -R 61184:61184 "$state"; fi
  rm -f /run/ready
  mkfifo /run/ready
  # shellcheck disable=SC2046 # each setting is a list of words
  env $(setting Environment) WRITABLE="$state $(setting ReadWritePaths | sed 's/^-//')" unshare --mount bash -ec '
    for path in $WRITABLE; do mount --bind "$path" "$path"; done
    mount -t tmpfs tmpfs /tmp
    mount -o remount,bind,ro /
    cd "$0"
    exec setpriv --reuid "$(stat -c %u .)" --regid "$(stat -c %g .)" --clear-groups --no-new-privs "$@"' \
    "$state" $(setting ExecStart) >/run/ready 2>>/run/kvserver.log &
  MAINPID=$!
  exec 3</run/ready
  read -r -t 120 -u 3 || { cat /run/kvserver.log; return 1; }
}

systemctl() {
  case $1 in
    enable | start) start_service ;;
    stop) kill "$MAINPID"; wait "$MAINPID" ;;
    restart) systemctl stop; start_service ;;
    reload) MAINPID=$MAINPID bash -c "exec $(setting ExecReload)" ;;
    daemon-reload) ;;
    *) echo "systemctl $1: not supported"; return 1 ;;
  esac
}

# wait_for COMMAND...: waits until the command succeeds, for at most two minutes.
wait_for() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > deadline)); then cat /run/kvserver.log; echo "$*: still fails"; return 1; fi
    sleep 0.2
  done
}
