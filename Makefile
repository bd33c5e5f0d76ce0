# Builds, tests and installs kvserver. `make help` lists all commands. The results of a build are in build/. Builds with
# a sanitizer (SAN=address, SAN=thread) are in build/address/ and build/thread/.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DELETE_ON_ERROR:
.SECONDARY:
MAKEFLAGS += --no-builtin-rules
.DEFAULT_GOAL := all

SAN ?=
BUILD := build$(if $(SAN),/$(SAN))
PREFIX ?= /usr/local
TEST_TIMEOUT ?= $(if $(SAN),1500,600)
CLIENTS_TIMEOUT ?= 2400
FUZZ_SECONDS ?= 60
REPORT ?= $(BUILD)/specs.xml
BENCHES ?=
ARGS ?=
# With WERROR=1, warnings of the compiler are errors. This is not the default, because a new compiler has new warnings.
WERROR ?=
ifeq ($(origin CC),default)
CC := $(if $(shell command -v gcc),gcc,cc)
endif
ifeq ($(SAN),fuzz)
CC := clang
endif

# ---- packages ----

DEBIAN := $(shell . /etc/os-release 2>/dev/null && echo $${VERSION_ID:-})
# Debian 12 has only the C sources of llhttp, in node-llhttp. Newer releases have llhttp as a library.
LLHTTP_PACKAGE := $(if $(filter 12,$(DEBIAN)),node-llhttp,libllhttp-dev)
# Each library is PACKAGE:NAME,NAME,...: its Debian package, and its names for pkg-config on various systems.
LIBRARIES := liblua5.4-dev:lua5.4,lua-5.4,lua54 lua-luv-dev:lua5.4-luv,libluv lua-cjson-dev:lua5.4-cjson,lua-cjson \
             libuv1-dev:libuv libssl-dev:openssl zlib1g-dev:zlib libxxhash-dev:libxxhash libedit-dev:libedit \
             libnghttp2-dev:libnghttp2 $(LLHTTP_PACKAGE):libllhttp
comma := ,
package_of = $(firstword $(subst :, ,$(1)))
names_of = $(subst $(comma), ,$(lastword $(subst :, ,$(1))))
PACKAGES := gcc libc6-dev pkgconf $(foreach library,$(LIBRARIES),$(call package_of,$(library))) lua-argparse \
            lua-luassert lua5.4
TEST_PACKAGES := curl lua-busted jq openssl python3-requests
LINT_PACKAGES := clang clang-format clang-tidy lua-check shellcheck python3-pyflakes golang-go \
                 $(if $(shell command -v npm),,npm)
NPM_LINT_PACKAGES := eslint@9.30.1 @eslint/js@9.30.1 globals@16.3.0 typescript@5.8.3 typescript-eslint@8.35.1
FUZZ_PACKAGES := clang libclang-rt-dev
UI_PACKAGES := chromium chromium-driver $(if $(shell command -v npm),,npm)
PROXY_PACKAGES := nginx-light varnish
GO_CLIENT_PACKAGES := golang-go golang-etcd-server-dev
CLIENT_PACKAGES := python3-consul python3-etcd3 python3-etcd3gw etcd-client etcd-server patroni postgresql haproxy \
                   python3-etcd $(GO_CLIENT_PACKAGES) rabbitmq-server $(if $(shell command -v npm),,npm)
NPM_CLIENT_PACKAGES := etcd3@1.1.2
DEB_PACKAGES := dpkg-dev binutils
# Debian 12 has promtool only in the package of the Prometheus server.
PROMTOOL_PACKAGE := $(if $(filter 12,$(DEBIAN)),prometheus,promtool)
BENCH_PACKAGES = nginx-light wrk etcd-server redis-server redis-tools nghttp2-client $(UI_PACKAGES)

# $(call install,PACKAGES) installs the missing packages. Without root, it prints the command that installs them.
# On a system without dpkg, it does nothing. A second argument is a program that runs `apt-get install`.
define install
command -v dpkg-query >/dev/null || exit 0; \
installed=" $$(dpkg-query -W -f='$${db:Status-Status}=$${Package} ' $(1) 2>/dev/null || true)"; missing=; \
for package in $(1); do \
  case "$$installed" in *" installed=$$package "*) ;; *) missing="$$missing $$package" ;; esac; \
done; \
if [ -z "$$missing" ]; then exit 0; fi; \
if [ "$$(id -u)" != 0 ]; then \
  echo "Packages are missing. Install them with this command, then run make again:"; \
  echo "  sudo apt-get update && sudo apt-get install -y --no-install-recommends$$missing"; \
  exit 1; \
fi; \
export DEBIAN_FRONTEND=noninteractive; \
apt-get -o DPkg::Lock::Timeout=300 update -q; \
$(2) apt-get -o DPkg::Lock::Timeout=300 install -qy --no-install-recommends $$missing
endef

# ---- finding the libraries ----

PKG_CONFIG ?= pkg-config
KNOWN := $(shell for name in $(foreach library,$(LIBRARIES),$(call names_of,$(library))); do \
                   if $(PKG_CONFIG) --exists $$name 2>/dev/null; then echo $$name; fi; done)
found = $(firstword $(filter $(KNOWN),$(call names_of,$(1))))
FOUND := $(strip $(foreach library,$(LIBRARIES),$(call found,$(library))))
pkg_config = $(if $(FOUND),$(shell $(PKG_CONFIG) $(1) $(FOUND)))
LLHTTP_SOURCES := $(if $(filter libllhttp,$(FOUND)),,$(wildcard $(patsubst %,/usr/share/llhttp/%.c,api http llhttp)))
# The compiler of Lua 5.4. Other versions write code that the program cannot load.
LUAC ?= $(firstword $(foreach name,luac5.4 luac54 luac,$(if $(filter 5.4.%,$(shell $(name) -v 2>/dev/null)),$(name))))
LUAC := $(LUAC)
ARGPARSE ?= $(firstword $(wildcard /usr/local/share/lua/5.4/argparse.lua /usr/share/lua/5.4/argparse.lua))
# The folder of Lua modules that has luassert, and the module say, which luassert needs.
LUASSERT_DIR ?= $(patsubst %/luassert,%,$(firstword $(wildcard /usr/local/share/lua/5.4/luassert \
                  /usr/share/lua/5.4/luassert)))
LUASSERT := $(sort $(wildcard $(addprefix $(LUASSERT_DIR)/,luassert/*.lua luassert/*/*.lua say.lua say/init.lua)))

# What the build needs and has not found, in the notation of LIBRARIES.
MISSING := $(if $(shell command -v $(firstword $(CC))),,$(if $(filter clang%,$(CC)),clang,gcc):$(firstword $(CC))) \
           $(if $(shell command -v $(firstword $(PKG_CONFIG))),,pkgconf:pkg-config) \
           $(foreach library,$(filter-out $(if $(LLHTTP_SOURCES),%:libllhttp),$(LIBRARIES)), \
             $(if $(call found,$(library)),,$(library))) \
           $(if $(LUAC),,lua5.4:luac5.4) \
           $(if $(wildcard $(ARGPARSE)),,lua-argparse:argparse.lua) $(if $(LUASSERT),,lua-luassert:luassert)
MISSING_PACKAGES := $(foreach one,$(MISSING),$(call package_of,$(one)))
define MISSING_TEXT
The build needs packages that are missing. On Debian, install them with this command, then run make again:
  sudo apt-get update && sudo apt-get install -y --no-install-recommends $(MISSING_PACKAGES)
On another system, install what provides: $(foreach one,$(MISSING),$(firstword $(call names_of,$(one))))
For files in unusual places, set PKG_CONFIG_PATH (libraries), ARGPARSE (the path of argparse.lua), LUASSERT_DIR or LUAC.
endef

# ---- flags ----

CFLAGS ?= $(if $(SAN),-O1 -g,-O2 -g -D_FORTIFY_SOURCE=2 -fstack-protector-strong)
CPPFLAGS ?=
LDFLAGS ?=
WARNINGS := -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wstrict-prototypes -Wmissing-prototypes \
            -Wswitch-enum -Wundef -Wvla
# In C, the constants of an enum are integers, so they can be mixed with floating-point numbers.
CLANG_WARNINGS := -Wno-enum-float-conversion
WARNINGS += $(if $(findstring clang,$(shell $(CC) --version 2>/dev/null)),$(CLANG_WARNINGS))
STRICT := $(if $(filter-out 0,$(WERROR)),-Werror)
ifeq ($(SAN),address)
SANITIZE := -fsanitize=address,undefined -fno-sanitize-recover=all
else ifeq ($(SAN),thread)
SANITIZE := -fsanitize=thread
else ifeq ($(SAN),fuzz)
SANITIZE := -fsanitize=address,undefined,fuzzer-no-link -fno-sanitize-recover=all
else ifneq ($(SAN),)
$(error SAN=$(SAN): expected nothing, address or thread)
endif
# -isystem turns off the warnings about the headers of libraries.
INCLUDES := -Isrc $(patsubst -I%,-isystem %,$(call pkg_config,--cflags)) \
            $(if $(LLHTTP_SOURCES),-isystem /usr/share/include/llhttp)
COMMON := -std=c11 -D_GNU_SOURCE $(INCLUDES) $(CPPFLAGS) -fno-omit-frame-pointer -fPIE
COMPILE := $(CC) $(COMMON) $(WARNINGS) $(CFLAGS) $(SANITIZE)
# llhttp is not our code, so its warnings are off.
COMPILE_LLHTTP := $(CC) $(COMMON) $(CFLAGS) -O3 $(SANITIZE) -w
# musl takes the stack size of threads from the program file; its default is only 128 KiB.
LINK := $(CC) -pie -rdynamic -Wl,-z,relro,-z,now,-z,stack-size=8388608 $(LDFLAGS) $(SANITIZE)
# Debian's cjson is linked statically, so that the installed program needs one package less.
LIBS := $(patsubst -llua5.4-cjson,-l:liblua5.4-cjson.a,$(call pkg_config,--libs)) -lpthread -lm $(LDLIBS)

# ---- files ----

SOURCES := $(sort $(shell find src -name '*.c')) $(if $(filter thread,$(SAN)),spec/support/tsan_syscall.c)
OBJECTS := $(SOURCES:%.c=$(BUILD)/%.o)
LLHTTP_OBJECTS := $(LLHTTP_SOURCES:/usr/share/llhttp/%.c=$(BUILD)/llhttp/%.o)
# Lua modules that are embedded in the program. Those of kvserver and argparse are compiled, so that a start does not
# have to parse them. The admin scripts, the lessons and luassert stay text.
LUA_FILES := $(patsubst %,$(BUILD)/%c,$(sort $(shell find lua/kvserver -name '*.lua')) lua/argparse.lua) \
             $(sort $(shell find lua/admin lua/lessons -name '*.lua')) $(LUASSERT)
LUA_NAMES := s\#^$(LUASSERT_DIR)/\#\#; s\#^$(BUILD)/\#\#; s\#^lua/\#\#
# The files of the web pages, which are embedded in the program, too.
UI_FILES := $(sort $(wildcard src/ui/*.html src/ui/*.css src/ui/*.js src/ui/*.svg))
EMBEDDED := $(BUILD)/lua_modules.o $(BUILD)/ui_files.o
# C functions for specs. kvserver loads them as a shared object, and provides the libraries that they need.
NATIVE_SOURCES := $(sort $(wildcard spec/native/*.c))
NATIVE_OBJECTS := $(NATIVE_SOURCES:%.c=$(BUILD)/%.o)
# A library that specs load into kvserver with LD_PRELOAD. It is always built without sanitizers, so that it also works
# with a kvserver that has them.
PRELOADED := $(BUILD)/spec/surroundings.so
# Files that `make install` installs with the program.
DOCUMENTS := $(BUILD)/kvserver.1 $(BUILD)/kvserver.bash $(BUILD)/kvserver.service $(BUILD)/kvctl.1 $(BUILD)/kvctl.bash
FUZZ_TARGETS := $(patsubst spec/fuzz/%.c,$(BUILD)/%,$(sort $(wildcard spec/fuzz/fuzz_*.c)))

# ---- the program ----

.PHONY: all program native run test specs check mutants torture soak scenarios reference fuzz fuzz-now bench install clean
.PHONY: help mutants-now requirements lint-scripts FORCE
.PHONY: lint lint-clang lint-format lint-includes lint-purity lint-words lint-lua lint-js lint-tidy
.PHONY: deps deps-lint deps-fuzz deps-bench deps-ui test-ui test-openapi ui-pictures deps-proxies test-proxies
.PHONY: deps-clients deps-python-client test-clients test-python-client deps-etcdctl test-etcdctl test-long
.PHONY: deps-build deb deb-now test-package test-kubernetes test-alerts deps-go-client test-go-client
all: program native $(DOCUMENTS)
program: $(BUILD)/kvserver $(BUILD)/kvctl

# Calls make again, with one job per processor, or with the number of jobs that the user has set with -j.
JOBS = $(if $(findstring jobserver,$(MAKEFLAGS)),,-j$(shell nproc))
AGAIN = $(MAKE) --no-print-directory $(JOBS)

# For each command, make prints a short line; with V=1, it prints the whole command.
V ?=
Q := $(if $(V),,@)
show = $(if $(V),,@echo '$(1)')

requirements: export TEXT := $(MISSING_TEXT)
requirements:
	$(if $(strip $(MISSING)),@echo "$$TEXT" >&2; exit 1)

# $(call stamp,TEXT) writes TEXT to the target file, unless the file already contains it. So make rebuilds the files
# that depend on the target only if TEXT has changed.
define stamp
@mkdir -p $(@D); printf '%s\n' '$(1)' | cmp -s - $@ || printf '%s\n' '$(1)' >$@
endef
$(BUILD)/compile.stamp: FORCE | requirements
	$(call stamp,$(COMPILE) $(COMPILE_LLHTTP))
$(BUILD)/link.stamp: FORCE | requirements
	$(call stamp,$(LINK) $(LIBS) $(OBJECTS) $(LLHTTP_OBJECTS) $(NATIVE_OBJECTS))
$(BUILD)/embedded.stamp: FORCE | requirements
	$(call stamp,$(LUA_FILES) $(UI_FILES))

$(BUILD)/kvserver: $(OBJECTS) $(LLHTTP_OBJECTS) $(EMBEDDED) $(BUILD)/link.stamp
	$(call show,ld $@)
	$(Q)$(LINK) -o $@ $(filter %.o,$^) $(LIBS)

# The program runs as kvctl if it is started under this name.
$(BUILD)/kvctl: | $(BUILD)/kvserver
	$(Q)ln -sf kvserver $@

# The warnings about each file are saved, and WERROR=1 compiles only the files with warnings again. So a change of
# WERROR neither builds everything again nor hides a warning.
SAVE_WARNINGS = 2>&1 | tee $@.warnings >&2
ifneq ($(STRICT),)
$(basename $(shell find $(BUILD)/src $(BUILD)/spec -name '*.warnings' -size +0 2>/dev/null)): FORCE
endif

$(BUILD)/%.o: %.c Makefile $(BUILD)/compile.stamp
	@mkdir -p $(@D)
	$(call show,cc $<)
	$(Q)$(COMPILE) $(STRICT) $(PIC) -MMD -MP -c -o $@ $< $(SAVE_WARNINGS)

$(BUILD)/llhttp/%.o: /usr/share/llhttp/%.c Makefile $(BUILD)/compile.stamp
	@mkdir -p $(@D)
	$(call show,cc $<)
	$(Q)$(COMPILE_LLHTTP) -c -o $@ $<

# $(call embed,SYMBOL,FILES,SED) writes assembly code with the content of the files, and with a table that has the name,
# address and size of each. The sed commands make the names from the paths.
define embed
@{ i=0; table=; echo '.section .note.GNU-stack,"",@progbits'; echo '.section .rodata'; \
  for file in $(2); do \
    echo "n$$i: .asciz \"$$(echo "$$file" | sed '$(3)')\""; \
    echo "b$$i: .incbin \"$$file\""; echo "e$$i:"; \
    table="$$table .quad n$$i, b$$i, e$$i - b$$i\n"; i=$$((i+1)); \
  done; \
  echo '.section .data.rel.ro,"aw"'; echo '.balign 8'; echo '.global $(1)'; echo '$(1):'; \
  printf "$$table"; echo ' .quad 0, 0, 0'; } > $@
endef

# src/script/bindings/preload.c reads the table embedded_lua_modules.
$(BUILD)/lua_modules.S: $(LUA_FILES) Makefile $(BUILD)/embedded.stamp
	$(call embed,embedded_lua_modules,$(LUA_FILES),$(LUA_NAMES); s#\.luac*$$##; s#/init$$##; s#/#.#g)
$(BUILD)/%.luac: %.lua | requirements
	@mkdir -p $(@D)
	$(Q)$(LUAC) -o $@ $<
# Tracebacks name a module by the path that the compiler was given, so the compiler gets a copy.
$(BUILD)/lua/argparse.luac: $(wildcard $(ARGPARSE)) | requirements
	@mkdir -p $(@D)
	$(Q)cp $< $(@:c=) && cd $(BUILD) && $(LUAC) -o lua/argparse.luac lua/argparse.lua

# src/ui/ui.c reads the table embedded_ui_files.
$(BUILD)/ui_files.S: $(UI_FILES:%=$(BUILD)/%.gz) Makefile $(BUILD)/embedded.stamp
	$(call embed,embedded_ui_files,$(UI_FILES:%=$(BUILD)/%.gz),s#.*/##; s#\.gz$$##)
$(BUILD)/src/ui/%.gz: src/ui/%
	@mkdir -p $(@D)
	$(Q)gzip -9 --no-name --stdout $< >$@

$(EMBEDDED): %.o: %.S
	$(Q)$(CC) -c -o $@ $<

-include $(OBJECTS:.o=.d)

# ---- a cluster on this machine ----

# A second make builds the program, because the first make looked for the libraries before `deps` installed them. On a
# terminal, `set -m` lets Ctrl-C stop only the nodes, so that make sees a clean exit.
run: deps
	+@$(AGAIN) program
	@if [ -t 0 ]; then set -m; fi; \
	setpriv --pdeathsig TERM $(BUILD)/kvserver --script scenarios/cluster.lua $(ARGS) || exit $$?

# ---- specs ----

native: $(BUILD)/spec/native.so $(PRELOADED)
	@:
$(NATIVE_OBJECTS): PIC := -fPIC
$(BUILD)/spec/native.so: $(NATIVE_OBJECTS) $(BUILD)/link.stamp
	$(call show,ld $@)
	$(Q)$(CC) -shared -Wl,-z,nodelete $(LDFLAGS) $(SANITIZE) -o $@ $(filter %.o,$^)
$(BUILD)/spec/surroundings.so: spec/support/surroundings.c
$(PRELOADED): Makefile $(BUILD)/compile.stamp
	@mkdir -p $(@D)
	$(call show,cc $(filter %.c,$^))
	$(Q)$(CC) -std=c11 -D_GNU_SOURCE $(WARNINGS) $(STRICT) -O2 -g -fPIC -shared -o $@ $(filter %.c,$^) -lpthread \
	  $(SAVE_WARNINGS)
-include $(NATIVE_OBJECTS:.o=.d)

test: deps
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory specs

# If busted is killed, for example after the timeout, it prints no summary. Then this target prints one.
specs:
	@command -v busted >/dev/null || { echo "The specs need busted. On Debian, make deps installs it." >&2; exit 1; }
	@rm -f $(REPORT); code=0; \
	KVSERVER_SPEC_CPATH="$(BUILD)/spec/?.so" \
	  timeout --foreground --kill-after=10 $(TEST_TIMEOUT) $(BUILD)/kvserver spec/support/run.lua \
	  "$$(command -v busted)" $(REPORT) $(ARGS) || code=$$?; \
	if [ ! -s $(REPORT) ]; then \
	  echo "The specs ended without a report. Exit code: $$code (124: timeout of $(TEST_TIMEOUT) s)."; \
	  echo "0 passed, 1 failed"; exit 1; \
	fi; \
	exit $$code

# The specs with many seeds are called *_long.lua, so that `make test` skips them.
test-long: deps
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-long.xml ARGS="$(or $(ARGS),$(wildcard spec/*/*_long.lua))"

# The specs that click on the web pages need a browser. They are called *_browser.lua, so that `make test` skips them.
test-ui: deps-ui
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-ui.xml ARGS="$(or $(ARGS),$(wildcard spec/ui/*_browser.lua))"

test-proxies: deps-proxies
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-proxies.xml ARGS="spec/proxies/through_proxies.lua $(ARGS)"

# Debian does not have these programs. The specs of each run only if it is on PATH.
OTHER_CLIENTS := consul coredns kube-apiserver tofu traefik vault
SKIPPED_CLIENTS = $(foreach name,$(OTHER_CLIENTS),$(if $(shell command -v $(name)),,spec/clients/$(name)_client.lua))
test-clients: deps-clients
	+@$(AGAIN) all
	@for file in $(SKIPPED_CLIENTS); do \
	  printf '%-56s skipped: %s is not on PATH\n' $$file $$(basename $$file _client.lua); \
	done
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-clients.xml TEST_TIMEOUT=$(CLIENTS_TIMEOUT) \
	  ARGS="$(or $(ARGS),$(filter-out $(SKIPPED_CLIENTS),$(wildcard spec/clients/*_client.lua)))"

test-python-client: deps-python-client
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-clients.xml ARGS=spec/clients/python_client.lua

test-etcdctl: deps-etcdctl
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-etcdctl.xml ARGS=spec/clients/etcdctl_client.lua

test-go-client: deps-go-client
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-go.xml TEST_TIMEOUT=$(CLIENTS_TIMEOUT) \
	  ARGS=spec/clients/short_ride_client.lua

# Each released commit is built once, with its own Makefile, and without the settings of this make. The first one needs
# the library yajl.
RELEASES := $(shell sed -n 's/^  { commit = "\([0-9a-f]*\)".*/\1/p' spec/releases/releases.lua 2>/dev/null)
.PHONY: test-releases
test-releases: deps
	@$(call install,git libyajl-dev)
	+@$(AGAIN) all $(RELEASES:%=build/releases/%/build/kvserver)
	@$(MAKE) --no-print-directory specs REPORT=$(BUILD)/specs-releases.xml TEST_TIMEOUT=$(CLIENTS_TIMEOUT) \
	  ARGS="$(or $(ARGS),$(wildcard spec/releases/*_release.lua))"
build/releases/%/build/kvserver:
	$(call show,release $*)
	@git cat-file -e '$*^{commit}' || { echo "The commit $* is missing. Use a full clone of the repository." >&2; exit 1; }
	$(Q)mkdir -p build/releases/$*/build && git archive $* | tar -x -C build/releases/$*
	$(Q)ln -sf kvserver $(@D)/kvctl
	$(Q)env -u MAKEFLAGS make -C build/releases/$* SAN= CFLAGS='-O0 -w' build/kvserver >/dev/null

test-openapi:
	+@$(AGAIN) all
	@spec/httpapi/typescript/run.sh $(BUILD)/kvserver $(BUILD)/typescript

ui-pictures: deps-ui
	+@$(AGAIN) all
	@LUA_CPATH="$(BUILD)/spec/?.so" $(BUILD)/kvserver spec/ui/pictures.lua $(ARGS)

check lint: export WERROR := 1
check:
	@$(MAKE) --no-print-directory lint
	@$(MAKE) --no-print-directory test
	@$(MAKE) --no-print-directory test-long
	@$(MAKE) --no-print-directory test SAN=address
	@$(MAKE) --no-print-directory test SAN=thread

mutants: deps
	+@$(AGAIN) all
	@$(MAKE) --no-print-directory mutants-now

# A program with a bug runs one test, so a short build is worth more than fast code and debugging information.
mutants-now: export MUTANTS_COMPILE = $(CC) $(COMMON) -Og $(SANITIZE) -Werror=implicit-function-declaration \
                                      -Werror=incompatible-pointer-types -Werror=int-conversion
mutants-now: export MUTANTS_LINK = $(LINK) $(if $(shell command -v ld.gold),-fuse-ld=gold) -Wl,--strip-debug \
                                   $(OBJECTS) $(LLHTTP_OBJECTS) $(EMBEDDED) $(LIBS)
mutants-now:
	@KVSERVER_SPEC_CPATH="$(BUILD)/spec/?.so" $(BUILD)/kvserver --script spec/mutants/run.lua $(ARGS)

torture: deps
	+@$(AGAIN) all
	@$(BUILD)/kvserver --script scenarios/torture.lua $(ARGS)

soak: deps
	+@$(AGAIN) all
	@KVSERVER_SPEC_CPATH="$(BUILD)/spec/?.so" $(BUILD)/kvserver --script scenarios/soak.lua $(ARGS)

# Without ARGS, the specs that use random numbers run first, with a new seed.
scenarios: deps
	+@$(AGAIN) $(if $(ARGS),program,all)
ifeq ($(ARGS),)
	@export KVSERVER_SPEC_SEED=$$SRANDOM; echo "random specs with KVSERVER_SPEC_SEED=$$KVSERVER_SPEC_SEED"; \
	$(MAKE) --no-print-directory specs ARGS="$$(grep -rl --include='*_spec.lua' support.seeded spec | xargs)"
endif
	@$(BUILD)/kvserver --script scenarios/all.lua $(ARGS)

reference: program
	@$(BUILD)/kvserver --script spec/manual/reference/write.lua

# ---- lint ----

TIDY := $(patsubst %.c,$(BUILD)/lint/%.tidy,$(SOURCES) $(NATIVE_SOURCES))
C_FILES := $(sort $(shell find src spec -name '*.[ch]'))
SHELL_FILES := $(wildcard lua/install/debian/*.sh lua/install/debian/p* spec/clients/*.sh spec/install/*.sh \
                          spec/httpapi/*/*.sh scenarios/programs/*.sh lua/install/kubernetes/*.sh)
# These files have no type annotations, so only their syntax is checked.
UNTYPED_JS := $(patsubst %,src/ui/%.js,api charts describe diagram dom explain index keys lab members moment \
                                       pointer report run value)
TYPED_JS := $(filter-out $(UNTYPED_JS),$(wildcard src/ui/*.js))
NPM_LINT := build/npm-lint
LUA_DIRS := $(wildcard lua spec scenarios)

lint: deps deps-lint
	+@$(AGAIN) --keep-going lint-clang lint-format lint-includes lint-purity lint-words lint-lua lint-js lint-tidy \
	  lint-scripts

lint-clang: | requirements # clang has other warnings than gcc
	$(call show,clang)
	$(Q)clang -fsyntax-only $(COMMON) $(WARNINGS) $(CLANG_WARNINGS) -Werror $(filter %.c,$(C_FILES))
lint-format:
	$(call show,clang-format)
	$(Q)clang-format --dry-run -Werror $(C_FILES)
lint-includes: program
	$(call show,include table)
	$(Q)$(BUILD)/kvserver spec/lint/include_table.lua src
	$(Q)$(BUILD)/kvserver spec/lint/gate.lua src
	$(Q)$(BUILD)/kvserver spec/lint/protocols.lua src
	$(Q)$(BUILD)/kvserver spec/lint/layers.lua lua
lint-purity: program
	$(call show,purity of raft/core)
	$(Q)$(BUILD)/kvserver spec/lint/purity.lua $(BUILD)/src/raft/core
lint-words: program
	$(call show,words)
	$(Q)$(BUILD)/kvserver spec/lint/words.lua .
lint-lua:
	$(call show,luacheck)
	$(Q)luacheck --quiet $(LUA_DIRS)
lint-js: # tsc checks the types in the files that have the comment @ts-check
	$(call show,eslint and tsc)
	$(Q)for file in $(UNTYPED_JS); do node --input-type=module --check <$$file; done
	$(Q)$(NPM_LINT)/node_modules/.bin/eslint --config spec/lint/eslint.config.mjs --max-warnings 0 $(TYPED_JS) \
	  $(wildcard spec/*/*.mjs spec/*/*/*.ts)
	$(Q)! grep -L '^// @ts-check' $(TYPED_JS) | sed 's/$$/: expected the line "\/\/ @ts-check"/' | grep .
	$(Q)$(NPM_LINT)/node_modules/.bin/tsc --allowJs --noEmit --strict --target es2022 --module es2022 $(TYPED_JS)
lint-scripts:
	$(call show,shellcheck$(comma) pyflakes and gofmt)
	$(Q)shellcheck --severity=warning $(SHELL_FILES)
	$(Q)/usr/bin/python3 -I -m pyflakes spec scenarios
	$(Q)gofmt -d spec scenarios | { ! grep .; }
lint-tidy: $(TIDY)

# make rebuilds the object file when an included header has changed, and then clang-tidy checks the file again. The
# static analyzer explores at most TIDY_STEPS states per function; its default of 225000 makes lint much slower.
TIDY_STEPS ?= 50000
$(BUILD)/lint/%.tidy: %.c $(BUILD)/%.o .clang-tidy spec/lint/lua_error.h
	@mkdir -p $(@D)
	$(call show,clang-tidy $<)
	@clang-tidy --quiet $< -- $(COMMON) -include spec/lint/lua_error.h \
	  -Xclang -analyzer-config -Xclang max-nodes=$(TIDY_STEPS) 2>$@.err || { cat $@.err; exit 1; }
	@touch $@

# ---- fuzzing ----

fuzz: deps deps-fuzz
	+@$(AGAIN) SAN=fuzz fuzz-now

fuzz-now: $(FUZZ_TARGETS)
	@for target in $^; do \
	  corpus=$$target.corpus; mkdir -p $$corpus; \
	  echo "$$target for $(FUZZ_SECONDS) s"; \
	  FUZZ_CORPUS=$$corpus $$target -max_total_time=$(FUZZ_SECONDS) -len_control=0 -rss_limit_mb=1024 \
	    -print_final_stats=1 -artifact_prefix=$$target. \
	    $$corpus $$(ls -d spec/fuzz/$$(basename $$target).corpus 2>/dev/null || true); \
	done

$(BUILD)/fuzz_%: $(BUILD)/spec/fuzz/fuzz_%.o $(filter-out $(BUILD)/src/main.o,$(OBJECTS)) $(LLHTTP_OBJECTS) \
    $(EMBEDDED) $(BUILD)/link.stamp
	$(call show,ld $@)
	$(Q)$(LINK) -fsanitize=fuzzer -o $@ $(filter %.o,$^) $(LIBS)

-include $(FUZZ_TARGETS:$(BUILD)/%=$(BUILD)/spec/fuzz/%.d)

# ---- benchmarks, packages, installation ----

bench: deps deps-bench
	+@$(AGAIN) program
	@$(BUILD)/kvserver --script scenarios/bench/run.lua --output $(BUILD)/bench $(addprefix --only ,$(BENCHES)) $(ARGS)

deps:
	@$(call install,$(PACKAGES) $(TEST_PACKAGES))
deps-build:
	@$(call install,$(PACKAGES))
deps-lint: deps
	@$(call install,$(LINT_PACKAGES))
	@[ -x $(NPM_LINT)/node_modules/.bin/tsc ] || \
	  npm install --silent --no-audit --no-fund --prefix $(NPM_LINT) $(NPM_LINT_PACKAGES)
deps-fuzz: deps
	@$(call install,$(FUZZ_PACKAGES))
deps-bench: deps
	@$(call install,$(BENCH_PACKAGES))
deps-proxies: deps-ui
	@$(call install,$(PROXY_PACKAGES))
deps-python-client: deps
	@$(call install,python3-consul)
deps-etcdctl: deps
	@$(call install,etcd-client)
deps-go-client: deps
	@$(call install,$(GO_CLIENT_PACKAGES))
deps-clients: deps
	@$(call install,$(CLIENT_PACKAGES),spec/clients/without_services.sh)
	@[ -d build/npm-clients/node_modules/etcd3 ] || \
	  npm install --silent --no-audit --no-fund --ignore-scripts --prefix build/npm-clients $(NPM_CLIENT_PACKAGES)
deps-ui: deps
	@$(call install,$(UI_PACKAGES))
	@[ -f build/npm/node_modules/axe-core/axe.min.js ] || \
	  timeout --foreground 60 npm install --silent --no-audit --no-fund --prefix build/npm axe-core@4 || \
	  echo "npm could not install axe-core. So the specs that look for accessibility faults are pending."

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

clean:
	rm -rf build

# ---- the Debian package ----

deb:
	@$(call install,$(PACKAGES) $(DEB_PACKAGES))
	@rm -rf $(BUILD)/deb $(BUILD)/kvserver_*.deb
	+@$(AGAIN) --silent install PREFIX=/usr DESTDIR=$(BUILD)/deb/debian/kvserver
	+@$(AGAIN) deb-now
# A second make finds the files of the packages that `deb` has installed.
deb-now:
	@lua/install/debian/build.sh $(BUILD)/deb $(BUILD) $(ARGPARSE) $(LUASSERT) $(LLHTTP_SOURCES) \
	  $$($(CC) -print-file-name=liblua5.4-cjson.a)

# ---- checks of the installation, which need more programs than `make test` ----

DEBIAN_ROOT ?= build/debian
KUBERNETES ?= build/kubernetes
PROMTOOL ?= $(or $(shell command -v promtool),build/promtool/usr/bin/promtool)

test-package: deb $(DEBIAN_ROOT)/etc/debian_version
	@$(call install,lintian iproute2 git)
	@spec/install/bare_debian.sh $(BUILD)/kvserver_*.deb $(DEBIAN_ROOT)
$(DEBIAN_ROOT)/etc/debian_version:
	@$(call install,debootstrap)
	debootstrap --variant=minbase $$(. /etc/os-release && echo $$VERSION_CODENAME) $(DEBIAN_ROOT) $(MIRROR)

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
	cd build/promtool; apt-get download $(PROMTOOL_PACKAGE); dpkg-deb --fsys-tarfile *.deb | tar -x ./usr/bin/promtool

# ---- help ----

define HELP
make              build the program and what the specs need; afterwards, you can also run `busted`
make run          build the program and run three nodes on 127.0.0.1:7001 to 7003   ARGS="--log-level warn ..."
make test         build the program, run the specs, and write build/specs.xml   ARGS="spec/kvsm ..."
make test-long    run the specs that need many seeds
make test-ui      click on the web pages in a real browser   ARGS="spec/ui/cluster_browser.lua ..."
make test-proxies use a node through nginx and Varnish, and from a real browser
make test-clients run Patroni, Vault, OpenTofu, Traefik and other clients of Consul and etcd while the leader is killed
make test-releases   build the released commits; use their tools, scenarios, manuals and data with this version
make test-openapi generate a TypeScript client from /openapi.json and run it; needs npm
make test-package check the package with lintian; use it, and make install, on a bare Debian; needs root   MIRROR=URL
make test-kubernetes   apply the manifests to a real API server, and run the pods' configuration; needs micromamba
make test-alerts  check the alert rules with promtool
make ui-pictures  take the pictures of the web pages for the documents
make lint         check the warnings, the format and the include rules, run the linters and tsc
make check        make lint, make test and make test-long, then make test with SAN=address and with SAN=thread
make mutants      add known bugs to the program, one at a time; the tests must find each   ARGS="--only NAME"
make torture      kill nodes under load and cut their power; acknowledged writes must survive   ARGS="--rounds 200"
make soak         run real nodes with 1 GB through 30 minutes of changing workloads and restarts   ARGS="--for 8h"
make scenarios    run all scenarios, simulated with new seeds, then with processes   ARGS="--seeds 1..1000 --only chaos"
make reference    write the generated pages in src/manual/reference
make fuzz         test the parsers with random input   FUZZ_SECONDS=60 (for each parser)
make bench        compare kvserver with nginx, etcd, Consul and Redis in one table   BENCHES="main http" ARGS=--help
make deps         install the packages for run and test; also: deps-build, deps-lint, deps-fuzz, deps-bench, deps-ui
make install      install the commands, manuals, bash completion, systemd unit and examples   PREFIX=/usr/local DESTDIR=
make deb          write the Debian package build/kvserver_VERSION_ARCH.deb
make clean        remove build/

V=1 prints the whole commands. SAN=address or SAN=thread builds with sanitizers, for make, make run and make test.
CC=clang chooses another compiler. WERROR=1 makes warnings errors, as make lint, make check and .ci/run do.
endef
export HELP
help:
	@echo "$$HELP"
