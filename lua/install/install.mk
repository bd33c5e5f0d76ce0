# The part of the Makefile that installs and packages the program, and tests the results.

.PHONY: all install deb deb-now dist dist-now test-package test-dist test-kubernetes test-alerts

PREFIX ?= /usr/local
DEB_PACKAGES := dpkg-dev binutils
# Files that `make install` installs with the program.
DOCUMENTS := $(BUILD)/kvserver.1 $(BUILD)/kvserver.bash $(BUILD)/kvserver.service $(BUILD)/kvctl.1 $(BUILD)/kvctl.bash

all: $(DOCUMENTS)

$(BUILD)/kvserver.1: lua/install/write.lua lua/install/manual.lua $(BUILD)/kvserver
	$(call show,manual $@)
	$(Q)$(BUILD)/kvserver lua/install/write.lua manual >$@
$(BUILD)/kvserver.bash: lua/install/write.lua lua/install/completion.lua $(BUILD)/kvserver
	$(call show,completion $@)
	$(Q)$(BUILD)/kvserver lua/install/write.lua completion >$@
$(BUILD)/kvctl.1: lua/install/write.lua lua/install/manual.lua $(BUILD)/kvserver
	$(call show,manual $@)
	$(Q)$(BUILD)/kvserver lua/install/write.lua manual kvctl >$@
$(BUILD)/kvctl.bash: lua/install/write.lua lua/install/completion.lua $(BUILD)/kvserver
	$(call show,completion $@)
	$(Q)$(BUILD)/kvserver lua/install/write.lua completion kvctl >$@
$(BUILD)/prefix.stamp: FORCE
	$(call stamp,$(PREFIX))
$(BUILD)/kvserver.service: lua/install/kvserver.service.in $(BUILD)/prefix.stamp
	$(call show,unit $@)
	$(Q)sed 's#@PREFIX@#$(PREFIX)#' $< >$@

DOC = $(DESTDIR)$(PREFIX)/share/doc/kvserver
# The scenarios that are left out need the source tree.
EXAMPLE_SCENARIOS := $(filter-out %/torture.lua %/soak.lua %/kubernetes.lua,$(wildcard scenarios/*.lua))

install: program $(DOCUMENTS)
	install -D -m 644 -t $(DOC)/manual src/manual/*.md
	install -D -m 644 -t $(DOC)/manual/reference src/manual/reference/*.md
	install -D -m 644 -t $(DOC)/manual/pictures src/manual/pictures/*.png
	install -D -m 644 -t $(DOC)/examples lua/install/alerts.yml
	install -D -m 644 -t $(DOC)/examples/kubernetes lua/install/kubernetes/*
	@install -D -m 644 -t $(DOC)/examples/scenarios $(EXAMPLE_SCENARIOS)
	install -D -m 644 -t $(DOC)/examples/scenarios/campaign scenarios/campaign/*.lua
	install -D -m 644 -t $(DOC)/examples/scenarios/consul scenarios/consul/*.lua
	install -D -m 644 -t $(DOC)/examples/scenarios/etcd scenarios/etcd/*.lua
	install -D -m 644 -t $(DOC) lua/install/cluster.lua lua/install/backup-hooks.lua
	install -D -m 755 $(BUILD)/kvserver $(DESTDIR)$(PREFIX)/bin/kvserver
	install -D -m 644 $(BUILD)/kvserver.1 $(DESTDIR)$(PREFIX)/share/man/man1/kvserver.1
	install -D -m 644 $(BUILD)/kvserver.bash $(DESTDIR)$(PREFIX)/share/bash-completion/completions/kvserver
	ln -sf kvserver $(DESTDIR)$(PREFIX)/bin/kvctl
	install -D -m 644 $(BUILD)/kvctl.1 $(DESTDIR)$(PREFIX)/share/man/man1/kvctl.1
	install -D -m 644 $(BUILD)/kvctl.bash $(DESTDIR)$(PREFIX)/share/bash-completion/completions/kvctl
	install -D -m 644 $(BUILD)/kvserver.service $(DESTDIR)$(PREFIX)/lib/systemd/system/kvserver.service

# ---- the Debian package ----

deb:
	@$(call install,$(call packages_of,$(MISSING)) $(DEB_PACKAGES))
	@rm -rf $(BUILD)/deb $(BUILD)/kvserver_*.deb
	+@$(AGAIN) --silent install PREFIX=/usr DESTDIR=$(BUILD)/deb/debian/kvserver
	+@$(AGAIN) deb-now
# A second make finds the files of the packages that `deb` has installed.
deb-now:
	@lua/install/debian/build.sh $(BUILD)/deb $(BUILD) $(ARGPARSE) $(LUASSERT) $(LLHTTP_SOURCES) \
	  $$($(CC) -print-file-name=liblua5.4-cjson.a)

# ---- the archive ----

STATIC_LIBS = $(call library_flags,--static) -lpthread -lm $(LDLIBS)
# The static form of some builds of OpenSSL needs zstd.
STATIC_PACKAGES = $(if $(filter -lzstd,$(STATIC_LIBS)),$(call unless,$(PKG_CONFIG) --exists libzstd,libzstd-dev))

dist: deps-build
	@rm -rf $(BUILD)/dist $(BUILD)/kvserver-*.tar.gz
	+@$(AGAIN) --silent install PREFIX=/usr/local DESTDIR=$(BUILD)/dist
	+@$(AGAIN) dist-now
dist-now:
	@$(call install,$(STATIC_PACKAGES))
	$(Q)CC='$(CC)' lua/install/archive/link.sh $(LINK) -s -o $(BUILD)/dist/usr/local/bin/kvserver \
	  $(OBJECTS) $(LLHTTP_OBJECTS) $(EMBEDDED) $(STATIC_LIBS) >$(BUILD)/dist/libraries
	$(Q)lua/install/archive/build.sh $(BUILD)/dist/usr/local $(BUILD) $(ARGPARSE) $(LUASSERT) $(LLHTTP_SOURCES) \
	  $$(cat $(BUILD)/dist/libraries)

# ---- checks of the installation, which need more programs than `make test` ----

# A package fits only the release on which it was built, so that release is the default for the bare Debian.
DEBIAN_SUITE ?= $(shell sed -n 's/^VERSION_CODENAME=\([a-z]*\).*/\1/p' /etc/os-release 2>/dev/null || true)
DEBIAN_ROOT ?= build/debian-$(DEBIAN_SUITE)
KUBERNETES ?= build/kubernetes
# Some systems offer promtool only in the package of the Prometheus server.
PROMTOOL_PACKAGE := promtool/prometheus
PROMTOOL ?= $(or $(shell command -v promtool),build/promtool/usr/bin/promtool)

test-package: deb $(DEBIAN_ROOT)/etc/debian_version
	@$(call install,lintian iproute2 git)
	@spec/install/bare_debian.sh $(BUILD)/kvserver_*.deb $(DEBIAN_ROOT)
test-dist: dist $(DEBIAN_ROOT)/etc/debian_version
	@$(call install,iproute2)
	@spec/install/bare_debian.sh $(BUILD)/kvserver-*.tar.gz $(DEBIAN_ROOT)
$(DEBIAN_ROOT)/etc/debian_version:
	@$(call install,debootstrap)
	debootstrap --variant=minbase $(DEBIAN_SUITE) $(DEBIAN_ROOT) $(MIRROR)

test-kubernetes: deps $(KUBERNETES)/bin/kube-apiserver
	@$(call install,iproute2)
	+@$(AGAIN) program
	@spec/install/kubernetes.sh $(BUILD)/kvserver $(KUBERNETES)/bin
	@$(BUILD)/kvserver --script scenarios/kubernetes.lua
$(KUBERNETES)/bin/kube-apiserver:
	micromamba create --yes --quiet --prefix $(abspath $(KUBERNETES)) -c conda-forge \
	  kubernetes-server kubernetes-client etcd

test-alerts: $(PROMTOOL)
	@spec/install/alerts.sh $(PROMTOOL)
# The package is only unpacked, because its installation would start a server.
build/promtool/usr/bin/promtool:
	rm -rf build/promtool; mkdir -p build/promtool
	cd build/promtool; ../../lua/install/packages.sh download $(PROMTOOL_PACKAGE)
	cd build/promtool; dpkg-deb --fsys-tarfile *.deb | tar -x ./usr/bin/promtool
