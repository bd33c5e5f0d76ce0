#!/bin/bash
# Runs a command that installs Debian packages, and keeps the packages from starting their services and from creating a
# PostgreSQL cluster. The specs start their own servers. Settings that the machine already has stay as they are.
#
#     spec/clients/without_services.sh apt-get install postgresql
set -eu
created=()
trap 'rm -f "${created[@]}"' EXIT

# create MODE PATH TEXT: creates a file that exists until this script ends.
create() {
  if [ -e "$2" ] || [ -L "$2" ]; then return; fi
  created+=("$2")
  printf '%s\n' "$3" | install -D -m "$1" /dev/stdin "$2"
}

create 755 /usr/sbin/policy-rc.d $'#!/bin/sh\nexit 101'
create 644 /etc/postgresql-common/createcluster.d/kvserver-specs.conf 'create_main_cluster = false'
"$@"
