# The part of the Makefile that runs the scenarios and the benchmarks.

.PHONY: torture soak scenarios deps-bench bench

torture: deps
	+@$(AGAIN) all
	@$(BUILD)/kvserver --script spec/torture/run.lua $(ARGS)

soak: deps
	+@$(AGAIN) all
	@KVSERVER_SPEC_CPATH="$(BUILD)/spec/?.so" $(BUILD)/kvserver --script spec/soak/run.lua $(ARGS)

# Without ARGS, the specs that use random numbers run first, with a new seed.
scenarios: deps
	+@$(AGAIN) $(if $(ARGS),program,all)
ifeq ($(ARGS),)
	@export KVSERVER_SPEC_SEED=$$SRANDOM; echo "random specs with KVSERVER_SPEC_SEED=$$KVSERVER_SPEC_SEED"; \
	$(MAKE) --no-print-directory specs ARGS="$$(grep -rl --include='*_spec.lua' support.seeded spec | xargs)"
endif
	@$(BUILD)/kvserver --script scenarios/all.lua --also spec/suites $(ARGS)

# ---- benchmarks ----

BENCHES ?=
BENCH_PROGRAM ?= $(BUILD)/kvserver
# A Debian 13 with etcd 3.5 and its Go client. It is created and used only if the installed versions are older.
BENCH_ROOT ?= build/bench-debian
BENCH_PACKAGES = nginx-light wrk etcd-server redis-server redis-tools nghttp2-client iproute2 debootstrap strace \
                 etcd-client python3 $(if $(shell command -v node),,nodejs) $(GO_CLIENT_PACKAGES) $(UI_PACKAGES)

deps-bench: deps
	@$(call install,$(BENCH_PACKAGES),spec/clients/without_services.sh)

bench: deps deps-bench
	+@$(AGAIN) program
	@spec/bench/with_etcd.sh $(BENCH_ROOT) $(BENCH_PROGRAM) --script spec/bench/run.lua \
	  --output $(BUILD)/bench $(addprefix --only ,$(BENCHES)) $(ARGS)
