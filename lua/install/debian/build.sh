#!/bin/bash
# build.sh STAGE OUT FILE...: writes OUT/kvserver_VERSION_ARCH.deb, for `make deb`. STAGE/debian/kvserver has the result
# of `make install`. Each FILE belongs to a package whose code is compiled into the program.
set -euo pipefail
umask 022
here=$(realpath "$(dirname "$0")") out=$(realpath "$2")
cd "$1"
shift 2
root=debian/kvserver
doc=$root/usr/share/doc/kvserver
version=$($root/usr/bin/kvserver --version | cut -d ' ' -f 2)
# With the time of the last commit, the same files give the same package.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$here" log -1 --format=%ct 2>/dev/null || date +%s)}

cp "$here/control" debian
cat >debian/changelog <<END
kvserver ($version) unstable; urgency=medium

  * Version $version. To upgrade, see /usr/share/doc/kvserver/manual/upgrade.md.

 -- $(sed -n 's/^Maintainer: //p' debian/control)  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
END

strip --remove-section=.comment --remove-section=.note $root/usr/bin/kvserver
gzip -9 --no-name $root/usr/share/man/man1/*.1
gzip -9 --no-name <debian/changelog >$doc/changelog.gz
install -m 644 "$here/copyright" $doc
install -D -m 644 -t $root/etc "$here/kvserver.lua"
install -D -m 755 -t $root/DEBIAN "$here"/{postinst,prerm,postrm}
echo /etc/kvserver.lua >$root/DEBIAN/conffiles

# A file that no package owns, such as one from LuaRocks, has no copyright file to copy. dpkg-query then says so.
embedded=$(realpath "$@" | xargs dpkg-query --search | cut -d : -f 1 | sort -u) || true
sources=
for package in $embedded; do
  install -D -m 644 "/usr/share/doc/$package/copyright" "$doc/embedded/$package"
  sources+=$(dpkg-query --show --showformat='${source:Package} (= ${source:Version}), ' "$package")
done

(cd $root && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) >$root/DEBIAN/md5sums
dpkg-shlibdeps $root/usr/bin/kvserver
dpkg-gencontrol -P$root "-Vkvserver:Built-Using=$sources"
dpkg-deb --root-owner-group --build $root "$out"
