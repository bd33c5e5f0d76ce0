# The part of the Makefile that finds what the build needs, checks the versions, and installs what is missing. It looks
# for the libraries and programs themselves, so it does not matter where they come from.

.PHONY: requirements deps deps-build

# ---- finding the libraries ----

PKG_CONFIG ?= pkg-config
# Some systems offer only the C sources of llhttp, in node-llhttp.
LLHTTP_PACKAGE := libllhttp-dev/node-llhttp
# Each library is PACKAGE:NAME,NAME,...: its package for apt, and its names for pkg-config on various systems.
LIBRARIES := liblua5.4-dev:lua5.4,lua-5.4,lua54,lua lua-luv-dev:lua5.4-luv,libluv \
             $(if $(CJSON_LIBS),,lua-cjson-dev:lua5.4-cjson,lua-cjson) \
             libuv1-dev:libuv libssl-dev:openssl zlib1g-dev:zlib libxxhash-dev:libxxhash libedit-dev:libedit \
             libnghttp2-dev:libnghttp2 $(if $(LLHTTP_LIBS)$(LLHTTP_DIR),,$(LLHTTP_PACKAGE):libllhttp)
comma := ,
packages_of = $(foreach one,$(1),$(firstword $(subst :, ,$(one))))
names_of = $(subst $(comma), ,$(lastword $(subst :, ,$(1))))
first_names_of = $(foreach one,$(1),$(firstword $(call names_of,$(one))))
# The plain name lua can stand for any version.
KNOWN := $(shell for name in $(foreach library,$(LIBRARIES),$(call names_of,$(library))); do \
                   if [ $$name = lua ]; then query='lua >= 5.4 lua < 5.5'; else query=$$name; fi; \
                   if $(PKG_CONFIG) --exists "$$query" 2>/dev/null; then echo $$name; fi; done)
found = $(firstword $(filter $(KNOWN),$(call names_of,$(1))))
FOUND := $(strip $(foreach library,$(LIBRARIES),$(call found,$(library))))
pkg_config = $(if $(FOUND),$(shell $(PKG_CONFIG) $(1) $(FOUND)))

# Without a library, llhttp is compiled from the three C files in LLHTTP_DIR.
ifeq ($(LLHTTP_LIBS)$(filter libllhttp,$(FOUND)),)
LLHTTP_DIR ?= /usr/share/llhttp
LLHTTP_SOURCES := $(wildcard $(patsubst %,$(LLHTTP_DIR)/%.c,api http llhttp))
LLHTTP_CFLAGS ?= $(patsubst %/llhttp.h,-I%,$(abspath $(firstword $(wildcard \
                   $(patsubst %,$(LLHTTP_DIR)/%/llhttp.h,. ../include ../include/llhttp)))))
endif
# LuaRocks and most systems have cjson only as a Lua module, which the linker accepts as a library.
ifeq ($(filter %-cjson,$(FOUND)),)
CJSON_LIBS ?= $(firstword $(wildcard $(patsubst %,%/lua/5.4/cjson.so,/usr/local/lib /usr/lib64 /usr/lib)))
endif
LIBRARY_CFLAGS := $(call pkg_config,--cflags) $(LLHTTP_CFLAGS)
# $(call library_flags,OPTIONS) gives the flags for the linker. OPTIONS are for pkg-config.
library_flags = $(CJSON_LIBS) $(LLHTTP_LIBS) $(call pkg_config,--libs $(1))

# The compiler of Lua 5.4. Other versions write code that the program cannot load.
LUAC ?= $(firstword $(foreach name,luac5.4 luac54 luac,$(if $(filter 5.4.%,$(shell $(name) -v 2>/dev/null)),$(name))))
LUAC := $(LUAC)
ARGPARSE ?= $(firstword $(wildcard /usr/local/share/lua/5.4/argparse.lua /usr/share/lua/5.4/argparse.lua))
# The folder of Lua modules that has luassert, and the module say, which luassert needs.
LUASSERT_DIR ?= $(patsubst %/luassert,%,$(firstword $(wildcard /usr/local/share/lua/5.4/luassert \
                  /usr/share/lua/5.4/luassert)))
LUASSERT := $(sort $(wildcard $(addprefix $(LUASSERT_DIR)/,luassert/*.lua luassert/*/*.lua say.lua say/init.lua)))

# ---- what is missing, in the notation of LIBRARIES ----

# $(call unless,COMMAND,TEXT) gives TEXT if the command fails.
unless = $(if $(shell { $(1); } >/dev/null 2>&1 && echo ok),,$(2))
missing_programs = $(foreach one,$(1),$(call unless,command -v $(call names_of,$(one)),$(one)))
# $(call preprocess,HEADER) is a command that prints the declarations and macros of a header.
preprocess = $(CC) $(LIBRARY_CFLAGS) $(CPPFLAGS) $(CFLAGS) -E -dD -include $(1) -x c /dev/null

MISSING := $(strip \
  $(call missing_programs,$(if $(filter clang%,$(CC)),clang,gcc):$(firstword $(CC))) \
  $(call unless,$(call preprocess,stdio.h),libc6-dev:stdio.h) \
  $(call missing_programs,pkgconf:$(firstword $(PKG_CONFIG))) \
  $(foreach library,$(filter-out %:libllhttp $(if $(CJSON_LIBS),%-cjson),$(LIBRARIES)), \
    $(if $(call found,$(library)),,$(library))) \
  $(if $(filter libllhttp,$(FOUND))$(LLHTTP_LIBS)$(word 3,$(LLHTTP_SOURCES)),,$(LLHTTP_PACKAGE):libllhttp) \
  $(if $(LUAC),,lua5.4:luac5.4) \
  $(if $(wildcard $(ARGPARSE)),,lua-argparse:argparse.lua) $(if $(LUASSERT),,lua-luassert:luassert))
MISSING_FOR_SPECS = $(if $(wildcard spec),$(shell spec/support/environment.sh missing))

define MISSING_TEXT
The build cannot find: $(call first_names_of,$(MISSING))
On a system with apt, install the packages with this command, then run make again:
$(shell lua/install/packages.sh command $(call packages_of,$(MISSING)))
For files in unusual places, set PKG_CONFIG_PATH, LLHTTP_DIR, LLHTTP_LIBS, CJSON_LIBS, ARGPARSE, LUASSERT_DIR or LUAC.
See "From the source" in src/manual/installation.md.
endef

# ---- the oldest versions that work ----

# $(call at_least,NAME,VERSION,REASON) is a command that prints a line if pkg-config has found an older version.
at_least = $(foreach name,$(filter $(1),$(FOUND)),$(PKG_CONFIG) --atleast-version=$(2) $(name) || \
  echo "The build needs $(name) $(2) or newer, $(3). It found $$($(PKG_CONFIG) --modversion $(name)).";)
# $(call declares,HEADER,PATTERN,TEXT) is a command that prints a line if the header lacks the pattern.
declares = $(call preprocess,$(1)) | grep -E '$(2)' >/dev/null || echo "The build needs $(strip $(3)).";
# Systems add the limit of nghttp2 1.57 to older versions, as a security fix. The sources of llhttp have no pkg-config.
PRINT_TOO_OLD = \
  $(call at_least,libuv,1.44,for uv_available_parallelism) \
  $(call at_least,%luv,1.44,for uv.available_parallelism) \
  $(call at_least,openssl,3.0,for EVP_PKEY_Q_keygen) \
  $(call at_least,libxxhash,0.8,because XXH3 gave other hashes before) \
  $(call at_least,libnghttp2,1.48,for the stream priorities of RFC 9218) \
  $(call declares,nghttp2/nghttp2.h,nghttp2_option_set_stream_reset_rate_limit, \
    libnghttp2 1.57 or one with the fix for CVE-2023-44487) \
  $(call declares,llhttp.h,LLHTTP_VERSION_MAJOR ([89]|[0-9]{2}), \
    llhttp.h of version 8 or newer. The HTTP parser is not tested with older versions)

requirements: export TEXT = $(if $(MISSING),$(MISSING_TEXT))
requirements:
	$(if $(MISSING),@echo "$$TEXT" >&2; exit 1)
	@! { $(PRINT_TOO_OLD) } | grep . >&2

# ---- installing ----

# $(call install,PACKAGES) installs the missing packages. Without root, it prints the command that installs them.
# On a system without apt, it does nothing. A second argument is a program that runs `apt-get install`.
install = APT_WRAPPER=$(2) lua/install/packages.sh install $(1)

deps-build:
	@$(call install,$(call packages_of,$(MISSING)))
deps:
	@$(call install,$(call packages_of,$(MISSING) $(MISSING_FOR_SPECS)))
ifeq ($(shell command -v apt-get),)
	@for name in $(call first_names_of,$(MISSING_FOR_SPECS)); do echo "The specs need $$name, which is missing." >&2; done
endif
