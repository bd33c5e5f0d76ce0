#!/bin/bash
# The containers of spec/support/machines.lua. Needs root.
#
#   machine.sh make BARE ROOT DEB...    copies BARE, a Debian from debootstrap, to ROOT, and installs systemd, sshd, curl
#                                       and the dependencies of each DEB, because the machines reach no mirror
#   machine.sh boot ROOT NETWORK NAME   runs a machine in the network namespace at the path NETWORK. Prints the pid of its
#                                       systemd, and kills it when stdin has a line or ends
set -euo pipefail

make_root() {
  local bare=$1 root=$2 depends package
  depends=$(for package in "${@:3}"; do dpkg-deb --field "$package" Depends; done | paste -sd ,)
  rm -rf --one-file-system "$root"
  cp -a "$bare" "$root"
  cp /etc/hosts /etc/resolv.conf "$root/etc"
  { echo 'APT::Get::Assume-Yes "true";'; apt-config dump Acquire::http; } >"$root/etc/apt/apt.conf.d/test"
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d" # starts no service here
  # shellcheck disable=SC2016 # the inner shell expands these
  unshare --mount --pid --fork --kill-child bash -ec 'mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"
    exec chroot "$0" env DEBIAN_FRONTEND=noninteractive bash -ec "$1" - "$2"' "$root" '
    apt-get update -qq
    apt-get satisfy -qq --no-install-recommends "systemd, dbus, openssh-server, curl, $1" >/dev/null
    ssh-keygen -q -t ed25519 -N "" -f ~root/.ssh/id_ed25519
    cp ~root/.ssh/id_ed25519.pub ~root/.ssh/authorized_keys
    printf "StrictHostKeyChecking no\nLogLevel error\n" >~root/.ssh/config' "$depends"
  rm -f "$root/usr/sbin/policy-rc.d" "$root/etc/hostname"
  : >"$root/etc/machine-id"
}

boot() {
  local groups=() group systemd=''
  # Without a systemd outside, nobody gives the container a control group of its own.
  for group in $(findmnt -rn -o TARGET -t cgroup2) $(findmnt -rn -o TARGET -t cgroup -O name=systemd); do
    mkdir "$group/kvserver-machine-$$"
    groups+=("$group/kvserver-machine-$$")
  done
  if [ ${#groups[@]} = 0 ]; then echo "machine.sh: found no hierarchy of control groups" >&2; exit 1; fi
  (
    for group in "${groups[@]}"; do echo "$BASHPID" >"$group/cgroup.procs"; done
    # systemd 257 gives a service its directory through an id-mapped mount. tmpfs supports that, but an overlay does not.
    exec systemd-nspawn --quiet --boot --directory "$1" --volatile=overlay --network-namespace-path "$2" --machine "$3-$$" \
      --hostname "$3" --register=no --keep-unit --console=passive --resolv-conf=off --link-journal=no \
      --tmpfs /var/lib/private:mode=0700
  ) &
  local container=$!
  while [ -z "$systemd" ] && kill -0 "$container"; do
    sleep 0.1
    systemd=$(pgrep --parent "$container" --exact systemd || true)
  done
  if [ -n "$systemd" ]; then
    echo "systemd has the pid $systemd"
    read -r || true
    kill -KILL "$systemd" || true
  fi
  wait "$container" || true
  find "${groups[@]}" -depth -type d -delete
}

case $1 in
  make) make_root "${@:2}" ;;
  boot) boot "${@:2}" ;;
esac
