#!/bin/bash
# build.sh STAGE OUT FILE...: writes OUT/kvserver-VERSION-linux-ARCH.tar.gz, for `make dist`. STAGE has the result of
# `make install`, with the program from link.sh. The code of each FILE is compiled into the program. LICENSES is a
# directory with the licenses of those that dpkg does not know.
set -euo pipefail
stage=$1 out=$2
shift 2
program=$stage/bin/kvserver licenses=$stage/share/doc/kvserver/licenses
name=kvserver-$("$program" --version | cut -d ' ' -f 2)-linux-$(uname -m)

mkdir -p "$licenses"
if [ -n "${LICENSES:-}" ]; then cp -RL "$LICENSES/." "$licenses"; fi
if ! packages=$(realpath "$@" | xargs dpkg-query --search | cut -d : -f 1 | sort -u) && [ -z "${LICENSES:-}" ]; then
  echo "make dist found no license for code that is not from dpkg. Name a directory of licenses with LICENSES=DIR." >&2
  exit 1
fi
for package in $packages; do
  cp "/usr/share/doc/$package/copyright" "$licenses/$package"
  dpkg-query --show "$package" >>"$licenses/versions"
done
# Debian's copyright files only refer to the common licenses.
for common in /usr/share/common-licenses/*; do
  if grep -qrF "$common" "$licenses"; then install -D -m 644 -t "$licenses/common-licenses" "$common"; fi
done

# With the time of the last commit, the same files give the same archive.
time=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
tar -c -C "$stage" --sort=name --mtime="@$time" --owner=0 --group=0 --numeric-owner --mode=go=rX \
  --transform="s#^#$name/#S" bin lib share | gzip --no-name >"$out/$name.tar.gz"
glibc=$(objdump -p "$program" | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -n 1)
echo "Wrote $out/$name.tar.gz, which needs glibc $glibc or newer."
